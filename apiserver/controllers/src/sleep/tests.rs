//! Tests the lifecycle of sleeping workloads (paused or scaled to zero while idle) in an in-memory cluster. The sleep
//! `depth` is `Freeze` for pausing and `Stop` for scaling to zero. The tests send the nodes' reports. The gateway is
//! the built-in ingress proxy.

use minipod_kube_schema::text;
use minipod_proto::{
    Kind,
    sleep::{Depth, POD_CONDITION, Sleeping},
    v1::WakeRequest,
};

use super::{WakeDecision, decide_wake, woken};
use crate::{
    ControllerPlan, PlannedWrite, autoscaler,
    fake::{Cluster, TEMPLATE},
};

pub(crate) const SERVICE: &str =
    "kind: Service\nmetadata: {name: s}\nspec: {selector: {app: a}, ports: [{port: 80, targetPort: 8080}]}";
pub(crate) const OF_PODS: &str = "/metadata/annotations/minipod.dev~1sleep";
pub(crate) const CLAIMS: &str = "volumeClaimTemplates: [{metadata: {name: data}, \
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}],";
const OF_SLICES: &str = "/metadata/annotations/minipod.dev~1wake-timeout";

pub(crate) fn workload(kind: &str, depth: &str, fields: &str) -> String {
    let annotations = format!("minipod.dev/sleep-after: 1m, minipod.dev/sleep-depth: {depth}");
    format!(
        "kind: {kind}\nmetadata: {{name: a, annotations: {{{annotations}}}}}\nspec: {{replicas: 2, {fields} {TEMPLATE}}}"
    )
}

/// A cluster whose pods are ready.
pub(crate) fn running(documents: &[&str]) -> Cluster {
    let mut cluster = Cluster::with(&documents.join("\n---\n"));
    cluster.set_phase("", "Ready").set_phase("", "Ready");
    cluster
}

pub(crate) fn stopped(kind: &str, fields: &str, others: &[&str]) -> Cluster {
    let mut cluster = running(&[&[&*workload(kind, "Stop", fields), SERVICE], others].concat());
    report_idle(&mut cluster, Depth::Stop).pass(3);
    assert_eq!(state(&cluster), "Stopped");
    cluster
}

pub(crate) fn report(cluster: &mut Cluster, pod: &str, fields: &str) {
    let since = "lastTransitionTime: '2027-01-15T08:00:00Z'";
    let conditions = format!("[{{type: Ready, status: 'True'}}, {{type: {POD_CONDITION}, {since}, {fields}}}]");
    cluster.patch(&format!("Pod {pod}"), &format!("status: {{conditions: {conditions}}}"));
}

pub(crate) fn pod_names(cluster: &Cluster) -> Vec<String> {
    cluster.names("Pod").split_whitespace().map(str::to_owned).collect()
}

pub(crate) fn report_idle(cluster: &mut Cluster, depth: Depth) -> &mut Cluster {
    for pod in pod_names(cluster) {
        report(cluster, &pod, &format!("status: 'True', reason: {}", depth.pod_reason()));
    }
    cluster
}

pub(crate) fn condition(cluster: &Cluster) -> Option<Sleeping> {
    Sleeping::of(&status(cluster))
}

pub(crate) fn status(cluster: &Cluster) -> serde_json::Value {
    [cluster.all("Deployment"), cluster.all("StatefulSet")].concat()[0]["status"].clone()
}

pub(crate) fn create<'a>(cluster: &'a mut Cluster, document: &str) -> &'a mut Cluster {
    let json = minipod_proto::manifest::parse_value(document).expect("YAML");
    let object = minipod_proto::v1::Object::from_json(Kind::from_name(text(&json["kind"])).expect("a kind"), json);
    cluster.perform(ControllerPlan {
        writes: vec![PlannedWrite::Create(object.expect("an object"))],
        ..ControllerPlan::default()
    })
}

pub(crate) fn state(cluster: &Cluster) -> &'static str {
    condition(cluster).map_or("none", |it| it.state.reason())
}

