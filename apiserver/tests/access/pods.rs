//! Tests of what the API server adds to a new pod, and of pods that are created with `nodeName`.

use minipod_proto::{
    Resource,
    v1::{Object, Pod},
};
use serde_json::json;

use super::{kubernetes::User, object, refused, webhooks::Reviews};
use crate::{
    identity::SecureCluster,
    support::{self, eventually},
};

const PODS: &str = "/api/v1/namespaces/default/pods";
const SWITCH: &str = "minipod.dev/service-links";

fn pod(metadata: &str, spec: &str) -> Object {
    object("Pod", metadata, &format!("spec: {{containers: [{{name: app, image: a}}], {spec}}}"))
}

async fn add(secure: &SecureCluster, metadata: &str, spec: &str) -> Pod {
    Pod::try_from(secure.add(pod(metadata, spec)).await).expect("a pod")
}

fn has_links(pod: &Pod) -> bool {
    pod.spec().additions.as_ref().is_some_and(|additions| additions.service_links)
}

#[tokio::test]
async fn no_client_removes_or_forges_the_additions() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let stored = add(&secure, "name: a", "volumes: [{name: own}]").await;
    let spec = stored.spec();
    assert_eq!((spec.tolerations.len(), spec.effective_tolerations().count()), (2, 0));
    assert!(spec.is_token_volume(&spec.volumes[1].name), "{spec:?}");
    assert_eq!(spec.containers[0].volume_mounts[0].name, spec.volumes[1].name);

    let manifest = pod("name: a, namespace: default, labels: {a: b}", "volumes: [{name: own}]");
    assert_eq!(admin.ask(&format!("PUT {PODS}/a"), manifest.to_json()).await.0, 200);
    let mut forged = stored.clone();
    forged.meta_mut().resource_version.clear();
    forged.spec_mut().additions = None;
    let updated = secure.admin().update(forged).await.expect("written");
    assert_eq!((updated.spec(), updated.meta().generation), (spec, 1));

    let mut copy = Pod { spec: stored.spec.clone(), ..support::pod("copy", "1", "1Mi") };
    copy.spec_mut().additions.get_or_insert_default().runtime_handler = "forged".into();
    assert_eq!(secure.admin().create(copy).await.expect("created").spec(), spec);

    let own = "tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, \
               tolerationSeconds: 300}], automountServiceAccountToken: false";
    let patient = add(&secure, "name: b", own).await;
    assert_eq!((patient.spec().tolerations.len(), patient.spec().effective_tolerations().count()), (2, 1));
    assert_eq!(patient.spec().volumes, []);
}

#[tokio::test]
async fn a_webhook_sees_the_additions_and_its_container_gets_the_token() {
    let secure = SecureCluster::start().await;
    let reviews = Reviews::default();
    let patch = "[{op: add, path: /spec/tolerations/-, value: {key: a, operator: Exists}}, \
                  {op: add, path: /spec/initContainers, value: [{name: injected, image: a}]}]";
    reviews.add_webhook(&secure, "a", ["CREATE", "", "pods"], Some(patch)).await;

    let stored = add(&secure, "name: a", "").await;
    let seen = reviews.take()[0]["object"]["spec"].take();
    assert_eq!(seen["containers"][0]["volumeMounts"][0]["name"], seen["volumes"][0]["name"]);
    assert_eq!(seen["serviceAccountName"], json!("default"));

    let spec = stored.spec();
    assert!(spec.effective_tolerations().all(|one| one.key == "a"), "{spec:?}");
    assert!(spec.is_token_volume(&spec.init_containers[0].volume_mounts[0].name), "{spec:?}");
    assert_eq!((spec.volumes.len(), spec.containers[0].volume_mounts.len()), (1, 1));
}

#[tokio::test]
async fn a_runtime_class_gives_its_overhead_and_its_scheduling() {
    let secure = SecureCluster::start().await;
    let class = "handler: gvisor, overhead: {podFixed: {cpu: 10m}}, \
                 scheduling: {nodeSelector: {a: b}, tolerations: [{key: t, operator: Exists}]}";
    secure.add(object("RuntimeClass", "name: safe", class)).await;
    let stored = add(&secure, "name: a", "runtimeClassName: safe, nodeSelector: {c: d}").await;
    let spec = stored.spec();
    assert_eq!((spec.overhead["cpu"].as_str(), spec.node_selector.len()), ("10m", 2));
    assert_eq!(spec.effective_tolerations().map(|one| one.key.as_str()).collect::<Vec<_>>(), ["t"]);
    assert_eq!(minipod_proto::runtime::missing_handler(spec), Some("gvisor"));

    add(&secure, "name: b", "runtimeClassName: safe, overhead: {cpu: 0.01}").await;
    for (metadata, spec, why) in [
        ("name: c", "runtimeClassName: other", "RuntimeClass \"other\" not found"),
        ("name: c", "runtimeClassName: safe, overhead: {cpu: 1}", "Overhead doesn't match"),
        ("name: c", "runtimeClassName: safe, nodeSelector: {a: other}", "conflict"),
        ("name: c", "overhead: {cpu: 1}", "without corresponding RuntimeClass"),
        ("name: c", "priorityClassName: other", "no PriorityClass with name other"),
        ("name: c, annotations: {kubernetes.io/config.mirror: x}", "", "must set spec.nodeName"),
    ] {
        refused(secure.admin().create_object(pod(metadata, spec), false).await, why);
    }
}

#[tokio::test]
async fn a_pod_or_its_namespace_turns_off_the_service_environment_variables() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    assert!(has_links(&add(&secure, "name: a", "").await));
    assert!(!has_links(&add(&secure, "name: b", "enableServiceLinks: false").await));

    secure.add(object("Namespace", "name: new", "")).await;
    let annotate = async |value: &str| {
        let patch = format!("{{metadata: {{annotations: {{{SWITCH}: {value}}}}}}}");
        admin.expect("PATCH /api/v1/namespaces/default", &patch, 200).await;
    };
    annotate("'off'").await;
    let gets_links = async |namespace: &str, expected: bool| {
        eventually("the decision", || async {
            let made = secure.admin().create_object(pod(&format!("name: c, namespace: {namespace}"), ""), true).await;
            let made = Pod::try_from(made.map_err(|error| error.to_string())?).expect("a pod");
            if has_links(&made) == expected { Ok(()) } else { Err(format!("{namespace}: {made:?}")) }
        })
        .await;
    };
    gets_links("default", false).await;
    gets_links("new", true).await;

    annotate("null").await;
    gets_links("default", true).await;
}

#[tokio::test]
async fn a_pod_whose_host_port_is_taken_on_its_node_is_created_and_has_failed() {
    let secure = SecureCluster::start().await;
    support::register(&secure.cluster.server, support::node("n1", "1", "1Gi", "9")).await;
    let spec = "spec: {nodeName: n1, containers: [{name: a, image: a, ports: [{containerPort: 80, hostPort: 80}]}]}";
    for (name, phase, reason) in [("a", "Pending", ""), ("b", "Failed", "NodePorts")] {
        let made = Pod::try_from(secure.add(object("Pod", &format!("name: {name}"), spec)).await).expect("a pod");
        assert_eq!((made.status().phase.as_str(), made.status().reason.as_str()), (phase, reason));
    }
}
