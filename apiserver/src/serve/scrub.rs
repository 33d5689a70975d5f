//! Starts the API server's scrubber over the files that the server stores.

use std::sync::Arc;

use minipod_scrub::{Area, ScrubTarget, Scrubber, protected::ProtectedFiles};
use minipod_store::service::Store;

use super::{Components, Config};
use crate::tasks;

/// Loads the results of earlier passes, which are stored beside the keys.
pub(super) fn load(config: &Config) -> Arc<Scrubber> {
    let has_directory = !config.pki.dir.as_os_str().is_empty();
    Scrubber::load(has_directory.then(|| config.pki.dir.join("scrub-results")))
}

impl Components {
    pub(super) fn start_scrubber(&self, config: &Config, store: Option<&Store>) {
        let scrubber = Arc::clone(&self.scrubber);
        self.runtime.spawn(tasks::pki::scrub_obtained_keys(self.runtime.pki.clone(), Arc::clone(&scrubber)));

        let targets = self.scrub_targets(config, store);
        let haste = config.problem_time_scale.divisor();
        self.runtime.spawn(async move { scrubber.run(targets, haste).await });
    }

    fn scrub_targets(&self, config: &Config, store: Option<&Store>) -> Vec<Arc<dyn ScrubTarget>> {
        let mut targets: Vec<Arc<dyn ScrubTarget>> = Vec::new();
        if let Some(store) = store {
            targets.push(store.files());
        }
        if let Some(snapshots) = self.snapshots.clone() {
            targets.push(snapshots);
        }
        targets.push(self.key_manager.clone());
        if let Some(dir) = config.store.dir() {
            targets.push(Arc::new(ProtectedFiles::below(Area::Records, dir)));
        }
        targets
    }
}
