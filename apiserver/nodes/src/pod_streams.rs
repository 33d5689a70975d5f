//! Implements logs, exec, attach, copy and port-forward for the gRPC and Kubernetes APIs. The data flows through
//! tunnels to the nodes' agents, see `minipod_apiserver_tunnels`.

use std::sync::Arc;

use bytes::Bytes;
use minipod_apiserver_auth::permissions::Permission;
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::{
    Tenant, Tunnel, Tunnels,
    streams::{Input, OUTPUT_QUEUE_CAPACITY, Output, connect, connect_with_final_frame, pump_data},
};
use minipod_apiserver_write::{
    chain::WriteChain,
    request::{Operation, WriteRequest},
};
use minipod_decisions::closed_apps;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    error_reason::ErrorReason,
    guarded_rollouts,
    v1::{
        AttachStart, CopyFrame, CopyStart, CustomCommand, ExecFrame, ExecStart, LogChunk, LogsRequest, Pod, PortFrame,
        PortStart, exec_frame, open_stream::Request as RequestKind, tunnel_frame::Frame,
    },
};
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::last_lines;

/// The output streams that an exec or attach client requested. Admission webhooks and policies see them.
#[derive(Clone, Copy, Default)]
#[expect(missing_docs, reason = "the names are those of Kubernetes' parameters")]
pub struct Outputs {
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
}

impl Outputs {
    /// A gRPC client gets all output streams. With a TTY there is only one.
    pub fn all(tty: bool) -> Outputs {
        Outputs { stdout: true, stderr: !tty, tty }
    }
}

/// Whether an attach may finish before its container exits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Detach {
    /// Only the user detaches.
    Never,
    /// As in Kubernetes: detach when the user's stdin closes, if the container's stdin stays open.
    AfterInput,
}

/// Opens streams between users and containers. `chain` is the write pipeline, used here for admission and to read
/// objects.
pub struct PodStreams {
    chain: Arc<WriteChain>,
    tunnels: Arc<Tunnels>,
}

impl PodStreams {
    /// The requests reach the agents through `tunnels`.
    pub fn new(chain: Arc<WriteChain>, tunnels: Arc<Tunnels>) -> PodStreams {
        PodStreams { chain, tunnels }
    }

    /// Runs a command in a container.
    pub async fn open_exec(
        &self,
        user: &User,
        mut start: ExecStart,
        outputs: Outputs,
        input: impl Input<ExecFrame>,
    ) -> Result<Output<ExecFrame>, ApiError> {
        validate_exec(&start)?;

        let (pod, node, container) = self.find(&start.namespace, &start.pod, &start.container).await?;
        if start.custom.as_ref().is_some_and(|custom| !custom.user.is_empty()) {
            self.permit_other_user(user, &pod, &container)?;
        }

        start.container = container;
        Ok(connect(self.enter(user, &pod, &node, RequestKind::Exec(start), outputs).await?, input))
    }

    /// Only a user who could create this pod with another user may choose the user of a command.
    fn permit_other_user(&self, user: &User, pod: &Pod, container: &str) -> Result<(), ApiError> {
        if pod.spec().helper(container).is_some() || pod.spec().container(container).is_none() {
            let problem = "a command in an injected sidecar or an ephemeral container has the container's user";
            return Err(ApiError::invalid_field("start.custom.user", problem));
        }

        let permission = Permission { namespace: pod.namespace().to_owned(), ..Permission::new("create", "", "pods") };
        let allowed = self.chain.access.check(user, &[permission]);
        allowed.map_err(|denial| ApiError::Forbidden(format!("choose the user of a command: {}", denial.message())))
    }

