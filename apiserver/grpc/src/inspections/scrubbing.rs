//! Passes a request of `minictl scrub` to the scrubber of a node's agent or of an API server. API servers reach each
//! other's scrubbers through the `ScrubPeers` gRPC service.

use std::{sync::Arc, time::Duration};

use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    ListScrubServersRequest, ScrubRequest, ScrubServerList, ScrubStatus, scrub_peers_client::ScrubPeersClient,
    scrub_peers_server::ScrubPeers, scrub_request::Daemon,
};
use minipod_scrub::Scrubber;
use tonic::{Request, Response, Status};

use super::InspectionsApi;
use crate::daemons::within;

/// Timeout for a daemon's response. A scrubber responds from memory.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(15);

impl InspectionsApi {
    pub(super) async fn list_scrub_servers(
        &self,
        _: Request<ListScrubServersRequest>,
    ) -> Result<Response<ScrubServerList>, Status> {
        Ok(Response::new(ScrubServerList { addresses: self.daemons.server_names() }))
    }

    pub(super) async fn scrub(&self, request: Request<ScrubRequest>) -> Result<Response<ScrubStatus>, Status> {
        let request = request.into_inner();
        let status = match request.daemon.clone() {
            Some(Daemon::Node(node)) => self.daemons.call_agent(&node, request, DAEMON_TIMEOUT).await,
            Some(Daemon::Server(name)) => within(DAEMON_TIMEOUT, self.scrub_server(&name, request)).await,
            None => Err(Status::invalid_argument("daemon: missing; set node or server")),
        };
        status.map(Response::new)
    }

    async fn scrub_server(&self, name: &str, request: ScrubRequest) -> Result<ScrubStatus, Status> {
        if name == self.daemons.own_name() {
            return Ok(self.scrubber.serve(request.action()).await);
        }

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
