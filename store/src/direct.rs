//! In-process transactions, lists and watches for an API server that embeds the datastore.
//!
//! An etcd client copies its input into messages, encodes them and decodes the response. For an API server in the
//! datastore's process, this costs more than the datastore's own work. Here a transaction is encoded only once,
//! directly from the caller's keys and values, into the form that the log uses.
//!
//! The field numbers in this file are those of etcd's rpc.proto.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use tonic::Status;

use crate::etcdapi::EtcdApi;
use crate::etcdapi::feed::Feed;
use crate::mvcc::RangeResult;
use crate::replica::run::Replica;
use crate::wire::{self, Compare, DecodeError, DeleteRange, Fields, KeyValue, Op, Put, Range, Target, Txn};

/// Executes transactions. Cheap to clone.
#[derive(Clone)]
pub struct Transactor {
    api: Arc<EtcdApi<Replica>>,
}

/// The result of a transaction: `TxnResponse` without its header.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TxnResult {
    /// Whether all comparisons were true.
    pub succeeded: bool,
    /// The results of the executed operations, in order.
    pub op_results: Vec<OpResult>,
}

/// The result of one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpResult {
    /// A read, with the keys that it found.
    Range(Vec<RangeEntry>),
    /// A put or a delete.
    Changed,
    /// A nested transaction.
    Txn(TxnResult),
}

/// A key-value pair returned by a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeEntry {
    /// The key.
    pub key: Vec<u8>,
    /// The key's value.
    pub value: Vec<u8>,
    /// The revision of the key's last write.
    pub mod_revision: i64,
}

impl fmt::Debug for Transactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transactor")
    }
}

impl Transactor {
    pub(crate) fn new(api: Arc<EtcdApi<Replica>>) -> Self {
        Self { api }
    }

    /// Executes a transaction. Returns the store's revision and the result. The limits are the same as for other
    /// clients.
    ///
    /// # Errors
    /// The error that an etcd client would get.
    pub async fn txn(&self, txn: &Txn<'_>) -> Result<(i64, TxnResult), Status> {
        let mut request = Vec::new();
        encode_txn(txn, &mut request);
        let (revision, response) = self.api.transact(&Bytes::from(request)).await?;
        let response = decode_txn_result(&response).map_err(|malformed| Status::internal(malformed.to_string()))?;
        Ok((revision, response))
    }

    /// Reads a range. The result shares its bytes with the datastore.
    ///
    /// # Errors
    /// The error that an etcd client would get.
    pub async fn range(&self, range: &Range<'_>) -> Result<RangeResult, Status> {
        self.api.read(range).await
    }

    /// The size of the state and this member's quota, in bytes. A quota of 0 is no limit.
    #[must_use]
    pub fn usage(&self) -> (u64, u64) {
        self.api.usage()
    }

    /// Watches all keys from revision `from` on.
    ///
    /// # Errors
    /// As [`EtcdApi::feed`].
    pub fn feed(&self, from: i64) -> Result<Feed<Replica>, Status> {
        Ok(self.api.feed(from)?)
    }
}

/// Appends a `TxnRequest`.
fn encode_txn(txn: &Txn<'_>, out: &mut Vec<u8>) {
    for compare in &txn.compare {
        wire::put_nested(out, 1, |out| encode_compare(compare, out));
    }
    for (field, branch) in [(2, &txn.success), (3, &txn.failure)] {
        for op in branch {
            wire::put_nested(out, field, |out| encode_op(op, out));
        }
    }
}

fn encode_compare(compare: &Compare<'_>, out: &mut Vec<u8>) {
    wire::put_int(out, 1, compare.result);
    wire::put_int(out, 2, compare.target);
    wire::put_bytes(out, 3, compare.key);
    match compare.against {
        Target::Unset => {}
        // A field of a oneof is encoded even if it is 0.
        Target::Number(field, number) => {
            wire::put_varint(out, field << 3);
            wire::put_varint(out, number as u64);
        }
        Target::Value(value) => wire::put_message(out, 7, value),
    }

    wire::put_bytes(out, 64, compare.range_end);
}

