//! The API server's HTTP client. It calls webhooks, aggregated API servers, metrics adapters and pods.
//!
//! | file | purpose |
//! |---|---|
//! | `webhooks.rs` | posts review requests to webhooks |
//! | `aggregated.rs` | forwards requests to the servers of APIServices |
//! | `adapters.rs` | reads custom and external metrics for the autoscalers |
//! | `dial.rs` | sets up TLS, sends requests and reads responses |
//! | `pod_connection.rs` | picks a Service's pod, and connects to it through a tunnel to its node |
//! | `pool.rs` | the connection pool |
#![forbid(unsafe_code)]

mod adapters;
pub mod aggregated;
pub mod dial;
mod pod_connection;
mod pool;
mod webhooks;

use std::sync::{Arc, Mutex};

use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;

pub use self::{
    dial::CallError,
    pod_connection::{PodConnection, ServicePodError},
};

/// Sends an API server's outgoing requests.
pub struct Outbound {
    registry: Arc<Registry>,
    tunnels: Arc<Tunnels>,
    pki: SharedPki,
    pool: pool::Pool,
    adapters: adapters::Adapters,
    available: Mutex<aggregated::AvailableServers>,
}

impl Outbound {
    /// Requests reach pods through `tunnels`.
    pub fn new(registry: Arc<Registry>, tunnels: Arc<Tunnels>, pki: SharedPki) -> Outbound {
        Outbound {
            registry,
            tunnels,
            pki,
            pool: pool::Pool::default(),
            adapters: adapters::Adapters::default(),
            available: Mutex::default(),
        }
    }
}
