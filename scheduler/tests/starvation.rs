//! Tests in virtual time that no pod starves and that the planner (the scheduling queue) never stalls, with streams of
//! small pods and with unschedulable pods.
//!
//! Small pods could take all resources as soon as they are freed. So when a large pod or a *gang* (pods that must be
//! bound together) has waited for [`RESERVE_AFTER_MS`], the planner reserves nodes for it and keeps other pods off
//! them. The planner's *core* is its indexed model of the cluster.

use std::collections::VecDeque;
use std::time::Instant;

use minipod_proto::Resource;
use minipod_proto::v1::{
    Affinity, Container, LabelSelector, Node, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
    Pod, PodAffinity, PodAffinityTerm, ResourceRequirements, Time,
};
use minipod_scheduler::plan::{BindOutcome, Event, NodeInfo, Planner, PodInfo, Profile, Settings, Step};

const RESERVE_AFTER_MS: i64 = 30_000;
const NODES: usize = 10;
/// A small pod takes a quarter of a node and runs for this long.
const RUN_MS: i64 = 20_000;
const TICK_MS: i64 = 100;

fn node(name: &str, cpu: &str) -> Event {
    let mut node = Node::default();
    node.meta_mut().name = name.into();
    node.meta_mut().labels.insert("kubernetes.io/hostname".into(), name.into());
    let amounts = [("cpu", cpu), ("memory", "64Gi"), ("pods", "110")];
    node.status_mut().allocatable = amounts.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    Event::Node(NodeInfo::new(&node).unwrap())
}

fn pod(name: &str, cpu: &str, created_ms: i64) -> Pod {
    let mut pod = Pod::default();
    let meta = pod.meta_mut();
    (meta.name, meta.namespace, meta.uid) = (name.into(), "default".into(), format!("uid-{name}"));
    meta.creation_timestamp = Some(Time::from_unix(1000 + created_ms / 1000, 0));
    pod.spec_mut().scheduler_name = "default-scheduler".into();
    let requests = [("cpu".to_owned(), cpu.to_owned())].into();
    let resources = Some(ResourceRequirements { requests, ..Default::default() });
    pod.spec_mut().containers = vec![Container { name: "main".into(), resources, ..Default::default() }];
    pod
}

/// A cluster in virtual time. It binds every proposed pod at once, and terminates small pods after their run time.
struct World {
    planner: Planner,
    pods: std::collections::HashMap<String, Pod>,
    ends: VecDeque<(i64, String)>,
    now_ms: i64,
    made: usize,
    /// Names of the bound pods, with the time of the binding.
    bound: std::collections::HashMap<String, i64>,
}

impl World {
    fn new() -> World {
        World::of(NODES)
    }

    fn of(nodes: usize) -> World {
        let name = "default-scheduler".into();
        let settings = Settings { name, shard: (0, 1), profile: Profile::Spread, reserve_after_ms: RESERVE_AFTER_MS };
        let mut world = World {
            planner: Planner::new(settings),
            pods: Default::default(),
            ends: VecDeque::new(),
            now_ms: 0,
            made: 0,
            bound: Default::default(),
        };
        (0..nodes).for_each(|at| world.planner.observe(node(&format!("n{at}"), "4")));
        world
    }

    fn add(&mut self, pod: Pod) {
        self.planner.observe(Event::Pod(PodInfo::new(&pod).unwrap()));
        self.pods.insert(pod.uid().to_owned(), pod);
    }

    /// Adds small pods until twenty are pending, so that any free capacity is taken at once.
    fn add_small_pods(&mut self) {
        let (ready, waiting, _) = self.planner.counts();
        for _ in ready + waiting..20 {
            self.made += 1;
            self.add(pod(&format!("small-{:06}", self.made), "1", self.now_ms));
        }
    }

    fn tick(&mut self) {
        self.now_ms += TICK_MS;
        while self.ends.front().is_some_and(|(end, _)| *end <= self.now_ms) {
            let (_, uid) = self.ends.pop_front().unwrap();
            self.pods.remove(&uid);
            self.planner.observe(Event::PodGone(uid.as_str().into()));
        }
        self.add_small_pods();
        self.bind();
    }

    /// Advances the time without any small pod arriving or finishing.
    fn idle(&mut self, time_ms: i64) {
        for _ in 0..time_ms / TICK_MS {
            self.now_ms += TICK_MS;
            self.bind();
        }
    }

