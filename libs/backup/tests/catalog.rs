//! Lists of backups, and their files.

use std::io::Cursor;

use minipod_backup::{Manifest, namespace_password, new_password};

use crate::fixture::{Fixture, noise};

#[test]
fn the_newest_backup_of_a_name_counts() {
    let fixture = Fixture::new();
    let repository = &fixture.repository;
    let finish = |name: &str, time_ms, content: &[u8]| {
        let manifest = Manifest { format: 1, name: name.into(), time_ms, ..Manifest::default() };
        repository.finish(&manifest, vec![("z".into(), Box::new(Cursor::new(content.to_vec())))]).unwrap();
        manifest
    };
    let large = noise(3, 1_500_000);
    finish("a", 1, b"old");
    let a = finish("a", 3, &large);
    let b = finish("b", 2, b"");
    assert_eq!(repository.backups().unwrap(), [b.clone(), a]);
    let mut read = Vec::new();
    repository.read_file("a", "z", &mut read).unwrap();
    assert!(read == large);
    let error = repository.read_file("b", "y", &mut read).unwrap_err();
    assert_eq!(error.to_string(), "read y of backup b: the snapshot has no \"y\"");
    assert_eq!(repository.forget(&[], "a").unwrap(), 0);
    assert_eq!(repository.forget(&["a".into()], "").unwrap(), 2);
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
