//! A differential fuzz test. It compares the *core*, the scheduler's optimized node selection engine, with the
//! *reference*, a slow, independent implementation of the same rules (`World` in `reference/mod.rs`). Both receive the
//! same events from random clusters that use all features, and all their decisions must match.

use crate::reference;
use crate::reference::{Labels, World};
use minipod_proto::Resource;
use minipod_proto::v1::{
    Affinity, Container, ContainerPort, LabelSelector, LabelSelectorRequirement, Node, NodeAffinity, NodeSelector,
    NodeSelectorRequirement, NodeSelectorTerm, Pod, PodAffinity, PodAffinityTerm, PodAntiAffinity,
    PreferredSchedulingTerm, ResourceRequirements, Taint, Time, Toleration, TopologySpreadConstraint,
    WeightedPodAffinityTerm,
};
use minipod_scheduler::plan::{Budget, Core, Event, NodeInfo, PodInfo, Profile};

/// A SplitMix64 generator. Every test run gets the same sequence.
pub struct TestRng(u64);

impl TestRng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.next() % limit
    }

    /// Returns true with a probability of 1 in `n`.
    fn once_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize].clone()
    }
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

const KEYS: [&str; 3] = ["zone", "kubernetes.io/hostname", "rack"];
const NAMESPACES: [&str; 3] = ["red", "green", "blue"];

fn node(rng: &mut TestRng, name: &str) -> Node {
    let mut node = Node::default();
    let meta = node.meta_mut();
    meta.name = name.to_owned();
    meta.labels = labels(&[("kubernetes.io/hostname", name)]);
    if !rng.once_in(6) {
        meta.labels.insert("zone".into(), format!("z{}", rng.below(3)));
    }
    if rng.once_in(2) {
        meta.labels.insert("rack".into(), format!("r{}", rng.below(2)));
    }
    if rng.once_in(2) {
        meta.labels.insert("disk".into(), rng.pick(&["ssd", "hdd"]).into());
    }
    if rng.once_in(3) {
        meta.labels.insert("size".into(), rng.below(5).to_string());
    }

    for _ in 0..rng.below(3) {
        if rng.once_in(3) {
            let effect = rng.pick(&["NoSchedule", "PreferNoSchedule", "NoExecute"]).to_owned();
            let taint = Taint { key: rng.pick(&["a", "b"]).into(), value: "x".into(), effect, ..Taint::default() };
            node.spec_mut().taints.push(taint);
        }
    }

    node.spec_mut().unschedulable = rng.once_in(15);
    let ready = if rng.once_in(20) { "False" } else { "True" };
    if rng.once_in(2) {
        node.status_mut().set_condition("Ready", ready, "", "", Time::from_unix(1, 0));
    }

    node.status_mut().allocatable = labels(&[
        ("cpu", rng.pick(&["2", "4", "4", "3900m"])),
        ("memory", rng.pick(&["2048Mi", "4096Mi", "4096Mi", "4100Mi"])),
        ("pods", rng.pick(&["3", "6", "20"])),
    ]);
    if rng.once_in(3) {
        node.status_mut().allocatable.insert("example.com/gpu".into(), "2".into());
    }

    node
}

fn selector(rng: &mut TestRng) -> Option<LabelSelector> {
    match rng.below(6) {
        0 => None,
        1 => Some(LabelSelector::default()),
        2 => {
            let operator = rng.pick(&["In", "NotIn", "Exists", "DoesNotExist"]).to_owned();
            let values = if operator.ends_with("In") { vec!["web".into(), "db".into()] } else { Vec::new() };
            let one = LabelSelectorRequirement { key: "app".into(), operator, values };
            Some(LabelSelector { match_expressions: vec![one], ..Default::default() })
        }
        _ => {
            let match_labels = labels(&[("app", rng.pick(&["web", "db", "cache"]))]);
            Some(LabelSelector { match_labels, ..Default::default() })
        }
    }
}

