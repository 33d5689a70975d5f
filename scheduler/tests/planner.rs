//! Step-by-step tests of the planner (the scheduling queue), with schedulable pods, unschedulable pods and rejected
//! bindings.
//!
//! `observe` passes it a watch event. `plan` takes the time in milliseconds and returns steps: proposed bindings,
//! evictions, and *reports* of why pods are pending. `resolve` passes it the API server's response to a binding.
//!
//! Pods with identical requirements form an equivalence class. The members of a *gang* must be bound together. The
//! planner reserves nodes for a pod or gang that has waited long.

mod spread;

use minipod_proto::Resource;
use minipod_proto::v1::{Container, Node, Pod, PodSchedulingGate, ResourceRequirements, Time};
use minipod_scheduler::plan::{BindOutcome, Event, NodeInfo, Planner, PodInfo, Profile, Settings, Step};

fn planner() -> Planner {
    Planner::new(Settings {
        name: "default-scheduler".into(),
        shard: (0, 1),
        profile: Profile::Spread,
        reserve_after_ms: 30_000,
    })
}

fn node(name: &str, cpu: &str, memory: &str) -> Event {
    let mut node = Node::default();
    node.meta_mut().name = name.into();
    let amounts = [("cpu", cpu), ("memory", memory), ("pods", "110")];
    node.status_mut().allocatable = amounts.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    Event::Node(NodeInfo::new(&node).unwrap())
}

fn pod(name: &str, cpu: &str, memory: &str) -> Pod {
    let mut pod = Pod::default();
    let meta = pod.meta_mut();
    (meta.name, meta.namespace, meta.uid) = (name.into(), "default".into(), format!("uid-{name}"));
    meta.creation_timestamp = Some(Time::from_unix(1000, 0));
    pod.spec_mut().scheduler_name = "default-scheduler".into();

    let amounts = [("cpu", cpu), ("memory", memory)];
    let requests = amounts.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let resources = Some(ResourceRequirements { requests, ..Default::default() });
    pod.spec_mut().containers = vec![Container { name: "main".into(), resources, ..Default::default() }];
    pod
}

fn pod_event(pod: &Pod) -> Event {
    Event::Pod(PodInfo::new(pod).unwrap())
}

fn bound(pod: &Pod, node: &str) -> Event {
    let mut pod = pod.clone();
    pod.spec_mut().node_name = node.into();
    pod_event(&pod)
}

/// Formats steps: `pod->node` for each binding, and `pod: message` for each report.
fn describe(steps: Vec<Step>) -> Vec<String> {
    let mut lines = Vec::new();
    for step in steps {
        match step {
            Step::Bind(all) => lines.extend(all.iter().map(|one| format!("{}->{}", one.pod, one.node))),
            Step::BindAll(all) => {
                let all: Vec<String> = all.iter().map(|one| format!("{}->{}", one.pod, one.node)).collect();
                lines.push(format!("together {}", all.join(" ")));
            }
            Step::Evict(one) => {
                let victims: Vec<&str> = one.victims.iter().map(|victim| &*victim.pod).collect();
                let nodes: Vec<&str> = one.nominees.iter().map(|nominee| &*nominee.node).collect();
                lines.push(format!("end {} on {} for {}", victims.join(" "), nodes.join(" "), one.preemptor));
            }
            Step::Report(all) => lines.extend(all.iter().map(|one| format!("{}: {}", one.pod, one.message))),
        }
    }

    lines
}

#[test]
fn a_pod_is_placed_on_a_node_that_fits_all_its_containers() {
    let mut planner = planner();
    planner.observe(node("node-a", "4", "1280Mi"));
    planner.observe(node("node-b", "4", "2Gi"));
    let mut both = pod("app", "100m", "1Gi");
    let mut second = both.spec().containers[0].clone();
    second.name = "log-collector".into();
    second.resources.as_mut().unwrap().requests.insert("memory".into(), "512Mi".into());
    both.spec_mut().containers.push(second);
    planner.observe(pod_event(&both));
    assert_eq!(describe(planner.plan(0, 100)), ["app->node-b"]);

    planner.observe(bound(&both, "node-b"));
    let mut next = both.clone();
    (next.meta_mut().name, next.meta_mut().uid) = ("next".into(), "uid-next".into());
    planner.observe(pod_event(&next));
    assert_eq!(
        describe(planner.plan(1, 100)),
        ["next: 0/2 nodes are available: 2 Insufficient memory; node-a: memory short by 256Mi; \
          node-b: memory short by 1Gi"]
    );

    planner.observe(Event::PodGone("uid-app".into()));
    assert_eq!(describe(planner.plan(2, 100)), ["next->node-b"]);
}

