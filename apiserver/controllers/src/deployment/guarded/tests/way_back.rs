//! Tests what prevents the rollback of a guarded rollout: volumes that may have changed, and deleted content.

use minipod_proto::{
    Resource,
    annotation_record::AnnotationRecord,
    guarded_rollouts::{
        RECORD,
        RolloutPhase::{Failed, GoingBack, Held, Released, RolledBack, Watching},
    },
};

use super::{
    super::record::RolloutRecord,
    world::{CLAIM, DEADLINE_S, GUARD, RECREATE, World},
};

fn database() -> World {
    let mut world = World::released(RECREATE);
    world.patch(CLAIM).run_until(Released);
    world
}

fn only_pod(world: &World) -> String {
    format!("Pod {}", world.cluster.names("Pod"))
}

/// A rollout has failed without a start, and its pod is being deleted.
fn stopping() -> World {
    let mut world = database();
    world.release("misconfigured").run_until(GoingBack);
    assert!(world.images() == "misconfigured" && world.pods()[0].is_terminating());
    world
}

#[test]
fn volumes_roll_back_if_no_container_has_started() {
    let mut world = database();
    world.cluster.loses_every = 4;
    for image in ["misconfigured", "huge"] {
        world.release(image).run_until(RolledBack);
        assert_eq!(world.run(2).images(), "good", "{image}");
    }
}

#[test]
fn a_pod_that_fits_no_node_gets_its_deadline_only_while_its_volume_or_node_may_return() {
    for (claim_node, cordoned_node, limit_s) in
        [(Some("one"), "two", 30), (Some("one"), "one", DEADLINE_S), (None, "two", DEADLINE_S)]
    {
        let mut world = database();
        if let Some(node) = claim_node {
            world.add_claim_on(node);
        }
        world.cluster.patch(&format!("Node {cordoned_node}"), "spec: {unschedulable: true}");

        let elapsed_s = world.release("huge").run_until(GoingBack);
        assert!((limit_s..limit_s + 5).contains(&elapsed_s), "{claim_node:?} {cordoned_node}: {elapsed_s}");
    }
}

#[test]
fn any_possible_start_since_the_last_good_revision_holds_the_rollout() {
    let init = "status: {initContainerStatuses: [{name: i, state: {terminated: {exitCode: 0}}}]}";
    for doubt in ["earlier revision", "init container", "deleted pod", "earlier record"] {
        let mut world = database();
        if doubt == "earlier revision" {
            world.release("never-ready").run(2);
        }

        let pod = only_pod(world.release("misconfigured").run(2));
        match doubt {
            "init container" => _ = world.cluster.patch(&pod, init),
            "deleted pod" => _ = world.cluster.delete(&pod),
            "earlier record" => {
                world.cluster.change("Deployment a", |deployment| {
                    let meta = deployment.meta_mut().expect("metadata");
                    let record = RolloutRecord {
                        unstarted: None,
                        ..RolloutRecord::read(meta).expect("a readable record").expect("a record")
                    };
                    meta.annotations.insert(RECORD.to_owned(), record.to_annotation());
                });
            }
            _ => {}
        }

        world.run(35);
        assert_eq!((world.verdict().phase, world.images().as_str()), (Held, "misconfigured"), "{doubt}");
    }
}

#[test]
fn a_start_at_the_moment_of_deletion_or_a_missing_report_holds_the_rollout() {
    for last_status in [
        "{phase: Failed, containerStatuses: [{name: c, state: {terminated: {exitCode: 143}}}]}",
        "{phase: Failed, conditions: [{type: DisruptionTarget, status: 'True'}]}",
        "{}",
    ] {
        let mut world = stopping();
        let pod = only_pod(&world);
        world.cluster.patch(&pod, &format!("status: {last_status}")).pass(60).pass(1);
        assert_eq!((world.verdict().phase, world.images().as_str()), (Held, "misconfigured"), "{last_status}");
        assert!(!world.pods()[0].is_terminating());
    }
}

#[test]
fn the_finalizer_does_not_outlive_its_deployment() {
    let mut world = stopping();
    assert_eq!(world.cluster.delete("Deployment a").pass(1).names("Pod"), "");
}

#[test]
fn a_rollout_without_a_way_back_warns_first_and_promises_nothing() {
    let secret = "kind: Secret\nmetadata: {name: password}";
    for (spec, end, images) in [(RECREATE, Failed, "exits"), ("replicas: 1", RolledBack, "good")] {
        let source = "envFrom: [{secretRef: {name: password}}]";
        let mut world = World::beside(secret, GUARD, spec, &format!("image: good, {source}"));
        world.run_until(Released);

        let old_pod = world.pods()[0].name().to_owned();
        world.cluster.after_writes = Some(Box::new(move |cluster| {
            let has_warned = cluster.warnings.iter().any(|warning| warning.contains("no way back"));
            assert!(has_warned || cluster.names("Pod") == old_pod);
            assert!(!cluster.column("Deployment", "/status/conditions").contains("return"));
        }));

        world.cluster.delete("Secret password").add(secret);
        world.patch(&format!("spec: {{template: {{spec: {{containers: [{{name: c, image: exits, {source}}}]}}}}}}"));
        world.run_until(Watching);
        assert!(world.verdict().no_way_back.contains("Secret/password"), "{:?}", world.verdict());

        world.run_until(end);
        assert_eq!(world.images(), images);
    }
}