fn pod_term(rng: &mut TestRng) -> PodAffinityTerm {
    let mut term = PodAffinityTerm {
        label_selector: selector(rng),
        topology_key: rng.pick(&KEYS).to_owned(),
        ..Default::default()
    };

    match rng.below(6) {
        0 => term.namespaces = vec![rng.pick(&NAMESPACES).to_owned()],
        1 => {
            let match_labels = labels(&[("team", rng.pick(&["one", "two"]))]);
            term.namespace_selector = Some(LabelSelector { match_labels, ..Default::default() });
        }
        2 => term.namespace_selector = Some(LabelSelector::default()),
        _ => {}
    }

    match rng.below(8) {
        0 => term.match_label_keys = vec!["version".into()],
        1 => term.mismatch_label_keys = vec!["version".into()],
        _ => {}
    }
    term
}

fn node_term(rng: &mut TestRng) -> NodeSelectorTerm {
    let mut term = NodeSelectorTerm::default();
    if rng.once_in(10) {
        let values = vec![format!("n{}", rng.below(6))];
        let operator = rng.pick(&["In", "NotIn"]).to_owned();
        term.match_fields = vec![NodeSelectorRequirement { key: "metadata.name".into(), operator, values }];
    }

    for _ in 0..rng.below(3) {
        let (key, operator, values): (&str, &str, &[&str]) = rng.pick(&[
            ("disk", "In", ["ssd"].as_slice()),
            ("disk", "NotIn", ["ssd"].as_slice()),
            ("disk", "Exists", [].as_slice()),
            ("zone", "DoesNotExist", [].as_slice()),
            ("size", "Gt", ["1"].as_slice()),
            ("size", "Lt", ["3"].as_slice()),
            ("zone", "In", ["z0", "z1"].as_slice()),
        ]);
        term.match_expressions.push(NodeSelectorRequirement {
            key: key.into(),
            operator: operator.into(),
            values: values.iter().map(|v| (*v).to_owned()).collect(),
        });
    }

    term
}

fn node_affinity(rng: &mut TestRng) -> NodeAffinity {
    let mut affinity = NodeAffinity::default();
    if rng.once_in(2) {
        let node_selector_terms = (0..rng.below(3)).map(|_| node_term(rng)).collect();
        affinity.required_during_scheduling_ignored_during_execution = Some(NodeSelector { node_selector_terms });
    }

    for _ in 0..rng.below(3) {
        let weight = rng.below(3) as i32 + 1;
        let preference = Some(node_term(rng));
        let term = PreferredSchedulingTerm { weight, preference };
        affinity.preferred_during_scheduling_ignored_during_execution.push(term);
    }

    affinity
}

fn weighted(rng: &mut TestRng) -> WeightedPodAffinityTerm {
    WeightedPodAffinityTerm { weight: rng.below(5) as i32 + 1, pod_affinity_term: Some(pod_term(rng)) }
}

fn affinity(rng: &mut TestRng) -> Affinity {
    let mut affinity = Affinity::default();
    if rng.once_in(3) {
        affinity.node_affinity = Some(node_affinity(rng));
    }

    if rng.once_in(4) {
        affinity.pod_affinity = Some(PodAffinity {
            required_during_scheduling_ignored_during_execution: (0..rng.below(3)).map(|_| pod_term(rng)).collect(),
            preferred_during_scheduling_ignored_during_execution: (0..rng.below(2)).map(|_| weighted(rng)).collect(),
        });
    }

    if rng.once_in(4) {
        affinity.pod_anti_affinity = Some(PodAntiAffinity {
            required_during_scheduling_ignored_during_execution: (0..rng.below(3)).map(|_| pod_term(rng)).collect(),
            preferred_during_scheduling_ignored_during_execution: (0..rng.below(2)).map(|_| weighted(rng)).collect(),
        });
    }

    affinity
}

fn spread(rng: &mut TestRng) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        max_skew: rng.below(2) as i32 + 1,
        topology_key: rng.pick(&KEYS).into(),
        when_unsatisfiable: rng.pick(&["DoNotSchedule", "ScheduleAnyway"]).into(),
        label_selector: selector(rng),
        min_domains: rng.once_in(4).then_some(3),
        node_affinity_policy: rng.pick(&["", "Honor", "Ignore"]).into(),
        node_taints_policy: rng.pick(&["", "Honor", "Ignore"]).into(),
        match_label_keys: if rng.once_in(4) { vec!["version".into()] } else { Vec::new() },
    }
}

