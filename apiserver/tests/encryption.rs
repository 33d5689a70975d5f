//! Tests of the stages in which WireGuard encryption between nodes is enabled, and of the peers in the route table.
//! They use a real etcd and simulated node agents.

use minipod_apiserver::serve::Config;
use minipod_apiserver_storage::{KeyWrite, Storage, keys, level::Levels};
use minipod_client::{Client, Options};
use minipod_proto::{
    Resource, base64,
    encryption::{EncryptionChoice, RELAY_LABEL, is_relay},
    v1::{
        AgentHello, AgentMessage,
        EncryptionStage::{self, Off, On, Prepared, Sending, Unspecified},
        GetEncryptionStageRequest, Node, NodeAddress, NodeNetwork, NodePath, PatchRequest, RaiseClusterLevelRequest,
        RegisterRequest, Routes, ServerMessage, SetEncryptionStageRequest, agent_message,
        network_client::NetworkClient,
        server_message,
    },
};
use minipod_store::admin::RESTORED_KEY;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::sessions::until_event;
use crate::support::{Cluster, Etcd, Server, WAIT_TIMEOUT, config, delete, eventually, get, node, register};

/// The node `nNUMBER` with a key of its own, as its agent describes it.
fn node_at(number: u8, address: &str) -> Node {
    let mut node = node(&format!("n{number}"), "1", "1Gi", "10");
    let status = node.status_mut();
    status.addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: address.into() }];
    let public_key = base64::encode(&[number; 32]);
    status.network = Some(Box::new(NodeNetwork { stage: Off.into(), public_key, port: 7657, ..Default::default() }));
    node
}

fn network(node: &mut Node) -> &mut NodeNetwork {
    node.status_mut().network.as_mut().expect("its network")
}

async fn set(server: &Server, stage: EncryptionStage) -> Result<(), Status> {
    set_from(server, Unspecified, stage).await
}

async fn set_from(server: &Server, present: EncryptionStage, stage: EncryptionStage) -> Result<(), Status> {
    let request =
        SetEncryptionStageRequest { stage: stage.into(), ignores_absent_nodes: false, present: present.into() };
    NetworkClient::new(server.channel().await).set_encryption_stage(request).await.map(drop)
}

async fn stage(server: &Server) -> EncryptionStage {
    let response = NetworkClient::new(server.channel().await).get_encryption_stage(GetEncryptionStageRequest {}).await;
    response.expect("the stage").into_inner().stage()
}

async fn try_register(server: &Server, node: Node) -> Result<(), Status> {
    server.nodes().await.register(RegisterRequest { node: Some(node), ..RegisterRequest::default() }).await.map(drop)
}

#[track_caller]
fn assert_refused(outcome: Result<(), Status>, code: Code, text: &str) {
    let refusal = outcome.expect_err(text);
    assert!(refusal.code() == code && refusal.message().contains(text), "{refusal}");
}

async fn stored(server: &Server, name: &str) -> Node {
    let object = server.objects().await.get(get("Node", "", name)).await.expect("the node");
    Node::try_from(object.into_inner()).expect("a node")
}

fn store_of(cluster: &Cluster) -> Storage {
    Storage::connect(&[cluster.etcd.address()], &Default::default(), 128).expect("the datastore")
}

struct Agent {
    node: Node,
    send: mpsc::Sender<AgentMessage>,
    receive: Streaming<ServerMessage>,
}

impl Agent {
    /// Registers the node and opens its session (the agent's control stream). Returns the routes too, which must be the
    /// first message.
    async fn join(server: &Server, node: Node) -> (Agent, Routes) {
        register(server, node.clone()).await;
        let mut agent = Agent::open(server, node).await;
        match agent.next().await.expect("a message") {
            server_message::Message::Routes(routes) => (agent, routes),
            other => panic!("{other:?} comes before the routes"),
        }
    }

    async fn open(server: &Server, node: Node) -> Agent {
        let (send, messages) = mpsc::channel(16);
        let hello = AgentHello { node: node.name().into(), routes_version: Some(String::new()), ..Default::default() };
        send.send(AgentMessage { message: Some(agent_message::Message::Hello(hello)) }).await.expect("room");
        let session = server.nodes().await.session(ReceiverStream::new(messages)).await;
        Agent { node, send, receive: session.expect("a session").into_inner() }
    }

    async fn next(&mut self) -> Result<server_message::Message, Status> {
        let message = tokio::time::timeout(WAIT_TIMEOUT, self.receive.message()).await.expect("a message in time")?;
        Ok(message.and_then(|message| message.message).expect("the session goes on"))
    }

