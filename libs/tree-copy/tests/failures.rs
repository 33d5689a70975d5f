//! Tests tree copies with broken streams, full disks and invalid input.

use crate::random_tree::fill;
use crate::support::{Fixture, Tmpfs, age, random_bytes, text};
use fastrand::Rng;
use minipod_tree_copy::{MAX_DEPTH, Pass, Sender, SyncPoint, Timestamp, receive};
use std::fs;
use std::io;
use std::os::unix::fs::symlink;

#[test]
fn a_second_try_after_a_broken_stream_sends_less() {
    for seed in 0..3 {
        let mut rng = Rng::with_seed(seed);
        let fixture = Fixture::new();
        fill(&fixture, &mut rng);
        fs::write(fixture.source.join("large"), random_bytes(seed, 1 << 20)).unwrap();
        let whole_bytes = fixture.connect().last().sent_bytes;
        fs::remove_dir_all(&fixture.copy).unwrap();
        fs::create_dir(&fixture.copy).unwrap();
        fixture.connect_with(rng.u64(whole_bytes / 3..whole_bytes), || panic!("the copy is not complete")).fail();
        assert!(fixture.connect().last().sent_bytes < whole_bytes, "seed {seed}");
        fixture.assert_equal();
    }
}

#[test]
fn a_full_disk_stops_the_sender_early_and_says_so() {
    let fixture = Fixture::new();
    let _small = Tmpfs::mount(&fixture.copy, "1m");
    fs::write(fixture.source.join("large"), vec![1; 70 << 20]).unwrap();
    let mut sent_bytes = 0;
    let error = fixture.connect().sender.pass(Pass::Last, &mut |totals| sent_bytes = totals.sent_bytes).unwrap_err();
    assert!(error.is_disk_full());
    assert!(text(&error).starts_with("the receiver failed: write \"large\": No space left"), "{}", text(&error));
    assert!(sent_bytes <= 64 << 20);
}

#[test]
fn a_copy_that_somebody_changed_is_not_completed() {
    let fixture = Fixture::new();
    fs::write(fixture.source.join("file"), "right").unwrap();
    age();
    let mut connection = fixture.connect_with(u64::MAX, || panic!("the copy is not equal"));
    connection.live();
    let mtime = fs::metadata(fixture.copy.join("file")).unwrap().modified().unwrap();
    fs::write(fixture.copy.join("file"), "wrong").unwrap();
    fs::File::open(fixture.copy.join("file")).unwrap().set_modified(mtime).unwrap();
    assert!(text(&connection.fail()).contains("they differ"));
}

#[test]
fn a_failure_to_complete_reaches_the_sender() {
    let error = Fixture::new().connect_with(u64::MAX, || Err(io::Error::other("no rename"))).fail();
    assert_eq!(text(&error), "the receiver failed: complete the copy: no rename");
    assert!(!error.is_disk_full());
}

#[test]
fn a_mount_in_the_tree_is_refused_and_tmpfs_ctimes_are_not_trusted() {
    let fixture = Fixture::new();
    let inner = fixture.source.join("inner");
    fs::create_dir(&inner).unwrap();
    let _mount = Tmpfs::mount(&inner, "1m");
    assert!(text(&fixture.connect().fail()).starts_with("read \"inner\": it is a mount point"));
    assert!(!SyncPoint::make(&inner).unwrap().trusts_ctime(Timestamp::default()));
    assert!(SyncPoint::make(&fixture.source).unwrap().trusts_ctime(Timestamp::default()));
}

#[test]
fn a_tree_that_is_too_deep_is_refused() {
    let fixture = Fixture::new();
    fs::create_dir_all(fixture.source.join("d/".repeat(MAX_DEPTH + 1))).unwrap();
    let error = minipod_tree_copy::Walker::new(&fixture.source).unwrap().find_map(Result::err).unwrap();
    assert!(text(&error).ends_with("it is too deep; the limit is 500 levels"));
}

#[test]
fn damaged_input_fails_or_gives_an_equal_copy_and_stays_inside() {
    // The `Hello` and `Done` frames of an empty receiver, then `Done` for the copy pass.
    const RESPONSES: [u8; 19] = [1, 4, 0, 0, 0, 1, 0, 0, 0, 9, 0, 0, 0, 0, 9, 0, 0, 0, 0];
    let fixture = Fixture::new();
    let outside = fixture.outside_times();

    // On a tmpfs, the sync in each round is free.
    let _fast = Tmpfs::mount(&fixture.copy, "16m");
    fs::create_dir(fixture.source.join("b")).unwrap();
    fs::write(fixture.source.join("b/secret"), "content").unwrap();
    fs::hard_link(fixture.source.join("b/secret"), fixture.source.join("c")).unwrap();
    symlink(&fixture.outside, fixture.source.join("a")).unwrap();

    let mut valid = Vec::new();
    let sender = Sender::start(&fixture.source, fixture.top.path(), &RESPONSES[..], &mut valid);
    sender.unwrap().pass(Pass::Last, &mut |_| {}).unwrap();
    let run = |input: &[u8]| receive(&fixture.copy, fixture.top.path(), input, io::sink(), || Ok(()));
    run(&valid).unwrap();

    let mut rng = Rng::with_seed(1);
    for round in 0..1500 {
        let mut input = if round % 20 == 0 { random_bytes(round, 200) } else { valid.clone() };
        for _ in 0..rng.usize(1..4) {
            let position = rng.usize(..input.len());
            input[position] = if rng.bool() { rng.u8(..) } else { b"ab./\0\x01\x02\x07"[rng.usize(..8)] };
        }
        if run(&input).is_ok() {
            fixture.assert_equal();
        }
    }

    // Redirect each path in the stream, one at a time, through the symbolic link.
    for position in (0..valid.len()).filter(|position| valid[*position..].starts_with(b"b/secret")) {
        let mut input = valid.clone();
        input[position] = b'a';
        run(&input).unwrap_err();
    }

    assert_eq!(fixture.outside_times(), outside);
}
