//! Tests how guarded rollouts interact with other Deployment features, and with failures that they did not cause. A
//! guarded rollout (`release` in the API) rolls back unless each new pod stays healthy for an observation period.

use minipod_proto::{
    Resource,
    guarded_rollouts::RolloutPhase::{Failed, Held, Released, RolledBack, Waiting, Watching},
    sleep::Depth,
};

use super::world::{CLAIM, CONFIG_MAP, DEADLINE_S, GUARD, READINESS, RECREATE, World, kubectl_succeeds, verdict_in};
use crate::sleep::tests::{SERVICE, report_idle};

#[test]
fn undo_ends_a_failure_without_a_new_pod_and_restart_tries_again() {
    let mut world = World::released("replicas: 3");
    let pods = world.cluster.names("Pod");
    world.release("exits").run_until(RolledBack);
    world.patch("spec: {template: {metadata: {annotations: {kubectl.kubernetes.io/restartedAt: now}}}}");
    assert_eq!((world.verdict().phase, kubectl_succeeds(&world.cluster)), (Watching, None));

    world.run_until(RolledBack);
    let pod = format!("{{containers: [{{name: c, image: good, {READINESS}}}]}}");
    world.patch(&format!("spec: {{template: {{metadata: {{annotations: null}}, spec: {pod}}}}}"));
    assert_eq!((world.verdict().phase, kubectl_succeeds(&world.cluster)), (Released, Some(true)));
    assert_eq!(world.cluster.names("Pod"), pods);

    // `undo` copies the annotations of a ReplicaSet to the Deployment.
    assert_eq!(
        world.cluster.column("ReplicaSet", "/metadata/annotations/minipod.dev~1release"),
        "Guarded Guarded Guarded"
    );
    assert_eq!(world.cluster.column("ReplicaSet", "/metadata/annotations/minipod.dev~1release-record"), "");
}

#[test]
fn a_rollout_during_another_one_rolls_back_to_the_last_good_revision() {
    for (between, seconds) in [("never-ready", 5), ("good-2", 3), ("good-2", 10)] {
        let mut world = World::released("replicas: 3");
        world.release(between).run(seconds).release("exits").run_until(RolledBack);
        assert_eq!((world.images().as_str(), world.fewest_good), ("good good good", 3), "{between}");
    }
    let mut world = World::released("replicas: 3");
    world.release("good-2").run(10).release("good").run_until(Released);
    assert_eq!((world.images().as_str(), world.fewest_good), ("good good good", 3));
}

#[test]
fn pausing_stops_rollout_steps_but_not_the_rollback() {
    let mut world = World::released("replicas: 3");
    world.release("good-2").patch("spec: {paused: true}").run(2 * DEADLINE_S);
    assert_eq!((world.images().as_str(), world.verdict().phase), ("good good good good-2", Watching));
    world.patch("spec: {paused: false}").run_until(Released);
    world.release("exits").patch("spec: {paused: true}").run_until(RolledBack);
    assert_eq!(world.images(), "good-2 good-2 good-2");
}

#[test]
fn scaling_works_in_each_phase() {
    let mut world = World::released("replicas: 3");
    world.release("never-ready").run(2).patch("spec: {replicas: 6}").run_until(RolledBack);
    assert_eq!(world.images(), ["good"; 6].join(" "));

    for (replicas, images) in [(2, "good good"), (0, ""), (1, "good")] {
        world.patch(&format!("spec: {{replicas: {replicas}}}")).run(1);
        assert_eq!((world.images().as_str(), world.verdict().phase), (images, RolledBack));
    }

    // A template that has had no pods is observed when it gets some.
    world.patch("spec: {replicas: 0, revisionHistoryLimit: 0}").release("exits");
    assert_eq!((world.verdict().phase, kubectl_succeeds(&world.cluster)), (Released, Some(true)));

    world.patch("spec: {replicas: 2}").run_until(RolledBack);
    assert_eq!(world.images(), "good good");

    // Scaling up a verified revision does not start a rollout.
    world.release("good").patch("spec: {replicas: 4}");
    assert_eq!(world.verdict().phase, Released);
    assert_eq!(kubectl_succeeds(&world.run(1).cluster), Some(true));
}