fn pod(rng: &mut TestRng, number: u64) -> Pod {
    let mut pod = Pod::default();
    let meta = pod.meta_mut();
    meta.name = format!("p{number}");
    meta.uid = format!("uid-{number}");
    meta.namespace = rng.pick(&NAMESPACES).into();
    if !rng.once_in(5) {
        meta.labels.insert("app".into(), rng.pick(&["web", "db", "cache"]).into());
    }
    if rng.once_in(3) {
        meta.labels.insert("version".into(), rng.pick(&["1", "2"]).into());
    }

    // Start times differ, so that the order of preemption victims is unambiguous.
    pod.status_mut().start_time = Some(Time::from_unix(rng.next() as i64 >> 24, 0));
    let spec = pod.spec_mut();
    spec.priority = Some(rng.below(4) as i32);
    let mut container = Container { name: "main".into(), ..Default::default() };
    let mut requests = Labels::new();
    if !rng.once_in(5) {
        requests.insert("cpu".into(), rng.pick(&["100m", "500m", "1", "3"]).into());
    }
    if !rng.once_in(5) {
        requests.insert("memory".into(), rng.pick(&["64Mi", "512Mi", "1024Mi", "3000Mi"]).into());
    }
    if rng.once_in(8) {
        requests.insert("example.com/gpu".into(), "1".into());
    }

    container.resources = Some(ResourceRequirements { requests, ..Default::default() });
    if rng.once_in(8) {
        let host_ip = rng.pick(&["", "10.0.0.1", "10.0.0.2"]).to_owned();
        let protocol = rng.pick(&["", "UDP"]).to_owned();
        container.ports =
            vec![ContainerPort { host_port: 80, container_port: 80, host_ip, protocol, ..Default::default() }];
    }

    spec.containers = vec![container];
    if rng.once_in(6) {
        spec.node_selector = labels(&[("disk", "ssd")]);
    }

    for _ in 0..rng.below(3) {
        let (key, operator, value, effect) = rng.pick(&[
            ("a", "Equal", "x", ""),
            ("b", "", "x", "NoSchedule"),
            ("", "Exists", "", ""),
            ("a", "Exists", "", "PreferNoSchedule"),
            ("b", "Equal", "y", ""),
        ]);

        if rng.once_in(2) {
            spec.tolerations.push(Toleration {
                key: key.into(),
                operator: operator.into(),
                value: value.into(),
                effect: effect.into(),
                ..Default::default()
            });
        }
    }

    if rng.once_in(2) {
        spec.affinity = Some(Box::new(affinity(rng)));
    }
    if rng.once_in(3) {
        spec.topology_spread_constraints = (0..=rng.below(2)).map(|_| spread(rng)).collect();
    }

    pod
}

/// The core and the reference, which get the same events.
struct Pair {
    world: World,
    core: Core,
    seed: u64,
    cases: u64,
    placed: u64,
    preemptions: u64,
}

impl Pair {
    fn new(seed: u64, rng: &mut TestRng) -> Pair {
        let pack = rng.once_in(2);
        let mut core = Core::new(if pack { Profile::Pack } else { Profile::Spread });
        if rng.once_in(2) {
            core.set_walk_limit(rng.below(3) as usize);
        }

        let mut pair =
            Pair { world: World { pack, ..World::default() }, core, seed, cases: 0, placed: 0, preemptions: 0 };
        for namespace in NAMESPACES {
            pair.label_namespace(rng, namespace);
        }
        pair
    }

    fn label_namespace(&mut self, rng: &mut TestRng, namespace: &str) {
        let labels = labels(&[("team", rng.pick(&["one", "two"]))]);
        self.core.apply(Event::Namespace(namespace.into(), labels.clone()));
        self.world.namespaces.insert(namespace.to_owned(), labels);
    }

