//! The gRPC client for one device plugin.

use std::path::{Path, PathBuf};
use std::time::Duration;

use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::api::{
    AllocateResponse, Choice, ContainerResponse, DeviceIds, DeviceList, DevicesOfContainers, Options, PreferenceRequest,
};
use crate::kubelet_dirs::SocketPath;

/// The connection retry interval for a plugin that registers before it listens.
const CONNECT_EVERY: Duration = Duration::from_millis(100);

/// A call has failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The plugin returned an error, or the connection closed.
    #[error("{0} of the device plugin failed: {1:?}")]
    Failed(&'static str, String),
    /// The plugin did not respond in time.
    #[error("the device plugin has not responded to {0} within {1:?}")]
    Timeout(&'static str, Duration),
}

/// A plugin that has registered.
#[derive(Debug)]
pub(super) struct Plugin {
    channel: Channel,
    timeout: Duration,
    allocation_lock: Mutex<()>,
    pub(super) options: Options,
    /// Notified when another plugin has registered the same resource.
    pub(super) replaced: Notify,
}

impl Plugin {
    /// Connects and fetches the plugin's options. `timeout` applies to each call.
    pub(super) async fn connect(socket: &Path, timeout: Duration) -> Result<Self, CallError> {
        let connected = within("a connection", timeout, async {
            loop {
                match channel(socket.to_owned()).await {
                    Ok(channel) => return Ok(channel),
                    Err(_) => tokio::time::sleep(CONNECT_EVERY).await,
                }
            }
        });
        let channel = connected.await?;
        let mut plugin = Self {
            channel,
            timeout,
            allocation_lock: Mutex::new(()),
            options: Options::default(),
            replaced: Notify::new(),
        };
        plugin.options = plugin.call("GetDevicePluginOptions", ()).await?;
        Ok(plugin)
    }

    /// Waits for other allocations to finish. Plugins rely on the kubelet serializing them.
    pub(super) async fn lock_allocations(&self) -> Result<MutexGuard<'_, ()>, CallError> {
        within("earlier calls", self.timeout, async { Ok(self.allocation_lock.lock().await) }).await
    }

    /// This call has no timeout, because a plugin may not respond until it has found a device.
    pub(super) async fn list_and_watch(&self) -> Result<Streaming<DeviceList>, Status> {
        let mut client = self.client().await?;
        let response = client.server_streaming(Request::new(()), path("ListAndWatch")?, ProstCodec::default()).await?;
        Ok(response.into_inner())
    }

    pub(super) async fn preferred(&self, choice: Choice) -> Result<Vec<String>, CallError> {
        let request = PreferenceRequest { containers: vec![choice] };
        let response: DevicesOfContainers = self.call("GetPreferredAllocation", request).await?;
        Ok(response.containers.into_iter().next().unwrap_or_default().ids)
    }

    pub(super) async fn allocate(&self, ids: Vec<String>) -> Result<ContainerResponse, CallError> {
        let request = DevicesOfContainers { containers: vec![DeviceIds { ids }] };
        let response: AllocateResponse = self.call("Allocate", request).await?;
        let empty = || CallError::Failed("Allocate", "the response has no container".to_owned());
        response.containers.into_iter().next().ok_or_else(empty)
    }

    pub(super) async fn pre_start(&self, ids: Vec<String>) -> Result<(), CallError> {
        self.call("PreStartContainer", DeviceIds { ids }).await
    }

    async fn client(&self) -> Result<Grpc<Channel>, Status> {
        let mut client = Grpc::new(self.channel.clone());
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(client)
    }

    async fn call<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: Q,
    ) -> Result<A, CallError> {
        let call = async {
            let mut client = self.client().await?;
            Ok(client.unary(Request::new(request), path(method)?, ProstCodec::default()).await?.into_inner())
        };
        within(method, self.timeout, call).await
    }
}

/// Connects to a gRPC server at a unix socket.
///
/// # Errors
/// When nothing listens there.
pub async fn channel(socket: PathBuf) -> Result<Channel, tonic::transport::Error> {
    let connector = tower::service_fn(move |_| {
        let socket = SocketPath::new(&socket);
        async move { UnixStream::connect(socket?.path()).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://localhost").connect_with_connector(connector).await
}

fn path(method: &str) -> Result<PathAndQuery, Status> {
    format!("/v1beta1.DevicePlugin/{method}").parse().map_err(|_| Status::internal("not the name of a method"))
}

async fn within<T>(
    what: &'static str,
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, CallError> {
    match tokio::time::timeout(timeout, call).await {
        Ok(response) => response.map_err(|status| CallError::Failed(what, status.message().to_owned())),
        Err(_) => Err(CallError::Timeout(what, timeout)),
    }
}
