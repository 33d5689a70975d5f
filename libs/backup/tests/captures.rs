//! Tests point-in-time captures: changes that size and timestamps do not reveal, and changes made after the capture. A
//! backup first makes a *pre-copy* of a volume in use, then *captures* the differences while the pod is frozen.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Instant,
};

use minipod_backup::SourceVolume;
use rustix::fs::inotify;

use crate::fixture::{Fixture, describe, fill, later, python};

/// A process that keeps the file `mapped` mapped. It exits when its stdin closes.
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
fn writes_through_mmap_reach_the_next_save_and_the_capture() {
    let fixture = Fixture::new();
    let first_byte = |saved: &_| fs::read(fixture.restore(saved).join("mapped")).unwrap()[0];
    let mut writer = MmapWriter::start(&fixture);
    // The first write after a sync changes the ctime. The page is dirty then, so the second write does not.
    let tree = fixture.tree("backup");
    writer.write(b'a');
    let first = fixture.repository.save_quiesced(&tree, None, Arc::default()).unwrap();
    writer.write(b'b');
    assert_eq!(first_byte(&fixture.save("next", Some(&first))), b'b');

    let tree = fixture.tree("backup");
    writer.write(b'c');
    let pre_copy = fixture.repository.save_pre_copy(&tree, None, Arc::default()).unwrap();
    writer.write(b'd');
    assert_eq!(first_byte(&fixture.save_capture(pre_copy)), b'd');

    let trusted = fixture.pre_copy("backup", None);
    writer.write(b'e');
    let saved = fixture.repository.save_capture(trusted.capture(later()).unwrap(), Arc::default()).unwrap();
    assert_eq!(first_byte(&saved), b'e');
}

#[test]
fn swapped_files_with_equal_size_and_times_are_detected() {
    let fixture = Fixture::new();
    let volume = fixture.path("volume");

    // Two files get the same ctime if they change within one clock tick.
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
    let second = fixture.save("second", Some(&first));
    assert_eq!(fs::read(fixture.restore(&second).join("a/file")).unwrap(), b"b");

    let pre_copy = fixture.pre_copy("third", Some(&second));
    swap();
    let third = fixture.save_capture(pre_copy);
    assert_eq!(fs::read(fixture.restore(&third).join("a/file")).unwrap(), b"a");
}

#[test]
fn a_capture_keeps_its_tree_while_the_volume_changes() {
    let fixture = Fixture::new();
    let volume = fixture.path("volume");
    fill(&fixture);
    let pre_copy = fixture.pre_copy("backup", None);
    let changes = "
import os
os.remove('a.b'); os.mkdir('a.b'); open('a.b/new', 'w').write('new')
os.rename('a/b', 'moved'); open('hard', 'a').write('more')
with open('sparse', 'r+b') as sparse: sparse.seek(300000); sparse.write(b'y')
os.setxattr('a-b', 'user.new', b'1'); os.remove('link'); os.symlink('other', 'link')
open('zero', 'w'); open('zz-hole', 'w').truncate(10000)
";
    python(&volume, changes);

    let expected = describe(&volume);
    let capture = pre_copy.capture(later()).unwrap();
    fixture.write("hard", "too late");
    fs::remove_dir_all(&volume).unwrap();
    assert_eq!(fs::read_dir(fixture.path("scratch")).unwrap().count(), 0);

    let saved = fixture.repository.save_capture(capture, Arc::default()).unwrap();
    assert_eq!(describe(&fixture.restore(&saved)), expected);
}

#[test]
fn a_capture_needs_its_pre_copy_for_unchanged_files() {
    let fixture = Fixture::new();
    fixture.write("file", "content");
    let capture = fixture.pre_copy("backup", None).capture(later()).unwrap();
    fixture.repository.prune().unwrap();
    let error = fixture.repository.save_capture(capture, Arc::default()).unwrap_err().to_string();
    assert!(error.contains("\"file\"") && error.contains("is gone"), "{error}");
    assert_eq!(fixture.storage().list("snapshots").unwrap(), []);
}

#[test]
fn a_save_needs_no_parent_and_a_capture_keeps_its_deadline() {
    let fixture = Fixture::new();
    let tree = SourceVolume { claim: "other".into(), ..fixture.tree("backup") };
    let pre_copy = fixture.repository.save_pre_copy(&tree, Some(&"1".repeat(64)), Arc::default()).unwrap();
    let error = pre_copy.capture(Instant::now()).err().unwrap();
    assert!(error.is_about_volume());
    let error = error.to_string();
    assert!(error.contains("claim other") && error.contains("is over"), "{error}");
}

#[test]
fn only_a_changed_file_is_opened() {
    let fixture = Fixture::new();
    for dir in ["a", "b", "c"] {
        fs::create_dir_all(fixture.path("volume").join(dir).join("inner")).unwrap();
    }
    for name in ["a/inner/old", "c/changed", "c/gone", "c/same"] {
        fixture.write(name, name);
    }

    let first = fixture.save("first", None);
    fs::remove_file(fixture.path("volume/c/gone")).unwrap();
    fs::rename(fixture.path("volume/a"), fixture.path("volume/bb")).unwrap();
    let watch = inotify::init(inotify::CreateFlags::NONBLOCK).unwrap();

    // Some kernels also report the `O_PATH` descriptors that the first pass opens.
    inotify::add_watch(&watch, fixture.path("volume/c"), inotify::WatchFlags::ACCESS).unwrap();
    let pre_copy = fixture.pre_copy("second", Some(&first));
    fixture.write("c/changed", "new");
    inotify::add_watch(&watch, fixture.path("volume/c"), inotify::WatchFlags::OPEN).unwrap();
    pre_copy.capture(later()).unwrap();

    let mut buffer = [std::mem::MaybeUninit::uninit(); 4096];
    let mut events = inotify::Reader::new(&watch, &mut buffer);
    let mut names = Vec::new();
    while let Ok(event) = events.next() {
        names
            .extend(event.file_name().filter(|name| *name != c"inner").map(|name| name.to_string_lossy().into_owned()));
    }

    names.dedup();
    assert_eq!(names, ["changed"]);
}
