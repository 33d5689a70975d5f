//! Serves user requests for logs, exec, attach, file copies, ports, images and more. The API server forwards a request
//! on the *session*, the agent's long-lived stream. The agent then opens a *tunnel*, which is a separate connection to
//! that API server, and serves the request there. The messages on a tunnel are called frames.

mod copy;
mod exec;
mod exec_user;
mod fill;
mod guard;
mod image_queries;
mod image_work;
mod images;
mod inspect;
mod limits;
mod logs;
mod machine;
mod orphans;
mod pages;
mod ports;
mod tunnel;
mod usage;
mod volume_transfer;
mod volume_work;
mod worker_requests;

use std::sync::Arc;
use std::time::Duration;

use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::open_stream::Request;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{ClaimRemoveRequest, OpenStream, Timeline, TunnelEnd};
use minipod_proto::volume_data::split_copy_id;
use tonic::{Code, Status};

use crate::api::cluster::Membership;
use crate::api::dialer::Dialer;
use crate::manifest::{Uid, any_container};
use crate::pages::KubeletPages;
use crate::pod::host::PodHost;
use crate::pod::shim::Shim;
use crate::pod::state::PodState;
use crate::volume_data::ClaimData;
use crate::volumes::claims;
use limits::{Kind, tenant_of};
use tunnel::{Tunnel, blocking};
use worker_requests::while_open;

pub use limits::StreamLimits;

/// The timeout for opening a tunnel. It matches the API server's, because with a shorter one a request could fail while
/// its user is still waiting.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a slow client may take to read a tunnel's last frames.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(300);
/// The same timeout for a user who already has too many tunnels waiting to close.
const SHORT_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The agent components that user requests need.
#[derive(Debug)]
pub struct Streams {
    /// Limits the number of requests that are served at the same time.
    pub limits: StreamLimits,
    /// The components shared with the tasks that run the pods.
    pub host: Arc<PodHost>,
    /// Connects to API servers.
    pub dialer: Dialer,
    /// The cluster that the node's pods belong to.
    pub cluster: Arc<Membership>,
    /// Renders the kubelet-compatible endpoints.
    pub pages: Arc<KubeletPages>,
    /// Moves, backs up and restores PersistentVolumeClaim data.
    pub volume_data: Arc<ClaimData>,
}

/// A container of a pod on this node.
struct FoundContainer {
    uid: Uid,
    pod: PodState,
    name: String,
}

/// A running container instance. `shim` connects to its parent process, the pod supervisor.
struct RunningContainer {
    shim: Shim,
    name: String,
    attempt: u32,
}

/// The name of a request that counts as activity, and so wakes an idle pod.
fn activity_name(request: &Request) -> Option<&'static str> {
    match request {
        Request::Exec(_) => Some("exec"),
        Request::Attach(_) => Some("attach"),
        Request::Copy(_) => Some("cp"),
        Request::Port(_) => Some("port-forward"),
        _ => None,
    }
}

impl Streams {
    /// Serves a request in a separate task, so that the session does not wait for it. `server` is the API server that
    /// has sent the request.
    pub fn open(self: &Arc<Self>, server: &str, open: OpenStream) {
        let streams = self.clone();
        let server = server.to_owned();
        tokio::spawn(async move {
            let id = open.stream_id.clone();
            match streams.serve(&server, open).await {
                Ok(()) => {}
                // The user has cancelled the request. This is the usual way to stop following a log, so it needs no
                // warning.
                Err(status) if status.code() == Code::Cancelled => tracing::debug!(stream = id, "a user has gone"),
                Err(status) => tracing::warn!(stream = id, error = status.message(), "a tunnel broke"),
            }
        });
    }

    async fn serve(&self, server: &str, open: OpenStream) -> Result<(), Status> {
        let dial = tokio::time::timeout(OPEN_TIMEOUT, Tunnel::dial(&self.dialer, server, open.stream_id)).await;
        let mut tunnel = dial.map_err(|_| Status::deadline_exceeded("the API server did not take the tunnel"))??;
        let tenant = tenant_of(&open.party);
        let outcome = match self.limits.take(Kind::of(open.request.as_ref()), tenant) {
            Ok(_permit) => self.handle(&mut tunnel, &open.pod_uid, open.request).await,
            Err(busy) => Err(busy),
        };
        let end = match &outcome {
            Ok(()) => TunnelEnd::default(),
            Err(status) => TunnelEnd {
                code: status.code() as i32,
                message: status.message().to_owned(),
                details: status.details().to_vec().into(),
            },
        };

        let permit = self.limits.take(Kind::Closing, tenant);
        let close_timeout = if permit.is_ok() { CLOSE_TIMEOUT } else { SHORT_CLOSE_TIMEOUT };
        let closed = tokio::time::timeout(close_timeout, tunnel.close(end)).await;
        closed.map_err(|_| Status::deadline_exceeded("its user does not read the last frames"))??;

        // `Cancelled` means that the user has disconnected, and the caller logs it. Any other error was already sent to
        // the user in the last frame.
        outcome.or_else(|status| if status.code() == Code::Cancelled { Err(status) } else { Ok(()) })
    }

