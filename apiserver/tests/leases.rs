//! Tests how the API server moves a pod off a lost node. The test simulates the node agents.
//!
//! A pod that may move runs only while its node has a *lease* for it, a permission with a time limit. When the node is
//! unreachable and the lease has expired, the server *moves* the pod: it replaces it with a new pod of the same name.
//! Version 0.1.0 had no leases, so pods that it has stored or that its agents run must not move.

use std::time::Duration;

use minipod_apiserver_storage::{KeyWrite, Storage, keys};
use minipod_proto::{
    Kind, Resource, node_loss,
    v1::{
        AgentHello, AgentMessage, LeaseGrant, LeaseRequest, Node, Object, Pod, Taint, UpdateRequest,
        agent_message::Message, server_message, watch_event::Type,
    },
};
use tokio_stream::StreamExt;

use crate::support::*;

fn movable(name: &str, node: &str) -> Pod {
    let mut pod = pod(name, "1", "1Mi");
    pod.meta_mut().annotations.insert(node_loss::ANNOTATION.into(), node_loss::MOVE.into());
    pod.spec_mut().node_name = node.into();
    pod
}

async fn read(server: &Server, kind: &str, namespace: &str, name: &str) -> Object {
    server.objects().await.get(get(kind, namespace, name)).await.expect("it exists").into_inner()
}

/// Writes an object directly to the datastore. The API server adds no fields, so the object looks like one from version
/// 0.1.0.
async fn store_old(cluster: &Cluster, kind: Kind, mut object: Object) {
    object.meta_mut().expect("an object").resource_version.clear();
    let storage = Storage::connect(&[cluster.etcd.address()], &Default::default(), 128).expect("the datastore");
    storage.put(vec![KeyWrite::Put(keys::object(kind, &object.key()), object.encode_inner())]).await.expect("written");
}

/// Connects as the agent of the node `new`, requests a lease for `pods`, and disconnects after the response.
async fn lease(server: &Server, boot_id: &str, pods: &[&Pod]) -> LeaseGrant {
    let hello = Message::Hello(AgentHello { node: "new".into(), boot_id: boot_id.into(), ..AgentHello::default() });
    let request = LeaseRequest { sent_ms: 100, pods: pods.iter().map(|pod| pod.uid().to_owned()).collect() };
    let messages = [hello, Message::LeaseRequest(request)].map(|message| AgentMessage { message: Some(message) });
    let messages = tokio_stream::iter(messages).chain(tokio_stream::pending());
    let mut responses = server.nodes().await.session(messages).await.expect("a session").into_inner();

    loop {
        let response = responses.message().await.expect("the session goes on").expect("a message");
        if let Some(server_message::Message::LeaseGrant(grant)) = response.message {
            return grant;
        }
    }
}

/// Keeps registering two more nodes. Pods move only while at least half of all nodes are reachable, and the test's
/// other two are not.
async fn keep_half_reachable(server: &Server) {
    loop {
        for name in ["heard-1", "heard-2"] {
            register(server, node(name, "8", "1Gi", "10")).await;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_is_one_transaction_and_skips_legacy_objects() {
    let cluster = Cluster::with(|config| config.node_grace = Duration::from_secs(5)).await;
    let server = &cluster.server;
    let mut old_node = register(server, node("first", "8", "1Gi", "10")).await.node.expect("a node");
    let under_old_agent = create_pod(server, movable("under-old-agent", "first")).await;
    old_node.spec_mut().taints.push(Taint { key: "old".into(), effect: "NoExecute".into(), ..Taint::default() });
    old_node.meta_mut().resource_version.clear();
    store_old(&cluster, Kind::Node, old_node.clone().into()).await;
    old_node.meta_mut().labels.insert("changed".into(), "yes".into());
    let update = UpdateRequest { object: Some(old_node.into()), ..UpdateRequest::default() };
    let updated = server.objects().await.update(update).await.expect("updated").into_inner();
    assert_eq!(Node::try_from(updated).expect("a node").spec().taints[0].time_added, None);

    let mut new_node = node("new", "8", "1Gi", "10");
    new_node.status_mut().declared_features.push(node_loss::DEADLINES.into());
    register(server, new_node).await;
    let mut old_pod = create_pod(server, movable("annotated-early", "new")).await;
    old_pod.status_mut().conditions.retain(|condition| condition.r#type != node_loss::MOVABLE);
    store_old(&cluster, Kind::Pod, old_pod.clone().into()).await;
    let mover = create_pod(server, movable("mover", "new")).await;
    let grant = lease(server, "one", &[&mover, &under_old_agent]).await;
    assert_eq!(grant, LeaseGrant { pods: vec![mover.uid().into()], term_at_ms: 12_100, kill_at_ms: 15_100 });
    assert!(lease(server, "two", &[&mover]).await.pods.is_empty(), "another machine has the lease");

    let moved = eventually("the pod is replaced", || async {
        let now = read(server, "Pod", "default", "mover").await;
        if now.meta().uid == mover.uid() { Err(format!("{now:?}")) } else { Ok(now) }
    });
    let moved = tokio::select! { moved = moved => moved, () = keep_half_reachable(server) => unreachable!() };
    assert_eq!(lease(server, "two", &[&mover, &old_pod]).await.pods, [old_pod.uid()], "a moved pod gets no lease");
    for pod in [&old_pod, &under_old_agent] {
        let now = read(server, "Pod", "default", pod.name()).await;
        assert_eq!((now.meta().uid.as_str(), now.meta().deletion_timestamp), (pod.uid(), None), "{}", pod.name());
    }

    let revision: i64 = moved.meta().resource_version.parse().expect("a revision");
    let history = cluster.history().await;
    let (_, writes) = history.iter().find(|(at, _)| *at == revision).expect("the move");
    assert!(writes.iter().any(|write| write.key == keys::ledger("new")), "the same transaction frees the place");
    let mut events = server.objects().await.watch(watch("Pod", revision - 1)).await.expect("a watch").into_inner();
    for want in [(Type::Deleted, mover.uid()), (Type::Added, moved.meta().uid.as_str())] {
        let event = events.message().await.expect("the watch goes on").expect("an event");
        assert_eq!((event.r#type(), event.object.as_ref().expect("a pod").meta().uid.as_str()), want);
    }
}