    fn upsert_node(&mut self, node: Node) {
        self.core.apply(Event::Node(NodeInfo::new(&node).unwrap()));
        match self.world.nodes.iter_mut().find(|other| other.name() == node.name()) {
            Some(other) => *other = node,
            None => self.world.nodes.push(node),
        }
    }

    fn remove_node(&mut self, at: usize) {
        let node = self.world.nodes.remove(at);
        self.core.apply(Event::NodeGone(node.name().into()));
    }

    fn remove_pod(&mut self, at: usize) {
        let (pod, _) = self.world.pods.remove(at);
        self.core.apply(Event::PodGone(pod.uid().into()));
    }

    fn terminate(&mut self, at: usize) {
        let (pod, place) = &mut self.world.pods[at];
        pod.meta_mut().deletion_timestamp = Some(Time::from_unix(5, 0));
        let mut seen = pod.clone();
        seen.spec_mut().node_name = place.clone().unwrap_or_default();
        self.core.apply(Event::Pod(PodInfo::new(&seen).unwrap()));
    }

    /// Compares the decisions for a new pod. If it fits, its requests count against its node from then on, with or
    /// without an event that confirms the binding.
    fn decide(&mut self, rng: &mut TestRng, pod: Pod) {
        let id = self.core.upsert_pod(PodInfo::new(&pod).unwrap()).unwrap();
        let chosen = self.core.decide(id);
        let context = || format!("seed {} pod {}", self.seed, serde_json::to_string(&pod).unwrap());
        let mut best = None;
        for node in &self.world.nodes {
            let refusal = self.world.refusal(&pod, node);
            let node_id = self.core.node_id(node.name()).unwrap();
            let score = self.core.score(id, node_id);
            assert_eq!(score.is_none(), refusal.is_some(), "{}: {} {refusal:?} {score:?}", context(), node.name());

            if let Some(score) = score {
                let truth = self.world.score(&pod, node);
                let fast = reference::Score {
                    untolerated: score.static_score.untolerated,
                    preference: score.static_score.preference,
                    affinity_weight: score.affinity_weight,
                    spread_penalty: score.spread_penalty,
                    rank: score.rank,
                };
                assert_eq!(fast, truth, "{}: {}", context(), node.name());
                best = best.max(Some((score, node.name().to_owned())));
            }
        }

        let chosen_name = chosen.map(|node| self.core.node_name(node).to_owned());
        assert_eq!(chosen_name, best.map(|(_, name)| name), "{}", context());
        let explanation = self.core.explain(id);
        for reason in &explanation.nodes {
            let node = self.world.nodes.iter().find(|node| node.name() == reason.node).unwrap();
            let agree = reason.reason.is_some() == self.world.refusal(&pod, node).is_some();
            assert!(agree, "{}: explanation {reason:?}", context());
        }

        self.cases += 1;
        if chosen.is_none() && rng.once_in(4) {
            self.compare_preemption(rng, &pod, id);
        }

        if let Some(node) = chosen {
            self.placed += 1;
            self.core.assume(id, node);
            if rng.once_in(2) {
                let mut seen = pod.clone();
                seen.spec_mut().node_name = chosen_name.clone().unwrap();
                self.core.apply(Event::Pod(PodInfo::new(&seen).unwrap()));
            }
            self.world.pods.push((pod, chosen_name));
        } else if rng.once_in(2) {
            self.world.pods.push((pod, None));
        } else {
            self.core.apply(Event::PodGone(pod.uid().into()));
        }
    }

