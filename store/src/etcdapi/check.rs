//! Stateless validation of etcd API requests.
//!
//! A transaction has two *branches*: `success` runs if all its comparisons are true, and `failure` otherwise.

use crate::etcd_error::EtcdError;
use crate::wire::{Op, Put, Range, Txn};
use std::collections::{BTreeMap, HashSet};

/// Checks that a key is not empty.
///
/// # Errors
/// [`EtcdError::EmptyKey`].
pub fn key(key: &[u8]) -> Result<(), EtcdError> {
    if key.is_empty() { Err(EtcdError::EmptyKey) } else { Ok(()) }
}

/// Checks the key and the sort options of a range request. Like etcd since version 3.6, it rejects an unknown sort
/// order or sort target. Older versions of etcd ignore them.
///
/// # Errors
/// The first validation error.
pub fn range(range: &Range<'_>) -> Result<(), EtcdError> {
    key(range.key)?;
    let is_known = (0..=2).contains(&range.sort_order) && (0..=4).contains(&range.sort_target);
    if is_known { Ok(()) } else { Err(EtcdError::InvalidSortOption) }
}

/// Checks a put: the key must not be empty, `ignore_value` forbids a value, and `ignore_lease` forbids a lease.
///
/// # Errors
/// The first validation error.
pub fn put(put: &Put<'_>) -> Result<(), EtcdError> {
    key(put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(EtcdError::ValueProvided);
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(EtcdError::LeaseProvided);
    }
    Ok(())
}

/// Checks a transaction and everything that is nested in it.
///
/// # Errors
/// The first validation error.
pub fn txn(txn: &Txn<'_>, max_ops: usize) -> Result<(), EtcdError> {
    txn_ops(txn, max_ops)?;
    changes(&txn.success)?;
    changes(&txn.failure)?;
    Ok(())
}

fn txn_ops(txn: &Txn<'_>, max_ops: usize) -> Result<(), EtcdError> {
    let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    // A nested transaction shares the limit with the outer one.
    let left = max_ops.checked_sub(ops).ok_or(EtcdError::TooManyOps)?;
    txn.compare.iter().try_for_each(|compare| key(compare.key))?;
    txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
        Op::Range(request) => range(request),
        Op::Put(request) => put(request),
        Op::DeleteRange(delete) => key(delete.key),
        Op::Txn(nested) => txn_ops(nested, left),
        // etcd returns this error for an empty operation.
        Op::None => Err(EtcdError::KeyNotFound),
    })
}

/// The keys that a branch changes.
#[derive(Default)]
struct Changes<'a> {
    puts: HashSet<&'a [u8]>,
    deletes: Intervals<'a>,
}

/// Disjoint key ranges, as a map from the first key to the end. Overlapping ranges are merged.
#[derive(Default)]
struct Intervals<'a>(BTreeMap<&'a [u8], End<'a>>);

/// The end of a key range. The end is inclusive only for the range of a single key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct End<'a> {
    key: &'a [u8],
    inclusive: bool,
}

impl<'a> Intervals<'a> {
    fn insert(&mut self, start: &'a [u8], end: End<'a>) {
        let (mut start, mut end) = (start, end);
        while let Some((&other_start, &other_end)) = self.0.range(..=end.key).next_back() {
            if other_end.key < start {
                break;
            }
            self.0.remove(other_start);
            start = start.min(other_start);
            end = end.max(other_end);
        }

        self.0.insert(start, end);
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.0.range(..=key).next_back().is_some_and(|(_, end)| key < end.key || end.inclusive && key == end.key)
    }
}

