//! Tests which rollouts skip their observation periods, and what still guards them.

use minipod_proto::guarded_rollouts::RolloutPhase::{Released, RolledBack};

use super::world::{GUARD, RECREATE, World, kubectl_succeeds};

/// Longer than any rollout here takes without observation.
const OBSERVATION_S: i64 = 20;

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
fn an_undo_replaces_pods_as_soon_as_they_are_ready_within_the_strategy() {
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
