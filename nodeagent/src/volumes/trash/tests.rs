//! Tests the retention of deleted volumes on plain directories, in virtual time.

use std::fs;

use minipod_backup::path_of_handle;
use minipod_proto::deleted_volumes::KEEP_HOURS;
use minipod_proto::host_paths::{HostPaths, RESTORE_DIRECTORY};
use minipod_proto::v1::{EnvFromSource, Pod};

use super::*;
use crate::volumes::host_restore::{Journal, JournalName, Journals, new_id};

const HOUR_MS: u64 = 3_600_000;

/// Creates the volume `file_name` with a file of this size, and moves it to the trash.
fn delete(claims: &Path, file_name: &str, kibibytes: usize, deleted_at_seconds: i64) {
    let dir = claims.join(file_name);
    fs::create_dir_all(&dir).expect("a directory");
    fs::write(dir.join("file"), vec![1; kibibytes << 10]).expect("a file");

    let record = DeletedVolume { deleted_at_seconds, ..DeletedVolume::unknown() };
    assert!(keep(&dir, file_name, &record).expect("kept"));
}

fn kept_names(claims: &Path) -> Vec<String> {
    let mut names = Vec::from_iter(entries(claims).iter().map(|entry| format!("{}/{}", entry.namespace, entry.name)));
    names.sort();
    names
}

#[test]
fn a_volume_expires_after_a_week_of_running_time() {
    let dir = tempfile::tempdir().expect("a directory");
    let claims = dir.path();
    delete(claims, "shop_db_u1", 1, 0);
    fs::create_dir_all(claims.join("shop_db_u11/live")).expect("a directory");

    let mut janitor = Janitor::new(claims.to_owned(), 0);
    let mut pass = |now_ms| {
        janitor.count_time(now_ms);
        janitor.wait();
    };

    // A suspend of a year counts as one hour.
    let woken_ms = 365 * 24 * HOUR_MS;
    for half_hour in 0..2 * u64::from(KEEP_HOURS - 1) {
        pass(woken_ms + half_hour * HOUR_MS / 2);
    }
    assert_eq!(fs::read(claims.join(".deleted-shop_db_u1/file")).expect("kept").len(), 1024);

    pass(woken_ms + u64::from(KEEP_HOURS) * HOUR_MS);
    let left = Vec::from_iter(paths_in(claims).chain(paths_in(&claims.join(RECORDS))));
    assert_eq!(left.len(), 2, "{left:?}");
    assert!(claims.join("shop_db_u11/live").exists());
}

#[test]
fn a_replaced_path_expires_after_a_week_unless_an_undo_needs_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let claims = dir.path().canonicalize().expect("a path");
    let root = claims.join("shop_db_u1");
    fs::create_dir(&root).expect("a directory");
    fs::write(root.join("note"), "present").expect("a file");

    let paths = HostPaths { root: root.display().to_string(), entries: vec!["note".to_owned()] };
    let journal = Journal::plan(&paths, &new_id()).expect("planned");
    let staging = journal.make_staging(&root).expect("made");
    fs::write(path_of_handle(&staging).join("note"), "restored").expect("a file");
    let journals = Journals::of(&claims, "u1");
    journals.write(JournalName::Epoch(0), &journal).expect("written");
    let done = journals.finish(0).expect("finished").expect("a journal");

    let replaced = Path::new(&done.kept_in()[0]).join("note");
    let renamed = root.join(RESTORE_DIRECTORY).join("replaced-by-the-user");
    fs::create_dir(&renamed).expect("a directory");
    for _hour in 0..KEEP_HOURS {
        count_down(&claims);
    }
    assert!(replaced.exists());

    let undo = done.reversed(&new_id()).expect("planned");
    journals.write_undo(0, &undo).expect("written");
    count_down(&claims);
    assert!(replaced.exists());

    journals.write(JournalName::Epoch(0), &done).expect("written");
    count_down(&claims);
    assert!(!replaced.exists() && journals.write_undo(0, &undo).is_err());
    assert_eq!(Vec::from_iter(paths_in(&root.join(RESTORE_DIRECTORY))), [renamed]);
    assert_eq!(fs::read_to_string(root.join("note")).expect("read"), "restored");
}

