//! Tests the scheduler's read-only queries: why a pod is pending (`minictl why`), and where new pods would fit
//! (`minictl fit`).
//!
//! For each node, the diagnosis of a pending pod gives the reason why it does not fit, a suggested fix (*remedy*), and
//! the *victims* whose eviction would free enough capacity. The planner (the scheduling queue) computes it in time
//! slices, and schedules other pods in between. Its *core* is the in-memory model of the cluster, and a *class* is the
//! pods with identical requirements.

use std::collections::BTreeMap;

use minipod_proto::Resource;
use minipod_proto::manifest;
use minipod_proto::v1::{Node, Object, Pod, Taint};
use minipod_scheduler::plan::{
    Budget, Diagnosis, DiagnosisProgress, Event, NodeInfo, Planner, PodInfo, PodState, Profile, Settings, Step,
};

fn planner() -> Planner {
    let name = "default-scheduler".into();
    Planner::new(Settings { name, shard: (0, 1), profile: Profile::Spread, reserve_after_ms: 30_000 })
}

fn node(name: &str, cpu: &str, labels: &[(&str, &str)], change: impl FnOnce(&mut Node)) -> Event {
    let mut node = Node::default();
    node.meta_mut().name = name.into();
    node.meta_mut().labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    node.meta_mut().labels.insert("kubernetes.io/hostname".into(), name.into());
    let amounts = [("cpu", cpu), ("memory", "8Gi"), ("pods", "110")];
    node.status_mut().allocatable = amounts.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    change(&mut node);
    Event::Node(NodeInfo::new(&node).unwrap())
}

/// A pod with this name and CPU request. `spec` holds additional spec fields, as flow-style YAML without the braces.
fn pod(name: &str, cpu: &str, spec: &str) -> Pod {
    let more = if spec.is_empty() { String::new() } else { format!(", {spec}") };
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{app: {name}}}}}\nspec: {{containers: [{{name: c, image: x, resources: {{requests: {{cpu: {cpu}}}}}}}]{more}}}\n"
    );
    let objects: Vec<Object> = manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}\n{text}"));
    let mut pod = objects[0].as_pod().unwrap().clone();
    let meta = pod.meta_mut();
    (meta.namespace, meta.uid) = ("default".into(), format!("uid-{name}"));
    pod.spec_mut().scheduler_name = "default-scheduler".into();
    pod
}

fn pod_event(pod: &Pod) -> Event {
    Event::Pod(PodInfo::new(pod).unwrap())
}

fn bound(pod: &Pod, node: &str, priority: i32) -> Event {
    let mut pod = pod.clone();
    pod.spec_mut().node_name = node.into();
    pod.spec_mut().priority = Some(priority);
    pod_event(&pod)
}

/// `node: reason | remedy | victims` for each node.
fn lines(planner: &Planner, uid: &str) -> Vec<String> {
    let Some(PodState::Waits(Diagnosis { why, remedies, .. })) = planner.pod_state(uid) else {
        panic!("{:?}", planner.pod_state(uid))
    };
    let victims = |evict: &[u32]| {
        let names: Vec<&str> =
            evict.iter().filter_map(|pod| planner.core().pod(*pod)).map(|info| &*info.name).collect();
        names.join(" ")
    };

    let all = why.nodes.iter().zip(&remedies);
    all.map(|(node, remedy)| {
        let reason = node.reason.as_ref().map_or_else(|| "fits".to_owned(), ToString::to_string);
        let own = if remedy.by_preemption { " (itself)" } else { "" };
        format!("{}: {reason} | {} | {}{own}", node.node, remedy.text, victims(&remedy.evict))
    })
    .collect()
}

