//! Hand-written protobuf encoding of etcd's most frequent messages. A decoded message borrows its keys and values from
//! the input and does not copy them.
//!
//! A put passes through the API, the log and the state machine as the bytes that the client sent, and is never
//! re-encoded. Rare messages use etcd-client's generated code instead. Field numbers are those of etcd's `rpc.proto`
//! and `kv.proto`.

use std::fmt;

/// The bytes are not the expected message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed {message}: {problem}")]
pub struct DecodeError {
    /// The expected message.
    pub message: &'static str,
    /// The problem.
    pub problem: &'static str,
}

/// The maximum nesting depth of transactions. It limits the recursion of all functions that process them.
pub const MAX_TXN_DEPTH: usize = 32;

/// Reads fields one after the other.
pub(crate) struct Fields<'a> {
    rest: &'a [u8],
    message: &'static str,
}

/// One field's value.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
    Other,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(message: &'static str, bytes: &'a [u8]) -> Self {
        Self { rest: bytes, message }
    }

    fn malformed(&self, problem: &'static str) -> DecodeError {
        DecodeError { message: self.message, problem }
    }

    pub(crate) fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0u64;
        for (index, &byte) in self.rest.iter().enumerate().take(10) {
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                self.rest = self.rest.get(index + 1..).unwrap_or_default();
                return Ok(value);
            }
        }
        Err(self.malformed("a number has no end"))
    }

    /// The number of unread bytes.
    pub(crate) fn left(&self) -> usize {
        self.rest.len()
    }

    pub(crate) fn take(&mut self, len: u64) -> Result<&'a [u8], DecodeError> {
        let split = usize::try_from(len).ok().and_then(|len| self.rest.split_at_checked(len));
        let (head, tail) = split.ok_or_else(|| self.malformed("it ends within a field"))?;
        self.rest = tail;
        Ok(head)
    }

    pub(crate) fn next(&mut self) -> Result<Option<(u64, Value<'a>)>, DecodeError> {
        if self.rest.is_empty() {
            return Ok(None);
        }

        let tag = self.varint()?;
        let value = match tag & 7 {
            0 => Value::Varint(self.varint()?),
            1 => {
                self.take(8)?;
                Value::Other
            }
            2 => {
                let len = self.varint()?;
                Value::Bytes(self.take(len)?)
            }
            5 => {
                self.take(4)?;
                Value::Other
            }
            _ => return Err(self.malformed("a field has an unknown wire type")),
        };
        Ok(Some((tag >> 3, value)))
    }
}

impl<'a> Value<'a> {
    fn int(self) -> Result<i64, DecodeError> {
        match self {
            Value::Varint(value) => Ok(value as i64),
            _ => Err(DecodeError { message: "message", problem: "a number has another wire type" }),
        }
    }
    pub(crate) fn flag(self) -> Result<bool, DecodeError> {
        Ok(self.int()? != 0)
    }
    pub(crate) fn bytes(self) -> Result<&'a [u8], DecodeError> {
        match self {
            Value::Bytes(bytes) => Ok(bytes),
            _ => Err(DecodeError { message: "message", problem: "bytes have another wire type" }),
        }
    }
}

/// `RangeRequest`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Range<'a> {
    /// The first key.
    pub key: &'a [u8],
    /// The first key after the range. Empty for only one key; `\0` for every key from `key` on.
    pub range_end: &'a [u8],
    /// Maximum number of keys to return; 0 for all.
    pub limit: i64,
    /// The revision to read; 0 for the current one.
    pub revision: i64,
    /// The sort order: 0 none, 1 ascending, 2 descending.
    pub sort_order: i64,
    /// The field to sort by: 0 key, 1 version, 2 create revision, 3 mod revision, 4 value.
    pub sort_target: i64,
    /// Whether the member may respond from its own state, which can be older than the leader's.
    pub serializable: bool,
    /// Whether to omit the values.
    pub keys_only: bool,
    /// Whether to return only the number of keys.
    pub count_only: bool,
    /// Filters for the keys, in this order: lowest and highest `mod_revision`, lowest and highest `create_revision`. 0
    /// means no bound.
    pub bounds: [i64; 4],
}

