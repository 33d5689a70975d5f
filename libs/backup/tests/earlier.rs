//! Tests compatibility with a repository written by version 0.1.2. The README next to the archive describes it.

use std::{fs, process::Command};

use minipod_backup::{Repository, directory, namespace_password};

use crate::fixture::{all_id_prefixes, describe, run};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/testdata/0.1.2/backups.tar.gz");

#[test]
fn an_old_backup_is_restored_whole_before_and_after_a_prune() {
    let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    run(Command::new("tar").args(["xzf", ARCHIVE]).current_dir(&root));
    let read = |name| fs::read_to_string(root.path().join(name)).unwrap();
    let password = namespace_password(read("password.txt").trim(), "default");
    let path = root.path().join("backups/namespaces/default");
    let repository = Repository::open(directory(&path), &password).unwrap().unwrap();
    let [first, second] = &repository.backups().unwrap()[..] else { panic!("want two backups") };
    let plain = second.claims.iter().find(|claim| claim.name == "plain").unwrap();
    let assert_restored = || {
        let into = tempfile::tempdir_in(&root).unwrap();
        repository.restore_tree(&plain.snapshot, "plain", into.path(), Default::default()).unwrap();
        assert_eq!(describe(into.path()), Vec::from_iter(read("plain.txt").lines()));
        let mut objects = Vec::new();
        repository.read_file(&second.name, "objects.jsonl", &mut objects).unwrap();
        assert!(String::from_utf8(objects).unwrap().contains("boundless"));
    };
    assert_restored();

    let verified = repository.verify(&all_id_prefixes()).unwrap();
    assert_eq!((verified.damaged_files, verified.read_bytes), (0, verified.stored_bytes));
    repository.forget(std::slice::from_ref(&first.name)).unwrap();
    // Each of the two deleted backups had 3,000 random bytes of its own.
    assert!(repository.prune().unwrap().freed_bytes > 6_000);
    assert_eq!(repository.backups().unwrap(), std::slice::from_ref(second));
    assert_restored();
    let check = ["check", "--read-data", "--no-cache", "--repo"];
    run(Command::new("restic").args(check).arg(&path).env("RESTIC_PASSWORD", &password));
}
