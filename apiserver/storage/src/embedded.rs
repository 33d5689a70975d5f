//! Converts transactions to the types of the embedded datastore (minipod's in-process etcd replacement), and its
//! responses back. Converted transactions borrow their keys and values, so nothing is copied before encoding.

use minipod_store::{
    direct::{OpResult, RangeEntry, TxnResult},
    wire::{Compare, DeleteRange, Op, Put, Range, Target, Txn},
};

use crate::{CommitOutcome, Guard, Item, KeyWrite, StoreTransaction};

/// A guard (transaction condition) compares a key's modification revision. In etcd's rpc.proto, `MOD` is the value of
/// `Compare.CompareTarget.MOD`, and `MOD_REVISION` is the number of the field `Compare.mod_revision`.
const MOD: i64 = 2;
const MOD_REVISION: u64 = 6;

/// Converts one transaction. If a guard fails, the transaction reads all guarded keys.
pub fn txn(part: &StoreTransaction) -> Txn<'_> {
    Txn {
        compare: part.guards.iter().map(compare).collect(),
        success: part.writes.iter().map(change).collect(),
        failure: part.guards.iter().map(|guard| read(&guard.key)).collect(),
    }
}

fn compare(guard: &Guard) -> Compare<'_> {
    let against = Target::Number(MOD_REVISION, guard.revision);
    Compare { target: MOD, key: &guard.key, against, ..Compare::default() }
}

fn read(key: &[u8]) -> Op<'_> {
    Op::Range(Range { key, ..Range::default() })
}

/// A transaction that reads one key.
pub fn get(key: &[u8]) -> Txn<'_> {
    Txn { success: vec![read(key)], ..Txn::default() }
}

fn change(write: &KeyWrite) -> Op<'_> {
    match write {
        KeyWrite::Put(key, value) => Op::Put(Put { key, value, ..Put::default() }),
        KeyWrite::Delete(key) => Op::DeleteRange(DeleteRange { key, ..DeleteRange::default() }),
    }
}

/// Nests several transactions in one. Each nested transaction succeeds or fails independently.
pub fn each(parts: &[StoreTransaction]) -> Txn<'_> {
    Txn { success: parts.iter().map(|part| Op::Txn(txn(part))).collect(), ..Txn::default() }
}

/// Converts the datastore's response to a transaction at `revision`.
pub fn outcome(response: TxnResult, revision: i64) -> CommitOutcome {
    if response.succeeded {
        return CommitOutcome::Done { revision };
    }
    CommitOutcome::Conflict { present: items(response).collect() }
}

/// The result of each read in a transaction.
pub fn items(response: TxnResult) -> impl Iterator<Item = Option<Item>> {
    response.op_results.into_iter().map(|result| match result {
        OpResult::Range(found) => found.into_iter().next().map(item),
        OpResult::Changed | OpResult::Txn(_) => None,
    })
}

/// Converts the response to a transaction built by [`each`].
pub fn outcomes(response: TxnResult, revision: i64) -> impl Iterator<Item = CommitOutcome> {
    response.op_results.into_iter().filter_map(move |result| match result {
        OpResult::Txn(response) => Some(outcome(response, revision)),
        OpResult::Range(_) | OpResult::Changed => None,
    })
}

fn item(found: RangeEntry) -> Item {
    let RangeEntry { key, value, mod_revision: revision } = found;
    Item { key, value, revision }
}
