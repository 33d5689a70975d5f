//! gRPC client for one CSI driver's node service. Each call has a timeout, and errors include the RPC name.

use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_proto::v1::NodeDriver;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::socket;
use super::v1::node_client::NodeClient;
use super::v1::{Capability, Empty, ExpandRequest, PublishRequest, StageRequest, UndoRequest};
use crate::MountError;

/// The timeout that Kubernetes uses, and that drivers expect. A driver may keep working after it expires.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone)]
pub(crate) struct Driver {
    pub name: String,
    /// The socket's host path. Each call has its own connection, so a driver may restart at any time.
    pub socket: PathBuf,
}

impl Driver {
    pub(crate) async fn node_info(&self) -> Result<NodeDriver, MountError> {
        let info = self.await_response("NodeGetInfo", self.client().node_get_info(timed(Empty {}))).await?;
        let topology = info.topology.unwrap_or_default().labels;
        Ok(NodeDriver { name: self.name.clone(), node_id: info.node_id, topology, max_volumes: info.max_volumes })
    }

    pub(crate) async fn capabilities(&self) -> Result<Vec<Capability>, MountError> {
        let all =
            self.await_response("NodeGetCapabilities", self.client().node_get_capabilities(timed(Empty {}))).await?;
        Ok(all.entries.iter().filter_map(|entry| Some(entry.rpc?.capability())).collect())
    }

    pub(crate) async fn stage(&self, request: StageRequest) -> Result<(), MountError> {
        self.await_response("NodeStageVolume", self.client().node_stage_volume(timed(request))).await.map(drop)
    }

    pub(crate) async fn publish(&self, request: PublishRequest) -> Result<(), MountError> {
        self.await_response("NodePublishVolume", self.client().node_publish_volume(timed(request))).await.map(drop)
    }

    pub(crate) async fn expand(&self, request: ExpandRequest) -> Result<(), MountError> {
        self.await_response("NodeExpandVolume", self.client().node_expand_volume(timed(request))).await.map(drop)
    }

    pub(crate) async fn unpublish(&self, handle: &str, target: &Path) -> Result<(), MountError> {
        ignore_not_found(
            self.await_response("NodeUnpublishVolume", self.client().node_unpublish_volume(undo(handle, target))).await,
        )
    }

    pub(crate) async fn unstage(&self, handle: &str, staging: &Path) -> Result<(), MountError> {
        ignore_not_found(
            self.await_response("NodeUnstageVolume", self.client().node_unstage_volume(undo(handle, staging))).await,
        )
    }

    fn client(&self) -> NodeClient<Channel> {
        NodeClient::new(socket::channel(&self.socket))
    }

    async fn await_response<T>(
        &self,
        call: &'static str,
        pending: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, MountError> {
        let late = |_| Err(Status::deadline_exceeded(format!("no response within {} s", CALL_TIMEOUT.as_secs())));
        let response = tokio::time::timeout(CALL_TIMEOUT, pending).await.unwrap_or_else(late);
        response.map(Response::into_inner).map_err(|status| MountError::Driver {
            driver: self.name.clone(),
            call,
            // Only transport errors have a `source()`.
            code: if std::error::Error::source(&status).is_some() { Code::Unavailable } else { status.code() },
            message: status.message().to_owned(),
        })
    }
}

/// Sets the request's gRPC deadline.
fn timed<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(CALL_TIMEOUT);
    request
}

fn undo(handle: &str, path: &Path) -> Request<UndoRequest> {
    timed(UndoRequest { handle: handle.to_owned(), path: path.display().to_string() })
}

/// Treats `NotFound` as success. A driver returns it for an invalid volume handle, or for an inline volume that it
/// deleted in an earlier attempt. The caller still checks that nothing is mounted.
fn ignore_not_found(response: Result<Empty, MountError>) -> Result<(), MountError> {
    match response {
        Ok(_) | Err(MountError::Driver { code: Code::NotFound, .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