#[test]
fn a_short_disk_erases_the_oldest_volume_of_the_namespace_that_keeps_the_most() {
    let dir = tempfile::tempdir().expect("a directory");
    let claims = dir.path();
    delete(claims, "bank_db_u1", 500, 1);
    delete(claims, "ci_new_u2", 400, 3);
    delete(claims, "ci_old_u3", 300, 2);
    let mut janitor = Janitor::new(claims.to_owned(), 0);

    assert!(!janitor.relieve(|_| false));
    for expected in [&["bank/db", "ci/new"][..], &["ci/new"], &[]] {
        let count = expected.len();
        assert!(janitor.relieve(move |claims| entries(claims).len() > count));
        janitor.wait();
        assert_eq!(kept_names(claims), expected);
    }

    assert!(!janitor.relieve(|_| true), "nothing is left to erase");
    assert!(Janitor::take_messages().iter().any(|message| message.contains("deleted volume ci/old (1 MiB)")));
}

#[test]
fn a_request_that_can_never_fit_erases_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    delete(dir.path(), "shop_db_u1", 1, 0);

    make_room(dir.path(), u64::MAX / 2);
    assert_eq!(kept_names(dir.path()), ["shop/db"]);
}

#[test]
fn a_damaged_record_restarts_the_retention_and_grants_no_access() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::create_dir_all(dir.path().join(".deleted-shop_db_u1/data")).expect("a directory");
    write_file(&record_path(dir.path(), "u1"), b"{\"remainingH").expect("a file");

    count_down(dir.path());
    let record = entries(dir.path()).remove(0).record;
    assert_eq!((record.remaining_hours, &*record.namespace_uid), (KEEP_HOURS - 1, ""));
}

#[test]
fn an_empty_or_missing_directory_is_not_kept() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::create_dir(dir.path().join("shop_db_u1")).expect("a directory");

    for name in ["shop_db_u1", "shop_db_u2"] {
        assert!(!keep(&dir.path().join(name), name, &DeletedVolume::unknown()).expect("no error"), "{name}");
    }
    assert!(entries(dir.path()).is_empty());
}

#[test]
fn a_volume_that_was_taken_back_is_not_erased() {
    let dir = tempfile::tempdir().expect("a directory");
    delete(dir.path(), "shop_db_u1", 1, 0);
    let entry = entries(dir.path()).remove(0);
    let to = dir.path().join(".former-shop_db_1.u2");

    entry.take(&to, "1.u2").expect("taken");
    entry.erase().expect("nothing to do");

    assert!(to.join("file").exists() && entries(dir.path()).is_empty());
    assert!(entry.take(&dir.path().join(".former-shop_db_2.u2"), "2.u2").is_err());
}

#[test]
fn the_record_has_the_secrets_of_the_app_and_not_those_of_a_job() {
    let dir = tempfile::tempdir().expect("a directory");
    for (restart_policy, secret) in [("Always", "old"), ("Always", "password"), ("Never", "s3")] {
        let mut source = EnvFromSource::default();
        source.secret_ref.get_or_insert_default().name = secret.to_owned();
        let mut pod = Pod::default();
        pod.spec_mut().restart_policy = restart_policy.to_owned();
        pod.spec_mut().containers.push(minipod_proto::v1::Container { env_from: vec![source], ..Default::default() });

        secrets::remember(&dir.path().join("shop_db_u1"), &pod);
    }

    delete(dir.path(), "shop_db_3.u1", 1, 0);
    assert_eq!(entries(dir.path())[0].record.secrets, ["password"]);
}
