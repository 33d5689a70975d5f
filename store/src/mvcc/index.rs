//! The MVCC store's key index: all keys in order, each with its versions.
//!
//! A *version* is the value of a key after one write, and a *tombstone* is the version that records a key's removal. A
//! version's *position* is its [`Revision`]: the store's revision (`main`) and the order within that revision.

use super::version::{Revision, Version};
use std::collections::BTreeMap;
use std::ops::Bound;

/// The versions of one key, oldest first.
#[derive(Debug, Clone)]
pub struct History {
    latest: Version,
    /// The positions of the older versions. Their content is in the revision log, which lists all versions in write
    /// order.
    older: Vec<Revision>,
}

impl History {
    /// The last version, which may be a tombstone.
    pub fn latest(&self) -> &Version {
        &self.latest
    }

    /// The position of the newest older version that was written at or before revision `main`. It may be a tombstone.
    /// The caller checks [`Self::latest`] first.
    pub fn older_at(&self, main: i64) -> Option<Revision> {
        let newer = self.older.partition_point(|position| position.main <= main);
        newer.checked_sub(1).and_then(|index| self.older.get(index)).copied()
    }
}

/// The keys in order.
#[derive(Debug, Default)]
pub struct Index {
    keys: BTreeMap<Box<[u8]>, History>,
}

/// The keys that a request selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keys<'a> {
    /// One key.
    One(&'a [u8]),
    /// Every key from this one on.
    From(&'a [u8]),
    /// Every key from a start (inclusive) to an end (exclusive). The range is empty if the end is not greater than the
    /// start.
    Between(&'a [u8], &'a [u8]),
}

impl<'a> Keys<'a> {
    /// Interprets a request's key range. An empty `range_end` selects a single key, and a single zero byte selects
    /// every key from `key` on.
    pub fn of(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Keys::One(key),
            [0] => Keys::From(key),
            end => Keys::Between(key, end),
        }
    }
}

impl Index {
    pub fn get(&self, key: &[u8]) -> Option<&History> {
        self.keys.get(key)
    }

    /// Adds a version, which must be the newest of its key. Returns the key's previous version, if there is one.
    pub fn append(&mut self, key: &[u8], version: Version) -> Option<Version> {
        if let Some(history) = self.keys.get_mut(key) {
            let previous = std::mem::replace(&mut history.latest, version);
            history.older.push(previous.at);
            return Some(previous);
        }
        self.keys.insert(key.into(), History { latest: version, older: Vec::new() });
        None
    }

    /// Removes one version. The newest version of a key must be removed last. Removing it also removes the key from the
    /// index.
    pub fn forget(&mut self, key: &[u8], position: Revision) {
        let Some(history) = self.keys.get_mut(key) else { return };
        if history.latest.at == position {
            debug_assert!(history.older.is_empty(), "the key would lose versions that are still needed");
            self.keys.remove(key);
            return;
        }

        if let Ok(index) = history.older.binary_search(&position) {
            history.older.remove(index);
            if history.older.capacity() > 2 * history.older.len() + 4 {
                history.older.shrink_to_fit();
            }
        }
    }

    /// The index's memory usage in bytes, excluding the versions' content.
    pub fn memory(&self) -> usize {
        let entry_len = size_of::<(Box<[u8]>, History)>();
        let older_len = |history: &History| history.older.capacity() * size_of::<Revision>();
        self.keys.iter().map(|(key, history)| entry_len + key.len() + older_len(history)).sum()
    }

    /// The histories of the selected keys, in order. With `resume`, a scan continues after that key.
    pub fn range<'a>(&'a self, keys: Keys<'_>, resume: Option<&[u8]>) -> impl Iterator<Item = (&'a [u8], &'a History)> {
        let (start, end): (&[u8], Bound<&[u8]>) = match keys {
            Keys::One(key) => (key, Bound::Included(key)),
            Keys::From(key) => (key, Bound::Unbounded),
            // BTreeMap panics if a range ends before it begins.
            Keys::Between(key, end) => (key, Bound::Excluded(end.max(key))),
        };

        let start = match resume {
            Some(resume) if resume > start => Bound::Excluded(resume),
            _ => Bound::Included(start),
        };
        self.keys.range::<[u8], _>((start, end)).map(|(key, history)| (&**key, history))
    }
}
