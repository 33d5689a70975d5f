//! Tests that damage to a restic repository is detected and reported, and that the next backup is intact. A *pack* is a
//! file of blobs: either file chunks (data) or directory listings (trees).

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use minipod_backup::{ClaimCopy, Manifest, Repository, SavedVolume, SourceVolume};

use crate::fixture::{Fixture, PASSWORD, all_id_prefixes, describe, flip, noise};

/// Backs up a volume with two files in a directory. Returns its tree pack and its data pack too.
fn first_backup(fixture: &Fixture) -> (SavedVolume, [PathBuf; 2]) {
    fs::create_dir(fixture.path("volume/dir")).unwrap();
    fixture.write("dir/a", noise(5, 50_000));
    fixture.write("dir/b", noise(6, 50_000));
    let saved = fixture.save("first", None);
    let packs = fixture.files("data").try_into().unwrap();
    fixture.finish("first", &saved);
    (saved, packs)
}

fn assert_restores(fixture: &Fixture, saved: &SavedVolume) {
    let dir = fixture.restore(saved).join("dir");
    assert!(["a", "b"].map(|name| fs::read(dir.join(name)).unwrap()) == [noise(5, 50_000), noise(6, 50_000)]);
}

#[test]
fn the_next_backup_stores_the_blobs_of_a_missing_or_short_pack_again() {
    for (kept_bytes, lost_files) in [(None, 2), (Some(60_000), 1)] {
        let fixture = Fixture::new();
        let (first, [_, pack]) = first_backup(&fixture);
        match kept_bytes {
            None => fs::remove_file(&pack).unwrap(),
            Some(bytes) => fs::File::options().write(true).open(&pack).unwrap().set_len(bytes).unwrap(),
        }

        fixture.repository.repair_index().unwrap();
        assert_eq!(fixture.damaged(), ["first"]);
        let second = fixture.back_up("second", Some(&first));
        assert_eq!(second.added_bytes / 50_000, lost_files);
        assert_eq!(fixture.damaged(), [""; 0]);
        assert_restores(&fixture, &first);
        assert_restores(&fixture, &second);
    }
}

#[test]
fn a_verify_finds_a_wrong_bit_in_its_part_and_only_that_blob_is_stored_again() {
    // Flip a bit in a blob, then one in the pack header.
    for (position, damaged) in [(70_000, &["first"][..]), (100_100, &[])] {
        let fixture = Fixture::new();
        let (first, [_, pack]) = first_backup(&fixture);
        flip(&pack, position);
        let mut others = all_id_prefixes();
        let part = others.remove(usize::from_str_radix(&pack.file_name().unwrap().to_str().unwrap()[..2], 16).unwrap());
        let rest = fixture.repository.verify(&others).unwrap();
        let own = fixture.repository.verify(&[part]).unwrap();
        assert_eq!((rest.damaged_files, own.damaged_files, rest.read_bytes + own.read_bytes), (0, 1, own.stored_bytes));

        fixture.repository.repair_index().unwrap();
        assert_eq!(fixture.damaged(), damaged);

        // restic can read an index that contains minipod's record of damaged snapshots.
        assert_eq!(fixture.restic(&["--no-lock", "dump", "latest", "/objects"]), "the objects");
        assert_eq!(fixture.back_up("second", Some(&first)).added_bytes / 50_000, damaged.len() as u64);
        assert_eq!(fixture.damaged(), [""; 0]);

        fixture.repository.prune().unwrap();
        assert_restores(&fixture, &first);
        fixture.restic(&["check", "--read-data"]);
    }
}

#[test]
fn a_verify_reads_at_least_its_share_and_a_failed_restore_names_the_bad_part() {
    let fixture = Fixture::new();
    let (saved, [_, pack]) = first_backup(&fixture);
    for (first, percent) in [(0, 0), (0, 1), (90, 1), (255, 10), (170, 100)] {
        let found = fixture.repository.verify_percent(first, percent).unwrap();
        assert!(found.read_bytes * 100 >= found.stored_bytes * u64::from(percent), "{percent}: {found:?}");
        assert_eq!(found.read_bytes == 0, percent == 0);
    }

    flip(&pack, 70_000);
    let restored = fixture.repository.restore_tree(&saved.snapshot, "data", &fixture.path("scratch"), Arc::default());
    let part = restored.unwrap_err().suspect_id_prefix().unwrap();
    assert_eq!(fixture.repository.verify(&[part]).unwrap().damaged_files, 1);
}