#[test]
fn a_conflict_concerns_one_pod_and_is_tried_again_after_a_delay() {
    let mut planner = planner();
    planner.observe(node("a", "4", "4Gi"));
    let one = pod("one", "1", "1Gi");
    let two = pod("two", "1", "1Gi");
    planner.observe(pod_event(&one));
    planner.observe(pod_event(&two));
    assert_eq!(describe(planner.plan(0, 100)), ["one->a", "two->a"]);

    planner.resolve("uid-one", BindOutcome::Bound, 1);
    planner.resolve("uid-two", BindOutcome::Refused, 1);
    assert_eq!(describe(planner.plan(2, 100)), [""; 0]);
    assert_eq!(planner.due_ms(2), Some(11));
    assert_eq!(describe(planner.plan(11, 100)), ["two->a"]);

    planner.resolve("uid-two", BindOutcome::Refused, 12);
    assert_eq!(planner.due_ms(12), Some(32), "the delay doubles");
    planner.observe(bound(&two, "a"));
    assert_eq!(describe(planner.plan(1000, 100)), [""; 0]);
}

#[test]
fn an_inter_pod_conflict_is_reported_and_the_pod_rescheduled() {
    let mut planner = planner();
    planner.observe(node("a", "4", "4Gi"));
    planner.observe(node("b", "1", "4Gi"));
    let one = pod("one", "1", "1Gi");
    planner.observe(pod_event(&one));
    assert_eq!(describe(planner.plan(0, 100)), ["one->a"]);

    planner.resolve("uid-one", BindOutcome::Refused, 1);
    planner.report_broken_rule("uid-one", "a: the anti-affinity of a pod in zone=z keeps it away");
    let why = "one: pods that were bound meanwhile stand against the decision, it is made anew: \
               a: the anti-affinity of a pod in zone=z keeps it away";
    assert_eq!(describe(planner.plan(2, 100)), [why]);

    // Now the watch shows the other pod, which the API server had bound before.
    planner.observe(bound(&pod("other", "4", "1Gi"), "a"));
    assert_eq!(describe(planner.plan(11, 100)), ["one->b"]);

    // The planner does not report the same rejection twice, or any rejection for a bound pod.
    planner.resolve("uid-one", BindOutcome::Refused, 12);
    planner.report_broken_rule("uid-one", "a: the anti-affinity of a pod in zone=z keeps it away");
    assert_eq!(describe(planner.plan(13, 100)), [""; 0]);

    planner.observe(bound(&one, "b"));
    planner.report_broken_rule("uid-one", "b: whatever");
    assert_eq!(describe(planner.plan(100, 100)), [""; 0]);
}

#[test]
fn repeated_binding_failures_are_reported() {
    let mut planner = planner();
    planner.observe(node("a", "4", "4Gi"));
    planner.observe(pod_event(&pod("one", "1", "1Gi")));
    for attempt in 1..=8 {
        let now_ms = attempt * 10_000;
        assert_eq!(describe(planner.plan(now_ms, 100)), ["one->a"]);
        planner.resolve("uid-one", BindOutcome::Refused, now_ms);
        planner.report_failures("uid-one", "the request is too large");
        let lines = describe(planner.plan(now_ms + 1, 100));
        let why = "one: the API server refuses the binding again and again: the request is too large";
        assert_eq!(lines.iter().any(|line| line == why), attempt == 8, "{attempt}: {lines:?}");
    }
}

