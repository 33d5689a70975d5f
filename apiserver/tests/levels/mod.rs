//! Tests of the cluster's level, with API servers that play the next release. They use a real etcd.

mod schema;

use std::time::Duration;

use minipod_apiserver::serve::{Config, StoreBackend};
use minipod_apiserver_storage::{
    KeyWrite, Storage, keys,
    level::{self, Levels},
};
use minipod_apiserver_write::levels::{Feature, GatedFeature};
use minipod_proto::{
    Resource,
    v1::{
        AgentHello, AgentMessage, GetClusterLevelRequest, Node, PatchRequest, Pod, RaiseClusterLevelRequest,
        RegisterRequest, ServerMessage, agent_message, cluster_levels_client::ClusterLevelsClient, server_message,
    },
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_stream::StreamExt;
use tonic::{Code, Status, Streaming};

use crate::support::{Etcd, Server, WAIT_TIMEOUT, config, create, eventually, get, node, pod, register};

const OLD: Levels = Levels { lowest: 1, highest: 1 };
const NEW: Levels = Levels { lowest: 1, highest: 2 };
const FEATURES: &[GatedFeature] = &[
    GatedFeature { level: 2, feature: Feature::Annotation("minipod.dev/next") },
    GatedFeature { level: 2, feature: Feature::Field { definition: "PodSpec.hostname", paths: &["spec.hostname"] } },
];

fn release(etcd: &Etcd, levels: Levels) -> Config {
    Config { levels, gated_features: if levels == OLD { &[] } else { FEATURES }, ..config(etcd) }
}

async fn start(config: Config) -> Server {
    let server = Server::start(config).await;
    server.until_default_namespace().await;
    server
}

fn store_of(etcd: &Etcd) -> Storage {
    Storage::connect(&[etcd.address()], &Default::default(), 128).expect("the datastore")
}

async fn stored(etcd: &Etcd, key: &str) -> Option<String> {
    let (item, _) = store_of(etcd).get(key).await.expect("read");
    item.map(|item| String::from_utf8(item.value).expect("text"))
}

async fn level_of(server: &Server) -> i32 {
    let response = ClusterLevelsClient::new(server.channel().await).get(GetClusterLevelRequest {}).await;
    response.expect("the level").into_inner().level
}

/// Acknowledges the changes of access that the server lists, as a user would.
async fn raise(server: &Server, level: i32, dry_run: bool) -> Result<i32, Status> {
    let mut client = ClusterLevelsClient::new(server.channel().await);
    let request = RaiseClusterLevelRequest { level, dry_run, ..RaiseClusterLevelRequest::default() };

    let mut response = client.raise(request).await;
    if let Err(refusal) = &response
        && let Some((_, digest)) = refusal.message().split_once("--acknowledge=")
    {
        let acknowledged = digest.parse().expect("a digest");
        response = client.raise(RaiseClusterLevelRequest { acknowledged, ..request }).await;
    }
    Ok(response?.into_inner().level)
}

fn node_with(name: &str, levels: Levels) -> Node {
    let mut node = node(name, "1", "1Gi", "10");
    node.status_mut().levels = Some(level::to_api(levels));
    node
}

fn pod_with_features() -> Pod {
    let mut pod = pod("next", "1m", "1Mi");
    pod.meta_mut().annotations.insert("minipod.dev/next".into(), "true".into());
    pod.spec_mut().hostname = "next".into();
    pod
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, Status>, code: Code, text: &str) {
    let refusal = outcome.expect_err(text);
    assert!(refusal.code() == code && refusal.message().contains(text), "{refusal}");
}

async fn until_unhealthy(server: &Server, reason: &str) {
    eventually(reason, || async {
        let mut stream = tokio::net::TcpStream::connect(server.metrics).await.expect("the port of the metrics");
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("a response");

        if response.contains(reason) && !response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(response) }
    })
    .await;
}

async fn open_session(server: &Server, node: &str) -> Streaming<ServerMessage> {
    let hello = AgentHello { node: node.into(), routes_version: Some(String::new()), ..AgentHello::default() };
    let hello = AgentMessage { message: Some(agent_message::Message::Hello(hello)) };
    let messages = tokio_stream::once(hello).chain(tokio_stream::pending());
    server.nodes().await.session(messages).await.expect("a session").into_inner()
}

