//! Reads a container's log file: finds where to begin, returns the next lines, and continues with the next file after a
//! rotation.
//!
//! The pod supervisor (shim) writes the log concurrently. It *rotates* a full file: `x.log.1` becomes `x.log.2`,
//! `x.log` becomes `x.log.1`, and a new `x.log` begins. Each line is `<time> <stream> <tag> <text>`. The tag `P` marks
//! a fragment of a longer line.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_fs::{file_error, line_count};

use super::LogError;
use super::lines::Entry;

/// The read size in bytes. The supervisor writes at most 16 KiB of text per line. A whole block without a newline
/// counts as a line.
const BLOCK_BYTES: usize = 64 << 10;
/// Enough bytes for the timestamp, stream and tag at the beginning of a line.
const HEAD_BYTES: usize = 64;
/// Maximum number of times that the log's files are listed again because a rotation has changed them, and the delay
/// before each retry.
const MAX_LISTINGS: u32 = 1_000;
const RETRY_DELAY: Duration = Duration::from_millis(1);
/// How many times the reader checks for the newest file, or for its stored line number, before it accepts that there is
/// none. During a rotation either is missing for only a few microseconds.
const MAX_ABSENT: u32 = 10;

/// A log that is being read. It can consist of several files, because of rotation.
pub(super) struct LogFile {
    path: PathBuf,
    file: Option<File>,
    /// All bytes before this position have been read. The position is always the beginning of a line. An incomplete
    /// line at the end stays unread, because the supervisor removes it again if the disk is full.
    position: u64,
    /// Reading begins this many lines before the end of the log. Only `open` uses this, to choose the first file and
    /// the position in it.
    tail_lines: Option<u64>,
    /// The number of lines that rotation removed before they were read, since the caller last set this to 0.
    pub(super) missed_lines: u64,
    buffer: Vec<u8>,
}

/// How reading continues after the last complete line.
enum AfterLastLine {
    /// There is nothing more to read now.
    Wait,
    /// The same file has more to read.
    More,
    /// Another process has truncated the file, so reading begins again at its start.
    Restart,
    /// Reading continues with the next file.
    File(File),
}

impl LogFile {
    pub(super) fn new(path: PathBuf, tail_lines: Option<u64>) -> Self {
        Self { path, file: None, position: 0, tail_lines, missed_lines: 0, buffer: vec![0; BLOCK_BYTES] }
    }

    /// Reads a block and passes its complete lines to `on_line`. Returns false if there is nothing more to read now.
    pub(super) fn read(&mut self, on_line: &mut impl FnMut(&[u8])) -> Result<bool, LogError> {
        if self.file.is_none() && !self.open()? {
            return Ok(false);
        }

        let Some(file) = &self.file else { return Ok(false) };
        let read_bytes = match file.read_at(&mut self.buffer, self.position) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(true),
            read_bytes => read_bytes.map_err(file_error("read log", &self.path))?,
        };
        let block = &self.buffer[..read_bytes];
        let end = block.iter().rposition(|byte| *byte == b'\n');
        let complete_bytes = end.map_or(if read_bytes == BLOCK_BYTES { read_bytes } else { 0 }, |end| end + 1);

        if complete_bytes > 0 {
            let lines = &block[..end.unwrap_or(complete_bytes)];
            lines.split(|byte| *byte == b'\n').for_each(&mut *on_line);
            self.position += complete_bytes as u64;
            return Ok(true);
        }

