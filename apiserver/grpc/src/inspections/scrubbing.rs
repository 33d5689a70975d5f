//! The `Scrubbing` and `ScrubPeers` gRPC services. They pass a request of `minictl scrub` to the scrubber of a node's
//! agent or of an API server.

use std::{sync::Arc, time::Duration};

use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    ListScrubServersRequest, ScrubRequest, ScrubServerList, ScrubStatus, open_stream::Request as RequestKind,
    scrub_peers_client::ScrubPeersClient, scrub_peers_server::ScrubPeers, scrub_request::Daemon,
    scrubbing_server::Scrubbing, tunnel_frame::Frame,
};
use minipod_scrub::Scrubber;
use tonic::{Request, Response, Status};

use crate::daemons::{Daemons, within};

/// Timeout for a daemon's response. A scrubber responds from memory.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(15);

/// The `Scrubbing` gRPC service.
pub struct ScrubbingApi {
    /// This server's scrubber.
    pub scrubber: Arc<Scrubber>,
    /// Reaches the other scrubbers.
    pub daemons: Daemons,
}

grpc_service! {
    impl Scrubbing for ScrubbingApi {
        fn list_servers(ListScrubServersRequest) -> ScrubServerList;
        fn scrub(ScrubRequest) -> ScrubStatus;
    }
}

impl ScrubbingApi {
    async fn list_servers(&self, _: Request<ListScrubServersRequest>) -> Result<Response<ScrubServerList>, Status> {
        Ok(Response::new(ScrubServerList { addresses: self.daemons.server_names() }))
    }

    async fn scrub(&self, request: Request<ScrubRequest>) -> Result<Response<ScrubStatus>, Status> {
        within(DAEMON_TIMEOUT, self.forward(request.into_inner())).await.map(Response::new)
    }

    async fn forward(&self, request: ScrubRequest) -> Result<ScrubStatus, Status> {
        match request.daemon.clone() {
            Some(Daemon::Node(node)) => self.call_agent(&node, request).await,
            Some(Daemon::Server(name)) if name == self.daemons.own_name() => {
                Ok(self.scrubber.serve(request.action()).await)
            }
            Some(Daemon::Server(name)) => self.call_server(&name, request).await,
            None => Err(Status::invalid_argument("daemon: missing; set node or server")),
        }
    }

    async fn call_agent(&self, node: &str, request: ScrubRequest) -> Result<ScrubStatus, Status> {
        let tunnel = self.daemons.open_tunnel(node, RequestKind::Scrub(request)).await?;

        let status_in = |frame| if let Frame::ScrubStatus(status) = frame { Some(status) } else { None };
        let status = tunnel.last_response(status_in).await?;
        status.ok_or_else(|| Status::unavailable("the stream has ended without a response"))
    }

    async fn call_server(&self, name: &str, request: ScrubRequest) -> Result<ScrubStatus, Status> {
        let channel = self.daemons.connect_to_server(name).await?;
        Ok(ScrubPeersClient::new(channel).scrub(request).await?.into_inner())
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
