//! Datastore transactions: defines their guards (etcd compares) and writes, and sends them to etcd or to the embedded
//! datastore, minipod's in-process etcd replacement.

use etcd_client::{Compare, CompareOp, Txn, TxnOp, TxnOpResponse, TxnResponse};
use minipod_store::{
    direct::{Transactor, TxnResult},
    wire,
};

use crate::{
    ADVICE, Item, REQUEST_TIMEOUT, Storage, StoreError, embedded,
    endpoints::{Request, timeout_error},
    read_item,
    store_error::write_error,
};

/// A transaction condition: the key was last written at this revision. 0 means that the key does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Guard {
    /// The full key.
    pub key: Vec<u8>,
    /// The revision of the last write, 0 for none.
    pub revision: i64,
}

impl Guard {
    /// A guard on a key.
    pub fn new(key: impl Into<Vec<u8>>, revision: i64) -> Guard {
        Guard { key: key.into(), revision }
    }
}

/// One write in a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum KeyWrite {
    /// Sets a key (the first field) to a value (the second field).
    Put(Vec<u8>, Vec<u8>),
    /// Deletes a key.
    Delete(Vec<u8>),
}

/// A transaction, or a part of a larger one ([`Storage::txn_each`]). It writes everything if all guards hold, and
/// otherwise nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoreTransaction {
    /// The conditions, which must all hold.
    pub guards: Vec<Guard>,
    /// The changes, which are written together.
    pub writes: Vec<KeyWrite>,
}

/// The outcome of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommitOutcome {
    /// All guards held, and everything was written.
    Done {
        /// The revision of the writes.
        revision: i64,
    },
    /// A guard did not hold, and nothing was written.
    Conflict {
        /// The current values of the guarded keys, in guard order.
        present: Vec<Option<Item>>,
    },
}

impl Storage {
    /// Writes everything if all guards hold, and otherwise nothing.
    ///
    /// # Errors
    /// [`StoreError::Uncertain`] if the writes may have happened. After any other error they have not.
    pub async fn txn(&self, guards: Vec<Guard>, writes: Vec<KeyWrite>) -> Result<CommitOutcome, StoreError> {
        self.require_supported_level().await?;
        self.make_room().await;
        self.txn_at_any_level(StoreTransaction { guards, writes }).await
    }

    pub(crate) async fn txn_at_any_level(&self, part: StoreTransaction) -> Result<CommitOutcome, StoreError> {
        if let Some(embedded) = &self.embedded {
            let (revision, response) = transact_embedded(embedded, &embedded::txn(&part)).await?;
            return Ok(self.decrypted_outcome(embedded::outcome(response, revision)));
        }
        let response = self.send("write", Request::Write, transaction(part)).await?;
        let revision = response.header().map_or(0, |header| header.revision());
        Ok(self.decrypted_outcome(outcome(&response, revision)))
    }

    /// Writes unconditionally. Returns the revision of the writes.
    ///
    /// # Errors
    /// As [`Storage::txn`].
    pub async fn put(&self, writes: Vec<KeyWrite>) -> Result<i64, StoreError> {
        match self.txn(Vec::new(), writes).await? {
            CommitOutcome::Done { revision } => Ok(revision),
            // Unreachable: only a failed guard causes a conflict, and this transaction has none.
            CommitOutcome::Conflict { .. } => {
                let detail = "a transaction without a condition did not hold".to_owned();
                Err(StoreError::Refused { operation: "write", detail })
            }
        }
    }

    /// Sends several transactions as one datastore transaction, which costs one log entry, one revision and one
    /// response. Each part succeeds or fails independently. The guards of all parts see the state before the whole
    /// transaction, so no part may write a key that another part compares or writes.
    ///
    /// # Errors
    /// As [`Storage::txn`], for all parts together.
    pub async fn txn_each(&self, parts: &[StoreTransaction]) -> Result<Vec<CommitOutcome>, StoreError> {
        self.require_supported_level().await?;
        self.make_room().await;

        let outcomes: Vec<CommitOutcome> = if let Some(embedded) = &self.embedded {
            let (revision, txn_response) = transact_embedded(embedded, &embedded::each(parts)).await?;
            embedded::outcomes(txn_response, revision).collect()
        } else {
            let each: Vec<TxnOp> = parts.iter().map(|part| TxnOp::txn(transaction(part.clone()))).collect();
            let txn_response = self.send("write", Request::Write, Txn::new().and_then(each)).await?;
            let revision = txn_response.header().map_or(0, |header| header.revision());
            let responses = txn_response.op_responses().into_iter();
            let inner = responses.filter_map(|response| match response {
                TxnOpResponse::Txn(txn_response) => Some(outcome(&txn_response, revision)),
                _ => None,
            });
            inner.collect()
        };
        if outcomes.len() == parts.len() {
            return Ok(outcomes.into_iter().map(|outcome| self.decrypted_outcome(outcome)).collect());
        }

        let detail = format!("{} answers to {} transactions", outcomes.len(), parts.len());
        Err(StoreError::Uncertain { operation: "write", detail })
    }
}

async fn transact_embedded(embedded: &Transactor, txn: &wire::Txn<'_>) -> Result<(i64, TxnResult), StoreError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, embedded.txn(txn)).await {
        Ok(response) => {
            response.map_err(|status| match write_error("write", &etcd_client::Error::GRpcStatus(status)) {
                StoreError::Full { operation, .. } => StoreError::Full { operation, advice: ADVICE },
                other => other,
            })
        }
        Err(_) => Err(timeout_error("write", Request::Write)),
    }
}

fn transaction(part: StoreTransaction) -> Txn {
    let StoreTransaction { guards, writes } = part;
    let compares: Vec<Compare> =
        guards.iter().map(|g| Compare::mod_revision(g.key.clone(), CompareOp::Equal, g.revision)).collect();
    let present: Vec<TxnOp> = guards.into_iter().map(|g| TxnOp::get(g.key, None)).collect();
    let writes: Vec<TxnOp> = writes
        .into_iter()
        .map(|write| match write {
            KeyWrite::Put(key, value) => TxnOp::put(key, value, None),
            KeyWrite::Delete(key) => TxnOp::delete(key, None),
        })
        .collect();
    Txn::new().when(compares).and_then(writes).or_else(present)
}

/// Converts the datastore's response to a transaction at `revision`.
fn outcome(response: &TxnResponse, revision: i64) -> CommitOutcome {
    if response.succeeded() {
        return CommitOutcome::Done { revision };
    }
    CommitOutcome::Conflict { present: response.op_responses().into_iter().map(read_item).collect() }
}
