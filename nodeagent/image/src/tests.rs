//! Tests of the image store with real archives, including malicious ones built byte by byte. Needs root (owners,
//! whiteouts).

use std::collections::HashSet;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

use super::*;

pub(super) fn store(dir: &Path) -> Arc<ImageStore> {
    open(dir, Limits::default()).expect("a store")
}

pub(super) fn open(dir: &Path, limits: Limits) -> Result<Arc<ImageStore>, ImageError> {
    ImageStore::open(dir, StoreOptions { limits, durable: false })
}

/// Type, path, content or link target.
pub(super) type Item<'a> = (EntryType, &'a str, &'a str);

pub(super) fn header(kind: EntryType, path: &str, content: &str) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);

    // `set_path` would refuse the malicious paths that these tests need.
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    let is_link = kind.is_symlink() || kind.is_hard_link();
    if is_link {
        header.as_old_mut().linkname[..content.len()].copy_from_slice(content.as_bytes());
    }

    header.set_size(if is_link { 0 } else { content.len() as u64 });
    header.set_mode(if kind.is_dir() { 0o755 } else { 0o4750 });
    header.set_uid(7);
    header.set_gid(8);
    header.set_mtime(1_000_000);
    header.set_cksum();
    header
}

pub(super) fn tarball(items: &[Item<'_>]) -> Vec<u8> {
    let mut tar = Builder::new(Vec::new());
    for (kind, path, content) in items {
        let body = if kind.is_file() { content.as_bytes() } else { &[] };
        tar.append(&header(*kind, path, content), body).expect("append");
    }
    tar.into_inner().expect("a tar")
}

pub(super) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut out = GzEncoder::new(Vec::new(), Compression::best());
    out.write_all(bytes).expect("compress");
    out.finish().expect("compress")
}

/// Compresses without a library: a skippable frame, then a frame of raw blocks. A block whose bytes are all the same is
/// written as an RLE block.
pub(super) fn zstd(bytes: &[u8]) -> Vec<u8> {
    let mut out = [&[0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0][..], b"...", &[0x28, 0xb5, 0x2f, 0xfd, 0, 0x38]].concat();
    let blocks: Vec<&[u8]> = bytes.chunks(128 << 10).collect();
    for (number, block) in blocks.iter().enumerate() {
        let is_one = block.iter().all(|byte| *byte == block[0]);
        let head = u32::from(number + 1 == blocks.len()) | u32::from(is_one) << 1 | (block.len() as u32) << 3;
        out.extend_from_slice(&head.to_le_bytes()[..3]);
        out.extend_from_slice(if is_one { &block[..1] } else { block });
    }
    out
}

pub(super) fn sha(bytes: &[u8]) -> Digest {
    Digest::from_hash(&Sha256::digest(bytes))
}

pub(super) const FILE: EntryType = EntryType::Regular;
pub(super) const DIR: EntryType = EntryType::Directory;
pub(super) const SYMLINK: EntryType = EntryType::Symlink;
pub(super) const LINK: EntryType = EntryType::Link;

pub(super) fn load(store: &ImageStore, dir: &Path, archive: &[u8], name: &str) -> Result<Vec<ImageRecord>, ImageError> {
    let file = dir.join("archive.tar");
    fs::write(&file, archive).expect("write");
    let name = (!name.is_empty()).then(|| name.to_owned());
    store.load(&file, &LoadOptions { name, ..LoadOptions::default() })
}

