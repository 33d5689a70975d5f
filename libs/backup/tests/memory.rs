//! An in-memory test storage with an optional capacity. It records every state, to simulate crashes.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use minipod_backup::{Repository, Storage};

use crate::fixture::{Fixture, PASSWORD};

pub type Files = BTreeMap<String, Bytes>;

#[derive(Default)]
pub struct State {
    pub files: Files,
    /// The files after each change: what a crash at that moment would leave.
    pub history: Vec<Files>,
    pub capacity_bytes: Option<usize>,
    /// The reserved capacity, in which only a prune may write pack (data) files.
    pub reserve_bytes: usize,
    /// After this many lists and reads, these files replace the current ones.
    pub switch: Option<(usize, Files)>,
}

#[derive(Default)]
pub struct Memory(Mutex<State>);

pub fn size(files: &Files) -> usize {
    files.values().map(Bytes::len).sum()
}

impl Memory {
    pub fn with_fixture() -> (Arc<Memory>, Fixture) {
        // Each restore syncs its file system, which is instant on a tmpfs.
        let memory = Arc::new(Memory::default());
        let mut fixture = Fixture::inside("/dev/shm".as_ref());
        fixture.repository = Repository::open_or_create(memory.clone(), PASSWORD).unwrap();
        (memory, fixture)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Returns the files as they were before `work`, and after each change that it makes.
    pub fn record(&self, work: impl FnOnce()) -> Vec<Files> {
        let before = self.state().files.clone();
        self.state().history = vec![before];
        work();
        self.state().history.clone()
    }

    fn put(&self, name: &str, content: Vec<Bytes>, spared_bytes: usize) -> io::Result<()> {
        let state = &mut *self.state();
        let content = content.concat();
        if state.capacity_bytes.is_some_and(|capacity| size(&state.files) + content.len() + spared_bytes > capacity) {
            return Err(ErrorKind::StorageFull.into());
        }
        state.files.insert(name.to_owned(), content.into());
        state.history.push(state.files.clone());
        Ok(())
    }

    fn visible_files(&self) -> Files {
        let state = &mut *self.state();
        match state.switch.take() {
            Some((0, files)) => state.files = files,
            later => state.switch = later.map(|(calls, files)| (calls - 1, files)),
        }
        state.files.clone()
    }
}

impl Storage for Memory {
    fn list(&self, dir: &str) -> io::Result<Vec<(String, u64)>> {
        let files = self.visible_files().into_iter().filter(|(name, _)| name.starts_with(dir));
        Ok(files.map(|(name, content)| (name.rsplit('/').next().unwrap().to_owned(), content.len() as u64)).collect())
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let content = self.visible_files().remove(name).ok_or(ErrorKind::NotFound)?;
        let Range { start, end } = range.unwrap_or(0..u64::MAX);
        Ok(content.slice(content.len().min(start as usize)..content.len().min(end as usize)))
    }

    fn write(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        let reserve_bytes = if name.starts_with("data") { self.state().reserve_bytes } else { 0 };
        self.put(name, content, reserve_bytes)
    }

    fn write_with_reserve(&self, name: &str, content: Vec<Bytes>) -> io::Result<()> {
        self.put(name, content, 0)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let state = &mut *self.state();
        state.files.remove(name);
        state.history.push(state.files.clone());
        Ok(())
    }
}
