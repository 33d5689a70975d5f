//! Converts a container's output to log lines, and writes and rotates the log files. This code runs on the log thread,
//! which must not allocate memory (`logs/mod.rs` says why).
//!
//! A log line is `<time> <stdout|stderr> <tag> <text>`. The tag `F` (full) marks text that ends a line of the
//! container's output. The tag `P` (partial) marks a fragment of a line without its newline.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::time::{SystemTime, UNIX_EPOCH};

use minipod_fs::line_count;
use nix::fcntl::{AT_FDCWD, OFlag, open};
use nix::sys::stat::Mode;

/// The maximum length of the text in one log line. Longer lines are split, as other runtimes do.
pub(super) const MAX_LINE_BYTES: usize = 16 << 10;
/// The maximum number of bytes to write at once.
pub(super) const WRITE_BYTES: usize = 128 << 10;
/// The longest prefix of a line: the time, the stream's name and a tag.
const HEAD_BYTES: usize = 48;

/// Converts output to log lines. Allocates no memory.
pub(super) struct Lines {
    /// The buffer. Its capacity is [`WRITE_BYTES`] and never grows.
    pub(super) out: Vec<u8>,
    /// The number of lines with the tag `F` in the buffer.
    pub(super) complete_lines: u64,
    pub(super) clock: Clock,
}

impl Lines {
    /// Logs output of the stream `name`. `carry` keeps the beginning of an incomplete line until the next call.
    pub(super) fn log_output(&mut self, name: &[u8], carry: &mut Vec<u8>, mut bytes: &[u8], sink: &mut LogFiles) {
        self.clock.update();
        while !bytes.is_empty() {
            let remaining_bytes = MAX_LINE_BYTES - carry.len();
            let window = bytes.get(..remaining_bytes).unwrap_or(bytes);
            let used = match window.iter().position(|byte| *byte == b'\n') {
                Some(offset) => {
                    self.add_line(name, b'F', [carry.as_slice(), window.get(..offset).unwrap_or(&[])], sink);
                    carry.clear();
                    offset + 1
                }
                None if window.len() == remaining_bytes => {
                    self.add_line(name, b'P', [carry.as_slice(), window], sink);
                    carry.clear();
                    remaining_bytes
                }
                None => {
                    carry.extend_from_slice(window);
                    window.len()
                }
            };
            bytes = bytes.get(used..).unwrap_or(&[]);
        }

        self.flush(sink);
    }

    /// Writes the last line of a stream that ended without a newline.
    pub(super) fn finish(&mut self, name: &[u8], carry: &mut Vec<u8>, sink: &mut LogFiles) {
        if !carry.is_empty() {
            self.clock.update();
            self.add_line(name, b'P', [carry.as_slice(), &[]], sink);
            carry.clear();
        }
        self.flush(sink);
    }

    fn add_line(&mut self, name: &[u8], tag: u8, parts: [&[u8]; 2], sink: &mut LogFiles) {
        let length = HEAD_BYTES + parts[0].len() + parts[1].len() + 1;
        if self.out.len() + length > WRITE_BYTES {
            self.flush(sink);
        }
        for part in [&self.clock.text, name, b" ", &[tag], b" ", parts[0], parts[1], b"\n"] {
            self.out.extend_from_slice(part);
        }
        self.complete_lines += u64::from(tag == b'F');
    }

    fn flush(&mut self, sink: &mut LogFiles) {
        if !self.out.is_empty() {
            sink.write(&self.out, self.complete_lines);
            self.out.clear();
            self.complete_lines = 0;
        }
    }
}

/// The current log file and the rotated ones.
#[derive(Debug)]
pub(super) struct LogFiles {
    pub(super) file: File,
    pub(super) size: u64,
    /// The names of the files: the current one, then `.1`, `.2` and so on.
    pub(super) names: Vec<CString>,
    pub(super) max_bytes: u64,
    /// Whether at least one rotated file is kept.
    pub(super) keep: bool,
    /// The number of complete lines (tag `F`) that the container has written.
    pub(super) lines: u64,
}