#[test]
fn a_first_rollout_stays_and_may_recover() {
    let mut world = World::new(GUARD, "replicas: 2", "image: recovers");
    assert_eq!(world.run_until(Failed), 14, "two exits are allowed");
    assert_eq!((world.images().as_str(), kubectl_succeeds(&world.cluster)), ("recovers recovers", Some(false)));
    assert_eq!(world.run_until(Released), 6 + 60);
    assert_eq!(kubectl_succeeds(&world.cluster), Some(true));

    let mut world = World::new(GUARD, "replicas: 2", "image: absent");
    world.run_until(Failed);
    world.release("good").run_until(Released);
    assert_eq!(world.images(), "good good");
}

#[test]
fn an_upload_has_no_deadline() {
    let mut world = World::new(GUARD, "replicas: 1", "image: awaits-upload");
    world.cluster.after_writes = Some(Box::new(|cluster| assert_ne!(kubectl_succeeds(cluster), Some(false))));
    world.run_until(Released);
}

#[test]
fn claims_roll_back_only_with_permission() {
    let mut world = World::released(RECREATE);
    world.patch(CLAIM).run_until(Released);
    world.release("exits").run_until(Held);
    assert_eq!((world.run(70).images().as_str(), world.verdict().phase), ("exits", Held));
    assert!(world.condition("Released")["message"].to_string().contains("release-back-with-claims=true"));
    world.patch("metadata: {annotations: {minipod.dev/release-back-with-claims: 'true'}}").run_until(RolledBack);
    assert_eq!(world.images(), "good");
}

#[test]
fn a_lost_or_drained_node_fails_no_rollout() {
    let mut world = World::released("replicas: 3");
    world.node = "two";
    world.release("good-2").run(2).node = "one";
    let new_pod = |world: &World| {
        let pod = world.pods().into_iter().find(|pod| pod.spec().containers[0].image.starts_with("good-2"));
        format!("Pod {}", pod.expect("a new pod").name())
    };
    let lost = new_pod(&world);
    world.cluster.patch("Node two", "status: {conditions: [{type: Ready, status: Unknown}]}");
    world.cluster.patch(&lost, "status: {conditions: [{type: Ready, status: 'False', reason: NodeNotReady}]}");
    assert_eq!(
        (world.run(2 * DEADLINE_S).verdict().phase, world.images().as_str()),
        (Watching, "good good good good-2")
    );

    world.cluster.delete(&lost);
    let drained = new_pod(world.run(3));
    world.cluster.delete(&drained);
    assert_eq!((world.run_until(Released), world.fewest_good), (3 * 7, 3));
}

#[test]
fn a_rollout_in_a_full_cluster_frees_capacity_step_by_step() {
    let mut world = World::released("replicas: 4");
    world.release("good-one-per-node").run_until(Released);
    assert_eq!(world.fewest_good, 3);
}

#[test]
fn pods_that_were_unhealthy_before_block_nothing() {
    for (image, end) in [("good", Released), ("leaks", Waiting)] {
        let mut world = World::new(GUARD, "replicas: 2", "image: gives-up");
        world.run_until(Released);
        world.run(5).release(image).run_until(end);
        assert_eq!(world.images(), if end == Released { "good good" } else { "gives-up gives-up" });
    }
}

#[test]
fn guarded_rollouts_turn_on_and_off_without_a_new_pod() {
    let mut world = World::new("", "replicas: 3", &format!("image: good, {READINESS}"));
    let pods = world.run(1).cluster.names("Pod");
    assert!(world.condition("Released").is_null());
    assert_eq!(world.patch(&format!("metadata: {{annotations: {{{GUARD}}}}}")).verdict().phase, Released);

    let plain = "metadata: {annotations: {minipod.dev/release: null}}";
    assert!(world.patch(plain).condition("Released").is_null() && verdict_in(&world.cluster).is_none());
    assert!(!world.cluster.all("Deployment")[0].to_string().contains("release-record"));
    assert_eq!(world.cluster.names("Pod"), pods);

    // Guarded rollouts may be turned on together with a bad template. Once they are turned off, the ordinary rollout
    // continues.
    let template = "spec: {template: {spec: {containers: [{name: c, image: exits}]}}}";
    world.patch(&format!("{{metadata: {{annotations: {{{GUARD}}}}}, {template}}}")).run_until(RolledBack);
    assert_eq!(world.cluster.names("Pod"), pods);
    assert_eq!(kubectl_succeeds(&world.patch(plain).cluster), None);
    assert!(
        world.images().contains("exits")
            && !world.cluster.all("ReplicaSet").iter().any(|set| set.to_string().contains("ready-limit"))
    );
}