    /// Handles a request. `uid` is the pod's uid, if the request is about a pod.
    async fn handle(&self, tunnel: &mut Tunnel, uid: &str, request: Option<Request>) -> Result<(), Status> {
        let PodHost { paths, states, images, security, network, sleep, .. } = &*self.host;
        guard::check(&self.cluster, &self.host.node.name, request.as_ref())?;

        let _awake =
            request.as_ref().and_then(activity_name).map(|request_kind| sleep.wake_for_request(uid, request_kind));
        match request {
            Some(Request::Logs(request)) => {
                let container = self.find(uid, &request.container).await?;
                logs::send(tunnel, (paths, states), &container, &request).await
            }
            Some(Request::Exec(start)) => {
                let container = self.running(uid, &start.container).await?;
                let (_, state) = self.find_pod(uid).await?;
                exec::exec(tunnel, &container, state.pod, &start).await
            }
            Some(Request::Attach(start)) => {
                let container = self.running(uid, &start.container).await?;
                exec::attach(tunnel, &container, &start).await
            }
            Some(Request::Copy(start)) if start.upload && !start.volume.is_empty() => {
                let (uid, state) = self.find_pod(uid).await?;
                fill::upload(tunnel, &self.host, (&uid, &state.pod), &start.volume).await
            }
            Some(Request::Copy(start)) => {
                let container = self.running(uid, &start.container).await?;
                let users = Uid::parse(uid).and_then(|uid| security.users_of(&uid));
                copy::copy(tunnel, &container, users, start).await
            }
            Some(Request::Port(start)) => {
                let (_, pod) = self.find_pod(uid).await?;
                ports::forward(tunnel, &pod, &start).await
            }
            Some(Request::Timeline(_)) => {
                let stages = self.find_pod(uid).await?.1.stages.to_api();
                tunnel.send(Frame::Timeline(Timeline { stages, ..Timeline::default() })).await
            }
            Some(Request::ConfirmPods(request)) => while_open(tunnel, self.confirm_pods(&request.uids)).await,
            Some(Request::RestartContainer(start)) => while_open(tunnel, self.restart_container(uid, start)).await,
            Some(Request::PodUse(_)) => self.send_activity(tunnel, uid).await,
            Some(Request::ImageLoad(start)) => images::load(images, tunnel, start).await,
            Some(Request::ImageList(_)) => images::list(images, tunnel).await,
            Some(Request::ImagePrune(request)) => images::prune(images, tunnel, request).await,
            Some(Request::ImageRemove(request)) => images::remove(images, tunnel, request).await,
            Some(Request::ImageSave(request)) => images::save(images, tunnel, request).await,
            Some(Request::ImagePull(request)) => images::pull(images, tunnel, request).await,
            Some(Request::ClaimRemove(request)) => self.remove_claim(request).await,
            Some(Request::ClaimDirectories(_)) => self.list_claims(tunnel).await,
            Some(Request::SurveyVolumes(request)) => {
                orphans::survey(tunnel, &self.volume_data, &self.host.sources, request).await
            }
            Some(Request::RemoveVolumeDirectory(request)) => {
                orphans::remove(&self.volume_data, &self.host.sources, request).await
            }
            Some(Request::VolumeWork(work)) => volume_work::serve(tunnel, &self.volume_data, images, &work).await,
            Some(Request::VolumeTransfer(work)) => volume_transfer::serve(tunnel, &self.volume_data, &work).await,
            Some(Request::Inspect(_)) => inspect::send(tunnel, self.host.clone(), network.now()).await,
            Some(Request::Scrub(request)) => {
                tunnel.send(Frame::ScrubStatus(self.host.scrubber.serve(request.action()).await)).await
            }
            Some(Request::Machine(_)) => machine::serve(tunnel).await,
            Some(Request::Measure(request)) => usage::send(tunnel, &self.host, &request).await,
            Some(Request::Page(request)) => pages::send(tunnel, &self.pages, &request).await,
            Some(Request::Accept(_)) => self.accept_cluster(),
            Some(Request::GatewayQuestion(query)) => pages::query_gateway(tunnel, paths.clone(), query).await,
            Some(Request::ImageWork(work)) => image_work::serve(images, tunnel, &work).await,
            Some(Request::RetainedLogs(query)) => logs::send_retained(tunnel, self.host.clone(), query).await,
            None => {
                Err(Status::unimplemented("this agent does not know the request: is it older than the API server?"))
            }
        }
    }