/// Returns the keys that a branch changes. Rejects a branch that puts a key twice, or that puts and deletes the same
/// key. The two branches of a nested transaction may change the same key, because only one of them is executed.
///
/// As in etcd, a delete without an upper bound (`range_end` is a zero byte) is not checked against the puts. The
/// transaction simply executes such a delete and the puts in order.
fn changes<'a>(ops: &'a [Op<'a>]) -> Result<Changes<'a>, EtcdError> {
    let mut all = Changes::default();
    for op in ops {
        let Op::DeleteRange(delete) = op else { continue };
        match delete.range_end {
            [] => all.deletes.insert(delete.key, End { key: delete.key, inclusive: true }),
            end if delete.key < end => all.deletes.insert(delete.key, End { key: end, inclusive: false }),
            _ => {}
        }
    }

    for op in ops {
        let Op::Txn(nested) = op else { continue };
        let then = changes(&nested.success)?;
        let otherwise = changes(&nested.failure)?;
        for key in &then.puts {
            if all.deletes.contains(key) || !all.puts.insert(key) {
                return Err(EtcdError::DuplicateKey);
            }
        }

        for key in &otherwise.puts {
            if all.deletes.contains(key) || !all.puts.insert(key) && !then.puts.contains(key) {
                return Err(EtcdError::DuplicateKey);
            }
        }

        for (start, end) in then.deletes.0.into_iter().chain(otherwise.deletes.0) {
            all.deletes.insert(start, end);
        }
    }

    for op in ops {
        let Op::Put(put) = op else { continue };
        if all.deletes.contains(put.key) || !all.puts.insert(put.key) {
            return Err(EtcdError::DuplicateKey);
        }
    }

    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::DeleteRange;

    fn put(key: &str) -> Op<'_> {
        Op::Put(Put { key: key.as_bytes(), ..Put::default() })
    }
    fn delete<'a>(key: &'a str, end: &'a str) -> Op<'a> {
        Op::DeleteRange(DeleteRange { key: key.as_bytes(), range_end: end.as_bytes(), prev_kv: false })
    }
    fn nested<'a>(success: Vec<Op<'a>>, failure: Vec<Op<'a>>) -> Op<'a> {
        Op::Txn(Txn { compare: Vec::new(), success, failure })
    }

    #[test]
    fn overlapping_changes_are_refused() {
        let table: Vec<(Vec<Op<'_>>, bool)> = vec![
            (vec![put("a"), put("b")], true),
            (vec![put("a"), put("a")], false),
            (vec![put("a"), delete("a", "")], false),
            (vec![delete("a", "c"), put("c")], true),
            (vec![delete("a", "c"), put("b")], false),
            (vec![delete("a", "c"), delete("b", "d"), put("c")], false),
            (vec![delete("a", ""), delete("a", "b"), put("b")], true),
            (vec![delete("b", "a"), put("b")], true),
            (vec![nested(vec![put("a")], vec![put("a")])], true),
            (vec![nested(vec![put("a")], vec![]), put("a")], false),
            (vec![nested(vec![put("a")], vec![]), nested(vec![], vec![put("a")])], false),
            (vec![nested(vec![delete("a", "")], vec![]), put("a")], false),
            (vec![nested(vec![put("a")], vec![]), nested(vec![delete("a", "")], vec![])], true),
            (vec![nested(vec![delete("a", "")], vec![]), nested(vec![put("a")], vec![])], false),
        ];
        for (ops, allowed) in table {
            assert_eq!(changes(&ops).is_ok(), allowed, "{ops:?}");
        }
    }

    #[test]
    fn unknown_sorts_are_refused_also_in_transactions() {
        for (sort_order, sort_target, expected) in [
            (0, 0, Ok(())),
            (2, 4, Ok(())),
            (3, 0, Err(EtcdError::InvalidSortOption)),
            (-1, 0, Err(EtcdError::InvalidSortOption)),
            (1, 5, Err(EtcdError::InvalidSortOption)),
        ] {
            let request = Range { key: b"a", sort_order, sort_target, ..Range::default() };
            assert_eq!(range(&request), expected, "{sort_order} {sort_target}");
            let nested = Txn { success: vec![Op::Range(request)], ..Txn::default() };
            assert_eq!(txn(&nested, 1), expected, "{sort_order} {sort_target}");
        }
    }

    #[test]
    fn nested_operations_share_the_limit() {
        let deep = nested(vec![put("a"), put("b")], vec![]);
        let request = Txn { success: vec![deep], ..Txn::default() };
        assert_eq!(txn(&request, 3), Ok(()));
        assert_eq!(txn(&request, 2), Err(EtcdError::TooManyOps));
    }
}
