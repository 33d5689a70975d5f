//! Tests how the API server moves a pod off a lost node. The test simulates the node agents.
//!
//! A pod that may move runs only while its node has a *lease* for it, a permission with a time limit. When the node is
//! unreachable and the lease has expired, the server *moves* the pod: it replaces it with a new pod of the same name.

use std::time::Duration;

use minipod_apiserver_storage::{KeyWrite, Storage, keys};
use minipod_proto::{
    Kind, Resource, node_loss,
    v1::{
        AgentHello, AgentMessage, LeaseGrant, LeaseRequest, Object, Pod, agent_message::Message, server_message,
        watch_event::Type,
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

/// Writes an object directly to the datastore, so that the API server adds no fields.
async fn store_directly(cluster: &Cluster, kind: Kind, mut object: Object) {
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
async fn a_move_is_one_transaction_and_skips_a_pod_that_runs_without_a_deadline() {
    let cluster = Cluster::with(|config| config.node_grace = Duration::from_secs(5)).await;
    let server = &cluster.server;
    for name in ["first", "new"] {
        register(server, node(name, "8", "1Gi", "10")).await;
    }
    let on_other_node = create_pod(server, movable("elsewhere", "first")).await;

    let mut unmarked = create_pod(server, movable("unmarked", "new")).await;
    unmarked.status_mut().conditions.retain(|condition| condition.r#type != node_loss::MOVABLE);
    store_directly(&cluster, Kind::Pod, unmarked.clone().into()).await;
    let mover = create_pod(server, movable("mover", "new")).await;
    let grant = lease(server, "one", &[&mover, &on_other_node]).await;
    assert_eq!(grant, LeaseGrant { pods: vec![mover.uid().into()], term_at_ms: 12_100, kill_at_ms: 15_100 });
    assert!(lease(server, "two", &[&mover]).await.pods.is_empty(), "another machine has the lease");

    let moved = eventually("the pod is replaced", || async {
        let now = read(server, "Pod", "default", "mover").await;
        if now.meta().uid == mover.uid() { Err(format!("{now:?}")) } else { Ok(now) }
    });
    let moved = tokio::select! { moved = moved => moved, () = keep_half_reachable(server) => unreachable!() };
    assert_eq!(lease(server, "two", &[&mover, &unmarked]).await.pods, [unmarked.uid()], "a moved pod gets no lease");
    let now = read(server, "Pod", "default", unmarked.name()).await;
    assert_eq!((now.meta().uid.as_str(), now.meta().deletion_timestamp), (unmarked.uid(), None));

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