async fn next_level(session: &mut Streaming<ServerMessage>) -> i32 {
    loop {
        let message = tokio::time::timeout(WAIT_TIMEOUT, session.message()).await.expect("a message in time");
        if let Some(server_message::Message::Routes(routes)) = message.expect("a session").expect("a message").message {
            return routes.cluster_level;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_features_wait_until_the_upgrade_is_finished() {
    let etcd = Etcd::start();
    let old = start(release(&etcd, OLD)).await;
    assert_eq!(register(&old, node_with("a", OLD)).await.cluster_level, 1);
    assert_eq!(raise(&old, 1, false).await.expect("the present level"), 1);
    assert_refused(raise(&old, 0, false).await, Code::InvalidArgument, "level: found 0");

    let new = start(release(&etcd, NEW)).await;
    assert_eq!((level_of(&new).await, stored(&etcd, keys::LEVEL).await), (1, None));
    let refusal = new.objects().await.create(create(pod_with_features())).await;
    let text = "minipod.dev/next needs `minictl upgrade finish` (level 2); the field spec.hostname needs";
    assert_refused(refusal, Code::FailedPrecondition, text);
    new.objects().await.create(create(pod("plain", "1m", "1Mi"))).await.expect("a pod without new features");

    let blocker = format!("the API server at {} runs {}", old.address, env!("CARGO_PKG_VERSION"));
    eventually("the first server blocks the level", || async {
        let refusal = raise(&new, 2, false).await.expect_err("refused");
        if refusal.message().contains(&blocker) { Ok(()) } else { Err(refusal.to_string()) }
    })
    .await;
    old.stop().await;
    assert_refused(raise(&new, 2, true).await, Code::FailedPrecondition, "agent of node a supports only level 1");

    // A write of the status in JSON, which has no levels, keeps them.
    register(&new, node_with("a", NEW)).await;
    let merge_patch = r#"{"status": {"capacity": {"example.com/a": "1"}}}"#.into();
    let request =
        PatchRequest { kind: "Node".into(), name: "a".into(), status: true, merge_patch, ..PatchRequest::default() };
    new.objects().await.patch(request).await.expect("patched");

    let second = start(release(&etcd, NEW)).await;
    let mut session = open_session(&second, "a").await;
    assert_eq!(next_level(&mut session).await, 1);
    assert_eq!(raise(&new, 2, true).await.expect("a dry run"), 1);
    assert_eq!(stored(&etcd, keys::LEVEL).await, None);

    assert_eq!(raise(&new, 2, false).await.expect("raised"), 2);
    second.objects().await.create(create(pod_with_features())).await.expect("the features work at once");
    assert_eq!(next_level(&mut session).await, 2);
    assert_eq!(raise(&second, 2, false).await.expect("a repeated call"), 2);
    assert_refused(raise(&new, 1, false).await, Code::FailedPrecondition, "cannot return to level 1");

    let returned = register(&new, node_with("b", OLD)).await;
    let ready = returned.node.as_ref().and_then(|node| node.condition("Ready")).expect("a condition");
    assert_eq!(
        (returned.cluster_level, ready.status.as_str(), ready.reason.as_str()),
        (2, "False", "UnsupportedLevel")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_without_levels_is_refused_at_every_level() {
    for levels in [OLD, NEW] {
        let etcd = Etcd::start();
        let server = start(release(&etcd, levels)).await;
        let mut node = node("a", "1", "1Gi", "10");
        node.status_mut().levels = None;

        let request = RegisterRequest { node: Some(node), ..RegisterRequest::default() };
        let refusal = server.nodes().await.register(request).await;
        assert_refused(refusal, Code::FailedPrecondition, "install the cluster's release on that machine");
        assert_refused(server.objects().await.get(get("Node", "", "a")).await, Code::NotFound, "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_does_not_support_the_level_writes_nothing() {
    let etcd = Etcd::start();
    let store = store_of(&etcd);
    let running = start(release(&etcd, OLD)).await;

    // The others have not heard of this server, and have raised the level.
    store.put(vec![level::write(2)]).await.expect("written");
    until_unhealthy(&running, "the cluster is at level 2, and this release supports only level 1").await;
    let refusal = running.objects().await.create(create(pod("a", "1m", "1Mi"))).await;
    assert_refused(refusal, Code::Unavailable, "this API server changes nothing");
    running.stop().await;

    let revision = store.revision().await.expect("read");
    let server = Server::start(release(&etcd, OLD)).await;
    until_unhealthy(&server, "install the cluster's release").await;
    server.stop().await;
    assert_eq!(store.revision().await.expect("read"), revision);

    store.put(vec![KeyWrite::Put(keys::LEVEL.into(), "two".into())]).await.expect("written");
    let server = Server::start(release(&etcd, NEW)).await;
    until_unhealthy(&server, "the key /minipod/upgrades/level has the value \"two\"").await;

    store.put(vec![level::write(2)]).await.expect("written");
    server.until_cache_is_filled().await;
    server.objects().await.get(get("Namespace", "", "default")).await.expect("it serves again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_much_newer_server_raises_the_level_only_of_a_stopped_cluster() {
    let etcd = Etcd::start();
    start(release(&etcd, OLD)).await.stop().await;
    let running = start(Config { node_grace: Duration::from_millis(600), ..release(&etcd, NEW) }).await;
    eventually("the running server's summary", || async {
        let (summaries, _) = store_of(&etcd).all("/minipod/replicas/", 0).await.expect("read");
        if summaries.is_empty() { Err("there is none".to_owned()) } else { Ok(()) }
    })
    .await;

    let newer = Server::start(release(&etcd, Levels { lowest: 3, highest: 4 })).await;
    until_unhealthy(&newer, "in between").await;
    assert_eq!(level_of(&running).await, 1);

    running.stop().await;
    newer.until_cache_is_filled().await;
    assert_eq!(level_of(&newer).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_cluster_begins_at_the_newest_level() {
    let etcd = Etcd::start();
    let dir = tempfile::tempdir().expect("a directory");
    let embedded =
        |levels| Config { store: StoreBackend::Embedded(dir.path().join("store")), ..release(&etcd, levels) };

    let first = start(embedded(NEW)).await;
    assert_eq!(level_of(&first).await, 2);
    first.stop().await;

    let next = start(embedded(Levels { lowest: 2, highest: 3 })).await;
    assert_eq!(level_of(&next).await, 2);
    assert_eq!(raise(&next, 3, false).await.expect("the only member supports it"), 3);
    next.stop().await;

    // A datastore that has data is not new, even without a cluster id.
    store_of(&etcd).put(vec![KeyWrite::Put(keys::pod_cidr(0), "a".into())]).await.expect("written");
    assert_eq!(level_of(&start(release(&etcd, NEW)).await).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_upgrade_is_a_problem_until_it_is_finished() {
    let etcd = Etcd::start();
    start(release(&etcd, OLD)).await.stop().await;

    let quick = || Config { node_grace: Duration::from_millis(600), ..release(&etcd, NEW) };
    let server = start(quick()).await;
    let record = eventually("the start is recorded", || async {
        stored(&etcd, keys::UNFINISHED_UPGRADE).await.ok_or_else(String::new)
    });
    let seconds: i64 = record.await.strip_prefix("2 ").expect("the level").parse().expect("a time");
    server.stop().await;

    let four_days_ago = format!("2 {}", seconds - 4 * 86_400);
    let write = KeyWrite::Put(keys::UNFINISHED_UPGRADE.into(), four_days_ago.into_bytes());
    store_of(&etcd).put(vec![write]).await.expect("written");

    let problem_time_scale = minipod_apiserver_problem_rules::TimeScale::divided_by(1_000);
    let server = start(Config { problem_time_scale, ..quick() }).await;
    until_unfinished_is(&server, true).await;

    raise(&server, 2, false).await.expect("raised");
    until_unfinished_is(&server, false).await;
    eventually("the start is forgotten", || async {
        stored(&etcd, keys::UNFINISHED_UPGRADE).await.map_or(Ok(()), Err)
    })
    .await;
}

async fn until_unfinished_is(server: &Server, expected: bool) {
    eventually("the problem is listed as expected", || async {
        let mut client = minipod_proto::v1::problems_client::ProblemsClient::new(server.channel().await);
        let response = client.list(minipod_proto::v1::ListProblemsRequest::default()).await;
        let problems = response.map_err(|status| status.to_string())?.into_inner().problems;

        let is_listed = problems.iter().any(|problem| problem.kind == "UpgradeUnfinished");
        if is_listed == expected { Ok(()) } else { Err(format!("{problems:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_claim_from_before_the_second_level_stays_pending() {
    let add = async |server: &Server, name: &str| {
        let spec = "{accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}";
        let text = format!("{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {spec}}}");
        let claim = minipod_proto::manifest::parse(&text).expect("a manifest").remove(0);
        server.objects().await.create(create(claim)).await.expect("created");
    };
    let etcd = Etcd::start();
    let old = start(release(&etcd, OLD)).await;
    add(&old, "early").await;

    store_of(&etcd).put(vec![level::write(2)]).await.expect("written");
    let new = start(release(&etcd, NEW)).await;
    add(&new, "late").await;

    for (name, is_directory) in [("early", false), ("late", true)] {
        assert_eq!(crate::claims::read(&new, name).await.expect("the claim").is_directory(), is_directory, "{name}");
    }
}
