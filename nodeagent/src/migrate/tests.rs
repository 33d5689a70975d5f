//! Tests the migration with the recorded samples, and with records that no sample has.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::ffi::OsStringExt;
use std::process::Command;

use minipod_podshim::protocol::{MIN_FEATURE_LEVEL, State, files};
use minipod_proto::v1::{ObjectMeta, Pod};
use nix::fcntl::{Flock, FlockArg};
use prost::Message as _;
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::image::{ImageStore, StoreOptions};
use crate::manifest::Uid;
use crate::pod::record::save_spec;

/// The content of each file and the target of each link, by relative path.
type Tree = BTreeMap<PathBuf, Vec<u8>>;

fn tree(top: &Path) -> Tree {
    let mut found = Tree::new();
    let mut pending = vec![top.to_owned()];
    while let Some(path) = pending.pop() {
        let relative = path.strip_prefix(top).expect("below the top").to_owned();
        if let Ok(target) = path.read_link() {
            found.insert(relative, target.into_os_string().into_vec());
        } else if path.is_dir() {
            pending.extend(fs::read_dir(path).expect("listed").map(|entry| entry.expect("an entry").path()));
        } else if path.is_file() {
            found.insert(relative, fs::read(path).expect("read"));
        }
    }

    found
}

fn empty_node() -> (TempDir, Paths) {
    let dir = tempfile::tempdir().expect("a directory");
    let paths = Paths::new(&dir.path().join("run"), &dir.path().join("node"));
    for dir in [paths.images(), paths.mount_records()] {
        fs::create_dir_all(dir).expect("created");
    }

    (dir, paths)
}

fn digest(number: u32) -> String {
    format!("sha256:{number:064x}")
}

/// Writes a record without digests and permissions by repository, and creates the image's layer.
fn add_old_image(paths: &Paths, number: u32) -> PathBuf {
    let record = json!({
        "id": digest(number),
        "names": [format!("r.test/app{number}:1")],
        "manifestDigest": digest(0),
        "config": {},
        "layers": [digest(number)],
        "sizeBytes": 1,
        "loadedWallMs": 1,
    });
    let path = paths.images().join(format!("{number:064x}.json"));
    fs::write(&path, record.to_string()).expect("written");
    fs::create_dir_all(paths.layers().join(format!("{number:064x}/fs"))).expect("a layer");
    path
}

fn leave_only_the_copy(path: &Path, content: &[u8]) {
    ProtectedFile::new(path).write(content).expect("written");
    fs::remove_file(path).expect("removed");
}

/// Images 1 and 2 are intact, 3 has lost its record, and 4 was removed. The pod `here` exists, and `gone` does not.
fn node_with_work_for_each_step() -> (TempDir, Paths) {
    let (dir, paths) = empty_node();
    let images = [1, 2, 3, 4].map(|number| add_old_image(&paths, number));
    for path in &images[2..] {
        leave_only_the_copy(path, &fs::read(path).expect("read"));
    }
    fs::remove_dir_all(paths.layers().join(format!("{:064x}", 4))).expect("removed");

    fs::create_dir_all(paths.pods_data().join("here")).expect("a pod");
    for name in ["here_0.json", "gone_0.json"] {
        leave_only_the_copy(&paths.mount_records().join(name), b"{}");
    }

    (dir, paths)
}

#[test]
fn every_sample_opens_whole() {
    for (sample, image_count) in [(1, 1), (2, 1), (3, 1), (4, 1), (5, 4)] {
        let dir = tempfile::tempdir().expect("a directory");
        let archive = format!("{}/../tests/testdata/formats/{sample}.tar.xz", env!("CARGO_MANIFEST_DIR"));
        let unpacked = Command::new("tar").args(["-xf", &archive, "-C"]).arg(dir.path()).status().expect("tar runs");
        assert!(unpacked.success());

        let paths = Paths::new(&dir.path().join("run"), &dir.path().join("node"));
        let before = tree(paths.data());
        assert_eq!(check(&paths, "minipod-test-absent"), []);
        assert_eq!(tree(paths.data()), before, "the check has changed sample {sample}");

        run(&paths).expect("migrated");
        let mut after = tree(paths.data());
        assert_eq!(after[Path::new("format")], b"6\n");
        after.retain(|path, _| before.contains_key(path));
        assert_eq!(after, before, "sample {sample}");

        let store = ImageStore::open(paths.data(), StoreOptions::default()).expect("the images");
        assert_eq!(store.list().len(), image_count, "sample {sample}");
    }
}

