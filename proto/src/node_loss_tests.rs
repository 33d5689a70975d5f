//! Table tests of what happens to pods on lost and tainted nodes. A *movable* pod restarts elsewhere when its node is
//! lost. So that it never runs twice, its own node kills it at a *deadline* that confirmed heartbeats keep extending.

use super::*;
use crate::{defaults, manifest, validate};

fn at(seconds: i64) -> Time {
    Time::from_unix(seconds, 0)
}

/// A pod as a client sends it: without the condition that makes it movable. `wish` is the value of the annotation
/// `minipod.dev/on-node-loss`; an empty one leaves the annotation out.
fn sent_pod(wish: &str, spec: &str) -> Pod {
    let annotation = if wish.is_empty() { String::new() } else { format!("{ANNOTATION}: {wish}") };
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: p, uid: u, annotations: {{{annotation}}}}}\nspec:\n  \
         containers: [{{name: c, image: i}}]\n  {spec}\n"
    );
    let mut object = manifest::parse(&text).expect("a manifest").remove(0);
    defaults::apply(&mut object);
    Pod::try_from(object).expect("a pod")
}

fn new_pod(wish: &str, spec: &str) -> Pod {
    let mut pod = sent_pod(wish, spec);
    admit(&mut pod, at(0));
    pod
}

/// A node with NoExecute taints. For example, `a b@5` gives the taint `a` without `timeAdded`, and `b` added at second
/// 5.
fn tainted(taints: &str) -> Node {
    let taint = |word: &str| {
        let (key, second) = word.split_once('@').unwrap_or((word, ""));
        Taint {
            key: key.into(),
            value: String::new(),
            effect: NO_EXECUTE.into(),
            time_added: second.parse().ok().map(at),
        }
    };

    let mut node = Node::default();
    node.spec_mut().taints = taints.split_whitespace().map(taint).collect();
    node
}

fn tolerating(key: &str, seconds: i64) -> String {
    format!("tolerations: [{{key: {key}, operator: Exists, effect: NoExecute, tolerationSeconds: {seconds}}}]")
}

#[test]
fn only_a_pod_with_a_deadline_leaves_an_unreachable_node() {
    let claim = "volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]";
    let mut ended = new_pod(MOVE, "");
    ended.status_mut().phase = "Succeeded".into();
    for (pod, has_agent, want) in [
        (new_pod(MOVE, ""), true, Ok(100)),
        (new_pod(MOVE, ""), false, Err(Stays::NoDeadline)),
        (new_pod("", &tolerating(UNREACHABLE, 5)), true, Err(Stays::NotAsked)),
        (new_pod(MOVE, claim), true, Err(Stays::HasClaim)),
        (new_pod(MOVE, &tolerating(UNREACHABLE, 60)), true, Ok(160)),
        (new_pod(MOVE, "tolerations: [{operator: Exists}]"), true, Err(Stays::Tolerates)),
        (ended, true, Err(Stays::Ended)),
    ] {
        let mut node = Node::default();
        node.status_mut().levels = has_agent.then(crate::v1::LevelRange::default);
        set_unreachable(&mut node, at(100));
        set_unreachable(&mut node, at(200));
        let taint = unreachable(&node).expect("tainted");
        assert_eq!(leaves_at(&pod, &node, taint), want.map(at), "{has_agent}: {pod:?}");
    }

    assert!(!is_movable(&new_pod(MOVE, claim)), "a pod that cannot move needs no deadline");
}

#[test]
fn the_first_untolerated_taint_evicts_a_pod() {
    for (taints, spec, bound, want) in [
        ("a@100", String::new(), 0, Some(("a", 100))),
        ("node.kubernetes.io/unreachable@100", String::new(), 0, None),
        ("a@100", "tolerations: [{operator: Exists}]".to_owned(), 0, None),
        ("a@100", tolerating("a", 30), 0, Some(("a", 130))),
        ("a@100", tolerating("a", 30), 500, Some(("a", 530))),
        ("a@100", tolerating("a", -1), 0, Some(("a", 100))),
        ("a@0", tolerating("a", i64::MAX), 0, Some(("a", i32::MAX.into()))),
        ("a@100 b@120", tolerating("a", 30), 0, Some(("b", 120))),
    ] {
        let mut pod = new_pod("", &spec);
        let node = tainted(taints);
        pod.status_mut().set_condition("PodScheduled", "True", "", "", at(bound));
        let found = eviction(&pod, &node).map(|(taint, at)| (taint.key.as_str(), at.seconds));
        assert_eq!(found, want, "{taints}, {spec}");
    }
}

#[test]
fn only_a_new_taint_gets_a_timestamp() {
    for (stored, given, want) in
        [("", "a", "a@9"), ("", "a@1", "a@9"), ("a@5", "a", "a@5"), ("a@5", "a@1 b", "a@5 b@9")]
    {
        let mut node = tainted(given);
        date_taints(&mut node, &tainted(stored).spec().taints, at(9));
        assert_eq!(node, tainted(want), "{stored} and {given}");
    }
}

#[test]
fn heartbeats_from_half_of_the_nodes_are_enough() {
    let found = [(0, 1), (1, 2), (1, 3), (2, 3), (2, 5)].map(|(heard, all)| are_enough_heard(heard, all));
    assert_eq!(found, [false, true, false, true, false]);
}

#[test]
fn the_annotation_is_checked_at_the_creation_and_does_not_change() {
    let problems = validate::create(&sent_pod("move", "").into());
    assert!(problems[0].to_string().contains("on-node-loss]: Invalid value: \"move\": want Move"), "{problems:?}");
    for (stored, wish, is_valid) in [
        (new_pod(MOVE, ""), MOVE, true),
        (new_pod(MOVE, ""), "", false),
        (new_pod("", ""), MOVE, false),
        (sent_pod("anything", ""), "anything", true),
        (sent_pod(MOVE, ""), "", true),
    ] {
        let problems = validate::update(&stored.into(), &sent_pod(wish, "").into());
        assert_eq!(problems.is_empty(), is_valid, "{wish}: {problems:?}");
    }
}

#[test]
fn a_new_rejection_replaces_the_last_one() {
    let mut node = Node::default();
    node.status_mut().set_condition("Ready", "Unknown", "NodeSilent", "silent", at(0));

    for why in ["revoked", "unknown"] {
        set_agent_rejection(&mut node, why);

        let message = format!("silent; the API server has refused its agent: {why}");
        assert_eq!(node.condition("Ready").expect("a condition").message, message);
        assert_eq!(agent_rejection(&node).expect("a rejection").reason, why);
    }
}
