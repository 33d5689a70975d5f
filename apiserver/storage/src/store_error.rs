//! Datastore errors. They distinguish a write that definitely failed from one that may have been applied.

use std::error::Error;

use minipod_store::etcd_error::is_disk_failure;
use tonic::{Code, ConnectError};

/// Advice for when the embedded datastore (minipod's etcd replacement) is full.
pub const ADVICE: &str = "delete what is not needed, or restart the API servers with more memory or a larger \
    --store-quota; `minictl store status` shows sizes and alarms";

/// Advice for when etcd is full. Its quota applies to the whole database file, which only defragmentation shrinks.
/// While its NOSPACE alarm is raised, not even a pod can be deleted.
pub const ETCD_ADVICE: &str = "wait until the API server has compacted the history (--keep-history), run `etcdctl defrag` for each member of the \
     etcd and then `etcdctl alarm disarm`, in this order, and delete what is not needed; or give each member a larger --quota-backend-bytes; \
     `minictl store status` shows sizes and alarms";

/// Why a datastore request failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The datastore was not reached, or the request was a read. Nothing was written.
    #[error("{operation}: the datastore cannot be reached: {detail}")]
    Unavailable {
        /// The operation that failed.
        operation: &'static str,
        /// The client's error message.
        detail: String,
    },
    /// A write was sent, but no response arrived. It may or may not have been applied.
    #[error("{operation}: the datastore did not respond, whether it happened is unknown: {detail}")]
    Uncertain {
        /// The operation that failed.
        operation: &'static str,
        /// The client's error message.
        detail: String,
    },
    /// The requested revision has been compacted.
    #[error("{operation}: the revision has been compacted away")]
    Compacted {
        /// The operation that failed.
        operation: &'static str,
    },
    /// The request or the response is too large.
    #[error("{operation}: the datastore refuses the size: {detail}")]
    TooLarge {
        /// The operation that failed.
        operation: &'static str,
        /// The client's error message.
        detail: String,
    },
    /// The datastore has exhausted its quota. Nothing was written, and all writes that add data fail until space is
    /// freed.
    #[error("{operation}: the datastore is full, nothing was written: {advice}")]
    Full {
        /// The operation that failed.
        operation: &'static str,
        /// Advice for the user.
        advice: &'static str,
    },
    /// The datastore holds a different cluster than when this server started. For example, a disk is not mounted, so
    /// the datastore has started empty.
    #[error(
        "the datastore holds {}, and not cluster {known} as when this API server started: bring the former datastore \
         back, or restart this API server to use this \
         one", found.as_ref().map_or_else(|| "no cluster".to_owned(), |found| format!("cluster {found}"))
    )]
    Replaced {
        /// The cluster's id when the API server started.
        known: String,
        /// The id in the datastore now, if it has one.
        found: Option<String>,
    },
    /// This server's release does not support the cluster's level. Nothing was written.
    #[error("this API server changes nothing: {0}")]
    Level(String),
    /// This server lacks an encryption key for Secrets. Nothing was written.
    #[error("this API server has no key to {action}: {}", minipod_apiserver_pki::keyring::RESTORE_KEYS_ADVICE)]
    NoKey {
        /// The action that needs the key, such as `encrypt Secrets`.
        action: String,
    },
    /// Any other error: for example an API server bug, failed authentication, or a datastore that does not speak etcd's
    /// API.
    #[error("{operation}: the datastore refuses: {detail}")]
    Refused {
        /// The operation that failed.
        operation: &'static str,
        /// The client's error message.
        detail: String,
    },
}

impl StoreError {
    /// The error for a Secret that this server cannot decrypt. `secret` is `namespace/name`.
    pub fn locked(secret: &str) -> StoreError {
        StoreError::NoKey { action: format!("decrypt Secret {secret}") }
    }

