//! Tests repository maintenance under crashes, full disks and concurrent readers.

use std::{fs, sync::Arc};

use crate::{
    fixture::{Fixture, all_id_prefixes, noise},
    memory::{Memory, size},
};

const FILE_BYTES: usize = 20_000;
const ROUNDS: usize = 4;

/// Each backup stores two new files in one restic pack: one that is kept, and one that the next backup lacks. Returns
/// the names of all backups but the last.
fn make_backups(fixture: &Fixture) -> Vec<String> {
    for round in 0..ROUNDS {
        fixture.write(&round.to_string(), noise(round as u64, FILE_BYTES));
        fixture.write("passing", noise(100 + round as u64, FILE_BYTES));
        fixture.back_up(&round.to_string(), None);
    }
    (0..ROUNDS - 1).map(|round| round.to_string()).collect()
}

fn assert_listed_backups_restore(fixture: &Fixture) {
    let backups = fixture.repository.backups().unwrap();
    assert_eq!(backups.last().unwrap().name, (ROUNDS - 1).to_string());
    for backup in backups {
        assert_eq!((&backup.damage, &backup.claims[0].damage), (&None, &None));
        let into = tempfile::tempdir_in(fixture.path("scratch")).unwrap();
        fixture.repository.restore_tree(&backup.claims[0].snapshot, "data", into.path(), Arc::default()).unwrap();
        for round in 0..=backup.name.parse().unwrap() {
            assert!(fs::read(into.path().join(format!("{round}"))).unwrap() == noise(round, FILE_BYTES));
        }
        let mut objects = Vec::new();
        fixture.repository.read_file(&backup.name, "objects", &mut objects).unwrap();
        assert_eq!(objects, b"the objects");
    }
}

#[test]
fn a_crash_after_any_step_of_a_deletion_loses_nothing() {
    let (memory, fixture) = Memory::with_fixture();
    let old = make_backups(&fixture);
    let delete = || {
        fixture.repository.forget(&old).unwrap();
        assert_eq!(fixture.repository.prune().unwrap().used_bytes as usize / FILE_BYTES, ROUNDS + 1);
    };

    for files in memory.record(delete) {
        memory.state().files = files.clone();
        assert_listed_backups_restore(&fixture);
        assert_eq!(fixture.repository.verify(&all_id_prefixes()).unwrap().damaged_files, 0);
        memory.state().files = files;
        // The next attempt may crash too.
        for files in memory.record(delete) {
            memory.state().files = files;
            assert_listed_backups_restore(&fixture);
        }
    }
}

#[test]
fn a_crash_after_any_step_of_a_verify_hides_no_damage() {
    let (memory, fixture) = Memory::with_fixture();
    fixture.write("file", noise(1, FILE_BYTES));
    fixture.back_up("backup", None);
    if let Some(pack) = memory.state().files.values_mut().max_by_key(|content| content.len()) {
        *pack = [&[!pack[0]], &pack[1..]].concat().into();
    }

    let history = memory.record(|| assert_eq!(fixture.repository.verify(&all_id_prefixes()).unwrap().damaged_files, 1));
    assert!(history.len() > 2);
    for files in history.into_iter().skip(1) {
        memory.state().files = files;
        fixture.repository.repair_index().unwrap();
        assert_eq!(fixture.damaged(), ["backup"]);
    }
}

#[test]
fn a_prune_frees_what_it_can_on_a_full_disk() {
    let (memory, fixture) = Memory::with_fixture();
    fixture.repository.forget(&make_backups(&fixture)).unwrap();
    let before = memory.state().files.clone();
    for free_bytes in (0..=FILE_BYTES).step_by(200) {
        memory.state().files = before.clone();
        memory.state().capacity_bytes = Some(size(&before) + free_bytes);
        memory.state().reserve_bytes = free_bytes;
        let pruned = fixture.repository.prune().unwrap();
        assert_eq!(pruned.freed_bytes as usize, size(&before) - size(&memory.state().files));
        // Space for one file is enough to free everything.
        assert!(pruned.freed_bytes as usize > if free_bytes == FILE_BYTES { (ROUNDS - 1) * FILE_BYTES } else { 0 });
        assert_listed_backups_restore(&fixture);
    }

    memory.state().capacity_bytes = Some(0);
    assert!(fixture.repository.save_quiesced(&fixture.tree("next"), None, Arc::default()).unwrap_err().is_full());
    fixture.repository.forget(&[(ROUNDS - 1).to_string()]).unwrap();
    fixture.repository.prune().unwrap();
    assert_eq!(memory.state().files.len(), ["config", "key"].len());
}

#[test]
fn a_restore_goes_on_whenever_a_prune_moves_its_blobs() {
    let (memory, fixture) = Memory::with_fixture();
    fixture.repository.forget(&make_backups(&fixture)).unwrap();
    let history = memory.record(|| assert!(fixture.repository.prune().unwrap().freed_bytes > 0));
    for calls in 0.. {
        memory.state().files = history[0].clone();
        memory.state().switch = Some((calls, history.last().unwrap().clone()));
        assert_listed_backups_restore(&fixture);
        if memory.state().switch.is_some() {
            break;
        }
    }
}

#[test]
fn an_interrupted_save_keeps_its_uploads() {
    let (memory, fixture) = Memory::with_fixture();
    let content = noise(1, 20 << 20);
    fixture.write("large", &content);
    memory.state().capacity_bytes = Some(17 << 20);
    assert!(fixture.repository.save_pre_copy(&fixture.tree("backup"), None, Arc::default()).err().unwrap().is_full());

    memory.state().capacity_bytes = Some(21 << 20);
    assert!(size(&memory.state().files) > 1 << 20);
    fixture.repository.repair_index().unwrap();
    let saved = fixture.back_up("backup", None);
    assert!(fs::read(fixture.restore(&saved).join("large")).unwrap() == content);
}

#[test]
fn a_prune_joins_small_files() {
    let (memory, fixture) = Memory::with_fixture();
    make_backups(&fixture);
    let last = fixture.repository.backups().unwrap().pop().unwrap();
    for _ in 0..20 {
        fixture.repository.finish(&last, vec![("objects".into(), Box::new(&b"the objects"[..]))]).unwrap();
    }

    fixture.repository.prune().unwrap();
    let count = |dir| memory.state().files.keys().filter(|name| name.starts_with(dir)).count();
    assert_eq!((count("data"), count("index")), (2, 2));
    assert_listed_backups_restore(&fixture);
}
