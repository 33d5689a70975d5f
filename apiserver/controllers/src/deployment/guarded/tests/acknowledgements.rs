//! Tests that an observation period of a guarded rollout ends only when the pods' nodes have acknowledged it.

use minipod_decisions::node_queries::NodeRequest;
use minipod_proto::guarded_rollouts::{
    FailureKind,
    RolloutPhase::{Released, RolledBack},
    RolloutWait,
};

use super::world::World;

/// The new pod has become ready on the node `two`, whose agent has then stalled.
fn stalled_with(image: &str) -> World {
    let mut world = World::released("replicas: 1");
    world.node = "two";
    world.release(image).run(1).cluster.stall("two");
    world
}

#[test]
fn a_stalled_node_delays_the_verdict_until_it_reports() {
    for (image, end) in [("exits", RolledBack), ("good-2", Released)] {
        let mut world = stalled_with(image);
        assert_eq!(world.run(10).verdict().waits_for, Some(RolloutWait::Acknowledgement { node: "two".to_owned() }));

        let writes = world.cluster.writes();
        assert_eq!(world.run(35).cluster.writes(), writes);

        world.cluster.resume("two");
        assert!(world.run_until(end) <= 2);
        assert_eq!(world.fewest_good, 1);
    }
}

#[test]
fn a_missing_acknowledgement_fails_the_attempt() {
    let mut world = stalled_with("good-2");
    assert_eq!(world.run_until(RolledBack), 6 + 60);
    assert_eq!((world.images().as_str(), world.verdict().cause_kind), ("good", Some(FailureKind::NodeUnreachable)));

    world.cluster.resume("two");
    world.run_until(Released);
}

#[test]
fn each_node_is_asked_once_at_the_published_end() {
    let mut world = World::released("replicas: 3, strategy: {type: Recreate}");
    let until_ms = world.cluster.context().now.plus_seconds(7).unix_ms();
    world.release("good-2").cluster.sent_queries.clear();

    assert_eq!(world.run(6).verdict().waits_for, Some(RolloutWait::Observation { until_ms }));
    assert!(world.cluster.sent_queries.is_empty());

    assert_eq!(world.run(1).verdict().phase, Released);
    let [query] = &world.cluster.sent_queries[..] else { panic!("{:?}", world.cluster.sent_queries) };
    assert!(matches!(&query.request, NodeRequest::ConfirmPods(uids) if uids.len() == 3));
}
