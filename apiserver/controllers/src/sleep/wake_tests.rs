//! Tests waking a sleeping workload (paused or scaled to zero while idle) on request, and pods that have more than
//! their template specifies, such as injected sidecars. A *hold* keeps a workload awake for a given time.

use minipod_proto::{
    sleep::{DeniedWake, Depth, Hold},
    templates::SLEEPING_KINDS,
    v1::{Object, Time},
};

use super::{
    WakeDecision, decide_wake, kept_awake,
    tests::{
        OF_PODS, SERVICE, condition, create, pod_names, report, report_idle, request, running, state, status, stopped,
        wake, workload,
    },
    with_denial,
};
use crate::{ControllerPlan, PlannedWrite, fake::Cluster};

const SIDECAR: &str = "kind: Sidecar\nmetadata: {name: proxy}\nspec: {selector: {matchLabels: {app: a}}}\n\
    status: {revision: 1, stableRevision: 1, revisions: [{number: 1, released: true, template: {container: \
    {name: proxy, image: p, ports: [{name: proxy, containerPort: 9000, protocol: TCP}]}}}]}";

/// Returns whether the change needed a write.
fn write(cluster: &mut Cluster, change: impl Fn(&Object, Time) -> Option<Object>) -> bool {
    let context = cluster.context();
    let stored = SLEEPING_KINDS.into_iter().find_map(|kind| context.view.get(kind, "default/a")).expect("a workload");
    let Some(changed) = change(&stored, context.now) else { return false };
    cluster.perform(ControllerPlan { writes: vec![PlannedWrite::Status(changed)], ..ControllerPlan::default() });
    true
}

fn hold(cluster: &mut Cluster, seconds: u32) -> bool {
    write(cluster, |workload, now| kept_awake(workload, "Ann, but late", seconds, now))
}

fn message(cluster: &Cluster) -> String {
    condition(cluster).expect("a condition").message
}

fn policy(labels: &str, port: &str) -> String {
    let spec = format!("podSelector: {{matchLabels: {{{labels}}}}}, ingress: [{{ports: [{{port: {port}}}]}}]");
    format!("kind: NetworkPolicy\nmetadata: {{name: p}}\nspec: {{{spec}}}")
}

fn may_wake(cluster: &Cluster) -> bool {
    matches!(decide_wake(&request("192.0.2.7"), "n", cluster.context().view), WakeDecision::Workloads { .. })
}

#[test]
fn a_hold_counts_from_the_first_ready_pod_and_is_never_shortened() {
    for kind in ["Deployment", "StatefulSet"] {
        let mut cluster = stopped(kind, "", &[]);
        assert!(hold(&mut cluster, 600));
        assert!(!hold(cluster.pass(1_000), 5));
        cluster.set_phase("", "Ready").set_phase("", "Ready");
        assert!(!hold(report_idle(&mut cluster, Depth::Stop).pass(590), 10));
        assert!(hold(&mut cluster, 20));
        assert_eq!(message(cluster.pass(20)), "woken by Ann, but late");
        assert_eq!(state(cluster.pass(1).pass(3)), "Stopped");
        assert_eq!((Hold::of(&status(&cluster)), cluster.column(kind, "/metadata/generation").as_str()), (None, "1"));
    }
}

#[test]
fn a_hold_thaws_pods_and_ends_after_the_clock_was_ahead() {
    let mut cluster = running(&[&workload("Deployment", "Freeze", "")]);
    let may_freeze = |cluster: &Cluster| cluster.column("Pod", OF_PODS).contains("afterSeconds");
    assert!(hold(report_idle(&mut cluster, Depth::Freeze), 30));
    assert_eq!((state(&cluster), may_freeze(&cluster)), ("Frozen", false));
    let first = pod_names(&cluster).remove(0);
    report(cluster.set_clock_back(86_400), &first, "status: 'False'");
    assert_eq!(message(&cluster), "woken by Ann, but late");
    assert!(!may_freeze(cluster.pass(30)) && may_freeze(cluster.pass(1)));
    assert!(!hold(cluster.patch("Deployment a", "metadata: {annotations: {minipod.dev/sleep-after: null}}"), 30));
}

#[test]
fn denied_connections_are_recorded_once_a_minute_until_the_next_wake() {
    let mut cluster = stopped("StatefulSet", "", &[&policy("app: a", "1")]);
    let WakeDecision::Denied { message, .. } = decide_wake(&request("192.0.2.7"), "n", cluster.context().view) else {
        panic!("not denied")
    };
    let writes = (0..120).filter(|_| write(cluster.pass(1), |workload, now| with_denial(workload, &message, now)));
    assert_eq!(writes.count(), 2);
    let trace = DeniedWake::of(&status(&cluster)).expect("a trace").message;
    assert!(trace.contains("keeps 192.0.2.7 through the node n from the port 80 of the Service s"), "{trace}");
    assert_eq!(DeniedWake::of(&status(wake(cluster.delete("NetworkPolicy p")))), None);
}

#[test]
fn the_ports_of_sidecars_count_while_a_workload_is_stopped() {
    for (allowed, wakes) in [("9000", true), ("proxy", true), ("8080", false)] {
        let mut cluster = stopped("Deployment", "", &[SIDECAR, &policy("app: a", allowed)]);
        cluster.patch("Service s", "spec: {ports: [{port: 80, targetPort: proxy}]}");
        assert_eq!(may_wake(&cluster), wakes, "{allowed}");
        assert!(wake(cluster.delete("NetworkPolicy p")).column("Pod", OF_PODS).contains("[9000]"));
        assert!(!cluster.delete("Sidecar proxy").column("Pod", OF_PODS).contains("9000"));
    }

    let mut cluster = stopped("Deployment", "", &[]);
    assert!(message(create(cluster.pass(5), &SIDECAR.replace("TCP", "UDP"))).contains("the UDP port 9000"));
    assert_eq!(state(cluster.set_phase("", "Ready").delete("Sidecar proxy")), "Awake");
}

#[test]
fn a_policy_may_select_one_pod_of_a_stateful_set() {
    let name = |number: u8| format!("statefulset.kubernetes.io/pod-name: a-{number}");
    let mut cluster = stopped("StatefulSet", "", &[&policy(&name(0), "1")]);
    assert!(may_wake(&cluster));
    assert!(!may_wake(cluster.patch("Service s", &format!("spec: {{selector: {{{}}}}}", name(0)))));
}

#[test]
fn a_workload_stays_awake_if_clients_depend_on_additions_to_its_pods() {
    let additions = "{metadata: {labels: {role: main}}, \
        spec: {initContainers: [{name: mesh, ports: [{name: mesh, containerPort: 9000, protocol: TCP}]}]}}";
    let by_port = SERVICE.replace("8080", "mesh");
    let by_label = SERVICE.replace("app: a", "role: main");
    let cases: [(&[&str], &str); 4] = [
        (&[&by_port], "its pods are stopped"),
        (&[&by_port, &policy("app: a", "9000")], "the Service s names a port that neither"),
        (&[SERVICE, &by_label.replace("name: s", "name: t")], "the Service t selects its pods by a label"),
        (&[SERVICE, &policy("role: main", "8080")], "the NetworkPolicy default/p selects its pods by a label"),
    ];

    for (others, want) in cases {
        let mut cluster = running(&[&[&*workload("StatefulSet", "Stop", "")], others].concat());
        report_idle(cluster.pass(5).patch("Pod a-0", additions), Depth::Stop).pass(3);
        assert!(message(&cluster).contains(want), "{want}: {}", message(&cluster));
        assert_eq!(may_wake(&cluster), state(&cluster) == "Stopped");
    }
}
