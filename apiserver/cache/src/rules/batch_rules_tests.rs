//! Tests the API server's checks of inter-pod rules (affinity, anti-affinity and topology spread) for a *batch*: the
//! pods that one transaction binds to the nodes that a scheduler has proposed.

use minipod_proto::{
    Kind as ObjectKind,
    v1::{
        Affinity, LabelSelector as Message, Object, PodAffinity, PodAffinityTerm, PodAntiAffinity, Taint, Time,
        TopologySpreadConstraint,
    },
};

use super::*;
use crate::{rules::counter::ChangesSince, test_rng::TestRng};
use minipod_proto::{rules::Labels, v1::Node};

/// The scheduler's reference implementation of the rules. It shares no code with the tested one.
#[path = "../../../../scheduler/tests/reference/mod.rs"]
mod reference;

#[path = "../../../tests/support/ruled_pods.rs"]
mod ruled_pods;

use ruled_pods::{spread, term, with_affinity, with_anti_affinity};

fn entry(object: impl Into<Object>) -> Arc<CachedObject> {
    let object = object.into();
    let kind = object.kind_of().expect("an object");
    let key = if kind == ObjectKind::Node { object.meta().name.clone() } else { object.key() };
    Arc::new(CachedObject::decode(kind, &key, &object.encode_inner(), 1).expect("it decodes"))
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn node(name: &str, pairs: &[(&str, &str)]) -> Node {
    let mut node = Node::default();
    let meta = node.meta_mut();
    (meta.name, meta.labels) = (name.into(), labels(pairs));
    node.status_mut().allocatable.insert("pods".into(), "1000".into());
    node
}

fn pod(name: &str, app: &str) -> Pod {
    let mut pod = Pod::default();
    let meta = pod.meta_mut();
    (meta.name, meta.namespace, meta.labels) = (name.into(), "d".into(), labels(&[("app", app)]));
    pod
}

/// The results of proposing pods in this order, with the pods in `bound` already on their nodes.
fn outcome(nodes: &[Node], bound: &[(Pod, &str)], proposed: &[(Pod, &str)]) -> Vec<Result<(), String>> {
    let bound: Vec<Arc<CachedObject>> = bound
        .iter()
        .map(|(pod, node)| {
            let mut pod = pod.clone();
            pod.spec_mut().node_name = (*node).to_owned();
            entry(pod)
        })
        .collect();

    let all_rules: Vec<_> = proposed.iter().map(|(pod, _)| PodRules::of(pod).expect("rules")).collect();
    let batch_pods: Vec<BatchPod> = proposed
        .iter()
        .zip(&all_rules)
        .map(|((pod, _), pod_rules)| BatchPod { pod, pod_rules: pod_rules.as_deref() })
        .collect();
    let mut batch_rules = batch_rules(nodes, &bound, &|_| Labels::new(), &batch_pods);
    let mut outcomes = Vec::new();

    for (position, (_, node)) in proposed.iter().enumerate() {
        let admitted = batch_rules.admits(position, node);
        if admitted.is_ok() {
            batch_rules.place(position, node);
        }
        outcomes.push(admitted);
    }

    outcomes
}

fn batch_rules(
    nodes: &[Node],
    bound: &[Arc<CachedObject>],
    labels_of: &dyn Fn(&str) -> Labels,
    batch_pods: &[BatchPod],
) -> BatchRules {
    let names: Vec<&str> = nodes.iter().map(Resource::name).collect();
    let cluster_view = ClusterView {
        labels_of,
        namespaces_at: 0,
        pods: &|_| ChangesSince::All(bound.to_vec(), 1),
        nodes: &|_| ChangesSince::All(nodes.iter().cloned().map(entry).collect(), 1),
    };
    BatchRules::new(batch_pods, &names, cluster_view, &mut CounterCache::default())
}

#[test]
fn anti_affinity_applies_to_bound_pods_and_within_a_batch() {
    let web = |name: &str| pod(name, "web");
    let db = |name: &str| pod(name, "db");

    check_cases(vec![
        (
            "its own anti-affinity",
            vec![(db("d"), "a1")],
            vec![
                (with_anti_affinity(web("w"), "db", "zone"), "a2"),
                (with_anti_affinity(web("v"), "db", "zone"), "b1"),
            ],
            &["the pod's anti-affinity keeps away from zone=a, where a pod with app=db is", ""],
        ),
        (
            "another's towards it",
            vec![(with_anti_affinity(web("w"), "db", "zone"), "a1")],
            vec![(db("d"), "a2"), (db("e"), "b1")],
            &["the anti-affinity of a pod in zone=a keeps it away", ""],
        ),
        (
            "within a batch, in either order",
            vec![],
            vec![
                (with_anti_affinity(web("w"), "db", "zone"), "a1"),
                (db("d"), "a2"),
                (db("e"), "b1"),
                (with_anti_affinity(web("v"), "db", "zone"), "b1"),
            ],
            &[
                "",
                "the anti-affinity of a pod in zone=a keeps it away",
                "",
                "the pod's anti-affinity keeps away from zone=b, where a pod with app=db is",
            ],
        ),
        (
            "one to a host",
            vec![(with_anti_affinity(web("w"), "web", "host"), "a1")],
            vec![
                (with_anti_affinity(web("v"), "web", "host"), "a1"),
                (with_anti_affinity(web("u"), "web", "host"), "a2"),
                (with_anti_affinity(web("t"), "web", "host"), "a2"),
            ],
            &[
                "the pod's anti-affinity keeps away from host=a1, where a pod with app=web is",
                "",
                "the pod's anti-affinity keeps away from host=a2, where a pod with app=web is",
            ],
        ),
        (
            "without a domain nobody is near",
            vec![(db("d"), "bare")],
            vec![(with_anti_affinity(web("w"), "db", "zone"), "bare")],
            &[""],
        ),
    ]);
}

#[test]
fn affinity_and_spread_apply_to_bound_pods_and_within_a_batch() {
    let web = |name: &str| pod(name, "web");
    let db = |name: &str| pod(name, "db");

    check_cases(vec![
        (
            "affinity",
            vec![(db("d"), "a1")],
            vec![
                (with_affinity(web("w"), "db", "zone"), "a2"),
                (with_affinity(web("v"), "db", "zone"), "b1"),
                (with_affinity(web("u"), "db", "zone"), "bare"),
            ],
            &[
                "",
                "the pod's affinity wants a pod with app=db in zone=b",
                "it has no label zone, which a rule of the pod needs",
            ],
        ),
        (
            "the first of its kind goes anywhere, the second to it",
            vec![],
            vec![
                (with_affinity(web("w"), "web", "zone"), "a1"),
                (with_affinity(web("v"), "web", "zone"), "b1"),
                (with_affinity(web("u"), "web", "zone"), "a2"),
            ],
            &["", "the pod's affinity wants a pod with app=web in zone=b", ""],
        ),
        (
            "nobody is the first for others",
            vec![],
            vec![(with_affinity(web("w"), "db", "zone"), "a1")],
            &["the pod's affinity wants a pod with app=db in zone=a"],
        ),
        (
            "spread",
            vec![(web("w"), "a1")],
            vec![
                (spread(web("v"), "web", "zone"), "a2"),
                (spread(web("u"), "web", "zone"), "b1"),
                (spread(web("t"), "web", "zone"), "a2"),
            ],
            &["zone=a has 1 of the pods to be spread, and may have 0 before another one comes (maxSkew 1)", "", ""],
        ),
        ("no rules", vec![(db("d"), "a1")], vec![(web("w"), "a1")], &[""]),
    ]);
}

type Placed = Vec<(Pod, &'static str)>;

/// Each case has a name, the bound pods, the proposed pods, and the expected error for each proposal (empty: none).
fn check_cases(cases: Vec<(&str, Placed, Placed, &[&str])>) {
    let nodes = [
        node("a1", &[("zone", "a"), ("host", "a1")]),
        node("a2", &[("zone", "a"), ("host", "a2")]),
        node("b1", &[("zone", "b"), ("host", "b1")]),
        node("bare", &[]),
    ];

    for (name, bound, proposed, want) in cases {
        let found = outcome(&nodes, &bound, &proposed);
        let found: Vec<String> = found.into_iter().map(|one| one.err().unwrap_or_default()).collect();
        assert_eq!(found, want, "{name}");
    }
}

#[test]
fn a_terminating_pod_counts_for_affinity_but_not_for_spread() {
    let nodes = [node("a", &[("zone", "a")]), node("b", &[("zone", "b")])];
    let mut ending = pod("w", "web");
    ending.meta_mut().deletion_timestamp = Some(Time::from_unix(1, 0));
    let bound = [(ending, "a")];
    let proposed =
        [(spread(pod("v", "web"), "web", "zone"), "a"), (with_anti_affinity(pod("u", "db"), "web", "zone"), "a")];
    let found = outcome(&nodes, &bound, &proposed);
    assert!(found[0].is_ok() && found[1].is_err(), "{found:?}");
}

fn random_term(test_rng: &mut TestRng) -> PodAffinityTerm {
    let key = ["zone", "host", "rack"][test_rng.roll(3) as usize];
    let mut term = term(["a", "b"][test_rng.roll(2) as usize], key);
    if test_rng.one_in(6) {
        term.label_selector = [None, Some(Message::default())][test_rng.roll(2) as usize].clone();
    }
    if test_rng.one_in(4) {
        term.namespaces = vec![["d", "e"][test_rng.roll(2) as usize].into()];
    }
    if test_rng.one_in(4) {
        term.namespace_selector = Some(Message { match_labels: labels(&[("team", "x")]), ..Message::default() });
    }
    if test_rng.one_in(4) {
        term.match_label_keys = vec!["v".into()];
    }
    if test_rng.one_in(6) {
        term.mismatch_label_keys = vec!["v".into()];
    }

    term
}

fn random_spread(test_rng: &mut TestRng) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        max_skew: 1 + test_rng.roll(2) as i32,
        min_domains: test_rng.one_in(3).then(|| 1 + test_rng.roll(4) as i32),
        topology_key: ["zone", "host", "rack"][test_rng.roll(3) as usize].into(),
        when_unsatisfiable: if test_rng.one_in(4) { "ScheduleAnyway" } else { "DoNotSchedule" }.into(),
        label_selector: term(["a", "b"][test_rng.roll(2) as usize], "").label_selector,
        node_affinity_policy: ["", "Honor", "Ignore"][test_rng.roll(3) as usize].into(),
        node_taints_policy: ["", "Honor", "Ignore"][test_rng.roll(3) as usize].into(),
        match_label_keys: if test_rng.one_in(4) { vec!["v".into()] } else { Vec::new() },
    }
}