    /// Skips messages until routes satisfy the condition, or the session closes.
    async fn routes(&mut self, condition: impl Fn(&Routes) -> bool) -> Result<Routes, Status> {
        loop {
            match self.next().await? {
                server_message::Message::Routes(routes) if condition(&routes) => return Ok(routes),
                _ => {}
            }
        }
    }

    /// Reports a change of the stage or of the network paths to other nodes, and waits until the server has stored it.
    async fn report(&mut self, server: &Server, change: impl FnOnce(&mut NodeNetwork)) {
        change(network(&mut self.node));
        let message = Some(agent_message::Message::NodeStatus(self.node.status().clone()));
        self.send.send(AgentMessage { message }).await.expect("a session");
        let state = |node: &Node| node.network().map(|network| (network.stage, network.paths.clone()));
        eventually("the report is stored", || async {
            let stored = state(&stored(server, self.node.name()).await);
            if stored == state(&self.node) { Ok(()) } else { Err(format!("{stored:?}")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encryption_stage_advances_when_all_nodes_have_applied_the_last_one() {
    let cluster = Cluster::start().await;
    let first = &cluster.server;
    let second = Server::start(config(&cluster.etcd)).await;
    let (mut agent, routes) = Agent::join(&second, node_at(1, "203.0.113.1")).await;
    assert_eq!((stage(first).await, routes.encryption()), (Off, Off));
    assert_refused(set(first, Unspecified).await, Code::InvalidArgument, "stage: found 0");
    assert_refused(set(first, On).await, Code::FailedPrecondition, "only through Prepared");

    for (step, too_early) in [(Prepared, Some(Sending)), (Sending, Some(On)), (On, None), (Sending, Some(Prepared))] {
        set(first, step).await.expect("the next stage");
        set(&second, step).await.expect("the present stage");
        agent.routes(|routes| routes.encryption() == step).await.expect("the other server follows");
        if let Some(too_early) = too_early {
            assert_refused(set(first, too_early).await, Code::FailedPrecondition, "node n1 is in the stage");
        }
        agent.report(first, |network| network.set_stage(step)).await;
    }
    second.stop().await;

    let restarted = Server::start(config(&cluster.etcd)).await;
    assert_eq!(register(&restarted, agent.node.clone()).await.encryption(), Sending);
    assert_eq!(Agent::join(&restarted, agent.node.clone()).await.1.encryption(), Sending);
    restarted.stop().await;
    assert_refused(set_from(first, Off, Prepared).await, Code::FailedPrecondition, "from the stage Off to Sending");
    set_from(first, Sending, Prepared).await.expect("the way back");
    set_from(first, Sending, Prepared).await.expect("a repeated call");
    set(first, Off).await.expect("the last step waits for no node");
    assert_eq!(stage(first).await, Off);
    // The node still reports the stage Sending, as after an absence.
    assert_eq!(register(first, agent.node).await.encryption(), Off);
    assert!(until_event(first, "n1", "EncryptionOff").await.contains("minictl network encrypt"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_takes_the_stage_of_a_node_that_knows_better() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let storage = store_of(&cluster);
    let put = async |key: &str, value: &str| {
        storage.put(vec![KeyWrite::Put(key.into(), value.into())]).await.expect("written");
    };
    let mut encrypting = node_at(1, "10.0.0.1");
    network(&mut encrypting).stage = On.into();
    let stage_for = async |history| {
        let request = RegisterRequest { node: Some(encrypting.clone()), history, ..RegisterRequest::default() };
        server.nodes().await.register(request).await.expect("registered").into_inner().encryption()
    };

    // A snapshot has neither the timeline nor the revision of a later position.
    let mut before_decrypt = register(server, node_at(1, "10.0.0.1")).await.history.expect("a position");
    before_decrypt.timeline += 1;
    put(keys::ENCRYPTION_STAGE, "Off").await;
    let mut after_snapshot = before_decrypt.clone();
    after_snapshot.revision += 1_000;
    assert_eq!(stage_for(Some(after_snapshot.clone())).await, Off, "nobody has restored anything");

    put(RESTORED_KEY, "true").await;
    assert_eq!(stage_for(Some(before_decrypt)).await, Off, "the snapshot is newer than the node's stage");
    assert_eq!(stage_for(Some(after_snapshot)).await, On);
    assert_eq!(Agent::join(server, encrypting.clone()).await.1.encryption(), On);
}

#[tokio::test(flavor = "multi_thread")]
async fn finishing_an_upgrade_announces_encryption_unless_it_is_declined() {
    let etcd = Etcd::start();
    let old = Server::start(Config { levels: Levels { lowest: 1, highest: 1 }, ..config(&etcd) }).await;
    old.until_default_namespace().await;
    old.stop().await;

    let server = Server::start(config(&etcd)).await;
    register(&server, node_at(1, "10.0.0.1")).await;
    let client = Client::new(&Options::servers(&format!("http://{}", server.address))).expect("an address");
    let is_announced = async || {
        let request = RaiseClusterLevelRequest { level: 2, dry_run: true, ..RaiseClusterLevelRequest::default() };
        client.raise_cluster_level(request).await.is_err_and(|error| error.to_string().contains("will be encrypted"))
    };
    assert!(is_announced().await);

    eventually("the choice", || async {
        client.record_encryption_choice(EncryptionChoice::Off).await.map_err(|error| error.to_string())
    })
    .await;
    assert!(!is_announced().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_is_one_change_of_the_table_and_a_report_of_paths_is_none() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    set(server, On).await.expect("a cluster without nodes takes any stage");
    let (mut agent, first) = Agent::join(server, node_at(1, "203.0.113.1")).await;
    assert_eq!(first.encryption(), On);
    register(server, node_at(2, "203.0.113.2")).await;
    let has_n2 = |routes: &Routes| routes.routes.iter().any(|route| route.node == "n2");
    let before = agent.routes(has_n2).await.expect("routes");

    let paths = vec![NodePath { node: "n2".into(), ..NodePath::default() }];
    agent.report(server, |network| network.paths = paths).await;
    let merge_patch = br#"{"status": {"phase": "Running"}}"#.as_slice().into();
    let patch =
        PatchRequest { kind: "Node".into(), name: "n1".into(), merge_patch, status: true, ..Default::default() };
    server.objects().await.patch(patch).await.expect("a write through JSON");
    let (mut third, _) = Agent::join(server, node_at(3, "2001:db8::3")).await;
    let joined = agent.routes(|_| true).await.expect("routes");
    let [route] = &joined.routes[..] else { panic!("{joined:?}") };
    assert_eq!((&joined.since, route.node.as_str(), route.via.as_str()), (&before.version, "n3", "2001:db8::3"));
    let peer = route.peer.as_ref().expect("a peer");
    assert_eq!(
        (peer.public_key.clone(), peer.endpoints.join(" ")),
        (base64::encode(&[3; 32]), "[2001:db8::3]:7657".into())
    );

    third.report(server, |network| network.set_stage(On)).await;
    let mut copy = node_at(4, "203.0.113.4");
    network(&mut copy).public_key.clone_from(&peer.public_key);
    assert_refused(try_register(server, copy.clone()).await, Code::FailedPrecondition, "node n3 has this key");
    network(&mut copy).port = 0;
    assert_refused(try_register(server, copy).await, Code::InvalidArgument, "status.network.port");
    server.objects().await.delete(delete("Node", "", "n3")).await.expect("deleted");
    let left = agent.routes(|_| true).await.expect("routes");
    assert_eq!((left.since, left.routes, left.removed), (joined.version, Vec::new(), vec!["n3".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_is_on_the_machine_of_a_server_or_has_the_label_of_an_administrator() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    set(server, On).await.expect("a cluster without nodes takes any stage");
    let (mut agent, _) = Agent::join(server, node_at(1, "127.0.0.1")).await;
    agent.report(server, |network| network.set_stage(On)).await;
    assert!(is_relay(&stored(server, "n1").await));

    let mut other = node_at(2, "203.0.113.2");
    other.meta_mut().labels.insert("node-role.kubernetes.io/control-plane".into(), String::new());
    network(&mut other).has_api_server = true;
    assert!(!is_relay(&register(server, other).await.node.expect("the node")));
    let merge_patch = format!(r#"{{"metadata": {{"labels": {{"{RELAY_LABEL}": "true"}}}}}}"#).into();
    let patch = PatchRequest { kind: "Node".into(), name: "n2".into(), merge_patch, ..Default::default() };
    server.objects().await.patch(patch).await.expect("an administrator sets the label");
    let has_relay = |routes: &Routes| {
        routes.routes.iter().any(|route| route.node == "n2" && route.peer.as_ref().is_some_and(|peer| peer.is_relay))
    };
    agent.routes(has_relay).await.expect("routes");
}
