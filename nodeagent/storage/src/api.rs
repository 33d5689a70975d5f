//! Client for the API server's `NodeVolumes` gRPC service. It shares the connection of the node agent's session, its
//! long-lived stream to an API server.

use std::time::Duration;

use minipod_proto::v1::node_volumes_client::NodeVolumesClient;
use minipod_proto::v1::{
    DescribeVolumeRequest, ExpansionReport, NodeVolumesAnswer, NodeVolumesReport, PodVolumeName, VolumeDescription,
};
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::MountError;

const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the API server waits for an attachment.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Api {
    pub node: String,
    pub session: watch::Receiver<Option<Channel>>,
}

impl Api {
    pub(crate) async fn describe(&self, volume: PodVolumeName) -> Result<VolumeDescription, MountError> {
        let request = DescribeVolumeRequest { node: self.node.clone(), volume: Some(volume), await_attachment: false };
        await_response(self.client().await?.describe(request)).await
    }

    pub(crate) async fn describe_attached(&self, volume: PodVolumeName) -> Result<VolumeDescription, MountError> {
        let request = DescribeVolumeRequest { node: self.node.clone(), volume: Some(volume), await_attachment: true };
        await_response(self.client().await?.describe(request)).await
    }

    pub(crate) async fn report(&self, report: NodeVolumesReport) -> Result<NodeVolumesAnswer, MountError> {
        await_response(self.client().await?.report(report)).await
    }

    pub(crate) async fn report_expansion(&self, report: ExpansionReport) -> Result<(), MountError> {
        await_response(self.client().await?.report_expansion(report)).await.map(drop)
    }

    async fn client(&self) -> Result<NodeVolumesClient<Channel>, MountError> {
        let mut session = self.session.clone();
        let connected = async { session.wait_for(Option::is_some).await.ok()?.clone() };
        let channel = tokio::time::timeout(SESSION_TIMEOUT, connected).await.ok().flatten();
        channel.map(NodeVolumesClient::new).ok_or_else(no_server)
    }
}

async fn await_response<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, MountError> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await.map_err(|_| no_server())? {
        Ok(response) => Ok(response.into_inner()),
        Err(status) => Err(MountError::Api(status.message().to_owned())),
    }
}

fn no_server() -> MountError {
    MountError::Api("no API server responds".to_owned())
}