        match self.after_last_line(file, read_bytes as u64)? {
            AfterLastLine::Wait => Ok(false),
            AfterLastLine::More => Ok(true),
            AfterLastLine::Restart => {
                self.position = 0;
                Ok(true)
            }
            AfterLastLine::File(next) => {
                if read_bytes > 0 {
                    // The rest of this line will never arrive.
                    on_line(block);
                }
                self.missed_lines += lines_between(file, &next);
                (self.file, self.position) = (Some(next), 0);
                Ok(true)
            }
        }
    }

    /// Opens the first file to read: the oldest one, or the one in which the last `tail_lines` lines begin. Returns
    /// false if the log has no file yet.
    fn open(&mut self) -> Result<bool, LogError> {
        let mut first: Option<(File, u64)> = None;
        let mut remaining_lines = self.tail_lines;
        for (file, _) in open_files(&self.path).map_err(file_error("open log", &self.path))? {
            let Some(lines) = &mut remaining_lines else {
                first = Some((file, 0));
                continue;
            };

            let (start, found) = start_of_tail(&file, *lines).map_err(file_error("read log", &self.path))?;
            *lines -= found;
            first = Some((file, start));
            if *lines == 0 {
                break;
            }
        }

        let Some((file, position)) = first else { return Ok(false) };
        (self.file, self.position, self.tail_lines) = (Some(file), position, None);
        Ok(true)
    }

    /// Decides how to continue after the last complete line. `rest` bytes of an incomplete line come after it.
    fn after_last_line(&self, file: &File, rest: u64) -> Result<AfterLastLine, LogError> {
        let current = file.metadata().map_err(file_error("look at log", &self.path))?;
        if current.len() < self.position {
            return Ok(AfterLastLine::Restart);
        }

        // The usual case: there is no newer file. This check is quicker than listing all files.
        if std::fs::metadata(&self.path).is_ok_and(|named| FileId::of(&named) == FileId::of(&current)) {
            return Ok(AfterLastLine::Wait);
        }

        let Some(next) = successor(&self.path, file).map_err(file_error("open the successor of log", &self.path))?
        else {
            return Ok(AfterLastLine::Wait);
        };

        // The supervisor writes nothing to a file when there is a newer one. But it may have written the last lines of
        // this file after the reader reached the end.
        let length = file.metadata().map_err(file_error("look at log", &self.path))?.len();
        Ok(if length > self.position + rest { AfterLastLine::More } else { AfterLastLine::File(next) })
    }
}

/// Identifies a file by device and inode. Valid only while the file is open, because inode numbers are reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileId(u64, u64);

impl FileId {
    fn of(metadata: &Metadata) -> Self {
        Self(metadata.dev(), metadata.ino())
    }
}

/// Whether any file of the log exists.
pub(super) fn exists(path: &Path) -> bool {
    // During a rotation the newest file is briefly missing, so the older ones count too.
    path.exists() || open_files(path).is_ok_and(|files| !files.is_empty())
}

/// The last lines of a log that has no writer left, about `max_bytes` at most. Also returns whether earlier lines are
/// missing.
pub(super) fn read_tail(path: &Path, max_bytes: u64) -> io::Result<(Vec<u8>, bool)> {
    let mut end = Vec::new();
    let mut is_cut = false;

    // `open_files` waits for a missing file.
    let files = if path.exists() || rotated_name(path, 1).exists() { open_files(path)? } else { Vec::new() };
    for (file, _) in files {
        let length = file.metadata()?.len();
        let remaining_bytes = max_bytes.saturating_sub(end.len() as u64);

        // One extra byte shows whether the first line is complete.
        let start = length.saturating_sub(remaining_bytes.saturating_add(1));
        let mut part = vec![0; usize::try_from(length - start).map_err(io::Error::other)?];
        let read_bytes = read_full_at(&file, &mut part, start)?;
        part.truncate(read_bytes);
        if part.last().is_some_and(|byte| *byte != b'\n') {
            part.push(b'\n');
        }
        if length > remaining_bytes {
            part.drain(..part.iter().position(|byte| *byte == b'\n').map_or(0, |line_end| line_end + 1));
        }

        part.append(&mut end);
        end = part;
        if length > remaining_bytes {
            return Ok((end, true));
        }
        is_cut = line_count::get(&file, line_count::BEFORE).is_some_and(|lines| lines > 0);
    }

    Ok((end, is_cut))
}