/// An oci-layout with one image of these layers. `change` can modify its files.
pub(super) fn oci(layers: &[Vec<u8>], change: impl Fn(&str, &mut Vec<u8>)) -> Vec<u8> {
    let plain: Vec<Digest> = layers
        .iter()
        .map(|layer| {
            let mut out = Vec::new();
            match layer.first() {
                Some(0x1f) => std::io::copy(&mut flate2::read::GzDecoder::new(layer.as_slice()), &mut out),
                Some(0x28 | 0x50) => {
                    std::io::copy(&mut crate::zstd::Decoder::new(layer.as_slice()).expect("a decoder"), &mut out)
                }
                _ => return sha(layer),
            }
            .expect("inflate");
            sha(&out)
        })
        .collect();
    let config = serde_json::json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }, "os": "linux",
        "config": { "Env": ["A=1"], "Cmd": ["sh"], "User": "web", "Entrypoint": null, "Volumes": { "/data": {} } },
        "rootfs": { "type": "layers", "diff_ids": plain.iter().map(Digest::as_str).collect::<Vec<_>>() },
    });
    let config = config.to_string().into_bytes();
    let descriptor = |bytes: &[u8]| serde_json::json!({ "digest": sha(bytes).as_str(), "size": bytes.len() });
    let manifest = serde_json::json!({
        "config": descriptor(&config), "layers": layers.iter().map(|layer| descriptor(layer)).collect::<Vec<_>>(),
    });
    let manifest = manifest.to_string().into_bytes();
    let mut entry = descriptor(&manifest);
    entry["annotations"] = serde_json::json!({ "org.opencontainers.image.ref.name": "minipod.local/x:1" });

    let index = serde_json::json!({ "manifests": [entry] }).to_string().into_bytes();
    let mut files: Vec<(String, Vec<u8>)> =
        vec![("oci-layout".into(), br#"{"imageLayoutVersion":"1.0.0"}"#.to_vec()), ("index.json".into(), index)];
    for blob in [&config, &manifest].into_iter().chain(layers) {
        files.push((format!("blobs/sha256/{}", sha(blob).hex()), blob.clone()));
    }

    let mut tar = Builder::new(Vec::new());
    for (name, mut bytes) in files {
        change(&name, &mut bytes);
        let mut header = self::header(FILE, "", "");
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, format!("./{name}"), bytes.as_slice()).expect("append");
    }

    tar.into_inner().expect("a tar")
}

pub(super) fn no_change(_: &str, _: &mut Vec<u8>) {}

/// The names in a directory, including temporary ones.
pub(super) fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(dir)
        .expect("list")
        .map(|entry| entry.expect("list").file_name().to_string_lossy().into_owned())
        .filter(|name| name != ".lock")
        .collect();
    names.sort();
    names
}

#[test]
fn an_image_of_two_layers_is_kept_and_found() {
    let dir = tempfile::tempdir().expect("tempdir");
    let base = tarball(&[
        (DIR, "./", ""),
        (DIR, "./etc/", ""),
        (FILE, "./etc/passwd", "web:x:33:34::/srv:/bin/sh\n"),
        (FILE, "./gone", "old"),
        (DIR, "./dir", ""),
        (FILE, "./dir/below", "old"),
        (SYMLINK, "./sym", "/absolute/../is/fine"),
        (LINK, "./hard", "etc/passwd"),
        (EntryType::Fifo, "./pipe", ""),
    ]);

    let top = tarball(&[
        (FILE, "./.wh.gone", ""),
        (FILE, "./dir/.wh..wh..opq", ""),
        (FILE, "./dir/new", "new"),
        (FILE, "./etc/group", "log:x:50:web\n"),
    ]);
    let archive = oci(&[base, gzip(&top)], no_change);
    {
        let store = store(dir.path());
        let loaded = load(&store, dir.path(), &archive, "").expect("load");
        assert_eq!(loaded[0].names, ["minipod.local/x:1"]);
        assert!(matches!(open(dir.path(), Limits::default()), Err(ImageError::Locked(_))), "one store at a time");
    }

    let store = store(dir.path());
    let image = store.get("minipod.local/x:1").expect("found after a new start");
    let manifest = image.manifest_digest.as_ref().expect("digest").as_str();
    for reference in
        [image.id.as_str(), &format!("minipod.local/x@{manifest}"), &format!("minipod.local/x:9@{manifest}")]
    {
        assert_eq!(store.get(reference).map(|found| found.id), Some(image.id.clone()), "{reference}");
    }

    for reference in ["minipod.local/x", "other.local/x:1", &format!("other.local/x@{manifest}"), "BAD", ""] {
        assert_eq!(store.get(reference), None, "{reference}");
    }

    assert_eq!((image.config.cmd.clone(), image.config.entrypoint.len()), (vec!["sh".to_owned()], 0));
    assert_eq!(image.config.volumes, ["/data"]);
    let lowers = store.lower_dirs(&image);

    // The upper layer has no entry for /etc, so the store has added a generated layer with one.
    let [ours, top, base] = lowers.as_slice() else { panic!("{lowers:?}") };
    assert_eq!((names(ours), fs::metadata(ours.join("etc")).expect("etc").uid()), (vec!["etc".to_owned()], 7));

    let passwd = fs::symlink_metadata(base.join("etc/passwd")).expect("passwd");
    assert_eq!((passwd.uid(), passwd.gid(), passwd.mode() & 0o7777, passwd.mtime()), (7, 8, 0o4750, 1_000_000));
    assert_eq!(passwd.ino(), fs::metadata(base.join("hard")).expect("hard").ino());
    assert_eq!(fs::metadata(base.join("dir")).expect("dir").mtime(), 1_000_000, "not the time of its entries");
    assert_eq!(fs::read_link(base.join("sym")).expect("sym"), Path::new("/absolute/../is/fine"));

    let gone = fs::symlink_metadata(top.join("gone")).expect("whiteout");
    assert!(gone.file_type().is_char_device() && gone.rdev() == 0);
    assert_eq!(xattr::get(top.join("dir"), "trusted.overlay.opaque").expect("xattr").as_deref(), Some(b"y".as_slice()));
    assert!(!top.join(".wh.gone").exists());

    let user = store.resolve_user(&image, &image.config.user).expect("user");
    assert_eq!((user.uid, user.gid, user.groups, user.home.as_str()), (33, 34, vec![50], "/srv"));

    // Loading the same image again changes nothing. Loading it under another name adds that name.
    load(&store, dir.path(), &archive, "minipod.local/y").expect("load");
    assert_eq!(store.list().len(), 1);
    assert_eq!(store.get("minipod.local/y").expect("found").names, ["minipod.local/x:1", "minipod.local/y:latest"]);
}