impl LogFiles {
    /// Writes log lines to the file. `complete_lines` of them have the tag `F`. If the disk is full, the function drops
    /// the lines, so that the container can continue.
    fn write(&mut self, lines: &[u8], complete_lines: u64) {
        let length = lines.len() as u64;
        if self.max_bytes > 0 && self.size > 0 && self.size + length > self.max_bytes {
            self.rotate();
        }

        let mut written = 0;
        while let Some(rest) = lines.get(written..).filter(|rest| !rest.is_empty()) {
            match self.file.write(rest) {
                Ok(count) if count > 0 => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                _ => {
                    written -= self.remove_partial_line(lines.get(..written).unwrap_or(&[]));
                    break;
                }
            }
        }

        self.size += written as u64;
        self.lines += complete_lines;
    }

    /// If a full disk accepted only the beginning of the last line, removes that part. Otherwise the next line would
    /// continue it. Returns the number of removed bytes.
    fn remove_partial_line(&self, written: &[u8]) -> usize {
        let complete_bytes = written.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let partial_bytes = written.len() - complete_bytes;
        // Use the file's current length, because another process may have truncated the file.
        let is_truncated = partial_bytes > 0
            && self
                .file
                .metadata()
                .is_ok_and(|now| self.file.set_len(now.size().saturating_sub(partial_bytes as u64)).is_ok());
        if is_truncated { partial_bytes } else { 0 }
    }

    /// Renames each rotated file to the next number, overwriting the oldest, and starts a new file. If the new file
    /// cannot be created, the old one continues to grow.
    fn rotate(&mut self) {
        let Some(newest) = self.names.first() else { return };
        // The current file is missing if the last rotation could not create it. Renaming the rotated files again would
        // only lose the oldest of them.
        let exists = nix::sys::stat::lstat(newest.as_c_str()).is_ok();
        line_count::set(&self.file, line_count::AFTER, self.lines);

        if exists && self.keep {
            for pair in self.names.windows(2).rev() {
                if let [from, to] = pair {
                    let _ = nix::fcntl::renameat(AT_FDCWD, from.as_c_str(), AT_FDCWD, to.as_c_str());
                }
            }
        } else if exists {
            let _ = nix::unistd::unlink(newest.as_c_str());
        }

        if let Ok(file) = open_log(newest) {
            line_count::set(&file, line_count::BEFORE, self.lines);
            // The size is 0, unless renaming failed.
            self.size = file.metadata().map_or(0, |meta| meta.size());
            self.file = file;
        }
    }
}

pub(super) fn open_log(name: &CString) -> nix::Result<File> {
    let flags = OFlag::O_CREAT | OFlag::O_APPEND | OFlag::O_WRONLY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(open(name.as_c_str(), flags, Mode::from_bits_truncate(0o640))?.into())
}

/// The formatted current time. All lines from one read of a container's output get the same timestamp.
pub(super) struct Clock {
    second: u64,
    /// The text, such as `2026-01-02T03:04:05.123456789Z `.
    text: [u8; 31],
}

impl Default for Clock {
    fn default() -> Self {
        Self { second: u64::MAX, text: *b"0000-00-00T00:00:00.000000000Z " }
    }
}

impl Clock {
    fn update(&mut self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.set(now.as_secs(), now.subsec_nanos());
    }

    fn set(&mut self, second: u64, nanos: u32) {
        if second != self.second {
            self.second = second;
            let (year, month, day) = date(second / 86_400);
            let of_day = second % 86_400;
            for (offset, width, number) in [
                (0, 4, year),
                (5, 2, month),
                (8, 2, day),
                (11, 2, of_day / 3600),
                (14, 2, of_day / 60 % 60),
                (17, 2, of_day % 60),
            ] {
                self.set_digits(offset, width, number);
            }
        }

        self.set_digits(20, 9, nanos.into());
    }

    fn set_digits(&mut self, offset: usize, width: usize, mut number: u64) {
        for digit in self.text.iter_mut().skip(offset).take(width).rev() {
            // The value is below 10, so it fits.
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
    }
}

/// Converts days since 1970 to a Gregorian date: year, month and day. Years are counted from March, in groups of 400
/// years that all have the same length.
fn date(days: u64) -> (u64, u64, u64) {
    let from_march_0 = days + 719_468;
    let era = from_march_0 / 146_097;
    let day_of_era = from_march_0 % 146_097;
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
}

#[cfg(test)]
pub(super) mod tests {
    use minipod_podshim::protocol::LogSpec;
    use nix::unistd::pipe2;