#[test]
fn a_diagnosis_gives_the_first_reason_and_a_remedy_for_each_node() {
    let mut planner = planner();
    planner.observe(node("a-full", "2", &[], |_| {}));
    planner.observe(node("b-small", "1", &[], |_| {}));
    planner.observe(node("c-cordoned", "4", &[], |node| node.spec_mut().unschedulable = true));
    planner.observe(node("d-tainted", "4", &[], |node| {
        let taint = Taint { key: "gpu".into(), value: "yes".into(), effect: "NoSchedule".into(), ..Taint::default() };
        node.spec_mut().taints.push(taint);
    }));
    planner.observe(node("e-pressed", "4", &[], |node| {
        let key = "node.kubernetes.io/disk-pressure".into();
        node.spec_mut().taints.push(Taint { key, effect: "NoSchedule".into(), ..Taint::default() });
    }));
    planner.observe(node("f-cut-off", "4", &[], |node| {
        let key = "node.kubernetes.io/network-unavailable".into();
        node.spec_mut().taints.push(Taint { key, effect: "NoSchedule".into(), ..Taint::default() });
    }));
    for (name, cpu, priority) in [("low", "500m", 1), ("mid", "500m", 5), ("high", "1", 50)] {
        planner.observe(bound(&pod(name, cpu, ""), "a-full", priority));
    }

    let mut big = pod("big", "1500m", "");
    big.spec_mut().priority = Some(10);
    big.spec_mut().preemption_policy = "Never".into();
    planner.observe(pod_event(&big));
    assert!(planner.plan(0, 10).iter().all(|step| matches!(step, Step::Report(_))));
    assert_eq!(
        lines(&planner, "uid-big"),
        [
            // To find the victims, the planner simulates an empty node and puts its pods back by priority: `high`
            // leaves too little capacity, `mid` may stay, and `low` leaves too little capacity again.
            "a-full: cpu short by 1500m | free 1500m cpu | high low",
            "b-small: cpu short by 500m | no end of pods helps: all of the node is 1 cpu, the pod asks for 1500m | ",
            "c-cordoned: marked unschedulable | minictl uncordon c-cordoned | ",
            "d-tainted: taint gpu=yes:NoSchedule is not tolerated | a toleration of gpu=yes:NoSchedule | ",
            "e-pressed: taint node.kubernetes.io/disk-pressure:NoSchedule is not tolerated | free disk space on the node: the taint goes when the node has room again | ",
            "f-cut-off: taint node.kubernetes.io/network-unavailable:NoSchedule is not tolerated | a working pod network on the node: see minictl why node/f-cut-off | ",
        ]
    );
}

#[test]
fn a_diagnosis_lists_labels_terms_and_domains() {
    let mut planner = planner();
    planner.observe(node("a", "4", &[("zone", "z1"), ("disk", "hdd")], |_| {}));
    planner.observe(node("b", "4", &[("zone", "z2")], |_| {}));
    planner.observe(bound(&pod("db", "100m", ""), "a", 0));
    let term = |labels: &str| {
        format!(
            "requiredDuringSchedulingIgnoredDuringExecution: [{{topologyKey: zone, labelSelector: {{matchLabels: {{app: {labels}}}}}}}]"
        )
    };

    for (name, spec, expected) in [
        (
            "ssd",
            "nodeSelector: {disk: ssd}".to_owned(),
            [
                "a: labels do not match the pod's node selector or affinity | nodeSelector wants disk=ssd, the node has disk=hdd | ",
                "b: labels do not match the pod's node selector or affinity | nodeSelector wants disk=ssd, the node has no label disk | ",
            ],
        ),
        (
            "near",
            format!("affinity: {{podAffinity: {{{}}}}}", term("cache")),
            [
                "a: no pod that the affinity asks for in zone=z1 | a pod with labels app=cache in zone=z1 | ",
                "b: no pod that the affinity asks for in zone=z2 | a pod with labels app=cache in zone=z2 | ",
            ],
        ),
        (
            "away",
            format!("nodeSelector: {{disk: hdd}}, affinity: {{podAntiAffinity: {{{}}}}}", term("db")),
            [
                "a: anti-affinity with a pod in zone=z1 | no pod with labels app=db in zone=z1: the pod's own anti-affinity | db",
                "b: labels do not match the pod's node selector or affinity | nodeSelector wants disk=hdd, the node has no label disk | ",
            ],
        ),
        (
            // No node can meet both requirements. The pod waits, and the response gives the reason.
            "contradiction",
            "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [z1]}, {key: zone, operator: NotIn, values: [z1]}]}]}}}".to_owned(),
            [
                "a: labels do not match the pod's node selector or affinity | node affinity wants zone NotIn (z1), the node has zone=z1 | ",
                "b: labels do not match the pod's node selector or affinity | node affinity wants zone In (z1), the node has zone=z2 | ",
            ],
        ),
    ] {
        planner.observe(pod_event(&pod(name, "100m", &spec)));
        planner.plan(0, 10);
        assert_eq!(lines(&planner, &format!("uid-{name}")), expected, "{name}");
    }
}

