//! Tests that node and network faults raise the expected alerts.

use std::path::Path;
use std::time::Duration;

use minipod_clock::SHIFTS_VARIABLE;

use super::UNTIL_END;
use super::app::{AGENT, App};
use super::round::Round;
use crate::claims::failing_disks::give_failing_disks;
use crate::disruptions::Disruption;
use crate::faults::{certificates, disks};
use crate::network::Direction;
use crate::run::Run;

/// Skews the clock of the daemons that read `file` by this many seconds.
fn shift_clock(file: &Path, seconds: i64) {
    let next = file.with_extension("next");
    std::fs::write(&next, seconds.to_string()).expect("written");
    std::fs::rename(next, file).expect("renamed");
}

/// Injects a different fault on each node, so that only the last one still accepts pods. Pods that are pending or
/// rescheduled as a result must not raise alerts of their own.
pub async fn break_each_node(run: &mut Run) {
    let [killed, stopped, cut, deaf, expired, full, early] = <[String; 7]>::try_from(run.nodes.clone()).expect("nodes");
    let disk = disks::give_small_disk(run, &full);
    let shifts = run.slot().data().join("shifts");
    run.daemon(&early).launch().environment.push((SHIFTS_VARIABLE.to_owned(), shifts.display().to_string()));
    run.restart(&early);
    run.heal();
    AGENT.start(run).await;
    App { of_spec: "replicas: 3,", ..App::new("web") }.start(run).await;

    let round = Round::begin(run, "nodes").await;
    let filler = disks::fill(run, &disk);
    shift_clock(&shifts, 600);
    certificates::expire_certificate(run, &expired);
    for disruption in [
        Disruption::Kill(killed),
        Disruption::Stop(stopped),
        Disruption::Cut(cut),
        Disruption::CutOneWay(deaf, Direction::Received),
    ] {
        run.inject(&disruption);
    }
    // This is long enough for the pods on these nodes to raise their own alerts, if they were going to.
    round.until_firing(run, Duration::from_secs(45)).await;

    run.heal();
    certificates::join_again(run, &expired).await;
    std::fs::remove_file(filler).expect("removed");
    for node in &run.nodes {
        run.cluster.until_reachable(node).await;
    }
    // Notifications about one kind back off. When an alert of another kind resolves, its notification also carries the
    // last resolved node alerts.
    shift_clock(&shifts, 0);
    round.until_ended(run).await;
}

/// The node is not ready either, but that must not raise a second alert.
pub async fn break_disk(run: &mut Run) {
    let node = "node-b".to_owned();
    give_failing_disks(run, std::slice::from_ref(&node));
    AGENT.start(run).await;

    let round = Round::begin(run, "read-only-disk").await;
    run.inject(&Disruption::ReadOnlyDisk(node));
    round.until_firing(run, Duration::from_secs(30)).await;
    run.heal();
    round.until_ended(run).await;
}

/// The network paths to a node are broken in both rounds, but in the second the node's own alert covers that.
pub async fn break_paths(run: &mut Run) {
    run.minictl(&["network", "encrypt"]).await;
    AGENT.start(run).await;
    let round = Round::begin(run, "firewall").await;
    run.inject(&Disruption::CloseWireGuard("node-c".to_owned()));
    round.until_firing(run, UNTIL_END).await;
    run.heal();
    round.until_ended(run).await;

    let round = Round::begin(run, "power-cut").await;
    run.inject(&Disruption::PowerOff("node-c".to_owned()));
    round.until_firing(run, UNTIL_END).await;
    run.heal();
    round.until_ended(run).await;
}
