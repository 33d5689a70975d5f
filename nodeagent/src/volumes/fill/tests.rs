//! Tests of populating ("filling") volumes with initial content. They need root.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::sync::atomic::AtomicBool;

use minipod_podshim::protocol::IdRange;
use serde_json::json;

use super::empty::{COMPLETE, EmptyVolume, NEW, WORK, is_unfinished, path_of};
use super::image::{copy_directory, open_directory};
use super::*;

fn open(dir: &Path) -> Option<EmptyVolume> {
    EmptyVolume::open(dir, None, &AtomicBool::new(true)).expect("opened")
}

fn names(dir: &Path) -> String {
    let entries = fs::read_dir(dir).expect("listed");
    let mut names: Vec<_> = entries.map(|entry| entry.expect("read").file_name().display().to_string()).collect();
    names.sort();
    names.join(" ")
}

fn owner(path: &Path) -> String {
    let found = path.symlink_metadata().expect("there");
    format!("{}:{} {:o}", found.uid(), found.gid(), found.mode() & 0o7777)
}

fn put(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("a parent")).expect("made");
    fs::write(path, text).expect("written");
}

fn write_file(new: &File) -> io::Result<()> {
    fs::write(path_of(new).join("file"), "new")
}

#[test]
fn only_own_writable_volumes_are_filled() {
    let mount = |path: &str, sub_path: &str| json!({"name": "dir", "mountPath": path, "subPath": sub_path});
    let pod = |wanted: &str| -> Pod {
        let spec = json!({
            "initContainers": [{"name": "tool", "volumeMounts": [mount("/tool", "")]}],
            "containers": [{"name": "app", "volumeMounts": [mount("/part", "a"), mount("/app", "")]}],
            "volumes": [
                {"name": "dir", "emptyDir": {}},
                {"name": "claim", "persistentVolumeClaim": {"claimName": "c"}},
                {"name": "read", "persistentVolumeClaim": {"claimName": "r", "readOnly": true}},
                {"name": "host", "hostPath": {"path": "/srv"}},
            ],
        });
        serde_json::from_value(json!({"metadata": {"annotations": {fill::ANNOTATION: wanted}}, "spec": spec}))
            .expect("a pod")
    };

    for (wanted, from_image, uploaded) in [
        (r#"{"dir": "Image", "claim": "Upload"}"#, "dir", "claim"),
        (r#"{"read": "Image", "host": "Upload", "none": "Upload"}"#, "", ""),
        (r#"{"dir": "Image", "claim": "Git"}"#, "", ""),
        ("yes", "", ""),
    ] {
        let pod = pod(wanted);
        let of = |source| volumes_to_fill(&pod, source).iter().map(|volume| volume.name.as_str()).collect::<String>();
        assert_eq!([of(FillSource::Image), of(FillSource::Upload)], [from_image, uploaded], "{wanted}");
    }

    let pod = pod("{}");
    assert_eq!(whole_mounts(&pod, "dir").iter().map(|(_, path)| *path).collect::<Vec<_>>(), ["/app", "/tool"]);
}

#[test]
fn a_pod_has_run_if_its_status_shows_any_run() {
    for (container, expected) in [
        (json!({"state": {"waiting": {"reason": "AwaitingUpload"}}}), false),
        (json!({"state": {"running": {}}}), true),
        (json!({"state": {"waiting": {}}, "lastState": {"terminated": {"exitCode": 1}}}), true),
        (json!({"restartCount": 1}), true),
    ] {
        let pod = serde_json::from_value(json!({"status": {"containerStatuses": [container]}})).expect("a pod");
        assert_eq!(has_run(&pod), expected, "{container}");
    }
}

#[test]
fn an_interrupted_attempt_is_finished_or_discarded() {
    let new = format!("{WORK}/{NEW}/a");
    let whole = format!("{WORK}/{COMPLETE}/a");
    for (files, is_empty, left) in [
        (vec![], true, ""),
        (vec!["lost+found/x"], true, "lost+found"),
        (vec![".hidden"], false, ".hidden"),
        (vec![new.as_str()], true, ""),
        (vec![new.as_str(), "data"], false, "data"),
        (vec![whole.as_str()], false, "a"),
        (vec![whole.as_str(), "b"], false, "a b"),
        (vec![whole.as_str(), "a"], false, "a"),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        files.iter().for_each(|file| put(&dir.path().join(file), file));
        assert_eq!(is_unfinished(dir.path()), files == [new.as_str()], "{files:?}");
        assert!(files.iter().all(|file| dir.path().join(file).exists()), "a look discards nothing");
        assert_eq!((open(dir.path()).is_some(), names(dir.path()).as_str()), (is_empty, left), "{files:?}");
        for file in files.iter().filter(|file| !file.starts_with(WORK)) {
            assert_eq!(fs::read_to_string(dir.path().join(file)).expect("it stays"), *file);
        }
    }
}

#[test]
fn a_volume_is_populated_once_and_atomically() {
    let temporary = tempfile::tempdir().expect("a directory");
    let dir = temporary.path();
    let broken = open(dir).expect("empty").fill(|new| write_file(new).and(Err(io::ErrorKind::StorageFull.into())));
    assert!(broken.is_err() && names(dir).is_empty());
    let late = open(dir).expect("empty").fill(|new| write_file(new).and(fs::write(dir.join("other"), "")));
    assert_eq!((late.expect("no error"), names(dir).as_str()), (false, "other"));
    fs::remove_file(dir.join("other")).expect("removed");

    let first = open(dir).expect("empty");
    let second = EmptyVolume::open(dir, None, &AtomicBool::new(true));
    assert_eq!(second.expect_err("it is locked").kind(), io::ErrorKind::WouldBlock);
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| EmptyVolume::open(dir, None, &AtomicBool::new(false)));
        assert!(first.fill(write_file).expect("filled"));
        assert!(waiter.join().expect("ended").expect("opened").is_none());
    });
    assert_eq!(names(dir), "file");
}

