//! Tests guarded rollouts of pods whose container may stay exited.

use minipod_proto::{
    container_exits::ANNOTATION,
    guarded_rollouts::RolloutPhase::{Failed, Held, Released, RolledBack, Watching},
};

use super::world::{CLAIM, GUARD, RECREATE, World, kubectl_succeeds};

const NEVER: &str = r#""restart": "Never""#;
const SERVER: &str = r#""restart": "Never", "server": true"#;
const ON_FAILURE: &str = r#""restart": "OnFailure""#;

fn start(spec: &str, policy: &str, image: &str) -> World {
    let mut world = World::new(GUARD, spec, &format!("image: {image}"));
    let annotations = format!(r#"{{{ANNOTATION}: '{{"c": {{{policy}}}}}'}}"#);
    world.patch(&format!("spec: {{template: {{metadata: {{annotations: {annotations}}}}}}}"));
    world
}

#[test]
fn an_exit_with_0_completes_a_rollout_without_an_observation_period() {
    for spec in [RECREATE, "replicas: 3"] {
        let observed_s = start(spec, NEVER, "good").run_until(Released);
        let mut world = start(spec, NEVER, "completes");
        let completed_s = world.run_until(Released);
        assert!(completed_s < observed_s, "{spec}: {completed_s} s, and {observed_s} s for running pods");
        let first_pods = world.pods();

        world.run(100);
        assert_eq!(world.pods(), first_pods);
        assert_eq!(kubectl_succeeds(&world.cluster), Some(true));

        world.behaviours.insert("next", "completes");
        world.release("next").run_until(Released);
        assert!(!world.run(5).images().contains("completes"), "{}", world.images());
    }
}

#[test]
fn an_exit_that_is_not_restarted_fails_a_first_rollout_at_once() {
    for (policy, image, cause) in [(NEVER, "fails-once", "exited with code 3"), (SERVER, "completes", "with code 0")] {
        let mut world = start(RECREATE, policy, image);
        assert!(world.run_until(Failed) < 5, "{image}");
        assert!(world.verdict().cause.contains(cause), "{:?}", world.verdict());
    }
}

#[test]
fn a_version_that_exits_with_0_does_not_replace_a_running_one() {
    for spec in [RECREATE, "replicas: 2"] {
        let mut world = start(spec, NEVER, "good");
        world.run_until(Released);

        world.release("completes").run_until(RolledBack);
        assert!(world.verdict().cause.contains("the last good revision was running"), "{:?}", world.verdict());
        assert!(!world.run(5).images().contains("completes"), "{}", world.images());
    }
}

#[test]
fn a_held_rollout_remembers_the_running_version_until_the_workload_is_stopped() {
    let mut world = start(RECREATE, NEVER, "good");
    world.add_claim_on("one");
    world.patch(CLAIM).run_until(Released);
    world.release("completes").run_until(Held);

    world.behaviours.insert("next", "completes");
    assert_eq!(world.release("next").run(100).verdict().phase, Held);

    world.patch("spec: {replicas: 0}").run(5);
    world.release("completes").patch("spec: {replicas: 1}").run_until(Released);
}

#[test]
fn quick_restarts_get_as_much_time_as_slow_ones() {
    let mut world = start(RECREATE, ON_FAILURE, "retries");
    assert_eq!(world.run(7).verdict().phase, Watching);
    world.run_until(Released);

    // Nothing serves, so there is no reason to fail fast.
    world.behaviours.insert("next", "retries");
    world.release("next").run_until(Released);

    let mut world = start(RECREATE, ON_FAILURE, "retries-in-vain");
    assert!(world.run_until(Failed) < 15);
}
