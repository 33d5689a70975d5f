//! Turns the entries of a CRI log file into the lines that a user reads.
//!
//! A long line of container output is stored as several entries, its *fragments*. The last fragment has the tag `F`,
//! the others `P`. Fragments of stdout and stderr can alternate, so each stream is joined separately.

use std::time::UNIX_EPOCH;

use minipod_proto::v1::MicroTime;

use super::{CHUNK_BYTES, LogOptions};

/// The fragments of a line are collected until the last one arrives. A line that is longer than this many bytes is sent
/// in parts.
const MAX_LINE_BYTES: usize = 1 << 20;

/// The parts of `<time> <stream> <tag> <text>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    pub(super) time: &'a [u8],
    pub(super) is_stderr: bool,
    /// Whether this entry is the end of its line.
    pub(super) is_last: bool,
    pub(super) text: &'a [u8],
}

impl<'a> Entry<'a> {
    /// `None` if the line does not have this format.
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        let mut parts = line.splitn(4, |byte| *byte == b' ');
        let time = parts.next()?;
        let stream = parts.next()?;
        let tag = parts.next()?;
        let is_stderr = match stream {
            b"stdout" => false,
            b"stderr" => true,
            _ => return None,
        };

        // A colon separates tags. The first tag says whether the line is complete.
        let is_last = match tag.split(|byte| *byte == b':').next()? {
            b"F" => true,
            b"P" => false,
            _ => return None,
        };
        Some(Self { time, is_stderr, is_last, text: parts.next().unwrap_or_default() })
    }
}

/// Joins the fragments of lines, and selects the lines that the user wants.
pub(super) struct Lines {
    since: Option<String>,
    timestamps: bool,
    left_bytes: Option<u64>,
    /// For stdout and stderr: the fragments of the incomplete line.
    fragments: [Vec<u8>; 2],
    /// For stdout and stderr: whether earlier fragments of this line were already sent.
    partly_sent: [bool; 2],
    /// For stdout and stderr: whether this line was already incomplete at the last call of `flush_old_fragments`.
    was_incomplete: [bool; 2],
    out: Vec<u8>,
}

impl Lines {
    pub(super) fn new(options: &LogOptions) -> Self {
        let since = options.since.map(|since| {
            let nanos = since.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
            let seconds = i64::try_from(nanos / 1_000_000_000).unwrap_or(i64::MAX);
            let nanos = i32::try_from(nanos % 1_000_000_000).unwrap_or(0);
            // `add` compares timestamps as strings, which works because RFC 3339 has fixed widths. The `Z` is removed
            // because the log's timestamps have more decimal places, and `Z` would sort after a digit.
            MicroTime { seconds, nanos }.to_string().trim_end_matches('Z').to_owned()
        });
        Self {
            since,
            timestamps: options.timestamps,
            left_bytes: options.limit_bytes,
            fragments: [Vec::new(), Vec::new()],
            partly_sent: [false; 2],
            was_incomplete: [false; 2],
            out: Vec::new(),
        }
    }

    /// Adds a line of the file, without its newline.
    pub(super) fn add(&mut self, line: &[u8]) {
        let Some(entry) = Entry::parse(line) else {
            // Another process has written this line. The user gets it unchanged.
            self.write(line);
            self.write(b"\n");
            return;
        };

        if self.since.as_ref().is_some_and(|since| entry.time < since.as_bytes()) {
            return;
        }

        let stream = usize::from(entry.is_stderr);
        let mut pending = std::mem::take(&mut self.fragments[stream]);
        if self.timestamps && pending.is_empty() && !self.partly_sent[stream] {
            pending.extend_from_slice(entry.time);
            pending.push(b' ');
        }

        pending.extend_from_slice(entry.text);
        if entry.is_last {
            pending.push(b'\n');
        }

        if entry.is_last || pending.len() > MAX_LINE_BYTES {
            self.write(&pending);
            pending.clear();
            (self.partly_sent[stream], self.was_incomplete[stream]) = (!entry.is_last, false);
        }
        self.fragments[stream] = pending;
    }

    fn write(&mut self, bytes: &[u8]) {
        let bytes = match &mut self.left_bytes {
            None => bytes,
            Some(left) => {
                let count = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
                *left -= count as u64;
                &bytes[..count]
            }
        };
        self.out.extend_from_slice(bytes);
    }

    /// Whether there is a full chunk of output.
    pub(super) fn has_chunk(&self) -> bool {
        self.out.len() >= CHUNK_BYTES
    }

    /// Takes the next output, at most a chunk.
    pub(super) fn take_chunk(&mut self) -> Vec<u8> {
        let rest = self.out.split_off(self.out.len().min(CHUNK_BYTES));
        std::mem::replace(&mut self.out, rest)
    }

    /// Whether `limit_bytes` was reached and all output was taken.
    pub(super) fn is_finished(&self) -> bool {
        self.left_bytes == Some(0) && self.out.is_empty()
    }

    /// Moves the fragments of a line to the output if the line was already incomplete at the previous call. Returns
    /// false if there is no such line.
    pub(super) fn flush_old_fragments(&mut self) -> bool {
        let mut any = false;
        for stream in [0, 1] {
            if self.was_incomplete[stream] {
                any |= self.flush_fragments(stream);
            } else {
                self.was_incomplete[stream] = !self.fragments[stream].is_empty();
            }
        }
        any
    }

    fn flush_fragments(&mut self, stream: usize) -> bool {
        self.was_incomplete[stream] = false;
        let pending = std::mem::take(&mut self.fragments[stream]);
        if pending.is_empty() {
            return false;
        }
        self.write(&pending);
        self.partly_sent[stream] = true;
        true
    }

    /// Terminates all incomplete lines, because the next entries do not belong to them.
    pub(super) fn end_partial_lines(&mut self) {
        for stream in [0, 1] {
            self.flush_fragments(stream);
            if std::mem::take(&mut self.partly_sent[stream]) {
                self.write(b"\n");
            }
        }
    }

    /// Whether all output was taken.
    pub(super) fn is_taken(&self) -> bool {
        self.out.is_empty()
    }

    /// Takes all remaining output, including lines that will never be complete.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        self.flush_fragments(0);
        self.flush_fragments(1);
        std::mem::take(&mut self.out)
    }
}
