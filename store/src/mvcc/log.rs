//! The MVCC store's revision log: the versions of all keys, in the order in which they were written. A *version* is the
//! value of a key after one write. Its *position* is the store's revision (`main`) and the order within that revision.

use super::block::{Decompressor, StoredVersion};
use super::version::{Revision, Version};
use std::sync::Arc;

/// Maximum number of versions in a segment; a full segment occupies 16 KiB. Segments are small because a write has to
/// copy the last segment if a snapshot shares it.
const SEGMENT: usize = 512;

/// Versions in revision order, in shared segments. A clone serves as a snapshot and costs one pointer per segment.
#[derive(Debug, Clone, Default)]
pub struct Log {
    segments: Vec<Arc<Vec<StoredVersion>>>,
    len: usize,
}

/// An iterator over versions in revision order.
#[derive(Debug)]
pub struct Versions<'a> {
    segment: std::slice::Iter<'a, StoredVersion>,
    later: std::slice::Iter<'a, Arc<Vec<StoredVersion>>>,
    /// The cache of the blocks that this iterator has decompressed.
    pub blocks: Decompressor,
}

impl Iterator for Versions<'_> {
    type Item = Version;

    fn next(&mut self) -> Option<Version> {
        loop {
            if let Some(stored) = self.segment.next() {
                return Some(stored.open(&mut self.blocks));
            }
            self.segment = self.later.next()?.iter();
        }
    }
}

impl Log {
    /// The number of versions.
    pub fn len(&self) -> usize {
        self.len
    }

    /// The position of the last version.
    pub fn last(&self) -> Option<Revision> {
        self.segments.last().and_then(|segment| segment.last()).map(StoredVersion::at)
    }

    /// Appends a version, which must be newer than all others.
    pub fn push(&mut self, version: Version) {
        match self.segments.last_mut() {
            Some(last) if last.len() < SEGMENT => Arc::make_mut(last).push(StoredVersion::Uncompressed(version)),
            _ => {
                let mut segment = Vec::with_capacity(SEGMENT);
                segment.push(StoredVersion::Uncompressed(version));
                self.segments.push(Arc::new(segment));
            }
        }
        self.len += 1;
    }

