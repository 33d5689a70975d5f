//! Changes that size and time do not show, and changes after the instant.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Instant,
};

use minipod_backup::Tree;

use crate::fixture::{Fixture, describe, fill, later, python};

/// A process that keeps the file `mapped` mapped. It ends with its input.
struct MmapWriter(Child);

impl MmapWriter {
    fn start(fixture: &Fixture) -> MmapWriter {
        fixture.write("mapped", [b'0'; 4096]);
        let script = "
import mmap, sys
file = open('mapped', 'r+b')
pages = mmap.mmap(file.fileno(), 0)
for line in sys.stdin:
    pages[0] = ord(line[0])
    print(flush=True)
";
        let mut python = Command::new("python3");
        python.args(["-c", script]).current_dir(fixture.path("volume")).stdin(Stdio::piped()).stdout(Stdio::piped());
        MmapWriter(python.spawn().unwrap())
    }

    fn write(&mut self, byte: u8) {
        self.0.stdin.as_mut().unwrap().write_all(&[byte, b'\n']).unwrap();
        assert_eq!(BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap(), 1);
    }
}

impl Drop for MmapWriter {
    fn drop(&mut self) {
        self.0.wait().unwrap();
    }
}

#[test]
fn writes_through_mmap_reach_the_next_save_and_the_instant() {
    let fixture = Fixture::new();
    let first_byte = |saved: &_| fs::read(fixture.restore(saved).join("mapped")).unwrap()[0];
    let mut writer = MmapWriter::start(&fixture);
    // The first write after a sync changes the ctime. The page is dirty then, so the second write does not.
    let mut draft_between = |before: u8, after: u8| {
        let tree = fixture.tree("backup");
        writer.write(before);
        let draft = fixture.repository.save_tree(&tree, None, Arc::default()).unwrap();
        writer.write(after);
        draft
    };
    let first = draft_between(b'a', b'b');
    assert_eq!(first_byte(fixture.save("next", Some(first.saved())).saved()), b'b');
    let instant = draft_between(b'c', b'd').capture(later()).unwrap();
    assert_eq!(first_byte(&fixture.repository.save_instant(instant, Arc::default()).unwrap()), b'd');

    let vouched = fixture.save("backup", None);
    writer.write(b'e');
    let saved = fixture.repository.save_instant(vouched.capture(later()).unwrap(), Arc::default()).unwrap();
    assert_eq!(first_byte(&saved), b'e');
}

#[test]
fn files_with_equal_size_and_times_change_places() {
    let fixture = Fixture::new();
    let volume = fixture.path("volume");
    // Two files get one ctime when they change within one tick of the clock.
    let twins = "
import os
os.mkdir('a'); os.mkdir('b')
for attempt in range(1000):
    for name in 'ab':
        with open(name + '/new', 'w') as file: file.write(name)
    for name in 'ab': os.rename(name + '/new', name + '/file')
    for name in 'ab': os.utime(name + '/file', (1, 1))
    if os.stat('a/file').st_ctime_ns == os.stat('b/file').st_ctime_ns: break
";
    python(&volume, twins);
    let swap =
        || [("a", "c"), ("b", "a"), ("c", "b")].map(|(a, b)| fs::rename(volume.join(a), volume.join(b)).unwrap());
    let first = fixture.save("first", None);
    swap();
    let second = fixture.save("second", Some(first.saved()));
    assert_eq!(fs::read(fixture.restore(second.saved()).join("a/file")).unwrap(), b"b");
    swap();
    let third = fixture.repository.save_instant(second.capture(later()).unwrap(), Arc::default()).unwrap();
    assert_eq!(fs::read(fixture.restore(&third).join("a/file")).unwrap(), b"a");
}

#[test]
fn an_instant_keeps_its_tree_while_the_volume_changes() {
    let fixture = Fixture::new();
    let volume = fixture.path("volume");
    fill(&fixture);
    let draft = fixture.save("backup", None);
    let changes = "
import os
os.remove('a.b'); os.mkdir('a.b'); open('a.b/new', 'w').write('new')
os.rename('a/b', 'moved'); open('hard', 'a').write('more')
with open('sparse', 'r+b') as sparse: sparse.seek(300000); sparse.write(b'y')
open('zero', 'w'); open('zz-hole', 'w').truncate(10000)
";
    python(&volume, changes);
    let expected = describe(&volume);
    let instant = draft.capture(later()).unwrap();
    fixture.write("hard", "too late");
    fs::remove_dir_all(&volume).unwrap();
    assert_eq!(fs::read_dir(fixture.path("scratch")).unwrap().count(), 0);
    let saved = fixture.repository.save_instant(instant, Arc::default()).unwrap();
    assert_eq!(describe(&fixture.restore(&saved)), expected);
}

#[test]
fn an_instant_needs_its_draft_for_unchanged_files() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let instant = fixture.save("backup", None).capture(later()).unwrap();
    fixture.repository.forget(&[], "backup").unwrap();
    let error = fixture.repository.save_instant(instant, Arc::default()).unwrap_err().to_string();
    assert!(error.contains("/claims/data/file") && error.contains("is gone"), "{error}");
    assert_eq!(fixture.storage().list("snapshots").unwrap(), []);
}

#[test]
fn a_save_needs_no_parent_and_a_capture_keeps_its_deadline() {
    let fixture = Fixture::new();
    let tree = Tree { claim: "other".into(), ..fixture.tree("backup") };
    let draft = fixture.repository.save_tree(&tree, Some(&"1".repeat(64)), Arc::default()).unwrap();
    let error = draft.capture(Instant::now()).err().unwrap().to_string();
    assert!(error.contains("claim other") && error.contains("is over"), "{error}");
}
