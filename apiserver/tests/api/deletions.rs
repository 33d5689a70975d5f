//! Tests of namespace and CRD deletions, which wait for other objects.

use minipod_apiserver::serve::Config;
use minipod_proto::{
    Kind, manifest,
    v1::{ListRequest, Object, PatchRequest},
};
use serde_json::Value as Json;

use crate::support::*;

const KIND: &str = "CustomResourceDefinition";
const NAME: &str = "shops.example.com";

async fn make(server: &Server, kind: Kind, yaml: &str) {
    let mut json = manifest::parse_value(yaml).expect("YAML");
    json["apiVersion"] = kind.api_version().into();
    json["kind"] = kind.name().into();
    let object = Object::from_json(kind, json).expect("an object");
    server.objects().await.create(create(object)).await.expect("created");
}

async fn define_shops(server: &Server) {
    let version = "{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}";
    let spec = format!(
        "{{group: example.com, scope: Namespaced, names: {{plural: shops, kind: Shop}}, versions: [{version}]}}"
    );
    make(server, Kind::CustomResourceDefinition, &format!("{{metadata: {{name: {NAME}}}, spec: {spec}}}")).await;
}

fn owner(kind: &str) -> String {
    format!("ownerReferences: [{{apiVersion: example.com/v1, kind: {kind}, name: a, uid: u}}]")
}

async fn read(server: &Server, kind: &str, namespace: &str, name: &str) -> Json {
    server.objects().await.get(get(kind, namespace, name)).await.expect("it exists").into_inner().to_json()
}

async fn release(server: &Server, kind: &str, name: &str) {
    let request = PatchRequest {
        kind: kind.into(),
        namespace: "team".into(),
        name: name.into(),
        merge_patch: br#"{"metadata":{"finalizers":null}}"#.to_vec().into(),
        ..PatchRequest::default()
    };
    server.objects().await.patch(request).await.expect("released");
}

async fn until_status_has(server: &Server, kind: &str, name: &str, wanted: &str) {
    eventually(wanted, || async {
        let status = read(server, kind, "", name).await["status"].to_string();
        if status.contains(wanted) { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pods_of_a_namespace_go_first_and_its_status_names_what_is_left() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let pod_spec = "{restartPolicy: Never, containers: [{name: c, image: i}]}";
    make(server, Kind::Namespace, "metadata: {name: team}").await;
    make(server, Kind::ConfigMap, "metadata: {namespace: team, name: m, finalizers: [example.com/map]}").await;
    make(server, Kind::NetworkPolicy, "{metadata: {namespace: team, name: n}, spec: {podSelector: {}}}").await;
    let held = "{namespace: team, name: p, finalizers: [example.com/pod]}";
    make(server, Kind::Pod, &format!("{{metadata: {held}, spec: {pod_spec}}}")).await;
    // Such a Job keeps the finalizer of a failed pod until it has replaced the pod, which it cannot do any more.
    let job =
        format!("{{completions: 1, completionMode: Indexed, backoffLimitPerIndex: 3, template: {{spec: {pod_spec}}}}}");
    make(server, Kind::Job, &format!("{{metadata: {{namespace: team, name: j}}, spec: {job}}}")).await;
    eventually("the Job's pod", || async {
        let status = read(server, "Job", "team", "j").await["status"].take();
        if status["active"] == 1 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;

    server.objects().await.delete(delete("Namespace", "", "team")).await.expect("marked");
    until_status_has(server, "Namespace", "team", "example.com/pod in 1 resource instances").await;
    eventually("the pod without a node fails", || async {
        let status = read(server, "Pod", "team", "p").await["status"].take();
        if status["phase"] == "Failed" { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    for (kind, name) in [("ConfigMap", "m"), ("NetworkPolicy", "n"), ("Job", "j")] {
        assert_eq!(read(server, kind, "team", name).await["metadata"]["deletionTimestamp"], Json::Null, "{kind}");
    }

    release(server, "Pod", "p").await;
    until_status_has(
        server,
        "Namespace",
        "team",
        "\"Some resources are remaining: configmaps. has 1 resource instances\"",
    )
    .await;
    release(server, "ConfigMap", "m").await;
    until_deleted(server, "Namespace", "", "team").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_definition_outlasts_the_dependents_of_its_objects_across_a_restart() {
    let Cluster { etcd, server } = Cluster::start().await;
    for number in 0..40 {
        let meta = format!("metadata: {{name: m{number}, labels: {{of: shop}}, {}}}", owner("Shop"));
        make(&server, Kind::ConfigMap, &meta).await;
    }
    make(&server, Kind::ConfigMap, &format!("metadata: {{name: other, {}}}", owner("Other"))).await;
    define_shops(&server).await;
    server.objects().await.delete(delete(KIND, "", NAME)).await.expect("marked");
    server.stop().await;

    let server = Server::start(config(&etcd)).await;
    until_deleted(&server, KIND, "", NAME).await;
    let request = ListRequest { label_selector: "of=shop".into(), ..list("ConfigMap") };
    let left = server.objects().await.list(request).await.expect("listed").into_inner();
    assert_eq!(left.items.len(), 0);
    assert_eq!(read(&server, "ConfigMap", "default", "other").await["metadata"]["deletionTimestamp"], Json::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_definition_waits_for_no_dependents_in_a_cluster_without_controllers() {
    let Cluster { etcd, server } = Cluster::with(|config| config.settings.values.has_controllers = false).await;
    // A registration waits until the cluster's settings are stored.
    register(&server, node("n", "1", "1Gi", "10")).await;
    make(&server, Kind::ConfigMap, &format!("metadata: {{name: m, {}}}", owner("Shop"))).await;
    define_shops(&server).await;
    server.stop().await;

    let without_flags = Server::start(Config { settings: Default::default(), ..config(&etcd) }).await;
    without_flags.objects().await.delete(delete(KIND, "", NAME)).await.expect("marked");
    until_deleted(&without_flags, KIND, "", NAME).await;
    assert_eq!(read(&without_flags, "ConfigMap", "default", "m").await["metadata"]["deletionTimestamp"], Json::Null);
}
