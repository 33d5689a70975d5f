//! Sends the log of a container to a user, on a tunnel: the connection to the API server for this request. Each run
//! (start) of a container has its own log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use minipod_clock::Timers;
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::retained_logs_query::Question;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{LogsRequest, RetainedLogsQuery, RetainedPodLogsRequest, Time};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::FoundContainer;
use super::tunnel::{Tunnel, blocking};
use crate::logs::{Chunk, LogError, LogOptions, attempts_in, exists, read_log};
use crate::paths::Paths;
use crate::pod::host::PodHost;
use crate::pod::state::PodStates;

/// Sends the log of a container's run, and follows it if the user requests that. The log of an injected sidecar (a
/// `helper` in the API) continues with that of its next version.
pub(super) async fn send(
    tunnel: &mut Tunnel,
    (paths, pods): (&Paths, &PodStates),
    FoundContainer { uid, pod, name: container }: &FoundContainer,
    request: &LogsRequest,
) -> Result<(), Status> {
    let mut name = pod.run_name(container, |_| true).to_owned();
    let sidecar = pod.pod.spec().helper_run_as(&name);
    let not_started = || {
        ErrorReason::NotRunning
            .attach(Status::failed_precondition(format!("container {container:?} has not started yet")))
    };
    let run = pod.runs.get(&name).ok_or_else(not_started)?;
    let mut attempt = run.attempt;

    if request.previous {
        let of_earlier_version = || {
            let earlier = sidecar.map(|sidecar| sidecar.previous_run_name.clone()).filter(|name| !name.is_empty())?;
            attempts_in(&paths.log_dir(&pod.pod, uid, &earlier)).max().map(|attempt| (earlier, attempt))
        };
        let no_previous_run = || Status::failed_precondition(format!("container {container:?} has no previous run"));
        (name, attempt) =
            run.previous.map(|own| (name, own)).or_else(of_earlier_version).ok_or_else(no_previous_run)?;
    }

    let path = paths.log_file(&pod.pod, uid, &name, attempt);
    if !request.follow && !exists(&path) {
        return Err(Status::not_found(format!(
            "the log of run {attempt} of container {container:?} is not kept any more"
        )));
    }

    let options = options_of(request);
    let later = LogOptions { tail_lines: None, since: options.since.max(Some(SystemTime::now())), ..options.clone() };
    forward(tunnel, read_log(path, options, pods.wait_for_run_exit(uid, &name, attempt))).await?;
    let follows_next_version = request.follow && !request.previous && request.limit_bytes.is_none();
    let Some(sidecar) = sidecar.filter(|_| follows_next_version) else { return Ok(()) };
    let ended = pod.runs.iter().filter(|(_, run)| !run.running);
    let mut seen: BTreeSet<(String, u32)> = ended.map(|(name, run)| (name.clone(), run.attempt)).collect();

    loop {
        seen.insert((name.clone(), attempt));
        let next = tokio::select! {
            next = pods.next_sidecar_run(uid, (&sidecar.source, &name), &seen) => next,
            () = tunnel.sender.closed() => return Err(Status::cancelled("the reader is gone")),
        };
        let Some(next) = next else { return Ok(()) };
        (name, attempt) = next;
        let path = paths.log_file(&pod.pod, uid, &name, attempt);
        forward(tunnel, read_log(path, later.clone(), pods.wait_for_run_exit(uid, &name, attempt))).await?;
    }
}

/// Handles a query about the retained logs of deleted pods.
pub(super) async fn send_retained(
    tunnel: &mut Tunnel,
    host: Arc<PodHost>,
    query: RetainedLogsQuery,
) -> Result<(), Status> {
    let RetainedLogsQuery { namespace_uid, question } = query;
    match question.ok_or_else(|| Status::unimplemented("this agent does not know the question"))? {
        Question::Find(request) => {
            let list = blocking(move || host.retained_logs.find(&namespace_uid, &request, Timers::now())).await?;
            tunnel.send(Frame::RetainedPods(list)).await
        }
        Question::Logs(RetainedPodLogsRequest { logs, uid, .. }) => {
            let request = logs.unwrap_or_default();
            let options = LogOptions { follow: false, ..options_of(&request) };
            let path = blocking(move || host.retained_logs.log_file(&namespace_uid, &uid, &request)).await?;
            forward(tunnel, read_log(path.map_err(Status::not_found)?, options, std::future::ready(()))).await
        }
    }
}

fn options_of(request: &LogsRequest) -> LogOptions {
    let unsigned = |value: Option<i64>| value.map(|value| u64::try_from(value).unwrap_or(0));
    let ago = unsigned(request.since_seconds).and_then(|s| SystemTime::now().checked_sub(Duration::from_secs(s)));
    let since = request.since_time.map_or(ago, |time| Some(to_system_time(time)));
    LogOptions {
        follow: request.follow,
        tail_lines: unsigned(request.tail_lines),
        since,
        limit_bytes: unsigned(request.limit_bytes),
        timestamps: request.timestamps,
    }
}

async fn forward(tunnel: &mut Tunnel, mut chunks: ReceiverStream<Result<Chunk, LogError>>) -> Result<(), Status> {
    loop {
        tokio::select! {
            // Cancel safe: the next item stays in the channel.
            chunk = chunks.next() => match chunk {
                Some(Ok(Chunk { data, missed_lines })) => {
                    if !data.is_empty() {
                        tunnel.send(Frame::Data(data.into())).await?;
                    }
                    if missed_lines > 0 {
                        tunnel.send(Frame::MissedLines(missed_lines)).await?;
                    }
                }
                Some(Err(error)) => return Err(Status::internal(crate::report::chain(&error))),
                None => return Ok(()),
            },
            // Cancel safe: the user sends nothing more, so this branch only detects a disconnect.
            message = tunnel.incoming.message() => if !matches!(message, Ok(Some(_))) {
                return Err(Status::cancelled("the reader is gone"));
            },
        }
    }
}

/// Converts a time. Times before 1970 become 1970, because no log is that old.
fn to_system_time(time: Time) -> SystemTime {
    let seconds = u64::try_from(time.seconds).unwrap_or(0);
    let nanos = u32::try_from(time.nanos).unwrap_or(0).min(999_999_999);
    SystemTime::UNIX_EPOCH.checked_add(Duration::new(seconds, nanos)).unwrap_or_else(SystemTime::now)
}