#[test]
fn a_name_goes_to_the_newer_image_and_removal_keeps_shared_layers() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let shared = tarball(&[(FILE, "a", "a")]);
    let first = load(&store, dir.path(), &oci(std::slice::from_ref(&shared), no_change), "").expect("load").remove(0);
    let top = tarball(&[(FILE, "b", "b")]);
    let second = load(&store, dir.path(), &oci(&[shared, top], no_change), "").expect("load").remove(0);
    assert_eq!(store.get("minipod.local/x:1").map(|image| image.id), Some(second.id.clone()));
    assert_eq!(store.get(first.id.as_str()).expect("still here").names, [""; 0]);

    let in_use = HashSet::from([first.id.clone(), second.id.clone()]);
    assert!(matches!(store.remove("minipod.local/x:1", &in_use), Err(ImageError::InUse(_))));
    store.remove("minipod.local/x:1", &HashSet::new()).expect("remove");
    assert_eq!(names(&dir.path().join("layers")), [first.layers[0].hex()]);

    store.remove(first.id.as_str(), &HashSet::new()).expect("remove");
    assert_eq!((names(&dir.path().join("layers")).len(), names(&dir.path().join("images")).len()), (0, 0));
    assert!(matches!(store.remove("minipod.local/x:1", &HashSet::new()), Err(ImageError::NotFound(_))));
}

#[test]
fn a_root_file_system_needs_a_name() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let rootfs = tarball(&[(DIR, "bin", ""), (FILE, "bin/sh", "x")]);
    assert!(matches!(load(&store, dir.path(), &rootfs, ""), Err(ImageError::NeedsName)));
    assert!(matches!(load(&store, dir.path(), &rootfs, "Bad Name"), Err(ImageError::BadReference { .. })));

    let plain = load(&store, dir.path(), &rootfs, "plain").expect("load").remove(0);
    let packed = load(&store, dir.path(), &gzip(&rootfs), "packed").expect("load").remove(0);
    assert_eq!(plain.id, packed.id, "the same content is the same image");
    assert_eq!(store.get("docker.io/library/plain:latest").expect("found").size_bytes, 1);
    assert!(plain.config.env[0].starts_with("PATH=/"));
}

