//! Chaos faults in the middle of CSI mounts and unmounts.

use minipod_tests::storage::{Fault, TestDriver, pod_with_claim, shell};

use crate::disruptions::Disruption;
use crate::run::Run;

/// The points at which the test driver can pause. Each has a volume and a pod named after it.
const IN_MOUNT: [&str; 5] = ["before-attach", "before-stage", "after-stage", "before-publish", "after-publish"];
const IN_UNMOUNT: [&str; 4] = ["before-unpublish", "after-unpublish", "before-unstage", "after-unstage"];
/// The pods for these points are force-deleted while their node is down.
const FORCED: [&str; 2] = ["after-stage", "after-unpublish"];

#[derive(Debug, Clone, Copy)]
enum Victim {
    Agent,
    Driver,
    Machine,
}

/// The agent, the driver and the machine each die while a volume is paused at every point. The volumes of deleted pods
/// go to pods on another node. The driver records a violation if two nodes ever hold the same volume.
pub async fn kill_between_steps(run: &mut Run) {
    let driver = TestDriver::install(&run.cluster).await;
    let [node, other] = [0, 1].map(|index| run.nodes[index].clone());
    for node in [&node, &other] {
        driver.start_on(&run.cluster, node).await;
    }

    let all = || IN_MOUNT.into_iter().chain(IN_UNMOUNT);
    for point in all() {
        driver.create_volume(&run.cluster, point, "", "").await;
    }

    run.allow_lost_leases();
    for victim in [Victim::Agent, Victim::Driver, Victim::Machine] {
        for point in all() {
            driver.set(Fault::Hang, point, point);
            run.cluster.create(pod_with_claim(point, &node, point)).await;
        }
        for point in IN_UNMOUNT {
            shell(&run.cluster, point, "true").await;
            run.delete(point, None).await;
        }
        for point in all() {
            driver.until_reached(point, point).await;
        }

        run.journal.note(format_args!("all volumes wait, and the victim is the {victim:?}"));
        match victim {
            Victim::Agent => run.inject(&Disruption::Kill(node.clone())),
            Victim::Driver => driver.kill_on(&run.cluster, &node).await,
            Victim::Machine => run.inject(&Disruption::PowerOff(node.clone())),
        }

        for point in FORCED {
            run.delete(point, Some(0)).await;
        }

        let moves = |point: &&str| IN_UNMOUNT.contains(point) || FORCED.contains(point);
        let user = |point: &str| if moves(&point) { format!("next-{point}") } else { point.to_owned() };
        for point in all().filter(moves) {
            run.cluster.create(pod_with_claim(&user(point), &other, point)).await;
        }

        all().for_each(|point| driver.clear(point, point));
        run.heal();
        for point in all() {
            assert_eq!(shell(&run.cluster, &user(point), "cat /data/kept").await, point, "{victim:?}");
            run.delete(&user(point), None).await;
        }
        for point in all() {
            run.cluster.until_gone(point).await;
            run.cluster.until_gone(&user(point)).await;
        }
        driver.until_all_free(&run.cluster).await;
    }

    for node in [&node, &other] {
        run.delete(&format!("driver-{node}"), None).await;
    }
}
