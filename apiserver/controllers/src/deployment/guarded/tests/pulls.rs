//! Tests that a guarded rollout has its images on the right nodes before it stops an old pod.

use std::collections::BTreeSet;

use minipod_decisions::node_queries::{NodeQueryErrorKind, NodeRequest};
use minipod_proto::guarded_rollouts::{
    FailureKind,
    RolloutPhase::{Failed, Released, RolledBack},
    RolloutWait,
};

use super::world::{CLAIM, DEADLINE_S, GUARD, RECREATE, World};
use crate::fake::{digest_of, node};

fn pulling_nodes(world: &World) -> BTreeSet<&str> {
    let queries = world.cluster.sent_queries.iter();
    queries.filter(|query| matches!(query.request, NodeRequest::ProvideImage(..))).map(|query| &*query.node).collect()
}

fn preferred_nodes(world: &World) -> Vec<String> {
    let affinity = world.pods()[0].spec().affinity.clone().and_then(|affinity| affinity.node_affinity);
    let terms = affinity.unwrap_or_default().preferred_during_scheduling_ignored_during_execution;
    terms.into_iter().filter_map(|term| term.preference?.match_fields.pop()?.values.pop()).collect()
}

#[test]
fn a_mistyped_tag_fails_at_once_and_stops_no_pod() {
    let mut world = World::released(RECREATE);
    world.patch(CLAIM).run_until(Released);
    let pods = world.cluster.names("Pod");

    let verdict = world.release("absent").verdict();
    assert_eq!((verdict.phase, verdict.cause_kind), (RolledBack, Some(FailureKind::ImageRejected)));
    assert_eq!(verdict.retry_at_ms, None);
    assert_eq!(world.cluster.names("Pod"), pods);

    let condition = world.condition("Released").to_string();
    assert!(condition.contains("It has replaced no pod"), "{condition}");
}

#[test]
fn a_mistyped_secret_stops_no_pod_and_its_creation_starts_the_rollout() {
    let mut world = World::released(RECREATE);
    let pods = world.cluster.names("Pod");

    world.patch(
        "spec: {template: {spec: {containers: [{name: c, image: good-2, envFrom: [{secretRef: {name: db}}]}]}}}",
    );
    assert!(world.run_until(RolledBack) >= 30, "an operator has time to create the Secret");

    let verdict = world.verdict();
    assert_eq!(verdict.cause_kind, Some(FailureKind::Misconfigured));
    assert!(verdict.cause.contains("db"), "{}", verdict.cause);
    assert!(world.condition("Released").to_string().contains("It has replaced no pod"));
    assert_eq!(world.cluster.names("Pod"), pods);

    world.cluster.add("kind: Secret\nmetadata: {name: db}");
    world.run_until(Released);
    assert_eq!(world.images(), "good-2");
}

#[test]
fn a_short_progress_deadline_leaves_the_nodes_time_to_respond() {
    let mut world = World::released(RECREATE);
    world.cluster.nodes.agent("one").pull_s = 20;
    world.patch("spec: {progressDeadlineSeconds: 15}");

    let verdict = world.release("good-2").run(18).verdict();
    assert_eq!((verdict.waits_for, verdict.retries), (Some(RolloutWait::Pull), 0));

    world.run_until(Released);
    assert_eq!(world.images(), "good-2");
}

#[test]
fn the_old_pod_serves_during_a_slow_pull_and_the_tag_is_resolved_once() {
    let mut world = World::released(RECREATE);
    world.cluster.nodes.agent("one").pull_s = 20;
    world.cluster.nodes.registry.push("app", "good-2");
    world.release("app").run(19);
    assert_eq!((world.images().as_str(), world.verdict().waits_for), ("good", Some(RolloutWait::Pull)));

    world.cluster.nodes.registry.push("app", "exits");
    world.run(1).is_registry_down = true;
    world.run_until(Released);
    assert_eq!(world.cluster.builds(), "good-2");
    assert!(preferred_nodes(&world).is_empty(), "all nodes have the image");
}

#[test]
fn a_pull_has_the_progress_deadline() {
    let mut world = World::released(RECREATE);
    world.cluster.nodes.agent("one").pull_s = 1000;
    assert_eq!(world.release("good-2").run_until(RolledBack), DEADLINE_S);
    assert_eq!((world.verdict().cause_kind, world.fewest_good), (Some(FailureKind::ImageUnavailable), 1));
}

