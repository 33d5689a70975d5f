//! Wires device plugins into the node agent: their devices update the node's status and wake the pods that are waiting
//! for them.

use std::time::Duration;

use super::Agent;
use crate::config::Config;
use crate::devices::DeviceSettings;

pub(super) fn settings(config: &Config) -> DeviceSettings {
    let call_timeout = Duration::from_millis(config.device_plugin_timeout_ms);
    DeviceSettings { cdi_dirs: config.cdi_spec_dirs.clone(), call_timeout }
}

impl Agent {
    /// Serves device plugins, and reports their devices. Never returns.
    pub async fn run_device_plugins(&self) {
        let devices = &self.host.devices;
        let mut generation = devices.generation();
        let publish_counts = || {
            let counts = devices.counts();
            self.host.node.update_observations(|node| node.devices = counts);
        };
        publish_counts();

        let report = async {
            while generation.changed().await.is_ok() {
                publish_counts();
                self.host.start_inputs.send_replace(());
            }
        };
        tokio::join!(devices.serve(), report);
    }
}