    /// Connects to the input and output of a container's main process.
    pub async fn open_attach(
        &self,
        user: &User,
        mut start: AttachStart,
        outputs: Outputs,
        detach: Detach,
        input: impl Input<ExecFrame>,
    ) -> Result<Output<ExecFrame>, ApiError> {
        let (pod, node, container) = self.find(&start.namespace, &start.pod, &start.container).await?;
        start.container = container;
        let tunnel = self.enter(user, &pod, &node, RequestKind::Attach(start), outputs).await?;
        let success = ExecFrame { frame: Some(exec_frame::Frame::ExitCode(0)) };
        Ok(connect_with_final_frame(tunnel, input, (detach == Detach::AfterInput).then_some(success)))
    }

    /// Connects to a port of a pod.
    pub async fn open_port(
        &self,
        user: &User,
        start: PortStart,
        input: impl Input<PortFrame>,
    ) -> Result<Output<PortFrame>, ApiError> {
        if !(1..=u32::from(u16::MAX)).contains(&start.port) {
            let port = start.port;
            return Err(ApiError::invalid_field("start.port", format!("{port} is not between 1 and 65535")));
        }
        let (pod, node) = self.find_pod(&start.namespace, &start.pod).await?;
        Ok(connect(self.enter(user, &pod, &node, RequestKind::Port(start), Outputs::default()).await?, input))
    }

    /// Copies files into a container, or out of it.
    pub async fn open_copy(
        &self,
        user: &User,
        mut start: CopyStart,
        input: impl Input<CopyFrame>,
    ) -> Result<Output<CopyFrame>, ApiError> {
        let (pod, node, container) = if !start.volume.is_empty() {
            start.path = start.volume.clone().into_bytes().into();
            self.find_for_volume(&start).await?
        } else if start.path.is_empty() {
            return Err(ApiError::invalid_field("start.path", "empty; say which file or directory"));
        } else {
            self.find(&start.namespace, &start.pod, &start.container).await?
        };
        start.container = container;
        Ok(connect(self.enter(user, &pod, &node, RequestKind::Copy(start), Outputs::all(false)).await?, input))
    }

    /// As [`Self::find`], for an upload into a volume. The container is the first that mounts the volume, so that
    /// webhooks and policies see a copy into that container.
    async fn find_for_volume(&self, start: &CopyStart) -> Result<(Pod, String, String), ApiError> {
        if !start.upload {
            return Err(ApiError::invalid_field("start.volume", "only for uploads; copy out of a container instead"));
        }

        let (pod, node) = self.find_pod(&start.namespace, &start.pod).await?;
        let mut containers = pod.spec().containers.iter().chain(&pod.spec().init_containers);
        let user = containers.find(|container| container.volume_mounts.iter().any(|mount| mount.name == start.volume));
        let Some(container) = user.map(|container| container.name.clone()) else {
            let key = pod.key();
            let volume = start.volume.chars().take(64).collect::<String>();
            return Err(ApiError::invalid_field(
                "start.volume",
                format!("no container of pod {key} mounts {volume:?}"),
            ));
        };

        Ok((pod, node, container))
    }

    /// Reads the log of a container.
    pub async fn open_logs(&self, user: &User, mut request: LogsRequest) -> Result<Output<LogChunk>, ApiError> {
        if request.container == guarded_rollouts::LAST_LINES {
            let lines = last_lines::read(&self.chain.registry, &self.tunnels, user, &request.namespace, &request.pod);
            let chunk = LogChunk { data: Box::pin(lines).await?, missed_lines: 0 };
            let (out, receiver) = mpsc::channel(1);
            // Cannot fail: the channel has capacity for this chunk.
            let _ = out.try_send(Ok(chunk));
            return Ok(ReceiverStream::new(receiver));
        }

        let (pod, node, container) = self.find(&request.namespace, &request.pod, &request.container).await?;
        request.container = container;
        let tunnel = self.tunnels.open_for(Tenant::user(user), &node, RequestKind::Logs(request), pod.uid()).await?;
        Ok(log_chunks(tunnel))
    }

