//! Runs the agent's scrubber over the files that the node stores, and reports its findings in the Node's status.

use std::sync::Arc;

use minipod_scrub::protected::ProtectedFiles;
use minipod_scrub::{Area, ScrubTarget};

use super::Agent;
use crate::config::Config;
use crate::pod::image_repair::ImageScrub;

impl Agent {
    /// Never returns.
    pub async fn run_scrubber(&self, config: &Config) {
        let scrubber = &self.host.scrubber;
        let images = ImageScrub(self.host.clone());
        tokio::join!(
            scrubber.run(self.scrub_targets(), config.problem_haste),
            self.report_scrub_results(),
            images.check_suspects()
        );
    }

    fn scrub_targets(&self) -> Vec<Arc<dyn ScrubTarget>> {
        vec![
            Arc::new(ProtectedFiles::all(Area::Keys)),
            Arc::new(ProtectedFiles::all(Area::Records)),
            self.streams.volume_data.scrub_target(),
            Arc::new(ImageScrub(self.host.clone())),
            self.host.services.clone(),
            self.host.policies.clone(),
        ]
    }

    async fn report_scrub_results(&self) {
        let mut reports = self.host.scrubber.watch_report();
        loop {
            let report = reports.borrow_and_update().clone();
            self.warnings.record_scrub_report(report);

            let verified_at = self.host.scrubber.clean_at(Area::Images);
            self.host.node.update_observations(|node| node.images_verified_at = verified_at);

            // The sender lives as long as the agent.
            let _ = reports.changed().await;
        }
    }
}