    /// Lets this node follow the datastore of the API server that it is connected to.
    fn accept_cluster(&self) -> Result<(), Status> {
        let already_member =
            || Status::failed_precondition(format!("node {} belongs to this cluster already", self.host.node.name));
        self.cluster.accept().then_some(()).ok_or_else(already_member)
    }

    async fn send_activity(&self, tunnel: &mut Tunnel, uid: &str) -> Result<(), Status> {
        let sleep = Arc::clone(&self.host.sleep);
        let uid = uid.to_owned();
        let found = blocking(move || sleep.activity_of(&uid)).await?;
        let found = found.map_err(|error| Status::internal(format!("read the clients of the pod: {error}")))?;
        tunnel.send(Frame::PodUse(found)).await
    }

    async fn list_claims(&self, tunnel: &mut Tunnel) -> Result<(), Status> {
        let dir = self.host.paths.claims();
        let listed = blocking(move || claims::list(&dir)).await?;
        let directories = listed.map_err(|error| Status::internal(crate::report::chain(&error)))?;
        tunnel.send(Frame::ClaimDirectories(directories)).await
    }

    async fn remove_claim(&self, request: ClaimRemoveRequest) -> Result<(), Status> {
        orphans::refuse_if_unreadable(&self.host.sources, split_copy_id(&request.uid).0)?;

        let volume_data = Arc::clone(&self.volume_data);
        blocking(move || volume_data.remove_deleted(&request)).await?
    }

    /// The pod's uid and its state. Waits until the agent knows the state.
    async fn find_pod(&self, uid: &str) -> Result<(Uid, PodState), Status> {
        let not_found = || ErrorReason::PodNotOnNode.attach(Status::not_found("the pod is not on its node (any more)"));
        let uid = Uid::parse(uid).ok_or_else(not_found)?;
        let pod = self.host.states.get_when_known(&uid).await.ok_or_else(not_found)?;
        if !pod.is_known {
            return Err(Status::unavailable(
                "the node's agent has just started, and the pod's supervisor does not answer it",
            ));
        }
        Ok((uid, pod))
    }

    /// Finds a pod's container or injected sidecar (`helper`). If `name` is empty, the pod must have exactly one app
    /// container, and the function returns that container.
    async fn find(&self, uid: &str, name: &str) -> Result<FoundContainer, Status> {
        let (uid, pod) = self.find_pod(uid).await?;
        if !name.is_empty() {
            let known = pod.pod.spec().helper(name).is_some() || any_container(&pod.pod, name).is_some();
            let unknown = || Status::invalid_argument(format!("the pod has no container {name:?}"));
            return if known { Ok(FoundContainer { uid, pod, name: name.to_owned() }) } else { Err(unknown()) };
        }

        let apps: Vec<String> =
            pod.pod.spec.iter().flat_map(|spec| &spec.containers).map(|container| container.name.clone()).collect();
        match apps.as_slice() {
            [only] => Ok(FoundContainer { uid, pod, name: only.clone() }),
            several => Err(Status::invalid_argument(format!("name one of the containers: {}", several.join(", ")))),
        }
    }

    /// Like [`Self::find`], for a container that must be running.
    async fn running(&self, uid: &str, name: &str) -> Result<RunningContainer, Status> {
        let FoundContainer { pod, name, .. } = self.find(uid, name).await?;
        let run_name = pod.run_name(&name, |run| run.running).to_owned();
        let run = pod.runs.get(&run_name).filter(|run| run.running);
        let not_running = || {
            ErrorReason::NotRunning.attach(Status::failed_precondition(format!("container {name:?} is not running")))
        };
        let attempt = run.ok_or_else(not_running)?.attempt;
        let shim = pod.shim.clone().ok_or_else(not_running)?;
        Ok(RunningContainer { shim, name: run_name, attempt })
    }
}
