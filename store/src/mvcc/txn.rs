//! Writes to the MVCC store: put, delete and transactions. Everything is checked before anything is written, so no
//! transaction has to be rolled back.
//!
//! A transaction has comparisons and two branches, `success` and `failure`. Its *path* is a list of bools, one for the
//! transaction and one for each nested transaction that runs. `true` selects `success`. Responses use the field numbers
//! of etcd's rpc.proto.

use super::index::Keys;
use super::{Revision, Store};
use crate::etcd_error::EtcdError;
use crate::wire::{self, Compare, DeleteRange, Op, Put, Range, Target, Txn};
use std::cmp::Ordering;

/// A transaction in progress. Its reads see its own writes.
struct Execution<'s> {
    store: Access<'s>,
    /// The revision before the transaction. Its writes get the next one.
    start_revision: i64,
    /// The number of changes so far.
    changes: u32,
}

enum Access<'s> {
    Read(&'s Store),
    Write(&'s mut Store),
}

impl Store {
    /// Puts one key. Appends the fields of a `PutResponse` without the header.
    ///
    /// # Errors
    /// [`EtcdError::LeaseNotFound`], or [`EtcdError::KeyNotFound`] if the put should keep the value or lease of a key
    /// that does not exist.
    pub fn apply_put(&mut self, put: &Put<'_>, out: &mut Vec<u8>) -> Result<(), EtcdError> {
        self.check_lease(put)?;
        self.check_key_exists_if_needed(put)?;
        let mut execution = Execution::write(self);
        execution.put(put, out)?;
        execution.end();
        Ok(())
    }

    /// Removes keys. Appends the fields of a `DeleteRangeResponse` without the header.
    ///
    /// # Errors
    /// Never: no delete request is rejected here.
    pub fn apply_delete(&mut self, delete: &DeleteRange<'_>, out: &mut Vec<u8>) -> Result<(), EtcdError> {
        let mut execution = Execution::write(self);
        execution.delete(delete, out)?;
        execution.end();
        Ok(())
    }

    /// Executes a transaction. Appends the fields of a `TxnResponse` without the header.
    ///
    /// # Errors
    /// When an operation fails. The store is then unchanged.
    pub fn apply_txn(&mut self, txn: &Txn<'_>, out: &mut Vec<u8>) -> Result<(), EtcdError> {
        let path = self.check_txn(txn)?;
        let mut execution = Execution::write(self);
        execution.txn(txn, &mut path.iter().copied(), out)?;
        execution.end();
        Ok(())
    }

    /// Executes a read-only transaction.
    ///
    /// # Errors
    /// When an operation fails.
    pub fn read_txn(&self, txn: &Txn<'_>, out: &mut Vec<u8>) -> Result<(), EtcdError> {
        let path = self.check_txn(txn)?;
        let mut execution = Execution { start_revision: self.revision, store: Access::Read(self), changes: 0 };
        execution.txn(txn, &mut path.iter().copied(), out)
    }

    /// Removes `keys`, which must be sorted, all in one revision. Skips keys that do not exist.
    pub(crate) fn remove_all(&mut self, keys: impl Iterator<Item = Box<[u8]>>) {
        let main = self.revision + 1;
        let mut sub = 0;
        for key in keys {
            if self.current(&key).is_some() {
                self.remove(Revision { main, sub }, &key);
                sub += 1;
            }
        }

        if sub > 0 {
            self.revision = main;
        }
    }

    /// Evaluates all comparisons, nested ones too, on the state before the transaction. Then checks the operations that
    /// will be executed. Returns the path: one decision for each transaction, in the order of execution.
    fn check_txn(&self, txn: &Txn<'_>) -> Result<Vec<bool>, EtcdError> {
        let mut path = Vec::new();
        self.decide(txn, &mut path);

        // As in etcd, put errors take precedence over range errors.
        self.check_ops(txn, &mut path.iter().copied(), &|op| match op {
            Op::Put(put) => self.check_key_exists_if_needed(put).and_then(|()| self.check_lease(put)),
            _ => Ok(()),
        })?;
        self.check_ops(txn, &mut path.iter().copied(), &|op| match op {
            Op::Range(range) if range.revision != 0 => self.check_range(range),
            _ => Ok(()),
        })?;
        Ok(path)
    }

    fn check_range(&self, range: &Range<'_>) -> Result<(), EtcdError> {
        if range.revision > self.revision {
            return Err(EtcdError::FutureRevision);
        }
        if range.revision < self.compacted { Err(EtcdError::Compacted) } else { Ok(()) }
    }

    fn decide(&self, txn: &Txn<'_>, path: &mut Vec<bool>) {
        let holds = txn.compare.iter().all(|compare| self.holds(compare));
        path.push(holds);
        for op in if holds { &txn.success } else { &txn.failure } {
            if let Op::Txn(nested) = op {
                self.decide(nested, path);
            }
        }
    }

    fn check_ops(
        &self,
        txn: &Txn<'_>,
        path: &mut dyn Iterator<Item = bool>,
        check: &impl Fn(&Op<'_>) -> Result<(), EtcdError>,
    ) -> Result<(), EtcdError> {
        let holds = path.next().unwrap_or_default();
        for op in if holds { &txn.success } else { &txn.failure } {
            match op {
                Op::Txn(nested) => self.check_ops(nested, path, check)?,
                op => check(op)?,
            }
        }
        Ok(())
    }

    fn check_lease(&self, put: &Put<'_>) -> Result<(), EtcdError> {
        if put.lease != 0 && self.leases.get(put.lease).is_none() {
            return Err(EtcdError::LeaseNotFound);
        }
        Ok(())
    }

    fn check_key_exists_if_needed(&self, put: &Put<'_>) -> Result<(), EtcdError> {
        if (put.ignore_value || put.ignore_lease) && self.current(put.key).is_none() {
            return Err(EtcdError::KeyNotFound);
        }
        Ok(())
    }

    /// Whether a comparison is true. For a range, it must be true for every key in it.
    fn holds(&self, compare: &Compare<'_>) -> bool {
        let keys = Keys::of(compare.key, compare.range_end);
        let mut any = false;
        for (_, history) in self.index.range(keys, None) {
            if history.latest().is_tombstone {
                continue;
            }
            any = true;
            if !holds_for(compare, &history.latest().kv()) {
                return false;
            }
        }

        // If no key exists, the version, the revisions and the lease count as 0. A value comparison (target 3) is then
        // false, even against an empty value.
        any || compare.target != 3 && holds_for(compare, &wire::KeyValue::default())
    }
}

/// Evaluates a comparison for one key. [`Compare`] documents the numeric values of `target` and `result`.
fn holds_for(compare: &Compare<'_>, kv: &wire::KeyValue<'_>) -> bool {
    // Each target has its own protobuf field for the operand (4, 5, 6 or 8). An operand in a different field counts as
    // 0.
    let number = |field: u64, actual: i64| match compare.against {
        Target::Number(given, value) if given == field => actual.cmp(&value),
        _ => actual.cmp(&0),
    };
    let ordering = match compare.target {
        0 => number(4, kv.version),
        1 => number(5, kv.create_revision),
        2 => number(6, kv.mod_revision),
        3 => kv.value.cmp(if let Target::Value(value) = compare.against { value } else { &[] }),
        4 => number(8, kv.lease),
        _ => Ordering::Equal,
    };

    match compare.result {
        0 => ordering.is_eq(),
        1 => ordering.is_gt(),
        2 => ordering.is_lt(),
        3 => ordering.is_ne(),
        _ => true,
    }
}

impl<'s> Execution<'s> {
    fn write(store: &'s mut Store) -> Self {
        Self { start_revision: store.revision, store: Access::Write(store), changes: 0 }
    }

    fn end(self) {
        if let Access::Write(store) = self.store
            && self.changes > 0
        {
            store.revision += 1;
        }
    }

    fn store(&self) -> &Store {
        match &self.store {
            Access::Read(store) => store,
            Access::Write(store) => store,
        }
    }

    fn writer(&mut self) -> Result<&mut Store, EtcdError> {
        match &mut self.store {
            Access::Write(store) => Ok(store),
            // Unreachable: only read-only transactions get read access.
            Access::Read(_) => Err(EtcdError::Corrupt),
        }
    }

    /// The revision for the header of the next response.
    fn revision(&self) -> i64 {
        self.start_revision + i64::from(self.changes > 0)
    }

    fn next_position(&mut self) -> Revision {
        let at = Revision { main: self.start_revision + 1, sub: self.changes };
        self.changes += 1;
        at
    }

    fn put(&mut self, put: &Put<'_>, out: &mut Vec<u8>) -> Result<(), EtcdError> {
        let previous = if put.prev_kv || put.ignore_value || put.ignore_lease {
            self.store().current(put.key).cloned()
        } else {
            None
        };
        let previous_kv = previous.as_ref().map(|previous| previous.kv()).unwrap_or_default();
        let value = if put.ignore_value { previous_kv.value } else { put.value };
        let lease = if put.ignore_lease { previous_kv.lease } else { put.lease };
        let at = self.next_position();
        self.writer()?.put(at, put.key, value, lease);
        if put.prev_kv
            && let Some(previous) = &previous
        {
            previous.put_field(out, 2, false);
        }

        Ok(())
    }

    fn delete(&mut self, delete: &DeleteRange<'_>, out: &mut Vec<u8>) -> Result<(), EtcdError> {
        let keys = Keys::of(delete.key, delete.range_end);
        let histories = self.store().index.range(keys, None);
        let to_remove: Vec<_> =
            histories.map(|(_, history)| history.latest()).filter(|v| !v.is_tombstone).cloned().collect();
        for version in &to_remove {
            let at = self.next_position();
            self.writer()?.remove(at, version.key());
        }

        wire::put_int(out, 2, to_remove.len() as i64);
        if delete.prev_kv {
            for version in &to_remove {
                version.put_field(out, 3, false);
            }
        }

        Ok(())
    }

    /// Executes the operations of the branch that `path` selects.
    fn txn(&mut self, txn: &Txn<'_>, path: &mut dyn Iterator<Item = bool>, out: &mut Vec<u8>) -> Result<(), EtcdError> {
        let succeeded = path.next().unwrap_or_default();
        wire::put_flag(out, 2, succeeded);
        let mut response = Vec::new();
        for op in if succeeded { &txn.success } else { &txn.failure } {
            response.clear();
            let field = self.op(op, path, &mut response)?;
            wire::put_nested(out, 3, |out| {
                if field != 0 {
                    wire::put_message(out, field, &response);
                }
            });
        }

        Ok(())
    }

    /// Executes one operation. Appends its response with a header to `out`, and returns its field number in
    /// `ResponseOp`.
    fn op(&mut self, op: &Op<'_>, path: &mut dyn Iterator<Item = bool>, out: &mut Vec<u8>) -> Result<u64, EtcdError> {
        let mut body = Vec::new();
        let (field, revision) = match op {
            Op::None => return Ok(0),
            Op::Range(range) => {
                let result = self.store().range_within(range, self.revision())?;
                result.encode(&mut body);
                (1, result.revision)
            }
            Op::Put(put) => {
                self.put(put, &mut body)?;
                (2, self.revision())
            }
            Op::DeleteRange(delete) => {
                self.delete(delete, &mut body)?;
                (3, self.revision())
            }
            Op::Txn(nested) => {
                self.txn(nested, path, &mut body)?;
                // etcd leaves the header of a nested transaction empty.
                (4, 0)
            }
        };
        wire::put_nested(out, 1, |out| wire::put_int(out, 3, revision));
        out.extend_from_slice(&body);
        Ok(field)
    }
}
