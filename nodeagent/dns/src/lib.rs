//! The DNS server of a node. It answers for Services from its memory, and forwards all other queries to the machine's
//! nameservers.
//!
//! The server is a separate process, so it keeps answering while the agent or the API server is down. The agent keeps
//! the Services in a file, and the server follows the changes of that file.
#![forbid(unsafe_code)]

mod forward;
mod resolver;
mod rules_file;
mod server;
mod source;
mod upstream;
mod zone;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use rules_file::{RulesReader, RulesWriter};
pub use server::{Server, Settings, Sockets};

/// The DNS domain of all names in the cluster.
pub const CLUSTER_DOMAIN: &str = "cluster.local";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
