//! Tests that the resources freed by preemption go to the right pod.
//!
//! The planner (the scheduling queue) evicts lower-priority *victims* for a pending pod, and records the node in its
//! `status.nominatedNodeName`. A *gang*, whose pods must be bound together, may preempt on several nodes. The *gateway*
//! is a node's built-in ingress proxy, which occupies host ports.

use minipod_proto::Resource;
use minipod_proto::v1::{Container, ContainerPort, Node, Pod, ResourceRequirements, Time};
use minipod_scheduler::plan::{Event, NodeInfo, Planner, PodInfo, PodState, Profile, Settings, Step};

fn planner_of(shard: (u32, u32)) -> Planner {
    let name = "default-scheduler".into();
    Planner::new(Settings { name, shard, profile: Profile::Spread, reserve_after_ms: 30_000 })
}

fn planner(nodes: &[(&str, &str)]) -> Planner {
    with_nodes(planner_of((0, 1)), nodes)
}

fn with_nodes(mut planner: Planner, nodes: &[(&str, &str)]) -> Planner {
    for (name, cpu) in nodes {
        planner.observe(Event::Node(node(name, cpu)));
    }
    planner
}

fn node(name: &str, cpu: &str) -> NodeInfo {
    let mut node = Node::default();
    node.meta_mut().name = name.into();
    let amounts = [("cpu", cpu), ("memory", "64Gi"), ("pods", "110")];
    node.status_mut().allocatable = amounts.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    NodeInfo::new(&node).unwrap()
}

fn pod(name: &str, cpu: &str, priority: i32) -> Pod {
    let mut pod = Pod::default();
    let meta = pod.meta_mut();
    (meta.name, meta.namespace, meta.uid) = (name.into(), "default".into(), format!("uid-{name}"));
    let spec = pod.spec_mut();
    (spec.scheduler_name, spec.priority) = ("default-scheduler".into(), Some(priority));
    let requests = [("cpu".to_owned(), cpu.to_owned())].into();
    let resources = Some(ResourceRequirements { requests, ..Default::default() });
    spec.containers = vec![Container { name: "main".into(), resources, ..Default::default() }];
    pod
}

fn member(group: &str, name: &str, cpu: &str, priority: i32, min: usize) -> Pod {
    let mut pod = pod(name, cpu, priority);
    let annotations = &mut pod.meta_mut().annotations;
    annotations.insert("minipod.dev/pod-group".into(), group.into());
    annotations.insert("minipod.dev/pod-group-min-count".into(), min.to_string());
    pod
}

fn on(mut pod: Pod, node: &str) -> Pod {
    pod.spec_mut().node_name = node.into();
    pod
}

fn ending(mut pod: Pod) -> Pod {
    pod.meta_mut().deletion_timestamp = Some(Time::from_unix(30, 0));
    pod
}

fn nominated(mut pod: Pod, node: &str) -> Pod {
    pod.status_mut().nominated_node_name = node.into();
    pod
}

fn see(planner: &mut Planner, pod: &Pod) {
    planner.observe(Event::Pod(PodInfo::new(pod).unwrap()));
}

/// Calls `plan`, and formats its bindings as `pod->node` and its preemptions as `end VICTIMS for NAME: pod@node`. `end`
/// means evict. Omits the reports of why pods are pending.
fn steps(planner: &mut Planner, now_ms: i64) -> Vec<String> {
    let shown = planner.plan(now_ms, 100).into_iter().filter_map(|step| match step {
        Step::Bind(all) => {
            Some(all.iter().map(|one| format!("{}->{}", one.pod, one.node)).collect::<Vec<_>>().join(" "))
        }
        Step::BindAll(all) => {
            let all: Vec<String> = all.iter().map(|one| format!("{}->{}", one.pod, one.node)).collect();
            Some(format!("together {}", all.join(" ")))
        }
        Step::Evict(one) => {
            let mut victims: Vec<&str> = one.victims.iter().map(|victim| &*victim.pod).collect();
            victims.sort_unstable();
            let mut placements: Vec<String> =
                one.nominees.iter().map(|one| format!("{}@{}", one.pod, one.node)).collect();
            placements.sort_unstable();
            Some(format!("end {} for {}: {}", victims.join(" "), one.preemptor, placements.join(" ")))
        }
        Step::Report(_) => None,
    });
    shown.collect()
}