    fn compare_preemption(&mut self, rng: &mut TestRng, pod: &Pod, id: u32) {
        let one = |rng: &mut TestRng| {
            let match_labels = labels(&[("app", rng.pick(&["web", "db"]))]);
            let selector = LabelSelector { match_labels, ..Default::default() };
            (rng.pick(&NAMESPACES).to_owned(), selector, rng.below(2) as i64)
        };
        let budgets: Vec<_> = (0..rng.below(3)).map(|_| one(rng)).collect();
        let fast = budgets.iter().map(|(namespace, selector, allowed)| Budget {
            namespace: namespace.clone(),
            selector: minipod_proto::selector::LabelSelector::from_message(selector).unwrap(),
            allowed: *allowed,
        });
        self.core.set_budgets(fast.collect());

        // Compare twice, with a change in between: the core must not reuse stale results.
        for _ in 0..2 {
            // Among equal nodes, the core chooses the one with the lowest id, and the reference the first one. So the
            // reference gets the nodes in id order.
            let mut world = self.world.clone();
            world.nodes.sort_by_key(|node| self.core.node_id(node.name()));
            let truth = world.preempt(pod, &budgets);
            let chosen = self.core.preempt(id).map(|chosen| {
                let victims = chosen.victims.iter().map(|victim| self.core.pod(*victim).unwrap().uid.to_string());
                (self.core.node_name(chosen.node).to_owned(), victims.collect::<Vec<_>>(), chosen.violations)
            });
            self.preemptions += u64::from(chosen.is_some());
            assert_eq!(chosen, truth, "seed {} {}", self.seed, serde_json::to_string(pod).unwrap());

            if !self.world.pods.is_empty() {
                let at = rng.below(self.world.pods.len() as u64) as usize;
                self.remove_pod(at);
            }
        }
    }

    /// Retries a pending pod. The core caches that it was unschedulable, and must notice if it fits now.
    fn retry(&mut self, rng: &mut TestRng) {
        let waiting: Vec<usize> = (0..self.world.pods.len()).filter(|at| self.world.pods[*at].1.is_none()).collect();
        if let Some(at) = waiting.get(rng.below(8) as usize) {
            let (pod, _) = self.world.pods.remove(*at);
            self.decide(rng, pod);
        }
    }

    fn step(&mut self, rng: &mut TestRng, number: u64) {
        match rng.below(20) {
            0 => {
                let name = format!("n{}", rng.below(12));
                let node = node(rng, &name);
                self.upsert_node(node);
            }
            1 if self.world.nodes.len() > 2 && rng.once_in(3) => {
                let at = rng.below(self.world.nodes.len() as u64) as usize;
                let name = self.world.nodes[at].name().to_owned();
                let on: Vec<String> = self
                    .world
                    .pods
                    .iter()
                    .filter(|(_, place)| place.as_deref() == Some(&name))
                    .map(|(pod, _)| pod.uid().to_owned())
                    .collect();
                for uid in on {
                    let at = self.world.pods.iter().position(|(pod, _)| pod.uid() == uid).unwrap();
                    self.remove_pod(at);
                }
                self.remove_node(at);
            }
            2 if rng.once_in(4) => {
                let namespace = rng.pick(&NAMESPACES);
                self.label_namespace(rng, namespace);
            }
            3 | 4 if !self.world.pods.is_empty() => {
                let at = rng.below(self.world.pods.len() as u64) as usize;
                self.remove_pod(at);
            }
            5 if !self.world.pods.is_empty() => {
                let at = rng.below(self.world.pods.len() as u64) as usize;
                if self.world.pods[at].1.is_some() {
                    self.terminate(at);
                }
            }
            6..9 => self.retry(rng),
            _ => {
                let pod = pod(rng, number);
                self.decide(rng, pod);
            }
        }
    }
}

#[test]
fn the_fast_core_decides_as_the_reference_does() {
    let mut cases = 0;
    let mut placed = 0;
    let mut preemptions = 0;
    let mut seed = 0;
    while cases < 100_000 {
        seed += 1;
        let mut rng = TestRng(seed);
        let mut pair = Pair::new(seed, &mut rng);
        for at in 0..=rng.below(8) {
            let node = node(&mut rng, &format!("n{at}"));
            pair.upsert_node(node);
        }
        for number in 0..60 {
            pair.step(&mut rng, number);
        }

        cases += pair.cases;
        placed += pair.placed;
        preemptions += pair.preemptions;
    }

    // If nearly all pods were rejected, or nearly all placed, the test would prove little.
    assert!(placed * 5 > cases && placed * 5 < cases * 4, "{placed} of {cases} placed");
    assert!(preemptions > 1_000, "{preemptions} preemptions");
}