#[test]
fn a_workload_sleeps_only_while_its_rollout_is_complete() {
    for (depth, asleep, changes_source) in
        [(Depth::Stop, "Stopped", false), (Depth::Stop, "Stopped", true), (Depth::Freeze, "Frozen", false)]
    {
        let sleep = format!("minipod.dev/sleep-after: 1m, minipod.dev/sleep-depth: {depth:?}");
        let others = format!("{SERVICE}\n---\n{CONFIG_MAP}");
        let container = "image: good, envFrom: [{configMapRef: {name: settings}}]";
        let mut world = World::beside(&others, &format!("{GUARD}, {sleep}"), "replicas: 2", container);
        world.run_until(Released);
        report_idle(&mut world.cluster, depth).pass(3);
        assert_eq!(world.condition("Sleeping")["reason"], asleep);
        assert_eq!((world.verdict().phase, kubectl_succeeds(&world.cluster)), (Released, Some(true)));

        if changes_source {
            world.cluster.patch("ConfigMap settings", "data: {acts: exits}");
        } else {
            world.release("exits");
        }

        world.run_until(RolledBack);
        assert!(
            world.run(3).pods().iter().all(|pod| pod.condition_true("Ready")),
            "they have woken with the old content"
        );

        report_idle(&mut world.cluster, depth).pass(3);
        assert_eq!(
            (world.images().as_str(), &world.condition("Sleeping")["reason"]),
            ("good good", &"RollingOut".into())
        );

        world.release("good-2").run_until(Released);
        report_idle(&mut world.cluster, depth).pass(3);
        assert_eq!(world.condition("Sleeping")["reason"], asleep);
    }
}

#[test]
fn an_observation_period_begins_again_after_a_restart_or_a_step_of_the_clock() {
    for is_restart in [true, false] {
        let mut world = World::released("replicas: 1");
        world.release("good-2").run(5);
        if is_restart {
            world.cluster.restart();
        } else {
            world.cluster.set_clock_back(86_400).restart();
        }

        assert_eq!(world.cluster.pass(0).pass(6).names("Pod").split(' ').count(), 2);
        world.cluster.pass(1);
        assert_eq!(world.verdict().phase, Released);
    }
}

#[test]
fn the_repair_of_a_config_map_ends_the_failure_at_once_and_drops_the_failed_revision() {
    let container = format!("image: i, envFrom: [{{configMapRef: {{name: settings}}}}], {READINESS}");
    for repair in ["data: {acts: good}", "data: {acts: good-2}"] {
        let mut world = World::new(GUARD, "replicas: 2", &container);
        world.run_until(Released);
        world.cluster.patch("ConfigMap settings", "data: {acts: exits}");
        world.run_until(RolledBack);
        assert_eq!(kubectl_succeeds(&world.cluster), Some(false));

        let failed_as = "/metadata/annotations/minipod.dev~1release-failed-as";
        assert_eq!(world.cluster.column("ReplicaSet", failed_as), "RolledBack");

        world.cluster.patch("ConfigMap settings", repair);
        assert_eq!(kubectl_succeeds(&world.cluster), None, "{repair}");
        world.run(3);
        assert_eq!(world.cluster.column("ReplicaSet", failed_as), "", "{repair}");

        world.run_until(Released);
        assert_eq!(kubectl_succeeds(&world.cluster), Some(true), "{repair}");
    }
}

#[test]
fn a_deployment_drops_the_annotations_that_kubectl_copies_from_a_replica_set() {
    let mut world = World::released("replicas: 1");
    world.patch("metadata: {annotations: {minipod.dev/release-failed-as: Held, minipod.dev/pulled-on: one}}").run(1);

    let annotations = world.cluster.all("Deployment")[0]["metadata"]["annotations"].to_string();
    assert!(!annotations.contains("failed-as") && !annotations.contains("pulled-on"), "{annotations}");
}
