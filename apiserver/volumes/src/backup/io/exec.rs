//! Runs a backup plan's hook commands in pods, as an exec with the permissions of the plan's author.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt;
use minipod_apiserver_auth::permissions::Permission;
use minipod_apiserver_nodes::pod_streams::{Outputs, PodStreams};
use minipod_identity::User;
use minipod_proto::{
    Resource,
    data_kinds::Hook,
    v1::{ExecStart, Pod, exec_frame::Frame},
};

use super::run::BackupRun;
use crate::job_error::{JobError, JobResult};

const DEFAULT_TIMEOUT_SECONDS: u32 = 300;
/// How many trailing bytes of a failed command's stderr go into the error message.
const SHOWN_BYTES: usize = 300;

pub async fn run_hook(run: &BackupRun, hook: &Hook, pod: &Pod) -> JobResult<()> {
    let seconds = hook.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS);
    let nodes = [pod.node_name().unwrap_or_default()];
    let program = run.cluster.while_reachable(&nodes, run_in(run, hook, pod));
    let ran = tokio::time::timeout(Duration::from_secs(seconds.into()), program).await;
    ran.unwrap_or_else(|_| Err(JobError::fail(format!("it has not ended within {seconds} s"))))
}

/// Returns the plan's author, if that user may exec into the pod. An empty name means all pods.
pub fn permit_exec(run: &BackupRun, namespace: &str, pod: &str) -> JobResult<User> {
    let namespace = namespace.to_owned();
    let name = pod.to_owned();
    let permission = Permission { subresource: "exec", namespace, name, ..Permission::new("create", "", "pods") };
    let author = run.author()?;
    run.cluster.chain.access.check(&author, &[permission])?;
    Ok(author)
}

async fn run_in(run: &BackupRun, hook: &Hook, pod: &Pod) -> JobResult<()> {
    let author = permit_exec(run, pod.namespace(), pod.name())?;
    let start = ExecStart {
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        container: hook.container.clone(),
        command: hook.command.clone(),
        ..ExecStart::default()
    };

    let pods = PodStreams::new(Arc::clone(&run.cluster.chain), Arc::clone(&run.cluster.tunnels));
    let outputs = Outputs { stdout: true, stderr: true, tty: false };
    let mut frames = pods.open_exec(&author, start, outputs, futures_util::stream::pending()).await?;
    let mut errors = Vec::new();
    while let Some(frame) = frames.next().await {
        match frame?.frame {
            Some(Frame::Stderr(bytes)) => {
                errors.extend_from_slice(&bytes);
                errors.drain(..errors.len().saturating_sub(SHOWN_BYTES));
            }
            Some(Frame::ExitCode(0)) => return Ok(()),
            Some(Frame::ExitCode(code)) => {
                return Err(JobError::fail(format!("exit code {code}: {:?}", String::from_utf8_lossy(&errors).trim())));
            }
            Some(Frame::Error(why)) => return Err(JobError::fail(why)),
            _ => {}
        }
    }

    Err(JobError::wait("the connection has ended before the program".to_owned()))
}
