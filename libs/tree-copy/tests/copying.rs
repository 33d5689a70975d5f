//! Tests of successful copies between a sender and a receiver. A copy runs in incremental passes: *live* ones while the
//! tree may change, then a *last* one.

use crate::random_tree::{change, fill};
use crate::support::{Fixture, age, random_bytes};
use fastrand::Rng;
use minipod_tree_copy::{Pass, measure};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

#[test]
fn a_tree_that_changes_during_the_passes_is_equal_after_the_last() {
    for seed in 0..6 {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let fixture = Fixture::new();
        let outside = fixture.outside_times();
        fill(&fixture, &mut rng);
        age();

        let mut connection = fixture.connect();
        thread::scope(|scope| {
            let passes = scope.spawn(|| (0..3).for_each(|_| _ = connection.live()));
            while !passes.is_finished() {
                change(&fixture, &mut rng);
                thread::sleep(Duration::from_micros(100 << (seed % 5)));
            }
        });
        connection.last();
        fixture.assert_equal();

        // A new copy starts from what the receiver has.
        (0..100).for_each(|_| change(&fixture, &mut rng));
        fixture.connect().last();
        fixture.assert_equal();
        assert_eq!(fixture.outside_times(), outside);
    }
}

#[test]
fn changes_in_the_middle_of_a_pass_are_copied_by_the_next() {
    for seed in 100..103 {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let fixture = Fixture::new();
        let outside = fixture.outside_times();
        fill(&fixture, &mut rng);

        let mut connection = fixture.connect();
        for _ in 0..3 {
            age();
            connection.sender.pass(Pass::Live, &mut |_| change(&fixture, &mut rng)).unwrap();
        }

        connection.last();
        fixture.assert_equal();
        assert_eq!(fixture.outside_times(), outside);
    }
}

#[test]
fn a_later_pass_reads_changed_files_and_sends_changed_blocks() {
    let fixture = Fixture::new();
    for number in 0..5 {
        fs::write(fixture.source.join(number.to_string()), random_bytes(number, 1 << 20)).unwrap();
    }

    age();
    let mut connection = fixture.connect();
    assert_eq!(connection.live().sent_bytes, 5 << 20);
    assert_eq!(connection.live().read_bytes, 0);

    File::options().write(true).open(fixture.source.join("3")).unwrap().write_all_at(b"new", 100_000).unwrap();
    let totals = connection.last();
    assert_eq!([totals.files, totals.bytes, totals.read_bytes, totals.sent_bytes], [5, 5 << 20, 1 << 20, 64 << 10]);
    fixture.assert_equal();
}

#[test]
fn formerly_hard_linked_files_become_independent() {
    let fixture = Fixture::new();
    let [a, b, c] = ["a", "b", "c"].map(|name| fixture.source.join(name));
    fs::write(&a, "shared").unwrap();
    fs::hard_link(&a, &b).unwrap();
    fs::hard_link(&a, &c).unwrap();
    age();

    let mut connection = fixture.connect();
    connection.live();
    fs::remove_file(&a).unwrap();
    fs::write(&a, "my own").unwrap();
    connection.last();
    fixture.assert_equal();
}

#[test]
fn holes_are_neither_read_nor_filled() {
    let fixture = Fixture::new();
    let file = File::create(fixture.source.join("sparse")).unwrap();
    file.set_len(1 << 40).unwrap();
    file.write_all_at(b"middle", 1 << 39).unwrap();
    fs::hard_link(fixture.source.join("sparse"), fixture.source.join("twice")).unwrap();
    assert_eq!(fixture.connect().last().read_bytes, 64 << 10);

    let copy = File::open(fixture.copy.join("sparse")).unwrap();
    let mut middle = [0; 6];
    copy.read_exact_at(&mut middle, 1 << 39).unwrap();
    assert_eq!(&middle, b"middle");
    assert_eq!(copy.metadata().unwrap().len(), 1 << 40);
    assert_eq!(copy.metadata().unwrap().blocks(), file.metadata().unwrap().blocks());

    let usage = measure(&fixture.copy, Duration::MAX).unwrap();
    assert_eq!((usage.bytes, usage.files, usage.is_complete), (file.metadata().unwrap().blocks() * 512, 2, true));
    assert!(!measure(&fixture.copy, Duration::ZERO).unwrap().is_complete);
}

#[test]
fn a_write_through_mmap_to_a_page_that_was_dirty_is_copied() {
    const WRITER: &str = "import mmap, sys
file = open(sys.argv[1], 'r+b')
memory = mmap.mmap(file.fileno(), 0)
for line in sys.stdin:
    memory[0] = ord(line[0])
    print(flush=True)";

    let fixture = Fixture::new();
    let path = fixture.source.join("mapped");
    fs::write(&path, [1; 4096]).unwrap();
    let mut command = Command::new("python3");
    let mut writer =
        command.args(["-c", WRITER]).arg(&path).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut responses = BufReader::new(writer.stdout.take().unwrap());
    let mut write = |letter: char| {
        writeln!(writer.stdin.as_mut().unwrap(), "{letter}").unwrap();
        assert_eq!(responses.read_line(&mut String::new()).unwrap(), 1);
    };
    write('a');
    age();

    // The receiver's sync would clean the page too, so the write comes before the end of the pass.
    let mut connection = fixture.connect();
    let mut write_after_read = |totals: &minipod_tree_copy::Totals| {
        if totals.read_bytes > 0 {
            write('b');
        }
    };
    connection.sender.pass(Pass::Live, &mut write_after_read).unwrap();
    assert_eq!(fs::read(fixture.copy.join("mapped")).unwrap()[0], b'a');

    connection.last();
    assert_eq!(fs::read(fixture.copy.join("mapped")).unwrap()[0], b'b');
    assert!(writer.wait().unwrap().success());
}
