//! Tests that storage and volume errors make a backup, restore or prune fail.

use std::{
    fs,
    io::{self, Read},
    ops::Range,
    os::unix::{fs::PermissionsExt, process::CommandExt},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use bytes::Bytes;
use minipod_backup::{Manifest, Repository, SharedStorage, SourceVolume, Storage, directory};

use crate::fixture::{Fixture, PASSWORD, all_id_prefixes, python, run};

/// A storage that fails one call after a given number of successful ones.
struct Flaky {
    storage: SharedStorage,
    good_calls: AtomicI64,
}

impl Flaky {
    fn count(&self) -> io::Result<&SharedStorage> {
        match self.good_calls.fetch_sub(1, Ordering::Relaxed) {
            0 => Err(io::Error::other("the disk\nburns")),
            _ => Ok(&self.storage),
        }
    }
}

impl Storage for Flaky {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        self.count()?.list(dir)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        self.count()?.read(name, range)
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.count()?.write(name, content)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.count()?.remove(name)
    }
}

/// Fails the first storage call, then the second, and so on, until the operation succeeds.
fn fail_each_call(fixture: &Fixture, mut operation: impl FnMut(&Repository) -> Result<(), minipod_backup::Error>) {
    let snapshots = fixture.storage().list("snapshots").unwrap().len();
    for good_calls in 0.. {
        let flaky = Arc::new(Flaky { storage: fixture.storage(), good_calls: AtomicI64::new(-1) });
        let repository = Repository::open(flaky.clone(), PASSWORD).unwrap().unwrap();
        flaky.good_calls.store(good_calls, Ordering::Relaxed);
        let Err(error) = operation(&repository) else {
            return assert!(flaky.good_calls.load(Ordering::Relaxed) >= 0, "the operation ignored an error");
        };
        assert!(error.to_string().ends_with("the disk burns"), "{error}");
        assert_eq!(fixture.storage().list("snapshots").unwrap().len(), snapshots);
        assert_eq!(fixture.damaged(), [""; 0]);
    }
}

#[test]
fn each_error_of_the_storage_fails_a_save_and_a_prune() {
    let fixture = Fixture::new();
    fixture.write("old", "content");
    let parent = fixture.back_up("first", None).snapshot;
    fail_each_call(&fixture, |repository| repository.prune().map(drop));
    fail_each_call(&fixture, |repository| repository.verify(&all_id_prefixes()).map(drop));

    let manifest = fixture.repository.backups().unwrap().remove(0);
    fail_each_call(&fixture, |repository| {
        // Leftovers from one attempt would add calls to the next.
        fixture.repository.prune().unwrap();
        repository.finish(&manifest, Vec::new()).map(drop)
    });
    fixture.write("new", "other content");

    let tree = fixture.tree("second");
    fail_each_call(&fixture, |repository| {
        fixture.repository.prune().unwrap();
        repository.save_quiesced(&tree, Some(&parent), Arc::default()).map(drop)
    });
}

#[test]
fn a_damaged_pack_fails_a_restore() {
    let fixture = Fixture::new();
    fixture.write("file", crate::fixture::noise(4, 100_000));
    let saved = fixture.save("backup", None);
    let (id, size) = fixture.storage().list("data").unwrap().into_iter().max_by_key(|(_, size)| *size).unwrap();
    fixture.storage().write(&format!("data/{}/{id}", &id[..2]), vec![vec![0; size as usize].into()]).unwrap();
    let restored = fixture.repository.restore_tree(&saved.snapshot, "data", &fixture.path("scratch"), Arc::default());
    let error = restored.unwrap_err().to_string();
    assert!(error.ends_with(&format!("{id} is missing or damaged")), "{error}");
}

#[test]
fn an_unreadable_file_fails_the_save() {
    if rustix::process::geteuid().is_root() {
        // Root can read every file. The link also works for a user who cannot enter the test binary's directory.
        let mut again = Command::new("/proc/self/exe");
        again.args(["--exact", "failures::an_unreadable_file_fails_the_save"]).env_remove("TMPDIR").uid(65534);
        return assert!(run(&mut again).contains("1 passed"));
    }

    let fixture = Fixture::inside(&std::env::temp_dir());
    fixture.write("secret", "content");
    fs::set_permissions(fixture.path("volume/secret"), fs::Permissions::from_mode(0o000)).unwrap();
    let error =
        fixture.repository.save_pre_copy(&fixture.tree("backup"), None, Arc::default()).err().unwrap().to_string();
    assert!(error.contains("secret") && error.contains("Permission denied"), "{error}");
    assert_eq!(fixture.storage().list("snapshots").unwrap(), []);
}

#[test]
fn a_failing_reader_leaves_no_backup() {
    let fixture = Fixture::new();
    let broken = io::repeat(1).take(1000).chain(fs::File::open(fixture.path("volume")).unwrap());
    let error = fixture.repository.finish(&Manifest::default(), vec![("objects".into(), Box::new(broken))]);
    assert!(error.unwrap_err().to_string().contains("read \"/objects\": Is a directory"));
    assert_eq!(fixture.storage().list("snapshots").unwrap(), []);
}

#[test]
fn names_that_restic_cannot_store_fail_the_save() {
    let fixture = Fixture::new();
    python(&fixture.path("volume"), r"import os; open('file', 'w'); os.setxattr('file', b'user.\xff', b'')");
    let tree = fixture.tree("backup");
    let error =
        |tree: &SourceVolume| fixture.repository.save_pre_copy(tree, None, Arc::default()).err().unwrap().to_string();
    assert!(error(&tree).contains("needs a name in UTF-8"));
    assert!(error(&SourceVolume { claim: "..".into(), ..tree }).contains("name of a file"));
}

#[test]
fn a_wrong_password_a_costly_key_and_a_missing_directory_are_errors() {
    let fixture = Fixture::new();
    let error = |storage, password| Repository::open_or_create(storage, password).err().unwrap().to_string();
    assert_eq!(error(fixture.storage(), "wrong"), "open the repository: the password is wrong");
    let key = r#"{"kdf":"scrypt","N":1073741824,"r":8,"p":1,"salt":"","data":"AAAAAAAAAAAAAAAAAAAAAAAA"}"#;
    let id = hex::encode(ring::digest::digest(&ring::digest::SHA256, key.as_bytes()));
    fixture.storage().write(&format!("keys/{id}"), vec![key.into()]).unwrap();
    assert!(error(fixture.storage(), "wrong").contains("more than 256 MiB"));
    assert!(Repository::open(fixture.storage(), PASSWORD).unwrap().is_some());
    assert!(error(directory(&fixture.path("not-mounted")), PASSWORD).contains("must exist"));
    assert!(!fixture.path("not-mounted").exists());
}