pub(crate) fn is_available(cluster: &Cluster) -> bool {
    let conditions = &cluster.all("Deployment")[0]["status"]["conditions"];
    minipod_kube_schema::elements(conditions)
        .iter()
        .any(|it| it["type"] == "Available" && text(&it["status"]) == "True")
}

pub(crate) fn request(client: &str) -> WakeRequest {
    let bridge_address = "10.42.0.1".into();
    WakeRequest { service: "default/s".into(), port: 80, client: client.into(), bridge_address, ..Default::default() }
}

/// Wakes the workload, as the API server does when a node reports a connection from an external client.
pub(crate) fn wake(cluster: &mut Cluster) -> &mut Cluster {
    let context = cluster.context();
    let WakeDecision::Workloads { keys, message } = decide_wake(&request("192.0.2.7"), "n", context.view) else {
        panic!("no wake")
    };
    let written = keys.iter().filter_map(|(kind, key)| woken(&*context.view.get(*kind, key)?, &message, context.now));
    let plan = ControllerPlan { writes: written.map(PlannedWrite::Status).collect(), ..ControllerPlan::default() };
    cluster.perform(plan)
}

#[test]
fn a_workload_is_frozen_while_all_its_pods_are() {
    for kind in ["Deployment", "StatefulSet"] {
        let mut cluster = Cluster::with(&workload(kind, "Freeze", ""));
        assert_eq!(state(&cluster), "RollingOut");
        assert!(!cluster.column("Pod", OF_PODS).contains("afterSeconds"));
        cluster.set_phase("", "Ready").set_phase("", "Ready");
        assert_eq!(cluster.column("Pod", OF_PODS).matches("60").count(), 2, "{kind}");
        let first = pod_names(&cluster).remove(0);
        report(&mut cluster, &first, "status: 'True', reason: Frozen");
        assert_eq!(state(&cluster), "Awake");
        report_idle(&mut cluster, Depth::Freeze).pass(3_600);
        assert_eq!((state(&cluster), pod_names(&cluster).len()), ("Frozen", 2));
        report(&mut cluster, &first, "status: 'False', reason: Woken, message: woken by 10.0.0.1");
        assert_eq!(condition(&cluster).expect("a condition").message, format!("woken by the pod {first}"));

        cluster.patch(&format!("{kind} a"), "metadata: {annotations: {minipod.dev/sleep-after: null}}");
        assert_eq!((state(&cluster), cluster.column("Pod", OF_PODS).as_str()), ("none", ""));
    }
}

fn ignore(cluster: &mut Cluster, kind: &str, entries: &str) {
    let annotations = format!("minipod.dev/sleep-ignore-{kind}: '{entries}'");
    cluster.patch("Deployment a", &format!("metadata: {{annotations: {{{annotations}}}}}"));
}

#[test]
fn ignored_ports_and_clients_wake_nothing_but_the_gateway_is_no_such_client() {
    let mut cluster = stopped("Deployment", "", &[]);
    let of_gateway = WakeRequest { is_gateway: true, ..request("10.42.0.2") };
    let requests = [request("10.1.2.3"), request("192.0.2.7"), of_gateway];
    for (kind, entries, want) in [
        ("ports", "80", [false; 3]),
        ("clients", "10.0.0.0/8,default/*", [true, false, false]),
        ("ports", "8080", [true; 3]),
    ] {
        ignore(&mut cluster, kind, entries);
        let found = requests.each_ref().map(|it| decide_wake(it, "n", cluster.context().view) == WakeDecision::Ignored);
        assert_eq!((found, state(&cluster)), (want, "Stopped"), "{entries}");
    }
}

