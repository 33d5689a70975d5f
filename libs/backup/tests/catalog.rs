//! Tests of listing and amending backups, and of reading their files. Each backup is described by a *manifest*, which
//! hides any earlier manifest with the same name.

use std::{fs, io::Cursor, sync::Arc};

use minipod_backup::{ClaimCopy, Manifest, Repository, namespace_password, new_password};

use crate::fixture::{Fixture, PASSWORD, flip, noise};

#[test]
fn the_newest_backup_of_a_name_counts() {
    let fixture = Fixture::new();
    let repository = &fixture.repository;
    let finish = |name: &str, time_ms, content: &[u8]| {
        let manifest = Manifest { format: 1, name: name.into(), time_ms, objects_format: 6, ..Manifest::default() };
        repository.finish(&manifest, vec![("z".into(), Box::new(Cursor::new(content.to_vec())))]).unwrap()
    };

    let large = noise(3, 1_500_000);
    finish("a", 1, b"old");
    let a = finish("a", 3, &large);
    let b = finish("b", 2, b"");
    assert_eq!(repository.backups().unwrap(), [a, b.clone()]);

    let mut read = Vec::new();
    repository.read_file("a", "z", &mut read).unwrap();
    assert!(read == large);

    let error = repository.read_file("b", "y", &mut read).unwrap_err();
    assert_eq!(error.to_string(), "read y of backup b: the snapshot has no \"y\"");
    assert_eq!(repository.forget(&[]).unwrap(), 1);
    assert_eq!(repository.forget(&["a".into()]).unwrap(), 1);
    assert_eq!(repository.backups().unwrap(), [b]);
}

#[test]
fn passwords_are_random_or_derived_by_hmac() {
    assert_ne!(new_password(), new_password());
    assert_eq!(new_password().len(), 64);
    // RFC 4231, test case 2.
    let expected = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
    assert_eq!(namespace_password("Jefe", "what do ya want for nothing?"), expected);
}

#[test]
fn a_node_cannot_write_a_manifest_and_a_hidden_one_keeps_its_copies() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let node = Repository::open(fixture.repository.for_node(), PASSWORD).unwrap().unwrap();
    let saved = node.save_quiesced(&fixture.tree("backup"), None, Arc::default()).unwrap();
    let first = fixture.finish("backup", &saved);
    let empty = Manifest { name: "backup".into(), objects_format: 6, ..Manifest::default() };
    assert!(node.finish(&empty, Vec::new()).unwrap_err().to_string().contains("a node may write only"));

    fixture.repository.finish(&empty, Vec::new()).unwrap();
    assert_eq!(fixture.repository.forget(&[]).unwrap(), 0);
    let third = fixture.repository.finish(&first, Vec::new()).unwrap();
    assert_eq!((third.sequence, third.claims[0].sequence), (3, 1));
    assert_eq!(fixture.repository.forget(&[]).unwrap(), 2);
    assert_eq!(fixture.repository.backups().unwrap(), [third]);

    fixture.files("data").iter().for_each(|pack| fs::remove_file(pack).unwrap());
    assert!(node.repair_index().unwrap_err().to_string().contains("a node may write only"));
}

#[test]
fn a_damaged_snapshot_file_is_shown_and_costs_no_data_until_it_is_deleted() {
    for is_manifest in [false, true] {
        let fixture = Fixture::new();
        fixture.write("file", "content");
        let saved = fixture.back_up("backup", None);
        let file =
            fixture.files("snapshots").into_iter().find(|it| it.ends_with(&saved.snapshot) != is_manifest).unwrap();
        flip(&file, 20);
        let names = fixture.damaged();
        assert!(names.len() == 1 && names[0].starts_with(if is_manifest { "unreadable-" } else { "backup" }));
        assert_eq!(fixture.repository.forget(&[]).unwrap(), 0);
        assert!(fixture.repository.prune().unwrap().held_bytes > 0);

        flip(&file, 20);
        assert_eq!(fixture.repository.verify(&[]).unwrap().damaged_files, 0);
        assert_eq!(fixture.damaged(), [""; 0]);
        assert_eq!(fs::read(fixture.restore(&saved).join("file")).unwrap(), b"content");

        flip(&file, 20);
        assert_eq!(fixture.repository.forget(&names).unwrap(), 2);
        fixture.repository.prune().unwrap();
        assert_eq!((fixture.files("data").len(), fixture.files("index").len()), (0, 0));
    }
}

#[test]
fn an_amended_backup_keeps_its_files_and_its_position() {
    let fixture = Fixture::new();
    let repository = &fixture.repository;
    let mut first = Manifest { name: "first".into(), objects_format: 6, ..Manifest::default() };
    assert!(repository.amend(&first).is_err());
    repository.finish(&first, vec![("store".into(), Box::new(Cursor::new(noise(1, 50_000))))]).unwrap();
    let second = fixture.finish("second", &fixture.save("second", None));
    repository.amend(&first).unwrap();
    let snapshot = fixture.save("first", None).snapshot;
    first.claims.push(ClaimCopy { name: "data".into(), snapshot, ..ClaimCopy::default() });
    let first = repository.amend(&first).unwrap();
    assert!(first.claims[0].sequence > second.claims[0].sequence);
    assert_eq!(repository.forget(&[]).unwrap(), 2);
    repository.prune().unwrap();
    assert_eq!(repository.backups().unwrap(), [first.clone(), second]);
    let mut store = Vec::new();
    repository.read_file("first", "store", &mut store).unwrap();
    assert!(store == noise(1, 50_000));

    fs::remove_file(fixture.files("data").pop().unwrap()).unwrap();
    assert!(repository.amend(&first).unwrap_err().to_string().ends_with("missing or damaged"));
    assert_eq!(fixture.damaged(), ["first"]);
}
