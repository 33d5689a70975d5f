//! The agent's gRPC client for cluster images, which users load into the cluster and nodes replicate among themselves.
//! It reads blobs (layers and configs) from other nodes through the API server, and reports lost local replicas.

use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use minipod_proto::v1::image_blobs_client::ImageBlobsClient;
use minipod_proto::v1::{BlobLossReport, ReadBlobRequest};
use prost::bytes::Bytes;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use super::dialer::Dialer;
use crate::image::Digest;
use crate::image::cluster::BlobSource;

/// How long a call waits for a session, the agent's control stream to an API server. After a boot, pods start before
/// the first session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Generous, because the API server may query the node's blobs before it responds to a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// A client of the `ImageBlobs` service.
#[derive(Debug)]
pub struct BlobClient {
    node: String,
    dialer: Dialer,
    server: watch::Sender<Option<String>>,
}

impl BlobClient {
    /// Creates a client, which sends no requests until [`Self::use_server`] is called.
    #[must_use]
    pub fn new(node: String, dialer: Dialer) -> Self {
        Self { node, dialer, server: watch::Sender::new(None) }
    }

    /// Sets the API server that sent the list of cluster images. `None` means that the session has closed.
    pub fn use_server(&self, server: Option<&str>) {
        self.server.send_replace(server.map(str::to_owned));
    }

    /// Each call has its own connection, so that a blob transfer never delays the session's heartbeats.
    async fn client(&self) -> Result<ImageBlobsClient<Channel>, Status> {
        let mut servers = self.server.subscribe();
        let waited = timeout(SESSION_TIMEOUT, servers.wait_for(Option::is_some)).await;
        let server = waited.ok().and_then(|server| server.ok()?.clone());
        let server =
            server.ok_or_else(|| Status::unavailable("this node reaches no API server that passes images on"))?;
        let connected = self.dialer.connect(&server).await;
        connected.map(ImageBlobsClient::new).map_err(|error| Status::unavailable(crate::report::chain(&error)))
    }

    /// Reports that the node has lost a blob of which it should hold a replica.
    ///
    /// # Errors
    /// When the API server does not accept the report.
    pub async fn report_loss(&self) -> Result<(), Status> {
        let mut client = self.client().await?;
        let response = timeout(REPORT_TIMEOUT, client.report_loss(BlobLossReport { node: self.node.clone() })).await;
        response.map_err(|_| Status::deadline_exceeded("the API server does not respond"))?.map(drop)
    }
}

impl BlobSource for BlobClient {
    fn read(&self, digest: &Digest) -> BoxStream<'_, Result<Bytes, String>> {
        let request = ReadBlobRequest { node: self.node.clone(), digest: digest.to_string() };
        let opened = async move { Ok::<_, Status>(self.client().await?.read(request).await?.into_inner()) };
        opened.try_flatten_stream().map_ok(|chunk| chunk.data).map_err(|status| status.message().to_owned()).boxed()
    }
}