#[test]
fn a_lost_or_damaged_index_is_made_again() {
    let fixture = Fixture::new();
    let (first, _) = first_backup(&fixture);
    let [one, other] = fixture.files("index").try_into().unwrap();
    fs::remove_file(one).unwrap();
    flip(&other, 20);
    fixture.repository.prune().unwrap();
    assert_eq!(fixture.damaged(), [""; 0]);
    assert_restores(&fixture, &first);
    assert!(!other.exists());
}

#[test]
fn a_prune_keeps_blobs_that_a_lost_directory_may_reference_and_frees_later_garbage() {
    let fixture = Fixture::new();
    let (first, [directories, _]) = first_backup(&fixture);
    fs::rename(&directories, fixture.path("away")).unwrap();
    assert!(fixture.repository.prune().unwrap().held_bytes > 100_000);
    assert_eq!(fixture.damaged(), ["first"]);

    fixture.write("garbage", noise(7, 30_000));
    fixture.pre_copy("failed", None);
    assert_eq!(fixture.repository.prune().unwrap().freed_bytes / 10_000, 3);

    fs::rename(fixture.path("away"), &directories).unwrap();
    fixture.repository.repair_index().unwrap();
    assert_eq!(fixture.damaged(), [""; 0]);
    assert_restores(&fixture, &first);
}

#[test]
fn files_may_leave_and_come_back_in_any_order_between_prunes() {
    let fixture = Fixture::new();
    let (first, [directories, data]) = first_backup(&fixture);
    let files = [directories, data, fixture.path("repository/snapshots").join(&first.snapshot)];
    let mut random = fastrand::Rng::with_seed(1);
    let mut order = [0, 0, 1, 1, 2, 2];

    for _ in 0..10 {
        random.shuffle(&mut order);
        for number in order {
            let file = &files[number];
            let away = fixture.path(&number.to_string());
            fs::rename(file, &away).or_else(|_| fs::rename(&away, file)).unwrap();
            fixture.repository.prune().unwrap();
            assert_eq!(fixture.damaged().is_empty(), files.iter().all(|file| file.exists()), "{order:?}");
        }
    }

    assert_restores(&fixture, &first);
}

#[test]
fn a_prune_finds_damage_in_a_blob_that_it_would_move() {
    let fixture = Fixture::new();
    let (first, [_, pack]) = first_backup(&fixture);
    fs::remove_file(fixture.path("volume/dir/b")).unwrap();
    fixture.back_up("second", Some(&first));
    fixture.repository.forget(&["first".into()]).unwrap();
    flip(&pack, 100);
    fixture.repository.prune().unwrap();
    assert_eq!(fixture.damaged(), ["second"]);
    assert!(fixture.repository.prune().unwrap().held_bytes > 0);

    flip(&pack, 100);
    assert!(fixture.repository.prune().unwrap().freed_bytes > 50_000);
    assert_eq!(fixture.damaged(), [""; 0]);
}

#[test]
fn of_two_copies_a_prune_keeps_the_one_that_can_be_read() {
    let fixture = Fixture::new();
    let (first, [_, pack]) = first_backup(&fixture);
    fs::rename(&pack, fixture.path("away")).unwrap();
    fixture.pre_copy("second", None);
    let copy = fixture.files("data").pop().unwrap();
    fs::rename(fixture.path("away"), &pack).unwrap();
    flip(&pack, 100);
    flip(&copy, 70_000);
    fixture.repository.prune().unwrap();
    assert_eq!(fixture.repository.verify(&all_id_prefixes()).unwrap().damaged_files, 0);
    assert_restores(&fixture, &first);
}

#[test]
fn a_directory_that_the_parent_has_lost_is_saved_again() {
    let fixture = Fixture::new();
    let (first, _) = first_backup(&fixture);
    let first_index = fixture.files("index");
    // The second save stores the volume's root directory again, and shares the unchanged directory with the first one.
    fixture.write("new", "content");
    let second = fixture.save("second", Some(&first));
    first_index.iter().for_each(|file| fs::remove_file(file).unwrap());
    let third = fixture.save("third", Some(&second));
    assert_eq!(describe(&fixture.restore(&third)), describe(&fixture.path("volume")));
}

#[test]
fn an_unreadable_directory_that_the_index_has_is_saved_again() {
    for has_parent in [true, false] {
        let fixture = Fixture::new();
        let (first, [pack, _]) = first_backup(&fixture);
        fs::write(&pack, vec![0; pack.metadata().unwrap().len() as usize]).unwrap();

        // Without a parent snapshot the save reads no stored directory, so only the final check finds the damage.
        if !has_parent {
            assert_eq!(fixture.finish("second", &fixture.save("second", None)).missing, ["data"]);
            assert_eq!(fixture.damaged(), ["first"]);
        }

        let second = fixture.save_capture(fixture.pre_copy("second", has_parent.then_some(&first)));
        assert_eq!(fixture.finish("second", &second).missing, [""; 0]);
        assert_restores(&fixture, &second);
    }
}