#[test]
fn a_docker_archive_is_read_too() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let layer = tarball(&[(FILE, "a", "a")]);
    let config = format!(r#"{{"rootfs":{{"diff_ids":["{0}","{0}"]}}}}"#, sha(&layer));
    let manifest = r#"[{"Config":"c.json","RepoTags":["app:1"],"Layers":["k/layer.tar","l/layer.tar"]}]"#;
    let mut tar = Builder::new(Vec::new());

    // The same layer a second time, as a symlink.
    tar.append(&header(SYMLINK, "k/layer.tar", "../l/layer.tar"), std::io::empty()).expect("append");
    for (name, bytes) in
        [("c.json", config.as_bytes()), ("l/layer.tar", &layer), ("manifest.json", manifest.as_bytes())]
    {
        let mut header = self::header(FILE, "", "");
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, name, bytes).expect("append");
    }

    let archive = tar.into_inner().expect("a tar");
    let image = load(&store, dir.path(), &archive, "").expect("load").remove(0);
    assert_eq!((image.id, image.names), (sha(config.as_bytes()), vec!["docker.io/library/app:1".to_owned()]));
}

/// The file names and the compressed layers are as go-containerregistry writes them (pkg/v1/tarball).
#[test]
fn what_crane_and_kaniko_save_is_a_docker_archive() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let layer = tarball(&[(FILE, "a", "a")]);
    let config = format!(r#"{{"rootfs":{{"diff_ids":["{}"]}}}}"#, sha(&layer));
    let packed = gzip(&layer);
    let config_name = sha(config.as_bytes()).to_string();
    let layer_name = format!("{}.tar.gz", sha(&packed).hex());
    let manifest = format!(r#"[{{"Config":"{config_name}","RepoTags":["r.io/app:1"],"Layers":["{layer_name}"]}}]"#);
    let mut tar = Builder::new(Vec::new());

    for (name, bytes) in [
        (config_name.as_str(), config.as_bytes()),
        (layer_name.as_str(), packed.as_slice()),
        ("manifest.json", manifest.as_bytes()),
    ] {
        let mut header = self::header(FILE, "", "");
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, name, bytes).expect("append");
    }

    let image = load(&store, dir.path(), &tar.into_inner().expect("a tar"), "").expect("load").remove(0);
    assert_eq!((image.id.as_str(), image.names), (config_name.as_str(), vec!["r.io/app:1".to_owned()]));
    assert_eq!(image.layers, [sha(&layer)]);
}

#[test]
fn dangerous_entries_are_refused_and_nothing_stays() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let outside = dir.path().join("outside");
    fs::create_dir(&outside).expect("create");
    let target = outside.to_str().expect("UTF-8");
    let table: [(&[Item<'_>], &str); 9] = [
        (&[(FILE, "../escape", "x")], "leads out"),
        (&[(FILE, "a/../../escape", "x")], "leads out"),
        (&[(SYMLINK, "a", "b"), (SYMLINK, "b", "a"), (FILE, "a/c", "x")], "circle of links lies on its way"),
        (&[(SYMLINK, "a", "/etc"), (LINK, "b", "a/passwd")], "not in this layer"),
        (&[(LINK, "a", "/etc/passwd")], "not in this layer"),
        (&[(LINK, "a", "../../../etc/passwd")], "leads out"),
        (&[(LINK, "a", "nothing")], "not in this layer"),
        (&[(FILE, ".wh...", "")], "names no file"),
        (&[(FILE, "a", "x"), (FILE, "a/b", "x")], "a file or a circle of links lies on its way"),
    ];
    for (items, part) in table {
        let error = load(&store, dir.path(), &tarball(items), "x").expect_err(part);
        assert!(matches!(error, ImageError::Refused { .. }), "{items:?}: {error}");
        assert!(error.to_string().contains(part), "{items:?}: {error}");
    }

    assert_eq!(names(&outside), [""; 0]);
    assert_eq!((names(&dir.path().join("layers")), store.list()), (vec![], vec![]));

    // An absolute path lands inside the layer, and so does the target of a hard link (kaniko writes such targets). A
    // file can replace a symlink without following it.
    let items = [(SYMLINK, "a", target), (FILE, "/a", "x"), (LINK, "b", "/a")];
    let image = load(&store, dir.path(), &tarball(&items), "x").expect("load").remove(0);
    for name in ["a", "b"] {
        assert_eq!(fs::read(store.lower_dirs(&image)[0].join(name)).expect("a file"), b"x");
    }
}

/// In a layer, links work as in a container: `/` is the layer's top directory, and so is its parent.
#[test]
fn links_of_a_layer_are_followed_within_it() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let outside = dir.path().join("outside");
    fs::create_dir(&outside).expect("create");
    let target = outside.to_str().expect("UTF-8");
    let items = [
        (DIR, "usr/lib", ""),
        (SYMLINK, "lib", "/usr/lib"),
        (SYMLINK, "lib2", "lib"),
        (FILE, "lib2/libx.so", "x"),
        (FILE, "lib/deep/liby.so", "y"),
        (DIR, "lib/late", ""),
        (LINK, "lib2/same.so", "lib/libx.so"),
        (FILE, "lib/.wh.old.so", ""),
        (SYMLINK, "up", "../../.."),
        (FILE, "up/top", "t"),
        (SYMLINK, "far", target),
        (FILE, "far/file", "f"),
    ];
    let image = load(&store, dir.path(), &tarball(&items), "x").expect("load").remove(0);
    let top = &store.lower_dirs(&image)[0];
    let read = |path: &str| fs::read_to_string(top.join(path)).expect(path);
    assert_eq!(names(&top.join("usr/lib")), ["deep", "late", "libx.so", "old.so", "same.so"]);
    assert_eq!(
        (read("usr/lib/same.so"), read("usr/lib/deep/liby.so"), read("top")),
        ("x".into(), "y".into(), "t".into())
    );
    assert!(fs::symlink_metadata(top.join("usr/lib/old.so")).expect("there").file_type().is_char_device());
    assert_eq!(fs::metadata(top.join("usr/lib/late")).expect("there").mtime(), 1_000_000);
    assert_eq!(fs::read_link(top.join("lib")).expect("it stays"), Path::new("/usr/lib"));
    assert_eq!((read(&format!("{}/file", &target[1..])), names(&outside)), ("f".into(), vec![]));

    // Resolving a path through many links is as slow as unpacking many entries, so it counts against the entry limit.
    drop(store);
    let store = open(dir.path(), Limits { entries: 1_000, ..Limits::default() }).expect("a store");
    let winding = "d/../".repeat(19);
    let paths: Vec<String> = (0..60).map(|number| format!("long/{number}")).collect();
    let files = paths.iter().map(|path| (FILE, path.as_str(), ""));
    let items: Vec<Item<'_>> = [(DIR, "d", ""), (SYMLINK, "long", &winding)].into_iter().chain(files).collect();
    let error = load(&store, dir.path(), &tarball(&items), "y").expect_err("too long");
    assert!(matches!(error, ImageError::TooBig { unit: "entries", .. }), "{error}");
}

