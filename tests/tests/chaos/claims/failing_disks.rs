//! Faults of a machine's whole disk, while pods write and sync their volumes: it turns read-only, or a power cut loses
//! its page cache. A write that a failover leaves behind must be on the old node's disk after its reboot (invariant K).

use std::time::Duration;

use minipod_proto::unwritable;
use minipod_proto::v1::{Node, Pod};
use minipod_tests::failing_disk::FailingDisk;
use minipod_tests::wait;

use super::moves::{self, move_volumes_to};
use super::promotions::{announce_standby_times, until_losses_reported, until_new_copies};
use super::victims::{Route, Victim};
use super::writers::{Claim, Class, Writers, now_ms};
use crate::disruptions::Disruption;
use crate::pods::{self, Template};
use crate::run::Run;

const CLASSES: [Class; 3] = [Class::Plain, Class::Standby, Class::Automatic];
/// A pod with failover enabled and no volume.
const MOVER: &str = "mover";

/// The node stays reachable. Its failover pods and volumes leave by themselves, and a user can move the other volumes.
pub async fn read_only_disk(run: &mut Run) {
    let route = Route::from_node(run, 0);
    give_failing_disks(run, std::slice::from_ref(&route.sender));
    let writers = start_writers(run, &route.sender).await;
    let [plain, standby, automatic] = <[Claim; 3]>::try_from(writers.claims.clone()).expect("three claims");

    // A volume in a btrfs image cannot read its last writes either, until its disk is writable again.
    announce_copies(run, &writers, &[standby.clone(), automatic.clone()], &route.receiver).await;
    run.inject(&Disruption::ReadOnlyDisk(route.sender.clone()));
    wait::until("the node to report its disk", || async {
        let node = run.client().get::<Node>("", &route.sender).await.map_err(|error| error.to_string())?;
        if unwritable::of_node(&node).is_some() && !node.is_ready() { Ok(()) } else { Err(format!("{node:?}")) }
    })
    .await;

    until_failed_over(run, &writers, &automatic, &route.receiver).await;
    move_volumes_to(run, &[plain, standby], &route.receiver).await;
    writers.until_all_write(run, &route.receiver).await;

    run.heal();
    return_to(run, writers, &route.sender).await;
}

/// Cuts the power of all machines at once, of one node until its volume has failed over, and of each node in a move.
pub async fn power_cuts(run: &mut Run) {
    let route = Route::from_node(run, 0);
    let machines = [&run.nodes[..], &run.servers].concat();
    give_failing_disks(run, &machines);
    run.allow_lost_leases();

    // The volumes cannot fail over, so they must keep every synced write.
    let writers = Writers::start(run, Claim::for_each(&["blackout"], &CLASSES[..2]), &route.sender).await;
    for _ in 0..2 {
        until_new_copies(run, &writers.claims[1..], &route.receiver).await;
        run.until_writes().await;
        tokio::time::sleep(Duration::from_millis(run.rng.u64(0..5_000))).await;

        machines.iter().for_each(|machine| run.inject(&Disruption::PowerCut(machine.clone())));
        run.heal();
        writers.until_all_write(run, &route.sender).await;
    }
    writers.remove(run).await;

    let writers = start_writers(run, &route.sender).await;
    announce_copies(run, &writers, &writers.claims[2..], &route.receiver).await;
    run.inject(&Disruption::PowerCut(route.sender.clone()));
    until_failed_over(run, &writers, &writers.claims[2], &route.receiver).await;
    run.heal();
    return_to(run, writers, &route.sender).await;

    // From these steps on, the new copy must be durable.
    let claims = Claim::for_each(&["sealed", "committed"], &CLASSES[..2]);
    moves::rounds_with(run, claims, &[Victim::ReceiverPowerCut, Victim::SenderPowerCut]).await;
}

/// Restarts nodes, or the only API server, with their data on disks of their own.
pub fn give_failing_disks(run: &mut Run, machines: &[String]) {
    for machine in machines {
        let dir = if run.nodes.contains(machine) {
            run.inject(&Disruption::PowerOff(machine.clone()));
            run.slot().node_data_dir(run.machine(machine))
        } else {
            run.inject(&Disruption::Kill(machine.clone()));
            run.slot().data().join("store")
        };
        run.failing_disks.insert(machine.clone(), FailingDisk::adopt(&dir));
    }

    run.heal();
}

/// Starts a failover pod, and a pod with a volume of each class.
async fn start_writers(run: &mut Run, node: &str) -> Writers {
    run.until_served(node).await;
    run.launch(&Template { is_long_lived: false, ..pods::failover_pod(MOVER, node, &run.beats_dir()) }).await;

    Writers::start(run, Claim::for_each(&["failing"], &CLASSES), node).await
}

/// Allows the volumes to lose what their standby copies lack, and waits until that is at least one write.
async fn announce_copies(run: &Run, writers: &Writers, claims: &[Claim], standby_node: &str) {
    until_new_copies(run, claims, standby_node).await;
    announce_standby_times(run, writers, claims).await;

    let since_ms = now_ms();
    for claim in claims {
        let node = claim.read(run).await.node().expect("a node").to_owned();
        writers.until_writes(run, claim, &node, since_ms).await;
    }
}

async fn until_failed_over(run: &Run, writers: &Writers, claim: &Claim, node: &str) {
    writers.until_writes(run, claim, node, now_ms()).await;

    wait::until("the failover pod to run on the other node", || async {
        let pod = run.client().get::<Pod>("default", MOVER).await.map_err(|error| error.to_string())?;
        if pod.node_name() == Some(node) && pod.condition_true("Ready") { Ok(()) } else { Err(format!("{pod:?}")) }
    })
    .await;
}

/// Checks the reports of lost writes, and that the rebooted node takes the volumes again.
async fn return_to(run: &mut Run, writers: Writers, node: &str) {
    until_losses_reported(run, &writers).await;
    run.until_served(node).await;

    move_volumes_to(run, &writers.claims, node).await;
    writers.until_all_write(run, node).await;

    writers.remove(run).await;
    run.delete(MOVER, None).await;
    run.cluster.until_gone(MOVER).await;
}