#[test]
fn another_schedulers_nomination_yields_only_to_higher_priority() {
    let mut all = planner(&[("a", "2")]);
    let mut foreign = nominated(pod("foreign", "2", 5), "a");
    foreign.spec_mut().scheduler_name = "other".into();
    see(&mut all, &foreign);
    let pod_state = PodState::Placed("it gets a place on a when others there have ended".into());
    assert_eq!(all.pod_state("uid-foreign"), Some(pod_state));
    for (name, priority) in [("lower", 1), ("equal", 5)] {
        see(&mut all, &pod(name, "2", priority));
    }
    assert_eq!(steps(&mut all, 0), [""; 0], "nobody takes the room, and a pod that is not there is not ended");
    see(&mut all, &pod("higher", "2", 9));
    assert_eq!(steps(&mut all, 2_000), ["higher->a"], "to the more important one the promise is not there");

    // Without the nomination, any pod may take the capacity.
    let mut all = planner(&[("a", "2")]);
    see(&mut all, &foreign);
    see(&mut all, &pod("lower", "2", 1));
    assert_eq!(steps(&mut all, 0), [""; 0]);
    foreign.status_mut().nominated_node_name.clear();
    see(&mut all, &foreign);
    assert_eq!(steps(&mut all, 1), ["lower->a"]);
}

#[test]
fn a_higher_priority_pod_takes_over_a_nominated_node() {
    let mut all = planner(&[("a", "2")]);
    see(&mut all, &on(pod("low", "2", 1), "a"));
    see(&mut all, &pod("mid", "2", 5));
    assert_eq!(steps(&mut all, 0), ["end low for default/mid: mid@a"]);

    see(&mut all, &on(ending(pod("low", "2", 1)), "a"));
    see(&mut all, &nominated(pod("mid", "2", 5), "a"));
    see(&mut all, &pod("high", "2", 9));
    assert_eq!(steps(&mut all, 10), ["end low for default/high: high@a"], "the one that waits for it is not ended");

    all.observe(Event::PodGone("uid-low".into()));
    assert_eq!(steps(&mut all, 20), ["high->a"]);

    // The planner requests the removal of the stale nomination only once.
    let outdated = |all: &mut Planner, now_ms| {
        let reports = all.plan(now_ms, 100).into_iter().filter_map(|step| match step {
            Step::Report(reports) => Some(reports),
            _ => None,
        });
        let reports = reports.flatten().filter(|report| !report.outdated_nomination.is_empty());
        reports.map(|report| format!("{} {}", report.pod, report.outdated_nomination)).collect::<Vec<_>>()
    };
    let mut removals = outdated(&mut all, 30);
    removals.extend(outdated(&mut all, 6_000));
    see(&mut all, &pod("mid", "2", 5));
    removals.extend(outdated(&mut all, 12_000));
    removals.dedup();
    assert_eq!(removals, ["mid a"]);
}

#[test]
fn a_restarted_scheduler_evicts_no_more_pods_while_victims_terminate() {
    let mut all = planner(&[("a", "2"), ("b", "2")]);
    see(&mut all, &nominated(pod("high", "2", 9), "a"));
    see(&mut all, &on(ending(pod("low-a", "2", 1)), "a"));
    see(&mut all, &on(pod("low-b", "2", 1), "b"));
    assert_eq!(steps(&mut all, 0), [""; 0]);
    see(&mut all, &pod("small", "1", 1));
    all.observe(Event::PodGone("uid-low-a".into()));
    assert_eq!(steps(&mut all, 1), ["high->a"], "the room was its own");

    // If the victims have terminated and another pod has taken the capacity, the planner preempts again.
    let mut all = planner(&[("a", "2"), ("b", "2")]);
    see(&mut all, &nominated(pod("high", "2", 9), "a"));
    see(&mut all, &on(pod("other", "2", 9), "a"));
    see(&mut all, &on(pod("low-b", "2", 1), "b"));
    assert_eq!(steps(&mut all, 0), ["end low-b for default/high: high@b"]);
}

