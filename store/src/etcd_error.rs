//! etcd's errors, returned when validation or the state machine rejects a request.
//!
//! Clients match on the message, so codes and messages are exactly those of etcd (`api/v3/v3rpc/rpctypes/error.go`).

use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

macro_rules! table {
    ($($(#[$doc:meta])* $name:ident = $code:ident, $text:literal;)*) => {
        /// One of etcd's errors.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
        pub enum EtcdError {
            $($(#[$doc])* #[error($text)] $name,)*
        }
        impl EtcdError {
            /// The gRPC code of this error in etcd.
            pub fn code(self) -> Code {
                match self { $(Self::$name => Code::$code,)* }
            }
            /// All variants.
            pub const ALL: &[EtcdError] = &[$(EtcdError::$name,)*];
        }
    };
}

table! {
    /// A request without a key.
    EmptyKey = InvalidArgument, "etcdserver: key is not provided";
    /// A put needs the value or the lease of a key that does not exist (`ignore_value`, `ignore_lease`), or a
    /// transaction has an empty operation.
    KeyNotFound = InvalidArgument, "etcdserver: key not found";
    /// `ignore_value` together with a value.
    ValueProvided = InvalidArgument, "etcdserver: value is provided";
    /// `ignore_lease` together with a lease.
    LeaseProvided = InvalidArgument, "etcdserver: lease is provided";
    /// A transaction with more operations than the limit.
    TooManyOps = InvalidArgument, "etcdserver: too many operations in txn request";
    /// One transaction changes a key twice.
    DuplicateKey = InvalidArgument, "etcdserver: duplicate key given in txn request";
    /// An unknown sort order or target.
    InvalidSortOption = InvalidArgument, "etcdserver: invalid sort option";
    /// The revision was compacted away.
    Compacted = OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    /// The revision does not exist yet.
    FutureRevision = OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    /// The quota is exceeded, and the NOSPACE alarm is active.
    NoSpace = ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    /// The lease does not exist.
    LeaseNotFound = NotFound, "etcdserver: requested lease not found";
    /// A lease with that id exists.
    LeaseExists = FailedPrecondition, "etcdserver: lease already exists";
    /// A TTL above 9,000,000,000 seconds.
    LeaseTtlTooLarge = OutOfRange, "etcdserver: too large lease TTL";
    /// A member with that id exists.
    MemberExists = FailedPrecondition, "etcdserver: member ID already exist";
    /// A member with one of the peer addresses exists.
    PeerUrlExists = FailedPrecondition, "etcdserver: Peer URLs already exists";
    /// The change would leave no quorum of started members.
    MemberNotEnoughStarted = FailedPrecondition, "etcdserver: re-configuration failed due to not enough started members";
    /// An address that cannot be parsed.
    MemberBadUrls = InvalidArgument, "etcdserver: given member URLs are invalid";
    /// There is no member with that id.
    MemberNotFound = NotFound, "etcdserver: member not found";
    /// Only a learner can be promoted.
    MemberNotLearner = FailedPrecondition, "etcdserver: can only promote a learner member";
    /// The learner has not caught up with the leader yet.
    LearnerNotReady = FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader";
    /// The cluster already has a learner.
    TooManyLearners = FailedPrecondition, "etcdserver: too many learner members in cluster";
    /// A learner does not serve this call.
    NotSupportedForLearner = Unavailable, "etcdserver: rpc not supported for learner";
    /// The request is larger than the limit.
    RequestTooLarge = InvalidArgument, "etcdserver: request is too large";
    /// Too many requests are already queued.
    TooManyRequests = ResourceExhausted, "etcdserver: too many requests";
    /// There is no leader.
    NoLeader = Unavailable, "etcdserver: no leader";
    /// The leader changed during the request. The request may still take effect.
    LeaderChanged = Unavailable, "etcdserver: leader changed";
    /// Only the leader can do this.
    NotLeader = FailedPrecondition, "etcdserver: not leader";
    /// The given member cannot become the leader.
    BadLeaderTransferee = FailedPrecondition, "etcdserver: bad leader transferee";
    /// The server is shutting down.
    Stopped = Unavailable, "etcdserver: server stopped";
    /// The request timed out. It may still take effect.
    Timeout = Unavailable, "etcdserver: request timed out";
    /// The request timed out because the leader failed.
    TimeoutLeaderFailed = Unavailable, "etcdserver: request timed out, possibly due to previous leader failure";
    /// There is no quorum.
    Unhealthy = Unavailable, "etcdserver: unhealthy cluster";
    /// A client tried to authenticate, but there are no users. On this error, etcd clients continue without
    /// credentials.
    AuthNotEnabled = FailedPrecondition, "etcdserver: authentication is not enabled";
    /// The members' states differ, or a command in the log cannot be read.
    Corrupt = DataLoss, "etcdserver: corrupt cluster";
}

/// The metadata key that marks the error of [`disk_failure_status`].
const DISK_FAILED: &str = "minipod-disk-failed";

/// The error for a request that a member has not attempted, because its disk has failed. etcd has no such error.
pub(crate) fn disk_failure_status(failure: &str) -> Status {
    let mut status = Status::unavailable(failure);
    status.metadata_mut().insert(DISK_FAILED, MetadataValue::from_static("true"));
    status
}

/// Whether a member has rejected a request because its disk has failed. Nothing was written then.
#[must_use]
pub fn is_disk_failure(status: &Status) -> bool {
    status.metadata().contains_key(DISK_FAILED)
}

impl From<EtcdError> for Status {
    fn from(refused: EtcdError) -> Status {
        Status::new(refused.code(), refused.to_string())
    }
}
