//! Tests of PersistentVolumes in the control plane. The tests simulate the scheduler, the agents and the CSI sidecars.

use minipod_proto::{
    Resource, claims, manifest, node_loss,
    v1::{Object, PatchRequest, Pod, bind_batch_request::Mode, bind_result::Code},
};
use serde_json::{Value as Json, json};

use crate::{
    claims::{bind, item, read, user_of},
    support::*,
};

const CLAIM: &str = "PersistentVolumeClaim";
const ATTACHMENT: &str = "VolumeAttachment";

/// A cluster with the nodes `a` and `b`, and the class `late` of the driver `d`.
async fn start() -> Cluster {
    let cluster = Cluster::start().await;
    for name in ["a", "b"] {
        let mut node = node(name, "4", "4Gi", "50");
        node.meta_mut().labels.insert("zone".into(), name.into());
        register(&cluster.server, node).await;
    }
    add(&cluster.server, "StorageClass", "late", "provisioner: d, volumeBindingMode: WaitForFirstConsumer").await;
    cluster
}

async fn add(server: &Server, kind: &str, name: &str, fields: &str) -> Object {
    let version = minipod_proto::Kind::from_name(kind).expect("a kind").api_version();
    let text = format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: {name}}}, {fields}}}");
    let object = manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}")).remove(0);
    server.objects().await.create(create(object)).await.expect("created").into_inner()
}

async fn add_claim(server: &Server, name: &str, mode: &str) {
    let spec = format!("storageClassName: late, accessModes: [{mode}], resources: {{requests: {{storage: 1Gi}}}}");
    add(server, CLAIM, name, &format!("spec: {{{spec}}}")).await;
}

async fn add_volume(server: &Server, name: &str, mode: &str, more: &str) {
    let spec = format!("storageClassName: late, accessModes: [{mode}], capacity: {{storage: 1Gi}}");
    let spec = format!("spec: {{{spec}, csi: {{driver: d, volumeHandle: {name}}}, {more}}}");
    add(server, "PersistentVolume", name, &spec).await;
}

/// Creates a PVC's volume, and waits until the two are bound.
async fn provision(server: &Server, name: &str, mode: &str) {
    add_volume(server, name, mode, &format!("claimRef: {{namespace: default, name: {name}}}")).await;
    until_bound(server, name).await;
}

async fn until_bound(server: &Server, name: &str) {
    eventually("the binding", || async {
        let claim = read(server, name).await;
        if claim.as_ref().is_ok_and(|claim| claim.is_bound()) { Ok(()) } else { Err(format!("{claim:?}")) }
    })
    .await;
}

async fn patch(server: &Server, kind: &str, name: &str, change: Json) -> Result<(), String> {
    let request = PatchRequest {
        kind: kind.into(),
        namespace: if kind == CLAIM { "default" } else { "" }.into(),
        name: name.into(),
        status: change.get("status").is_some(),
        merge_patch: change.to_string().into_bytes().into(),
    };
    server.objects().await.patch(request).await.map(drop).map_err(|status| status.message().to_owned())
}

async fn all(server: &Server, kind: &str) -> Vec<Object> {
    server.objects().await.list(list(kind)).await.expect("listed").into_inner().items
}

/// Waits until exactly `count` objects of a kind have this string in their JSON.
async fn until(server: &Server, count: usize, kind: &str, text: &str) {
    eventually(text, || async {
        let found: Vec<String> = all(server, kind).await.iter().map(|it| it.to_json().to_string()).collect();
        if found.iter().filter(|it| it.contains(text)).count() == count { Ok(()) } else { Err(found.join("\n")) }
    })
    .await;
}

async fn new_user(server: &Server, name: &str, claim: &str) -> Pod {
    create_pod(server, user_of(name, &[claim.into()])).await
}

/// Tries to bind the pod to a node. Expects a rejection that contains `refusal`, or success if that is `None`.
async fn propose(server: &Server, pod: &Pod, node: &str, refusal: Option<&str>) {
    let (code, why) = bind(server, vec![item(pod, node)], Mode::Each).await.remove(0);
    let want = if refusal.is_some() { Code::NoFit } else { Code::Bound };
    assert!(code == want && why.contains(refusal.unwrap_or_default()), "{} {refusal:?}: {code:?} {why}", pod.name());
}

