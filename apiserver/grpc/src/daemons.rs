//! Reaches a particular agent or API server, for the services that pass a request on to one.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::keys;
use minipod_apiserver_tunnels::{NodeCall, Tunnels, relay::Dialer, servers};
use minipod_proto::Kind;
use tonic::{Code, Status, transport::Channel};

/// The ways to the cluster's agents and API servers.
#[derive(Clone)]
pub struct Daemons {
    /// Has the addresses of the other API servers.
    pub cache: Arc<Cache>,
    /// Connects to other API servers.
    pub dialer: Dialer,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
}

impl Daemons {
    /// The address that identifies this server.
    #[must_use]
    pub fn own_name(&self) -> String {
        let own = self.tunnels.identity();
        servers::name(&own.secure, &own.relay)
    }

    /// The addresses of all API servers, including those that have stopped recently. This server comes first.
    pub(crate) fn server_names(&self) -> Vec<String> {
        let others = servers::relays_by_name(self.tunnels.identity(), &self.cache);
        std::iter::once(self.own_name()).chain(others.into_keys()).collect()
    }

    /// Connects to the peer address of another API server.
    pub(crate) async fn connect_to_server(&self, name: &str) -> Result<Channel, Status> {
        let relays = servers::relays_by_name(self.tunnels.identity(), &self.cache);
        let relay = relays.get(name).ok_or_else(|| Status::not_found(format!("no API server has address {name:?}")))?;

        self.dialer.connect(relay).await.map_err(Status::unavailable)
    }

    /// Calls a node's agent. If it is unreachable or too slow, the error is `FAILED_PRECONDITION`.
    pub(crate) async fn call_agent<C: NodeCall>(
        &self,
        node: &str,
        request: C,
        timeout: Duration,
    ) -> Result<C::Response, Status> {
        let node = keys::object_key(Kind::Node, "", node)?;
        self.tunnels.call(&node, request, timeout).await.map_err(of_other_daemon)
    }
}

/// Waits for an API server's response. If it is unreachable or too slow, the error is `FAILED_PRECONDITION`.
pub(crate) async fn within<T>(timeout: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    match tokio::time::timeout(timeout, call).await {
        Ok(response) => response.map_err(of_other_daemon),
        Err(_) => Err(Status::failed_precondition(format!("no response within {} s", timeout.as_secs()))),
    }
}

/// A client treats UNAVAILABLE as a failure of this server, and would switch to another one.
fn of_other_daemon(status: Status) -> Status {
    if status.code() == Code::Unavailable { Status::failed_precondition(status.message()) } else { status }
}