#[test]
fn devices_of_an_image_are_left_out() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let items =
        [(DIR, "dev", ""), (EntryType::Char, "dev/null", ""), (EntryType::Block, "dev/sda", ""), (FILE, "file", "x")];
    let image = load(&store, dir.path(), &tarball(&items), "x").expect("load").remove(0);
    let top = &store.lower_dirs(&image)[0];
    assert_eq!((names(top), names(&top.join("dev"))), (vec!["dev".to_owned(), "file".to_owned()], vec![]));
}

#[test]
fn digest_mismatches_are_rejected() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let layer = tarball(&[(FILE, "a", "content")]);
    let corrupt = |what: &'static str, with: fn(&mut Vec<u8>)| {
        let layer_name = format!("blobs/sha256/{}", sha(&layer).hex());
        let change = move |name: &str, bytes: &mut Vec<u8>| {
            let is_layer = name == layer_name;
            let is_it = match what {
                "layer" => is_layer,
                "blob" => name.starts_with("blobs/") && !is_layer,
                other => name == other,
            };
            if is_it {
                with(bytes);
            }
        };
        let archive = oci(std::slice::from_ref(&layer), change);
        load(&store, dir.path(), &archive, "").expect_err(what)
    };
    assert!(matches!(corrupt("layer", |bytes| bytes[512] ^= 1), ImageError::DigestMismatch { .. }));
    assert!(matches!(corrupt("layer", |bytes| bytes.truncate(700)), ImageError::Malformed(_)));
    assert!(matches!(corrupt("blob", |bytes| bytes.push(b' ')), ImageError::DigestMismatch { .. }));
    assert!(matches!(corrupt("index.json", |bytes| bytes.truncate(10)), ImageError::Malformed(_)));
    assert!(matches!(corrupt("index.json", |bytes| *bytes = b"{}".to_vec()), ImageError::Malformed(_)));

    for garbage in [&b"not a tar"[..], &[7; 2048], &gzip(b"nor this")] {
        let error = load(&store, dir.path(), garbage, "x").expect_err("garbage");
        assert!(matches!(error, ImageError::Malformed(_)), "{error}");
    }
    assert_eq!((names(&dir.path().join("layers")), store.list()), (vec![], vec![]));
}

