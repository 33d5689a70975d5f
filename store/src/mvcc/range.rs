//! Reads from the MVCC store: etcd's Range with all its options.
//!
//! A request's *bounds* are its revision filters, such as `min_mod_revision`. [`Range`] documents the numeric values of
//! sort orders and sort targets.

use super::block::{Decompressor, StoredVersion};
use super::index::Keys;
use super::{Store, Version};
use crate::etcd_error::EtcdError;
use crate::wire::{self, Range};
use std::cmp::Ordering;

/// An incremental range read. The store may change between steps, but the read sees a single revision.
#[derive(Debug, Default)]
pub struct Scan {
    /// The revision that is read, and the store's revision when the read began; `None` before the first step.
    revisions: Option<(i64, i64)>,
    /// The key after which the next step continues.
    last_key: Option<Box<[u8]>>,
    found: Vec<StoredVersion>,
    count: i64,
}

/// The result of a range read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeResult {
    /// The store's revision when the read began. The request may have asked for an older revision.
    pub revision: i64,
    /// The keys in the requested order.
    pub versions: Vec<Version>,
    /// The number of keys in the range, regardless of limit and bounds.
    pub count: i64,
    /// Whether the limit truncated the result.
    pub more: bool,
    keys_only: bool,
}

impl RangeResult {
    /// Appends the fields of a `RangeResponse` without the header.
    pub fn encode(&self, out: &mut Vec<u8>) {
        if !self.keys_only {
            out.reserve(self.versions.iter().map(Version::field_len).sum::<usize>() + 16);
        }
        for version in &self.versions {
            version.put_field(out, 2, self.keys_only);
        }
        wire::put_flag(out, 3, self.more);
        wire::put_int(out, 4, self.count);
    }
}

impl Store {
    /// Reads a range in one step.
    ///
    /// # Errors
    /// [`EtcdError::Compacted`] or [`EtcdError::FutureRevision`].
    pub fn range(&self, request: &Range<'_>) -> Result<RangeResult, EtcdError> {
        self.range_within(request, self.revision)
    }

    /// Reads a range within a transaction that has reached revision `current`.
    pub(super) fn range_within(&self, request: &Range<'_>, current: i64) -> Result<RangeResult, EtcdError> {
        let mut scan = Scan::default();
        self.step(request, current, &mut scan, usize::MAX)?;
        Ok(scan.finish(request))
    }

    /// Reads up to `max_keys` more keys. Returns whether the scan is complete.
    ///
    /// # Errors
    /// [`EtcdError::Compacted`] or [`EtcdError::FutureRevision`]. A later step can also fail with `Compacted`, if the
    /// revision was compacted after the first step.
    pub fn scan(&self, request: &Range<'_>, scan: &mut Scan, max_keys: usize) -> Result<bool, EtcdError> {
        self.step(request, self.revision, scan, max_keys)
    }

    fn step(&self, request: &Range<'_>, current: i64, scan: &mut Scan, max_keys: usize) -> Result<bool, EtcdError> {
        let (revision, _) = match scan.revisions {
            Some(revisions) => revisions,
            None => {
                self.check_revision(request.revision, current)?;
                let revision = if request.revision > 0 { request.revision } else { current };
                *scan.revisions.insert((revision, current))
            }
        };

        if revision < self.compacted {
            return Err(EtcdError::Compacted);
        }

        let keys = Keys::of(request.key, request.range_end);
        let max_found = keys_to_collect(request);
        let last_key = scan.last_key.take();
        for (walked, (key, history)) in self.index.range(keys, last_key.as_deref()).enumerate() {
            if walked >= max_keys {
                return Ok(false);
            }
            if max_keys != usize::MAX && walked + 1 == max_keys {
                scan.last_key = Some(key.into());
            }

            let latest = history.latest();
            if latest.at.main <= revision {
                scan.add(latest.is_tombstone, max_found, || StoredVersion::Uncompressed(latest.clone()));
            } else if let Some(older) = history.older_at(revision).and_then(|at| self.log.get(at)) {
                scan.add(older.is_tombstone(), max_found, || older.clone());
            }
        }

        Ok(true)
    }
}

/// How many keys the read must collect before the limit applies. A read with a sort order or bounds needs all keys.
/// Otherwise the limit plus one is enough: the extra key shows that the limit truncated the result.
fn keys_to_collect(request: &Range<'_>) -> usize {
    if request.count_only {
        return 0;
    }
    let all = request.limit <= 0 || request.sort_order != 0 || request.bounds != [0; 4];
    if all { usize::MAX } else { usize::try_from(request.limit).unwrap_or(usize::MAX).saturating_add(1) }
}

fn within_bounds(version: &Version, bounds: &[i64; 4]) -> bool {
    if *bounds == [0; 4] {
        return true;
    }
    let [min_mod, max_mod, min_create, max_create] = *bounds;
    let kv = version.kv();
    let inside = |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
    inside(kv.mod_revision, min_mod, max_mod) && inside(kv.create_revision, min_create, max_create)
}

impl Scan {
    /// Counts a key, and collects its version until `max_found` versions are collected. Skips tombstones.
    fn add(&mut self, is_tombstone: bool, max_found: usize, version: impl FnOnce() -> StoredVersion) {
        if is_tombstone {
            return;
        }
        self.count += 1;
        if self.found.len() < max_found {
            self.found.push(version());
        }
    }

    /// Applies the bounds, sorts the keys and applies the limit. This decompresses old versions, so the caller should
    /// not lock the store meanwhile.
    pub fn finish(self, request: &Range<'_>) -> RangeResult {
        let mut blocks = Decompressor::default();
        let mut versions: Vec<Version> =
            self.found.into_iter().map(|stored| stored.into_version(&mut blocks)).collect();
        versions.retain(|version| within_bounds(version, &request.bounds));

        // A sort target without an order means ascending (1). The keys themselves are in ascending order already.
        let order = if request.sort_order == 0 && request.sort_target != 0 { 1 } else { request.sort_order };
        let revision = |version: &Version| version.at.main;
        let compare = |a: &Version, b: &Version| match request.sort_target {
            1 => a.kv().version.cmp(&b.kv().version),
            2 => a.kv().create_revision.cmp(&b.kv().create_revision),
            3 => revision(a).cmp(&revision(b)),
            4 => a.kv().value.cmp(b.kv().value),
            _ => a.key().cmp(b.key()),
        };
        match order {
            1 if request.sort_target != 0 => versions.sort_by(compare),
            2 => versions.sort_by(|a, b| Ordering::reverse(compare(a, b))),
            _ => {}
        }

        let limit = if request.limit > 0 { usize::try_from(request.limit).unwrap_or(usize::MAX) } else { usize::MAX };
        let more = versions.len() > limit;
        versions.truncate(limit);
        let revision = self.revisions.map_or(0, |(_, current)| current);
        RangeResult { revision, versions, count: self.count, more, keys_only: request.keys_only }
    }
}
