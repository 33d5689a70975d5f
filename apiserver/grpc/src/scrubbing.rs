//! The `Scrubbing` and `ScrubPeers` gRPC services. They pass a request of `minictl scrub` to the scrubber of a node's
//! agent or of an API server.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::keys;
use minipod_apiserver_tunnels::{Tunnels, relay::Dialer, servers};
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    v1::{
        ListScrubServersRequest, ScrubRequest, ScrubServerList, ScrubStatus, open_stream::Request as RequestKind,
        scrub_peers_client::ScrubPeersClient, scrub_peers_server::ScrubPeers, scrub_request::Daemon,
        scrubbing_server::Scrubbing, tunnel_frame::Frame,
    },
};
use minipod_scrub::Scrubber;
use tonic::{Code, Request, Response, Status};

/// Timeout for a daemon's response. A scrubber responds from memory.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(15);

/// The `Scrubbing` gRPC service.
pub struct ScrubbingApi {
    /// This server's scrubber.
    pub scrubber: Arc<Scrubber>,
    /// Has the addresses of the other API servers.
    pub cache: Arc<Cache>,
    /// Connects to other API servers.
    pub dialer: Dialer,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
}

grpc_service! {
    impl Scrubbing for ScrubbingApi {
        fn list_servers(ListScrubServersRequest) -> ScrubServerList;
        fn scrub(ScrubRequest) -> ScrubStatus;
    }
}

impl ScrubbingApi {
    async fn list_servers(&self, _: Request<ListScrubServersRequest>) -> Result<Response<ScrubServerList>, Status> {
        let others = servers::relays_by_name(self.tunnels.identity(), &self.cache);
        let addresses = std::iter::once(self.own_name()).chain(others.into_keys()).collect();
        Ok(Response::new(ScrubServerList { addresses }))
    }

    async fn scrub(&self, request: Request<ScrubRequest>) -> Result<Response<ScrubStatus>, Status> {
        let response = tokio::time::timeout(DAEMON_TIMEOUT, self.forward(request.into_inner())).await;
        match response {
            Ok(Ok(status)) => Ok(Response::new(status)),
            // A client treats UNAVAILABLE as a failure of this server, and would switch to another one.
            Ok(Err(error)) if error.code() == Code::Unavailable => Err(Status::failed_precondition(error.message())),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(Status::failed_precondition(format!("no response within {} s", DAEMON_TIMEOUT.as_secs()))),
        }
    }

    async fn forward(&self, request: ScrubRequest) -> Result<ScrubStatus, Status> {
        match request.daemon.clone() {
            Some(Daemon::Node(node)) => self.call_agent(&node, request).await,
            Some(Daemon::Server(name)) if name == self.own_name() => Ok(self.scrubber.serve(request.action()).await),
            Some(Daemon::Server(name)) => self.call_server(&name, request).await,
            None => Err(Status::invalid_argument("daemon: missing; set node or server")),
        }
    }

    async fn call_agent(&self, node: &str, request: ScrubRequest) -> Result<ScrubStatus, Status> {
        let node = keys::object_key(Kind::Node, "", node)?;
        let tunnel = self.tunnels.open(&node, RequestKind::Scrub(request), "").await?;

        let status_in = |frame| if let Frame::ScrubStatus(status) = frame { Some(status) } else { None };
        let status = tunnel.last_response(status_in).await?;
        status.ok_or_else(|| Status::unavailable("the stream has ended without a response"))
    }

    async fn call_server(&self, name: &str, request: ScrubRequest) -> Result<ScrubStatus, Status> {
        let relays = servers::relays_by_name(self.tunnels.identity(), &self.cache);
        let relay = relays.get(name).ok_or_else(|| Status::not_found(format!("no API server has address {name:?}")))?;

        let channel = self.dialer.connect(relay).await.map_err(Status::unavailable)?;
        Ok(ScrubPeersClient::new(channel).scrub(request).await?.into_inner())
    }

    fn own_name(&self) -> String {
        let own = self.tunnels.identity();
        servers::name(&own.secure, &own.relay)
    }
}

/// The `ScrubPeers` gRPC service.
pub struct ScrubPeersApi(pub Arc<Scrubber>);

grpc_service! {
    impl ScrubPeers for ScrubPeersApi {
        fn scrub(ScrubRequest) -> ScrubStatus;
    }
}

impl ScrubPeersApi {
    async fn scrub(&self, request: Request<ScrubRequest>) -> Result<Response<ScrubStatus>, Status> {
        Ok(Response::new(self.0.serve(request.into_inner().action()).await))
    }
}
