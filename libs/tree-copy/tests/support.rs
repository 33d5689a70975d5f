//! Test fixtures: temporary trees, a connected sender and receiver, and an independent tree comparison.

use minipod_tree_copy::{Error, Pass, Sender, Totals, receive};
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub struct Fixture {
    pub top: tempfile::TempDir,
    pub source: PathBuf,
    pub copy: PathBuf,
    /// Holds the file `secret`. Links point here, and nothing may touch it.
    pub outside: PathBuf,
}

impl Fixture {
    pub fn new() -> Fixture {
        // /tmp can be a tmpfs, where no ctime is trusted.
        let top = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let [source, copy, outside] = ["source", "copy", "outside"].map(|name| top.path().join(name));
        for directory in [&source, &copy, &outside] {
            fs::create_dir(directory).unwrap();
        }
        fs::write(outside.join("secret"), "what no copy may hold").unwrap();
        Fixture { top, source, copy, outside }
    }

    pub fn connect(&self) -> Connection {
        self.connect_with(u64::MAX, || Ok(()))
    }

    /// The stream to the receiver breaks after `limit_bytes`.
    pub fn connect_with(&self, limit_bytes: u64, complete: fn() -> io::Result<()>) -> Connection {
        let (receiver_input, sender_output) = io::pipe().unwrap();
        let (sender_input, receiver_output) = io::pipe().unwrap();
        let copy = self.copy.clone();
        let scratch = self.top.path().to_owned();
        let receiver = thread::spawn(move || {
            receive(&copy, &scratch, receiver_input.take(limit_bytes), receiver_output, complete)
        });
        Connection {
            sender: Sender::start(&self.source, self.top.path(), sender_input, sender_output).unwrap(),
            receiver,
        }
    }

    /// The timestamps of the files in `outside`, which any read or write would update.
    pub fn outside_times(&self) -> Vec<[i64; 4]> {
        let times = |path: &Path| {
            let metadata = fs::metadata(path).unwrap();
            [metadata.atime(), metadata.atime_nsec(), metadata.ctime(), metadata.ctime_nsec()]
        };
        vec![times(&self.outside), times(&self.outside.join("secret"))]
    }

    pub fn assert_equal(&self) {
        let source = describe(&self.source);
        let copy = describe(&self.copy);
        assert_eq!(source.keys().collect::<Vec<_>>(), copy.keys().collect::<Vec<_>>());
        for (path, description) in &source {
            assert_eq!(description, &copy[path], "{path:?}");
        }
    }
}

pub struct Connection {
    pub sender: Sender<PipeReader, PipeWriter>,
    receiver: JoinHandle<Result<(), Error>>,
}

impl Connection {
    pub fn live(&mut self) -> Totals {
        self.sender.pass(Pass::Live, &mut |_| {}).unwrap()
    }

    pub fn last(mut self) -> Totals {
        let totals = self.sender.pass(Pass::Last, &mut |_| {}).unwrap();
        self.receiver.join().unwrap().unwrap();
        totals
    }

    /// Runs the final copy pass, which must fail on both sides, and returns the sender's error.
    pub fn fail(mut self) -> Error {
        let error = self.sender.pass(Pass::Last, &mut |_| {}).unwrap_err();
        drop(self.sender);
        self.receiver.join().unwrap().unwrap_err();
        error
    }
}

/// Waits until the existing files are old enough for their ctimes to be trusted for change detection.
pub fn age() {
    thread::sleep(Duration::from_millis(30));
}

pub fn text(error: &Error) -> String {
    format!("{error}: {}", std::error::Error::source(error).unwrap())
}

pub fn random_bytes(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// A short path to an open directory, however deep that is.
pub fn short_path(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}/.", directory.as_raw_fd()).into()
}

fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut all = BTreeMap::new();
    describe_into(root, PathBuf::new(), &mut HashMap::new(), &mut all);
    all
}

fn describe_into(path: &Path, name: PathBuf, firsts: &mut HashMap<u64, PathBuf>, all: &mut BTreeMap<PathBuf, String>) {
    let m = fs::symlink_metadata(path).unwrap();
    let first = firsts.entry(m.ino()).or_insert_with(|| name.clone()).clone();
    let content = if m.is_file() { blake3::hash(&fs::read(path).unwrap()).to_string() } else { String::new() };
    let numbers = [m.uid().into(), m.gid().into(), m.mtime(), m.mtime_nsec(), m.rdev() as i64];
    let link = fs::read_link(path).ok();
    all.insert(name.clone(), format!("{:o} {numbers:?} {first:?} {content} {link:?} {:?}", m.mode(), xattrs(path)));

    if m.is_dir() {
        let directory = File::open(path).unwrap();
        let mut children: Vec<_> = fs::read_dir(path).unwrap().map(|child| child.unwrap().file_name()).collect();
        children.sort();
        for child in children {
            describe_into(&short_path(&directory).join(&child), name.join(&child), firsts, all);
        }
    }
}

fn xattrs(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut list = [0u8; 4096];
    let length = rustix::fs::llistxattr(path, &mut list[..]).unwrap();
    let read = |name: &str| {
        let mut value = [0u8; 4096];
        let length = rustix::fs::lgetxattr(path, name, &mut value[..]).unwrap();
        (name.to_owned(), value[..length].to_vec())
    };
    String::from_utf8_lossy(&list[..length]).split_terminator('\0').map(read).collect()
}

/// A tmpfs that is unmounted at the end of a test.
pub struct Tmpfs(PathBuf);

impl Tmpfs {
    pub fn mount(path: &Path, size: &str) -> Tmpfs {
        let status =
            Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={size}"), "test"]).arg(path).status();
        assert!(status.unwrap().success(), "mount a tmpfs");
        Tmpfs(path.to_owned())
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