/// `PutRequest`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Put<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// The key's lease, or 0.
    pub lease: i64,
    /// Whether to return the previous version of the key.
    pub prev_kv: bool,
    /// Whether to keep the current value.
    pub ignore_value: bool,
    /// Whether to keep the current lease.
    pub ignore_lease: bool,
}

/// `DeleteRangeRequest`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteRange<'a> {
    /// As in [`Range`].
    pub key: &'a [u8],
    /// As in [`Range`].
    pub range_end: &'a [u8],
    /// Whether to return the removed versions.
    pub prev_kv: bool,
}

/// The value that a [`Compare`] compares with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Target<'a> {
    /// Not set, which counts as 0 or empty.
    #[default]
    Unset,
    /// The protobuf field that was set (4 version, 5 create revision, 6 mod revision, 8 lease), and its value.
    Number(u64, i64),
    /// The value.
    Value(&'a [u8]),
}

/// `Compare`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Compare<'a> {
    /// The operator: 0 equal, 1 greater, 2 less, 3 not equal.
    pub result: i64,
    /// The field of the key to compare: 0 version, 1 create revision, 2 mod revision, 3 value, 4 lease.
    pub target: i64,
    /// As in [`Range`].
    pub key: &'a [u8],
    /// As in [`Range`].
    pub range_end: &'a [u8],
    /// The value to compare with.
    pub against: Target<'a>,
}

/// `RequestOp`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op<'a> {
    /// No operation is set. etcd rejects this.
    None,
    /// A read.
    Range(Range<'a>),
    /// A write.
    Put(Put<'a>),
    /// A removal.
    DeleteRange(DeleteRange<'a>),
    /// A nested transaction.
    Txn(Txn<'a>),
}

/// `TxnRequest`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Txn<'a> {
    /// The comparisons. All of them must be true for `success`.
    pub compare: Vec<Compare<'a>>,
    /// The operations to execute if all comparisons are true.
    pub success: Vec<Op<'a>>,
    /// The operations to execute otherwise.
    pub failure: Vec<Op<'a>>,
}

/// `CompactionRequest`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Compaction {
    /// The oldest revision that stays readable.
    pub revision: i64,
    /// Whether to respond only after the space has been freed.
    pub physical: bool,
}

impl<'a> Range<'a> {
    /// Decodes the message.
    ///
    /// # Errors
    /// When the bytes are not a valid message.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("RangeRequest", bytes);
        let mut range = Self::default();
        while let Some((number, value)) = fields.next()? {
            match number {
                1 => range.key = value.bytes()?,
                2 => range.range_end = value.bytes()?,
                3 => range.limit = value.int()?,
                4 => range.revision = value.int()?,
                5 => range.sort_order = value.int()?,
                6 => range.sort_target = value.int()?,
                7 => range.serializable = value.flag()?,
                8 => range.keys_only = value.flag()?,
                9 => range.count_only = value.flag()?,
                10 => range.bounds[0] = value.int()?,
                11 => range.bounds[1] = value.int()?,
                12 => range.bounds[2] = value.int()?,
                13 => range.bounds[3] = value.int()?,
                _ => {}
            }
        }

        Ok(range)
    }
}

impl<'a> Put<'a> {
    /// Decodes the message.
    ///
    /// # Errors
    /// When the bytes are not a valid message.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("PutRequest", bytes);
        let mut put = Self::default();
        while let Some((number, value)) = fields.next()? {
            match number {
                1 => put.key = value.bytes()?,
                2 => put.value = value.bytes()?,
                3 => put.lease = value.int()?,
                4 => put.prev_kv = value.flag()?,
                5 => put.ignore_value = value.flag()?,
                6 => put.ignore_lease = value.flag()?,
                _ => {}
            }
        }

        Ok(put)
    }
}

impl<'a> DeleteRange<'a> {
    /// Decodes the message.
    ///
    /// # Errors
    /// When the bytes are not a valid message.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("DeleteRangeRequest", bytes);
        let mut delete = Self::default();
        while let Some((number, value)) = fields.next()? {
            match number {
                1 => delete.key = value.bytes()?,
                2 => delete.range_end = value.bytes()?,
                3 => delete.prev_kv = value.flag()?,
                _ => {}
            }
        }

        Ok(delete)
    }
}