#[test]
fn a_gang_preempts_for_all_members_or_none() {
    let mut all = planner(&[("a", "2"), ("b", "2"), ("c", "2")]);
    for (name, node, priority) in [("low-a", "a", 1), ("low-b", "b", 1), ("same-c", "c", 10)] {
        see(&mut all, &on(pod(name, "2", priority), node));
    }
    for at in 0..3 {
        see(&mut all, &member("three", &format!("t{at}"), "2", 10, 3));
    }

    assert_eq!(steps(&mut all, 0), [""; 0], "one of its places cannot be cleared: nobody is ended for nothing");
    for at in 0..2 {
        see(&mut all, &member("two", &format!("g{at}"), "2", 10, 2));
    }

    assert_eq!(steps(&mut all, 2_000), ["end low-a low-b for default/two: g0@a g1@b"]);
    // With half of its resources the gang does not start, and no other pod gets that half.
    see(&mut all, &pod("small", "1", 1));
    all.observe(Event::PodGone("uid-low-a".into()));
    assert_eq!(steps(&mut all, 3_000), [""; 0]);
    assert_eq!(steps(&mut all, 60_000), [""; 0]);

    all.observe(Event::PodGone("uid-low-b".into()));
    assert_eq!(steps(&mut all, 61_000), ["together g0->a g1->b"]);
}

#[test]
fn preemption_is_retried_after_a_relevant_change() {
    let mut all = planner(&[("a", "4"), ("b", "1")]);
    for (name, cpu, priority) in [("same-1", "2", 10), ("same-2", "1", 10), ("low", "1", 1)] {
        see(&mut all, &on(pod(name, cpu, priority), "a"));
    }

    // The two pods differ only in their labels.
    for team in ["one", "two"] {
        let mut high = pod(&format!("high-{team}"), "3", 10);
        high.meta_mut().labels.insert("team".into(), team.into());
        see(&mut all, &high);
    }

    for now_ms in [0, 2_000, 4_000] {
        assert_eq!(steps(&mut all, now_ms), [""; 0]);
        // A new pod of lower priority changes nothing.
        see(&mut all, &on(pod(&format!("low-{now_ms}"), "100m", 1), "b"));
    }

    all.observe(Event::PodGone("uid-same-1".into()));
    assert_eq!(steps(&mut all, 6_000), ["end low for default/high-one: high-one@a"]);
}

#[test]
fn capacity_freed_elsewhere_is_used_before_the_victims_terminate() {
    let mut all = planner(&[("a", "2"), ("b", "2")]);
    see(&mut all, &on(pod("low", "2", 1), "a"));
    see(&mut all, &on(pod("other", "2", 9), "b"));
    see(&mut all, &pod("high", "2", 9));
    assert_eq!(steps(&mut all, 0), ["end low for default/high: high@a"]);

    see(&mut all, &on(ending(pod("low", "2", 1)), "a"));
    see(&mut all, &nominated(pod("high", "2", 9), "a"));
    assert_eq!(steps(&mut all, 5_000), [""; 0]);

    all.observe(Event::PodGone("uid-other".into()));
    assert_eq!(steps(&mut all, 6_000), ["high->b"]);
}