#[test]
fn a_diagnosis_reports_a_blocking_disruption_budget() {
    let mut all = planner();
    all.observe(node("a", "1", &[], |_| {}));
    let web = pod("web", "1", "");
    all.observe(bound(&web, "a", 0));
    let selector = minipod_proto::selector::LabelSelector::parse("app=web").unwrap();
    all.observe(Event::Budgets(vec![Budget { namespace: "default".into(), selector, allowed: 0 }]));

    let mut next = pod("next", "1", "");
    next.spec_mut().preemption_policy = "Never".into();
    all.observe(pod_event(&next));
    all.plan(0, 10);
    assert_eq!(
        lines(&all, "uid-next"),
        ["a: cpu short by 1 | free 1 cpu (1 of these ends would violate a disruption budget) | web"]
    );
}

#[test]
fn fit_places_hypothetical_pods_without_changing_state() {
    let mut planner = planner();
    planner.observe(node("a", "2", &[], |_| {}));
    planner.observe(node("b", "4", &[], |_| {}));
    let wanted = pod("web", "500m", "");
    let spread = pod(
        "lone",
        "100m",
        "affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: lone}}}]}}",
    );

    for _ in 0..3 {
        let fit = planner.fit(&[PodInfo::new(&wanted).unwrap()], 40);
        let mut by_node: BTreeMap<&str, usize> = BTreeMap::new();
        fit.placements.iter().for_each(|(_, _, node)| *by_node.entry(node).or_default() += 1);
        assert_eq!(by_node, [("a", 4), ("b", 8)].into());

        let unplaced = fit.unplaced.expect("twelve fit");
        assert_eq!((unplaced.copy, unplaced.pod), (12, 0));
        assert_eq!(unplaced.why.to_string(), "0/2 nodes are available: a: cpu short by 500m; b: cpu short by 500m");

        // Anti-affinity also holds between the copies.
        assert_eq!(planner.fit(&[PodInfo::new(&spread).unwrap()], 3).placements.len(), 2);
        assert_eq!(planner.core().pod_count(), 0);
    }

    planner.observe(pod_event(&pod("real", "4", "")));
    let steps = planner.plan(0, 10);
    assert!(matches!(&steps[..], [Step::Bind(all)] if all[0].node == "b"), "{steps:?}");
}

#[test]
fn fit_allows_affinity_to_a_later_pod_in_the_manifest() {
    let mut planner = planner();
    planner.observe(node("a", "2", &[], |_| {}));
    let near = "affinity: {podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}]}}";
    let file = [pod("web", "1", near), pod("db", "1", "")].map(|pod| PodInfo::new(&pod).unwrap());
    let fit = planner.fit(&file, 1);
    assert_eq!(fit.placements, [(0, 1, "a".to_owned()), (0, 0, "a".to_owned())]);
    assert_eq!(fit.unplaced, None);

    let alone = planner.fit(&file[..1], 1).unplaced.expect("there is no db");
    assert_eq!(
        alone.why.to_string(),
        "0/1 nodes are available: a: no pod that the affinity asks for in kubernetes.io/hostname=a"
    );
}

