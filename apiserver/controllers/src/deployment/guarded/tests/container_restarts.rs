//! Tests `minictl restart` on a pod that is in the observation period of a guarded rollout.

use minipod_proto::{
    Resource,
    guarded_rollouts::RolloutPhase::{Released, RolledBack, Watching},
    v1::ContainerStatus,
};
use serde_json::json;

use super::world::{RECREATE, World};

/// Reports the only container of the only pod.
fn report(world: &mut World, container: &ContainerStatus) {
    let now = world.cluster.context().now;
    world.cluster.change(&format!("Pod {}", world.pods()[0].name()), |object| {
        let status = object.as_pod_mut().expect("a pod").status_mut();
        status.container_statuses = vec![container.clone()];
        status.set_condition("Ready", if container.ready { "True" } else { "False" }, "", "", now);
    });
}

/// The container has been ready for 4 of its 7 s, and is now unready.
fn stopping(is_requested: bool) -> (World, ContainerStatus) {
    let mut world = World::released(RECREATE);
    world.release("good-2").run(4);

    let running = world.pods()[0].status().container_statuses[0].clone();
    let container = ContainerStatus { ready: false, restarting: is_requested, ..running };
    report(&mut world, &container);
    (world, container)
}

#[test]
fn a_requested_restart_repeats_the_observation_period_and_fails_nothing() {
    stopping(false).0.run_until(RolledBack);

    let (mut world, mut container) = stopping(true);
    world.cluster.pass(2);
    let ended = json!({"terminated": {"reason": "Restarted", "exitCode": 143}});
    container.restarting = false;
    container.state = serde_json::from_value(ended).expect("a state");
    report(&mut world, &container);

    let running = json!({"running": {"startedAt": world.cluster.context().now}});
    container.last_state = container.state.replace(serde_json::from_value(running).expect("a state"));
    container.restart_count = 1;
    for is_ready in [false, true] {
        container.ready = is_ready;
        report(&mut world, &container);
    }

    world.cluster.pass(6);
    assert_eq!(world.verdict().phase, Watching);
    world.cluster.pass(1);
    assert_eq!((world.verdict().phase, world.verdict().retries), (Released, 0));
}