    fn bind(&mut self) {
        for step in self.planner.plan(self.now_ms, 1000) {
            let (Step::Bind(all) | Step::BindAll(all)) = step else { continue };
            for binding in all {
                let mut pod = self.pods.remove(&*binding.uid).unwrap();
                pod.spec_mut().node_name = binding.node.clone();
                self.planner.resolve(&binding.uid, BindOutcome::Bound, self.now_ms);
                self.planner.observe(Event::Pod(PodInfo::new(&pod).unwrap()));
                self.bound.insert(pod.name().to_owned(), self.now_ms);

                // The small pods finish at different times, so that a node is never empty by chance.
                if pod.name().starts_with("small") {
                    let end = self.now_ms + RUN_MS - (self.made as i64 % 7) * 1000;
                    let at = self.ends.partition_point(|(other, _)| *other <= end);
                    self.ends.insert(at, (end, pod.uid().to_owned()));
                }
                self.pods.insert(pod.uid().to_owned(), pod);
            }
        }
    }

    /// Lets the stream run until all these pods are bound. Returns how long that took.
    fn until_bound(&mut self, names: &[String], limit_ms: i64) -> i64 {
        let from = self.now_ms;
        while !names.iter().all(|name| self.bound.contains_key(name)) {
            self.tick();
            let waited = self.now_ms - from;
            assert!(
                waited <= limit_ms,
                "not bound after {waited} ms; held: {:?}",
                self.planner.core().reserved_nodes()
            );
        }
        self.now_ms - from
    }

    fn warm_up(&mut self) {
        while self.now_ms < 2 * RUN_MS {
            self.tick();
        }
        assert!(self.bound.len() > 40, "the stream flows");
    }
}

/// Maximum wait of a large pod: until a node is reserved for it, and then until the small pods there have terminated.
/// Two seconds are for the checks in between.
const MAX_WAIT_MS: i64 = RESERVE_AFTER_MS + RUN_MS + 2_000;

#[test]
fn a_stream_of_small_pods_does_not_starve_a_large_pod() {
    let mut world = World::new();
    world.warm_up();
    world.add(pod("large", "4", world.now_ms + 3_600_000));
    let took = world.until_bound(&["large".to_owned()], MAX_WAIT_MS);
    assert!(took > TICK_MS, "it had to wait: the test is one of waiting");
    let before = world.bound.len();
    (0..200).for_each(|_| world.tick());
    assert!(world.bound.len() > before, "the stream goes on");
    assert!(world.planner.core().reserved_nodes().is_empty(), "nothing is held any more");
}

#[test]
fn a_large_gang_is_fully_scheduled_despite_a_stream_of_small_pods() {
    let mut world = World::new();
    world.warm_up();
    let names: Vec<String> = (0..NODES - 2).map(|at| format!("gang-{at}")).collect();
    for name in &names {
        let mut member = pod(name, "4", world.now_ms + 3_600_000);
        let annotations = &mut member.meta_mut().annotations;
        annotations.insert("minipod.dev/pod-group".into(), "job".into());
        annotations.insert("minipod.dev/pod-group-min-count".into(), names.len().to_string());
        world.add(member);
    }

    world.until_bound(&names, MAX_WAIT_MS);
    let times: std::collections::BTreeSet<i64> = names.iter().map(|name| world.bound[name]).collect();
    assert_eq!(times.len(), 1, "all in one transaction");
}

#[test]
fn several_large_pods_are_scheduled_in_turn() {
    let mut world = World::new();
    world.warm_up();
    let names: Vec<String> = (0..3).map(|at| format!("large-{at}")).collect();
    for name in &names {
        // The labels differ, so that the planner does not treat these pods as one group with equal requirements.
        let mut large = pod(name, "4", world.now_ms + 3_600_000);
        large.meta_mut().labels.insert("which".into(), name.clone());
        world.add(large);
    }

    // The planner reserves nodes for one pod at a time, so the waits add up. It prefers the node with the most churn,
    // so it may first reserve a node on which another large pod runs.
    world.until_bound(&names, names.len() as i64 * MAX_WAIT_MS);
}

