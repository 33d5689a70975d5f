//! A new backup in a damaged repository is whole, or it fails.

use std::{fs, path::PathBuf, sync::Arc};

use minipod_backup::{ClaimCopy, Manifest, Saved};

use crate::fixture::{Fixture, describe, noise};

/// The files of a directory of the repository, the smallest first.
fn files(fixture: &Fixture, dir: &str) -> Vec<PathBuf> {
    let mut files = fixture.storage().list(dir).unwrap();
    files.sort_by_key(|(_, size)| *size);
    let top = fixture.path("repository").join(dir);
    files.iter().map(|(id, _)| if dir == "data" { top.join(&id[..2]).join(id) } else { top.join(id) }).collect()
}

/// Saves a volume with a file in a directory. The repository then has one pack of directories and a larger one of data.
fn first_save(fixture: &Fixture) -> Saved {
    fs::create_dir(fixture.path("volume/dir")).unwrap();
    fixture.write("dir/file", noise(5, 100_000));
    fixture.save("first", None).saved().clone()
}

fn why_not_finished(fixture: &Fixture, saved: &Saved) -> String {
    let claim = ClaimCopy { name: "data".into(), snapshot: saved.snapshot.clone(), ..ClaimCopy::default() };
    let manifest = Manifest { name: "second".into(), claims: vec![claim], ..Manifest::default() };
    let error = fixture.repository.finish(&manifest, Vec::new()).unwrap_err().to_string();
    assert_eq!(fixture.repository.backups().unwrap(), []);
    error
}

#[test]
fn a_missing_or_short_pack_fails_backups_until_the_index_is_rebuilt() {
    for kept_bytes in [None, Some(50_000)] {
        let fixture = Fixture::new();
        let first = first_save(&fixture);
        fixture.repository.check_packs().unwrap();
        let pack = files(&fixture, "data").pop().unwrap();
        match kept_bytes {
            None => fs::remove_file(&pack).unwrap(),
            Some(bytes) => fs::File::options().write(true).open(&pack).unwrap().set_len(bytes).unwrap(),
        }
        let error = why_not_finished(&fixture, fixture.save("second", Some(&first)).saved());
        assert!(error.contains("is damaged") && error.contains(pack.file_name().unwrap().to_str().unwrap()), "{error}");

        fixture.restic(&["rebuild-index"]);
        let third = fixture.save("third", Some(&first)).saved().clone();
        fixture.finish("third", &third);
        assert_eq!(describe(&fixture.restore(&third)), describe(&fixture.path("volume")));
    }
}

#[test]
fn a_directory_that_the_parent_has_lost_is_saved_again() {
    let fixture = Fixture::new();
    let first = first_save(&fixture);
    let first_index = files(&fixture, "index");
    // The second save stores the volume's top again, and shares the unchanged directory with the first one.
    fixture.write("new", "content");
    let second = fixture.save("second", Some(&first)).saved().clone();
    first_index.iter().for_each(|file| fs::remove_file(file).unwrap());
    let third = fixture.save("third", Some(&second)).saved().clone();
    assert_eq!(describe(&fixture.restore(&third)), describe(&fixture.path("volume")));
}

#[test]
fn an_unreadable_directory_that_the_index_has_fails_the_save() {
    let fixture = Fixture::new();
    let first = first_save(&fixture);
    let pack = files(&fixture, "data").remove(0);
    fs::write(&pack, vec![0; pack.metadata().unwrap().len() as usize]).unwrap();
    let saved = fixture.repository.save_tree(&fixture.tree("second"), Some(&first.snapshot), Arc::default());
    let error = saved.err().unwrap().to_string();
    assert!(error.contains("is damaged"), "{error}");
}

#[test]
fn a_backup_is_not_complete_without_its_snapshots() {
    let fixture = Fixture::new();
    let saved = first_save(&fixture);
    assert_eq!(fixture.repository.forget(&[], "first").unwrap(), 1);
    assert_eq!(why_not_finished(&fixture, &saved), "finish backup second: the snapshot of claim data is gone");
}