impl<'a> Compare<'a> {
    fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("Compare", bytes);
        let mut compare = Self::default();
        while let Some((number, value)) = fields.next()? {
            match number {
                1 => compare.result = value.int()?,
                2 => compare.target = value.int()?,
                3 => compare.key = value.bytes()?,
                4 | 5 | 6 | 8 => compare.against = Target::Number(number, value.int()?),
                7 => compare.against = Target::Value(value.bytes()?),
                64 => compare.range_end = value.bytes()?,
                _ => {}
            }
        }

        Ok(compare)
    }
}

impl<'a> Op<'a> {
    fn decode(bytes: &'a [u8], depth: usize) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("RequestOp", bytes);
        let mut op = Op::None;
        while let Some((number, value)) = fields.next()? {
            match number {
                1 => op = Op::Range(Range::decode(value.bytes()?)?),
                2 => op = Op::Put(Put::decode(value.bytes()?)?),
                3 => op = Op::DeleteRange(DeleteRange::decode(value.bytes()?)?),
                4 => op = Op::Txn(Txn::decode_nested(value.bytes()?, depth + 1)?),
                _ => {}
            }
        }

        Ok(op)
    }
}

impl<'a> Txn<'a> {
    /// Decodes the message.
    ///
    /// # Errors
    /// When the bytes are not a valid message, or transactions are nested deeper than [`MAX_TXN_DEPTH`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        Self::decode_nested(bytes, 0)
    }

    fn decode_nested(bytes: &'a [u8], depth: usize) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("TxnRequest", bytes);
        if depth > MAX_TXN_DEPTH {
            return Err(fields.malformed("transactions are nested more than 32 deep"));
        }

        let mut txn = Self::default();
        while let Some((number, value)) = fields.next()? {
            match number {
                1 => txn.compare.push(Compare::decode(value.bytes()?)?),
                2 => txn.success.push(Op::decode(value.bytes()?, depth)?),
                3 => txn.failure.push(Op::decode(value.bytes()?, depth)?),
                _ => {}
            }
        }

        Ok(txn)
    }

    /// Whether neither branch has a put or a delete, not even in a nested transaction.
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| match op {
            Op::Range(_) | Op::None => true,
            Op::Put(_) | Op::DeleteRange(_) => false,
            Op::Txn(txn) => txn.is_read_only(),
        })
    }

    /// Whether the member may respond from its own state, which can be stale. All operations must be reads with the
    /// flag `serializable`. A transaction that only compares needs the latest state.
    pub fn is_serializable(&self) -> bool {
        let mut ops = self.success.iter().chain(&self.failure).peekable();
        ops.peek().is_some() && ops.all(|op| matches!(op, Op::Range(range) if range.serializable))
    }

    /// Whether some branch puts a key.
    pub fn puts(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            Op::Put(_) => true,
            Op::Txn(txn) => txn.puts(),
            _ => false,
        })
    }
}

impl Compaction {
    /// Decodes the message.
    ///
    /// # Errors
    /// When the bytes are not a valid message.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("CompactionRequest", bytes);
        let mut compaction = Self::default();
        while let Some((number, value)) = fields.next()? {
            match number {
                1 => compaction.revision = value.int()?,
                2 => compaction.physical = value.flag()?,
                _ => {}
            }
        }

        Ok(compaction)
    }
}

/// `WatchCreateRequest`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchCreate<'a> {
    /// As in [`Range`]; empty means the smallest key.
    pub key: &'a [u8],
    /// As in [`Range`].
    pub range_end: &'a [u8],
    /// The first revision of interest; 0 for the next one.
    pub start_revision: i64,
    /// Whether to send progress responses while there are no events.
    pub progress_notify: bool,
    /// Whether to filter out put events.
    pub no_put: bool,
    /// Whether to filter out delete events.
    pub no_delete: bool,
    /// Whether events contain the previous version of the key.
    pub prev_kv: bool,
    /// The id that the client has chosen; 0 lets the server choose.
    pub watch_id: i64,
    /// Whether large responses may be split.
    pub fragment: bool,
}

/// `WatchRequest`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchRequest<'a> {
    /// The request has no known content.
    None,
    /// Creates a watch.
    Create(WatchCreate<'a>),
    /// Cancels the watch with this id.
    Cancel(i64),
    /// Requests a progress response.
    Progress,
}

