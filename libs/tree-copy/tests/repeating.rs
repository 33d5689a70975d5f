//! Tests of copies that a later process repeats, and of putting them in place.

use crate::support::{Fixture, age, random_bytes};
use minipod_tree_copy::{
    Addition, Content, Destination, Ending, Error, Filter, Incoming, Memory, OpenDirectory, Outgoing, Sent, Totals,
    receive_tree, send_tree,
};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::thread;

const ORIGIN: &str = "the source";

struct Copy<'a> {
    fixture: &'a Fixture,
    filter: Filter,
    ending: Ending,
    is_privileged: bool,
}

impl<'a> Copy<'a> {
    fn of(fixture: &'a Fixture) -> Self {
        Copy { fixture, filter: Filter::default(), ending: Ending::CompleteIfUnchanged, is_privileged: true }
    }

    fn memory(&self, side: &str) -> Memory {
        Memory::open(&self.fixture.top.path().join("memory"), side).unwrap()
    }

    fn attempt(&self, root: &Path, progress: &mut dyn FnMut(&Totals)) -> Result<Sent, Error> {
        let (receiver_input, sender_output) = io::pipe().unwrap();
        let (sender_input, receiver_output) = io::pipe().unwrap();
        let theirs = self.memory("receiver");
        let ours = self.memory(&format!("{:?}", self.filter));
        let incoming = Incoming { root, memory: &theirs, origin: ORIGIN, is_privileged: self.is_privileged };
        let outgoing =
            Outgoing { root: &self.fixture.source, memory: &ours, filter: &self.filter, ending: self.ending };

        thread::scope(|scope| {
            let receiver = scope.spawn(|| receive_tree(&incoming, receiver_input, receiver_output));
            let sent = send_tree(&outgoing, sender_input, sender_output, progress);
            assert_eq!(receiver.join().unwrap().ok(), sent.as_ref().ok().map(|sent| sent.is_complete));
            sent
        })
    }

    fn run(&self, root: &Path) -> Sent {
        self.attempt(root, &mut |_| {}).unwrap()
    }

    fn content(&self, origin: &str) -> Content {
        self.memory("receiver").examine(&self.fixture.copy, origin).unwrap()
    }

    fn destination(&self, replaces: bool) -> Option<Destination> {
        let parent = OpenDirectory::below(self.fixture.top.path(), Path::new("")).unwrap();
        Destination::begin(parent, "copy".as_ref(), (&self.memory("receiver"), ORIGIN), replaces).unwrap()
    }
}

#[test]
fn a_repeated_copy_reads_only_what_has_changed() {
    let fixture = Fixture::new();
    let copy = Copy::of(&fixture);
    fs::write(fixture.source.join("large"), random_bytes(1, 1 << 20)).unwrap();
    fs::write(fixture.source.join("deleted"), "old").unwrap();
    age();
    assert_eq!(copy.content(ORIGIN), Content::Empty);
    assert!(!Copy { ending: Ending::Incomplete, ..Copy::of(&fixture) }.run(&fixture.copy).is_complete);
    assert_eq!(copy.content(ORIGIN), Content::Other);

    fs::remove_file(fixture.source.join("deleted")).unwrap();
    fs::write(fixture.source.join("new"), "12345").unwrap();
    age();
    let sent = copy.run(&fixture.copy);
    assert_eq!((sent.is_complete, sent.totals.read_bytes, sent.totals.sent_bytes), (true, 5, 5));
    assert_eq!([copy.content(ORIGIN), copy.content("another")], [Content::Copied, Content::Other]);
    fixture.assert_equal();

    fs::write(fixture.copy.join("new"), "54321").unwrap();
    assert_eq!(copy.content(ORIGIN), Content::Other);
    copy.run(&fixture.copy);
    fixture.assert_equal();
}

#[test]
fn a_copy_of_a_changing_tree_stays_incomplete() {
    let fixture = Fixture::new();
    for name in ["a", "b"] {
        fs::write(fixture.source.join(name), "first").unwrap();
    }

    let mut change_behind = |totals: &Totals| {
        if totals.files == 2 {
            fs::write(fixture.source.join("a"), "later").unwrap();
        }
    };
    assert!(!Copy::of(&fixture).attempt(&fixture.copy, &mut change_behind).unwrap().is_complete);
}

