//! Pure functions on the heads of requests and responses. The fuzz target `gateway_headers` includes this directory, so
//! it uses nothing else from the crate.

pub mod cookies;
pub mod cors;
pub mod edits;
pub mod forwarded;
pub mod framing;
pub mod grpc;
pub mod hashes;
pub mod hops;
pub mod local_reply;
pub mod malformed;
pub mod proxy_protocol;
pub mod target;
pub mod variables;
