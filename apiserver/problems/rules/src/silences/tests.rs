//! Tests which problems a silence covers. Objects are written as `KIND/NAMESPACE/NAME`.

use minipod_clock::Timers;
use minipod_decisions::fake::Objects;
use minipod_proto::v1::{Document, Object};
use serde_json::{Value as Json, json};

use super::*;
use crate::{ClusterFacts, ProblemTracker, TimeScale};

/// 2027-01-15T08:00:00Z.
const NOW_MS: i64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;
const FOR_AN_HOUR: &str = r#"{"from": "2027-01-15T08:00:00Z", "until": "2027-01-15T09:00:00Z"}"#;
const WORK: &str = "silence.minipod.dev/all";

/// Each row has a label, the problem's id, and its related objects.
const PROBLEMS: [&str; 12] = [
    "crash PodCrashing/Deployment/shop/web Pod/shop/on-a Pod/shop/on-b",
    "unready PodNotReady/Deployment/shop/web Pod/shop/on-b",
    "site RouteFailing/Ingress/shop/site Service/shop/web Deployment/shop/web",
    "both RouteFailing/HTTPRoute/shop/both Deployment/shop/web StatefulSet/shop/db",
    "foreign RouteFailing/HTTPRoute/bank/both Deployment/shop/web",
    "lost NodeLost/Node//a StatefulSet/shop/db",
    "db-site RouteFailing/Ingress/shop/db StatefulSet/shop/db",
    "drained PodUnschedulable/Pod/shop/pinned",
    "too-big PodUnschedulable/Pod/shop/free",
    "member StoreMemberDown/Store// Node//a",
    "quorum StoreDown/Store//",
    "orphan PodCrashing/ReplicaSet/shop/old",
];

fn named(text: &str) -> ProblemObject {
    ProblemId::parse(&format!("NodeLost/{text}")).expect("an object").object
}

fn put(objects: &mut Objects, name: &str, mut content: Json) {
    let name = named(name);
    let kind = Kind::from_name(&name.kind).unwrap_or(Kind::Custom);
    content["kind"] = name.kind.as_str().into();
    content["metadata"]["name"] = name.name.as_str().into();
    content["metadata"]["namespace"] = name.namespace.as_str().into();

    let object = if kind == Kind::Custom {
        content["apiVersion"] = "gateway.networking.k8s.io/v1".into();
        Object::from(Document { collection: "routes".into(), ..Document::from_json(content).expect("a route") })
    } else {
        content["apiVersion"] = kind.api_version().into();
        Object::from_json(kind, content).expect("an object")
    };
    objects.0.insert((kind, name.key()), object.into());
}

