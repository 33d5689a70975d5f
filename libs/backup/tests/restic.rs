//! Tests that the real restic can read the repositories that this crate writes.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Cursor},
    os::unix::fs::MetadataExt,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use minipod_backup::{Manifest, OpenBlob, Repository};

use crate::fixture::{Fixture, PASSWORD, all_id_prefixes, describe, fill, later, noise, python};

#[test]
fn restic_checks_and_restores_a_backup_also_after_a_prune() {
    let fixture = Fixture::new();
    fill(&fixture);
    // This content is identical to the blob of an empty directory.
    fixture.write("twin", "{\"nodes\":[]}\n");
    fixture.write("old", noise(2, 400_000));
    let first = fixture.save("first", None);
    fixture.finish("first", &first);
    fixture.restic(&["check", "--read-data"]);
    fixture.restic(&["restore", &first.snapshot, "--target", "one"]);
    assert_eq!(describe(&fixture.path("one/claims/data")), describe(&fixture.path("volume")));

    fs::remove_file(fixture.path("volume/old")).unwrap();
    let pre_copy = fixture.pre_copy("second", Some(&first));
    fixture.write("hard", "changed");
    let second = fixture.repository.save_capture(pre_copy.capture(later()).unwrap(), Arc::default()).unwrap();
    fixture.finish("second", &second);
    assert_eq!(fixture.repository.forget(&["first".into()]).unwrap(), 2);
    let index = fixture.storage().list("index").unwrap();
    fixture.repository.prune().unwrap();
    assert_ne!(fixture.storage().list("index").unwrap(), index);
    fixture.restic(&["check", "--read-data"]);
    let expected = describe(&fixture.path("volume"));
    fixture.write("torn", "of a backup that fails after its first pass");
    fixture.pre_copy("third", Some(&second));
    fixture.restic(&["restore", "latest", "--path", "/claims/data", "--target", "two"]);
    assert_eq!(describe(&fixture.path("two/claims/data")), expected);
    fixture.restic(&["restore", "latest", "--target", "files"]);
    assert_eq!(fs::read(fixture.path("files/objects")).unwrap(), b"the objects");
}

#[test]
fn a_blob_of_an_image_is_read_once_and_outlives_its_first_backup() {
    let fixture = Fixture::new();
    let repository = &fixture.repository;
    let layer = noise(3, 700_000);
    let digits = hex::encode(ring::digest::digest(&ring::digest::SHA256, &layer));
    let digest = format!("sha256:{digits}");
    let wrong = format!("sha256:{}", "0".repeat(64));
    let digests = BTreeSet::from([digest.clone(), wrong.clone()]);
    let sources: [(&str, OpenBlob, &str); 2] = [
        ("first", &|_| Ok(Box::new(Cursor::new(layer.clone()))), "has arrived damaged"),
        ("second", &|_| Err(io::Error::other("away")), "away"),
    ];

    for (name, open, reason) in sources {
        let manifest = Manifest { name: name.into(), objects_format: 6, ..Manifest::default() };
        repository.finish(&manifest, vec![("store".into(), Box::new(name.as_bytes()))]).unwrap();
        let blobs = repository.save_blobs(&digests, open).unwrap();
        assert!(blobs.failures.len() == 1 && blobs.failures[&wrong].ends_with(reason), "{:?}", blobs.failures);
        repository.amend_with_blobs(&manifest, blobs).unwrap();
    }

    repository.forget(&["first".into()]).unwrap();
    repository.prune().unwrap();
    let found = repository.find_blobs(&digests).unwrap();
    let mut read = Vec::new();
    found.copy(&digest, &mut read).unwrap();
    assert!(found.copy(&wrong, &mut read).unwrap_err().to_string().starts_with("no backup has"));

    fixture.restic(&["check", "--read-data"]);
    fixture.restic(&["restore", "latest", "--target", "files"]);
    assert!(read == layer && fs::read(fixture.path(&format!("files/image-blob-{digits}"))).unwrap() == layer);
    assert_eq!(fs::read(fixture.path("files/store")).unwrap(), b"second");
}

#[test]
fn a_restore_gives_the_saved_tree() {
    let fixture = Fixture::new();
    fill(&fixture);
    let script = r"import os, stat; os.symlink(b'\xff', 'odd'); os.mknod('socket', 0o600 | stat.S_IFSOCK)";
    python(&fixture.path("volume"), script);
    let progress = Arc::new(AtomicU64::new(0));
    let saved = fixture.repository.save_quiesced(&fixture.tree("backup"), None, progress.clone()).unwrap();
    assert_eq!((saved.files, saved.bytes), (17, progress.load(Ordering::Relaxed)));

    let restored = fixture.restore(&saved);
    assert_eq!(describe(&restored), describe(&fixture.path("volume")));
    assert!(fs::metadata(restored.join("sparse")).unwrap().blocks() < 200);
}

#[test]
fn a_backup_survives_restic_tag_and_third_party_snapshots_are_kept() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let saved = fixture.save("backup", None);
    let manifest = fixture.finish("backup", &saved);
    fixture.restic(&["tag", "--add", "mine"]);
    fixture.restic(&["backup", "--tag", "backup=backup", "volume"]);
    assert_eq!(fixture.repository.backups().unwrap(), [manifest]);
    assert_eq!(fixture.repository.forget(&[]).unwrap(), 0);
    assert_eq!(fs::read(fixture.restore(&saved).join("file")).unwrap(), b"content");
    assert_eq!(fixture.repository.forget(&["backup".into()]).unwrap(), 2);
    assert_eq!(fixture.storage().list("snapshots").unwrap().len(), 1);
    assert!(fixture.repository.prune().unwrap().freed_bytes > 0);
    assert_eq!(fixture.repository.verify(&all_id_prefixes()).unwrap().damaged_files, 0);
    fixture.restic(&["check", "--read-data"]);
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

#[test]
fn a_prune_refuses_while_restic_runs_and_the_list_shows_what_restic_has_forgotten() {
    let fixture = Fixture::new();
    let saved = fixture.back_up("backup", None);
    let mut restic = Command::new("restic");
    restic.env("RESTIC_PASSWORD", PASSWORD).env("RESTIC_REPOSITORY", fixture.path("repository"));
    restic.args(["--no-cache", "--quiet", "backup", "--stdin"]).stdin(Stdio::piped()).stderr(Stdio::null());

    let mut restic = restic.spawn().unwrap();
    let deadline = later();
    while !fixture.storage().list("locks").unwrap().iter().any(|(name, _)| name.len() == 64) {
        assert!(restic.try_wait().unwrap().is_none() && std::time::Instant::now() < deadline, "restic takes no lock");
        std::thread::sleep(std::time::Duration::from_millis(20));
    }

    let refused = fixture.repository.prune();
    restic.wait().unwrap();
    assert!(refused.unwrap_err().to_string().contains("restic has locked it"));

    fixture.repository.prune().unwrap();
    assert_eq!(fixture.damaged(), [""; 0]);
    fixture.restic(&["forget", &saved.snapshot]);
    assert_eq!(fixture.damaged(), ["backup"]);
}
