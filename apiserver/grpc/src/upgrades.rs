//! The `Upgrades` and `UpgradePeers` gRPC services. They pass a request of `minictl upgrade` to a node's agent or to an
//! API server, which performs it on its own machine.

use std::time::Duration;

use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    ListUpgradeServersRequest, MachineRequest, MachineStatus, UpgradeServerList,
    machine_request::{Action, Daemon},
    upgrade_peers_client::UpgradePeersClient,
    upgrade_peers_server::UpgradePeers,
    upgrades_server::Upgrades,
};
use tonic::{Request, Response, Status};

use crate::daemons::{Daemons, within};

/// Timeout for a status, which a daemon reads from a few small files.
const STATUS_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for the other requests. A small machine may unpack a release onto an SD card.
const ACTION_TIMEOUT: Duration = Duration::from_secs(300);

/// The `Upgrades` gRPC service.
pub struct UpgradesApi(pub Daemons);

grpc_service! {
    impl Upgrades for UpgradesApi {
        fn list_servers(ListUpgradeServersRequest) -> UpgradeServerList;
        fn call(MachineRequest) -> MachineStatus;
    }
}

impl UpgradesApi {
    async fn list_servers(&self, _: Request<ListUpgradeServersRequest>) -> Result<Response<UpgradeServerList>, Status> {
        Ok(Response::new(UpgradeServerList { addresses: self.0.server_names() }))
    }

    async fn call(&self, request: Request<MachineRequest>) -> Result<Response<MachineStatus>, Status> {
        self.perform(request.into_inner()).await.map(Response::new)
    }

    /// Has the daemon that a request names perform it.
    ///
    /// # Errors
    /// When that daemon cannot be reached, or its machine refuses.
    pub async fn perform(&self, request: MachineRequest) -> Result<MachineStatus, Status> {
        let is_quick = matches!(request.action, Some(Action::Status(_) | Action::Keys(_)));
        let timeout = if is_quick { STATUS_TIMEOUT } else { ACTION_TIMEOUT };

        match request.daemon.clone() {
            Some(Daemon::Node(node)) => self.0.call_agent(&node, request, timeout).await,
            Some(Daemon::Server(name)) => within(timeout, self.call_server(&name, request)).await,
            None => Err(Status::invalid_argument("daemon: missing; set node or server")),
        }
    }

    async fn call_server(&self, name: &str, request: MachineRequest) -> Result<MachineStatus, Status> {
        if name == self.0.own_name() {
            return minipod_installation::serve(request).await;
        }

        let channel = self.0.connect_to_server(name).await?;
        Ok(UpgradePeersClient::new(channel).call(request).await?.into_inner())
    }
}

/// The `UpgradePeers` gRPC service.
pub struct UpgradePeersApi;

grpc_service! {
    impl UpgradePeers for UpgradePeersApi {
        fn call(MachineRequest) -> MachineStatus;
    }
}

impl UpgradePeersApi {
    async fn call(&self, request: Request<MachineRequest>) -> Result<Response<MachineStatus>, Status> {
        minipod_installation::serve(request.into_inner()).await.map(Response::new)
    }
}
