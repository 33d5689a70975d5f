//! A fake device plugin that can fail, hang or exit at each call.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use minipod_nodeagent::devices::api::*;
use minipod_nodeagent::devices::plugin::channel;
use prost::Message;
use tokio::net::UnixListener;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::WatchStream;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::support::Node;

pub const RESOURCE: &str = "example.com/thing";
const REGISTER: &str = "/v1beta1.Registration/Register";
const SOCKET: &str = "thing.sock";

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    Fail,
    Hang,
    /// The plugin exits, and stays down until [`Plugin::start`].
    End,
}

pub struct Plugin {
    dir: PathBuf,
    options: Options,
    answer: fn(&[String]) -> ContainerResponse,
    devices: watch::Sender<DeviceList>,
    /// The injected faults, by gRPC method.
    faults: Mutex<BTreeMap<String, Fault>>,
    calls: Mutex<Vec<String>>,
    end: Notify,
}

impl Plugin {
    /// A plugin with the devices a, b and c, which prefers the last ones. `wants_all_calls` enables the optional
    /// `PreStartContainer` and `GetPreferredAllocation` calls. Call this before the agent starts.
    pub fn new(node: &Node, wants_all_calls: bool, answer: fn(&[String]) -> ContainerResponse) -> Arc<Self> {
        let dir = node.data_dir().join("var/lib/kubelet/device-plugins");
        std::fs::create_dir_all(&dir).expect("a directory");
        let options =
            Options { pre_start_required: wants_all_calls, get_preferred_allocation_available: wants_all_calls };
        let plugin = Self {
            dir,
            options,
            answer,
            devices: watch::Sender::default(),
            faults: Mutex::default(),
            calls: Mutex::default(),
            end: Notify::new(),
        };
        plugin.set_healthy("abc");
        Arc::new(plugin)
    }

    pub fn set_healthy(&self, ids: &str) {
        let device = |id: &str| Device { id: id.into(), health: if ids.contains(id) { HEALTHY } else { "Bad" }.into() };
        self.devices.send_replace(DeviceList { devices: ["a", "b", "c"].map(device).into() });
    }

    pub fn set_fault(&self, method: &str, fault: Option<Fault>) {
        *self.faults.lock().expect("lock") = fault.map(|fault| (method.to_owned(), fault)).into_iter().collect();
    }

    pub fn calls(&self, method: &str) -> usize {
        self.calls.lock().expect("lock").iter().filter(|call| *call == method).count()
    }

    pub fn stop(&self) {
        self.end.notify_waiters();
    }

    /// Starts the plugin, stopping any previous instance. Like real plugins, this one restarts when its socket vanishes
    /// or it cannot register.
    pub fn start(self: &Arc<Self>) {
        self.stop();
        let plugin = Arc::clone(self);
        tokio::spawn(async move {
            loop {
                let _ = std::fs::remove_file(plugin.dir.join(SOCKET));
                let listener = UnixListener::bind(plugin.dir.join(SOCKET)).expect("a socket");
                tokio::select! {
                    biased;
                    () = plugin.end.notified() => return,
                    () = plugin.serve(listener) => {}
                    () = plugin.stay_registered() => {}
                }
            }
        });
    }

    async fn stay_registered(&self) {
        let is_registered = self.register().await.is_some();
        loop {
            tokio::time::sleep(Duration::from_millis(20)).await;
            if !is_registered || !self.dir.join(SOCKET).exists() {
                return;
            }
        }
    }

    async fn register(&self) -> Option<Response<()>> {
        let mut client = tonic::client::Grpc::new(channel(self.dir.join(REGISTRATION_SOCKET)).await.ok()?);
        client.ready().await.ok()?;
        let request =
            RegisterRequest { version: VERSION.into(), endpoint: SOCKET.into(), resource_name: RESOURCE.into() };
        client.unary(Request::new(request), REGISTER.parse().ok()?, ProstCodec::default()).await.ok()
    }

    async fn serve(self: &Arc<Self>, listener: UnixListener) {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let plugin = Arc::clone(self);
            let respond = move |request| Arc::clone(&plugin).respond(request).map(Ok::<_, Infallible>).boxed();
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            connections.spawn(server.serve_connection(TokioIo::new(stream), hyper::service::service_fn(respond)));
        }
    }

    async fn respond(self: Arc<Self>, request: http::Request<Incoming>) -> http::Response<Body> {
        let method = request.uri().path().trim_start_matches("/v1beta1.DevicePlugin/").to_owned();
        self.calls.lock().expect("lock").push(method.clone());
        let fault = self.faults.lock().expect("lock").get(&method).copied();
        match fault {
            None => {}
            Some(Fault::Fail) => return Status::internal("broken").into_http(),
            Some(Fault::Hang) => std::future::pending().await,
            Some(Fault::End) => {
                self.stop();
                std::future::pending().await
            }
        }

        match method.as_str() {
            "GetDevicePluginOptions" => unary(request, move |()| self.options.clone()).await,
            "GetPreferredAllocation" => unary(request, prefer_last).await,
            "PreStartContainer" => unary(request, |_: DeviceIds| ()).await,
            "Allocate" => {
                let allocate = move |asked: DevicesOfContainers| AllocateResponse {
                    containers: vec![(self.answer)(&asked.containers[0].ids)],
                };
                unary(request, allocate).await
            }
            "ListAndWatch" => {
                let lists = tower::service_fn(move |_: Request<()>| {
                    let lists = WatchStream::new(self.devices.subscribe()).map(Ok::<_, Status>);
                    std::future::ready(Ok::<_, Status>(Response::new(lists)))
                });
                Grpc::new(ProstCodec::<DeviceList, ()>::default()).server_streaming(lists, request).await
            }
            _ => Status::unimplemented(method).into_http(),
        }
    }
}

fn prefer_last(asked: PreferenceRequest) -> DevicesOfContainers {
    let Choice { available, must_include, size } = &asked.containers[0];
    let ids = must_include.iter().chain(available.iter().rev()).take(*size as usize).cloned().collect();
    DevicesOfContainers { containers: vec![DeviceIds { ids }] }
}

async fn unary<Q: Message + Default + 'static, A: Message + 'static>(
    request: http::Request<Incoming>,
    answer: impl Fn(Q) -> A,
) -> http::Response<Body> {
    let answer =
        move |asked: Request<Q>| std::future::ready(Ok::<_, Status>(Response::new(answer(asked.into_inner()))));
    Grpc::new(ProstCodec::<A, Q>::default()).unary(tower::service_fn(answer), request).await
}
