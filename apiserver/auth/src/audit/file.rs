//! A log file that is rotated at a size limit. Rotated files get a numeric suffix; `NAME.1` is the newest.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// A log file that only its owner can read. One write is never split between two files.
pub struct RotatingFile {
    path: PathBuf,
    file: File,
    /// The size at which the file is rotated; 0: no limit.
    limit_bytes: u64,
    /// The number of rotated files to keep; 0: all.
    backups: usize,
}

impl RotatingFile {
    pub fn open(path: &Path, limit_bytes: u64, backups: usize) -> io::Result<RotatingFile> {
        Ok(RotatingFile { path: path.to_owned(), file: append_to(path)?, limit_bytes, backups })
    }

    fn backup(&self, number: usize) -> PathBuf {
        self.path.with_added_extension(number.to_string())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let mut last = 1;
        while last != self.backups && self.backup(last).exists() {
            last += 1;
        }
        for number in (1..last).rev() {
            fs::rename(self.backup(number), self.backup(number + 1))?;
        }

        // Somebody else may have moved the file away.
        minipod_fs::ignore_absence(fs::rename(&self.path, self.backup(1)))?;
        self.file = append_to(&self.path)?;
        Ok(())
    }
}

impl Write for RotatingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut size = self.file.metadata()?.len();
        if self.limit_bytes > 0 && size > 0 && size + bytes.len() as u64 > self.limit_bytes {
            self.rotate()?;
            size = 0;
        }
        // Undo a partial write, as on a full disk. Otherwise the next line would be appended to half a line.
        self.file.write_all(bytes).inspect_err(|_| drop(self.file.set_len(size)))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::options().append(true).create(true).mode(0o600).open(path)
}
