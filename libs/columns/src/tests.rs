//! Tests individual table cells; minictl's tests compare whole tables. A `Document` is an object stored as JSON.
//! `minipod.dev/care` records a backup destination's maintenance, and a Sidecar revision is `released` once it has
//! rolled out to real pods.

use minipod_proto::v1::{Document, NodeAddress};
use serde_json::json;

use super::*;

fn cell(object: &Object, columns: Columns<'_>, title: &str) -> Option<String> {
    let titles = titles(object.kind_of().expect("a known kind"), columns);
    let cells = row(object, columns, Time::from_unix(60, 0));
    assert_eq!(titles.len(), cells.len());
    titles.iter().zip(cells).find(|(own, _)| *own == title).map(|(_, cell)| cell)
}

#[test]
fn cells_are_those_of_kubectl() {
    let subsets = json!([
        {"addresses": [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}], "ports": [{"port": 80}, {"port": 53}]},
        {"addresses": [{"ip": "10.0.0.2"}]},
        {"notReadyAddresses": [{"ip": "10.0.0.3"}], "ports": [{"port": 80}]},
    ]);

    let scaler = json!({
        "spec": {"metrics": [
            {"resource": {"name": "cpu", "target": {"averageUtilization": 80}}},
            {"external": {"metric": {"name": "queue"}, "target": {"value": "10"}}},
            {"pods": {"metric": {"name": "hits"}, "target": {"averageValue": "5"}}},
        ]},
        "status": {"currentMetrics": [
            {"external": {"metric": {"name": "queue"}, "current": {"value": "7"}}},
            {"resource": {"name": "cpu", "current": {"averageUtilization": 35, "averageValue": "70m"}}},
        ]},
    });

    let time = "1970-01-01T00:00:10Z";
    let maintenance = json!({"uid": "u", "caredAt": time, "verifiedAt": time, "usedBytes": 2048, "damage": {"a": "b"}});
    let maintained =
        |uid: &str| json!({"metadata": {"uid": uid, "annotations": {"minipod.dev/care": maintenance.to_string()}}});
    let available =
        |status: &str| json!({"status": {"conditions": [{"type": "Available", "status": status, "reason": "Why"}]}});
    let target = json!({"spec": {"scaleTargetRef": {"kind": "Deployment", "name": "shop"}}});
    let owners =
        json!([{"name": "a"}, {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "controller": true}]);

    for (kind, mut json, title, expected) in [
        (Kind::APIService, available("True"), "AVAILABLE", "True"),
        (Kind::APIService, available("False"), "AVAILABLE", "False (Why)"),
        (Kind::APIService, json!({}), "AVAILABLE", "Unknown"),
        (Kind::APIService, json!({}), "SERVICE", "Local"),
        (Kind::APIService, json!({"spec": {"service": {"namespace": "a", "name": "b"}}}), "SERVICE", "a/b"),
        (Kind::HorizontalPodAutoscaler, target, "REFERENCE", "Deployment/shop"),
        (
            Kind::ControllerRevision,
            json!({"metadata": {"ownerReferences": owners}}),
            "CONTROLLER",
            "statefulset.apps/db",
        ),
        (Kind::BackupDestination, maintained("u"), "USED", "2.0KiB"),
        (Kind::BackupDestination, maintained("u"), "LAST CHECK", "50s (damage)"),
        (Kind::BackupDestination, maintained("other"), "USED", "<none>"),
        (Kind::BackupPlan, json!({"spec": {"suspend": true}, "status": {"phase": "Failed"}}), "STATUS", "Suspended"),
        (Kind::BackupPlan, json!({"status": {"phase": "Failed"}}), "STATUS", "Failed"),
        (
            Kind::Endpoints,
            json!({"subsets": subsets}),
            "ENDPOINTS",
            "10.0.0.1:80,[fd00::1]:80,10.0.0.1:53,[fd00::1]:53,10.0.0.2",
        ),
        (Kind::Endpoints, json!({}), "ENDPOINTS", "<none>"),
        (Kind::HorizontalPodAutoscaler, scaler, "TARGETS", "cpu: 35%/80%, queue: 7/10, hits: <unknown>/5"),
        (Kind::ServiceAccount, json!({"secrets": [{"name": "a"}, {"name": "b"}]}), "SECRETS", "2"),
        (Kind::Service, json!({"spec": {"ports": [{"port": 80, "nodePort": 30080}]}}), "PORT(S)", "80:30080/TCP"),
        (Kind::PersistentVolume, json!({"status": {"phase": "Bound"}}), "STATUS", "Bound"),
        (Kind::ResourceClaim, json!({}), "STATE", "pending"),
        (
            Kind::ResourceClaim,
            json!({"status": {"allocation": {}, "reservedFor": [{}]}}),
            "STATE",
            "allocated,reserved",
        ),
        (Kind::ResourceSlice, json!({"spec": {"pool": {"name": "p"}}}), "POOL", "p"),
        (Kind::VolumeAttributesClass, json!({"driverName": "d"}), "DRIVERNAME", "d"),
        (Kind::ServiceCIDR, json!({"spec": {"cidrs": ["10.43.0.0/16"]}}), "CIDRS", "10.43.0.0/16"),
        (Kind::PersistentVolume, json!({"spec": {"claimRef": {"namespace": "n", "name": "c"}}}), "CLAIM", "n/c"),
        (Kind::PersistentVolume, json!({"spec": {"accessModes": ["ReadOnlyMany"]}}), "ACCESS MODES", "ROX"),
        (
            Kind::PersistentVolume,
            json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:10Z"}}),
            "STATUS",
            "Terminating",
        ),
        (Kind::CronJob, json!({}), "LAST SCHEDULE", "<none>"),
        (Kind::CronJob, json!({"status": {"lastScheduleTime": "1970-01-01T00:00:10Z"}}), "LAST SCHEDULE", "50s"),
        (Kind::Job, json!({"spec": {"parallelism": 3}}), "COMPLETIONS", "0/1"),
        (Kind::Job, json!({"spec": {"completions": 4}, "status": {"succeeded": 2}}), "COMPLETIONS", "2/4"),
        (Kind::Service, json!({"spec": {"type": "LoadBalancer"}}), "EXTERNAL-IP", "<pending>"),
        (Kind::Service, json!({"spec": {"type": "ClusterIP"}}), "EXTERNAL-IP", "<none>"),
        (Kind::MutatingAdmissionPolicy, json!({"spec": {"mutations": [{}, {}]}}), "MUTATIONS", "2"),
        (Kind::MutatingAdmissionPolicy, json!({"spec": {}}), "PARAMKIND", "<unset>"),
        (Kind::MutatingAdmissionPolicyBinding, json!({"spec": {"paramRef": {"name": "a"}}}), "PARAMREF", "*/a"),
        (Kind::MutatingAdmissionPolicyBinding, json!({"spec": {"paramRef": {"selector": {}}}}), "PARAMREF", "<all>"),
    ] {
        json["apiVersion"] = kind.api_version().into();
        json["kind"] = kind.name().into();
        json["metadata"]["name"] = "x".into();
        let object = Document::from_json(json).expect("a document").into();
        assert_eq!(cell(&object, Columns::default(), title).as_deref(), Some(expected), "{kind} {title}");
    }
}