    use super::*;
    use crate::logs::{LogTask, READ_BYTES};

    fn lines() -> Lines {
        let mut clock = Clock::default();
        clock.set(1_767_323_045, 123_456_789);
        Lines { out: Vec::with_capacity(WRITE_BYTES), complete_lines: 0, clock }
    }

    fn sink(dir: &std::path::Path, max_bytes: u64, max_files: u32) -> LogFiles {
        let path = dir.join("log").to_string_lossy().into_owned();
        let a = pipe2(OFlag::O_CLOEXEC).expect("pipe").0;
        let b = pipe2(OFlag::O_CLOEXEC).expect("pipe").0;
        LogTask::open(1, &LogSpec { path, max_bytes, max_files }, Some([a, b])).expect("open").sink
    }

    /// The lines of a log without their timestamps.
    pub fn read(dir: &std::path::Path, name: &str) -> Vec<String> {
        let text = std::fs::read_to_string(dir.join(name)).unwrap_or_default();
        text.lines().map(|line| line.split_once(' ').expect("a time").1.to_owned()).collect()
    }

    #[test]
    fn dates() {
        let mut clock = Clock::default();
        for (second, nanos, text) in [
            (0, 0, "1970-01-01T00:00:00.000000000Z "),
            (1_767_323_045, 123_456_789, "2026-01-02T03:04:05.123456789Z "),
            (951_782_399, 7, "2000-02-28T23:59:59.000000007Z "),
            (951_782_400, 0, "2000-02-29T00:00:00.000000000Z "),
            (4_107_542_400, 0, "2100-03-01T00:00:00.000000000Z "),
            (1_735_689_599, 999_999_999, "2024-12-31T23:59:59.999999999Z "),
        ] {
            clock.set(second, nanos);
            assert_eq!(std::str::from_utf8(&clock.text).expect("ascii"), text);
        }
    }

    #[test]
    fn lines_come_whole_however_they_arrive() {
        let text = format!("one\n\ntwo {}\nthree", "x".repeat(2 * MAX_LINE_BYTES));
        for chunk_bytes in [1, 7, 4096, READ_BYTES] {
            let dir = tempfile::tempdir().expect("tempdir");
            let mut lines = lines();
            let mut carry = Vec::with_capacity(MAX_LINE_BYTES);
            let mut sink = sink(dir.path(), 0, 1);
            text.as_bytes()
                .chunks(chunk_bytes)
                .for_each(|chunk| lines.log_output(b"stdout", &mut carry, chunk, &mut sink));
            lines.finish(b"stdout", &mut carry, &mut sink);

            let log = read(dir.path(), "log");
            assert_eq!(log[..2], ["stdout F one", "stdout F "], "pieces of {chunk_bytes}");
            assert_eq!(log[2].len(), "stdout P ".len() + MAX_LINE_BYTES);
            assert_eq!(log[4..], ["stdout F xxxx".to_owned(), "stdout P three".to_owned()]);
            assert_eq!(
                (carry.capacity(), lines.out.capacity()),
                (MAX_LINE_BYTES, WRITE_BYTES),
                "nothing was allocated"
            );
        }
    }

    #[test]
    fn files_are_rotated_and_bounded() {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut lines = lines();
        let mut carry = Vec::with_capacity(MAX_LINE_BYTES);
        let mut sink = sink(dir.path(), 300, 3);
        for number in 0..40 {
            lines.log_output(b"stderr", &mut carry, format!("line {number}\n").as_bytes(), &mut sink);
        }

        let all = [read(dir.path(), "log.2"), read(dir.path(), "log.1"), read(dir.path(), "log")].concat();
        let expected: Vec<String> = (40 - all.len()..40).map(|number| format!("stderr F line {number}")).collect();
        assert_eq!(all, expected);
        assert!(!dir.path().join("log.3").exists());

        for name in ["log", "log.1", "log.2"] {
            assert!(std::fs::metadata(dir.path().join(name)).expect(name).len() <= 300);
        }

        let count = |name: &str, which| line_count::get(&File::open(dir.path().join(name)).expect(name), which);
        let newest = read(dir.path(), "log").len() as u64;
        assert_eq!((count("log", line_count::BEFORE), count("log", line_count::AFTER)), (Some(40 - newest), None));
        assert_eq!(count("log.1", line_count::AFTER), Some(40 - newest));
        assert_eq!(count("log.2", line_count::BEFORE), Some(40 - all.len() as u64));
    }