    /// Opens a tunnel for a request, if the pod has not terminated and admission allows it.
    async fn enter(
        &self,
        user: &User,
        pod: &Pod,
        node: &str,
        request: RequestKind,
        outputs: Outputs,
    ) -> Result<Tunnel, ApiError> {
        let phase = &pod.status().phase;
        if phase != "Running" && phase != "Pending" {
            return Err(ApiError::Precondition(format!("pod {} has ended: {phase}", pod.key())));
        }

        if let Some(refusal) = closed_apps::entry_refusal(pod, &*self.chain.registry.cache) {
            return Err(ApiError::Precondition(refusal));
        }
        if matches!(request, RequestKind::Exec(_) | RequestKind::Attach(_) | RequestKind::Copy(_)) {
            self.chain.check_entry(user, pod)?;
        }

        let (subresource, mut options) = for_webhooks(&request, outputs);
        options["apiVersion"] = "v1".into();
        let connect = WriteRequest::by_client(user, Operation::Connect, Kind::Pod)
            .with_subresource(Subresource::Action(subresource));
        self.chain.admit_action(&connect, &pod.key(), &options).await?;
        self.tunnels.open_for(Tenant::user(user), node, request, pod.uid()).await
    }

    /// Finds a pod, and returns it with the names of its node and of the container. `container` may be empty if the pod
    /// has only one container.
    async fn find(&self, namespace: &str, name: &str, container: &str) -> Result<(Pod, String, String), ApiError> {
        let (pod, node) = self.find_pod(namespace, name).await?;
        let container = container_of(&pod, &keys::object_key(Kind::Pod, namespace, name)?, container)?;
        Ok((pod, node, container))
    }

    /// Finds a pod and its node.
    async fn find_pod(&self, namespace: &str, name: &str) -> Result<(Pod, String), ApiError> {
        let key = keys::object_key(Kind::Pod, namespace, name)?;
        let entry = self.chain.registry.read(Kind::Pod, &key).await?;
        let pod = entry
            .and_then(|entry| Pod::try_from(entry.object.into_object()).ok())
            .ok_or(ApiError::NotFound { kind: Kind::Pod, key: key.clone() })?;
        let node = pod.node_name().map(str::to_owned);
        let node = node.ok_or_else(|| {
            ApiError::Precondition(format!("pod {key} is not bound to a node yet"))
                .with_reason(&ErrorReason::NotRunning)
        })?;
        Ok((pod, node))
    }
}

/// Forwards the log that an agent sends.
pub(crate) fn log_chunks(tunnel: Tunnel) -> Output<LogChunk> {
    let (out, receiver) = mpsc::channel(OUTPUT_QUEUE_CAPACITY);
    tokio::spawn(pump_data(tunnel, out, |frame| match frame {
        Frame::Data(data) => Some(LogChunk { data, missed_lines: 0 }),
        Frame::MissedLines(missed_lines) => Some(LogChunk { data: Bytes::new(), missed_lines }),
        _ => None,
    }));
    ReceiverStream::new(receiver)
}

fn command_of(start: &ExecStart) -> &[String] {
    start.custom.as_ref().map_or(&start.command, |custom| &custom.command)
}

fn validate_exec(start: &ExecStart) -> Result<(), ApiError> {
    if command_of(start).is_empty() {
        return Err(ApiError::invalid_field("start.command", "empty; say what to run"));
    }
    let Some(CustomCommand { env, working_dir, .. }) = &start.custom else { return Ok(()) };

    if !start.command.is_empty() {
        return Err(ApiError::invalid_field("start.command", "want it empty, because start.custom has the command"));
    }
    if env.iter().any(|pair| pair.split_once('=').is_none_or(|(name, _)| name.is_empty())) {
        return Err(ApiError::invalid_field("start.custom.env", "want NAME=VALUE"));
    }
    if !working_dir.is_empty() && !working_dir.starts_with('/') {
        return Err(ApiError::invalid_field("start.custom.workingDir", "want an absolute path, such as /app"));
    }

    Ok(())
}