#[test]
fn a_sidecar_shows_its_rollout() {
    for (kind, selector, shown, phase, status) in [
        ("Sidecar", json!({"matchLabels": {"app": "shop"}}), "app=shop", "Paused", "Paused"),
        ("ClusterSidecar", json!({}), "<all>", "Complete", "Complete,Untried"),
    ] {
        let json = json!({
            "apiVersion": "minipod.dev/v1",
            "kind": kind,
            "metadata": {"name": "logs", "creationTimestamp": "1970-01-01T00:00:10Z"},
            "spec": {"selector": selector, "container": {"name": "collector", "image": "tail:2"}},
            "status": {
                "phase": phase, "revision": 2, "revisions": [{"number": 1, "released": true}, {"number": 2}],
                "pods": 9, "readyPods": 8, "updatedPods": 3, "skippedPods": 1, "leftOutPods": 4,
            },
        });
        let object = Document::from_json(json).expect("a document").into();
        let cells = row(&object, Columns { wide: true, ..Columns::default() }, Time::from_unix(60, 0));
        assert_eq!(cells.join(" "), format!("logs 8/9 3 0 1 4 2 {status} 50s collector tail:2 {shown}"));
    }
}

#[test]
fn only_kubectl_gets_the_roles_of_nodes() {
    for (server, label, expected) in [
        ("10.0.0.1:6443", "zone", "control-plane"),
        ("10.0.0.11:6443", "zone", "<none>"),
        ("10.0.0.2:6443", "node-role.kubernetes.io/worker", "worker"),
        ("m1:6443", "node-role.kubernetes.io/worker", "control-plane,worker"),
    ] {
        let mut node = Node::default();
        node.meta_mut().name = "m1".into();
        node.meta_mut().labels.insert(label.into(), String::new());
        node.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: "10.0.0.1".into() }];
        let node = Object::from(node);
        let servers = [server.to_owned()];
        let columns = Columns { api_servers: Some(&servers), ..Columns::default() };
        assert_eq!(cell(&node, columns, "ROLES").as_deref(), Some(expected), "{server} {label}");
        assert_eq!(cell(&node, Columns::default(), "ROLES"), None);
    }
}