#[test]
fn a_node_that_never_drains_is_not_reserved_forever() {
    let mut world = World::new();
    // This node always has the most free capacity, but the pod on it never finishes.
    world.planner.observe(node("stuck", "5"));
    let mut blocker = pod("squatter", "2", 0);
    blocker.spec_mut().node_name = "stuck".into();
    world.add(blocker);
    world.warm_up();
    world.add(pod("large", "4", world.now_ms + 3_600_000));

    // The planner first reserves that node, which does not help, and then another one.
    world.until_bound(&["large".to_owned()], MAX_WAIT_MS + RESERVE_AFTER_MS + RUN_MS);
    assert_ne!(world.pods["uid-large"].node_name(), Some("stuck"));
}

fn in_group(mut pod: Pod, group: &str, min_count: usize) -> Pod {
    let annotations = &mut pod.meta_mut().annotations;
    annotations.insert("minipod.dev/pod-group".into(), group.into());
    annotations.insert("minipod.dev/pod-group-min-count".into(), min_count.to_string());
    pod
}

#[test]
fn a_replacement_member_may_use_the_gangs_reserved_nodes() {
    let mut world = World::of(2);
    for at in 0..2 {
        let mut running = pod(&format!("running-{at}"), "4", 0);
        running.spec_mut().node_name = format!("n{at}");
        world.add(running);
    }

    let member = |name: &str| in_group(pod(name, "4", 0), "job", 2);
    world.add(member("first"));
    world.add(member("second"));
    world.idle(RESERVE_AFTER_MS + 2_000);
    assert_eq!(world.planner.core().reserved_nodes().len(), 2);

    world.planner.observe(Event::PodGone("uid-second".into()));
    world.add(member("instead"));
    for at in 0..2 {
        world.planner.observe(Event::PodGone(format!("uid-running-{at}").into()));
    }

    world.idle(2 * TICK_MS);
    assert_eq!(world.bound.len(), 2, "{:?}", world.bound);
}

/// Affinity to pods with the label `app`.
fn near(app: &str, topology_key: &str) -> Affinity {
    let match_labels = [("app".to_owned(), app.to_owned())].into();
    let term = PodAffinityTerm {
        topology_key: topology_key.into(),
        label_selector: Some(LabelSelector { match_labels, ..Default::default() }),
        ..Default::default()
    };
    let near = PodAffinity { required_during_scheduling_ignored_during_execution: vec![term], ..Default::default() };
    Affinity { pod_affinity: Some(near), ..Default::default() }
}

#[test]
fn gang_members_can_have_affinity_to_a_later_member() {
    let mut world = World::of(2);
    // The planner tries the members in uid order, so the first two depend on a later member.
    for (name, app, wants) in
        [("1-worker", "worker", "cache"), ("2-cache", "cache", "leader"), ("3-leader", "leader", "")]
    {
        let mut member = in_group(pod(name, "1", 0), "job", 3);
        member.meta_mut().labels.insert("app".into(), app.into());
        if !wants.is_empty() {
            member.spec_mut().affinity = Some(Box::new(near(wants, "kubernetes.io/hostname")));
        }
        world.add(member);
    }

    world.idle(TICK_MS);
    assert_eq!(world.bound.len(), 3, "{:?}", world.bound);
}

/// The web pods need a db pod on their node. The only node is reserved for them, but the db pod must still be scheduled
/// there.
#[test]
fn a_reservation_does_not_block_a_pod_that_its_owner_needs() {
    for together in [1, 2] {
        let mut world = World::of(1);
        for at in 0..together {
            let mut web = pod(&format!("web-{at}"), "1", 0);
            web.spec_mut().affinity = Some(Box::new(near("db", "kubernetes.io/hostname")));
            world.add(if together > 1 { in_group(web, "web", together) } else { web });
        }

        world.idle(RESERVE_AFTER_MS + 500);
        assert!(world.bound.is_empty());
        let mut db = pod("db", "1", 0);
        db.meta_mut().labels.insert("app".into(), "db".into());
        world.add(db);

        // The planner checks once a second whether the reservation has helped.
        world.idle(5_000);
        assert_eq!(world.bound.len(), 1 + together, "{:?}", world.bound);
    }
}