/// Victims on an unreachable node are marked for deletion but never terminate, so the planner must preempt elsewhere.
#[test]
fn no_pod_waits_for_victims_on_an_unreachable_node() {
    let mut all = planner(&[("a", "2"), ("b", "2")]);
    see(&mut all, &on(pod("low-a", "2", 1), "a"));
    see(&mut all, &on(pod("low-b", "2", 1), "b"));
    see(&mut all, &pod("high", "2", 9));
    assert_eq!(steps(&mut all, 0), ["end low-a for default/high: high@a"]);
    see(&mut all, &on(ending(pod("low-a", "2", 1)), "a"));
    see(&mut all, &nominated(pod("high", "2", 9), "a"));
    all.observe(Event::Node(NodeInfo { ready: false, ..node("a", "2") }));
    assert_eq!(steps(&mut all, 2_000), ["end low-b for default/high: high@b"]);

    // A gang that has lost the capacity on one node waits for its other victims. Then it preempts on a third node.
    let mut all = planner(&[("a", "2"), ("b", "2"), ("c", "2")]);
    for node in ["a", "b", "c"] {
        see(&mut all, &on(pod(&format!("low-{node}"), "2", 1), node));
    }
    let of_gang = |at: usize| member("g", &format!("g{at}"), "2", 10, 2);
    (0..2).for_each(|at| see(&mut all, &of_gang(at)));
    assert_eq!(steps(&mut all, 0), ["end low-a low-b for default/g: g0@a g1@b"]);
    for (at, node) in ["a", "b"].into_iter().enumerate() {
        see(&mut all, &on(ending(pod(&format!("low-{node}"), "2", 1)), node));
        see(&mut all, &nominated(of_gang(at), node));
    }
    all.observe(Event::Node(NodeInfo { ready: false, ..node("a", "2") }));
    assert_eq!(steps(&mut all, 2_000), [""; 0]);
    all.observe(Event::PodGone("uid-low-b".into()));
    assert_eq!(steps(&mut all, 3_000), ["end low-c for default/g: g0@b g1@c"]);
}

#[test]
fn a_gang_also_preempts_for_members_beyond_its_minimum() {
    let mut all = planner(&[("a", "2"), ("b", "2"), ("c", "2")]);
    see(&mut all, &on(pod("low-b", "2", 1), "b"));
    see(&mut all, &on(pod("low-c", "2", 1), "c"));
    let of_gang = |at: usize| member("g", &format!("g{at}"), "2", 10, 1);
    see(&mut all, &of_gang(0));
    assert_eq!(steps(&mut all, 0), ["together g0->a"]);

    see(&mut all, &on(of_gang(0), "a"));
    (1..3).for_each(|at| see(&mut all, &of_gang(at)));
    assert_eq!(steps(&mut all, 200), ["end low-b for default/g1: g1@b"]);

    all.observe(Event::PodGone("uid-low-b".into()));
    assert_eq!(steps(&mut all, 1_300), ["end low-c for default/g2: g2@c", "g1->b"]);
}

#[test]
fn an_unschedulable_member_does_not_block_the_others() {
    let mut all = planner(&[("a", "2"), ("b", "2")]);
    see(&mut all, &on(pod("low", "2", 1), "b"));
    let of_gang = |at: usize, cpu: &str| member("g", &format!("g{at}"), cpu, 10, 1);
    see(&mut all, &on(of_gang(0, "2"), "a"));
    see(&mut all, &of_gang(1, "8"));
    see(&mut all, &of_gang(2, "2"));
    assert_eq!(steps(&mut all, 200), ["end low for default/g2: g2@b"]);
}

#[test]
fn a_pod_updated_during_preemption_is_still_scheduled() {
    let mut all = planner(&[("a", "2"), ("b", "2")]);
    see(&mut all, &on(pod("low-a", "2", 1), "a"));
    see(&mut all, &on(pod("low-b", "2", 1), "b"));
    let mut gang: Vec<Pod> = (0..2).map(|at| member("g", &format!("g{at}"), "2", 10, 2)).collect();
    gang.iter().for_each(|pod| see(&mut all, pod));
    assert_eq!(steps(&mut all, 0), ["end low-a low-b for default/g: g0@a g1@b"]);

    // One member changes before the victims have terminated, and the other one after that.
    for (pod, victims) in gang.iter_mut().zip([["low-a", "low-b"].as_slice(), [].as_slice()]) {
        pod.meta_mut().labels.insert("team".into(), "one".into());
        see(&mut all, pod);
        for victim in victims {
            all.observe(Event::PodGone(format!("uid-{victim}").into()));
        }
    }

    assert_eq!(steps(&mut all, 500), ["together g0->a g1->b"]);
}