#[test]
fn an_unconfirmed_binding_is_proposed_again() {
    let mut planner = planner();
    planner.observe(node("a", "1", "4Gi"));
    let one = pod("one", "1", "1Gi");
    planner.observe(pod_event(&one));
    assert_eq!(describe(planner.plan(0, 100)), ["one->a"]);

    planner.resolve("uid-one", BindOutcome::Unknown, 10);
    assert_eq!(describe(planner.plan(100, 100)), [""; 0]);

    // After five seconds the planner abandons the proposed binding. It proposes the binding again after a short
    // back-off.
    assert_eq!(describe(planner.plan(5010, 100)), [""; 0]);
    assert_eq!(describe(planner.plan(5020, 100)), ["one->a"]);

    // After a successful binding, the planner waits thirty seconds for the watch event.
    planner.resolve("uid-one", BindOutcome::Bound, 5021);
    assert_eq!(describe(planner.plan(35_019, 100)), [""; 0]);
    assert_eq!(describe(planner.plan(35_020, 100)), [""; 0]);
    assert_eq!(describe(planner.plan(35_040, 100)), ["one->a"]);
}

#[test]
fn a_thousand_waiting_pods_of_a_class_wake_one_by_one() {
    let mut planner = planner();
    planner.observe(node("a", "1", "1000Gi"));
    for number in 0..1000 {
        planner.observe(pod_event(&pod(&format!("p{number:04}"), "600m", "1Gi")));
    }

    let first = describe(planner.plan(0, 10_000));
    assert_eq!(first.iter().filter(|line| line.contains("->")).collect::<Vec<_>>(), ["p0000->a"]);
    assert_eq!(planner.counts().1, 999);

    planner.observe(bound(&pod("p0000", "600m", "1Gi"), "a"));
    assert!(!describe(planner.plan(1, 10_000)).iter().any(|line| line.contains("->")));
    planner.observe(Event::PodGone("uid-p0000".into()));
    let next = describe(planner.plan(2, 10_000));
    assert_eq!(next.iter().filter(|line| line.contains("->")).collect::<Vec<_>>(), ["p0001->a"]);

    planner.observe(node("b", "10", "1000Gi"));
    let next = describe(planner.plan(3, 10_000));
    assert_eq!(next.iter().filter(|line| line.contains("->")).count(), 16);
}

#[test]
fn reports_are_deduplicated_and_give_node_counts_in_large_clusters() {
    let mut planner = planner();
    for number in 0..20 {
        planner.observe(node(&format!("n{number:02}"), "1", if number < 3 { "1Gi" } else { "8Gi" }));
    }

    planner.observe(pod_event(&pod("big", "2", "2Gi")));
    assert_eq!(
        describe(planner.plan(0, 100)),
        ["big: 0/20 nodes are available: 20 Insufficient cpu, 3 Insufficient memory; 17: too little cpu (cpu short \
             by 1 at the best); 3: too little cpu and memory (cpu short by 1 at the best)"]
    );

    for now in [1, 5_000, 10_000, 20_000] {
        planner.observe(pod_event(&pod("big", "2", "2Gi")));
        assert_eq!(describe(planner.plan(now, 100)), [""; 0]);
    }

    // The planner reports on the other pod of the class too.
    planner.observe(pod_event(&pod("big2", "2", "2Gi")));
    assert_eq!(describe(planner.plan(20_001, 100)).len(), 1);
}

#[test]
fn the_same_reason_is_reported_again_after_a_pod_changes() {
    let mut planner = planner();
    planner.observe(node("a", "1", "1Gi"));
    let mut large = pod("large", "2", "1Mi");
    planner.observe(pod_event(&large));
    let first = describe(planner.plan(0, 100));
    assert_eq!(first.len(), 1, "{first:?}");

    large.meta_mut().generation += 1;
    large.spec_mut().containers[0].resources.get_or_insert_default().requests.insert("memory".into(), "2Mi".into());
    planner.observe(pod_event(&large));
    assert_eq!(describe(planner.plan(1, 100)), first);
}