    /// The versions from revision `main` on.
    pub fn from(&self, main: i64) -> Versions<'_> {
        let first = Revision { main, sub: 0 };
        let mut later = self.segments.get(self.segment_of(first)..).unwrap_or_default().iter();
        let segment = later.next().map_or(&[][..], |segment| segment);
        let begin = segment.partition_point(|stored| stored.at() < first);
        Versions { segment: segment.get(begin..).unwrap_or_default().iter(), later, blocks: Decompressor::default() }
    }

    /// The version at a given position.
    pub fn get(&self, at: Revision) -> Option<&StoredVersion> {
        let segment = self.segments.get(self.segment_of(at))?;
        segment.binary_search_by_key(&at, StoredVersion::at).ok().and_then(|index| segment.get(index))
    }

    /// Replaces the version at the position of `stored`, usually with its compressed form.
    pub fn replace(&mut self, stored: StoredVersion) {
        let index = self.segment_of(stored.at());
        let Some(segment) = self.segments.get_mut(index) else { return };
        if let Ok(index) = segment.binary_search_by_key(&stored.at(), StoredVersion::at)
            && let Some(known) = Arc::make_mut(segment).get_mut(index)
        {
            *known = stored;
        }
    }

    fn segment_of(&self, at: Revision) -> usize {
        self.segments.partition_point(|segment| segment.last().is_some_and(|last| last.at() < at))
    }

    /// Returns two sizes in bytes: the content of the uncompressed versions, and the segments without that content.
    pub fn memory(&self) -> (usize, usize) {
        let uncompressed = |stored: &StoredVersion| {
            if let StoredVersion::Uncompressed(version) = stored { version.encoded().len() } else { 0 }
        };
        let segment_bytes = |segment: &Arc<Vec<StoredVersion>>| {
            (segment.iter().map(uncompressed).sum::<usize>(), segment.capacity() * size_of::<StoredVersion>())
        };
        self.segments
            .iter()
            .map(segment_bytes)
            .fold((0, 0), |(uncompressed, own), (more, own_more)| (uncompressed + more, own + own_more))
    }

    /// Removes the versions at `dead`, which must be sorted. Merges segments that have become sparse.
    pub fn remove(&mut self, dead: &[Revision]) {
        let mut rest = dead;
        let mut touched: Option<(usize, usize)> = None;
        while let Some(&first) = rest.first() {
            let index = self.segment_of(first);
            let Some(segment) = self.segments.get_mut(index) else { break };
            let Some(last) = segment.last().map(StoredVersion::at) else { break };
            let (in_segment, later) = rest.split_at(rest.partition_point(|at| *at <= last));
            let segment = Arc::make_mut(segment);
            let before = segment.len();
            let mut in_segment = in_segment.iter().peekable();
            segment.retain(|stored| {
                while in_segment.next_if(|at| **at < stored.at()).is_some() {}
                in_segment.next_if(|at| **at == stored.at()).is_none()
            });
            self.len -= before - segment.len();
            touched = Some((touched.map_or(index, |(first, _)| first), index));

            // Segments are found by their last version. An empty segment has none, so it is removed immediately.
            if segment.is_empty() {
                self.segments.remove(index);
            }
            rest = later;
        }

        if let Some((first, last)) = touched {
            self.join(first.saturating_sub(1), (last + 2).min(self.segments.len()));
        }
    }

    /// Merges neighbours among the segments `first..end` that together fill at most half a segment. Otherwise sparse
    /// segments would accumulate.
    fn join(&mut self, first: usize, end: usize) {
        let candidates: Vec<_> = self.segments.drain(first.min(end)..end).collect();
        let mut joined: Vec<Arc<Vec<StoredVersion>>> = Vec::with_capacity(candidates.len());
        for mut segment in candidates {
            match joined.last_mut() {
                Some(last) if last.len() + segment.len() <= SEGMENT / 2 => {
                    Arc::make_mut(last).extend(segment.iter().cloned());
                }
                _ => {
                    // Shrinking copies the segment, so it is done only if more than half of the segment's memory is
                    // unused.
                    if segment.capacity() > 2 * segment.len() + 64
                        && let Some(segment) = Arc::get_mut(&mut segment)
                    {
                        segment.shrink_to_fit();
                    }
                    joined.push(segment);
                }
            }
        }

        let at = first.min(self.segments.len());
        self.segments.splice(at..at, joined);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::KeyValue;

    fn version(main: i64, sub: u32) -> Version {
        let kv = KeyValue { key: b"k", mod_revision: main, ..KeyValue::default() };
        Version::new(Revision { main, sub }, false, &kv, &mut Vec::new())
    }

    #[test]
    fn removed_entries_are_gone_and_the_rest_are_found() {
        let mut log = Log::default();
        for main in 0..5_000 {
            log.push(version(main, 0));
            log.push(version(main, 1));
        }

        let before = log.clone();
        let dead: Vec<Revision> = (0..4_900)
            .flat_map(|main| [Revision { main, sub: 0 }, Revision { main, sub: 1 }])
            .filter(|at| at.main % 100 != 0 || at.sub == 0)
            .collect();
        log.remove(&dead);
        assert_eq!(log.len(), 49 + 200);
        assert!(log.segments.len() < 8, "sparse segments are joined: {}", log.segments.len());
        assert_eq!(log.from(4_800).map(|v| v.at.main).take(3).collect::<Vec<_>>(), [4_800, 4_900, 4_900]);
        assert_eq!(log.get(Revision { main: 300, sub: 1 }).map(|stored| stored.at().main), Some(300));
        assert!(log.get(Revision { main: 300, sub: 0 }).is_none());
        assert_eq!(before.len(), 10_000, "a clone keeps what it saw");
        assert_eq!(before.from(0).count(), 10_000);
    }
}
