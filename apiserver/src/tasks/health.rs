//! Reports to the gRPC health service whether this server can serve, that is, whether its cache is in sync with the
//! datastore.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_cache::Cache;
use tonic_health::{ServingStatus, server::HealthReporter};

/// Interval between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Checks the cache regularly, and notifies `reporter` whenever the serving status changes.
pub async fn run(reporter: HealthReporter, cache: Arc<Cache>) {
    let mut tick = tokio::time::interval(CHECK_EVERY);
    let mut reported = None;
    loop {
        tick.tick().await;
        let status =
            if cache.unhealthy_reason().is_none() { ServingStatus::Serving } else { ServingStatus::NotServing };
        if reported != Some(status) {
            reporter.set_service_status("", status).await;
            reported = Some(status);
        }
    }
}
