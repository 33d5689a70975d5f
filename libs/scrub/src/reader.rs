//! Reads a file from the disk. The page cache would return the bytes as they were written, whatever the disk has now.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use minipod_fs::CORRUPT_METADATA;
use rustix::io::Errno;

use crate::page_cache;

/// Direct I/O needs the buffer, the offset and the length aligned to the device's block size.
const ALIGNMENT: usize = 4096;
const MAX_CHUNK_BYTES: usize = 256 << 10;

/// Whether an error means that a file is missing or unreadable on the disk. Others, such as a lack of descriptors or
/// permissions, say nothing about the file.
#[must_use]
pub fn is_damage(error: &io::Error) -> bool {
    // File systems report a wrong checksum as EBADMSG.
    let damage = [Errno::IO, CORRUPT_METADATA, Errno::BADMSG, Errno::NOTDIR, Errno::ISDIR];
    let kinds = [io::ErrorKind::NotFound, io::ErrorKind::UnexpectedEof, io::ErrorKind::InvalidData];
    kinds.contains(&error.kind()) || Errno::from_io_error(error).is_some_and(|errno| damage.contains(&errno))
}

/// Reads a file from its start, with direct I/O. It neither fills the page cache nor updates the access time.
pub struct DiskReader<'a> {
    file: File,
    /// Is told the size of each read.
    account: Box<dyn Fn(u64) + Send + 'a>,
    is_direct: bool,
    buffer: Vec<u8>,
    /// The part of `buffer` that the caller has not consumed.
    unread: Range<usize>,
    /// The offset of the next read in the file.
    offset: u64,
}

impl<'a> DiskReader<'a> {
    pub(crate) fn new(file: File, account: impl Fn(u64) + Send + 'a) -> Self {
        let file_bytes = file.metadata().ok().and_then(|metadata| usize::try_from(metadata.len()).ok());
        let chunk_bytes = file_bytes.unwrap_or(MAX_CHUNK_BYTES).clamp(1, MAX_CHUNK_BYTES).next_multiple_of(ALIGNMENT);

        let is_direct = page_cache::enable_direct_io(&file);
        let buffer = vec![0; chunk_bytes + ALIGNMENT];
        let mut reader = Self { file, account: Box::new(account), is_direct, buffer, unread: 0..0, offset: 0 };
        if !is_direct {
            reader.fall_back_to_buffered_reads();
        }
        reader
    }

    /// For a file system without direct I/O.
    fn fall_back_to_buffered_reads(&mut self) {
        self.is_direct = false;
        page_cache::avoid_without_direct_io(&self.file);
    }

    fn read_chunk(&mut self) -> io::Result<()> {
        let address = self.buffer.as_ptr().addr();
        let start = address.next_multiple_of(ALIGNMENT) - address;
        let chunk = start..start + self.buffer.len() - ALIGNMENT;

        // The last read of a file ends off the alignment. The file may have grown since.
        let skipped = usize::try_from(self.offset % ALIGNMENT as u64).unwrap_or(0);
        let position = self.offset - skipped as u64;

        let count = match self.file.read_at(&mut self.buffer[chunk.clone()], position) {
            // A direct read first writes the file's dirty pages, which a file system that has turned read-only refuses.
            Err(error)
                if self.is_direct && matches!(Errno::from_io_error(&error), Some(Errno::INVAL | Errno::ROFS)) =>
            {
                self.fall_back_to_buffered_reads();
                self.file.read_at(&mut self.buffer[chunk], position)?
            }
            result => result?,
        };

        self.unread = start + skipped..start + count.max(skipped);
        self.offset += self.unread.len() as u64;
        (self.account)(self.unread.len() as u64);
        Ok(())
    }
}

impl BufRead for DiskReader<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.unread.is_empty() {
            self.read_chunk()?;
        }
        Ok(&self.buffer[self.unread.clone()])
    }

    fn consume(&mut self, count: usize) {
        self.unread.start = self.unread.end.min(self.unread.start + count);
    }
}

impl Read for DiskReader<'_> {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(target)?;
        self.consume(count);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn files_of_any_size_are_read_whole_even_while_they_grow() {
        let mut random = fastrand::Rng::with_seed(1);
        for size in [0, 1, ALIGNMENT - 1, ALIGNMENT, ALIGNMENT + 1, MAX_CHUNK_BYTES, 2 * MAX_CHUNK_BYTES + 7] {
            let mut written = vec![0; size + 5_000];
            random.fill(&mut written);
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(&written[..size]).unwrap();

            let mut reader = DiskReader::new(file.reopen().unwrap(), |_| ());
            let mut content = Vec::new();
            reader.read_to_end(&mut content).unwrap();
            assert!(content == written[..size], "{size}");

            file.write_all(&written[size..]).unwrap();
            reader.read_to_end(&mut content).unwrap();
            assert!(content == written, "{size}, after growing");
        }
    }

    #[test]
    fn a_lack_of_resources_is_no_damage() {
        for errno in [Errno::MFILE, Errno::NOMEM, Errno::ACCESS, Errno::NOSPC] {
            assert!(!is_damage(&errno.into()), "{errno}");
        }
        for errno in [Errno::IO, Errno::NOENT, Errno::UCLEAN] {
            assert!(is_damage(&errno.into()), "{errno}");
        }
    }
}
