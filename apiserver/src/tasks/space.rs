//! Polls the datastore's quota usage, so that the API server can reject new objects before it is full.

use std::time::Duration;

use minipod_apiserver_members::Members;
use minipod_apiserver_storage::Storage;
use minipod_store::remote::MemberStatus;

/// Interval between two checks.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Keeps [`Storage::space`] up to date.
pub async fn run(storage: Storage, members: Members) {
    let mut tick = tokio::time::interval(CHECK_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        storage.compact_if_nearly_full().await;
        let reports: Vec<MemberStatus> =
            members.statuses().await.into_iter().filter_map(|(_, report)| report.ok()).collect();
        // If no member responds, `space` keeps its value. The datastore accepts no writes then anyway.
        if !reports.is_empty() {
            storage.space.record(&reports);
        }
    }
}