#[test]
fn nodes_blocked_by_long_running_pods_are_not_reserved() {
    // The large pod fits only after the running pod has terminated. So the planner must reserve the node only if the
    // running pod can finish on its own, which depends on its restart policy.
    for (restart_policy, is_reserved) in [("Never", true), ("Always", false)] {
        let mut world = World::of(1);
        let mut running = pod("running", "2", 0);
        running.spec_mut().node_name = "n0".into();
        running.spec_mut().restart_policy = restart_policy.into();
        world.add(running);
        world.add(pod("large", "3", 0));
        world.idle(RESERVE_AFTER_MS + 2_000);
        assert_eq!(!world.planner.core().reserved_nodes().is_empty(), is_reserved, "{restart_policy}");

        world.add(pod("small", "1", 0));
        world.idle(TICK_MS);
        assert_eq!(!world.bound.contains_key("small"), is_reserved, "{restart_policy}");
    }
}

#[test]
fn oversized_pods_do_not_block_reservations_for_others() {
    let mut world = World::of(1);
    let mut running = pod("running", "2", 0);
    running.spec_mut().node_name = "n0".into();
    world.add(running);

    // These pods are larger than any node, and each has a different size. All of them are queued ahead of the pod that
    // a reservation can help.
    (0..20).for_each(|at| world.add(pod(&format!("huge-{at:02}"), &format!("{}", 100 + at), 0)));
    world.add(pod("large", "3", 0));
    world.idle(RESERVE_AFTER_MS + 5_000);
    assert_eq!(world.planner.core().reserved_nodes(), ["n0"]);
}

/// A pod with a rule that selects namespaces by their labels. When such labels change, the core rebuilds all its
/// indexes.
fn ruled_by_namespaces() -> Pod {
    let mut ruled = pod("ruled", "1", 0);
    let mut affinity = near("nobody", "kubernetes.io/hostname");
    let terms = &mut affinity.pod_affinity.as_mut().unwrap().required_during_scheduling_ignored_during_execution;
    terms[0].namespace_selector = Some(LabelSelector::default());
    ruled.spec_mut().affinity = Some(Box::new(affinity));
    ruled
}

#[test]
fn an_index_rebuild_does_not_delay_preemption() {
    let mut world = World::of(1);
    for (name, priority) in [("same", 10), ("low", 0)] {
        let mut running = pod(name, "2", 0);
        (running.spec_mut().priority, running.spec_mut().node_name) = (Some(priority), "n0".into());
        world.add(running);
    }

    let mut high = pod("high", "3", 0);
    high.spec_mut().priority = Some(10);
    world.add(high);
    world.add(ruled_by_namespaces());
    world.idle(TICK_MS);
    world.planner.observe(Event::Namespace("default".into(), [("team".to_owned(), "one".to_owned())].into()));
    world.planner.observe(Event::PodGone("uid-same".into()));

    let steps = world.planner.plan(2_000, 100);
    let ended = |step: &Step| matches!(step, Step::Evict(one) if &*one.victims[0].pod == "low");
    assert!(steps.iter().any(ended), "{steps:?}");
}

#[test]
fn a_reservation_survives_an_index_rebuild() {
    let asking = |name: &str, resource: &str| {
        let mut pod = pod(name, "1", 0);
        let resources = pod.spec_mut().containers[0].resources.as_mut().unwrap();
        resources.requests.insert(resource.into(), "1".into());
        pod
    };

    let mut world = World::of(0);
    // The core numbers resources in order of first appearance. It sees this misspelt one first and later forgets it, so
    // the number of `example.com/gpu` changes while the node is reserved.
    world.add(asking("misspelt", "example.com/gpv"));
    let Event::Node(mut info) = node("n0", "4") else { panic!("a node") };
    info.allocatable.push(("example.com/gpu".into(), 1));
    world.planner.observe(Event::Node(info));

    let mut running = asking("running", "example.com/gpu");
    running.spec_mut().node_name = "n0".into();
    world.add(running);
    world.add(asking("next", "example.com/gpu"));
    world.add(ruled_by_namespaces());
    world.idle(RESERVE_AFTER_MS + 2_000);
    assert_eq!(world.planner.core().reserved_nodes(), ["n0"]);

    world.planner.observe(Event::PodGone("uid-misspelt".into()));
    world.planner.observe(Event::Namespace("default".into(), [("team".to_owned(), "one".to_owned())].into()));
    world.idle(5_000);
    assert_eq!(world.planner.core().reserved_nodes(), ["n0"]);

    world.planner.observe(Event::PodGone("uid-running".into()));
    world.idle(TICK_MS);
    assert_eq!(world.bound.keys().collect::<Vec<_>>(), ["next"]);
}