#[test]
fn a_group_that_fits_only_partly_is_unschedulable() {
    let mut planner = planner();
    planner.observe(node("a", "2", &[], |_| {}));
    let mut member = pod("member", "1", "");
    let annotations = &mut member.meta_mut().annotations;
    annotations.insert("minipod.dev/pod-group".into(), "job".into());
    annotations.insert("minipod.dev/pod-group-min-count".into(), "3".into());

    let info = [PodInfo::new(&member).unwrap()];
    assert_eq!(planner.fit(&info, 3).group.as_deref(), Some("job: 2 of at least 3 find a place"));
    planner.observe(node("b", "2", &[], |_| {}));
    assert_eq!(planner.fit(&info, 3).group, None);
}

/// A cluster with `nodes` nodes of `node_cpu`, and `pods` pods of `pod_cpu` on each.
fn full((nodes, node_cpu): (usize, &str), (pods, pod_cpu): (usize, &str)) -> Planner {
    let mut all = planner();
    let Event::Pod(small) = bound(&pod("small", pod_cpu, ""), "n0", 0) else { unreachable!() };
    for at in 0..nodes {
        let name = format!("n{at}");
        all.observe(node(&name, node_cpu, &[], |node| {
            node.status_mut().allocatable.insert("pods".into(), "200".into());
        }));
        for one in 0..pods {
            let uid = format!("uid-{at}-{one}").into();
            all.observe(Event::Pod(PodInfo { uid, node: Some(name.as_str().into()), ..small.clone() }));
        }
    }

    all
}

#[test]
fn the_victim_search_examines_a_limited_number_of_pods() {
    // The search for victims examines at most 20,000 pods. With 100 pods on each node, it covers 200 nodes.
    let mut all = full((300, "10"), (100, "100m"));
    all.observe(pod_event(&pod("web", "1", "")));
    all.plan(0, 10);
    let Some(PodState::Waits(Diagnosis { remedies, tried, .. })) = all.pod_state("uid-web") else { panic!("it waits") };
    assert_eq!(tried, 200);
    assert_eq!(
        remedies.iter().filter(|remedy| remedy.evict.len() == 10).count(),
        200,
        "each of them is answered in full"
    );
}

/// A cluster of 5,000 nodes with 20 pods each, and a pod that fits on none.
fn large() -> Planner {
    let mut all = full((5_000, "1500m"), (20, "50m"));
    all.observe(pod_event(&pod("big", "1", "")));
    all.plan(0, 10);
    all
}

#[test]
fn scheduling_is_interleaved_with_query_processing() {
    let mut all = large();
    let mut tasks: Vec<_> = (0..8).map(|_| all.start_diagnosis("uid-big")).collect();
    let mut slices = 0;
    let mut responses = Vec::new();
    while !tasks.is_empty() {
        for task in std::mem::take(&mut tasks) {
            // A pod that arrives during a diagnosis is scheduled before the next time slice.
            slices += 1;
            let name = format!("p{slices}");
            all.observe(pod_event(&pod(&name, "10m", "")));
            let steps = all.plan(slices, 100);
            let bound = |step: &Step| matches!(step, Step::Bind(all) if all.iter().any(|one| *one.pod == *name));
            assert!(steps.iter().any(bound), "{name}: {steps:?}");

            match all.continue_diagnosis(task) {
                DiagnosisProgress::More(more) => tasks.push(more),
                DiagnosisProgress::Done(response) => responses.push(response.expect("it is known")),
            }
        }
    }

    // Each query takes 10 slices for the reasons, 10 for the remedies, and 20 for the pods to evict. New pods may add a
    // few.
    assert!((8 * 40..8 * 44).contains(&slices), "{slices}");

    for response in responses {
        let PodState::Waits(Diagnosis { why, remedies, tried, .. }) = response else { panic!("{response:?}") };
        assert_eq!((why.nodes.len(), remedies.len()), (5_000, 5_000));
        // The search for victims examines at most 20,000 pods. These are on 1,000 nodes, or on fewer if new pods have
        // arrived.
        assert!((900..=1_000).contains(&tried), "{tried}");
        assert!(why.nodes.is_sorted_by(|left, right| left.node < right.node));
        assert!(why.nodes.iter().all(|node| node.reason.is_some()));
        assert_eq!(remedies.iter().filter(|remedy| !remedy.evict.is_empty()).count(), tried);
    }
}

