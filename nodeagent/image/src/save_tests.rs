//! Saves images and loads the archives again, with the image store and with skopeo. Needs root (owners, whiteouts) and
//! skopeo.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, symlink};
use std::path::Path;
use std::process::Command;

use super::tests::{DIR, FILE, LINK, SYMLINK, gzip, load, oci, store, tarball};
use tar::EntryType;

use super::*;

/// Describes every file in a directory: kind, mode, owner, mtime, size or link target, attributes and content, and
/// which names are hard links to one file.
fn everything(top: &Path) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    let mut open = vec![top.to_owned()];
    let mut first_names: BTreeMap<u64, String> = BTreeMap::new();
    let mut paths = Vec::new();
    while let Some(path) = open.pop() {
        if path.symlink_metadata().expect("metadata").is_dir() {
            open.extend(fs::read_dir(&path).expect("read").map(|entry| entry.expect("entry").path()));
        }
        paths.push(path);
    }

    paths.sort();
    for path in paths {
        let meta = path.symlink_metadata().expect("metadata");
        let name = path.strip_prefix(top).expect("below").display().to_string();
        let content = match meta.file_type() {
            kind if kind.is_file() => String::from_utf8_lossy(&fs::read(&path).expect("read")).into_owned(),
            kind if kind.is_symlink() => fs::read_link(&path).expect("link").display().to_string(),
            _ => String::new(),
        };

        let attributes = |name: &str| xattr::get(&path, name).unwrap_or_default();
        let marks = [attributes("trusted.overlay.opaque"), attributes("user.note")];
        let one_with = first_names.entry(meta.ino()).or_insert_with(|| name.clone()).clone();

        // An archive keeps no mtime for a whiteout.
        let time = if meta.file_type().is_char_device() { 0 } else { meta.mtime() };
        let stat_fields = (meta.mode(), meta.uid(), meta.gid(), time, meta.rdev());
        all.insert(name, format!("{stat_fields:?} {marks:?} {one_with} {content}"));
    }

    all
}

#[test]
fn a_saved_image_matches_the_loaded_one_for_minipod_and_other_tools() {
    let dir = tempfile::tempdir().expect("tempdir");
    let first = dir.path().join("first");
    let second = dir.path().join("second");
    let long = format!("{}/{}", "d".repeat(90), "f".repeat(90));
    let lower = tarball(&[
        (DIR, "etc/", ""),
        (FILE, "etc/gone", "x"),
        (FILE, "etc/kept", "one"),
        (LINK, "etc/same", "etc/kept"),
        (SYMLINK, "etc/points", "/etc/kept"),
        (DIR, "old/", ""),
        (FILE, "old/below", "x"),
        (EntryType::Fifo, "pipe", ""),
    ]);
    let upper = tarball(&[
        (FILE, "etc/.wh.gone", ""),
        (DIR, "old/", ""),
        (FILE, "old/.wh..wh..opq", ""),
        (FILE, "old/new", "two"),
    ]);
    let here = store(&first);
    let loaded = load(&here, dir.path(), &oci(&[lower, gzip(&upper)], |_, _| {}), "").expect("load").remove(0);
    // Names that are too long for a tar header, and an attribute, which tar can only store in a pax record.
    let layer = here.lower_dirs(&loaded).pop().expect("the lowest");
    fs::create_dir_all(layer.join(&long).parent().expect("a parent")).expect("make");
    fs::write(layer.join(&long), "far").expect("write");
    xattr::set(layer.join("etc/kept"), "user.note", b"a=b\nc").expect("attribute");
    symlink("t".repeat(300), layer.join("etc/far")).expect("link");
    std::os::unix::fs::lchown(layer.join(&long), Some(3_000_000), Some(9)).expect("owner");

    let file = dir.path().join("saved.tar");
    let save = |store: &ImageStore, name: &str| {
        let mut bytes = Vec::new();
        store.save(&[name], &mut bytes).expect("save");
        bytes
    };
    let bytes = save(&here, "minipod.local/x:1");
    let there = store(&second);
    let again = load(&there, dir.path(), &bytes, "").expect("load what was saved").remove(0);
    assert_eq!((&again.config, &again.names), (&loaded.config, &loaded.names));
    let layers = |store: &ImageStore, record: &ImageRecord| -> Vec<_> {
        store.lower_dirs(record).iter().map(|layer| everything(layer)).collect()
    };
    let before = layers(&here, &loaded);
    let after = layers(&there, &again);
    // The image store generated the uppermost layer to preserve the attributes of /etc, because the layer below it has
    // no entry for that directory.
    assert!(
        before[2].len() > 10 && before[1].values().any(|stat_fields| stat_fields.contains("Some([121])")),
        "{before:#?}"
    );
    assert_eq!(before, after);
    assert!(save(&there, "minipod.local/x:1") == bytes, "saved again it is the same");

    fs::write(&file, &bytes).expect("write");
    for (number, kind) in ["oci-archive", "docker-archive"].iter().enumerate() {
        let to = dir.path().join(format!("copy-{number}"));
        let mut skopeo = Command::new("skopeo");
        skopeo
            .args(["--insecure-policy", "copy"])
            .arg(format!("{kind}:{}", file.display()))
            .arg(format!("dir:{}", to.display()));
        let output = skopeo.output().expect("skopeo (apt-get install skopeo)");
        assert!(output.status.success(), "{kind}: {}", String::from_utf8_lossy(&output.stderr));
        assert!(to.join("manifest.json").is_file());
    }
    assert!(matches!(here.save(&["minipod.local/none"], &mut Vec::new()), Err(ImageError::NotFound(_))));
}

