//! The chaos fault in which the wall clock jumps. All machines in the cluster share that clock, because they share the
//! kernel of a virtual machine.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use minipod_tests::cluster::text;

use crate::network::output;
use crate::run::Run;

const HOUR_S: i64 = 3_600;
/// The environment variable that is set inside the VM of `cargo xtask vm-test`.
const IN_VIRTUAL_MACHINE: &str = "MINIPOD_IN_VM";

fn move_clock(run: &Run, seconds: i64) {
    assert!(std::env::var_os(IN_VIRTUAL_MACHINE).is_some(), "this test sets the clock: run `cargo xtask chaos f20`");
    run.journal.note(format_args!("STRIKE the clock jumps by {seconds} s"));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    output(Command::new("date").args(["-s", &format!("@{}", now.saturating_add_signed(seconds))]));
}

/// Heartbeats and leases do not use the wall clock, and certificates tolerate an hour of skew. If the clock is off by
/// years, the error message points to it.
pub async fn jumps(run: &mut Run) {
    let node = run.any_node();
    let hour_s = if run.rng.bool() { HOUR_S } else { -HOUR_S };
    move_clock(run, hour_s);
    run.until_served(&node).await;
    move_clock(run, -2 * hour_s);
    run.minictl(&["get", "nodes"]).await;
    super::network::assert_survives_degraded_link(run, &node).await;
    run.settle().await;

    // The API server may close the agents' connections now, so the leases that keep failover-enabled pods running may
    // expire.
    run.allow_lost_leases();
    let years_s = 2 * 365 * 24 * HOUR_S;
    move_clock(run, -years_s);
    let refused = run.cluster.minictl(&["get", "nodes"]);
    move_clock(run, years_s + hour_s);
    let error = text(&refused.stderr);
    assert!(!refused.status.success() && error.contains("clock"), "the error must name the clock: {error}");
}
