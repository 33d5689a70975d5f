//! Downloads a snapshot (a backup of the whole datastore) to a file. A running member streams the snapshot in chunks,
//! followed by a checksum.

use super::remote::RemoteError;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// A successfully saved snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SavedSnapshot {
    /// The file's length, in bytes.
    pub bytes: u64,
}

/// A snapshot that is being saved to a file. The data goes to a temporary file, which is renamed only after everything
/// has arrived and is on disk. Until then, any existing file with the final name is left intact. Only the file's owner
/// can read it.
#[derive(Debug)]
pub struct SnapshotDownload {
    /// The temporary file, `<file>.part`. Dropping the download removes it.
    temporary: PathBuf,
    file: PathBuf,
    out: File,
    check: DigestCheck,
    bytes: u64,
}

pub(super) fn file_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RemoteError {
    let file = path.to_owned();
    move |source| RemoteError::File { operation, file, source }
}

impl SnapshotDownload {
    /// Starts saving a snapshot to `file`.
    ///
    /// # Errors
    /// When the temporary file cannot be created in the directory of `file`.
    pub fn create(file: &Path) -> Result<Self, RemoteError> {
        Self::open(file, |temporary| File::options().write(true).create_new(true).mode(0o600).open(temporary))
    }

    /// Like [`Self::create`], with the disk space of a reserve.
    ///
    /// # Errors
    /// When the temporary file cannot be created.
    pub fn create_in(file: &Path, reserve: &minipod_fs::reserve::Reserve) -> Result<Self, RemoteError> {
        Self::open(file, |temporary| reserve.create(temporary))
    }

    fn open(file: &Path, create: impl FnOnce(&Path) -> std::io::Result<File>) -> Result<Self, RemoteError> {
        let mut name = file.file_name().unwrap_or_default().to_owned();
        name.push(".part");
        let temporary = file.with_file_name(name);
        // The snapshot contains Secrets, so the file must have mode 0600. `open` sets the mode only when it creates the
        // file, so a file left by an interrupted download is removed first.
        let _ = std::fs::remove_file(&temporary);
        let out = create(&temporary).map_err(file_error("create", &temporary))?;
        Ok(Self { temporary, file: file.to_owned(), out, check: DigestCheck::default(), bytes: 0 })
    }

    /// Appends the next chunk of the snapshot to the temporary file.
    ///
    /// # Errors
    /// When the chunk cannot be written.
    pub fn write_chunk(&mut self, chunk: &[u8]) -> Result<(), RemoteError> {
        self.out.write_all(chunk).map_err(file_error("write", &self.temporary))?;
        self.check.update(chunk);
        self.bytes += chunk.len() as u64;
        Ok(())
    }

    /// Verifies the checksum, syncs the temporary file, and renames it to its final name. `endpoint` is the address
    /// that the snapshot came from, for error messages.
    ///
    /// # Errors
    /// When the snapshot is corrupt or cannot be written. No new file is left behind, unless only the final directory
    /// sync failed.
    pub fn finish(mut self, endpoint: &str) -> Result<SavedSnapshot, RemoteError> {
        if !std::mem::take(&mut self.check).digest_matches() {
            let problem = "its digest does not fit what arrived: it was cut off or changed on the way";
            return Err(RemoteError::CorruptDownload { endpoint: endpoint.to_owned(), problem });
        }
        self.out.sync_all().map_err(file_error("sync", &self.temporary))?;
        std::fs::rename(&self.temporary, &self.file).map_err(file_error("name", &self.file))?;
        let dir = self.file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(file_error("sync", dir))?;
        Ok(SavedSnapshot { bytes: self.bytes })
    }
}

impl Drop for SnapshotDownload {
    fn drop(&mut self) {
        // After a successful save, the temporary file no longer exists, so errors are ignored.
        let _ = std::fs::remove_file(&self.temporary);
    }
}

/// Checks a stream whose last 32 bytes are the SHA-256 of all bytes before them.
#[derive(Debug, Default)]
struct DigestCheck {
    hasher: Sha256,
    /// The last bytes received so far, at most 32. They are not hashed yet, because they may be the digest.
    tail: Vec<u8>,
}

impl DigestCheck {
    fn update(&mut self, chunk: &[u8]) {
        self.tail.extend_from_slice(chunk);
        let content_len = self.tail.len().saturating_sub(32);
        self.hasher.update(self.tail.get(..content_len).unwrap_or_default());
        self.tail.drain(..content_len);
    }

    fn digest_matches(self) -> bool {
        self.tail.len() == 32 && self.hasher.finalize().as_slice() == self.tail
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_is_found_however_the_stream_is_chunked() {
        let content: Vec<u8> = (0..1_000_u32).flat_map(u32::to_le_bytes).collect();
        let mut whole = content.clone();
        whole.extend_from_slice(&Sha256::digest(&content));
        for chunk in [1, 7, 31, 32, 33, 1_000, whole.len()] {
            let digest_matches = |bytes: &[u8]| {
                let mut tail = DigestCheck::default();
                bytes.chunks(chunk).for_each(|chunk| tail.update(chunk));
                tail.digest_matches()
            };
            assert!(digest_matches(&whole), "pieces of {chunk}");
            assert!(!digest_matches(&whole[..whole.len() - 1]), "cut off, pieces of {chunk}");

            let mut changed = whole.clone();
            changed[100] ^= 1;
            assert!(!digest_matches(&changed), "changed, pieces of {chunk}");
        }

        assert!(!DigestCheck::default().digest_matches(), "nothing is no snapshot");
    }
}