#[test]
fn reports_are_rate_limited_when_many_pods_wait() {
    let mut planner = planner();
    planner.observe(node("a", "1", "1000Gi"));
    for number in 0..1000 {
        planner.observe(pod_event(&pod(&format!("p{number:04}"), "2", "1Gi")));
    }

    let count = |planner: &mut Planner, now_ms| -> usize {
        (0..10).map(|_| describe(planner.plan(now_ms, 10_000)).len()).sum()
    };
    assert_eq!(count(&mut planner, 0), 1000);

    // The free resources change all the time. The planner reports on at most a hundred pods a second.
    for (cpu, now_ms, news) in [("100m", 5_000, 1000), ("200m", 10_000, 0), ("300m", 15_000, 1000)] {
        planner.observe(bound(&pod(&format!("x{cpu}"), cpu, "1Mi"), "a"));
        assert_eq!(count(&mut planner, now_ms), news, "{now_ms}");
    }
}

/// The planner tries preemption for the waiting pod once a second, but must still report on it only every five seconds.
#[test]
fn preemption_attempts_do_not_cause_extra_reports() {
    let mut planner = planner();
    planner.observe(node("a", "1", "40Gi"));
    planner.observe(pod_event(&with_priority("high", "2", 10)));
    let mut reported_at = Vec::new();
    for now_ms in (0..10_000).step_by(1_000) {
        planner.observe(bound(&with_priority(&format!("low-{now_ms}"), "10m", 0), "a"));
        if !describe(planner.plan(now_ms, 100)).is_empty() {
            reported_at.push(now_ms);
        }
    }

    assert_eq!(reported_at, [0, 5_000]);
}

#[test]
fn a_failed_report_is_resent() {
    let mut planner = planner();
    planner.observe(node("a", "1", "4Gi"));
    planner.observe(pod_event(&pod("big", "2", "1Gi")));
    let why = ["big: 0/1 nodes are available: 1 Insufficient cpu; a: cpu short by 1"];
    assert_eq!(describe(planner.plan(0, 100)), why);
    assert_eq!(describe(planner.plan(1, 100)), [""; 0]);
    planner.repeat_report("uid-big");
    assert_eq!(describe(planner.plan(2, 100)), why);
    assert_eq!(describe(planner.plan(3, 100)), [""; 0]);
}

#[test]
fn gates_other_schedulers_and_terminating_pods_are_left_alone() {
    let mut planner = planner();
    planner.observe(node("a", "4", "4Gi"));
    let mut gated = pod("gated", "1", "1Gi");
    gated.spec_mut().scheduling_gates = vec![PodSchedulingGate { name: "wait".into() }];
    let mut other = pod("other", "1", "1Gi");
    other.spec_mut().scheduler_name = "mine".into();

    let mut ending = pod("ending", "1", "1Gi");
    ending.meta_mut().deletion_timestamp = Some(Time::from_unix(1, 0));
    for one in [&gated, &other, &ending] {
        planner.observe(pod_event(one));
    }

    assert_eq!(describe(planner.plan(0, 100)), [""; 0]);
    gated.spec_mut().scheduling_gates.clear();
    planner.observe(pod_event(&gated));
    assert_eq!(describe(planner.plan(1, 100)), ["gated->a"]);
}

#[test]
fn a_pod_deleted_before_binding_uses_no_capacity() {
    let mut planner = planner();
    planner.observe(node("a", "1", "4Gi"));
    let mut one = pod("one", "1", "1Gi");
    planner.observe(pod_event(&one));
    assert_eq!(describe(planner.plan(0, 100)), ["one->a"]);

    // The pod is marked for deletion, and a finalizer keeps it.
    one.meta_mut().deletion_timestamp = Some(Time::from_unix(1, 0));
    planner.observe(pod_event(&one));
    planner.resolve("uid-one", BindOutcome::Superseded, 1);
    planner.observe(pod_event(&pod("two", "1", "1Gi")));
    assert_eq!(describe(planner.plan(2, 100)), ["two->a"]);
}

