//! An in-memory backup destination (the storage for restic repositories) that can simulate a full disk, bit rot and a
//! crash of its writer.

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use minipod_backup::Storage;

#[derive(Default)]
pub struct ModelDisk {
    state: Mutex<DiskState>,
    pub is_full: Arc<AtomicBool>,
}

#[derive(Default)]
pub struct DiskState {
    pub files: BTreeMap<String, Bytes>,
    /// The names of all packs in the order of their writes. Names depend on random keys, but a seed fixes this order.
    written: Vec<String>,
    /// The capacity for restic pack files. Other files use reserved space, as in a real directory.
    pub capacity_bytes: Option<usize>,
    /// The API server crashes after this many more changes.
    pub changes_left: Option<u32>,
}

impl DiskState {
    /// The names of the packs below a directory, the oldest first.
    pub fn packs(&self, dir: &str) -> Vec<String> {
        self.written.iter().filter(|name| name.starts_with(dir) && self.files.contains_key(*name)).cloned().collect()
    }

    pub fn used_bytes(&self) -> usize {
        self.packs("").iter().map(|name| self.files[name].len()).sum()
    }

    pub fn flip_first_bit(&mut self, name: &str) {
        let mut content = self.files[name].to_vec();
        content[0] ^= 1;
        self.files.insert(name.to_owned(), content.into());
    }
}

impl ModelDisk {
    pub fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap()
    }

    fn alive(&self, changes: u32) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.state();
        if state.changes_left == Some(0) {
            return Err(io::Error::other("the API server is dead"));
        }
        state.changes_left = state.changes_left.map(|left| left - changes);
        Ok(state)
    }
}

impl Storage for ModelDisk {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        let state = self.alive(0)?;
        let below = state.files.range(format!("{dir}/")..format!("{dir}0"));
        Ok(below.map(|(name, content)| (name.rsplit('/').next().unwrap().to_owned(), content.len() as u64)).collect())
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let content = self.alive(0)?.files.get(name).cloned().ok_or(io::ErrorKind::NotFound)?;
        let Range { start, end } = range.unwrap_or(0..u64::MAX);
        Ok(content.slice(content.len().min(start as usize)..content.len().min(end as usize)))
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        let mut state = self.alive(1)?;
        let content = content.concat();
        if name.contains("/data/") && state.capacity_bytes.is_some_and(|room| state.used_bytes() + content.len() > room)
        {
            self.is_full.store(true, Ordering::Relaxed);
            return Err(io::ErrorKind::StorageFull.into());
        }

        state.written.extend(name.contains("/data/").then(|| name.to_owned()));
        state.files.insert(name.to_owned(), content.into());
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.alive(1)?.files.remove(name);
        Ok(())
    }
}
