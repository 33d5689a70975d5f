//! Tests backups and restores of selected entries of a directory, as for host paths.

use std::{
    fs,
    os::unix::fs::{MetadataExt, symlink},
    path::Path,
    process::Command,
    sync::Arc,
};

use minipod_backup::SourceVolume;

use crate::fixture::{Fixture, later, run};

fn with_files(files: &[&str]) -> Fixture {
    let fixture = Fixture::new();
    for file in files {
        fs::create_dir_all(fixture.path("volume").join(file).parent().unwrap()).unwrap();
        fixture.write(file, file);
    }
    fixture
}

fn selecting(fixture: &Fixture, entries: &[&str]) -> SourceVolume {
    let entries = Some(entries.iter().copied().map(str::to_owned).collect());
    SourceVolume { entries, root: fixture.path("volume").canonicalize().unwrap(), ..fixture.tree("backup") }
}

fn files_in(directory: &Path) -> Vec<String> {
    let found = run(Command::new("find").arg(directory).args(["-type", "f", "-printf", "%P\\n"]));
    let mut files: Vec<String> = found.lines().map(str::to_owned).collect();
    files.sort();
    files
}

#[test]
fn both_passes_save_only_the_entries_in_the_layout_of_the_root() {
    let fixture = with_files(&["a/x/1", "a/x/2.tmp", "a/y", "a-b/3", "app.conf", "cache/deep/4", "compose.yaml"]);
    fs::hard_link(fixture.path("volume/a/x/1"), fixture.path("volume/a-b/link")).unwrap();
    let entries = ["app.conf", "a-b", "a/x", "cache/deep"];
    let tree = SourceVolume { exclude: vec!["*.tmp".into(), "/cache".into()], ..selecting(&fixture, &entries) };

    let pre_copy = fixture.repository.save_pre_copy(&tree, None, Arc::default()).unwrap();
    fixture.write("app.conf", "changed");
    fixture.write("a/x/late", "late");
    let saved = fixture.save_capture(pre_copy);

    let restored = fixture.restore(&saved);
    assert_eq!(files_in(&restored), ["a-b/3", "a-b/link", "a/x/1", "a/x/late", "app.conf"]);
    assert_eq!(fs::read(restored.join("app.conf")).unwrap(), b"changed");
    assert_eq!(restored.join("a-b/link").metadata().unwrap().nlink(), 2);

    let into = fixture.path("scratch");
    let wanted = ["a-b".to_owned(), "absent".to_owned()];
    fixture.repository.restore_entries(&saved.snapshot, "data", &wanted, &into, Arc::default()).unwrap();
    assert_eq!(files_in(&into), ["a-b/3", "a-b/link"]);
    assert_eq!(fs::read(into.join("a-b/link")).unwrap(), b"a/x/1");

    let whole = fixture.repository.save_quiesced(&selecting(&fixture, &["."]), None, Arc::default()).unwrap();
    assert_eq!(files_in(&fixture.restore(&whole)), files_in(&fixture.path("volume")));
}

#[test]
fn a_link_in_place_of_an_entry_or_its_parent_fails_the_pass() {
    for replaced in ["data", "data/db"] {
        let fixture = with_files(&["data/db/1", "other/db/secret"]);
        let tree = selecting(&fixture, &["data/db"]);
        let pre_copy = fixture.repository.save_pre_copy(&tree, None, Arc::default()).unwrap();

        let path = fixture.path("volume").join(replaced);
        fs::remove_dir_all(&path).unwrap();
        symlink(fixture.path("volume/other"), &path).unwrap();

        let error = pre_copy.capture(later()).err().unwrap();
        assert!(error.to_string().contains("symbolic link"), "{error}");
    }
}