/// A pod gets a scheduling gate after the planner has proposed its binding. This happens when the pod's PVC is deleted
/// at that moment.
#[test]
fn a_pod_gated_after_its_proposal_blocks_no_other_pod() {
    let bindings = |steps| -> Vec<String> { describe(steps).into_iter().filter(|line| line.contains("->")).collect() };
    for policy in ["PreemptLowerPriority", "Never"] {
        let mut planner = planner();
        planner.observe(node("a", "1", "4Gi"));
        let [one, twin] = ["one", "twin"].map(|name| {
            let mut pod = with_priority(name, "1", 10);
            pod.spec_mut().preemption_policy = policy.into();
            pod
        });

        planner.observe(pod_event(&one));
        assert_eq!(describe(planner.plan(0, 100)), ["one->a"]);
        let mut gated = one.clone();
        gated.spec_mut().scheduling_gates = vec![PodSchedulingGate { name: "a claim".into() }];
        planner.observe(pod_event(&gated));
        planner.resolve("uid-one", BindOutcome::Refused, 1);
        planner.observe(bound(&with_priority("low", "1", 1), "a"));
        assert_eq!(describe(planner.plan(11, 100)), [""; 0], "nobody is ended for it");

        // Another pod with the same requirements does not wait for the gated one.
        planner.observe(pod_event(&twin));
        assert_eq!(bindings(planner.plan(12, 100)), [""; 0]);

        planner.observe(Event::PodGone("uid-low".into()));
        assert_eq!(bindings(planner.plan(13, 100)), ["twin->a"]);
        planner.observe(node("b", "1", "4Gi"));
        planner.observe(pod_event(&one));
        assert_eq!(bindings(planner.plan(14, 100)), ["one->b"]);
    }
}

#[test]
fn pods_are_ordered_by_priority_then_age() {
    let mut planner = planner();
    planner.observe(node("a", "1", "4Gi"));
    for (name, priority, created) in [("old", 0, 1), ("young", 0, 2), ("high", 10, 3)] {
        let mut pod = pod(name, "1", "1Gi");
        pod.spec_mut().priority = Some(priority);
        pod.meta_mut().creation_timestamp = Some(Time::from_unix(created, 0));
        planner.observe(pod_event(&pod));
    }

    let lines = describe(planner.plan(0, 100));
    assert_eq!(lines.first().map(String::as_str), Some("high->a"));
    assert_eq!(lines.iter().filter(|line| line.contains("->")).count(), 1);
}

#[test]
fn each_pod_belongs_to_exactly_one_shard() {
    let mut planners: Vec<Planner> = (0..3)
        .map(|index| {
            Planner::new(Settings {
                name: "default-scheduler".into(),
                shard: (index, 3),
                profile: Profile::Pack,
                reserve_after_ms: 30_000,
            })
        })
        .collect();

    let mut all = Vec::new();
    for planner in &mut planners {
        planner.observe(node("a", "100", "400Gi"));
        for number in 0..60 {
            planner.observe(pod_event(&pod(&format!("p{number}"), "1", "1Gi")));
        }
        let bound = describe(planner.plan(0, 100));
        assert!(bound.len() > 5, "{bound:?}");
        all.extend(bound);
    }

    all.sort();
    all.dedup();
    assert_eq!(all.len(), 60);
}

fn with_priority(name: &str, cpu: &str, priority: i32) -> Pod {
    let mut pod = pod(name, cpu, "1Gi");
    pod.spec_mut().priority = Some(priority);
    pod
}

#[test]
fn preemption_evicts_the_cheapest_pods_and_waits_for_them() {
    let mut planner = planner();
    planner.observe(node("a", "4", "40Gi"));
    planner.observe(node("b", "4", "40Gi"));
    for (name, cpu, priority, place) in
        [("a1", "2", 5, "a"), ("a2", "2", 1, "a"), ("b1", "2", 3, "b"), ("b2", "2", 4, "b")]
    {
        planner.observe(bound(&with_priority(name, cpu, priority), place));
    }

    let high = with_priority("high", "2", 10);
    planner.observe(pod_event(&high));
    assert_eq!(
        describe(planner.plan(0, 100)),
        ["end a2 on a for default/high", "high: 1 pods of lower priority are ended on a to make room"]
    );

    // The freed resources belong to the preemptor: a small pod does not get them when the victim terminates.
    planner.observe(pod_event(&with_priority("small", "2", 1)));
    assert!(!describe(planner.plan(1, 100)).iter().any(|line| line.contains("->")));

    planner.observe(Event::PodGone("uid-a2".into()));
    let lines = describe(planner.plan(2, 100));
    assert_eq!(lines.iter().filter(|line| line.contains("->")).collect::<Vec<_>>(), ["high->a"]);

    // A pod that may not preempt waits.
    let mut non_preempting = with_priority("meek", "2", 10);
    non_preempting.spec_mut().preemption_policy = "Never".into();
    planner.observe(pod_event(&non_preempting));
    assert!(!describe(planner.plan(3, 100)).iter().any(|line| line.starts_with("end")));
}

