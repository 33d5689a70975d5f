//! What the client sends only for API servers of release 0.1.3.

use minipod_proto::v1::JoinRequest;

/// Without this flag, such a server refuses the dry run of a machine's token.
pub(crate) fn with_machine_tokens(request: JoinRequest) -> JoinRequest {
    JoinRequest { knows_machine_tokens: true, ..request }
}