#[test]
fn a_gang_keeps_its_free_nodes_while_preempting_on_others() {
    let mut all = planner(&[("a", "2"), ("b", "2")]);
    see(&mut all, &on(pod("low", "2", 1), "b"));
    for at in 0..2 {
        see(&mut all, &member("g", &format!("g{at}"), "2", 10, 2));
    }

    assert_eq!(steps(&mut all, 0), ["end low for default/g: g0@a g1@b"]);
    see(&mut all, &pod("thief", "2", 1));
    assert_eq!(steps(&mut all, 1), [""; 0], "the free node is promised too");

    all.observe(Event::PodGone("uid-low".into()));
    assert_eq!(steps(&mut all, 2), ["together g0->a g1->b"]);
}

#[test]
fn the_whole_gang_is_replanned_if_an_eviction_fails() {
    let mut all = planner(&[("a", "2"), ("b", "2")]);
    for node in ["a", "b"] {
        see(&mut all, &on(pod(&format!("low-{node}"), "2", 1), node));
    }
    for at in 0..2 {
        see(&mut all, &member("g", &format!("g{at}"), "2", 10, 2));
    }

    assert_eq!(steps(&mut all, 0).len(), 1);
    for uid in ["uid-g0", "uid-g1"] {
        all.eviction_failed(uid, 1);
    }

    let again: Vec<String> = (1..40).flat_map(|at| steps(&mut all, at * 100)).collect();
    assert_eq!(again, ["end low-a low-b for default/g: g0@a g1@b"]);
}

#[test]
fn all_gang_members_belong_to_one_shard() {
    let mut sizes = [0, 0, 0];
    for gang in 0..30 {
        let of = |shard| {
            let mut planner = with_nodes(planner_of((shard, 3)), &[("a", "64")]);
            for at in 0..5 {
                see(&mut planner, &member(&format!("g{gang}"), &format!("g{gang}-{at}"), "1", 1, 5));
            }
            steps(&mut planner, 0)
        };

        for shard in 0..3 {
            let steps = of(shard);
            let whole =
                steps.iter().filter(|step| step.starts_with("together") && step.matches("->").count() == 5).count();
            assert_eq!(steps.len(), whole, "{steps:?}");
            sizes[shard as usize] += whole;
        }
    }

    assert_eq!(sizes.iter().sum::<usize>(), 30, "every gang has one shard");
    assert!(sizes.iter().all(|count| *count > 3), "{sizes:?}");
}

#[test]
fn a_gateway_port_conflict_causes_no_preemption() {
    for (protocol, ip, waits) in
        [("TCP", "", true), ("TCP", "192.0.2.1", true), ("TCP", "127.0.0.1", false), ("UDP", "", false)]
    {
        let mut all = planner(&[("a", "2")]);
        all.observe(Event::Node(NodeInfo { gateway_ports: vec![80, 443], ..node("a", "2") }));
        see(&mut all, &on(pod("low", "1", 0), "a"));
        let mut web = pod("web", "1", 9);
        let port =
            ContainerPort { host_port: 443, protocol: protocol.into(), host_ip: ip.into(), ..Default::default() };
        web.spec_mut().containers[0].ports.push(port);
        see(&mut all, &web);
        if waits {
            assert_eq!(steps(&mut all, 0), [""; 0], "{ip}");
            all.observe(Event::Node(NodeInfo { gateway_ports: vec![80], ..node("a", "2") }));
        }
        assert_eq!(steps(&mut all, 2_000), ["web->a"], "{protocol} {ip}");
    }
}
