//! Tests of `Walker` and `Builder`, which read and rebuild trees for backups.

use crate::random_tree::fill;
use crate::support::{Fixture, text};
use fastrand::Rng;
use minipod_tree_copy::{Attributes, Builder, Entry, FileKind, Timestamp, Walker, compare_paths};
use std::fs;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;

#[test]
fn a_builder_recreates_the_walked_tree() {
    for seed in 0..3 {
        let fixture = Fixture::new();
        fill(&fixture, &mut Rng::with_seed(seed));
        let mut walker = Walker::new(&fixture.source).unwrap();
        let mut builder = Builder::new(&fixture.copy).unwrap();
        let mut paths = Vec::new();

        while let Some(entry) = walker.next().transpose().unwrap() {
            if let Some(mut file) = builder.add(&entry).unwrap() {
                let mut content = Vec::new();
                walker.open(&entry).unwrap().unwrap().read_to_end(&mut content).unwrap();
                content.chunks(100_001).for_each(|part| file.write(part).unwrap());
                file.finish().unwrap();
            }
            paths.push(entry.path);
        }

        builder.finish().unwrap();
        assert!(paths.is_sorted_by(|a, b| compare_paths(a, b).is_lt()));
        fixture.assert_equal();
        assert!(Builder::new(&fixture.copy).is_err());
    }
}

#[test]
fn a_builder_refuses_paths_that_leave_the_root() {
    let entry = |path: &[u8], kind| Entry {
        path: path.to_vec(),
        kind,
        attributes: Attributes::default(),
        size: 0,
        inode: 0,
        links: 1,
        ctime: Timestamp::default(),
    };

    let fixture = Fixture::new();
    let outside = fixture.outside_times();
    let secret = fixture.outside.join("secret");
    let mut builder = Builder::new(&fixture.copy).unwrap();
    let link = FileKind::Symlink(fixture.outside.as_os_str().as_bytes().to_vec());
    builder.add(&entry(b"!link", link)).unwrap();

    for path in
        [&b"!link/secret"[..], b"!link", b"..", b"../outside/secret", b"", b"z\0", secret.as_os_str().as_bytes()]
    {
        let error = builder.add(&entry(path, FileKind::File)).unwrap_err();
        assert!(text(&error).starts_with("accept "), "{}", text(&error));
    }

    assert_eq!(fixture.outside_times(), outside);
}

#[test]
fn a_walker_does_not_open_an_entry_that_replaced_a_file() {
    let fixture = Fixture::new();
    let path = fixture.source.join("file");
    fs::write(&path, "mine").unwrap();
    let mut walker = Walker::new(&fixture.source).unwrap();
    let entry = walker.nth(1).unwrap().unwrap();
    fs::remove_file(&path).unwrap();
    symlink(fixture.outside.join("secret"), &path).unwrap();
    assert!(walker.open(&entry).unwrap().is_none());
}