#[test]
fn an_unprivileged_sender_creates_no_privilege() {
    for script in [
        "mknod entry c 1 3",
        "touch entry; chmod 4755 entry",
        "touch entry; python3 -c 'import os; os.setxattr(\"entry\", \"trusted.a\", b\"b\")'",
    ] {
        let fixture = Fixture::new();
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&fixture.source).status().unwrap().success());
        let unfiltered = Copy { is_privileged: false, ..Copy::of(&fixture) };
        assert!(unfiltered.attempt(&fixture.copy, &mut |_| {}).is_err(), "{script}");
        assert!(!fixture.copy.join("entry").exists(), "{script}");

        let filtered = Copy { filter: Filter { removes_privileges: true, ..Filter::default() }, ..unfiltered };
        assert_eq!(filtered.run(&fixture.copy).totals.reduced_files, 1, "{script}");
        let mode = fs::metadata(fixture.copy.join("entry")).map_or(0, |metadata| metadata.mode());
        assert_eq!(mode & 0o6000, 0, "{script}");
    }
}

#[test]
fn a_destination_never_shows_a_partial_copy_or_loses_other_data() {
    let fixture = Fixture::new();
    let copy = Copy::of(&fixture);
    fs::write(fixture.source.join("ours"), "ours").unwrap();
    fs::write(fixture.copy.join("theirs"), "theirs").unwrap();
    assert!(copy.destination(false).is_none());

    let destination = copy.destination(true).unwrap();
    copy.run(&destination.root());
    assert!(!fixture.copy.join("ours").exists());
    let aside = destination.commit().unwrap().unwrap();
    assert_eq!(fs::read_to_string(fixture.top.path().join(aside).join("theirs")).unwrap(), "theirs");

    // An interrupted repetition is continued, without a flag.
    drop(copy.destination(false).unwrap());
    assert!(!fixture.copy.exists());
    let destination = copy.destination(false).unwrap();
    assert_eq!(copy.run(&destination.root()).totals.sent_bytes, 0);
    assert_eq!(destination.commit().unwrap(), None);
    fixture.assert_equal();
}

#[test]
fn an_addition_overwrites_nothing_and_follows_no_link() {
    let fixture = Fixture::new();
    let add = |path: &str, file_name: &str| {
        let only_name = (!file_name.is_empty()).then(|| file_name.into());
        let addition = Addition::begin(&fixture.copy).unwrap();
        Copy { filter: Filter { only_name, ..Filter::default() }, ..Copy::of(&fixture) }.run(&addition.root());
        addition.commit(path.as_bytes(), file_name.as_bytes())
    };
    for name in ["a", "b"] {
        fs::write(fixture.source.join(name), "sent").unwrap();
    }
    fs::set_permissions(&fixture.source, Permissions::from_mode(0o700)).unwrap();

    add("x/dir", "").unwrap();
    assert_eq!(fs::metadata(fixture.copy.join("x/dir")).unwrap().mode() & 0o777, 0o700);
    add("y/a", "b").unwrap();
    assert!(Addition::is_taken(&fixture.copy, b"y").unwrap() && !Addition::is_taken(&fixture.copy, b"y/b").unwrap());

    fs::write(fixture.copy.join("y/a"), "kept").unwrap();
    add("y", "").unwrap();
    assert_eq!(["y/a", "y/b"].map(|path| fs::read_to_string(fixture.copy.join(path)).unwrap()), ["kept", "sent"]);

    symlink(&fixture.outside, fixture.copy.join("link")).unwrap();
    assert!(add("link/a", "a").is_err() && !fixture.outside.join("a").exists());
    assert!(OpenDirectory::below(&fixture.copy, Path::new("link")).is_err());
    assert!(OpenDirectory::below(&fixture.copy, Path::new("../outside")).is_err());
}
