//! Sends the log of a container to a user, on a tunnel: the connection to the API server for this request. Each run
//! (start) of a container has its own log.

use std::time::{Duration, SystemTime};

use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{LogsRequest, Time};
use tokio_stream::StreamExt;
use tonic::Status;

use super::FoundContainer;
use super::tunnel::Tunnel;
use crate::logs::{Chunk, LogOptions, exists, read_log};
use crate::paths::Paths;
use crate::pod::state::PodStates;

/// Sends the log of a container's run, and follows it if the user asks for that.
pub(super) async fn send(
    tunnel: &mut Tunnel,
    (paths, pods): (&Paths, &PodStates),
    FoundContainer { uid, pod, name: container }: &FoundContainer,
    request: &LogsRequest,
) -> Result<(), Status> {
    let run = pod.runs.get(container);
    let not_started = || Status::failed_precondition(format!("container {container:?} has not started yet"));
    let run = run.ok_or_else(not_started)?;
    let attempt = if request.previous {
        let no_previous_run = || Status::failed_precondition(format!("container {container:?} has no previous run"));
        run.previous.ok_or_else(no_previous_run)?
    } else {
        run.attempt
    };
    let path = paths.log_file(&pod.pod, uid, container, attempt);
    if !request.follow && !exists(&path) {
        return Err(Status::not_found(format!(
            "the log of run {attempt} of container {container:?} is not kept any more"
        )));
    }
    let unsigned = |value: Option<i64>| value.map(|value| u64::try_from(value).unwrap_or(0));
    let ago = unsigned(request.since_seconds).and_then(|s| SystemTime::now().checked_sub(Duration::from_secs(s)));
    let since = request.since_time.map_or(ago, |time| Some(to_system_time(time)));
    let options = LogOptions {
        follow: request.follow,
        tail_lines: unsigned(request.tail_lines),
        since,
        limit_bytes: unsigned(request.limit_bytes),
        timestamps: request.timestamps,
    };
    let run_end = pods.run_over(uid, container, attempt);
    let mut chunks = read_log(path, options, run_end);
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
            // Cancel safe: the user sends nothing more, so this branch only notices when the user is gone.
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