fn encode_op(op: &Op<'_>, out: &mut Vec<u8>) {
    match op {
        Op::None => {}
        Op::Range(range) => wire::put_nested(out, 1, |out| encode_range(range, out)),
        Op::Put(put) => wire::put_nested(out, 2, |out| {
            let Put { key, value, lease, prev_kv, ignore_value, ignore_lease } = put;
            wire::put_bytes(out, 1, key);
            wire::put_bytes(out, 2, value);
            wire::put_int(out, 3, *lease);
            for (field, flag) in [(4, prev_kv), (5, ignore_value), (6, ignore_lease)] {
                wire::put_flag(out, field, *flag);
            }
        }),
        Op::DeleteRange(delete) => wire::put_nested(out, 3, |out| {
            let DeleteRange { key, range_end, prev_kv } = delete;
            wire::put_bytes(out, 1, key);
            wire::put_bytes(out, 2, range_end);
            wire::put_flag(out, 3, *prev_kv);
        }),
        Op::Txn(txn) => wire::put_nested(out, 4, |out| encode_txn(txn, out)),
    }
}

fn encode_range(range: &Range<'_>, out: &mut Vec<u8>) {
    let Range { key, range_end, limit, revision, sort_order, sort_target, serializable, keys_only, count_only, bounds } =
        range;
    wire::put_bytes(out, 1, key);
    wire::put_bytes(out, 2, range_end);
    for (field, number) in [(3, limit), (4, revision), (5, sort_order), (6, sort_target)] {
        wire::put_int(out, field, *number);
    }
    for (field, flag) in [(7, serializable), (8, keys_only), (9, count_only)] {
        wire::put_flag(out, field, *flag);
    }
    for (field, bound) in (10..).zip(bounds) {
        wire::put_int(out, field, *bound);
    }
}

fn decode_txn_result(bytes: &[u8]) -> Result<TxnResult, DecodeError> {
    let mut fields = Fields::new("TxnResponse", bytes);
    let mut response = TxnResult::default();
    while let Some((number, value)) = fields.next()? {
        match number {
            2 => response.succeeded = value.flag()?,
            3 => response.op_results.push(decode_op_result(value.bytes()?)?),
            _ => {}
        }
    }

    Ok(response)
}

fn decode_op_result(bytes: &[u8]) -> Result<OpResult, DecodeError> {
    let mut fields = Fields::new("ResponseOp", bytes);
    let mut result = OpResult::Changed;
    while let Some((number, value)) = fields.next()? {
        match number {
            1 => result = OpResult::Range(decode_range_entries(value.bytes()?)?),
            4 => result = OpResult::Txn(decode_txn_result(value.bytes()?)?),
            _ => {}
        }
    }

    Ok(result)
}

fn decode_range_entries(bytes: &[u8]) -> Result<Vec<RangeEntry>, DecodeError> {
    let mut fields = Fields::new("RangeResponse", bytes);
    let mut found = Vec::new();
    while let Some((number, value)) = fields.next()? {
        if number == 2 {
            let KeyValue { key, value, mod_revision, .. } = KeyValue::decode(value.bytes()?)?;
            found.push(RangeEntry { key: key.to_vec(), value: value.to_vec(), mod_revision });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mod_revision(key: &[u8], revision: i64) -> Compare<'_> {
        Compare { target: 2, key, against: Target::Number(6, revision), ..Compare::default() }
    }

    const ALL_OF_A: Range<'static> = Range {
        key: b"a",
        range_end: b"",
        limit: 0,
        revision: 0,
        sort_order: 0,
        sort_target: 0,
        serializable: true,
        keys_only: true,
        count_only: true,
        bounds: [1, 2, 3, 4],
    };

    #[test]
    fn encoded_transactions_round_trip() {
        let value = vec![7; 300];
        let inner = Txn {
            compare: vec![mod_revision(b"a", 0), mod_revision(b"b", 300)],
            success: vec![
                Op::Put(Put { key: b"a", value: &value, ..Put::default() }),
                Op::DeleteRange(DeleteRange { key: b"b", ..DeleteRange::default() }),
            ],
            failure: vec![
                Op::Range(Range { key: b"a", ..Range::default() }),
                Op::Range(Range { range_end: b"z", limit: 1, revision: 2, sort_order: 1, sort_target: 3, ..ALL_OF_A }),
                Op::Put(Put { key: b"c", lease: 7, prev_kv: true, ignore_value: true, ..Put::default() }),
            ],
        };
        let txn = Txn { success: vec![Op::Txn(inner.clone()), Op::Txn(Txn::default())], ..Txn::default() };
        for txn in [txn, inner] {
            let mut bytes = Vec::new();
            encode_txn(&txn, &mut bytes);
            assert_eq!(Txn::decode(&bytes).unwrap(), txn);
        }
    }
}
