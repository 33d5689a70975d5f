//! Faults of nodes, and of the network between them.

use std::path::Path;
use std::time::Duration;

use minipod_clock::SHIFTS_VARIABLE;

use super::UNTIL_END;
use super::app::{AGENT, App};
use super::round::Round;
use crate::faults::{disks, logins};
use crate::network::Way;
use crate::run::Run;
use crate::strikes::Strike;

/// Makes the clock of the daemons that read `file` wrong by so many seconds.
fn shift_clock(file: &Path, seconds: i64) {
    let next = file.with_extension("next");
    std::fs::write(&next, seconds.to_string()).expect("written");
    std::fs::rename(next, file).expect("renamed");
}

/// Each node has another fault, and only the last one still takes pods. The pods that wait or move are no problems of
/// their own.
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
    logins::expire_login(run, &expired);
    for strike in
        [Strike::Kill(killed), Strike::Stop(stopped), Strike::Cut(cut), Strike::CutOneWay(deaf, Way::Received)]
    {
        run.strike(&strike);
    }
    // In this time, the pods of these nodes would become problems of their own.
    round.until_told(run, Duration::from_secs(45)).await;

    run.heal();
    logins::join_again(run, &expired).await;
    std::fs::remove_file(filler).expect("removed");
    for node in &run.nodes {
        run.cluster.until_heard(node).await;
    }
    // Messages about one kind wait ever longer. The end of another kind brings the last ends of nodes with it.
    shift_clock(&shifts, 0);
    round.until_ended(run).await;
}

/// The paths to a node are broken in both rounds, but in the second round that is a part of the node's problem.
pub async fn break_paths(run: &mut Run) {
    run.minictl(&["network", "encrypt"]).await;
    AGENT.start(run).await;
    let round = Round::begin(run, "firewall").await;
    run.strike(&Strike::CloseWireGuard("node-c".to_owned()));
    round.until_told(run, UNTIL_END).await;
    run.heal();
    round.until_ended(run).await;

    let round = Round::begin(run, "power-cut").await;
    run.strike(&Strike::PowerOff("node-c".to_owned()));
    round.until_told(run, UNTIL_END).await;
    run.heal();
    round.until_ended(run).await;
}
