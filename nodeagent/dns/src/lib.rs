//! The node-local DNS server. It resolves Service names from memory, and forwards all other queries to the host's
//! nameservers.
//!
//! The server is a separate process, so it keeps working while the node agent or the API server is down. The agent
//! writes the Services to a file, and the server picks up changes from there.
//!
//! | module | purpose |
//! |---|---|
//! | `server` | receives queries over UDP and TCP |
//! | `resolver` | resolves a query in the cluster zone or upstream |
//! | `zone` | the records for Services and pods |
//! | `short_names` | the Services that a Compose pod means by a short name |
//! | `clients` | the files that say which Compose pod has an address |
//! | `source` | keeps the zone in sync with the Services file |
//! | `rules_file` | reads and writes that file |
//! | `forward` | forwards queries upstream, and caches the responses |
//! | `upstream` | tracks which upstream nameservers are unresponsive |
//! | `probe` | lets the agent check that the server responds |
#![forbid(unsafe_code)]

mod clients;
mod forward;
mod probe;
mod resolver;
mod rules_file;
mod server;
mod short_names;
mod source;
mod upstream;
mod zone;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use clients::{ClientDirectory, is_compose_pod};
pub use probe::probe;
pub use resolver::Nameservers;
pub use rules_file::{RulesReader, RulesWriter, split_message};
pub use server::{Server, Settings, Sockets};
pub use zone::TTL_S;

/// The DNS domain of all names in the cluster.
pub const CLUSTER_DOMAIN: &str = "cluster.local";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