fn random_pod(test_rng: &mut TestRng, name: &str) -> Pod {
    let mut pod = pod(name, ["a", "b"][test_rng.roll(2) as usize]);
    pod.meta_mut().namespace = ["d", "e"][test_rng.roll(2) as usize].into();
    pod.meta_mut().labels.insert("v".into(), ["1", "2"][test_rng.roll(2) as usize].into());
    if test_rng.one_in(3) {
        pod.spec_mut().node_selector.insert("disk".into(), "ssd".into());
    }

    let required_during_scheduling_ignored_during_execution: Vec<_> =
        (0..test_rng.roll(3)).map(|_| random_term(test_rng)).collect();
    let near = PodAffinity { required_during_scheduling_ignored_during_execution, ..PodAffinity::default() };
    let required_during_scheduling_ignored_during_execution: Vec<_> =
        (0..test_rng.roll(3)).map(|_| random_term(test_rng)).collect();
    let away = PodAntiAffinity { required_during_scheduling_ignored_during_execution, ..PodAntiAffinity::default() };
    let pod_affinity = test_rng.one_in(3).then_some(near);
    let pod_anti_affinity = test_rng.one_in(3).then_some(away);
    pod.spec_mut().affinity = Some(Box::new(Affinity { pod_affinity, pod_anti_affinity, ..Affinity::default() }));
    if test_rng.one_in(2) {
        pod.spec_mut().topology_spread_constraints = (0..test_rng.roll(3)).map(|_| random_spread(test_rng)).collect();
    }

    pod
}

