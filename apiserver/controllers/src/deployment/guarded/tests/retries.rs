//! Tests when a failed guarded rollout is tried again.

use minipod_decisions::node_queries::NodeQueryErrorKind;
use minipod_proto::guarded_rollouts::{
    GuardVerdict, MAX_RETRIES, RECORD,
    RolloutPhase::{Released, RolledBack, Waiting, Watching},
};

use super::world::{GUARD, READINESS, RECREATE, World};

fn seconds_until_retry(world: &World) -> Option<i64> {
    Some(world.verdict().retry_at_ms? / 1000 - world.cluster.context().now.seconds)
}

/// A rollout of `good-2` that has crashed once, and has rolled back.
fn rolled_back() -> World {
    let mut world = World::released("replicas: 1");
    world.behaviours.insert("good-2", "exits");
    world.release("good-2").run_until(RolledBack);
    world.behaviours.clear();
    world
}

#[test]
fn a_rollout_succeeds_after_an_outage_that_stops_no_pod() {
    let mut world = World::released(RECREATE);
    world.is_registry_down = true;
    world.release("good-2").run_until(RolledBack);
    assert_eq!(world.fewest_good, 1);

    world.is_registry_down = false;
    world.cluster.set_clock_back(86_400).restart();
    world.run_until(Released);
    assert_eq!((world.images().as_str(), world.verdict().retries), ("good-2", 1));
}

#[test]
fn retries_back_off_obey_rate_limits_and_end() {
    for (failure, delays) in [
        (NodeQueryErrorKind::Unavailable, [10, 60, 300]),
        (NodeQueryErrorKind::RateLimited { retry_after_s: 100 }, [100, 100, 300]),
    ] {
        let mut world = World::released(RECREATE);
        world.cluster.nodes.registry.failure = Some(failure);
        world.release("good-2").run_until(RolledBack);
        for delay_s in delays {
            assert_eq!(seconds_until_retry(&world), Some(delay_s));
            world.cluster.pass(delay_s);
            world.run_until(RolledBack);
        }

        assert_eq!((world.verdict().retries, seconds_until_retry(&world)), (MAX_RETRIES, None));
        let writes = world.cluster.writes();
        assert_eq!(world.cluster.pass(86_400).writes(), writes);
    }
}

#[test]
fn a_crash_is_retried_once_the_old_pods_fail_too() {
    for (behaviour, is_replaced) in [("exits", false), ("gives-up", false), ("exits", true), ("never-ready", true)] {
        let mut world = rolled_back();
        world.cluster.pass(86_400);
        assert_eq!((world.verdict().retries, seconds_until_retry(&world)), (0, None));

        world.behaviours.insert("good", behaviour);
        if is_replaced {
            let pod = format!("Pod {}", world.cluster.names("Pod"));
            world.cluster.delete(&pod);
        }
        world.run_until(Released);
        assert_eq!(world.images(), "good-2", "{behaviour}");
    }
}

#[test]
fn when_both_revisions_fail_the_one_that_recovers_runs() {
    for (recovering, end) in [("good-2", Released), ("good", RolledBack)] {
        let mut world = World::released(RECREATE);
        world.behaviours.extend([("good", "never-ready"), ("good-2", "exits")]);
        world.release("good-2").run_until(Waiting);
        world.run_until(Watching);

        world.behaviours.remove(recovering);
        world.run_until(end);
        assert_eq!((world.images().as_str(), seconds_until_retry(&world)), (recovering, None));
    }
}

#[test]
fn a_pause_or_recovered_old_pods_cancel_a_retry() {
    for pauses in [true, false] {
        let mut world = rolled_back();
        world.behaviours.insert("good", "gives-up");
        assert!(seconds_until_retry(world.run(1)).is_some());

        if pauses {
            world.patch("spec: {paused: true}");
        } else {
            world.behaviours.clear();
        }
        world.run(12);
        assert_eq!((world.verdict().retries, seconds_until_retry(&world)), (0, None));
    }
}

#[test]
fn a_failure_without_a_kind_is_not_retried() {
    let mut world = rolled_back();
    let earlier = GuardVerdict { cause_kind: None, ..world.verdict() };
    world.cluster.change("Deployment a", |deployment| {
        let record = serde_json::to_string(&earlier).expect("JSON");
        deployment.meta_mut().expect("metadata").annotations.insert(RECORD.to_owned(), record);
    });

    world.behaviours.insert("good", "exits");
    assert_eq!(world.run(30).verdict(), earlier);
}

#[test]
fn a_client_is_retried_if_its_database_was_rolling_out_the_same_change() {
    for shares_source in [true, false] {
        let source = "envFrom: [{configMapRef: {name: settings}}]";
        let mut world = World::new(GUARD, "replicas: 1", &format!("image: client, {READINESS}, {source}"));
        world.cluster.add(&format!(
            "kind: Deployment\nmetadata: {{name: db, annotations: {{{GUARD}}}}}\nspec: {{selector: {{matchLabels: \
             {{app: db}}}}, template: {{metadata: {{labels: {{app: db}}}}, spec: {{containers: [{{name: c, {}}}]}}}}}}",
            if shares_source { format!("image: db, {source}") } else { "image: db".to_owned() }
        ));
        world.run(20).cluster.patch("ConfigMap settings", "data: {acts: good-2}");
        world.run_until(Watching);

        // Only a client that is starting logs in, so the old pod stays ready.
        let crash = "status: {containerStatuses: [{name: c, state: {terminated: {reason: Error, exitCode: 1}}}]}";
        let client = world.cluster.pending().into_iter().find(|name| name.starts_with("a-")).expect("a new pod");
        world.cluster.patch(&format!("Pod {client}"), crash);
        assert_eq!(world.verdict().phase, RolledBack);
        assert_eq!(world.run(20).verdict().phase, if shares_source { Released } else { RolledBack });
    }
}