#[test]
fn the_gateway_may_answer_for_a_workload_only_while_that_sleeps_and_can_wake() {
    let noted = |cluster: &Cluster| cluster.column("EndpointSlice", "/metadata/annotations/minipod.dev~1sleep-ignored");
    let is_asleep = |cluster: &Cluster| noted(cluster).contains("true");
    let mut cluster = running(&[&workload("Deployment", "Freeze", ""), SERVICE]);
    ignore(&mut cluster, "ports", "9100");
    assert_eq!(noted(&cluster), "", "no port of the Service leads there");
    ignore(&mut cluster, "paths", "/healthz");
    let first = pod_names(&cluster).remove(0);
    report(&mut cluster, &first, "status: 'True', reason: Frozen");
    assert!(!is_asleep(&cluster));
    assert!(is_asleep(report_idle(&mut cluster, Depth::Freeze)));

    let closed = "kind: NetworkPolicy\nmetadata: {name: p}\nspec: {podSelector: {}}";
    let mut cluster = stopped("Deployment", "", &[closed]);
    ignore(&mut cluster, "paths", "/healthz");
    let mut node = minipod_proto::v1::Node::default();
    node.status_mut().gateway.get_or_insert_default().address = "10.42.0.2".into();
    assert!(!is_asleep(
        cluster
            .perform(ControllerPlan { writes: vec![PlannedWrite::Create(node.into())], ..ControllerPlan::default() })
    ));
    cluster.patch("NetworkPolicy p", "spec: {ingress: [{ports: [{port: 8080}]}]}");
    assert!(is_asleep(&cluster) && is_asleep(wake(&mut cluster)));
    assert_eq!((is_asleep(cluster.pass(62)), state(&cluster)), (false, "WakeFailed"));
}

#[test]
fn pods_stop_only_after_they_have_been_no_endpoints_for_a_while() {
    let mut cluster = running(&[&workload("Deployment", "Stop", ""), SERVICE]);
    assert_eq!(cluster.column("EndpointSlice", OF_SLICES), "60s");
    assert!(cluster.column("Pod", OF_PODS).contains("[8080]"));
    let pods = pod_names(&cluster);
    let is_endpoint = |cluster: &Cluster| cluster.column("EndpointSlice", "/endpoints/0/conditions/serving");
    report_idle(&mut cluster, Depth::Stop).pass(2);
    assert_eq!((state(&cluster), is_endpoint(&cluster).as_str()), ("FallingAsleep", "false"));

    // A node still forwarded a connection to a pod.
    report(&mut cluster, &pods[0], "status: 'False', reason: Woken, message: woken by exec");
    cluster.pass(10);
    assert_eq!((state(&cluster), is_endpoint(&cluster).as_str()), ("Woken", "true"));

    // A node holds a connection, which has not reached a pod yet.
    report_idle(&mut cluster, Depth::Stop).pass(51);
    assert_eq!(state(&cluster), "FallingAsleep");
    wake(&mut cluster).pass(60);
    assert_eq!((state(&cluster), pod_names(&cluster)), ("Woken", pods));
    cluster.pass(1).pass(3);
    assert_eq!((state(&cluster), cluster.names("Pod").as_str()), ("Stopped", ""));
}

#[test]
fn a_stopped_workload_looks_complete_and_wakes_with_all_its_replicas() {
    for kind in ["Deployment", "StatefulSet"] {
        let mut cluster = stopped(kind, "", &[]);
        cluster.patch(&format!("{kind} a"), "spec: {replicas: 3}").pass(3_600);
        assert_eq!((state(&cluster), cluster.names("Pod").as_str()), ("Stopped", ""));

        for field in ["replicas", "readyReplicas", "availableReplicas", "updatedReplicas"] {
            assert_eq!(cluster.column(kind, &format!("/status/{field}")), "3", "{kind} {field}");
        }

        wake(&mut cluster);
        assert_eq!(state(&cluster), "Waking");
        assert_eq!(decide_wake(&request("192.0.2.8"), "n", cluster.context().view), WakeDecision::Nothing);

        cluster.set_phase("", "Ready").set_phase("", "Ready").set_phase("", "Ready");
        assert_eq!(condition(&cluster).expect("a condition").message, "woken by 192.0.2.7 through the node n");
        assert_eq!((state(&cluster), pod_names(&cluster).len()), ("Woken", 3));
    }
}