#[test]
fn decompression_bombs_are_limited_by_unpacked_size() {
    let dir = tempfile::tempdir().expect("tempdir");
    let limits = Limits { unpacked_bytes: 3 << 20, entries: 20, archive_bytes: 1 << 20, ..Limits::default() };
    let store = open(dir.path(), limits).expect("a store");
    let big = "0".repeat(4 << 20);
    let items: Vec<Item<'_>> = (0..21).map(|_| (FILE, "a", "")).collect();
    let unit = |archive: &[u8]| match load(&store, dir.path(), archive, "x") {
        Err(ImageError::TooBig { unit, .. }) => unit,
        other => panic!("{other:?}"),
    };
    assert_eq!(unit(&gzip(&tarball(&[(FILE, "a", &big)]))), "bytes");
    assert_eq!(unit(&oci(&[gzip(&tarball(&[(FILE, "a", &big)]))], no_change)), "bytes");
    assert_eq!(unit(&zstd(&tarball(&[(FILE, "a", &big)]))), "bytes");
    assert_eq!(unit(&oci(&[zstd(&tarball(&[(FILE, "a", &big)]))], no_change)), "bytes");
    assert_eq!(unit(&tarball(&items)), "entries");

    drop(store);
    let limits = Limits { ratio: 10, ratio_free_bytes: 32 << 20, ..Limits::default() };
    let store = open(dir.path(), limits).expect("a store");
    let zeros = |name: &str| tarball(&[(FILE, name, &"\0".repeat(20 << 20))]);
    let layers = [gzip(&zeros("var/log/lastlog")), zstd(&zeros("var/log/faillog"))];
    for bomb in [gzip(&vec![0; 40 << 20]), zstd(&vec![0; 40 << 20]), oci(&layers, no_change)] {
        let error = load(&store, dir.path(), &bomb, "x").expect_err("a bomb");
        assert!(error.to_string().contains("per compressed byte"), "{error}");
    }

    drop(store);
    // Like lastlog and faillog in an image that has a user with a large UID.
    load(&self::store(dir.path()), dir.path(), &oci(&layers, no_change), "x").expect("two large files of zeros");
}

#[test]
fn an_archive_must_contain_private_layers_itself() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let layer = tarball(&[(FILE, "a", "secret")]);
    let archive = oci(std::slice::from_ref(&layer), no_change);
    let credentials = pull::Credentials { user: "user".into(), password: "word".into() };
    let options = LoadOptions {
        pulled: Some(Reference::parse("r.test/a:1").expect("a reference")),
        pod_credentials: Some(access::PodCredentials { registry: "r.test".into(), credentials }),
        ..LoadOptions::default()
    };

    fs::write(dir.path().join("pulled.tar"), &archive).expect("write");
    store.load(&dir.path().join("pulled.tar"), &options).expect("load");

    // The config lists the layer, but the file for this layer has different content.
    let forged = oci(std::slice::from_ref(&layer), |name, bytes| {
        if name.ends_with(sha(&layer).hex()) {
            *bytes = tarball(&[(FILE, "b", "anything")]);
        }
    });
    let error = load(&store, dir.path(), &forged, "x").expect_err("it does not have the layer");
    assert!(matches!(error, ImageError::DigestMismatch { .. }), "{error}");

    load(&store, dir.path(), &archive, "x").expect("it has the layer");
    load(&store, dir.path(), &forged, "y").expect("the layer is everybody's now");
}

/// Go programs write null for an empty list.
#[test]
fn an_image_without_layers_may_say_null() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let config = br#"{"architecture":null,"os":null,"config":null,"rootfs":{"type":"layers","diff_ids":null}}"#;
    let mut tar = Builder::new(Vec::new());
    for (name, bytes) in
        [("c.json", &config[..]), ("manifest.json", br#"[{"Config":"c.json","RepoTags":["app:0"],"Layers":null}]"#)]
    {
        let mut header = self::header(FILE, "", "");
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, name, bytes).expect("append");
    }

    let image = load(&store, dir.path(), &tar.into_inner().expect("a tar"), "").expect("load").remove(0);
    assert_eq!((image.id.clone(), image.layers.len()), (sha(config), 0));
    assert_eq!(store.resolve_user(&image, "").expect("root").uid, 0);
}