fn required(values: Vec<String>) -> Affinity {
    let requirement = NodeSelectorRequirement { key: "kubernetes.io/hostname".into(), operator: "In".into(), values };
    let term = NodeSelectorTerm { match_expressions: vec![requirement], ..Default::default() };
    let required = Some(NodeSelector { node_selector_terms: vec![term] });
    let node_affinity =
        Some(NodeAffinity { required_during_scheduling_ignored_during_execution: required, ..Default::default() });
    Affinity { node_affinity, ..Default::default() }
}

#[test]
fn unschedulable_pods_are_explained_and_block_no_others() {
    let mut world = World::new();
    // A selector that lists more nodes than any cluster has.
    let mut many = pod("many", "1", 0);
    many.spec_mut().affinity = Some(Box::new(required((0..1_000_000).map(|at| format!("host-{at}")).collect())));

    // Affinity with a topology key that no node has.
    let mut unknown = pod("unknown", "1", 0);
    unknown.spec_mut().affinity = Some(Box::new(near("b", "no/such-key")));
    world.add(many);
    world.add(unknown);

    let mut longest = std::time::Duration::ZERO;
    let mut reports = Vec::new();
    for at in 0..100 {
        world.add(pod(&format!("fine-{at}"), "10m", 0));
        let started = Instant::now();
        for step in world.planner.plan(at, 1000) {
            match step {
                Step::Bind(all) => world.bound.extend(all.iter().map(|one| (one.pod.to_string(), at))),
                Step::Report(all) => reports.extend(all.into_iter().map(|one| (one.pod.to_string(), one.message))),
                other => panic!("{other:?}"),
            }
        }
        longest = longest.max(started.elapsed());
    }

    assert_eq!(world.bound.len(), 100, "everybody else is served");
    let message = |pod: &str| reports.iter().find(|(name, _)| name == pod).map(|(_, message)| message.as_str());
    assert!(message("many").unwrap().contains("labels do not match"), "{reports:?}");
    assert!(message("unknown").unwrap().contains("has no label no/such-key"), "{reports:?}");

    // This limit is not a performance target: the scheduler's `/healthz` fails on any machine if planning blocks for
    // thirty seconds.
    assert!(longest < std::time::Duration::from_secs(30), "{longest:?}");
}

#[test]
fn preemption_does_not_loop() {
    let name = "default-scheduler".into();
    let settings = Settings { name, shard: (0, 1), profile: Profile::Spread, reserve_after_ms: RESERVE_AFTER_MS };
    let mut planner = Planner::new(settings);
    planner.observe(node("a", "4"));
    let of = |name: &str, priority: i32| {
        let mut pod = pod(name, "4", 0);
        pod.spec_mut().priority = Some(priority);
        pod
    };

    // Each of the three pods fills the node. The highest-priority pod preempts the lowest, and stays.
    let mut running = of("low", 0);
    running.spec_mut().node_name = "a".into();
    planner.observe(Event::Pod(PodInfo::new(&running).unwrap()));
    planner.observe(Event::Pod(PodInfo::new(&of("mid", 5)).unwrap()));
    planner.observe(Event::Pod(PodInfo::new(&of("high", 9)).unwrap()));

    let mut evictions = Vec::new();
    let mut bindings = Vec::new();
    for turn in 0..1000 {
        let now_ms = turn * 1000;
        for step in planner.plan(now_ms, 100) {
            match step {
                Step::Evict(one) => {
                    for victim in one.victims {
                        evictions.push(victim.pod.to_string());
                        planner.observe(Event::PodGone(victim.uid.into()));
                        // The victim's owner creates a new pod at once.
                        planner.observe(Event::Pod(PodInfo::new(&of(&format!("low-{turn}"), 0)).unwrap()));
                    }
                }
                Step::Bind(all) => {
                    for one in all {
                        planner.resolve(&one.uid, BindOutcome::Bound, now_ms);
                        let mut bound = of(&one.pod, if &*one.pod == "high" { 9 } else { 0 });
                        bound.spec_mut().node_name = one.node.clone();
                        planner.observe(Event::Pod(PodInfo::new(&bound).unwrap()));
                        bindings.push(one.pod.to_string());
                    }
                }
                Step::BindAll(_) | Step::Report(_) => {}
            }
        }
    }

    assert_eq!((evictions, bindings), (vec!["low".to_owned()], vec!["high".to_owned()]));
}