    /// For several writes that were sent as one transaction: whether a single write may have caused this error. Nothing
    /// was written then, so the caller can retry each write alone.
    pub fn may_be_caused_by_one_write(&self) -> bool {
        matches!(self, StoreError::TooLarge { .. } | StoreError::Full { .. } | StoreError::Refused { .. })
    }
}

/// Classifies the error of a failed read.
pub(super) fn read_error(operation: &'static str, error: &etcd_client::Error) -> StoreError {
    let detail = error.to_string();
    let etcd_client::Error::GRpcStatus(status) = error else {
        return match error {
            etcd_client::Error::InvalidArgs(_) | etcd_client::Error::InvalidUri(_) => {
                StoreError::Refused { operation, detail }
            }
            _ => StoreError::Unavailable { operation, detail },
        };
    };

    let detail = status.message().to_owned();
    match status.code() {
        Code::OutOfRange if detail.contains("compacted") => StoreError::Compacted { operation },
        // etcd's message when its NOSPACE alarm is raised. "too many requests" has the same code but is temporary.
        Code::ResourceExhausted if detail.contains("database space exceeded") => {
            StoreError::Full { operation, advice: ETCD_ADVICE }
        }
        Code::ResourceExhausted if detail.contains("too many requests") => {
            StoreError::Unavailable { operation, detail }
        }
        Code::OutOfRange | Code::ResourceExhausted => StoreError::TooLarge { operation, detail },
        Code::InvalidArgument if detail.contains("too large") => StoreError::TooLarge { operation, detail },
        Code::InvalidArgument | Code::Unimplemented | Code::PermissionDenied | Code::Unauthenticated => {
            StoreError::Refused { operation, detail }
        }
        _ => StoreError::Unavailable { operation, detail },
    }
}

/// Classifies the error of a failed write.
pub(super) fn write_error(operation: &'static str, error: &etcd_client::Error) -> StoreError {
    match read_error(operation, error) {
        StoreError::Unavailable { operation, detail }
            if !never_sent(error) && !detail.contains("too many requests") =>
        {
            StoreError::Uncertain { operation, detail }
        }
        other => other,
    }
}

/// Whether the datastore definitely did not process the request: the connection attempt failed, etcd returned "not
/// capable", or the disk had already failed.
fn never_sent(error: &etcd_client::Error) -> bool {
    let etcd_client::Error::GRpcStatus(status) = error else { return false };
    let mut causes = std::iter::successors(status.source(), |cause: &&(dyn Error + 'static)| Error::source(*cause));
    causes.any(|cause| cause.is::<ConnectError>())
        || status.message().contains("not capable")
        || is_disk_failure(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_to_connect_has_a_definite_outcome() {
        let status = |code, text: &str| etcd_client::Error::GRpcStatus(tonic::Status::new(code, text));
        let refused = tonic::Status::from_error(ConnectError("refused".into()).into());
        let refused = write_error("write", &etcd_client::Error::GRpcStatus(refused));
        assert!(matches!(refused, StoreError::Unavailable { .. }), "{refused}");

        let reset = write_error("write", &status(Code::Unavailable, "connection reset"));
        assert!(matches!(reset, StoreError::Uncertain { .. }), "{reset}");
        let unknown = write_error("write", &status(Code::Unknown, "h2 protocol error"));
        assert!(matches!(unknown, StoreError::Uncertain { .. }), "{unknown}");

        let full = write_error("write", &status(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"));
        assert!(matches!(full, StoreError::Full { .. }) && full.to_string().contains("etcdctl defrag"), "{full}");
        let busy = write_error("write", &status(Code::ResourceExhausted, "etcdserver: too many requests"));
        assert!(matches!(busy, StoreError::Unavailable { .. }), "nothing was done: {busy}");

        let large = write_error("write", &status(Code::ResourceExhausted, "grpc: received message larger than max"));
        assert!(matches!(large, StoreError::TooLarge { .. }), "{large}");
        let compacted = read_error("list", &status(Code::OutOfRange, "required revision has been compacted"));
        assert!(matches!(compacted, StoreError::Compacted { .. }), "{compacted}");
    }
}
