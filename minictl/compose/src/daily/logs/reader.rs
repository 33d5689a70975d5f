//! Prints the log of one container. It always requests timestamps, so that a later request can continue after the last
//! line that was printed.

use minictl_core::commands::logs::{LineBuffer, warn_of_missed_lines};
use minictl_core::error::CliError;
use minipod_client::{ClientError, Logs};
use minipod_proto::v1::{LogsRequest, RetainedPod, Time};

use super::{ComposeLogsArgs, LogSession};

const NANOS_PER_SECOND: i32 = 1_000_000_000;
/// Nodes round the start of a request down to a microsecond, but their timestamps have nanoseconds.
const NANOS_PER_MICROSECOND: i32 = 1_000;

/// Where the next request for a container's log begins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogPosition {
    pub since: Option<Time>,
    /// With a tail, the container's previous run is left out.
    pub tail: Option<i64>,
}

impl LogPosition {
    pub fn first(options: &ComposeLogsArgs) -> LogPosition {
        LogPosition { since: options.since, tail: options.tail.0 }
    }

    fn after(time: Time) -> LogPosition {
        let nanos = (time.nanos / NANOS_PER_MICROSECOND + 1) * NANOS_PER_MICROSECOND;
        let next = Time::from_unix(time.seconds + i64::from(nanos / NANOS_PER_SECOND), nanos % NANOS_PER_SECOND);
        LogPosition { since: Some(next), tail: None }
    }
}

pub(super) struct LogReader<'a> {
    pub session: &'a LogSession<'a>,
    pub pod: String,
    pub container: String,
    pub prefix: String,
}

impl LogReader<'_> {
    /// Prints the container's previous run, unless only a tail is wanted, and then its latest one.
    pub async fn print(&self, position: &mut LogPosition, restart_count: i32) -> Result<(), CliError> {
        let client = &self.session.connection.client;
        if restart_count > 0 && position.tail.is_none() {
            let request = LogsRequest { previous: true, follow: false, ..self.request(*position) };
            match self.copy(client.logs(request.clone()).await, &request, position).await {
                // The node need not have that log any more. Any other cause also breaks the next request.
                Err(CliError::Client(_)) => {}
                copied => copied?,
            }
        }

        let request = self.request(*position);
        self.copy(client.logs(request.clone()).await, &request, position).await
    }

    pub async fn print_retained(&self, pod: &RetainedPod) -> Result<(), CliError> {
        let Some(container) = pod.container(&self.container) else { return Ok(()) };
        let mut position = LogPosition::first(self.session.options);

        for previous in [true, false] {
            if container.run(previous).is_some() && (!previous || position.tail.is_none()) {
                let request = LogsRequest { previous, follow: false, ..self.request(position) };
                let logs = self.session.connection.client.gone_pod_logs(pod, request.clone()).await;
                self.copy(logs, &request, &mut position).await?;
            }
        }
        Ok(())
    }

    fn request(&self, position: LogPosition) -> LogsRequest {
        LogsRequest {
            namespace: self.session.namespace.clone(),
            pod: self.pod.clone(),
            container: self.container.clone(),
            follow: self.session.options.follow,
            tail_lines: position.tail.filter(|lines| *lines < i64::MAX),
            since_time: position.since,
            timestamps: true,
            ..LogsRequest::default()
        }
    }

    async fn copy(
        &self,
        logs: Result<Logs, ClientError>,
        request: &LogsRequest,
        position: &mut LogPosition,
    ) -> Result<(), CliError> {
        let mut logs = logs?;
        let mut whole_lines = LineBuffer::whole(Vec::new());
        let mut timed_lines = TimedLines::new(self.session.options.timestamps, self.session.options.until);
        let mut prefixed = LineBuffer::new(self.prefix.clone().into_bytes());

        loop {
            let chunk = logs.next().await?;
            warn_of_missed_lines(request, &mut logs);

            let lines = match &chunk {
                Some(chunk) => whole_lines.push(chunk),
                None => whole_lines.finish(),
            };
            let shown = timed_lines.filter(&lines, position);
            self.session.output.borrow_mut().print(&prefixed.push(&shown))?;

            if chunk.is_none() {
                return Ok(());
            }
        }
    }
}

/// Reads the timestamp at the start of each line, and removes it unless the user wants it.
struct TimedLines {
    keeps_timestamps: bool,
    until: Option<Time>,
    /// Whether the last bytes ended within a very long line.
    is_within_line: bool,
    is_line_hidden: bool,
}

impl TimedLines {
    fn new(keeps_timestamps: bool, until: Option<Time>) -> TimedLines {
        TimedLines { keeps_timestamps, until, is_within_line: false, is_line_hidden: false }
    }

    /// Returns the bytes to print, and moves `position` past them.
    fn filter(&mut self, bytes: &[u8], position: &mut LogPosition) -> Vec<u8> {
        let mut shown = Vec::with_capacity(bytes.len());
        for mut line in bytes.split_inclusive(|byte| *byte == b'\n') {
            if !self.is_within_line
                && let Some((time, text)) = split_timestamp(line)
            {
                *position = LogPosition::after(time);
                self.is_line_hidden =
                    self.until.is_some_and(|until| (time.seconds, time.nanos) > (until.seconds, until.nanos));
                if !self.keeps_timestamps {
                    line = text;
                }
            }

            self.is_within_line = !line.ends_with(b"\n");
            if !self.is_line_hidden {
                shown.extend_from_slice(line);
            }
        }

        shown
    }
}

fn split_timestamp(line: &[u8]) -> Option<(Time, &[u8])> {
    let space = line.iter().position(|byte| *byte == b' ')?;
    let time = std::str::from_utf8(&line[..space]).ok()?.parse().ok()?;
    Some((time, &line[space + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_move_the_position_and_are_shown_on_request() {
        let first = "2026-01-01T00:00:01.000000005Z a b\n2026-01-01T00:00:02.999999005Z long ";
        let second = "2030-01-01T00:00:00Z is no timestamp here\n";
        let until = "2026-01-01T00:00:02Z".parse().ok();

        for (keeps, until, expected) in [
            (false, None, format!("a b\nlong {second}")),
            (true, None, format!("{first}{second}")),
            (false, until, "a b\n".to_owned()),
        ] {
            let mut lines = TimedLines::new(keeps, until);
            let mut position = LogPosition { since: None, tail: Some(5) };
            let shown = [first, second].map(|chunk| lines.filter(chunk.as_bytes(), &mut position)).concat();

            assert_eq!(String::from_utf8_lossy(&shown), expected);
            assert_eq!(position, LogPosition { since: "2026-01-01T00:00:03Z".parse().ok(), tail: None });
        }
    }
}
