//! Reads the last log line of the containers that problems name. The API server keeps container output out of problems,
//! so minictl reads it with the user's own permissions. Reading a log wakes no app.

use std::time::Duration;

use futures_util::future::join_all;
use minipod_proto::v1::{LogsRequest, Problem, ProblemList};

use crate::connection::Connection;
use crate::problems::view::LogLines;

const MAX_LOGS: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(2);
/// A log may end with blank lines.
const TAIL_LINES: i64 = 5;
const MAX_BYTES: usize = 256 << 10;
const MAX_CHARACTERS: usize = 200;
/// The kinds of problems whose container may have restarted since its failure.
const CRASH_KINDS: [&str; 4] = ["PodCrashing", "PodOutOfMemory", "JobRetrying", "ReleaseFailed"];

/// The lines for the first problems that name a container. Omits each log that cannot be read in time.
pub async fn last_lines(connection: &Connection, list: &ProblemList) -> LogLines {
    let problems = list.problems.iter().chain(&list.pending);
    let with_log = problems.filter(|problem| !problem.pod.is_empty() && !problem.container.is_empty());
    let mut reads = Vec::new();
    for problem in with_log.take(MAX_LOGS) {
        reads.push(async move {
            let line = tokio::time::timeout(TIMEOUT, last_line(connection, problem)).await.ok().flatten();
            line.map(|line| (problem.id.clone(), line))
        });
    }

    join_all(reads).await.into_iter().flatten().collect()
}

async fn last_line(connection: &Connection, problem: &Problem) -> Option<String> {
    let may_have_restarted = CRASH_KINDS.contains(&problem.kind.as_str());
    let tail = match read_tail(connection, problem, may_have_restarted).await {
        None if may_have_restarted => read_tail(connection, problem, false).await?,
        tail => tail?,
    };

    let line = tail.trim_end().lines().next_back()?.trim_start();
    let mut shown: String = line.chars().take(MAX_CHARACTERS).collect();
    if shown.len() < line.len() {
        shown.push('…');
    }

    Some(shown)
}

/// `None` after an error, and empty if the lines are too long to read.
async fn read_tail(connection: &Connection, problem: &Problem, previous: bool) -> Option<String> {
    let request = LogsRequest {
        namespace: problem.namespace.clone(),
        pod: problem.pod.clone(),
        container: problem.container.clone(),
        previous,
        tail_lines: Some(TAIL_LINES),
        ..LogsRequest::default()
    };
    let mut logs = connection.client.logs(request).await.ok()?;

    let mut tail: Vec<u8> = Vec::new();
    while let Some(chunk) = logs.next().await.ok()? {
        tail.extend_from_slice(&chunk);
        if tail.len() > MAX_BYTES {
            return Some(String::new());
        }
    }

    Some(String::from_utf8_lossy(&tail).into_owned())
}
