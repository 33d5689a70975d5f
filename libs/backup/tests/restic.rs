//! restic reads the repositories that this crate writes.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use minipod_backup::Repository;

use crate::fixture::{Fixture, PASSWORD, describe, fill, later, noise, python};

#[test]
fn restic_checks_and_restores_a_backup_also_after_a_prune() {
    let fixture = Fixture::new();
    fill(&fixture);
    fixture.write("old", noise(2, 400_000));
    let first = fixture.save("first", None).saved().clone();
    fixture.finish("first", &first);
    fixture.restic(&["check", "--read-data"]);
    fixture.restic(&["restore", &first.snapshot, "--target", "one"]);
    assert_eq!(describe(&fixture.path("one/claims/data")), describe(&fixture.path("volume")));

    fs::remove_file(fixture.path("volume/old")).unwrap();
    let draft = fixture.save("second", Some(&first));
    fixture.write("hard", "changed");
    let second = fixture.repository.save_instant(draft.capture(later()).unwrap(), Arc::default()).unwrap();
    fixture.finish("second", &second);
    assert_eq!(fixture.repository.forget(&["first".into()], "second").unwrap(), 3);
    let index = fixture.storage().list("index").unwrap();
    fixture.repository.prune().unwrap();
    assert_ne!(fixture.storage().list("index").unwrap(), index);
    fixture.restic(&["check", "--read-data"]);
    fixture.restic(&["restore", &second.snapshot, "--target", "two"]);
    assert_eq!(describe(&fixture.path("two/claims/data")), describe(&fixture.path("volume")));
    fixture.restic(&["restore", "latest", "--target", "files"]);
    assert_eq!(fs::read(fixture.path("files/objects")).unwrap(), b"the objects");
}

#[test]
fn a_restore_gives_the_saved_tree() {
    let fixture = Fixture::new();
    fill(&fixture);
    let script = r"import os, stat; os.symlink(b'\xff', 'odd'); os.mknod('socket', 0o600 | stat.S_IFSOCK)";
    python(&fixture.path("volume"), script);
    let progress = Arc::new(AtomicU64::new(0));
    let draft = fixture.repository.save_tree(&fixture.tree("backup"), None, progress.clone()).unwrap();
    assert_eq!((draft.saved().files, draft.saved().bytes), (17, progress.load(Ordering::Relaxed)));
    let restored = fixture.restore(draft.saved());
    assert_eq!(describe(&restored), describe(&fixture.path("volume")));
    assert!(fs::metadata(restored.join("sparse")).unwrap().blocks() < 200);
}

#[test]
fn a_backup_survives_restic_tag_and_foreign_snapshots_stay() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let saved = fixture.save("backup", None).saved().clone();
    let manifest = fixture.finish("backup", &saved);
    fixture.restic(&["tag", "--add", "mine"]);
    fixture.restic(&["backup", "--tag", "backup=backup", "volume"]);
    assert_eq!(fixture.repository.backups().unwrap(), [manifest]);
    assert_eq!(fixture.repository.forget(&[], "backup").unwrap(), 0);
    assert_eq!(fs::read(fixture.restore(&saved).join("file")).unwrap(), b"content");
    assert_eq!(fixture.repository.forget(&["backup".into()], "").unwrap(), 2);
    assert_eq!(fixture.storage().list("snapshots").unwrap().len(), 1);
}

#[test]
fn a_creation_goes_on_after_a_crash_before_the_config() {
    let fixture = Fixture::new();
    fixture.storage().remove("config").unwrap();
    assert!(Repository::open(fixture.storage(), PASSWORD).unwrap().is_none());
    Repository::open_or_create(fixture.storage(), PASSWORD).unwrap();
    assert_eq!(fixture.storage().list("keys").unwrap().len(), 1);
    fixture.restic(&["check"]);
}
