//! Tests which rollouts skip their observation periods and start all pods at once, and what still guards them.

use minipod_proto::{
    guarded_rollouts::RolloutPhase::{Released, RolledBack},
    v1::Object,
};

use super::world::{GUARD, RECREATE, World, kubectl_succeeds};
use crate::fake::Cluster;

/// Longer than any rollout here takes without observation.
const OBSERVATION_S: i64 = 20;
/// How long the behaviour `good-after-10s` takes to become ready.
const START_S: i64 = 10;

/// A Deployment that has rolled out `good`, and then `good-2`. Also returns the first ReplicaSet.
fn after_two_rollouts(spec: &str) -> (World, String) {
    let mut world = World::released(spec);
    let first = world.verdict().set;
    world.release("good-2").run_until(Released);
    world.patch(&format!("metadata: {{annotations: {{minipod.dev/release-watch: {OBSERVATION_S}s}}}}"));
    world.run(2).fewest_good = usize::MAX;
    (world, first)
}

#[test]
fn an_undo_replaces_pods_as_soon_as_they_are_ready() {
    for (spec, images, min_available) in [("replicas: 3", "good good good", 3), (RECREATE, "good", 0)] {
        let (mut world, first) = after_two_rollouts(spec);
        world.undo_to(&first).cluster.restart();

        assert!(world.run_until(Released) < OBSERVATION_S, "{spec}");
        assert_eq!(world.run(2).images(), images);
        assert!(world.fewest_good >= min_available, "{spec}");
        assert_eq!((world.verdict().stable, kubectl_succeeds(&world.cluster)), (first, Some(true)));

        assert!(world.release("good-3").run_until(Released) >= OBSERVATION_S, "the next rollout");
    }
}

/// Checks after each write that the ReplicaSets want at most this many pods.
fn bound_pods(world: &mut World, most: u32) {
    world.cluster.after_writes = Some(Box::new(move |cluster| {
        let sizes = cluster.column("ReplicaSet", "/spec/replicas");
        assert!(sizes.split(' ').filter_map(|size| size.parse::<u32>().ok()).sum::<u32>() <= most, "{sizes}");
    }));
}

/// Undoes to a revision whose pods take [`START_S`]. Returns the seconds until no other pod is left.
fn undo_with_slow_start(world: &mut World, set: &str) -> i64 {
    world.behaviours.insert("good", "good-after-10s");
    world.undo_to(set).run_until(Released)
}

#[test]
fn an_undo_takes_one_start_unless_more_pods_could_do_harm() {
    for (spec, most_pods, min_available, starts) in [
        ("replicas: 3", 6, 3, 1),
        ("replicas: 8", 16, 6, 1),
        ("replicas: 3, strategy: {type: Recreate}", 3, 0, 1),
        ("replicas: 3, strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}", 3, 2, 3),
    ] {
        let (mut world, first) = after_two_rollouts(spec);
        bound_pods(&mut world, most_pods);

        let seconds = undo_with_slow_start(&mut world, &first);
        assert!((starts * START_S..=starts * (START_S + 2)).contains(&seconds), "{spec}: {seconds} s");
        assert_eq!(world.fewest_good, min_available, "{spec}");
    }

    let (mut world, first) = after_two_rollouts("replicas: 3");
    undo_with_slow_start(&mut world, &first);
    bound_pods(&mut world, 4);
    world.release("good-3").run_until(Released);
}

#[test]
fn an_undo_of_pods_with_a_priority_keeps_its_surge() {
    let mut world = World::released("replicas: 3");
    world.patch("spec: {template: {spec: {priorityClassName: high}}}").run_until(Released);
    let first = world.verdict().set;
    world.release("good-2").run_until(Released);

    bound_pods(&mut world, 4);
    assert!(undo_with_slow_start(&mut world, &first) >= 3 * START_S);
}

#[test]
fn an_undo_of_an_unfinished_rollout_takes_one_start() {
    let mut world = World::released("replicas: 3");
    let first = world.verdict().set;
    assert_eq!(world.release("good-2").run(17).images(), "good good-2 good-2 good-2");

    assert!(undo_with_slow_start(&mut world, &first) <= START_S + 2);
    assert_eq!((world.images().as_str(), world.fewest_good), ("good good good", 3));
}

#[test]
fn an_undo_without_capacity_or_quota_for_all_pods_goes_step_by_step() {
    fn quota(cluster: &Cluster, object: &Object) -> Option<&'static str> {
        (object.as_pod().is_some() && cluster.pods().len() >= 4).then_some("exceeded quota")
    }

    let (mut world, first) = after_two_rollouts("replicas: 3");
    world.cluster.admission = Some(quota);
    undo_with_slow_start(&mut world, &first);
    assert_eq!((world.images().as_str(), world.fewest_good), ("good good good", 3));

    let (mut world, first) = after_two_rollouts("replicas: 3");
    world.behaviours.insert("good", "good-one-per-node");
    world.undo_to(&first).run_until(Released);
    assert_eq!((world.images().as_str(), world.fewest_good), ("good good good", 3));
}

#[test]
fn an_edit_back_to_a_revision_that_has_served_is_observed() {
    let annotations = format!("{GUARD}, minipod.dev/release-watch: {OBSERVATION_S}s");
    let mut world = World::new(&annotations, "replicas: 1", "image: good, imagePullPolicy: IfNotPresent");
    world.run_until(Released);
    let first = world.verdict().set;
    world.patch("spec: {template: {spec: {hostname: other}}}").run_until(Released);

    assert!(world.patch("spec: {template: {spec: {hostname: null}}}").run_until(Released) >= OBSERVATION_S);
    assert_eq!(world.verdict().stable, first);
}

#[test]
fn an_undo_that_fails_rolls_back_and_is_observed_the_next_time() {
    let (mut world, first) = after_two_rollouts("replicas: 3");
    let second = world.verdict().set;
    world.behaviours.insert("good", "never-ready");
    world.undo_to(&first).run_until(RolledBack);
    assert_eq!((world.run(2).images().as_str(), world.fewest_good), ("good-2 good-2 good-2", 3));

    world.behaviours.clear();
    world.undo_to(&second).run_until(Released);
    assert!(world.undo_to(&first).run_until(Released) >= OBSERVATION_S);
}

#[test]
fn an_undo_to_a_revision_that_was_never_verified_is_observed() {
    let (mut world, _) = after_two_rollouts("replicas: 1");
    let interrupted = world.release("good-3").run(3).verdict().set;
    world.release("good-4").run_until(Released);
    assert!(world.undo_to(&interrupted).run_until(Released) >= OBSERVATION_S);
}
