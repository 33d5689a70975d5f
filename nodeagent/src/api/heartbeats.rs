//! Schedules the node agent's heartbeats to the API server.

use std::time::Duration;

use minipod_component_base::clock::wall_us;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// The agent sends heartbeats at multiples of this interval on the wall clock, so the heartbeats of many nodes arrive
/// together. That saves CPU time on the API server, where waking up for a heartbeat costs more than handling it.
const GRID_US: u64 = 100_000;

/// Returns a timer that ticks once for each heartbeat. The first tick comes within a tenth of a second.
pub(super) fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + Duration::from_micros(GRID_US - wall_us() % GRID_US), period);
    // With `Skip`, a late tick does not shift the later ones.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}