#[test]
fn a_pod_can_be_bound_or_deleted_during_its_diagnosis() {
    let mut all = large();
    let [first, second] = [all.start_diagnosis("uid-big"), all.start_diagnosis("uid-big")];
    let DiagnosisProgress::More(first) = all.continue_diagnosis(first) else {
        panic!("5,000 nodes are more than a slice")
    };
    let DiagnosisProgress::More(second) = all.continue_diagnosis(second) else {
        panic!("5,000 nodes are more than a slice")
    };
    all.observe(node("new", "8", &[], |_| {}));
    all.plan(1, 10);

    let DiagnosisProgress::Done(Some(PodState::Placed(where_to))) = all.continue_diagnosis(first) else {
        panic!("it has its place")
    };
    assert_eq!(where_to, "proposed for new, not confirmed yet");

    all.observe(Event::PodGone("uid-big".into()));
    assert!(matches!(all.continue_diagnosis(second), DiagnosisProgress::Done(None)));
}

#[test]
fn a_node_deleted_during_a_diagnosis_is_omitted() {
    let mut all = large();
    let mut task = all.start_diagnosis("uid-big");
    let pod_state = loop {
        match all.continue_diagnosis(task) {
            DiagnosisProgress::More(more) => task = more,
            DiagnosisProgress::Done(pod_state) => break pod_state,
        }
        all.observe(Event::NodeGone("n4999".into()));
    };
    let Some(PodState::Waits(Diagnosis { why, remedies, .. })) = pod_state else { panic!("{pod_state:?}") };
    assert_eq!((why.nodes.len(), remedies.len()), (4_999, 4_999));
}

#[test]
fn explanations_for_many_classes_span_several_cycles() {
    let mut all = large();
    for cpu in 2..22 {
        all.observe(pod_event(&pod(&format!("p{cpu}"), &cpu.to_string(), "")));
    }

    let mut report_counts = BTreeMap::<String, usize>::new();
    let mut turns = 0;
    while all.due_ms(1).is_some_and(|due| due <= 1) {
        turns += 1;
        assert!(turns < 100, "it comes to no end: {report_counts:?}");
        let mut now = 0;
        for step in all.plan(1, 100) {
            let Step::Report(reports) = step else { panic!("{step:?}") };
            now += reports.len();
            reports.iter().for_each(|report| *report_counts.entry(report.pod.to_string()).or_default() += 1);
        }

        // One call of `plan` examines at most 10,000 nodes for its reports. With 5,000 nodes, it reports on two of
        // these pods.
        assert!(now <= 2, "{now} in one turn");
    }

    assert_eq!(report_counts.len(), 20, "{report_counts:?}");
    assert!(report_counts.values().all(|times| *times == 1), "{report_counts:?}");
}

#[test]
fn an_invalid_selector_is_reported_with_its_field_path() {
    let term = |operator: &str| {
        format!(
            "affinity: {{podAntiAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: [{{topologyKey: zone, labelSelector: \
             {{matchExpressions: [{{key: app, operator: {operator}, values: [x]}}]}}}}]}}}}"
        )
    };
    let good = pod("web", "1", &term("In"));
    assert!(PodInfo::new(&good).is_ok());

    for (operator, want) in [
        (
            "Gt",
            "pod default/web: affinity.podAntiAffinity: selector: operator \"Gt\" of key \"app\": want In, NotIn, Exists or DoesNotExist",
        ),
        (
            "Exists",
            "pod default/web: affinity.podAntiAffinity: selector: key \"app\": Exists takes no values, found 1 values",
        ),
    ] {
        let error = PodInfo::new(&pod("web", "1", &term(operator))).err().map(|error| error.to_string());
        assert_eq!(error.as_deref(), Some(want));
    }
}