#[test]
fn a_deployment_stays_available_until_its_wake_fails() {
    let mut cluster = stopped("Deployment", "", &[]);
    assert!(is_available(&cluster));
    wake(&mut cluster).pass(60);
    assert_eq!((state(&cluster), is_available(&cluster)), ("Waking", true));
    cluster.pass(1);
    assert_eq!((state(&cluster), is_available(&cluster)), ("WakeFailed", false));
    assert!(cluster.warnings[0].contains("no pod was ready within 60 s"), "{:?}", cluster.warnings);
    cluster.set_phase("", "Ready");
    assert_eq!(condition(&cluster).expect("a condition").message, "woken by 192.0.2.7 through the node n");
}

#[test]
fn a_new_template_wakes_a_workload_until_its_rollout_is_done() {
    for kind in ["Deployment", "StatefulSet"] {
        let mut cluster = stopped(kind, "", &[]);
        cluster.patch(&format!("{kind} a"), "spec: {template: {spec: {containers: [{name: c, image: new}]}}}");
        assert_eq!(state(&cluster), "RollingOut", "{kind}");
        assert_eq!(cluster.column("EndpointSlice", OF_SLICES), "60s");
        assert!(!cluster.column("Pod", OF_PODS).contains("afterSeconds"));
        for _ in 0..4 {
            cluster.set_phase("", "Ready");
        }
        assert_eq!((state(&cluster), cluster.column("Pod", "/spec/containers/0/image").as_str()), ("Awake", "new new"));
    }
}

#[test]
fn a_woken_pod_waits_until_the_previous_pod_with_its_data_terminates() {
    let plain = workload("Deployment", "Stop", "");
    let claim = "volumes: [{name: v, persistentVolumeClaim: {claimName: c}}], containers";
    let recreating = workload("Deployment", "Stop", "strategy: {type: Recreate},");
    for (deployment, waits) in [(plain.replace("containers", claim), true), (recreating, true), (plain, false)] {
        let mut cluster = running(&[&deployment, SERVICE]);
        let slow = format!("Pod {}", pod_names(&cluster)[0]);
        cluster.patch(&slow, "metadata: {finalizers: [example.com/slow]}");
        wake(report_idle(&mut cluster, Depth::Stop).pass(3));
        assert_eq!(cluster.pending().is_empty(), waits, "{deployment}");
        cluster.patch(&slow, "metadata: {finalizers: null}");
        assert_eq!(cluster.pending().len(), 2);
    }
}

#[test]
fn sleep_deletes_no_claim() {
    let claims = format!("{CLAIMS} persistentVolumeClaimRetentionPolicy: {{whenScaled: Delete}},");
    let cluster = stopped("StatefulSet", &claims, &[]);
    assert_eq!(
        (cluster.names("Pod").as_str(), cluster.names("PersistentVolumeClaim").as_str()),
        ("", "data-a-0 data-a-1")
    );
}

#[test]
fn only_an_ingress_of_another_controller_makes_a_new_plan() {
    let class = "kind: IngressClass\nmetadata: {name: own}\nspec: {controller: minipod.dev/gateway}";
    let cluster = running(&[&workload("Deployment", "Stop", ""), SERVICE, class]);
    for (class, plans) in [("own", 0), ("other", 1)] {
        let json = serde_json::json!({"kind": "Ingress", "spec": {"ingressClassName": class}});
        let ingress = minipod_proto::v1::Document::from_json(json).expect("an Ingress").into();
        let tasks = super::triggers::after(cluster.context().view, Kind::Ingress, None, Some(&ingress), true);
        assert_eq!(tasks.len(), plans, "{class}");
    }
}

