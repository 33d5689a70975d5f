//! The status of a gRPC call. Its HTTP status is 200 even if it fails.

use http::{HeaderMap, HeaderName};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

const UNKNOWN: u8 = 2;
const DEADLINE_EXCEEDED: u8 = 4;
const UNIMPLEMENTED: u8 = 12;
const INTERNAL: u8 = 13;
const UNAVAILABLE: u8 = 14;
const DATA_LOSS: u8 = 15;

/// The status in the trailers of a response, or in the headers of one without messages.
pub fn status_of(fields: &HeaderMap) -> Option<u8> {
    fields.get(GRPC_STATUS)?.to_str().ok()?.parse().ok()
}

/// Whether a status blames the server, and not the caller.
pub fn is_server_error(status: u8) -> bool {
    matches!(status, UNKNOWN | DEADLINE_EXCEEDED | UNIMPLEMENTED | INTERNAL | UNAVAILABLE | DATA_LOSS)
}

/// Whether these headers end a call with a server error.
pub fn has_server_error(fields: &HeaderMap) -> bool {
    status_of(fields).is_some_and(is_server_error)
}
