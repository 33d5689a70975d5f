//! The API server's HTTP client. It calls webhooks, the servers of APIServices, metrics adapters and pods.
//!
//! | file | what it does |
//! |---|---|
//! | `webhooks.rs` | posts the reviews of the write chain |
//! | `aggregated.rs` | passes requests on to the servers of APIServices |
//! | `adapters.rs` | reads custom and external metrics for the autoscalers |
//! | `dial.rs` | begins TLS, sends requests and reads answers |
//! | `pod_connection.rs` | finds a pod of a Service, and connects to a pod through the tunnel of its node |
//! | `pool.rs` | keeps the connections between two requests |
#![forbid(unsafe_code)]

mod adapters;
pub mod aggregated;
pub mod dial;
mod pod_connection;
mod pool;
mod webhooks;

use std::sync::{Arc, Mutex};

use minipod_apiserver_pki::PkiSlot;
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;

pub use self::{
    dial::CallError,
    pod_connection::{PodConnection, ServicePodError},
};

/// Makes the calls of one API server.
pub struct Outbound {
    registry: Arc<Registry>,
    tunnels: Arc<Tunnels>,
    pki: PkiSlot,
    pool: pool::Pool,
    adapters: adapters::Adapters,
    available: Mutex<aggregated::AvailableServers>,
}

impl Outbound {
    /// Requests reach pods through `tunnels`.
    pub fn new(registry: Arc<Registry>, tunnels: Arc<Tunnels>, pki: PkiSlot) -> Outbound {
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
