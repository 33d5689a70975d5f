//! Tests of the objects that every cluster has from its first start.

use std::time::Duration;

use http_body_util::BodyExt;
use minipod_proto::{
    Resource,
    v1::{AgentHello, AgentMessage, NodeAddress, agent_message},
};
use serde_json::Value as Json;
use tokio_stream::StreamExt;

use super::kubernetes::User;
use crate::{
    identity::SecureCluster,
    support::{Server, WAIT_TIMEOUT, config, delete, node, register},
};

const SERVICE_CIDR: &str = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes";
const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_the_objects_of_every_cluster() {
    let secure = SecureCluster::with_config(|config| config.settings.values.has_controllers = false).await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let port = format!("\"port\":{}", secure.address.port());
    for (path, text) in [
        ("/api/v1/namespaces/kube-public", "Active"),
        ("/api/v1/namespaces/kube-node-lease", "Active"),
        ("/api/v1/namespaces/kube-system/services/kube-dns", "169.254.76.53"),
        ("/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication", "client-ca-file"),
        (
            "/apis/rbac.authorization.k8s.io/v1/namespaces/kube-system/roles",
            "extension-apiserver-authentication-reader",
        ),
        ("/apis/rbac.authorization.k8s.io/v1/clusterroles/system:monitoring", "/metrics"),
        ("/apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical", "2000001000"),
        ("/apis/storage.k8s.io/v1/storageclasses/local-path", "WaitForFirstConsumer"),
        ("/apis/networking.k8s.io/v1/ingressclasses/minipod", "is-default-class"),
        ("/api/v1/namespaces/default/endpoints/kubernetes", &port),
        (SLICE, &port),
        (SERVICE_CIDR, "10.43.0.0/16"),
        (SERVICE_CIDR, "Ready"),
    ] {
        admin.until_shown(path, text).await;
    }
    admin.expect("DELETE /apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical", "{}", 403).await;
    admin.expect(&format!("DELETE {SLICE}"), "{}", 200).await;
    admin.until_shown(SLICE, &port).await;

    for (name, address, has_role) in [("here", "127.0.0.1", true), ("there", "192.0.2.1", false)] {
        let mut node = node(name, "1", "1Gi", "10");
        node.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: address.into() }];
        let stored = register(&secure.cluster.server, node).await.node.expect("the node");
        assert_eq!(stored.meta().labels.contains_key("node-role.kubernetes.io/control-plane"), has_role, "{name}");
    }

    let mut changed = config(&secure.cluster.etcd);
    changed.settings.values.services = "10.96.0.0/12".parse().expect("a range");
    let _other = Server::start(changed).await;
    admin.until_shown(SERVICE_CIDR, "10.96.0.0/12").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_has_a_lease_that_is_not_stored() {
    const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    let secure = SecureCluster::with_config(|config| config.node_grace = Duration::from_secs(4)).await;
    let server = &secure.cluster.server;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    register(server, node("n1", "1", "1Gi", "10")).await;
    admin.expect(&format!("GET {LEASES}/n1"), "{}", 404).await;

    let hello = agent_message::Message::Hello(AgentHello { node: "n1".into(), ..AgentHello::default() });
    let heartbeat = agent_message::Message::Heartbeat(Default::default());
    let messages = tokio_stream::iter(std::iter::once(hello).chain(std::iter::repeat(heartbeat)));
    let messages = messages.map(|it| AgentMessage { message: Some(it) }).throttle(Duration::from_millis(200));
    let _session = server.nodes().await.session(messages).await.expect("a session");
    admin.until_shown(&format!("{LEASES}/n1"), ".000000Z").await;
    admin.expect(&format!("DELETE {LEASES}/n1"), "{}", 405).await;
    for (path, count) in [
        (LEASES.to_owned(), 1),
        ("/apis/coordination.k8s.io/v1/leases".to_owned(), 1),
        (format!("{LEASES}?fieldSelector=metadata.name=n2"), 0),
        (LEASES.replace("kube-node-lease", "default"), 0),
    ] {
        let list = admin.expect(&format!("GET {path}"), "{}", 200).await;
        assert_eq!(list["items"].as_array().map(Vec::len), Some(count), "{path}");
    }

    let mut body = admin.send(&format!("GET {LEASES}?watch=1"), "application/json", String::new()).await.into_body();
    let mut next = async || {
        let frame = tokio::time::timeout(WAIT_TIMEOUT, body.frame()).await.expect("an event in time");
        serde_json::from_slice::<Json>(&frame.expect("an event").expect("no error").into_data().expect("data"))
            .expect("JSON")
    };
    let added = next().await;
    let renewed = next().await;
    assert_eq!([&added["type"], &renewed["type"]], ["ADDED", "MODIFIED"]);
    assert!(renewed["object"]["spec"]["renewTime"].as_str() > added["object"]["spec"]["renewTime"].as_str());
    server.objects().await.delete(delete("Node", "", "n1")).await.expect("deleted");
    while next().await["type"] != "DELETED" {}

    let events = secure.cluster.history().await.into_iter().flat_map(|(_, events)| events);
    let mut keys = events.map(|event| String::from_utf8_lossy(&event.key).into_owned());
    assert_eq!(keys.find(|key| key.ends_with("kube-node-lease/n1")), None);
}