fn random_node(test_rng: &mut TestRng, at: u64) -> Node {
    let mut node = node(&format!("n{at}"), &[("host", &format!("n{at}"))]);
    for (key, values) in [("zone", 3), ("rack", 2)] {
        if !test_rng.one_in(5) {
            node.meta_mut().labels.insert(key.into(), format!("{}", test_rng.roll(values)));
        }
    }

    if test_rng.one_in(2) {
        node.meta_mut().labels.insert("disk".into(), "ssd".into());
    }
    if test_rng.one_in(4) {
        node.spec_mut().taints = vec![Taint { key: "t".into(), effect: "NoSchedule".into(), ..Taint::default() }];
    }

    node
}

/// In random clusters, the rules must exclude the same nodes as the reference does, for each pod of a batch.
#[test]
fn batch_rules_match_the_reference_implementation() {
    let mut refusals = 0;
    let mut grants = 0;
    for seed in 1..=400 {
        let mut test_rng = TestRng(u64::wrapping_mul(seed, 0x9e37_79b9_7f4a_7c15));
        let nodes: Vec<Node> = (0..4 + test_rng.roll(4)).map(|at| random_node(&mut test_rng, at)).collect();
        let team = labels(&[("team", "x")]);
        let mut world = reference::World { namespaces: [("e".to_owned(), team.clone())].into(), ..Default::default() };
        world.nodes.clone_from(&nodes);

        let mut bound = Vec::new();
        for n in 0..test_rng.roll(10) {
            let mut pod = random_pod(&mut test_rng, &format!("old{n}"));
            if test_rng.one_in(5) {
                pod.meta_mut().deletion_timestamp = Some(Time::from_unix(1, 0));
            }
            let place = nodes[test_rng.roll(nodes.len() as u64) as usize].name().to_owned();
            pod.spec_mut().node_name.clone_from(&place);
            bound.push(entry(pod.clone()));
            world.pods.push((pod, Some(place)));
        }

        let pods: Vec<Pod> = (0..4).map(|n| random_pod(&mut test_rng, &format!("new{n}"))).collect();
        let all_rules: Vec<_> = pods.iter().map(|pod| PodRules::of(pod).expect("rules")).collect();
        let batch_pods: Vec<BatchPod> = pods
            .iter()
            .zip(&all_rules)
            .map(|(pod, pod_rules)| BatchPod { pod, pod_rules: pod_rules.as_deref() })
            .collect();

        let labels_of = |namespace: &str| if namespace == "e" { team.clone() } else { Labels::new() };
        let mut batch_rules = batch_rules(&nodes, &bound, &labels_of, &batch_pods);
        for (position, pod) in pods.iter().enumerate() {
            let mut admitting = None;
            for node in &nodes {
                let want = world.refusal(pod, node);
                let found = batch_rules.admits(position, node.name());
                match want {
                    // These rules concern only the node itself, so the scheduler alone checks them.
                    Some("selector" | "taint") => {}
                    None => {
                        assert_eq!(found, Ok(()), "seed {seed}, {} on {}", pod.name(), node.name());
                        admitting = Some(node.name());
                        grants += 1;
                    }
                    Some(why) => {
                        assert!(found.is_err(), "seed {seed}, {} on {}: {why}", pod.name(), node.name());
                        refusals += 1;
                    }
                }
            }

            if let Some(node) = admitting {
                batch_rules.place(position, node);
                world.pods.push((pod.clone(), Some(node.to_owned())));
            }
        }
    }

    assert!(refusals > 1_000 && grants > 1_000, "{refusals} refusals and {grants} grants prove little");
}