/// The subresource and the options that webhooks see for a request. A copy counts as exec, as it does with kubectl.
fn for_webhooks(request: &RequestKind, outputs: Outputs) -> (&'static str, serde_json::Value) {
    let with_streams = |mut options: serde_json::Value, stdin: bool| {
        let Outputs { stdout, stderr, tty } = outputs;
        // Go omits options that are false.
        for (name, is_on) in [("stdin", stdin), ("stdout", stdout), ("stderr", stderr), ("tty", tty)] {
            if is_on {
                options[name] = true.into();
            }
        }
        options
    };
    let exec = |container: &str, command: &[String], stdin: bool| {
        ("exec", with_streams(json!({"kind": "PodExecOptions", "container": container, "command": command}), stdin))
    };

    match request {
        RequestKind::Exec(start) => exec(&start.container, command_of(start), start.stdin),
        RequestKind::Copy(start) => {
            exec(&start.container, &["tar".to_owned(), String::from_utf8_lossy(&start.path).into_owned()], start.upload)
        }
        RequestKind::Attach(start) => {
            ("attach", with_streams(json!({"kind": "PodAttachOptions", "container": start.container}), start.stdin))
        }
        RequestKind::Port(start) => ("portforward", json!({"kind": "PodPortForwardOptions", "ports": [start.port]})),
        _ => ("portforward", json!({"kind": "PodPortForwardOptions"})),
    }
}

fn container_of(pod: &Pod, key: &str, wanted: &str) -> Result<String, ApiError> {
    let names = || pod.spec().all_containers().map(|container| container.name.as_str()).collect::<Vec<_>>().join(", ");
    match (wanted, pod.spec().containers.as_slice()) {
        ("", [only]) => Ok(only.name.clone()),
        ("", _) => {
            Err(ApiError::invalid_field("container", format!("pod {key} has several, say which one: {}", names())))
        }
        (wanted, _) if pod.spec().container(wanted).is_some() => Ok(wanted.to_owned()),
        (wanted, _) if pod.spec().ephemeral_container(wanted).is_some() => Ok(wanted.to_owned()),
        (wanted, _) => {
            let wanted: String = wanted.chars().take(64).collect();
            Err(ApiError::invalid_field("container", format!("pod {key} has no {wanted:?}; it has {}", names())))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_custom_command_is_the_only_command() {
        let custom = CustomCommand { command: vec!["id".into()], ..CustomCommand::default() };
        let start = |custom| ExecStart { custom: Some(custom), ..ExecStart::default() };
        assert!(validate_exec(&start(custom.clone())).is_ok());
        let (_, seen) = for_webhooks(&RequestKind::Exec(start(custom.clone())), Outputs::default());
        assert_eq!(seen["command"], json!(["id"]));

        for invalid in [
            ExecStart { command: vec!["ls".into()], ..start(custom.clone()) },
            start(CustomCommand::default()),
            start(CustomCommand { env: vec!["A".into()], ..custom.clone() }),
            start(CustomCommand { working_dir: "app".into(), ..custom }),
        ] {
            assert!(validate_exec(&invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn webhooks_get_the_streams_that_a_client_asks_for() {
        let attach = AttachStart { container: "a".into(), stdin: true, ..AttachStart::default() };
        let exec = ExecStart { container: "a".into(), command: vec!["ls".into()], ..ExecStart::default() };
        assert_eq!(
            for_webhooks(&RequestKind::Attach(attach), Outputs::all(true)).1,
            json!({"kind": "PodAttachOptions", "container": "a", "stdin": true, "stdout": true, "tty": true})
        );
        assert_eq!(
            for_webhooks(&RequestKind::Exec(exec), Outputs { stderr: true, ..Outputs::default() }).1,
            json!({"kind": "PodExecOptions", "container": "a", "command": ["ls"], "stderr": true})
        );
    }
}