impl<'a> WatchRequest<'a> {
    /// Decodes the message.
    ///
    /// # Errors
    /// When the bytes are not a valid message.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("WatchRequest", bytes);
        let mut request = WatchRequest::None;
        while let Some((number, value)) = fields.next()? {
            match number {
                1 => request = WatchRequest::Create(WatchCreate::decode(value.bytes()?)?),
                2 => {
                    let mut inner = Fields::new("WatchCancelRequest", value.bytes()?);
                    let mut id = 0;
                    while let Some((number, value)) = inner.next()? {
                        if number == 1 {
                            id = value.int()?;
                        }
                    }
                    request = WatchRequest::Cancel(id);
                }
                3 => request = WatchRequest::Progress,
                _ => {}
            }
        }

        Ok(request)
    }
}

impl<'a> WatchCreate<'a> {
    fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("WatchCreateRequest", bytes);
        let mut create = Self::default();
        while let Some((number, value)) = fields.next()? {
            match (number, value) {
                (1, _) => create.key = value.bytes()?,
                (2, _) => create.range_end = value.bytes()?,
                (3, _) => create.start_revision = value.int()?,
                (4, _) => create.progress_notify = value.flag()?,
                // A repeated enum can be packed or have one field for each value.
                (5, Value::Bytes(packed)) => {
                    let mut filters = Fields::new("WatchCreateRequest", packed);
                    while !filters.rest.is_empty() {
                        let filter = filters.varint()?;
                        create.filter(filter);
                    }
                }
                (5, Value::Varint(filter)) => create.filter(filter),
                (6, _) => create.prev_kv = value.flag()?,
                (7, _) => create.watch_id = value.int()?,
                (8, _) => create.fragment = value.flag()?,
                _ => {}
            }
        }

        Ok(create)
    }

    fn filter(&mut self, filter: u64) {
        match filter {
            0 => self.no_put = true,
            1 => self.no_delete = true,
            _ => {}
        }
    }
}

/// A stored `KeyValue`, read in place.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct KeyValue<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision that wrote this version.
    pub mod_revision: i64,
    /// The number of versions since the key was created, starting at 1; 0 in a tombstone (a deletion marker).
    pub version: i64,
    /// The value.
    pub value: &'a [u8],
    /// The key's lease, or 0.
    pub lease: i64,
}

impl fmt::Debug for KeyValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, create_revision, mod_revision, version, value, lease } = self;
        let key = key.escape_ascii();
        let len = value.len();
        write!(f, "{key}@{mod_revision} (created {create_revision}, version {version}, {len} bytes, lease {lease})")
    }
}

impl<'a> KeyValue<'a> {
    /// Decodes the message.
    ///
    /// # Errors
    /// When the bytes are not a valid message.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut fields = Fields::new("KeyValue", bytes);
        let mut kv = Self::default();
        while let Some((number, value)) = fields.next()? {
            match number {
                1 => kv.key = value.bytes()?,
                2 => kv.create_revision = value.int()?,
                3 => kv.mod_revision = value.int()?,
                4 => kv.version = value.int()?,
                5 => kv.value = value.bytes()?,
                6 => kv.lease = value.int()?,
                _ => {}
            }
        }

        Ok(kv)
    }

    /// Appends the message. Fields that are 0 or empty are left out, as proto3 requires.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, 1, self.key);
        put_int(out, 2, self.create_revision);
        put_int(out, 3, self.mod_revision);
        put_int(out, 4, self.version);
        put_bytes(out, 5, self.value);
        put_int(out, 6, self.lease);
    }
}

/// Reads etcd's stored `Lease`. Returns its id, its time to live in seconds, and its remaining time in seconds.
///
/// # Errors
/// When the bytes are not a valid message.
pub fn lease(bytes: &[u8]) -> Result<(i64, i64, i64), DecodeError> {
    let mut fields = Fields::new("Lease", bytes);
    let mut lease = (0, 0, 0);
    while let Some((number, value)) = fields.next()? {
        match number {
            1 => lease.0 = value.int()?,
            2 => lease.1 = value.int()?,
            3 => lease.2 = value.int()?,
            _ => {}
        }
    }

    Ok(lease)
}