#[test]
fn layers_are_read_however_they_are_compressed() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let layer = tarball(&[(FILE, "a", &"content".repeat(40_000)), (FILE, "zeros", &"0".repeat(1 << 20))]);
    let plain = load(&store, dir.path(), &oci(std::slice::from_ref(&layer), no_change), "x").expect("load").remove(0);
    let (first, second) = layer.split_at(1000);

    for packed in [gzip(&layer), zstd(&layer), [zstd(first), zstd(second)].concat()] {
        store.remove(plain.id.as_str(), &HashSet::new()).expect("removed");
        let image =
            load(&store, dir.path(), &oci(std::slice::from_ref(&packed), no_change), "x").expect("load").remove(0);
        assert_eq!((&image.id, &image.layers[0]), (&plain.id, &sha(&layer)));
        // The whole archive may be compressed too.
        load(&store, dir.path(), &zstd(&oci(&[packed], no_change)), "x").expect("load");
    }

    let cut = zstd(&layer);
    let error = load(&store, dir.path(), &cut[..cut.len() - 100], "y").expect_err("cut short");
    assert!(minipod_component_base::report::chain(&error).contains("read the image archive"), "{error}");
}

#[test]
fn a_layer_with_a_matching_digest_needs_no_end_marker() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let mut layer = tarball(&[(FILE, "a", "a")]);
    layer.truncate(layer.len() - 1024);
    let image = load(&store, dir.path(), &oci(&[layer.clone(), Vec::new()], no_change), "x").expect("load").remove(0);
    let shown: Vec<Vec<String>> = store.lower_dirs(&image).iter().map(|lower| names(lower)).collect();
    assert_eq!(shown, [vec![], vec!["a".to_owned()]]);
    let error = load(&store, dir.path(), &layer, "y").expect_err("nobody says that this is all of it");
    assert!(error.to_string().contains("cut short"), "{error}");
}

#[test]
fn a_slow_load_blocks_no_other_operation() {
    use std::sync::mpsc;
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let image = |content: &str, name: &str| {
        let archive = oci(&[tarball(&[(FILE, "a", content)])], no_change);
        load(&store, dir.path(), &archive, name).expect("load").remove(0)
    };
    let used = image("1", "minipod.local/used");
    let unused = image("2", "minipod.local/unused");
    // The layer's file is a pipe, so that the test decides when its content arrives.
    let layer = tarball(&[(FILE, "slow", "x")]);
    let layout = dir.path().join("layout");
    tar::Archive::new(oci(std::slice::from_ref(&layer), no_change).as_slice()).unpack(&layout).expect("unpacked");
    let pipe = layout.join("blobs/sha256").join(sha(&layer).hex());
    fs::remove_file(&pipe).expect("removed");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
    let here = store.clone();
    let options = LoadOptions { name: Some("slow".to_owned()), ..LoadOptions::default() };
    let loading = std::thread::spawn(move || here.load(&layout, &options));
    let mut feed = fs::File::options().write(true).open(&pipe).expect("the load reads it");

    let (done, all) = mpsc::channel();
    let here = store.clone();
    let path = dir.path().to_owned();
    std::thread::spawn(move || {
        let say = |what: &str| done.send(what.to_owned()).expect("somebody listens");
        for name in ["minipod.local/used", "minipod.local/other"] {
            let name = Reference::parse(name).expect("a reference");
            here.record_access(&used.id, (&name, &used.id), None).expect("noted");
        }

        say("a pod may use what is here");
        assert!(here.remove_unused(&unused.id, u64::MAX).expect("removed").is_some());
        say("the disk gets room");
        load(&here, &path, &oci(&[tarball(&[(FILE, "a", "3")])], no_change), "minipod.local/third").expect("load");
        say("other images come");
    });
    for what in ["a pod may use what is here", "the disk gets room", "other images come"] {
        assert_eq!(all.recv_timeout(std::time::Duration::from_secs(20)).as_deref(), Ok(what), "it waits");
    }
    feed.write_all(&layer).expect("it reads on");
    drop(feed);
    loading.join().expect("it does not die").expect("loaded");
    assert!(store.get("slow").is_some() && store.list().len() == 3);
}

