//! Serves the socket at which device plugins register, and watches each plugin's list of devices.

use std::convert::Infallible;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures_util::FutureExt;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use minipod_proto::{names, resources};
use tokio::net::{UnixListener, UnixStream};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::api::{HEALTHY, REGISTRATION_SOCKET, RegisterRequest, SOCKET_DIR, VERSION};
use super::plugin::Plugin;
use super::{DeviceManager, Resource, headers};
use crate::kubelet_dirs::SocketPath;
use crate::report::chain;

const RETRY_AFTER: Duration = Duration::from_secs(5);
/// How long the devices of a plugin that has exited count in the node's capacity, as with the kubelet.
const CAPACITY_GRACE: Duration = Duration::from_secs(300);
/// A registration is about a hundred bytes.
const BUFFER_BYTES: usize = 4 << 10;

impl DeviceManager {
    /// Accepts plugin registrations, once the plugin directory exists. Never returns.
    pub async fn serve(self: &Arc<Self>) {
        self.kubelet_dirs.until_prepared().await;
        loop {
            let Err(error) = self.accept_plugins().await;
            tracing::warn!(%error, "device plugins cannot register");
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn accept_plugins(self: &Arc<Self>) -> io::Result<Infallible> {
        let dir = self.kubelet_dirs.on_machine(Path::new(SOCKET_DIR));
        let socket = dir.join(REGISTRATION_SOCKET);

        // Plugins register again when their own socket vanishes, or when the agent's socket is new.
        if socket.exists() {
            for entry in fs::read_dir(&dir)?.flatten().filter(|it| it.file_type().is_ok_and(|kind| kind.is_socket())) {
                // The plugin may have removed it already.
                let _ = fs::remove_file(entry.path());
            }
        }

        let listener = UnixListener::bind(SocketPath::new(&socket)?.path())?;
        loop {
            let (stream, _) = listener.accept().await?;
            tokio::spawn(Arc::clone(self).serve_connection(stream));
        }
    }

    async fn serve_connection(self: Arc<Self>, stream: UnixStream) {
        let register = tower::service_fn(move |request: Request<RegisterRequest>| {
            let manager = Arc::clone(&self);
            async move {
                let registered = manager.register(request.into_inner()).await;
                if let Err(status) = &registered {
                    tracing::warn!(error = status.message(), "a device plugin cannot register");
                }
                registered.map(Response::new)
            }
            .boxed()
        });
        let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
            let register = register.clone();
            let mut server = tonic::server::Grpc::new(ProstCodec::<(), RegisterRequest>::default());
            async move { Ok::<_, Infallible>(server.unary(register, request).await) }.boxed()
        });

        let (from_plugin, to_plugin) = stream.into_split();
        let (requests, to_server) = tokio::io::duplex(BUFFER_BYTES);
        let connection = TokioIo::new(tokio::io::join(requests, to_plugin));
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::select! {
            _ = headers::replace(from_plugin, to_server) => {}
            _ = server.serve_connection(connection, service) => {}
        }
    }

    async fn register(self: Arc<Self>, request: RegisterRequest) -> Result<(), Status> {
        check(&request).map_err(Status::invalid_argument)?;
        let name = request.resource_name;
        let socket = self.kubelet_dirs.on_machine(Path::new(SOCKET_DIR)).join(&request.endpoint);
        let plugin = Plugin::connect(&socket, self.settings.call_timeout).await;
        let plugin = Arc::new(plugin.map_err(|error| Status::unavailable(format!("{name}: {error}")))?);

        // The resource name is saved before the node offers devices, so no later agent starts a pod without them.
        self.state().resources.entry(name.clone()).or_default();
        self.save_in_background().await.map_err(|error| Status::internal(chain(&error)))?;
        let former = self.state().resources.entry(name.clone()).or_default().plugin.replace(Arc::clone(&plugin));
        if let Some(former) = former {
            former.replaced.notify_one();
            // A call that failed with the previous plugin may succeed now.
            self.mark_changed();
        }

        tracing::info!(resource = name, "a device plugin has registered");
        tokio::spawn(async move {
            tokio::select! {
                () = self.watch_devices(&name, &plugin) => {}
                () = plugin.replaced.notified() => {}
            }
        });
        Ok(())
    }

    async fn watch_devices(&self, name: &str, plugin: &Arc<Plugin>) {
        let watched = async {
            let mut lists = plugin.list_and_watch().await?;
            while let Some(list) = lists.message().await? {
                self.update(name, plugin, |resource| {
                    resource.is_online = true;
                    resource.devices = list.devices.into_iter().map(|it| (it.id, it.health == HEALTHY)).collect();
                });
            }
            Ok::<_, Status>(())
        };
        let error = watched.await.err();
        tracing::warn!(resource = name, error = error.as_ref().map(Status::message), "a device plugin has ended");
        self.update(name, plugin, |resource| resource.is_online = false);
        tokio::time::sleep(CAPACITY_GRACE).await;
        self.update(name, plugin, |resource| *resource = Resource::default());
    }

    /// Updates a resource, unless another plugin has registered it since.
    fn update(&self, name: &str, plugin: &Arc<Plugin>, change: impl FnOnce(&mut Resource)) {
        let mut state = self.state();
        let Some(resource) = state.resources.get_mut(name) else { return };
        if resource.plugin.as_ref().is_some_and(|current| Arc::ptr_eq(current, plugin)) {
            let before = resource.clone();
            change(resource);
            // Some plugins resend their list constantly, which must not reset the back-off of pods.
            if resource.is_online != before.is_online || resource.devices != before.devices {
                self.mark_changed();
            }
        }
    }
}

fn check(request: &RegisterRequest) -> Result<(), String> {
    let RegisterRequest { version, endpoint, resource_name } = request;
    if version != VERSION {
        return Err(format!("version {version:?}: want {VERSION}"));
    }
    if !resources::is_extended(resource_name) || names::qualified_name(resource_name).is_err() {
        return Err(format!("resource_name {resource_name:?}: want an extended resource, such as example.com/gpu"));
    }
    if endpoint.contains('/') || ["", ".", "..", REGISTRATION_SOCKET].contains(&endpoint.as_str()) {
        return Err(format!("endpoint {endpoint:?}: want the name of the plugin's socket in {SOCKET_DIR}"));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_registration_reports_the_field() {
        for (version, endpoint, resource, field) in [
            ("v1beta1", "a.sock", "example.com/a", ""),
            ("v1alpha", "a.sock", "example.com/a", "version"),
            ("v1beta1", "a.sock", "cpu", "resource_name"),
            ("v1beta1", "a.sock", "kubernetes.io/a", "resource_name"),
            ("v1beta1", "a.sock", "example.com/a,b", "resource_name"),
            ("v1beta1", "../a.sock", "example.com/a", "endpoint"),
            ("v1beta1", "kubelet.sock", "example.com/a", "endpoint"),
        ] {
            let request =
                RegisterRequest { version: version.into(), endpoint: endpoint.into(), resource_name: resource.into() };
            assert_eq!(check(&request).err().unwrap_or_default().split(' ').next(), Some(field), "{request:?}");
        }
    }
}
