//! Tests the default topology spread: a pod avoids its *siblings*, the other pods of its owner or Services. `Core` is
//! the scheduler's node selection engine.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use minipod_proto::Resource;
use minipod_proto::v1::{LabelSelector, OwnerReference, Pod, Time, TopologySpreadConstraint};
use minipod_scheduler::plan::{Core, Event, NodeInfo, PodInfo, Profile, ServiceSelector};
use minipod_scheduler::sim::rng::Rng;

use super::{bound, describe, node, planner, pod, pod_event};

const ZONE: &str = "topology.kubernetes.io/zone";

fn machine(name: &str, cpu: &str, zone: Option<&str>) -> NodeInfo {
    let Event::Node(mut info) = node(name, cpu, "16Gi") else { unreachable!() };
    info.labels.extend(zone.map(|zone| (ZONE.to_owned(), zone.to_owned())));
    info
}

/// A small pod with the label `app`. Unless `kind` is empty, it has an owner whose uid is the app.
fn replica(name: &str, kind: &str, app: &str) -> Pod {
    let mut pod = pod(name, "20m", "32Mi");
    pod.meta_mut().labels.insert("app".into(), app.into());
    if !kind.is_empty() {
        let owner = OwnerReference { kind: kind.into(), uid: app.into(), ..OwnerReference::default() };
        pod.meta_mut().owner_references.push(OwnerReference { controller: Some(true), ..owner });
    }
    pod
}

fn service(namespace: &str, app: &str) -> Event {
    let selector = ServiceSelector { namespace: namespace.into(), labels: [("app".into(), app.into())].into() };
    Event::Service(format!("{namespace}/{app}").into(), selector)
}

/// Identical nodes a, b, c and so on, in these zones. Each is a little fuller than the one before.
fn cluster(profile: Profile, zones: &[Option<&str>]) -> Core {
    let mut core = Core::new(profile);
    for (index, (name, zone)) in ["a", "b", "c", "d"].into_iter().zip(zones).enumerate() {
        core.apply(Event::Node(machine(name, "4", *zone)));
        core.apply(bound(&pod(&format!("other-{name}"), &format!("{}m", 100 + 300 * index), "1Mi"), name));
    }
    core
}

/// Places a pod without waiting for a confirmed binding, as within one batch, and returns its node.
fn place(core: &mut Core, pod: &Pod) -> String {
    let id = core.upsert_pod(PodInfo::new(pod).unwrap()).unwrap();
    let node = core.decide(id).expect("a node");
    core.assume(id, node);
    core.node_name(node).to_owned()
}

fn place_three(core: &mut Core, kind: &str, app: &str) -> String {
    (0..3).map(|number| place(core, &replica(&format!("{app}-{number}"), kind, app))).collect()
}

#[test]
fn replicas_go_to_different_nodes_and_other_pods_to_the_emptiest() {
    for (profile, kind, namespace_of_service, wanted) in [
        (Profile::Spread, "ReplicaSet", "other", "abc"),
        (Profile::Spread, "ReplicationController", "other", "abc"),
        (Profile::Spread, "StatefulSet", "other", "abc"),
        (Profile::Spread, "Job", "other", "aaa"),
        (Profile::Spread, "", "other", "aaa"),
        (Profile::Spread, "Job", "default", "abc"),
        (Profile::Spread, "", "default", "abc"),
        (Profile::Pack, "ReplicaSet", "default", "ccc"),
    ] {
        let mut core = cluster(profile, &[None; 3]);
        core.apply(service(namespace_of_service, "web"));
        assert_eq!(place_three(&mut core, kind, "web"), wanted, "{profile:?} {kind} {namespace_of_service}");
    }
}

#[test]
fn the_second_replica_goes_to_another_zone() {
    for (zones, wanted) in [
        ([Some("x"), Some("x"), Some("x"), Some("y")], "adb"),
        ([None, None, Some("x"), Some("y")], "acd"),
        ([Some("x"); 4], "abc"),
    ] {
        assert_eq!(place_three(&mut cluster(Profile::Spread, &zones), "ReplicaSet", "web"), wanted, "{zones:?}");
    }
}