/// The labels of the problems that these annotations of `holder` silence.
fn silenced(holder: &str, annotations: &Json, now_ms: i64) -> String {
    let mut objects = Objects::default();
    for node in ["a", "b"] {
        put(&mut objects, &format!("Node//{node}"), json!({}));
        put(&mut objects, &format!("Pod/shop/on-{node}"), json!({"spec": {"nodeName": node}}));
    }
    put(&mut objects, "Pod/shop/pinned", json!({"spec": {"nodeSelector": {"holder": "yes"}}}));
    put(&mut objects, "Pod/shop/free", json!({"spec": {}}));
    put(&mut objects, holder, json!({"metadata": {"annotations": annotations, "labels": {"holder": "yes"}}}));

    let mut report = ProblemReport::default();
    for row in PROBLEMS {
        let words: Vec<&str> = row.split(' ').collect();
        let id = ProblemId::parse(words[1]).expect("an id");
        let mut problem = Problem::new(id.kind, id.object, words[0], String::new());
        problem.relate(words[2..].iter().copied().map(named));
        report.problems.push(problem);
    }

    apply(&mut report, &objects, now_ms);
    let silenced = report.problems.iter().filter(|problem| problem.silence.is_some());
    silenced.map(|problem| problem.cause.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_silence_covers_its_scope_and_nothing_of_other_tenants() {
    for (holder, key, wanted) in [
        ("Deployment/shop/web", "silence.minipod.dev/PodNotReady", "unready"),
        ("Deployment/shop/web", WORK, "crash unready site"),
        ("Deployment/bank/web", WORK, ""),
        ("StatefulSet/shop/db", WORK, "db-site"),
        ("Service/shop/web", WORK, "site"),
        ("HTTPRoute/shop/both", WORK, "both"),
        ("ReplicaSet/shop/old", WORK, "orphan"),
        ("Node//a", "silence.minipod.dev/NodeLost", "lost"),
        ("Node//a", WORK, "lost db-site drained member"),
        ("Namespace//shop", WORK, "crash unready site both db-site drained too-big orphan"),
        ("Namespace//shop", "cluster-silence.minipod.dev/all", ""),
        ("Namespace//kube-system", WORK, ""),
        ("Namespace//kube-system", "cluster-silence.minipod.dev/StoreDown", "quorum"),
    ] {
        assert_eq!(silenced(holder, &json!({key: FOR_AN_HOUR}), NOW_MS), wanted, "{key} on {holder}");
    }

    let cluster_work = json!({"cluster-silence.minipod.dev/all": FOR_AN_HOUR});
    assert_eq!(silenced("Namespace//kube-system", &cluster_work, NOW_MS).split(' ').count(), PROBLEMS.len());
}

#[test]
fn a_copied_or_invalid_silence_has_no_effect() {
    let copied = json!({WORK: FOR_AN_HOUR, "deployment.kubernetes.io/revision": "1"});
    assert_eq!(silenced("ReplicaSet/shop/old", &copied, NOW_MS), "");
    assert_eq!(silenced("ReplicaSet/shop/old", &json!({WORK: "{}"}), NOW_MS), "");
}

#[test]
fn a_wrong_clock_does_not_extend_a_silence() {
    for (shift_ms, wanted) in [(-24 * HOUR_MS, ""), (-60_000, "site"), (HOUR_MS - 1, "site"), (HOUR_MS, "")] {
        assert_eq!(silenced("Service/shop/web", &json!({WORK: FOR_AN_HOUR}), NOW_MS + shift_ms), wanted, "{shift_ms}");
    }
}

#[test]
fn the_tracker_evaluates_again_when_a_silence_expires() {
    let mut objects = Objects::default();
    let lost = json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": "2027-01-15T07:00:00Z"});
    let node = json!({"metadata": {"annotations": {WORK: FOR_AN_HOUR}}, "status": {"conditions": [lost]}});
    put(&mut objects, "Node//a", node);
    let mut tracker = ProblemTracker::new(TimeScale::USUAL);
    tracker.note(Kind::Node, "a", objects.get(Kind::Node, "a").as_deref());

    let end_ms = NOW_MS + HOUR_MS;
    let during = tracker.evaluate(&objects, &ClusterFacts::default(), Timers::steady(end_ms - 1));
    assert!(during.problems[0].silence.is_some());
    assert_eq!(during.reevaluate_at, Some(Time::from_unix_ms(end_ms)));

    let after = tracker.evaluate(&objects, &ClusterFacts::default(), Timers::steady(end_ms));
    assert_eq!(after.problems[0].silence, None);
}

#[test]
fn a_silenced_problem_of_unknown_age_leaves_the_list_complete() {
    let mut objects = Objects::default();
    put(&mut objects, "Ingress/shop/silenced", json!({"metadata": {"annotations": {WORK: FOR_AN_HOUR}}}));

    let mut report = ProblemReport::default();
    for name in ["Ingress/shop/silenced", "Ingress/shop/other"] {
        let problem = Problem::new(ProblemKind::RouteFailing, named(name), "broken", String::new());
        report.unproven.push(problem.id.clone());
        report.pending.push(problem);
    }
    apply(&mut report, &objects, NOW_MS);

    assert_eq!(Vec::from_iter(report.unproven.iter().map(|id| id.object.name.as_str())), ["other"]);
}
