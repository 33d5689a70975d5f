//! Polls the datastore's quota usage, so that the API server can reject new objects before it is full.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_members::Members;
use minipod_apiserver_storage::space::{self, SpaceMonitor};
use minipod_store::remote::MemberStatus;

/// Interval between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Keeps `space` up to date.
pub async fn run(space: Arc<SpaceMonitor>, members: Members) {
    let mut tick = tokio::time::interval(CHECK_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let reports: Vec<MemberStatus> =
            members.statuses().await.into_iter().filter_map(|(_, report)| report.ok()).collect();
        // If no member responds, `space` keeps its value. The datastore accepts no writes then anyway.
        if !reports.is_empty() {
            space.set(space::evaluate(&reports));
        }
    }
}
