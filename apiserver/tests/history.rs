//! Tests that API servers tell a node when their etcd has gone back in time, and only then.

use std::process::Command;

use minipod_apiserver_cache::ReplicaSummary;
use minipod_apiserver_storage::{EtcdAccess, KeyWrite, Storage, keys};
use minipod_client::{Client, Options};
use minipod_proto::{
    Kind,
    v1::{
        AcceptNodeRequest, AgentHello, AgentMessage, HistoryPosition, RegisterRequest, RegisterResponse, agent_message,
        store_admin_client::StoreAdminClient,
    },
};
use minipod_store::admin::RESTORED_KEY;
use prost::Message as _;

use crate::support::*;

async fn register_with(server: &Server, seen: Option<&HistoryPosition>) -> RegisterResponse {
    let node = Some(node("n1", "1", "1Gi", "10"));
    let request = RegisterRequest { node, history: seen.cloned(), ..RegisterRequest::default() };

    eventually("the registration", || async {
        let response = server.nodes().await.register(request.clone()).await;
        response.map(tonic::Response::into_inner).map_err(|status| status.to_string())
    })
    .await
}

async fn until_pod_count(server: &Server, count: usize) {
    eventually("the pods", || async {
        let pods = server.objects().await.list(list("Pod")).await.map_err(|status| status.to_string())?;
        let pods = pods.into_inner().items;
        if pods.len() == count { Ok(()) } else { Err(format!("{pods:?}")) }
    })
    .await;
}

async fn opens_session(server: &Server, history: Option<HistoryPosition>) -> bool {
    let hello = agent_message::Message::Hello(AgentHello { node: "n1".into(), history, ..AgentHello::default() });
    server.nodes().await.session(tokio_stream::once(AgentMessage { message: Some(hello) })).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_etcd_is_noticed_after_it_has_overtaken_the_node_unless_it_is_marked_as_restored() {
    let mut cluster = Cluster::start().await;
    let first = register_with(&cluster.server, None).await.history;

    let present = cluster.etcd.lose_data();
    let older = tempfile::tempdir().expect("a directory");
    let copied = Command::new("cp").arg("-a").arg(present.path().join("etcd")).arg(older.path()).status();
    assert!(copied.expect("cp runs").success());
    cluster.etcd.use_data(present);
    cluster.etcd.run();

    // Neither an outage, nor another server, nor the end of a session is a loss.
    let second = Server::start(config(&cluster.etcd)).await;
    assert!(!register_with(&cluster.server, first.as_ref()).await.has_lost_history);
    for index in 0..10 {
        create_pod(&cluster.server, pod(&format!("lost-{index}"), "1m", "1Mi")).await;
    }
    until_pod_count(&cluster.server, 10).await;
    let seen = register_with(&cluster.server, None).await.history.expect("a position");
    assert!(opens_session(&second, Some(seen.clone())).await);
    assert!(!register_with(&second, Some(&seen)).await.has_lost_history);
    second.stop().await;

    cluster.etcd.use_data(older);
    cluster.etcd.run();
    until_pod_count(&cluster.server, 0).await;
    let storage = Storage::connect(&[cluster.etcd.address()], &EtcdAccess::default(), 2).expect("an address");
    let put = async |key: &str| storage.put(vec![KeyWrite::Put(key.into(), b"true".into())]).await.expect("written");
    while put("/other").await <= seen.revision {}

    let response = register_with(&cluster.server, Some(&seen)).await;
    let node = response.node.expect("a node");
    assert!(response.has_lost_history && !response.is_of_other_cluster);
    assert_eq!(node.condition("Ready").expect("a condition").reason, "DatastoreWentBack");
    assert!(!opens_session(&cluster.server, Some(seen.clone())).await);
    assert!(!register_with(&cluster.server, first.as_ref()).await.has_lost_history, "the copy has this position");

    put(RESTORED_KEY).await;
    assert!(!register_with(&cluster.server, Some(&seen)).await.has_lost_history);
    assert_eq!(storage.get(RESTORED_KEY).await.expect("read").0, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_not_accepted_while_its_record_of_the_loss_is_unreadable() {
    let cluster = Cluster::start().await;
    let mut node = register_with(&cluster.server, None).await.node.expect("a node");
    let meta = node.metadata.get_or_insert_default();
    meta.resource_version.clear();
    meta.annotations.insert("minipod.dev/datastore-last-seen".into(), "yesterday".into());
    let storage = Storage::connect(&[cluster.etcd.address()], &EtcdAccess::default(), 2).expect("an address");
    storage.put(vec![KeyWrite::Put(keys::object(Kind::Node, "n1"), node.encode_to_vec())]).await.expect("written");

    let request = AcceptNodeRequest { node: "n1".into() };
    let refusal =
        StoreAdminClient::new(cluster.server.channel().await).accept_node(request).await.expect_err("refused");
    assert!(refusal.message().contains("datastore-last-seen of \"n1\" is unreadable"), "{refusal}");
}

async fn until_listed(server: &Server, address: &str, is_listed: bool) {
    let client = Client::new(&Options::servers(&format!("http://{}", server.address))).expect("an address");
    eventually("the list of API servers", || async {
        let servers = client.cluster_servers().await.map_err(|error| error.to_string())?;
        if servers.iter().any(|url| url.contains(address)) == is_listed { Ok(()) } else { Err(format!("{servers:?}")) }
    })
    .await;
}

async fn counts_as_running(server: &Server, address: &str) -> bool {
    let client = Client::new(&Options::servers(&format!("http://{}", server.address))).expect("an address");
    let mut running = Vec::new();
    client.inspect_store(|piece| running.extend(piece.servers)).await.expect("inspected");

    running.iter().any(|server| server.address == address)
}

/// minictl remembers the listed servers, and would fall back from a restored copy to the original cluster.
#[tokio::test(flavor = "multi_thread")]
async fn the_servers_from_before_a_restore_are_not_listed() {
    const ORIGINAL: &str = "192.0.2.1:6443";
    let cluster = Cluster::start().await;
    let seen = register_with(&cluster.server, None).await.history;
    let storage = Storage::connect(&[cluster.etcd.address()], &EtcdAccess::default(), 2).expect("an address");

    let summary = ReplicaSummary { secure: ORIGINAL.into(), ..ReplicaSummary::default() };
    storage.put(vec![KeyWrite::Put(keys::replica("original"), summary.encode_to_vec())]).await.expect("written");
    until_listed(&cluster.server, ORIGINAL, true).await;
    assert!(counts_as_running(&cluster.server, ORIGINAL).await);

    storage.put(vec![KeyWrite::Put(RESTORED_KEY.into(), b"true".into())]).await.expect("written");
    register_with(&cluster.server, seen.as_ref()).await;
    until_listed(&cluster.server, ORIGINAL, false).await;
    assert!(!counts_as_running(&cluster.server, ORIGINAL).await, "its clock would seem to be behind");
    assert!(storage.get(keys::replica("original")).await.expect("read").0.is_some(), "the record has only expired");
}
