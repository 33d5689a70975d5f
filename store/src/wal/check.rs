//! Compares the files of an open log with what the log has written to them. The files are streamed, so the check needs
//! memory for only one record.

use super::WalError;
use super::end_mark::{END_MARK_FILE, EndMark};
use super::format::{self, FIRST_RECORD, Header};
use super::scan::is_zero_from;
use crate::disk::DiskError;
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

/// A file that an open log needs for its next start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFile {
    /// Its path.
    pub path: PathBuf,
    content: Content,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    /// A segment with records up to `end`. Only zeros follow in a sealed one.
    Segment {
        header: Header,
        end: u64,
        is_sealed: bool,
    },
    EndMark,
}

impl LogFile {
    pub(super) fn segment(dir: &Path, header: Header, end: u64, is_sealed: bool) -> Self {
        let path = dir.join(super::segment_name(header.sequence));
        Self { path, content: Content::Segment { header, end, is_sealed } }
    }

    pub(super) fn end_mark(dir: &Path) -> Self {
        Self { path: dir.join(END_MARK_FILE), content: Content::EndMark }
    }

    /// Checks the file's content, which `source` provides.
    ///
    /// # Errors
    /// When the file is damaged or cannot be read.
    pub fn check(&self, mut source: impl BufRead) -> Result<(), WalError> {
        let Content::Segment { header, end, is_sealed } = self.content else { return self.check_end_mark(source) };

        let mut buffer = Vec::new();
        source.by_ref().take(FIRST_RECORD).read_to_end(&mut buffer).map_err(|error| self.unreadable(error))?;
        if Header::decode(&buffer) != Ok(header) {
            return Err(self.damaged(0, "the header is missing or has changed"));
        }

        let mut offset = FIRST_RECORD;
        while offset < end {
            let next = format::read_record(&mut source, header.nonce, offset..end, &mut buffer);
            let next = next.map_err(|error| self.unreadable(error))?;
            offset = next.ok_or_else(|| self.damaged(offset, "a record is missing or has changed"))?;
        }

        // The next start reads the unused part too.
        loop {
            let unused = source.fill_buf().map_err(|error| self.unreadable(error))?;
            let len = unused.len();
            if len == 0 {
                return Ok(());
            }
            if is_sealed && !is_zero_from(unused, 0) {
                return Err(self.damaged(end, "data follows the last record"));
            }

            source.consume(len);
        }
    }

    fn check_end_mark(&self, mut source: impl Read) -> Result<(), WalError> {
        let mut bytes = Vec::new();
        source.read_to_end(&mut bytes).map_err(|error| self.unreadable(error))?;

        EndMark::decode(&bytes).map(drop).ok_or_else(|| self.damaged(0, "the checksum is wrong"))
    }

    fn damaged(&self, offset: u64, what: &str) -> WalError {
        WalError::Damaged { file: self.path.clone(), offset, what: what.to_owned() }
    }

    fn unreadable(&self, error: io::Error) -> WalError {
        DiskError::new("read", &self.path, error).into()
    }
}
