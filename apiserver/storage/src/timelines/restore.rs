//! Closes the cluster when its datastore has gone back in time. The lost changes may have restricted a port or revoked
//! a credential, and nothing can tell. See docs/design/datastore-rollback.md.

use minipod_proto::v1::Time;
use prost::Message;

use super::{StoredHistory, random_id};
use crate::{CommitOutcome, KeyWrite, Storage, StoreError, keys};

/// etcd allows 128 operations in a transaction.
const DELETIONS_PER_TRANSACTION: usize = 100;

/// The latest restore from a snapshot, or accepted rollback.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LastRestore {
    /// A random id. Tokens carry it, which invalidates earlier ones whatever the clocks say.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// When it happened, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "2")]
    pub time_ms: i64,
    /// Whether the cluster still refuses outside clients and users.
    #[prost(bool, tag = "3")]
    pub is_closed: bool,
}

impl Storage {
    /// Closes the cluster, because the datastore has lost changes that a node saw at `seen_ms`. If a later restore has
    /// covered that loss, as for a node that returns late, this changes nothing.
    ///
    /// # Errors
    /// When the datastore cannot be read or written.
    pub async fn close_after_rollback(&self, seen_ms: i64) -> Result<(), StoreError> {
        loop {
            let history = self.history().await?;
            let is_covered = history.timelines.last_restore.is_some_and(|restore| restore.time_ms > seen_ms);
            if is_covered || self.close_cluster(&history).await? {
                return Ok(());
            }
        }
    }

    /// Reopens the cluster. Returns whether it was closed.
    ///
    /// # Errors
    /// When the datastore cannot be read or written.
    pub async fn reopen_cluster(&self) -> Result<bool, StoreError> {
        loop {
            let history = self.history().await?;
            if history.has_restore_marker() {
                self.close_cluster(&history).await?;
                continue;
            }

            let Some(restore) = history.timelines.last_restore.filter(|restore| restore.is_closed) else {
                return Ok(false);
            };
            if self.write_timeline(&history, Some(LastRestore { is_closed: false, ..restore })).await? {
                tracing::info!("the cluster has been reopened");
                return Ok(true);
            }
        }
    }

    /// Deletes the join tokens, and then records a new restore. Returns false if the timelines have changed since
    /// `history` was read.
    pub(super) async fn close_cluster(&self, history: &StoredHistory) -> Result<bool, StoreError> {
        let (join_tokens, _) = self.all(&keys::join_token_prefix(), 0).await?;
        for tokens in join_tokens.chunks(DELETIONS_PER_TRANSACTION) {
            let deletions = tokens.iter().map(|token| KeyWrite::Delete(token.key.clone())).collect();
            if let CommitOutcome::Conflict { .. } = self.txn(history.unchanged(), deletions).await? {
                return Ok(false);
            }
        }

        let time_ms = Time::from(minipod_clock::now()).unix_ms();
        let restore = LastRestore { id: random_id(), time_ms, is_closed: true };
        let is_written = self.write_timeline(history, Some(restore)).await?;
        if is_written {
            tracing::warn!("the datastore has gone back in time, so the cluster is closed until: minictl store reopen");
        }

        Ok(is_written)
    }
}