#[test]
fn a_backup_is_not_complete_without_its_snapshots_and_their_blobs() {
    let fixture = Fixture::new();
    let copy = |name: &str, group, bytes| {
        fixture.write("file", noise(1, bytes));
        let tree = SourceVolume { claim: name.into(), ..fixture.tree("backup") };
        let snapshot = fixture.repository.save_quiesced(&tree, None, Arc::default()).unwrap().snapshot;
        ClaimCopy { name: name.into(), group, snapshot, ..ClaimCopy::default() }
    };
    let forgotten = copy("forgotten", 0, 1);
    assert_eq!(fixture.repository.forget(&[]).unwrap(), 1);

    let good = copy("good", 2, 1);
    let other = ClaimCopy { name: "other".into(), group: 3, ..good.clone() };
    let claims = vec![forgotten, copy("db", 1, 10_000), copy("log", 1, 1), good, other];
    fs::remove_file(fixture.files("data").pop().unwrap()).unwrap();
    let manifest = Manifest { name: "backup".into(), claims, objects_format: 6, ..Manifest::default() };
    let manifest = fixture.repository.finish(&manifest, Vec::new()).unwrap();
    assert_eq!(manifest.missing, ["forgotten", "db", "log", "other"]);
    assert!(manifest.left_out[2].starts_with("PVC log is not saved, because the copy of PVC db"), "{manifest:?}");
    assert_eq!(manifest.reasons["log"], manifest.left_out[2]);
    assert_eq!(manifest.claims.len(), 1);
    assert_eq!(fixture.repository.backups().unwrap(), [manifest]);
}

fn reopen(fixture: &Fixture) -> Result<Repository, minipod_backup::Error> {
    Repository::open_or_create(fixture.storage(), PASSWORD)
}

#[test]
fn a_repository_survives_any_damage_to_its_config_or_to_one_key_file() {
    let fixture = Fixture::new();
    let (saved, _) = first_backup(&fixture);
    assert_eq!(fixture.repository.repair_keys_and_config().unwrap(), [""; 0]);

    let keys = fixture.files("keys");
    let damages: [fn(&Path); 4] = [
        |file| flip(file, 100),
        |file| fs::write(file, &fs::read(file).unwrap()[..50]).unwrap(),
        |file| fs::write(file, "").unwrap(),
        |file| fs::remove_file(file).unwrap(),
    ];
    for file in [&keys[0], &keys[1], &fixture.path("repository/config")] {
        for damage in damages {
            damage(file);
            assert!(Repository::open(fixture.storage(), "wrong").err().unwrap().is_wrong_password());

            // A missing key file looks like a repository of an earlier release.
            let is_noticed = file.exists() || file.ends_with("config");
            let repository = reopen(&fixture).unwrap();
            assert_eq!(repository.backups().unwrap().len(), 1);
            assert_eq!(repository.repair_keys_and_config().unwrap().len(), usize::from(is_noticed), "{file:?}");
            assert_eq!(reopen(&fixture).unwrap().repair_keys_and_config().unwrap(), [""; 0]);
            assert_eq!(fixture.files("keys"), keys);
        }
    }

    fixture.restic(&["check", "--read-data"]);
    assert_eq!(describe(&fixture.restore(&saved)), describe(&fixture.path("volume")));
}

#[test]
fn the_only_key_file_survives_a_flipped_bit_and_is_never_replaced() {
    let fixture = Fixture::new();
    first_backup(&fixture);
    let key = fixture.files("keys").remove(0);
    let error = || reopen(&fixture).err().unwrap().to_string();

    flip(&key, 300);
    assert_eq!(reopen(&fixture).unwrap().backups().unwrap().len(), 1);
    flip(&key, 301);
    assert!(error().contains(&format!("keys/{} is damaged", key.file_name().unwrap().display())), "{}", error());

    fs::remove_file(&key).unwrap();
    assert!(error().contains("key files are missing"), "{}", error());

    // The key of another repository with the same password must not cost this one its config.
    let other = Fixture::new();
    let foreign = other.files("keys").remove(0);
    let misplaced = key.with_file_name(foreign.file_name().unwrap());
    fs::copy(&foreign, &misplaced).unwrap();
    assert!(error().contains("decrypts neither"), "{}", error());

    for file in [misplaced, fixture.path("repository/config")]
        .into_iter()
        .chain(fixture.files("snapshots"))
        .chain(fixture.files("index"))
    {
        fs::remove_file(file).unwrap();
    }
    assert!(error().contains("has data") && fixture.files("keys").is_empty(), "{}", error());
}
