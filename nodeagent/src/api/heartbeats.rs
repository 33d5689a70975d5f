//! Decides when the agent sends its heartbeats.

use std::time::Duration;

use minipod_daemon::clock::wall_us;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// Heartbeats leave at multiples of this time on the wall clock. So the heartbeats of many nodes arrive together. An
/// API server needs more CPU time to wake up for a heartbeat than to answer it.
const GRID_US: u64 = 100_000;

/// Ticks for each heartbeat. The first tick comes within a tenth of a second.
pub(super) fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + Duration::from_micros(GRID_US - wall_us() % GRID_US), period);
    // With `Skip`, a late tick does not shift the later ones.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}