/// Appends a varint.
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// The length of a varint in bytes.
pub fn varint_len(value: u64) -> usize {
    (64 - (value | 1).leading_zeros() as usize).div_ceil(7)
}

/// Appends an integer field unless it is 0.
pub fn put_int(out: &mut Vec<u8>, field: u64, value: i64) {
    if value != 0 {
        put_varint(out, field << 3);
        put_varint(out, value as u64);
    }
}

/// Appends a flag unless it is false.
pub fn put_flag(out: &mut Vec<u8>, field: u64, value: bool) {
    put_int(out, field, i64::from(value));
}

/// Appends a bytes field unless it is empty.
pub fn put_bytes(out: &mut Vec<u8>, field: u64, value: &[u8]) {
    if !value.is_empty() {
        put_message(out, field, value);
    }
}

/// Appends a message field, even if it is empty.
pub fn put_message(out: &mut Vec<u8>, field: u64, message: &[u8]) {
    put_varint(out, field << 3 | 2);
    put_varint(out, message.len() as u64);
    out.extend_from_slice(message);
}

/// Appends a message field, even if it is empty. `fill` writes the message's bytes.
pub fn put_nested(out: &mut Vec<u8>, field: u64, fill: impl FnOnce(&mut Vec<u8>)) {
    put_varint(out, field << 3 | 2);
    let start = out.len();
    fill(out);
    let len = out.len() - start;

    // The length must precede the message. Inserting it afterwards moves the message, but for short messages that costs
    // less than computing the length first.
    let mut prefix = [0u8; 10];
    let used = varint_len(len as u64);
    let mut value = len as u64;
    for byte in prefix.iter_mut().take(used) {
        *byte = value as u8 & 0x7f | 0x80;
        value >>= 7;
    }
    if let Some(last) = prefix.get_mut(used - 1) {
        *last &= 0x7f;
    }

    out.splice(start..start, prefix.iter().take(used).copied());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_message_of_any_length_reads_back() {
        for len in [0usize, 1, 127, 128, 16_383, 16_384, 300_000] {
            let mut out = vec![9];
            put_nested(&mut out, 5, |out| out.extend(std::iter::repeat_n(7, len)));
            let mut fields = Fields::new("test", &out[1..]);
            let (number, value) = fields.next().unwrap().unwrap();
            assert_eq!((number, value.bytes().unwrap().len()), (5, len));
            assert!(fields.rest.is_empty());
        }
    }

    #[test]
    fn truncated_messages_are_rejected_without_a_panic() {
        let mut whole = Vec::new();
        put_bytes(&mut whole, 1, b"key");
        put_bytes(&mut whole, 2, b"value");
        put_int(&mut whole, 3, -1);
        assert_eq!(Put::decode(&whole).unwrap(), Put { key: b"key", value: b"value", lease: -1, ..Put::default() });

        let mut refused = 0;
        let mut read = 0;
        for len in 0..whole.len() {
            match Put::decode(&whole[..len]) {
                Ok(_) => read += 1,
                Err(_) => refused += 1,
            }
        }

        assert_eq!(read, 3, "only the field boundaries (none, one, two fields) read, {refused} are refused");
        assert!(Put::decode(&[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]).is_err());
        assert!(Put::decode(&[0x0b]).is_err(), "groups are not known");
    }

    #[test]
    fn only_serializable_reads_may_be_stale() {
        let read = |serializable| Op::Range(Range { key: b"k", serializable, ..Range::default() });
        let txn = |success| Txn { success, ..Txn::default() };
        for (what, txn, is_serializable) in [
            ("reads that say so", txn(vec![read(true), read(true)]), true),
            ("one that does not", txn(vec![read(true), read(false)]), false),
            ("reads in a transaction in it", txn(vec![Op::Txn(txn(vec![read(false)]))]), false),
            ("compares alone", txn(Vec::new()), false),
        ] {
            assert_eq!(txn.is_serializable(), is_serializable, "{what}");
        }
    }

    #[test]
    fn nesting_is_bounded() {
        let mut txn = Vec::new();
        for _ in 0..40 {
            let mut op = Vec::new();
            put_message(&mut op, 4, &txn);
            txn = Vec::new();
            put_message(&mut txn, 2, &op);
        }
        assert!(Txn::decode(&txn).is_err());
    }
}