#[test]
fn a_restart_and_a_replacement_keep_the_replicas_apart() {
    let mut core = cluster(Profile::Spread, &[None; 3]);
    assert_eq!(place_three(&mut core, "ReplicaSet", "old"), "abc");
    assert_eq!(place_three(&mut core, "ReplicaSet", "new"), "abc");
    let mut ending = replica("new-2", "ReplicaSet", "new");
    ending.meta_mut().deletion_timestamp = Some(Time::from_unix(2000, 0));
    core.apply(bound(&ending, "c"));
    assert_eq!(place(&mut core, &replica("new-3", "ReplicaSet", "new")), "c", "a pod that ends does not count");
}

#[test]
fn constraints_of_the_pod_replace_the_default() {
    let mut core = cluster(Profile::Spread, &[Some("x"); 3]);
    for number in 0..3 {
        let mut pod = replica(&format!("web-{number}"), "ReplicaSet", "web");
        pod.spec_mut().topology_spread_constraints.push(TopologySpreadConstraint {
            max_skew: 1,
            topology_key: ZONE.into(),
            when_unsatisfiable: "ScheduleAnyway".into(),
            label_selector: Some(LabelSelector::default()),
            ..TopologySpreadConstraint::default()
        });
        assert_eq!(place(&mut core, &pod), "a");
    }
}

#[test]
fn new_pods_are_scheduled_in_arrival_order() {
    let mut planner = planner();
    planner.observe(node("a", "4", "4Gi"));
    planner.observe(node("b", "4", "4Gi"));
    for (arrival, name) in [(1, "z"), (2, "y"), (3, "z")] {
        let info = PodInfo::new(&replica(name, "ReplicaSet", "web")).unwrap();
        planner.observe(Event::Pod(PodInfo { arrival, ..info }));
    }
    assert_eq!(describe(planner.plan(0, 100)), ["z->a", "y->b"]);
}

/// A core, with plain lists of the objects that it has received.
struct Model {
    core: Core,
    nodes: BTreeMap<String, NodeInfo>,
    /// All zones that nodes have had.
    zones: BTreeSet<String>,
    /// The apps that have a Service.
    services: BTreeSet<String>,
    pods: Vec<Pod>,
}

impl Model {
    fn set_node(&mut self, name: &str, zones: usize, rng: &mut Rng) {
        let zone = [None, Some("x"), Some("y"), Some("z")][rng.below(zones + 1)];
        let mut info = machine(name, ["100m", "4", "4", "64"][rng.below(4)], zone);
        info.unschedulable = rng.below(8) == 0;
        self.zones.extend(zone.map(str::to_owned));
        self.core.apply(Event::Node(info.clone()));
        self.nodes.insert(name.to_owned(), info);
    }

    /// The node of each sibling of a pod.
    fn sibling_nodes(&self, pod: &Pod) -> Vec<&NodeInfo> {
        let app = &pod.meta().labels["app"];
        let is_sibling = |other: &&Pod| match pod.meta().controller() {
            Some(owner) => other.meta().controller() == Some(owner),
            None => self.services.contains(app) && other.meta().labels["app"] == *app,
        };
        let siblings = self.pods.iter().filter(is_sibling).filter(|other| !other.is_terminating());
        siblings.filter_map(|other| self.nodes.get(other.node_name()?)).collect()
    }

    /// The spread penalty of a node, computed naively from the nodes of all siblings.
    fn spread_penalty(&self, sibling_nodes: &[&NodeInfo], node: &str) -> i64 {
        let weight = |domains: usize| (((domains + 2) as f64).ln() * 1000.0).round() as i64;
        let zone = self.nodes[node].labels.get(ZONE);
        let of_home = |home: &NodeInfo| {
            let is_in_zone = !self.zones.is_empty() && home.labels.get(ZONE) == zone;
            i64::from(*home.name == *node) * weight(self.nodes.len()) + i64::from(is_in_zone) * weight(self.zones.len())
        };
        sibling_nodes.iter().copied().map(of_home).sum()
    }