#[test]
fn new_pods_do_not_postpone_a_preemption() {
    let mut planner = planner();
    planner.observe(node("a", "2", "40Gi"));
    planner.observe(bound(&with_priority("same", "2", 10), "a"));
    let mut lines = Vec::new();
    for at in 0..5 {
        planner.observe(pod_event(&with_priority(&format!("high-{at}"), "2", 10)));
        if at == 1 {
            planner.observe(Event::PodGone("uid-same".into()));
            planner.observe(bound(&with_priority("low", "2", 1), "a"));
        }
        lines.extend(describe(planner.plan(at * 500, 100)));
    }

    assert!(lines.iter().any(|line| line == "end low on a for default/high-0"), "{lines:?}");
}

#[test]
fn a_failed_preemption_is_replanned() {
    let mut planner = planner();
    planner.observe(node("a", "2", "40Gi"));
    planner.observe(bound(&with_priority("low", "2", 1), "a"));
    planner.observe(pod_event(&with_priority("high", "2", 10)));
    assert_eq!(describe(planner.plan(0, 100)).first().map(String::as_str), Some("end low on a for default/high"));
    planner.eviction_failed("uid-high", 1);
    assert_eq!(describe(planner.plan(11, 100)).first().map(String::as_str), Some("end low on a for default/high"));
    planner.observe(Event::PodGone("uid-low".into()));
    assert_eq!(describe(planner.plan(12, 100)), ["high->a"]);
}

fn member(group: &str, name: &str, cpu: &str, min: u32) -> Pod {
    let mut pod = pod(name, cpu, "1Gi");
    let annotations = &mut pod.meta_mut().annotations;
    annotations.insert("minipod.dev/pod-group".into(), group.into());
    annotations.insert("minipod.dev/pod-group-min-count".into(), min.to_string());
    pod
}

/// The API server binds all pods that share a node-local PVC to one node, which the first of them determines.
#[test]
fn members_that_share_a_claim_go_to_one_node() {
    for (claims, expected) in
        [(["own-1 data", "own-2 data"], "together g1->a g2->a"), (["own-1", "own-2"], "together g1->a g2->b")]
    {
        let mut planner = planner();
        planner.observe(node("a", "4", "40Gi"));
        planner.observe(node("b", "4", "40Gi"));
        for (name, claims) in ["g1", "g2"].into_iter().zip(claims) {
            let info = PodInfo::new(&member("g", name, "1", 2)).unwrap();
            let unplaced_claims = claims.split(' ').map(str::to_owned).collect();
            planner.observe(Event::Pod(PodInfo { unplaced_claims, ..info }));
        }
        assert_eq!(describe(planner.plan(0, 100)), [expected]);
    }
}

/// The first member of a gang determines the node of a shared node-local PVC. So the planner must give it a node with
/// capacity for all members, even if another node is better for this member alone.
#[test]
fn a_pvc_shared_by_a_gang_is_placed_where_all_members_fit() {
    let mut planner = planner();
    planner.observe(node("a", "4", "40Gi"));
    planner.observe(node("b", "16", "40Gi"));
    planner.observe(bound(&pod("old", "8", "1Gi"), "b"));
    for name in ["g1", "g2", "g3"] {
        let info = PodInfo::new(&member("g", name, "2", 3)).unwrap();
        planner.observe(Event::Pod(PodInfo { unplaced_claims: vec!["data".into()], ..info }));
    }
    assert_eq!(describe(planner.plan(0, 100)), ["together g1->b g2->b g3->b"]);
}