#[test]
fn the_new_pod_avoids_a_stalled_node_and_another_architecture() {
    let mut world = World::released(RECREATE);
    world.cluster.add(&node("arm", "arm64"));
    world.cluster.nodes.registry.push_for("app", "good-2", &["amd64"]);
    world.cluster.stall("two");

    assert_eq!(world.release("app").run_until(Released), 3 + 7);
    assert_eq!(preferred_nodes(&world), ["one"]);
    assert_eq!(world.cluster.column("ReplicaSet", "/metadata/annotations/minipod.dev~1pulled-on"), "");
}

#[test]
fn an_image_that_the_old_pods_node_cannot_run_stops_no_pod() {
    let mut world = World::released(RECREATE);
    world.cluster.add(&node("arm", "arm64"));
    world.cluster.nodes.registry.push_for("app", "good-2", &["arm64"]);
    let pods = world.cluster.names("Pod");

    assert_eq!(world.release("app").verdict().phase, RolledBack);
    assert_eq!(world.cluster.names("Pod"), pods);
}

#[test]
fn few_nodes_of_a_large_cluster_pull_and_the_new_pod_prefers_them() {
    let mut world = World::released(RECREATE);
    for number in 0..40 {
        world.cluster.add(&node(&format!("node-{number}"), "amd64"));
    }

    world.release("good-2");
    let preferred = preferred_nodes(&world);
    assert_eq!((preferred.len(), preferred[0].as_str()), (3, "one"));
    assert_eq!(pulling_nodes(&world), preferred.iter().map(String::as_str).collect());
}

#[test]
fn pods_of_a_served_revision_prefer_the_nodes_with_its_digest_if_they_can_still_spread() {
    let present = format!("status: {{images: [{{names: ['good@{}']}}]}}", digest_of("good"));
    for (replicas, nodes, expected) in [(1, "two", "two"), (2, "two", ""), (1, "one two", "")] {
        let mut world = World::released(&format!("replicas: {replicas}, strategy: {{type: Recreate}}"));
        for node in nodes.split(' ') {
            world.cluster.patch(&format!("Node {node}"), &present);
        }

        world.release("exits").run_until(RolledBack);
        assert_eq!(preferred_nodes(&world).join(" "), expected, "{replicas} on {nodes}");
    }
}

#[test]
fn only_nodes_that_can_get_the_pod_pull() {
    for (node_patch, pod_fields, expected) in [
        ("spec: {unschedulable: true}", "hostname: a", "two"),
        ("spec: {taints: [{key: a, effect: NoSchedule}]}", "hostname: a", "two"),
        ("metadata: {labels: {disk: ssd}}", "nodeSelector: {disk: ssd}", "one"),
        ("{}", "nodeName: two", "two"),
        ("{}", "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]", "two"),
    ] {
        let mut world = World::released(RECREATE);
        world.add_claim_on("two");
        world.cluster.patch("Node one", node_patch);

        world.patch(&format!("spec: {{template: {{spec: {{{pod_fields}}}}}}}"));
        assert_eq!(pulling_nodes(&world), BTreeSet::from([expected]), "{node_patch} {pod_fields}");
    }
}

#[test]
fn a_pull_uses_the_secrets_of_the_service_account() {
    let mut world = World::released(RECREATE);
    world.cluster.nodes.registry.required_secret = Some("default/pull".to_owned());
    assert_eq!(world.release("good-2").verdict().cause_kind, Some(FailureKind::ImageRejected));

    world.cluster.add("kind: ServiceAccount\nmetadata: {name: default}\nimagePullSecrets: [{name: pull}]");
    assert_eq!(world.release("good-3").images(), "good-3");
}

#[test]
fn images_that_admission_renames_are_left_to_the_pods() {
    let mut world = World::released(RECREATE);
    let pod = format!("Pod {}", world.cluster.names("Pod"));
    world.cluster.patch(&pod, "spec: {containers: [{name: c, image: mirror/good}]}");
    world.cluster.nodes.registry.failure = Some(NodeQueryErrorKind::AccessDenied);
    assert_eq!(world.release("good-2").images(), "good-2");
}

#[test]
fn a_first_rollout_starts_when_its_image_arrives() {
    let mut world = World::new(GUARD, RECREATE, "image: absent");
    world.run_until(Failed);
    assert!(world.verdict().cause.contains("cannot get the image absent"), "{:?}", world.verdict());

    world.cluster.pass(3600).nodes.registry.push("absent", "good");
    world.run_until(Released);
}

#[test]
fn a_pull_uses_the_secrets_that_admission_has_given_the_old_pods() {
    let mut world = World::released(RECREATE);
    let pod = format!("Pod {}", world.cluster.names("Pod"));
    world.cluster.patch(&pod, "spec: {imagePullSecrets: [{name: pull}]}");
    world.cluster.nodes.registry.required_secret = Some("default/pull".to_owned());
    assert_eq!(world.release("good-2").images(), "good-2");
}