    /// Places a pod, and checks that it gets the node with the best score, and that the scores have the right spread
    /// penalty.
    fn place(&mut self, mut pod: Pod, case: &str) {
        let id = self.core.upsert_pod(PodInfo::new(&pod).unwrap()).unwrap();
        let chosen = self.core.decide(id);
        let sibling_nodes = self.sibling_nodes(&pod);
        let spread_penalties: Vec<i64> =
            self.nodes.keys().map(|name| self.spread_penalty(&sibling_nodes, name)).collect();
        let mut best = None;

        for (name, spread_penalty) in self.nodes.keys().zip(spread_penalties) {
            let node = self.core.node_id(name).unwrap();
            let score = self.core.score(id, node);
            assert!(score.is_none_or(|score| score.spread_penalty == Reverse(spread_penalty)), "{case}: {name}");
            best = best.max(score);
        }

        assert_eq!(chosen, best.map(|score| score.first.0), "{case}");
        if let Some(node) = chosen {
            pod.spec_mut().node_name = self.core.node_name(node).to_owned();
            self.core.apply(pod_event(&pod));
        }
        self.pods.push(pod);
    }

    /// Removes a pod, marks it for deletion, or orphans it.
    fn change_pod(&mut self, rng: &mut Rng) {
        let mut pod = self.pods.swap_remove(rng.below(self.pods.len()));
        match rng.below(3) {
            0 => return self.core.apply(Event::PodGone(pod.uid().into())),
            1 => pod.meta_mut().deletion_timestamp = Some(Time::from_unix(2000, 0)),
            _ => pod.meta_mut().owner_references.clear(),
        }
        self.core.apply(pod_event(&pod));
        self.pods.push(pod);
    }
}

#[test]
fn every_search_method_finds_the_least_crowded_node() {
    let mut steps_with_indexes = 0;
    for seed in 0..24 {
        let mut rng = Rng::new(seed);
        let zones = 3 * rng.below(2);
        let mut model = Model {
            core: Core::new(Profile::Spread),
            nodes: BTreeMap::new(),
            zones: BTreeSet::new(),
            services: BTreeSet::new(),
            pods: Vec::new(),
        };
        model.core.set_walk_limit([0, 2, 48][rng.below(3)]);
        for number in 0..12 {
            model.set_node(&format!("n{number}"), zones, &mut rng);
        }

        for step in 0..300 {
            let app = ["web", "db", "cache"][rng.below(3)];
            let node = format!("n{}", rng.below(16));
            match rng.below(20) {
                0 | 1 => model.set_node(&node, zones, &mut rng),
                2 => {
                    model.nodes.remove(&node);
                    model.core.apply(Event::NodeGone(node.into()));
                }
                3 if model.services.remove(app) => {
                    model.core.apply(Event::ServiceGone(format!("default/{app}").into()))
                }
                3 | 4 => {
                    model.services.insert(app.to_owned());
                    model.core.apply(service("default", app));
                }
                5..=8 if !model.pods.is_empty() => model.change_pod(&mut rng),
                _ => {
                    let mut pod = replica(&format!("p{step}"), ["ReplicaSet", ""][rng.below(2)], app);
                    // As in a StatefulSet, one owner's pods may have different labels, and so different equivalence
                    // classes.
                    pod.meta_mut().labels.insert("index".into(), rng.below(8).to_string());
                    model.place(pod, &format!("seed {seed}, step {step}"));
                }
            }
            steps_with_indexes += usize::from(model.core.spread_index_count() > 0);
        }
    }

    assert!(steps_with_indexes > 1000, "the orders of families were hardly tested: {steps_with_indexes}");
}

#[test]
fn a_large_spread_group_is_indexed_only_while_its_pods_are_placed() {
    let mut core = Core::new(Profile::Spread);
    for number in 0..2000 {
        let name = format!("n{number}");
        core.apply(Event::Node(machine(&name, "4", Some(["x", "y", "z"][number % 3]))));
        core.apply(bound(&pod(&format!("other-{number}"), &format!("{}m", 1 + number / 1000 * 2000), "1Mi"), &name));
    }

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for number in 0..4000 {
        *counts.entry(place(&mut core, &replica(&format!("web-{number}"), "ReplicaSet", "web"))).or_default() += 1;
    }

    assert_eq!((counts.len(), core.spread_index_count()), (2000, 1));
    assert!(counts.values().all(|count| (1..=3).contains(count)));
    for number in 0..2000 {
        place(&mut core, &pod(&format!("plain-{number}"), "1m", "1Mi"));
    }
    assert_eq!(core.spread_index_count(), 0);
}