#[test]
fn a_future_timestamp_does_not_protect_an_image_from_collection() {
    let dir = tempfile::tempdir().expect("tempdir");
    let archive = oci(&[tarball(&[(FILE, "a", "a")])], no_change);
    let mut record = load(&store(dir.path()), dir.path(), &archive, "").expect("load").remove(0);

    // Simulates a machine whose clock was decades ahead when the image was loaded.
    record.loaded_wall_ms += 1 << 40;
    let file = dir.path().join("images").join(format!("{}.json", record.id.hex()));
    fs::write(file, serde_json::to_vec(&record).expect("JSON")).expect("write");
    let store = store(dir.path());
    let seen_ms = store.now_ms();
    assert!(store.last_used_ms(&record) <= seen_ms);
    assert!(store.remove_unused(&record.id, seen_ms).expect("removed").is_some());

    // An image that was loaded after `seen_ms` counts as used.
    load(&store, dir.path(), &archive, "").expect("load");
    assert!(store.remove_unused(&record.id, seen_ms - 1).expect("looked at").is_none());
}

#[test]
fn nothing_stays_of_an_archive_with_one_bad_layer() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = store(dir.path());
    let good = tarball(&[(FILE, "a", "a")]);
    let bad = tarball(&[(FILE, "../a", "a")]);
    load(&store, dir.path(), &oci(&[good.clone(), bad.clone()], no_change), "x").expect_err("refused");
    assert_eq!(names(&dir.path().join("layers")), [""; 0]);
    let image = load(&store, dir.path(), &oci(std::slice::from_ref(&good), no_change), "x").expect("load").remove(0);
    load(&store, dir.path(), &oci(&[good, bad], no_change), "y").expect_err("refused");
    assert_eq!(names(&dir.path().join("layers")), [image.layers[0].hex()], "another image has it");
}

#[test]
fn crash_leftovers_are_removed_at_the_next_start() {
    let dir = tempfile::tempdir().expect("tempdir");
    let layer = tarball(&[(FILE, "a", "a")]);
    let image = load(&store(dir.path()), dir.path(), &oci(&[layer], no_change), "").expect("load").remove(0);
    let layers = dir.path().join("layers");
    let half: [PathBuf; 3] =
        [layers.join(".work-0/layer-1/fs"), layers.join("0".repeat(64)).join("fs"), layers.join("junk")];
    half.iter().for_each(|path| fs::create_dir_all(path).expect("create"));
    fs::write(dir.path().join("images/x.new"), b"half").expect("write");
    fs::write(dir.path().join(format!("images/{}.json", "1".repeat(64))), b"{ half").expect("write");

    let store = store(dir.path());
    assert_eq!(names(&layers), [image.layers[0].hex()]);
    assert_eq!(store.list().len(), 1);

    drop(store);
    fs::remove_dir_all(layers.join(image.layers[0].hex())).expect("remove");
    let refused = super::tests::store(dir.path()).refuse_if_damaged(&image);
    assert!(matches!(refused, Err(ImageError::LayerDamaged { .. })), "an image without its layer awaits its repair");
}

#[tokio::test]
async fn an_upload_is_kept_only_when_it_is_whole() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = open(dir.path(), Limits { archive_bytes: 1 << 20, ..Limits::default() }).expect("a store");
    let archive = oci(&[tarball(&[(FILE, "a", "a")])], no_change);
    let chunks = |bytes: &[u8]| -> Vec<std::io::Result<Vec<u8>>> {
        bytes.chunks(1000).map(|chunk| Ok(chunk.to_vec())).collect()
    };
    let upload = |chunks: Vec<std::io::Result<Vec<u8>>>| {
        store.load_stream(futures_util::stream::iter(chunks), LoadOptions::default())
    };

    let mut broken = chunks(&archive[..3000]);
    broken.push(Err(std::io::ErrorKind::BrokenPipe.into()));
    assert!(matches!(upload(broken).await, Err(ImageError::Archive(_))));
    assert!(matches!(upload(chunks(&vec![0; 2 << 20])).await, Err(ImageError::TooBig { .. })));
    assert_eq!(names(&dir.path().join("layers")), [""; 0]);
    assert_eq!(upload(chunks(&archive)).await.expect("load").len(), 1);
    assert_eq!(names(&dir.path().join("layers")).len(), 1);
}
