//! Anonymous temporary files that buffer data during a backup. The kernel frees them on close, even after a crash.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    path::Path,
    sync::atomic::AtomicBool,
    time::Instant,
};

use rustix::io::Errno;

/// A file system shares blocks between two files only at offsets that are multiples of its block size.
const BLOCK_BYTES: u64 = 4096;
/// A copy checks its deadline after this many bytes: a fifth of a second on a slow disk.
const STEP_BYTES: u64 = 8 << 20;

/// Writes records, each of a fixed number of fields.
pub(crate) struct RecordWriter(BufWriter<File>);

impl RecordWriter {
    pub(crate) fn new(scratch: &Path) -> io::Result<RecordWriter> {
        Ok(RecordWriter(BufWriter::new(tempfile::tempfile_in(scratch)?)))
    }

    pub(crate) fn push(&mut self, fields: &[&[u8]]) -> io::Result<()> {
        fields.iter().try_for_each(|field| {
            self.0.write_all(&(field.len() as u32).to_le_bytes())?;
            self.0.write_all(field)
        })
    }

    /// Finishes writing and rewinds for reading.
    pub(crate) fn read_back(mut self) -> io::Result<RecordReader> {
        self.0.rewind()?;
        Ok(RecordReader(BufReader::new(self.0.into_inner()?)))
    }
}

pub(crate) struct RecordReader(BufReader<File>);

impl RecordReader {
    pub(crate) fn pop<const FIELDS: usize>(&mut self) -> io::Result<Option<[Vec<u8>; FIELDS]>> {
        if self.0.fill_buf()?.is_empty() {
            return Ok(None);
        }

        let mut fields = std::array::from_fn(|_| Vec::new());
        for field in &mut fields {
            let mut length = [0; 4];
            self.0.read_exact(&mut length)?;
            field.resize(u32::from_le_bytes(length) as usize, 0);
            self.0.read_exact(field)?;
        }

        Ok(Some(fields))
    }
}

pub(crate) fn check_deadline(deadline: Instant) -> io::Result<()> {
    if Instant::now() < deadline {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, "the time for which the pod may be frozen is over"))
}

/// A temporary file that holds the contents of many files.
pub(crate) struct ContentSpool {
    pub(crate) file: File,
    end: u64,
}

impl ContentSpool {
    pub(crate) fn new(scratch: &Path) -> io::Result<ContentSpool> {
        Ok(ContentSpool { file: tempfile::tempfile_in(scratch)?, end: 0 })
    }

    /// Copies the first `size` bytes of a file, and returns their offset. Holes are preserved.
    pub(crate) fn push(
        &mut self,
        mut source: &File,
        size: u64,
        deadline: Instant,
        stop: &AtomicBool,
    ) -> io::Result<u64> {
        let offset = self.end;
        let mut target = &self.file;
        let mut position = 0;
        while position < size {
            check_deadline(deadline)?;
            super::check_stop(stop).map_err(io::Error::other)?;
            let start = match rustix::fs::seek(source, rustix::fs::SeekFrom::Data(position)) {
                Err(Errno::NXIO) => break,
                start => start?,
            };
            let hole = rustix::fs::seek(source, rustix::fs::SeekFrom::Hole(start))?;
            position = hole.min(size).min(start + STEP_BYTES);
            source.seek(SeekFrom::Start(start))?;
            target.seek(SeekFrom::Start(offset + start))?;

            // Between two files this is copy_file_range, which shares the blocks on XFS and btrfs.
            io::copy(&mut source.take(position.saturating_sub(start)), &mut target)?;
        }

        self.end = (offset + size).next_multiple_of(BLOCK_BYTES);
        Ok(offset)
    }
}