/// A consistent snapshot of the log's files, newest first.
///
/// A rotation may run concurrently. The rotation renames each file to the next number, beginning with the oldest, and
/// then creates a new file. This function opens the files by increasing number, so it misses none. But it may see a
/// file twice, or find one number without a file, and has to skip both. If the first file that it opened is no longer
/// the newest file afterwards, the function starts again.
fn open_files(path: &Path) -> io::Result<Vec<(File, FileId)>> {
    let mut absent = 0;
    for _ in 0..MAX_LISTINGS {
        let mut files: Vec<(File, FileId)> = Vec::new();
        let mut newest = None;
        let mut missing = 0;
        for number in 0..=MAX_ROTATED {
            let file = match File::open(rotated_name(path, number)) {
                Err(error) if error.kind() == ErrorKind::NotFound && missing == 0 => {
                    missing += 1;
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::NotFound => break,
                file => file?,
            };

            missing = 0;
            let id = FileId::of(&file.metadata()?);
            if number == 0 {
                newest = Some(id);
            }
            if files.last().is_none_or(|(_, last)| *last != id) {
                files.push((file, id));
            }
        }

        match std::fs::metadata(path) {
            Ok(now) if Some(FileId::of(&now)) == newest => return Ok(files),
            Ok(_) => {}
            Err(_) => absent += 1,
        }

        // There is no log, or the supervisor could not create a new file because the disk is full.
        if absent == MAX_ABSENT {
            return Ok(files);
        }
        std::thread::sleep(RETRY_DELAY);
    }

    Err(io::Error::other("it is rotated faster than it can be looked at"))
}

/// The log file that was created after `current`.
fn successor(path: &Path, current: &File) -> io::Result<Option<File>> {
    let mut files = open_files(path)?;
    let metadata = current.metadata()?;
    let next = match files.iter().position(|(_, id)| *id == FileId::of(&metadata)) {
        Some(0) => None,
        Some(position) => Some(files.swap_remove(position - 1)),
        // Rotation has removed this file as the oldest one, so all others are newer.
        None if metadata.nlink() == 0 => files.pop(),
        // Another process has moved this file away, so reading continues with the newest one.
        None => files.into_iter().next(),
    };
    Ok(next.map(|(file, _)| file))
}

/// The number of lines between the end of `current` and the beginning of `next`. 0 if the supervisor has not stored the
/// line numbers, because the file system has no extended attributes.
fn lines_between(current: &File, next: &File) -> u64 {
    let Some(read) = line_count::get(current, line_count::AFTER) else { return 0 };
    for _ in 0..MAX_ABSENT {
        if let Some(before) = line_count::get(next, line_count::BEFORE) {
            return before.saturating_sub(read);
        }
        // The supervisor has just created the file, and is about to store the line number.
        std::thread::sleep(RETRY_DELAY);
    }
    0
}

/// The supervisor keeps at most this many rotated files.
const MAX_ROTATED: u32 = 100;

/// The name of a log file after this many rotations.
fn rotated_name(path: &Path, number: u32) -> PathBuf {
    if number == 0 {
        return path.to_owned();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{number}"));
    name.into()
}

/// Finds the position where the last `lines` lines begin, by reading blocks from the end. Also returns how many lines
/// there are from there on, because the file can have fewer.
fn start_of_tail(file: &File, lines: u64) -> io::Result<(u64, u64)> {
    let length = file.metadata()?.len();
    if lines == 0 {
        return Ok((length, 0));
    }

    let mut buffer = vec![0; BLOCK_BYTES + HEAD_BYTES];
    let mut found = 0;
    let mut end = length;
    let mut start = length;
    while end > 0 {
        let begin = end.saturating_sub(BLOCK_BYTES as u64);
        let size = usize::try_from(end - begin).unwrap_or(BLOCK_BYTES);

        // Also reads the beginning of the next block, because a line's timestamp, stream and tag may continue there.
        let read_bytes = read_full_at(file, &mut buffer[..size + HEAD_BYTES], begin)?;
        for position in (0..size.min(read_bytes)).rev() {
            let absolute = begin + position as u64;
            let begins_line = absolute == 0 || (position > 0 && buffer[position - 1] == b'\n');
            let begins_line = begins_line || (position == 0 && byte_at(file, absolute - 1)? == Some(b'\n'));
            if !begins_line {
                continue;
            }

            let head = &buffer[position..read_bytes.min(position + HEAD_BYTES)];
            // A fragment with the tag `P` belongs to the line that ends after it. An incomplete line at the end of the
            // file counts as a line.
            if Entry::parse(head).is_none_or(|entry| entry.is_last) || start == length {
                if found == lines {
                    return Ok((start, lines));
                }
                found += 1;
            }
            start = absolute;
        }
        end = begin;
    }

    Ok((start, found))
}

fn byte_at(file: &File, position: u64) -> io::Result<Option<u8>> {
    let mut byte = [0];
    Ok((read_full_at(file, &mut byte, position)? == 1).then_some(byte[0]))
}

fn read_full_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read_bytes) => filled += read_bytes,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }

    Ok(filled)
}
