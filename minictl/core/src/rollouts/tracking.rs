//! Tracks a Deployment's rollout, and fetches the logs that explain a failure. A *guarded* rollout rolls back
//! automatically on failure, and also versions its *sources*: the ConfigMaps and Secrets that its pods use.

use minipod_api_types::rollout_sources::SourceTable;
use minipod_proto::Kind;
use minipod_proto::guarded_rollouts::GuardVerdict;
use minipod_proto::v1::{LogsRequest, Object};

use crate::connection::Connection;
use crate::rollouts::view::guarded_rollout;
use crate::rollouts::view::progress::{self, UpdateProgress};
use crate::view::text;

/// Detects a status that predates a ConfigMap or Secret change, which does not increment the workload's generation.
pub(crate) struct OutdatedStatus(Option<SourceTable>);

impl OutdatedStatus {
    /// Compares the ConfigMap and Secret versions in a workload's status with the current ones. Skips those that the
    /// user may not read.
    pub async fn find(connection: &Connection, workload: &Object) -> OutdatedStatus {
        if workload.kind_of() != Some(Kind::Deployment) {
            return OutdatedStatus(None);
        }

        let seen = guarded_rollout::seen_sources(workload);
        for (source, version) in &seen.0 {
            let is_seen =
                match connection.client.get_object(source.kind, &workload.meta().namespace, &source.name).await {
                    Ok(stored) => guarded_rollout::has_seen(workload, &stored),
                    Err(error) => !error.is_not_found() || version.is_empty(),
                };
            if !is_seen {
                return OutdatedStatus(Some(seen));
            }
        }

        OutdatedStatus(None)
    }

    /// Like [`progress::of`], for a later state of the same workload.
    pub fn progress(&self, workload: &Object) -> UpdateProgress {
        if self.0.as_ref().is_some_and(|outdated| *outdated == guarded_rollout::seen_sources(workload)) {
            return UpdateProgress::InProgress("the controller has not seen the last change yet".to_owned());
        }
        progress::of(workload)
    }
}

/// A heading and the last log lines of the pod that caused a rollout to fail, escaped for a terminal. Empty if there
/// are none, or if the user may not read them.
pub async fn last_lines(connection: &Connection, deployment: &Object) -> Vec<String> {
    // The caller's message about the failure says if the record is unreadable.
    let Ok(Some(verdict)) = GuardVerdict::of(deployment.meta()) else { return Vec::new() };
    if !verdict.phase.has_failed() {
        return Vec::new();
    }
    let Some(pod) = verdict.failed_pod else { return Vec::new() };
    quoted_log(connection, pod.last_lines_request(&deployment.meta().namespace), &pod.container).await
}

/// Like [`last_lines`], for an arbitrary log request for this container.
pub async fn quoted_log(connection: &Connection, request: LogsRequest, container: &str) -> Vec<String> {
    let heading = format!("the last lines of container {container} in pod {}:", request.pod);
    let mut output = Vec::new();
    if let Ok(mut logs) = connection.client.logs(request).await {
        while let Ok(Some(data)) = logs.next().await {
            output.extend_from_slice(&data);
        }
    }

    let output = String::from_utf8_lossy(&output);
    let lines = output.lines().map(|line| format!("  | {line}"));
    let all = (!output.trim().is_empty()).then_some(heading).into_iter().chain(lines);
    all.map(|line| text::line(&line).into_owned()).collect()
}
