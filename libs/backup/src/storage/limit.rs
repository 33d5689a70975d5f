//! Measures a backup repository and enforces its size quota.

use std::{
    io::{self, ErrorKind},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use super::{SharedStorage, Storage, names, total_bytes};

/// The total size of one repository's files.
pub fn used_bytes(storage: &dyn Storage) -> io::Result<u64> {
    let mut sum = 0;
    for dir in names::DIRECTORIES {
        sum = storage.list(dir)?.iter().map(|(_, bytes)| *bytes).fold(sum, u64::saturating_add);
    }
    Ok(sum)
}

/// Rejects packs (restic's data files) that would grow the repository beyond `limit_bytes`. Other files are allowed,
/// because a prune needs them.
pub fn limited(storage: SharedStorage, limit_bytes: u64) -> SharedStorage {
    Arc::new(SizeLimit { storage, limit_bytes, counted_bytes: Mutex::default() })
}

struct SizeLimit {
    storage: SharedStorage,
    limit_bytes: u64,
    /// The size including in-flight writes. If `None`, the next write measures it.
    counted_bytes: Mutex<Option<u64>>,
}

impl SizeLimit {
    fn counted(&self) -> MutexGuard<'_, Option<u64>> {
        self.counted_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn charge(&self, name: &str, bytes: u64) -> io::Result<()> {
        let mut counted = self.counted();
        let needed = counted.map_or_else(|| used_bytes(&*self.storage), Ok)?.saturating_add(bytes);
        if names::is_pack(name) && needed > self.limit_bytes {
            // A prune may free space through another view of the repository.
            *counted = None;
            let limit = self.limit_bytes as f64 / f64::from(1 << 20);
            let advice = "delete backups, or ask an administrator to raise the destination's namespaceLimit";
            let text = format!("the repository would exceed its limit of {limit:.1} MiB: {advice}");
            return Err(io::Error::new(ErrorKind::StorageFull, text));
        }

        *counted = Some(needed);
        Ok(())
    }
}

impl Storage for SizeLimit {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        self.storage.list(dir)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        self.storage.read(name, range)
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.charge(name, total_bytes(&content))?;
        self.storage.write(name, content).inspect_err(|_| *self.counted() = None)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.storage.remove(name).inspect(|()| *self.counted() = None)
    }
}
