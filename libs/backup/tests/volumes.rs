//! Tests backups of volumes with excluded paths, huge sparse files and deep directories.

use std::{
    fs::{self, File},
    os::unix::fs::{FileExt, MetadataExt},
    sync::{Arc, atomic::Ordering},
};

use minipod_backup::SourceVolume;
use minipod_tree_copy::MAX_DEPTH;

use crate::fixture::{Fixture, later, noise};

#[test]
fn both_passes_leave_out_excluded_paths_and_do_not_enter_them() {
    let fixture = Fixture::new();
    let deepest = fixture.path("volume/cache").join("d/".repeat(MAX_DEPTH - 1));
    fs::create_dir_all(&deepest).unwrap();
    let restored = fixture.restore(&fixture.back_up("deep", None));
    assert!(restored.join("cache").join("d/".repeat(MAX_DEPTH - 1)).exists());
    fs::create_dir(deepest.join("d")).unwrap();
    let error = fixture.repository.save_quiesced(&fixture.tree("too-deep"), None, Arc::default()).unwrap_err();
    assert!(error.is_about_volume() && error.to_string().contains("too deep"), "{error}");

    fs::create_dir(fixture.path("volume/dir")).unwrap();
    fixture.write("dir/a.tmp", "kept under its other name");
    fs::hard_link(fixture.path("volume/dir/a.tmp"), fixture.path("volume/dir/cache")).unwrap();
    let tree = SourceVolume { exclude: vec!["/cache".into(), "*.tmp".into()], ..fixture.tree("backup") };
    let pre_copy = fixture.repository.save_pre_copy(&tree, None, Arc::default()).unwrap();
    fixture.write("late.tmp", "left out");
    let saved = fixture.save_capture(pre_copy);
    let restored = fixture.restore(&saved);
    assert_eq!((saved.files, fs::read_dir(&restored).unwrap().count()), (1, 1));
    assert_eq!(fs::read(restored.join("dir/cache")).unwrap(), b"kept under its other name");
}

#[test]
fn holes_and_hard_links_take_neither_space_nor_reading() {
    const SIZE: u64 = 1 << 39;
    let fixture = Fixture::new();
    let file = File::create(fixture.path("volume/disk")).unwrap();
    let data = noise(1, 700_000);
    file.set_len(SIZE).unwrap();
    file.write_all_at(&data, 12_345_678_901).unwrap();
    fs::hard_link(fixture.path("volume/disk"), fixture.path("volume/link")).unwrap();
    fixture.write("next", "after the link");
    let pre_copy = fixture.pre_copy("backup", None);
    file.write_all_at(&data, SIZE / 2).unwrap();
    let saved = fixture.save_capture(pre_copy);
    assert_eq!((saved.bytes, saved.disk_bytes / 700_000), (2 * SIZE + 14, 2));
    assert_eq!(fixture.finish("backup", &saved).missing, [""; 0]);
    let dir = fixture.restore(&saved);
    assert_eq!(fs::read(dir.join("next")).unwrap(), b"after the link");
    let restored = File::open(dir.join("link")).unwrap();
    let metadata = restored.metadata().unwrap();
    assert_eq!((metadata.len(), metadata.nlink(), metadata.blocks() * 512 / 700_000), (SIZE, 2, 2));
    for offset in [12_345_678_901, SIZE / 2] {
        let mut read = vec![0; data.len()];
        restored.read_exact_at(&mut read, offset).unwrap();
        assert!(read == data);
    }

    file.set_len(9 << 40).unwrap();
    let error = fixture.repository.save_quiesced(&fixture.tree("next"), None, Arc::default()).unwrap_err();
    assert!(error.is_about_volume() && error.to_string().contains("more than 8 TiB"), "{error}");
}

#[test]
fn each_pass_can_be_stopped() {
    let fixture = Fixture::new();
    let tree = fixture.tree("backup");
    let pre_copy = || fixture.repository.save_pre_copy(&tree, None, Arc::default());
    let waiting = pre_copy().unwrap();
    let capture = pre_copy().unwrap().capture(later()).unwrap();
    tree.stop.store(true, Ordering::Relaxed);

    let last = fixture.repository.save_capture(capture, Arc::default());
    for error in [pre_copy().err(), waiting.capture(later()).err(), last.err()].map(Option::unwrap) {
        assert!(error.to_string().ends_with("was stopped") && !error.is_about_volume(), "{error}");
    }
}