#[test]
fn gang_scheduling_is_all_or_nothing() {
    let mut planner = planner();
    planner.observe(node("a", "2", "40Gi"));
    for name in ["g1", "g2"] {
        planner.observe(pod_event(&member("g", name, "1", 3)));
    }

    assert_eq!(
        describe(planner.plan(0, 100)),
        ["g1: group g needs 3 more pods, 2 exist", "g2: group g needs 3 more pods, 2 exist"]
    );

    planner.observe(pod_event(&member("g", "g3", "1", 3)));
    let mut lines = describe(planner.plan(10_000, 100));
    lines.sort();
    assert_eq!(lines.len(), 3, "{lines:?}");
    assert_eq!(
        lines[0],
        "g1: 2 of the 3 pods that group g needs can be placed; 0/1 nodes are available: 1 Insufficient cpu; \
         a: cpu short by 1"
    );

    // The gang reserves no resources, so a single pod takes them.
    planner.observe(pod_event(&pod("single", "2", "1Gi")));
    assert_eq!(describe(planner.plan(10_001, 100)), ["single->a"]);

    planner.observe(node("b", "4", "40Gi"));
    assert_eq!(describe(planner.plan(20_000, 100)), ["together g1->b g2->b g3->b"]);

    // The API server rejects the gang, and the planner retries it as a whole.
    for uid in ["uid-g1", "uid-g2", "uid-g3"] {
        planner.resolve(uid, BindOutcome::Refused, 20_001);
    }

    assert_eq!(describe(planner.plan(20_200, 100)), ["together g1->b g2->b g3->b"]);
    for name in ["g1", "g2", "g3"] {
        planner.observe(bound(&member("g", name, "1", 3), "b"));
    }

    // A member that arrives later is bound on its own.
    planner.observe(pod_event(&member("g", "g4", "1", 3)));
    assert_eq!(describe(planner.plan(30_000, 100)), ["g4->b"]);
}

#[test]
fn a_late_member_waits_until_its_gang_is_bound() {
    let mut planner = planner();
    planner.observe(node("a", "8", "40Gi"));
    let see = |planner: &mut Planner, names: &[&str]| {
        names.iter().for_each(|name| planner.observe(pod_event(&member("g", name, "1", 2))));
    };
    see(&mut planner, &["g1", "g2"]);
    assert_eq!(describe(planner.plan(0, 100)), ["together g1->a g2->a"]);

    see(&mut planner, &["g3"]);
    assert_eq!(describe(planner.plan(10, 100)), [""; 0]);

    // The API server rejects the first two members. Had the planner bound g3 meanwhile, g3 would run without its gang.
    planner.resolve("uid-g1", BindOutcome::Refused, 11);
    planner.resolve("uid-g2", BindOutcome::Refused, 11);
    assert_eq!(describe(planner.plan(200, 100)), ["together g1->a g2->a g3->a"]);

    see(&mut planner, &["g4"]);
    assert_eq!(describe(planner.plan(210, 100)), [""; 0]);
    for name in ["g1", "g2", "g3"] {
        planner.observe(bound(&member("g", name, "1", 2), "a"));
    }
    assert_eq!(describe(planner.plan(400, 100)), ["g4->a"]);
}

#[test]
fn an_oversized_gang_is_split_or_reported() {
    let uids: [std::sync::Arc<str>; 3] = ["uid-g1", "uid-g2", "uid-g3"].map(Into::into);
    for needs_all in [false, true] {
        let mut planner = planner();
        planner.observe(node("a", "8", "40Gi"));
        let min = if needs_all { 3 } else { 2 };
        for name in ["g1", "g2", "g3"] {
            planner.observe(pod_event(&member("g", name, "1", min)));
        }

        assert_eq!(describe(planner.plan(0, 100)), ["together g1->a g2->a g3->a"]);
        planner.gang_too_large(&uids, "too many keys", 1);
        if needs_all {
            let why = ["g1", "g2", "g3"].map(|name| format!("{name}: group g cannot be bound: too many keys"));
            assert_eq!(describe(planner.plan(2, 100)), why);
            continue;
        }

        assert_eq!(describe(planner.plan(200, 100)), ["together g1->a g2->a"]);
        for name in ["g1", "g2"] {
            planner.observe(bound(&member("g", name, "1", min), "a"));
        }
        assert_eq!(describe(planner.plan(400, 100)), ["g3->a"]);
    }
}