#[test]
fn images_keep_their_digests_and_users_and_deleted_records_stay_deleted() {
    let (_dir, paths) = node_with_work_for_each_step();
    run(&paths).expect("migrated");

    let store = ImageStore::open(paths.data(), StoreOptions::default()).expect("the images");
    assert_eq!(store.list().len(), 3);
    for number in 1..=3 {
        let repository = format!("r.test/app{number}");
        let image = store.get(&format!("{repository}@{}", digest(0))).expect("known by its digest");
        assert!(!image.access.is_empty() && image.access.allows(&image.id, &repository, |_| Vec::new()));
    }

    let mounts = ProtectedFile::list(&paths.mount_records()).expect("listed");
    assert_eq!(mounts, [paths.mount_records().join("here_0.json")]);
}

#[test]
fn a_migration_continues_after_a_crash_at_each_change() {
    let (_dir, uninterrupted) = node_with_work_for_each_step();
    let mut change_count = 0;
    convert(&uninterrupted, |change| {
        change_count += 1;
        change.apply()
    })
    .expect("migrated");
    assert_eq!(change_count, 6, "two removals, three records, and the format");

    for (done, is_torn) in (0..change_count).flat_map(|done| [(done, false), (done, true)]) {
        let (_dir, paths) = node_with_work_for_each_step();
        let mut left = done;
        let crashed = convert(&paths, |change| {
            if left > 0 {
                left -= 1;
                return change.apply();
            }

            if is_torn && let Change::Write(file, content) = change {
                fs::write(file.path().with_added_extension("new"), content).expect("staged");
            }
            Err(file_error("go on with", paths.data())(io::ErrorKind::Interrupted.into()))
        });
        assert!(crashed.is_err() && !paths.format().exists());

        run(&paths).expect("resumed");
        assert_eq!(tree(paths.data()), tree(uninterrupted.data()), "after {done} changes, torn: {is_torn}");
    }
}

#[test]
fn the_steps_change_nothing_twice_and_do_not_run_in_a_current_directory() {
    let (_dir, paths) = node_with_work_for_each_step();
    run(&paths).expect("migrated");
    for step in STEPS {
        assert!(step(&paths).expect("planned").is_empty());
    }

    add_old_image(&paths, 5);
    let before = tree(paths.data());
    run(&paths).expect("current");
    assert_eq!(tree(paths.data()), before);
}

#[test]
fn a_newer_format_is_refused_and_left_alone() {
    let (_dir, paths) = node_with_work_for_each_step();
    format_file(&paths).write(b"7\n").expect("written");
    let before = tree(paths.data());

    let message = run(&paths).expect_err("refused").to_string();
    assert!(message.contains("has format 7, and this release reads formats up to 6"), "{message}");
    assert_eq!(check(&paths, "minipod-test-absent").pop().map(|finding| finding.message), Some(message));
    assert_eq!(tree(paths.data()), before);
}

/// The pod's supervisor counts as running while the result is alive.
fn add_pod(paths: &Paths, name: &str, level: u32) -> Flock<File> {
    let dir = paths.pod(&Uid(name.into())).run;
    fs::create_dir_all(&dir).expect("created");
    let meta = ObjectMeta { namespace: "shop".into(), name: name.into(), uid: name.into(), ..ObjectMeta::default() };
    save_spec(&dir, &Pod { metadata: Some(meta), ..Pod::default() }).expect("saved");

    let state = State { version: level, shim_pid: 1, ..State::default() };
    fs::write(dir.join(files::STATE), state.encode_to_vec()).expect("written");
    Flock::lock(File::create(dir.join(files::LOCK)).expect("created"), FlockArg::LockExclusive).expect("locked")
}

#[test]
fn the_check_names_the_running_pods_from_before_the_previous_release() {
    let (_dir, paths) = empty_node();
    let _current = add_pod(&paths, "current", MIN_FEATURE_LEVEL);
    let _starting = add_pod(&paths, "starting", 0);
    fs::write(paths.pod(&Uid("starting".into())).run.join(files::STATE), "").expect("emptied");
    drop(add_pod(&paths, "finished", MIN_FEATURE_LEVEL - 1));
    assert_eq!(check(&paths, "minipod-test-absent"), []);

    let _old = add_pod(&paths, "old", MIN_FEATURE_LEVEL - 1);
    let _rebooted = add_pod(&paths, "rebooted", MIN_FEATURE_LEVEL);
    let inherited = json!({"uids": ["rebooted", "finished"], "used": null});
    fs::write(old_pods::inherited_pods_file(&paths), inherited.to_string()).expect("written");

    let findings = check(&paths, "minipod-test-absent");
    let [finding] = &findings[..] else { panic!("{findings:?}") };
    assert!(finding.is_error() && finding.message.ends_with("still run: shop/old, shop/rebooted"), "{finding:?}");
    assert!(finding.remedy.contains("minictl delete pod"));
}