#[test]
fn a_workload_that_a_client_could_not_wake_stays_awake() {
    let web = workload("Deployment", "Stop", "");
    let ingress = "kind: Ingress\nmetadata: {name: i}\n\
        spec: {ingressClassName: c, defaultBackend: {service: {name: s, port: {number: 80}}}}";
    let class = |controller| format!("kind: IngressClass\nmetadata: {{name: c}}\nspec: {{controller: {controller}}}");
    let service_with = |field: &str| SERVICE.replace("selector:", &format!("{field}, selector:"));
    let cases: [(&[&str], &str); 9] = [
        (&[&web], "no Service selects its pods"),
        (&[&web, &service_with("clusterIP: None")], "the Service s is headless"),
        (&[&web, &service_with("internalTrafficPolicy: Local")], "the traffic policy Local"),
        (&[&web, &SERVICE.replace("port: 80", "port: 80, protocol: UDP")], "the Service s has the UDP port 80"),
        (&[&web.replace("old", "old, ports: [{containerPort: 53, protocol: UDP}]"), SERVICE], "the UDP port 53"),
        (&[&web.replace("old", "old, ports: [{containerPort: 1, hostPort: 2}]"), SERVICE], "the hostPort 2"),
        (&[&web.replace("Stop", "Freeze").replace("containers", "hostNetwork: true, containers")], "hostNetwork"),
        (&[&web, SERVICE, ingress, &class("example.com/other")], "the Ingress i belongs to another"),
        (&[&web, SERVICE, ingress, &class("minipod.dev/gateway")], ""),
    ];
    for (documents, cause) in cases {
        let mut cluster = running(documents);
        assert_eq!(cluster.warnings, [""; 0], "more objects may follow");
        report_idle(&mut cluster, Depth::Stop).pass(5);
        if cause.is_empty() {
            assert_eq!((state(&cluster), cluster.warnings.len()), ("Stopped", 0));
            continue;
        }

        assert_eq!((state(&cluster), pod_names(&cluster).len()), ("Refused", 2), "{cause}");
        assert!(matches!(&cluster.warnings[..], [only] if only.contains(cause)), "{cause}: {:?}", cluster.warnings);
        assert_eq!(cluster.column("EndpointSlice", OF_SLICES), "");
    }

    let mut cluster = stopped("Deployment", "", &[]);
    cluster.patch("Service s", "spec: {publishNotReadyAddresses: true}").pass(2);
    assert_eq!((state(&cluster), pod_names(&cluster).len()), ("Refused", 2));

    let mut cluster = stopped("Deployment", "", &[]);
    let of_other_proxy = "metadata: {labels: {service.kubernetes.io/service-proxy-name: other}, \
        annotations: {}}";
    cluster.patch("Service s", of_other_proxy).pass(2);
    assert_eq!((state(&cluster), pod_names(&cluster).len()), ("Refused", 2));
}

#[test]
fn policies_evaluate_a_connection_by_the_labels_of_the_template() {
    let policy = |name, spec| format!("kind: NetworkPolicy\nmetadata: {{name: {name}}}\nspec: {spec}");
    let ingress = policy(
        "in",
        "{podSelector: {matchLabels: {app: a}}, ingress: [{ports: [{port: 8080}], from: [{podSelector: {matchLabels: \
         {may: in}}}, {ipBlock: {cidr: 192.0.2.0/24}}]}]}",
    );

    let egress = policy("out", "{podSelector: {matchLabels: {role: jailed}}, policyTypes: [Egress]}");
    let mut cluster = stopped("Deployment", "", &[&ingress, &egress]);
    for (name, labels) in [("friend", "may: in"), ("stranger", ""), ("jailed", "may: in, role: jailed")] {
        let pod = format!("{{metadata: {{name: {name}, labels: {{{labels}}}}}, spec: {{nodeName: n}}}}");
        let pod =
            minipod_proto::v1::Object::from_json(Kind::Pod, minipod_proto::manifest::parse_value(&pod).expect("YAML"));
        cluster.perform(ControllerPlan {
            writes: vec![PlannedWrite::Create(pod.expect("a pod"))],
            ..ControllerPlan::default()
        });
    }

    let of_pod = |name: &str| WakeRequest { pod: format!("default/{name}"), ..request("10.42.0.9") };
    for (request, node, want) in [
        (of_pod("friend"), "n", "woken by the pod friend"),
        (of_pod("friend"), "another", "Nothing"),
        (of_pod("stranger"), "n", "Denied"),
        (of_pod("jailed"), "n", "Denied"),
        (request("192.0.2.7"), "n", "woken by 192.0.2.7 through the node n"),
        (request("198.51.100.7"), "n", "Denied"),
        (WakeRequest { is_gateway: true, ..request("10.42.0.2") }, "n", "Denied"),
        (WakeRequest { is_node: true, ..request("198.51.100.7") }, "n", "woken by the node n"),
    ] {
        let found = match decide_wake(&request, node, cluster.context().view) {
            WakeDecision::Workloads { message, .. } => message,
            WakeDecision::Denied { .. } => "Denied".to_owned(),
            other => format!("{other:?}"),
        };
        assert_eq!(found, want, "{request:?}");
    }
}

