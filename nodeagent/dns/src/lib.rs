//! The DNS server of a node. It answers for Services from its memory, and passes all other questions to the machine's
//! nameservers.
//!
//! It is a process of its own, so it answers while the agent or the API server is away. The agent keeps the Services in
//! a file, and replaces that file as a whole.
#![forbid(unsafe_code)]

mod forward;
mod server;
mod zone;

pub use server::{Server, Settings};

/// The domain below which the names of the cluster are.
pub const CLUSTER_DOMAIN: &str = "cluster.local";