#[test]
fn an_empty_upload_counts_also_in_a_copy_of_the_volume() {
    let [dir, copy] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let before = owner(dir.path());
    assert!(open(dir.path()).expect("empty").fill(|_| Ok(())).expect("filled"));
    assert_eq!((names(dir.path()), owner(dir.path())), (String::new(), before));

    let mut builder = minipod_tree_copy::Builder::new(copy.path()).expect("empty");
    for entry in minipod_tree_copy::Walker::new(dir.path()).expect("opened") {
        builder.add(&entry.expect("read")).expect("added");
    }

    builder.finish().expect("built");
    assert!(open(dir.path()).is_none() && open(copy.path()).is_none());
}

#[test]
fn an_image_gives_content_owner_and_mode() {
    let temporary = tempfile::tempdir().expect("a directory");
    let at = |path: &str| temporary.path().join(path);
    put(&at("lower/data/sub/file"), "lower");
    put(&at("upper/data/top"), "upper");
    put(&at("outside/secret"), "");
    for (dir, uid) in [("upper/data", 70), ("upper/void", 80), ("upper/other", 90)] {
        fs::create_dir_all(at(dir)).expect("made");
        chown(at(dir), Some(uid), Some(uid + 1)).expect("needs root");
        fs::set_permissions(at(dir), Permissions::from_mode(0o700)).expect("changed");
    }
    symlink("/../data", at("upper/link")).expect("linked");
    symlink(at("outside"), at("upper/out")).expect("linked");
    symlink(at("outside"), at("upper/data/out")).expect("linked");
    let kind = rustix::fs::FileType::CharacterDevice;
    let null = rustix::fs::makedev(1, 3);
    rustix::fs::mknodat(rustix::fs::CWD, at("upper/data/null"), kind, rustix::fs::Mode::RUSR, null).expect("made");
    let find = |path| open_directory(&[at("upper"), at("lower")], &at("pod/image"), path).expect("mounted");
    assert!(["/missing", "/data/top", "/out"].into_iter().all(|path| find(path).is_none()));

    let users = IdRange { first: 1000, count: 65_536 };
    for (index, (paths, group, users, expected)) in [
        (&["/link"][..], None, None, "70:71 700 out sub top"),
        (&["/data"], Some(5), None, "70:5 2770 out sub top"),
        (&["/data"], None, Some(users), "1070:1071 700 out sub top"),
        (&["/void", "/other"], None, None, "80:81 700 "),
        (&["/void"], Some(5), None, "80:5 2770 "),
        (&["/void", "/data"], None, None, "70:71 700 out sub top"),
    ]
    .into_iter()
    .enumerate()
    {
        let dir = at(&index.to_string());
        let stop = AtomicBool::new(false);
        fs::create_dir(&dir).expect("made");
        for path in paths {
            let volume = EmptyVolume::open(&dir, group, &stop).expect("opened").expect("empty");
            copy_directory(&find(path).expect("a directory"), volume, users, &stop).expect("copied");
        }
        assert_eq!(format!("{} {}", owner(&dir), names(&dir)), expected, "{paths:?}");
    }
    assert_eq!(fs::read_to_string(at("0/sub/file")).expect("read"), "lower");
    assert!(at("0/out").is_symlink() && names(&at("pod/image")).is_empty());
}