#[test]
fn the_autoscaler_of_a_sleeping_workload_is_inactive() {
    let scaler = "kind: HorizontalPodAutoscaler\nmetadata: {name: h}\n\
        spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}, maxReplicas: 5}";
    let mut cluster = stopped("Deployment", "", &[scaler]);
    let inputs = autoscaler::AutoscalerInputs::default();
    assert_eq!(autoscaler::needs("default/h", &inputs, cluster.context().view).measured_pods, None);

    let plan = autoscaler::plan("default/h", &inputs, &mut Default::default(), &cluster.context());
    assert_eq!(plan.warning, None);
    cluster.perform(plan);
    assert!(cluster.column("HorizontalPodAutoscaler", "/status/conditions").contains("TargetSleeping"));
    assert_eq!(cluster.column("Deployment", "/spec/replicas"), "2");
}

#[test]
fn a_workload_sleeps_or_is_refused_after_the_clock_was_ahead() {
    let mut cluster = running(&[&workload("Deployment", "Stop", ""), SERVICE]);
    assert_eq!(state(report_idle(&mut cluster, Depth::Stop).set_clock_back(86_400).pass(3)), "FallingAsleep");
    assert_eq!(state(cluster.pass(3)), "Stopped");

    let mut without_service = running(&[&workload("Deployment", "Stop", "")]);
    assert_eq!(state(without_service.set_clock_back(86_400).pass(5)), "Refused");
}

#[test]
fn no_replica_set_has_settings_that_an_undo_could_bring_back() {
    let mut cluster = running(&[&workload("Deployment", "Freeze", "")]);
    let old = format!("ReplicaSet {}", cluster.names("ReplicaSet"));
    cluster.patch("Deployment a", "spec: {template: {spec: {containers: [{name: c, image: new}]}}}");
    cluster.set_phase("", "Ready").set_phase("", "Ready");
    let pods = pod_names(&cluster);

    for name in [
        "minipod.dev/sleep-after",
        "minipod.dev/wake-timeout",
        "minipod.dev/sleep-ignore-ports",
        "silence.minipod.dev/all",
    ] {
        let set = |value: &str| format!("metadata: {{annotations: {{{name}: {value}}}}}");
        let copies = format!("/metadata/annotations/{}", name.replace('/', "~1"));
        assert_eq!(cluster.patch("Deployment a", &set("'90'")).column("ReplicaSet", &copies), "90 90");
        assert_eq!(cluster.patch("Deployment a", &set("null")).column("ReplicaSet", &copies), "");
        // Earlier versions left such copies behind.
        assert_eq!(cluster.patch(&old, &set("'5'")).column("ReplicaSet", &copies), "");
    }

    assert_eq!(pod_names(&cluster), pods);
}

#[test]
fn the_claims_of_a_stopped_set_follow_its_retention_policy() {
    for (before, after, left) in [("Delete", "Retain", "data-a-0 data-a-1"), ("Retain", "Delete", "")] {
        let policy = |value: &str| format!("persistentVolumeClaimRetentionPolicy: {{whenDeleted: {value}}}");
        let mut cluster = stopped("StatefulSet", &format!("{CLAIMS} {},", policy(before)), &[]);
        cluster.patch("StatefulSet a", &format!("spec: {{{}}}", policy(after))).delete("StatefulSet a");
        assert_eq!(cluster.names("PersistentVolumeClaim"), left);
    }
}
