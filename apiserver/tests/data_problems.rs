//! Tests that failing snapshots, expired certificates, a full datastore and full PVCs are reported as problems (the
//! persistent failures that `minictl problems` lists). The crate `minipod_apiserver_problem_rules` tests the rules.

use std::time::Duration;

use minipod_apiserver::{
    serve::{Config, StoreBackend},
    tasks::snapshots::{Schedule, Timing},
};
use minipod_apiserver_problem_rules::TimeScale;
use minipod_proto::{
    manifest,
    v1::{
        AgentHello, AgentMessage, FullFileSystem, ListProblemsRequest, NodeWarnings, agent_message::Message,
        problems_client::ProblemsClient,
    },
};
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    gateway::{add, ingress, object, patch, remove, with},
    support::{Cluster, Etcd, Server, config, create, eventually, get, node, register},
};

/// Checks that a problem whose id starts with `id` is listed if and only if `is_wanted`. The error contains the list.
async fn lists(server: &Server, id: &str, is_wanted: bool) -> Result<(), String> {
    let list = ProblemsClient::new(server.channel().await).list(ListProblemsRequest::default()).await;
    let list = list.map_err(|status| status.to_string())?.into_inner();
    let is_listed = list.problems.iter().any(|problem| problem.id.starts_with(id));
    if is_listed == is_wanted { Ok(()) } else { Err(format!("{list:?}")) }
}

async fn until_listed(server: &Server, id: &str, is_wanted: bool) {
    eventually(&format!("{id} is listed: {is_wanted}"), || lists(server, id, is_wanted)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_snapshots_an_expired_certificate_and_a_full_store_are_listed() {
    let (dir, etcd) = (tempfile::tempdir().expect("a temporary directory"), Etcd::start());
    let snapshots = dir.path().join("snapshots");
    std::fs::write(&snapshots, "no directory").expect("written");
    let server = Server::start(Config {
        store: StoreBackend::Embedded(dir.path().join("store")),
        store_quota_bytes: 4 << 20,
        // A snapshot includes the cluster's keys.
        pki: minipod_apiserver_pki::PkiSettings { dir: dir.path().join("pki"), ..Default::default() },
        snapshots: Some(Schedule { timing: Timing::Every(Duration::from_secs(1)), keep: 1, dir: snapshots.clone() }),
        node_grace: Duration::from_millis(600),
        problem_time_scale: TimeScale::divided_by(1_000),
        ..config(&etcd)
    })
    .await;
    until_listed(&server, "SnapshotFailed/APIServer/", true).await;
    std::fs::remove_file(&snapshots).expect("removed");
    until_listed(&server, "SnapshotFailed/", false).await;

    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::new(["shop.example".to_owned()]).expect("a name");
    params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let data = json!({"tls.crt": params.self_signed(&key).expect("signed").pem(), "tls.key": key.serialize_pem()});
    add(&server, with(object("v1", "Secret", "default/tls"), "stringData", data)).await;
    let mut site = ingress("default/shop", "shop.example");
    site["spec"]["tls"] = json!([{"secretName": "tls"}]);
    add(&server, site).await;
    until_listed(&server, "CertificateExpiring/Secret/default/tls", true).await;
    remove(&server, "Ingress", "default/shop").await;
    until_listed(&server, "CertificateExpiring/", false).await;

    lists(&server, "StoreNearlyFull/", false).await.expect("the datastore has room");
    for number in 0..20 {
        let filler = object("v1", "ConfigMap", &format!("default/filler-{number}"));
        let filler = with(filler, "data", json!({"a": "a".repeat(256 << 10)}));
        let filler = manifest::parse(&filler.to_string()).expect("a manifest").remove(0);
        if server.objects().await.create(create(filler)).await.is_err() {
            break;
        }
    }
    until_listed(&server, "StoreNearlyFull/", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_claim_is_listed_while_its_node_reports_it_and_json_does_not_show_the_report() {
    let cluster = Cluster::with(|config| config.problem_time_scale = TimeScale::divided_by(1_000)).await;
    let server = &cluster.server;
    let now = minipod_clock::now().into();
    server.until_cache_is_filled().await;
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    add(server, with(object("v1", "PersistentVolumeClaim", "default/data"), "spec", spec)).await;
    let mut node = node("n1", "4", "4Gi", "10");
    node.status_mut().set_condition("Ready", "True", "", "", now);
    register(server, node.clone()).await;
    let (agent, messages) = mpsc::channel(4);
    let send = async |message| agent.send(AgentMessage { message: Some(message) }).await.expect("a session");
    send(Message::Hello(AgentHello { node: "n1".into(), ..AgentHello::default() })).await;
    let _session = server.nodes().await.session(ReceiverStream::new(messages)).await.expect("the session begins");

    let full =
        FullFileSystem { claim: "default/data".into(), below_percent: 1, since: Some(now), ..Default::default() };
    let mut status = node.status().clone();
    status.warnings = Some(Box::new(NodeWarnings { file_systems: vec![full], ..NodeWarnings::default() }));
    send(Message::NodeStatus(status)).await;
    until_listed(server, "ClaimNearlyFull/PersistentVolumeClaim/default/data", true).await;

    // A client that writes the status as JSON cannot see the node's report.
    patch(server, "Node", "n1", json!({"status": {"capacity": {"example.com/part": "1"}}})).await;
    let stored = server.objects().await.get(get("Node", "", "n1")).await.expect("the node").into_inner();
    assert!(stored.as_node().is_some_and(|node| node.status().warnings.is_some()), "{stored:?}");
    assert!(!stored.to_json().to_string().contains("default/data"), "{stored:?}");

    send(Message::NodeStatus(node.status().clone())).await;
    until_listed(server, "ClaimNearlyFull/", false).await;
}