    /// A tmpfs of this size. It is mounted in a new mount namespace of the test's thread, so it disappears after the
    /// test.
    fn small_disk(bytes: u64) -> tempfile::TempDir {
        use nix::mount::{MsFlags, mount};
        let dir = tempfile::tempdir().expect("tempdir");
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).expect("the test runs as root");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).expect("private");
        let options = format!("size={bytes},nr_inodes=5");
        mount(Some("tmpfs"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some(options.as_str()))
            .expect("a small disk");
        dir
    }

    #[test]
    fn a_full_disk_drops_whole_lines_and_writes_no_partial_ones() {
        let dir = small_disk(64 << 10);
        let mut lines = lines();
        let mut carry = Vec::with_capacity(MAX_LINE_BYTES);
        let mut sink = sink(dir.path(), 0, 1);
        let mut take = |sink: &mut LogFiles, from: usize, to: usize| {
            // Write many lines at once, so that the disk becomes full in the middle of a line.
            let text: String = (from..to).map(|number| format!("line {number} {}\n", "x".repeat(997))).collect();
            lines.log_output(b"stdout", &mut carry, text.as_bytes(), sink);
        };

        std::fs::write(dir.path().join("other"), vec![0; 20 << 10]).expect("written");
        take(&mut sink, 0, 20);
        take(&mut sink, 20, 100);
        let before = read(dir.path(), "log");
        assert!((21..60).contains(&before.len()), "{} lines fitted", before.len());

        take(&mut sink, 100, 101);
        std::fs::remove_file(dir.path().join("other")).expect("room again");
        take(&mut sink, 200, 202);
        let log = read(dir.path(), "log");
        let numbers: Vec<usize> = log
            .iter()
            .map(|line| {
                let (number, filler) =
                    line.strip_prefix("stdout F line ").and_then(|rest| rest.split_once(' ')).expect("whole");
                assert_eq!(filler.len(), 997, "{line}");
                number.parse().expect("a number")
            })
            .collect();

        let expected: Vec<usize> = (0..before.len()).chain(200..202).collect();
        assert_eq!(numbers, expected);
        assert_eq!(
            sink.size,
            std::fs::metadata(dir.path().join("log")).expect("there").len(),
            "what counts for rotation"
        );
    }

    #[test]
    fn a_rotation_on_a_full_disk_keeps_the_previous_files() {
        let dir = small_disk(1 << 20);
        let mut lines = lines();
        let mut carry = Vec::with_capacity(MAX_LINE_BYTES);
        let mut sink = sink(dir.path(), 100, 3);
        let mut take = |sink: &mut LogFiles, number: usize| {
            lines.log_output(b"stdout", &mut carry, format!("{number} {}\n", "x".repeat(60)).as_bytes(), sink);
        };
        (0..2).for_each(|number| take(&mut sink, number));

        // Create files until the disk has no free inode. Newer kernels also count extended attributes against the inode
        // limit.
        let other = |number: usize| dir.path().join(format!("other-{number}"));
        let others = (0..5).take_while(|number| std::fs::write(other(*number), b"").is_ok()).count();
        assert!((1..5).contains(&others), "{others} others");

        (2..7).for_each(|number| take(&mut sink, number));
        let first = |name: &str| read(dir.path(), name).first().map(|line| line[..10].to_owned());
        assert_eq!(first("log.2"), Some("stdout F 0".into()));
        assert_eq!(first("log.1"), Some("stdout F 1".into()));
        assert_eq!((first("log"), read(dir.path(), "log.1").len()), (None, 6), "it grows on");

        (0..others).for_each(|number| std::fs::remove_file(other(number)).expect("room again"));
        take(&mut sink, 7);
        assert_eq!((first("log"), first("log.1")), (Some("stdout F 7".into()), Some("stdout F 1".into())));
    }
}