#[test]
fn a_saved_image_has_the_requested_names() {
    let dir = tempfile::tempdir().expect("tempdir");
    let here = store(&dir.path().join("here"));
    let image = |content: &str| oci(&[tarball(&[(FILE, "shared", "")]), tarball(&[(FILE, "a", content)])], |_, _| {});
    for name in ["a.test/a:1", "a.test/a:2", "b.test/b:1"] {
        load(&here, dir.path(), &image("one"), name).expect("load");
    }

    load(&here, dir.path(), &image("two"), "c.test/c:1").expect("load");
    let one = here.get("a.test/a:1").expect("loaded");
    let pinned = format!("a.test/a@{}", one.manifest_digest.as_ref().expect("of an archive"));
    let all = ["a.test/a:1", "a.test/a:2", "b.test/b:1"];
    for (references, names) in [
        (vec!["a.test/a:1"], vec![vec!["a.test/a:1"]]),
        (vec!["b.test/b:1", "a.test/a:1"], vec![vec!["a.test/a:1", "b.test/b:1"]]),
        (vec![pinned.as_str()], vec![all[..2].to_vec()]),
        (vec![one.id.as_str()], vec![all.to_vec()]),
        (vec!["c.test/c:1", "a.test/a:2"], vec![vec!["a.test/a:2"], vec!["c.test/c:1"]]),
    ] {
        let mut bytes = Vec::new();
        here.save(&references, &mut bytes).expect("save");

        // Loads the archive on a node where these names refer to newer images.
        let there = tempfile::tempdir().expect("tempdir");
        let store = store(there.path());
        for name in all {
            load(&store, there.path(), &image("newer"), name).expect("load");
        }

        let mut loaded: Vec<Vec<String>> =
            load(&store, there.path(), &bytes, "").expect("load").into_iter().map(|image| image.names).collect();
        loaded.sort();
        assert_eq!(loaded, names, "{references:?}");

        let newer = store.list().into_iter().find(|image| image.names.contains(&all[2].to_owned()));
        let moved = names.iter().flatten().any(|name| *name == all[2]);
        assert_eq!(newer.is_some_and(|image| image.size_bytes == 5), !moved, "{references:?}");
    }

    let lacking = here.save(&["c.test/c:1", "d.test/d:1"], &mut Vec::new()).expect_err("one is not here");
    assert!(matches!(&lacking, ImageError::NotFound(name) if name == "d.test/d:1"), "{lacking}");
}

/// A docker-archive without layers.
fn archive_with_config(settings: &str) -> Vec<u8> {
    let config = format!(r#"{{"config": {settings}, "rootfs": {{"diff_ids": []}}}}"#);
    let manifest = r#"[{"Config": "config.json", "RepoTags": ["a.test/a:1"], "Layers": []}]"#;
    tarball(&[(FILE, "config.json", &config), (FILE, "manifest.json", manifest)])
}

#[test]
fn the_declarations_of_an_image_survive_a_save_and_an_old_record_is_partial() {
    let dir = tempfile::tempdir().expect("tempdir");
    let here = store(&dir.path().join("here"));
    let settings = r#"{"Volumes": {"/data": {}}, "ExposedPorts": {"80/tcp": {}},
        "Healthcheck": {"Test": ["CMD", "true"], "Interval": 5000000000, "Retries": 2}}"#;

    let loaded = load(&here, dir.path(), &archive_with_config(settings), "").expect("load").remove(0);
    let declared = loaded.declarations();
    assert_eq!(declared.exposed_ports, ["80/tcp"]);
    assert_eq!(declared.healthcheck.as_ref().map(|check| check.interval_ns), Some(5_000_000_000));
    assert!(!declared.is_partial);

    let mut saved = Vec::new();
    here.save(&["a.test/a:1"], &mut saved).expect("save");
    let again = load(&store(&dir.path().join("there")), dir.path(), &saved, "").expect("load").remove(0);
    assert_eq!(again.declarations(), declared);

    let old = serde_json::json!({
        "id": loaded.id, "names": [], "config": {"volumes": ["/data"]}, "layers": [], "sizeBytes": 0, "loadedWallMs": 0,
    });
    let old: ImageRecord = serde_json::from_value(old).expect("a record");
    assert!(old.declarations().is_partial && old.declarations().volumes == ["/data"]);

    let malformed = archive_with_config(r#"{"Healthcheck": {"Interval": "5s"}, "ExposedPorts": [80]}"#);
    let tolerated = load(&here, dir.path(), &malformed, "").expect("load").remove(0);
    assert_eq!(tolerated.config, ImageConfig::default());
}
