//! Reports to the API server which CSI drivers the node has, and which volumes must stay attached. Each report carries
//! the complete lists, so it corrects any stale state from earlier ones.

use std::time::Duration;

use minipod_proto::v1::{NodeVolumesAnswer, NodeVolumesReport};

use super::Mounter;
use crate::MountError;

/// The initial back-off after a failed report. It doubles up to [`REPEAT_EVERY`].
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A node with drivers repeats its report, because somebody may have deleted or changed its CSINode.
const REPEAT_EVERY: Duration = Duration::from_secs(60);

impl Mounter {
    pub(super) async fn report(&self) -> Result<NodeVolumesAnswer, MountError> {
        // Restarting the node agent must not briefly remove the drivers from the CSINode.
        self.knows_drivers.subscribe().wait_for(|knows| *knows).await.map(drop).map_err(|_| MountError::Cancelled)?;
        let _reporting = self.reporting.lock().await;
        let volumes_in_use = self.records.in_use().into_iter().collect();
        let report = NodeVolumesReport { node: self.api.node.clone(), drivers: self.registry.infos(), volumes_in_use };
        self.api.report(report).await
    }

    /// Reports after every reconnect to an API server (a new `session`), even if the lists are empty: an earlier node
    /// with this name may have left entries.
    pub(super) async fn run_reporting(&self) {
        let mut session = self.api.session.clone();
        let mut retry_delay = None;
        while session.wait_for(Option::is_some).await.is_ok() {
            retry_delay = match Box::pin(self.report()).await {
                Ok(_) => None,
                Err(error) => {
                    tracing::debug!(%error, "the node's drivers and volumes are not reported yet");
                    Some(retry_delay.map_or(RETRY_DELAY, |delay: Duration| REPEAT_EVERY.min(delay * 2)))
                }
            };

            let repeats = retry_delay.is_some() || !self.registry.infos().is_empty();
            tokio::select! {
                _ = session.changed() => {}
                () = self.report_due.notified() => {}
                () = tokio::time::sleep(retry_delay.unwrap_or(REPEAT_EVERY)), if repeats => {}
            }
        }
    }
}