#[test]
fn a_gang_with_a_lower_minimum_is_scheduled_with_its_existing_members() {
    let mut planner = planner();
    planner.observe(node("a", "4", "40Gi"));
    let waits = ["g1: group g needs 3 more pods, 2 exist", "g2: group g needs 3 more pods, 2 exist"];
    for (min, now_ms, expected) in [(3, 0, &waits[..]), (2, 1_000, &["together g1->a g2->a"][..])] {
        for name in ["g1", "g2"] {
            planner.observe(pod_event(&member("g", name, "1", min)));
        }
        assert_eq!(describe(planner.plan(now_ms, 100)), expected);
    }
}

#[test]
fn a_gang_whose_waiting_pods_are_gone_has_nothing_to_do() {
    let mut planner = planner();
    planner.observe(node("a", "1", "4Gi"));
    let first = member("g", "g1", "1", 1);
    planner.observe(pod_event(&first));
    planner.observe(pod_event(&member("g", "g2", "1", 1)));
    assert_eq!(describe(planner.plan(0, 100)).first().map(String::as_str), Some("together g1->a"));

    planner.observe(bound(&first, "a"));
    planner.observe(Event::PodGone("uid-g2".into()));
    assert_eq!(describe(planner.plan(10_000, 100)), [""; 0]);
    assert_eq!(planner.due_ms(10_000), None, "else the loop never rests");
}

/// Runs a stream of small pods that fill every gap, and a gang of two large pods. Returns the seconds until the gang is
/// bound; `None` if it never is.
fn starve(with_reservation: bool) -> Option<i64> {
    let reserve_after_ms = if with_reservation { 30_000 } else { i64::MAX };
    let name = "default-scheduler".to_owned();
    let mut planner = Planner::new(Settings { name, shard: (0, 1), profile: Profile::Spread, reserve_after_ms });
    for at in 0..4 {
        planner.observe(node(&format!("n{at}"), "4", "400Gi"));
    }

    let mut running: Vec<(i64, String)> = Vec::new();
    let mut rng = 7_u64;
    for second in 0..1_000 {
        let now = second * 1_000;
        let over = running.iter().position(|(end, _)| *end <= now);
        for (_, name) in
            over.map(|_| running.extract_if(.., |(end, _)| *end <= now).collect::<Vec<_>>()).into_iter().flatten()
        {
            planner.observe(Event::PodGone(format!("uid-{name}").into()));
        }

        for at in 0..3 {
            planner.observe(pod_event(&pod(&format!("small-{second}-{at}"), "1", "1Gi")));
        }

        if second == 20 {
            for at in 0..2 {
                let mut big = member("big", &format!("big-{at}"), "4", 2);
                big.meta_mut().creation_timestamp = Some(Time::from_unix(2000, 0));
                planner.observe(pod_event(&big));
            }
        }

        for step in planner.plan(now, 1000) {
            match step {
                Step::BindAll(_) => return Some(second - 20),
                Step::Bind(all) => {
                    for one in all {
                        rng = rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                        running.push((now + 5_000 + (rng >> 33) as i64 % 10_000, one.pod.to_string()));
                        planner.observe(bound(&pod(&one.pod, "1", "1Gi"), &one.node));
                    }
                }
                _ => {}
            }
        }
    }

    None
}

#[test]
fn a_stream_of_small_pods_does_not_starve_a_large_gang() {
    assert_eq!(starve(false), None, "the stream is dense enough to starve it without a hold");
    // It takes thirty seconds until nodes are reserved, and fifteen until the last small pod on them has terminated.
    // The remainder allows for rounding.
    let waited = starve(true);
    assert!(waited.is_some_and(|seconds| seconds <= 50), "{waited:?}");
}
