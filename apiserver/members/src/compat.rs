//! Recognizes datastore members of version 0.1.0, which have no status RPC.

use minipod_proto::v1::StoreMember;

/// The error shown for a member whose API server does not support the RPC.
pub const OLD_VERSION_PROBLEM: &str =
    "its API server is of version 0.1.0, which does not tell other API servers its status";

/// Whether a member has no status only because its API server is too old to report one.
#[must_use]
pub fn is_old_version(member: &StoreMember) -> bool {
    member.problem == OLD_VERSION_PROBLEM
}