async fn remove_pod(server: &Server, name: &str) {
    let mut force = delete("Pod", "default", name);
    force.grace_period_seconds = Some(0);
    server.objects().await.delete(force).await.expect("gone");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_gets_its_volume_for_the_node_of_its_first_pod() {
    let cluster = start().await;
    let server = &cluster.server;
    let term = "{matchExpressions: [{key: zone, operator: In, values: [a]}]}";
    let on_a = format!("nodeAffinity: {{required: {{nodeSelectorTerms: [{term}]}}}}");
    add_volume(server, "disk", claims::ONE_POD, &on_a).await;
    add_claim(server, "first", claims::ONE_POD).await;
    add_claim(server, "second", claims::ONE_POD).await;
    let first = new_user(server, "first", "first").await;
    let second = new_user(server, "second", "second").await;
    let results = bind(server, vec![item(&first, "a"), item(&second, "a")], Mode::Each).await;
    assert!(results.iter().all(|(_, why)| why.contains("get their volumes first")), "{results:?}");
    until_bound(server, "first").await;
    propose(server, &first, "b", Some("node affinity (disk)")).await;
    propose(server, &first, "a", None).await;
    propose(server, &new_user(server, "rival", "first").await, "a", Some("is used by pod")).await;

    // The provisioner refuses one node and accepts the other.
    until(server, 1, CLAIM, "storage-provisioner").await;
    propose(server, &second, "b", Some("has made its volume for node a")).await;
    patch(server, CLAIM, "second", json!({"metadata": {"annotations": {claims::SELECTED_NODE: null}}})).await.unwrap();
    propose(server, &second, "b", Some("get their volumes first")).await;
    let selected = read(server, "second").await.expect("there");
    assert_eq!((selected.selected_node(), selected.node()), (Some("b"), None));
    provision(server, "second", claims::ONE_POD).await;
    add(server, "CSINode", "a", "spec: {drivers: [{name: d, nodeID: a, allocatable: {count: 1}}]}").await;
    propose(server, &second, "a", Some("max volume count")).await;
    propose(server, &second, "b", None).await;

    let grow = || patch(server, CLAIM, "second", json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}}));
    assert!(grow().await.is_err_and(|why| why.contains("allowVolumeExpansion")));
    patch(server, "StorageClass", "late", json!({"allowVolumeExpansion": true})).await.unwrap();
    grow().await.unwrap();
    until(server, 2, CLAIM, r#""capacity":{"storage":"1Gi"}"#).await;
    patch(server, CLAIM, "second", json!({"status": {"capacity": {"storage": "2Gi"}}})).await.unwrap();
    until(server, 1, CLAIM, r#""capacity":{"storage":"2Gi"}"#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_for_one_node_goes_to_the_next_only_when_it_is_detached() {
    let cluster = start().await;
    let server = &cluster.server;
    add_claim(server, "disk", claims::ONE_NODE).await;
    provision(server, "disk", claims::ONE_NODE).await;
    propose(server, &new_user(server, "old", "disk").await, "a", None).await;
    until(server, 1, ATTACHMENT, r#""nodeName":"a""#).await;
    // printf diskda | sha256sum
    let name = "csi-40980dcfad4a15210a963fc4da1babc558bb19a3869bb561ef9d8500060e574c";
    patch(server, ATTACHMENT, name, json!({"metadata": {"finalizers": ["external-attacher/d"]}})).await.unwrap();
    patch(server, ATTACHMENT, name, json!({"status": {"attached": true}})).await.unwrap();
    until(server, 1, "Node", "kubernetes.io/csi/d^disk").await;
    patch(server, "Node", "a", json!({"status": {"volumesInUse": ["kubernetes.io/csi/d^disk"]}})).await.unwrap();
    remove_pod(server, "old").await;
    propose(server, &new_user(server, "new", "disk").await, "b", None).await;
    until(server, 1, "Event", "Multi-Attach").await;

    // A shared volume is attached to both nodes. Its attachments also show that the server has reconciled again.
    add_claim(server, "share", "ReadWriteMany").await;
    provision(server, "share", "ReadWriteMany").await;
    for node in ["a", "b"] {
        let mut pod = user_of(node, &["share".into()]);
        pod.meta_mut().annotations.insert(node_loss::ANNOTATION.into(), node_loss::MOVE.into());
        propose(server, &create_pod(server, pod).await, node, None).await;
    }
    until(server, 2, "Pod", node_loss::MOVABLE).await;
    until(server, 2, ATTACHMENT, r#""share""#).await;
    until(server, 0, ATTACHMENT, "deletionTimestamp").await;

    patch(server, "Node", "a", json!({"status": {"volumesInUse": null}})).await.unwrap();
    until(server, 1, ATTACHMENT, "deletionTimestamp").await;
    until(server, 0, "Node", "d^disk").await;
    until(server, 1, ATTACHMENT, r#""disk""#).await;
    patch(server, ATTACHMENT, name, json!({"metadata": {"finalizers": null}})).await.unwrap();
    until(server, 2, ATTACHMENT, r#""nodeName":"b""#).await;

    // The machines are off, so b never reports that the volume is free.
    let off =
        json!({"volumesInUse": ["kubernetes.io/csi/d^disk"], "conditions": [{"type": "Ready", "status": "False"}]});
    for node in ["a", "b"] {
        patch(server, "Node", node, json!({"status": off})).await.unwrap();
    }
    let taint = json!({"key": node_loss::OUT_OF_SERVICE, "effect": "NoExecute"});
    patch(server, "Node", "b", json!({"spec": {"taints": [taint]}})).await.unwrap();
    until(server, 0, ATTACHMENT, r#""nodeName":"b""#).await;
    until_deleted(server, "Pod", "default", "new").await;
    server.objects().await.delete(delete("Node", "", "a")).await.expect("gone");
    until(server, 0, ATTACHMENT, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_servers_attach_each_volume_to_one_node() {
    const VOLUMES: usize = 12;
    let cluster = start().await;
    let server = &cluster.server;
    let other = &Server::start(config(&cluster.etcd)).await;
    let races = (0..VOLUMES).map(|number| async move {
        let name = format!("v{number}");
        add_claim(server, &name, claims::ONE_NODE).await;
        provision(server, &name, claims::ONE_NODE).await;
        let on_a = new_user(server, &format!("{name}-a"), &name).await;
        let on_b = new_user(server, &format!("{name}-b"), &name).await;
        tokio::join!(propose(other, &on_b, "b", None), propose(server, &on_a, "a", None));
    });
    futures_util::future::join_all(races).await;
    for number in 0..VOLUMES {
        until(server, 1, ATTACHMENT, &format!("\"v{number}\"")).await;
    }

    assert_eq!(all(server, ATTACHMENT).await.len(), VOLUMES);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ephemeral_volume_gets_only_a_claim_of_its_own() {
    let cluster = start().await;
    let server = &cluster.server;
    let claim = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    let volume = format!("{{name: tmp, ephemeral: {{volumeClaimTemplate: {{{claim}}}}}}}");
    let spec = |more: &str| format!("spec: {{containers: [{{name: c, image: x}}], volumes: [{volume}], {more}}}");
    add(server, CLAIM, "web-tmp", claim).await;
    let pod = Pod::try_from(add(server, "Pod", "web", &spec("")).await).expect("a pod");
    propose(server, &pod, "a", Some("pod is not owner")).await;
    until(server, 1, "Event", "pod is not owner").await;
    server.objects().await.delete(delete(CLAIM, "default", "web-tmp")).await.expect("marked");
    until(server, 1, CLAIM, "ownerReferences").await;
    propose(server, &pod, "a", None).await;
    add(server, CLAIM, "other-tmp", claim).await;
    let mut other = user_of("other", &[]);
    other.spec_mut().volumes = vec![pod.spec().volumes[0].clone()];
    other.spec_mut().node_name = "a".into();
    let refused = server.objects().await.create(create(other)).await.expect_err("the claim is not its own");
    assert!(refused.message().contains("pod is not owner"), "{refused}");
    add(server, "Pod", "named", &spec("nodeName: b")).await;
    until_bound(server, "named-tmp").await;
    assert_eq!(read(server, "named-tmp").await.expect("there").node(), Some("b"));

    // This pod only has the name that the owner of `other-tmp` would have.
    add(server, "Pod", "other", &spec("")).await;
    remove_pod(server, "other").await;
    remove_pod(server, "web").await;
    until(server, 1, CLAIM, "deletionTimestamp").await;

    for look_alike in ["other-tmp", "named-tmp"] {
        let claim = read(server, look_alike).await.expect("it stays");
        assert!(claim.meta().deletion_timestamp.is_none(), "{look_alike}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_that_come_at_once_get_a_free_volume_each_from_two_servers() {
    const CLAIMS: usize = 20;
    let cluster = start().await;
    let server = &cluster.server;
    let _other = Server::start(config(&cluster.etcd)).await;
    let common = "storageClassName: static, accessModes: [ReadWriteOnce]";
    let volume = format!("spec: {{{common}, capacity: {{storage: 1Gi}}, hostPath: {{path: /a}}}}");
    let claim = format!("spec: {{{common}, resources: {{requests: {{storage: 1Gi}}}}}}");
    let names: Vec<String> = (0..=CLAIMS).map(|number| format!("n{number}")).collect();
    for name in &names {
        add(server, "PersistentVolume", name, &volume).await;
    }

    futures_util::future::join_all(names[..CLAIMS].iter().map(|name| add(server, CLAIM, name, &claim))).await;
    until(server, CLAIMS, CLAIM, r#""phase":"Bound""#).await;
    until(server, CLAIMS, "PersistentVolume", r#""phase":"Bound""#).await;
    until(server, CLAIMS, "PersistentVolume", "claimRef").await;
}

/// Each call of the webhook waits for 30 s. If the controllers shared their worker slots, these calls would hold them
/// for longer than the test waits.
#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_webhook_for_ephemeral_claims_delays_no_other_controller() {
    let cluster = start().await;
    let server = &cluster.server;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let webhook = json!({
        "name": "hangs.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
        "clientConfig": {"url": format!("https://{}", listener.local_addr().expect("an address"))},
        "objectSelector": {"matchLabels": {"hangs": "yes"}},
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["persistentvolumeclaims"]}],
    });
    add(server, "ValidatingWebhookConfiguration", "hangs", &format!("webhooks: [{webhook}]")).await;

    let spec = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    let template = format!("{{metadata: {{labels: {{hangs: 'yes'}}}}, {spec}}}");
    let volume = format!("{{name: tmp, ephemeral: {{volumeClaimTemplate: {template}}}}}");
    let spec = format!("spec: {{containers: [{{name: c, image: x}}], volumes: [{volume}]}}");
    for number in 0..8 * (WAIT_TIMEOUT.as_secs() / 30 + 2) {
        add(server, "Pod", &format!("waiting-{number}"), &spec).await;
    }

    let _call = tokio::time::timeout(WAIT_TIMEOUT, listener.accept()).await.expect("the server calls the webhook");
    add_claim(server, "disk", claims::ONE_NODE).await;
    provision(server, "disk", claims::ONE_NODE).await;
    propose(server, &new_user(server, "user", "disk").await, "a", None).await;
    until(server, 1, ATTACHMENT, r#""nodeName":"a""#).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_claim_gets_a_directory_unless_a_volume_matches() {
    let cluster = start().await;
    let server = &cluster.server;
    let modes = "storageClassName: local-path, accessModes: [ReadWriteMany]";
    let claim = format!("spec: {{{modes}, resources: {{requests: {{storage: 1Gi}}}}}}");
    let volume = format!("spec: {{{modes}, capacity: {{storage: 1Gi}}, nfs: {{server: nas, path: /share}}}}");

    add(server, CLAIM, "shared", &claim).await;
    for (name, node, refusal) in [("one", "a", None), ("two", "b", Some("is on node a")), ("three", "a", None)] {
        let mut pod = user_of(name, &["shared".into()]);
        pod.meta_mut().annotations.insert(node_loss::ANNOTATION.into(), node_loss::MOVE.into());
        propose(server, &create_pod(server, pod).await, node, refusal).await;
    }
    until(server, 2, "Pod", r#""nodeName":"a""#).await;
    until(server, 0, "Pod", node_loss::MOVABLE).await;

    // One manifest may have the PVC first.
    add(server, CLAIM, "before", &claim).await;
    add(server, "PersistentVolume", "first", &volume).await;
    until_bound(server, "before").await;

    add(server, "PersistentVolume", "second", &volume).await;
    let after = add(server, CLAIM, "after", &claim).await;
    assert!(!after.as_claim().expect("a claim").is_directory());

    let before = read(server, "before").await.expect("the claim");
    assert_eq!((before.volume_name(), before.is_for_many_nodes()), ("first", true));
    assert_eq!(read(server, "shared").await.expect("the claim").node(), Some("a"));
}
