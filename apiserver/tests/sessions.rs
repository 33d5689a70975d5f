//! Tests of the API server's connections to nodes, with a real etcd. The test simulates the node agent (minipod's
//! kubelet).
//!
//! A *session* is the stream on which an agent receives its pods and sends reports. A *tunnel* is an additional stream
//! that the agent opens to serve one user request, such as for logs. A server without the node's session *relays* such
//! a request to the server that has it. A node's *ledger* records its allocated resources.

use std::time::Duration;

use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::{
    AgentHello, AgentMessage, BindBatchRequest, ConfigMap, ConfigMapEnvSource, EnvFromSource, EventReport, ExecFrame,
    ExecStart, Heartbeat, ImageInfo, ImageLoadRequest, ImageLoadResponse, ImageLoadStart, LogsRequest, Node,
    NodeAddress, NodeSystemInfo, ObjectMeta, OpenStream, Pod, PodCondition, PodStatus, PodStatusReport, RelayFrame,
    RelayStart, ServerMessage, TunnelEnd, TunnelFrame, UpdateRequest, agent_message, bind_batch_request::Item,
    bind_result::Code, exec_frame, image_load_request, images_client::ImagesClient, object, open_stream,
    pod_access_client::PodAccessClient, relay_frame, relays_client::RelaysClient, routes::Route, server_message,
    tunnel_frame::Frame,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code as Grpc, Streaming};

use crate::support;
use crate::support::*;

struct Agent {
    node: String,
    send: mpsc::Sender<AgentMessage>,
    receive: Streaming<ServerMessage>,
    /// Names of deleted pods that the server reported while the agent waited for another message.
    gone: Vec<String>,
}

impl Agent {
    async fn connect(server: &Server, node: &str) -> Agent {
        Agent::with_routes(server, node, "").await
    }

    /// An agent that has this version of the route table; empty if it has none.
    async fn with_routes(server: &Server, node: &str, routes_version: &str) -> Agent {
        let routes_version = Some(routes_version.to_owned());
        let hello = AgentHello { node: node.into(), boot_id: "b".into(), routes_version, ..AgentHello::default() };
        let (send, messages) = mpsc::channel(16);
        let node = hello.node.clone();
        let first = AgentMessage { message: Some(agent_message::Message::Hello(hello)) };
        send.send(first).await.expect("room");
        let session = server.nodes().await.session(ReceiverStream::new(messages)).await;
        Agent { node, send, receive: session.expect("the session begins").into_inner(), gone: Vec::new() }
    }

    async fn send_message(&self, message: agent_message::Message) {
        self.send.send(AgentMessage { message: Some(message) }).await.expect("the session is open");
    }

    async fn any_message(&mut self) -> server_message::Message {
        let message = tokio::time::timeout(WAIT_TIMEOUT, self.receive.message()).await;
        let message = message.expect("a message in time").expect("the session goes on").expect("a message");
        message.message.expect("a message of a kind")
    }

    /// The next message, except the tables and the request that every agent gets.
    async fn next_message(&mut self) -> server_message::Message {
        use server_message::Message::{ClusterImages, Gateway, MovingAddresses, NetworkRules, Routes, RoutingRevision};
        loop {
            match self.any_message().await {
                Routes(_) | NetworkRules(_) | ClusterImages(_) | Gateway(_) | MovingAddresses(_)
                | RoutingRevision(_) => {}
                message if is_directory_check(&message) => {}
                message => return message,
            }
        }
    }

    /// The next route table, which contains the addresses of the other nodes.
    async fn routes(&mut self) -> Vec<Route> {
        self.routes_message().await.routes
    }

    async fn routes_message(&mut self) -> minipod_proto::v1::Routes {
        loop {
            if let server_message::Message::Routes(routes) = self.any_message().await {
                return routes;
            }
        }
    }

    async fn snapshot(&mut self) -> Vec<String> {
        match self.next_message().await {
            server_message::Message::Snapshot(pods) => {
                pods.items.into_iter().map(|pod| pod.metadata.unwrap_or_default().name).collect()
            }
            other => panic!("{} hears {other:?} instead of its snapshot", self.node),
        }
    }

    async fn upsert(&mut self) -> Pod {
        match self.next_message().await {
            server_message::Message::PodUpsert(pod) => pod,
            other => panic!("{} hears {other:?} instead of a pod", self.node),
        }
    }

    /// Reports a pod's status. Returns the acknowledgement's error message. Skips pod updates that arrive earlier.
    async fn report(&mut self, pod: &Pod, phase: &str, sequence: u64, finished: bool) -> String {
        let meta = pod.metadata.clone().unwrap_or_default();
        let ready = PodCondition { r#type: "Ready".into(), status: "True".into(), ..PodCondition::default() };
        let status = PodStatus {
            phase: phase.into(),
            pod_ip: "10.42.0.9".into(),
            conditions: vec![ready],
            ..PodStatus::default()
        };
        let report = PodStatusReport {
            namespace: meta.namespace,
            name: meta.name,
            uid: meta.uid,
            status: Some(status),
            sequence,
            finished,
        };
        self.send_message(agent_message::Message::PodStatus(report)).await;

        loop {
            match self.next_message().await {
                server_message::Message::PodStatusAck(ack) => {
                    assert_eq!(ack.sequence, sequence);
                    return ack.error;
                }
                server_message::Message::PodGone(gone) => self.gone.push(gone.name),
                _ => {}
            }
        }
    }

    /// Waits for the session to close, and returns the error message.
    async fn end(&mut self) -> String {
        loop {
            let message = tokio::time::timeout(WAIT_TIMEOUT, self.receive.message()).await;
            match message.expect("an end in time") {
                Ok(Some(_)) => {}
                Ok(None) => return "without a word".to_owned(),
                Err(status) => return status.message().to_owned(),
            }
        }
    }

    /// Waits until the server has reported that a pod is gone. This message may have arrived before an acknowledgement.
    async fn until_pod_deleted(&mut self, name: &str) {
        while !self.gone.iter().any(|gone| gone == name) {
            if let server_message::Message::PodGone(gone) = self.next_message().await {
                self.gone.push(gone.name);
            }
        }
    }
}

async fn bound_pod(server: &Server, name: &str, node: &str) -> Pod {
    bound(server, pod(name, "100m", "64Mi"), node).await
}

async fn bound(server: &Server, pod: Pod, node: &str) -> Pod {
    let made = create_pod(server, pod).await;
    let meta = made.metadata.clone().unwrap_or_default();
    let item = Item { namespace: meta.namespace, pod: meta.name, uid: meta.uid, revision: 0, node: node.into() };
    let request = BindBatchRequest { items: vec![item], mode: 0, scheduler: String::new() };
    let results = server.scheduling().await.bind_batch(request).await.expect("bind").into_inner().results;
    assert_eq!(results[0].code(), Code::Bound, "{results:?}");
    made
}

async fn stored_pod(server: &Server, name: &str) -> Result<Pod, Grpc> {
    let got = server.objects().await.get(get("Pod", "default", name)).await;
    got.map(|pod| Pod::try_from(pod.into_inner()).expect("a pod")).map_err(|status| status.code())
}

async fn stored_node(server: &Server, name: &str) -> Node {
    let got = server.objects().await.get(get("Node", "", name)).await.expect("the node is there");
    Node::try_from(got.into_inner()).expect("a node")
}

/// The reason, count and message of each event about a node.
async fn events_of(server: &Server, name: &str) -> Vec<(String, i32, String)> {
    let events = server.objects().await.list(list("Event")).await.expect("listed").into_inner().items;
    let of_node = events.into_iter().filter_map(|event| match event.kind {
        Some(object::Kind::Event(event)) => {
            let about = event.involved_object.unwrap_or_default();
            (about.kind == "Node" && about.name == name).then_some((event.reason, event.count, event.message))
        }
        _ => None,
    });
    of_node.collect()
}

pub async fn until_event(server: &Server, name: &str, reason: &str) -> String {
    eventually(&format!("event {reason} of node {name}"), || async {
        let events = events_of(server, name).await;
        let found =
            events.iter().find(|(event_reason, ..)| event_reason == reason).map(|(_, _, message)| message.clone());
        found.ok_or_else(|| format!("{events:?}"))
    })
    .await
}

async fn used_pods(cluster: &Cluster, node: &str) -> i64 {
    let storage = minipod_apiserver_storage::Storage::connect(&[cluster.etcd.address()], &Default::default(), 128)
        .expect("the datastore");
    let (item, _) = storage.get(minipod_apiserver_storage::keys::ledger(node)).await.expect("the ledger");
    let ledger: minipod_apiserver_storage::ledger::Ledger =
        prost::Message::decode(item.expect("a ledger").value.as_slice()).expect("decodes");
    ledger.pods()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_watch_of_a_scheduler_skips_reports_until_the_pod_ends() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n1", "4", "4Gi", "10")).await;
    let web = bound_pod(server, "web", "n1").await;
    let mut agent = Agent::connect(server, "n1").await;
    assert_eq!(agent.snapshot().await, ["web"]);

    let mut watches = Vec::new();
    for (skip_routine_changes, expected) in [(false, "Pending Running Failed"), (true, "Pending Failed")] {
        let request = minipod_proto::v1::WatchRequest { skip_routine_changes, ..watch("Pod", 0) };
        watches.push((server.objects().await.watch(request).await.expect("a watch").into_inner(), expected));
    }
    for (phase, sequence) in [("Running", 1), ("Failed", 2)] {
        assert_eq!(agent.report(&web, phase, sequence, false).await, "");
    }

    for (mut events, expected) in watches {
        let mut phases: Vec<String> = Vec::new();
        while phases.last().is_none_or(|last| last != "Failed") {
            let event = tokio::time::timeout(WAIT_TIMEOUT, events.message()).await.expect("an event in time");
            let object = event.expect("the watch goes on").expect("an event").object;
            phases.extend(object.as_ref().and_then(|object| object.as_pod()).map(|pod| pod.status().phase.clone()));
        }
        assert_eq!(phases.join(" "), expected);
    }

    assert_eq!(used_pods(&cluster, "n1").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_carries_the_full_pod_lifecycle() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n1", "4", "4Gi", "10")).await;
    let early = bound_pod(server, "early", "n1").await;
    let mut agent = Agent::connect(server, "n1").await;
    assert_eq!(agent.snapshot().await, ["early"]);

    agent.send_message(agent_message::Message::Heartbeat(Heartbeat { sequence: 7, server_time_ms: 0 })).await;
    let server_message::Message::Heartbeat(answer) = agent.next_message().await else { panic!("no heartbeat") };
    assert!(answer.sequence == 7 && answer.server_time_ms > 0, "{answer:?}");

    let made = bound_pod(server, "late", "n1").await;
    let late = agent.upsert().await;
    assert_eq!(
        (late.node_name(), &late.metadata.clone().unwrap_or_default().uid),
        (Some("n1"), &made.metadata.clone().unwrap_or_default().uid)
    );
    assert_eq!(used_pods(&cluster, "n1").await, 2);

    assert_eq!(agent.report(&late, "Running", 1, false).await, "");
    let stored = stored_pod(server, "late").await.expect("there");
    assert_eq!((stored.status().phase.as_str(), stored.status().pod_ip.as_str()), ("Running", "10.42.0.9"));
    assert!(stored.condition_true("PodScheduled") && stored.condition_true("Ready"));
    assert_eq!(stored.status().qos_class, "Burstable");

    let marked = server.objects().await.delete(delete("Pod", "default", "late")).await.expect("marked").into_inner();
    assert!(!marked.gone);
    let meta = marked.object.expect("the pod").meta().clone();
    assert_eq!((meta.deletion_grace_period_seconds, meta.generation), (Some(30), 2));
    assert_eq!(agent.report(&late, "Failed", 2, false).await, "");
    assert_eq!(used_pods(&cluster, "n1").await, 1, "an ended pod counts nothing");
    assert_eq!(agent.report(&late, "Running", 3, false).await, "");
    assert_eq!(stored_pod(server, "late").await.expect("there").status().phase, "Failed", "an ended pod stays so");
    assert_eq!(agent.report(&late, "Failed", 4, true).await, "");
    assert_eq!(stored_pod(server, "late").await.expect_err("gone"), Grpc::NotFound);
    agent.until_pod_deleted("late").await;
    assert_eq!(used_pods(&cluster, "n1").await, 1, "nothing is given back twice");

    // After a forced deletion, the server informs the agent and refuses later reports about the pod.
    let mut force = delete("Pod", "default", "early");
    force.grace_period_seconds = Some(0);
    assert!(server.objects().await.delete(force).await.expect("deleted").into_inner().gone);
    assert_eq!(used_pods(&cluster, "n1").await, 0);
    agent.until_pod_deleted("early").await;
    let refused = agent.report(&early, "Running", 1, false).await;
    assert!(refused.contains("does not exist"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_comes_before_its_pod() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("new", "4", "4Gi", "50")).await;
    let add_policy = async |name: &str| {
        let text = format!(
            "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: {name}, namespace: default}}, \
             spec: {{podSelector: {{}}, ingress: [{{from: [{{podSelector: {{}}}}]}}]}}}}"
        );
        let policy = minipod_proto::manifest::parse(&text).expect("a policy").remove(0);
        server.objects().await.create(create(policy)).await.expect("created");
    };
    let mut agent = Agent::connect(server, "new").await;
    let mut known = minipod_proto::policies::PolicySet::default();
    for number in 1..=20 {
        let mut pinned = pod(&format!("p{number}"), "1m", "1Mi");
        pinned.spec_mut().node_name = "new".into();
        add_policy(&format!("p{number}")).await;
        create_pod(server, pinned).await;
        loop {
            match agent.any_message().await {
                server_message::Message::NetworkRules(rules) => known.apply(rules.policy_changes.unwrap_or_default()),
                server_message::Message::PodUpsert(_) => break,
                server_message::Message::Snapshot(pods) if !pods.items.is_empty() => break,
                _ => {}
            }
        }
        assert_eq!(known.in_namespace("default").count(), number);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_kubernetes_comes_back_and_follows_a_range_that_another_server_has_changed() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let until_reserved = async |range: &str, api_address: &str| {
        // The change closes all sessions, so the agent connects only when the server has the range.
        eventually("the server has the range", || async {
            let found = register(server, node("n1", "4", "4Gi", "10")).await.api_servers.unwrap_or_default();
            if found.service_address == api_address { Ok(()) } else { Err(found.service_address) }
        })
        .await;
        eventually("the Service kubernetes has the first address", || async {
            let found = server.objects().await.get(get("Service", "default", "kubernetes")).await;
            let found = found.map_err(|status| status.to_string())?.into_inner().to_json();
            if found["spec"]["clusterIP"] == api_address { Ok(()) } else { Err(found.to_string()) }
        })
        .await;

        let mut agent = Agent::connect(server, "n1").await;
        loop {
            if let server_message::Message::NetworkRules(rules) = agent.any_message().await
                && rules.reserved_addresses.is_some_and(|reserved| reserved.service_cidr == range)
            {
                break;
            }
        }
    };
    until_reserved("10.43.0.0/16", "10.43.0.1").await;

    let deletion = crate::support::delete("Service", "default", "kubernetes");
    server.objects().await.delete(deletion).await.expect("the Service is deleted");
    until_reserved("10.43.0.0/16", "10.43.0.1").await;
    let mut changed = config(&cluster.etcd);
    changed.settings.values.services = "10.96.0.0/12".parse().expect("a range");
    let _other = Server::start(changed).await;
    until_reserved("10.96.0.0/12", "10.96.0.1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_sends_only_the_objects_that_its_pods_refer_to() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    for name in ["n1", "n2"] {
        register(server, node(name, "4", "4Gi", "10")).await;
    }

    let map = |name: &str, value: &str| {
        let metadata = ObjectMeta { name: name.into(), namespace: "default".into(), ..ObjectMeta::default() };
        let data = [("k".to_owned(), value.to_owned())].into();
        ConfigMap { metadata: Some(metadata), data, ..ConfigMap::default() }
    };
    for name in ["used", "foreign", "nobodys"] {
        server.objects().await.create(create(map(name, "1"))).await.expect("created");
    }

    for (name, refers, node) in [("p1", "used", "n1"), ("p2", "foreign", "n2"), ("p3", "late", "n1")] {
        let mut pod = pod(name, "100m", "64Mi");
        let config_map_ref = Some(ConfigMapEnvSource { name: refers.into(), optional: None });
        pod.spec_mut().containers[0].env_from = vec![EnvFromSource { config_map_ref, ..EnvFromSource::default() }];
        bound(server, pod, node).await;
    }

    let update = |map: ConfigMap| UpdateRequest { object: Some(map.into()), dry_run: false };
    let describe = |message: server_message::Message| match message {
        server_message::Message::ConfigMap(map) => {
            format!("{}={}", map.metadata.unwrap_or_default().name, map.data["k"])
        }
        server_message::Message::SourceGone(gone) => format!("{} {}/{} gone", gone.kind, gone.namespace, gone.name),
        server_message::Message::PodGone(gone) => format!("pod {} gone", gone.name),
        server_message::Message::PodUpsert(_) => "pod changed".to_owned(),
        other => panic!("{other:?}"),
    };

    let mut agent = Agent::connect(server, "n1").await;
    assert_eq!(describe(agent.next_message().await), "used=1", "before the pod that needs it");
    assert_eq!(agent.snapshot().await, ["p1", "p3"]);

    server.objects().await.update(update(map("foreign", "2"))).await.expect("updated");
    server.objects().await.update(update(map("nobodys", "2"))).await.expect("updated");
    server.objects().await.update(update(map("used", "2"))).await.expect("updated");
    assert_eq!(describe(agent.next_message().await), "used=2", "the others are not this node's");

    server.objects().await.create(create(map("late", "1"))).await.expect("created");
    assert_eq!(describe(agent.next_message().await), "late=1");
    server.objects().await.delete(delete("ConfigMap", "default", "late")).await.expect("deleted");
    assert_eq!(describe(agent.next_message().await), "ConfigMap default/late gone");

    let mut force = delete("Pod", "default", "p1");
    force.grace_period_seconds = Some(0);
    server.objects().await.delete(force).await.expect("deleted");
    assert_eq!(describe(agent.next_message().await), "pod p1 gone");
    assert_eq!(describe(agent.next_message().await), "ConfigMap default/used gone", "nobody here needs it any more");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_session_closes_the_first_and_reports_for_other_nodes_are_refused() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    for name in ["n1", "n2"] {
        let mut node = node(name, "4", "4Gi", "10");
        node.status_mut()
            .addresses
            .push(NodeAddress { r#type: "InternalIP".into(), address: format!("192.0.2.{}", &name[1..]) });
        register(server, node).await;
    }
    let made = bound_pod(server, "p", "n1").await;
    let mut first = Agent::connect(server, "n1").await;
    assert_eq!(first.snapshot().await, ["p"]);
    let mut second = Agent::connect(server, "n1").await;
    assert_eq!(second.snapshot().await, ["p"]);
    let status = loop {
        match first.receive.message().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the first session ended without a reason"),
            Err(status) => break status,
        }
    };
    assert_eq!((status.code(), status.message()), (Grpc::Aborted, "another session of node n1 has begun"));

    let mut other = Agent::connect(server, "n2").await;
    assert!(other.snapshot().await.is_empty());
    let refused = other.report(&made, "Failed", 1, true).await;
    assert!(refused.contains("bound to n1, not to n2"), "{refused}");
    let mut stranger = made.clone();
    stranger.metadata.get_or_insert_default().uid = "another".into();
    let refused = second.report(&stranger, "Failed", 1, true).await;
    assert!(refused.contains("the one reported is gone"), "{refused}");
    assert_eq!(stored_pod(server, "p").await.expect("there").status().phase, "Pending");

    // Each node must get the other nodes' addresses.
    let message = tokio::time::timeout(WAIT_TIMEOUT, async {
        let mut third = Agent::connect(server, "n2").await;
        loop {
            let message = third.receive.message().await.expect("open").expect("a message").message;
            // The server may send a first, empty table before it knows the nodes. Skip that one.
            if let Some(server_message::Message::Routes(routes)) = message
                && !routes.routes.is_empty()
            {
                return routes;
            }
        }
    });
    let routes = message.await.expect("routes in time").routes;
    assert_eq!(routes.len(), 1);
    assert_eq!(
        (routes[0].node.as_str(), routes[0].pod_cidr.as_str(), routes[0].via.as_str()),
        ("n1", "10.42.0.0/24", "192.0.2.1")
    );
    // A server that has just started must not send a table without the existing nodes. Otherwise the agent would remove
    // their routes for a moment.
    for _ in 0..2 {
        let restarted = Server::start(config(&cluster.etcd)).await;
        assert_eq!(Agent::connect(&restarted, "n2").await.routes().await, routes);
        restarted.stop().await;
    }

    let (send, messages) = mpsc::channel(1);
    let hello = AgentHello { node: "nobody".into(), ..AgentHello::default() };
    send.send(AgentMessage { message: Some(agent_message::Message::Hello(hello)) }).await.expect("room");
    let refused = server.nodes().await.session(ReceiverStream::new(messages)).await.expect_err("refused");
    assert_eq!(refused.code(), Grpc::FailedPrecondition, "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_has_the_routes_gets_only_their_changes() {
    let cluster = Cluster::start().await;
    let join = async |name: &str| {
        let mut node = node(name, "4", "4Gi", "10");
        let address = format!("192.0.2.{}", &name[1..]);
        node.status_mut().addresses.push(NodeAddress { r#type: "InternalIP".into(), address });
        register(&cluster.server, node).await;
    };
    let names = |routes: &[Route]| routes.iter().map(|route| route.node.clone()).collect::<Vec<_>>();
    join("n1").await;
    join("n2").await;
    // A server that starts now has both nodes in its first table.
    let second = Server::start(config(&cluster.etcd)).await;
    let mut agent = Agent::connect(&second, "n1").await;
    let all = agent.routes_message().await;
    assert_eq!((names(&all.routes), all.since.as_str()), (vec!["n2".to_owned()], ""));

    join("n3").await;
    let changes = agent.routes_message().await;
    assert_eq!((names(&changes.routes), &changes.since), (vec!["n3".to_owned()], &all.version));
    second.stop().await;

    let third = Server::start(config(&cluster.etcd)).await;
    let same = Agent::with_routes(&third, "n1", &changes.version).await.routes_message().await;
    assert_eq!((same.routes.len(), &same.since, &same.version), (0, &changes.version, &changes.version));
    third.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_node_is_marked_and_recovers() {
    let cluster = Cluster::with(|config| config.node_grace = Duration::from_secs(5)).await;
    let server = &cluster.server;
    register(server, node("n1", "4", "4Gi", "10")).await;
    assert!(stored_node(server, "n1").await.is_ready());
    let made = bound_pod(server, "p", "n1").await;
    let mut agent = Agent::connect(server, "n1").await;
    agent.snapshot().await;
    assert_eq!(agent.report(&made, "Running", 1, false).await, "");
    drop(agent);
    eventually("the node is not ready, nor its pod", || async {
        let node = stored_node(server, "n1").await;
        let pod = stored_pod(server, "p").await.expect("there");
        let unresponsive = !node.is_ready() && !pod.condition_true("Ready");
        if unresponsive { Ok(()) } else { Err(format!("{:?} {:?}", node.status().conditions, pod.status().conditions)) }
    })
    .await;
    let pod = stored_pod(server, "p").await.expect("there");
    assert_eq!((pod.node_name(), pod.status().phase.as_str()), (Some("n1"), "Running"), "nothing is moved");
    let ready_since = |node: &Node| node.condition("Ready").and_then(|ready| ready.last_transition_time);
    let unreachable_since = ready_since(&stored_node(server, "n1").await);
    until_event(server, "n1", "NodeSilent").await;
    let next = create_pod(server, support::pod("q", "100m", "64Mi")).await;
    let meta = next.metadata.clone().unwrap_or_default();
    let item = Item { namespace: meta.namespace, pod: meta.name, uid: meta.uid, revision: 0, node: "n1".into() };
    let request = BindBatchRequest { items: vec![item], mode: 0, scheduler: String::new() };
    let results = server.scheduling().await.bind_batch(request.clone()).await.expect("answered").into_inner().results;
    assert_eq!(results[0].code(), Code::NodeUnschedulable, "{results:?}");

    let mut agent = Agent::connect(server, "n1").await;
    assert_eq!(agent.snapshot().await, ["p"]);
    eventually("the node is ready again", || async {
        let node = stored_node(server, "n1").await;
        if node.is_ready() { Ok(()) } else { Err(format!("{:?}", node.status().conditions)) }
    })
    .await;
    let results = server.scheduling().await.bind_batch(request).await.expect("answered").into_inner().results;
    assert_eq!(results[0].code(), Code::Bound, "{results:?}");
    let back = until_event(server, "n1", "NodeConnected").await;
    assert!(back.contains("connected again"), "{back}");
    // The agent does not know that it was marked unreachable. It still reports that the node has been ready since the
    // agent's start.
    let mut own = node("n1", "4", "4Gi", "10").status().clone();
    own.set_condition("Ready", "True", "AgentReady", "", minipod_proto::v1::Time::from_unix(1, 0));
    own.capacity.insert("example.com/new".into(), "1".into());
    agent.send_message(agent_message::Message::NodeStatus(own)).await;
    eventually("the report is stored", || async {
        let stored = stored_node(server, "n1").await;
        stored.status().capacity.contains_key("example.com/new").then_some(()).ok_or_else(|| format!("{stored:?}"))
    })
    .await;
    let since = ready_since(&stored_node(server, "n1").await);
    assert!(
        since.map(|at| at.seconds) >= unreachable_since.map(|at| at.seconds),
        "{since:?}, silent {unreachable_since:?}"
    );

    server.objects().await.delete(delete("Node", "", "n1")).await.expect("deleted");
    until_event(server, "n1", "NodeDeleted").await;
    loop {
        if let server_message::Message::NodeDeleted(deleted) = agent.next_message().await {
            assert_eq!(deleted.pods_removed_after_seconds, 40);
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_server_writes_nothing_while_its_node_is_idle() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let etcd = Etcd::start();
    let store = minipod_apiserver::serve::StoreBackend::Embedded(dir.path().join("store"));

    // With this grace period, the server's list of connected nodes is due to be written every second.
    let node_grace = Duration::from_secs(3);
    let server = Server::start(minipod_apiserver::serve::Config { store, node_grace, ..config(&etcd) }).await;
    register(&server, node("n1", "4", "4Gi", "10")).await;
    let agent = Agent::connect(&server, "n1").await;
    let revision = || async { server.objects().await.list(list("Node")).await.expect("listed").into_inner().revision };
    eventually("three summaries are left out", || async {
        let before = revision().await;
        for _ in 0..12 {
            agent.send_message(agent_message::Message::Heartbeat(Heartbeat::default())).await;
            tokio::time::sleep(node_grace / 10).await;
        }
        let writes = revision().await - before;
        if writes == 0 { Ok(()) } else { Err(format!("{writes} writes")) }
    })
    .await;
    assert!(stored_node(&server, "n1").await.is_ready());

    drop(agent);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_heartbeats_is_ready_whoever_marks_it_unreachable() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n1", "4", "4Gi", "10")).await;
    let mut agent = Agent::connect(server, "n1").await;
    agent.snapshot().await;

    // Mark the node as unreachable, as another server does when it has not heard from the node in time.
    let mut marked = stored_node(server, "n1").await;
    marked.metadata.get_or_insert_default().resource_version.clear();
    marked.status_mut().set_condition("Ready", "Unknown", "NodeSilent", "", minipod_proto::v1::Time::default());
    let request = UpdateRequest { object: Some(marked.into()), dry_run: false };
    let written = server.objects().await.update_status(request).await.expect("written").into_inner();
    assert!(!Node::try_from(written).expect("a node").is_ready());

    eventually("the node is ready again, in the same session", || async {
        let node = stored_node(server, "n1").await;
        if node.is_ready() { Ok(()) } else { Err(format!("{:?}", node.status().conditions)) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pod_ranges_are_stable_and_distinct_and_events_are_counted() {
    let cluster = Cluster::with(|config| config.settings.values.pods = "10.1.0.0/22".parse().expect("good")).await;
    let server = &cluster.server;
    let joined =
        futures_util::future::join_all((0..4).map(|n| register(server, node(&format!("n{n}"), "1", "1Gi", "10"))))
            .await;
    let mut ranges: Vec<String> = joined.into_iter().map(|answer| answer.pod_cidr).collect();
    ranges.sort();
    assert_eq!(ranges, ["10.1.0.0/24", "10.1.1.0/24", "10.1.2.0/24", "10.1.3.0/24"]);
    let before = stored_node(server, "n2").await;
    let again = register(server, node("n2", "2", "1Gi", "10")).await;
    assert_eq!(again.pod_cidr, before.spec().pod_cidr);
    let after = stored_node(server, "n2").await;
    assert_eq!(after.metadata.clone().unwrap_or_default().uid, before.metadata.clone().unwrap_or_default().uid);
    assert_eq!(after.status().allocatable["cpu"], "2");
    let request = minipod_proto::v1::RegisterRequest { node: Some(node("n4", "1", "1Gi", "10")), ..Default::default() };
    let full = server.nodes().await.register(request).await.expect_err("full");
    assert_eq!(full.code(), Grpc::ResourceExhausted, "{full}");

    let made = bound_pod(server, "p", "n0").await;
    let mut agent = Agent::connect(server, "n0").await;
    agent.snapshot().await;
    let meta = made.metadata.clone().unwrap_or_default();
    for _ in 0..3 {
        let event = EventReport {
            namespace: meta.namespace.clone(),
            pod: meta.name.clone(),
            uid: meta.uid.clone(),
            r#type: "Warning".into(),
            reason: "BackOff".into(),
            message: "restarting".into(),
            field_path: "spec.containers{app}".into(),
        };
        agent.send_message(agent_message::Message::Event(event)).await;
    }
    eventually("one event counted three times", || async {
        let events = server.objects().await.list(list("Event")).await.expect("listed").into_inner().items;
        let found = events.iter().filter_map(|event| match &event.kind {
            Some(object::Kind::Event(event)) if event.reason == "BackOff" => Some(event.count),
            _ => None,
        });
        let counts: Vec<i32> = found.collect();
        if counts == [3] { Ok(()) } else { Err(format!("{counts:?} of {}", events.len())) }
    })
    .await;
}

/// Opens the tunnel that the server has requested from the agent.
async fn answer(server: &Server, id: String) -> (mpsc::Sender<TunnelFrame>, Streaming<TunnelFrame>) {
    let (send, frames) = mpsc::channel(16);
    send.send(TunnelFrame { frame: Some(Frame::Open(id)) }).await.expect("room");
    let inbound =
        server.nodes().await.tunnel(ReceiverStream::new(frames)).await.expect("the tunnel is wanted").into_inner();
    (send, inbound)
}

async fn put(send: &mpsc::Sender<TunnelFrame>, frame: Frame) {
    send.send(TunnelFrame { frame: Some(frame) }).await.expect("the tunnel is open");
}

async fn next_tunnel_request(agent: &mut Agent) -> (String, String, open_stream::Request) {
    loop {
        if let server_message::Message::OpenStream(open) = agent.next_message().await {
            return (open.stream_id, open.pod_uid, open.request.expect("a request"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_exec_and_images_use_tunnels() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n1", "4", "4Gi", "10")).await;
    let made = bound_pod(server, "p", "n1").await;
    let logs = LogsRequest { namespace: "default".into(), pod: "p".into(), ..LogsRequest::default() };
    let mut access = PodAccessClient::new(server.channel().await);
    let absent = access.logs(logs.clone()).await.expect_err("no session");
    assert_eq!(
        (absent.code(), absent.message()),
        (Grpc::Unavailable, "node n1 has no session: its agent is not connected")
    );
    let wrong =
        access.logs(LogsRequest { container: "x".into(), ..logs.clone() }).await.expect_err("no such container");
    assert_eq!(
        (wrong.code(), wrong.message()),
        (Grpc::InvalidArgument, "container: pod default/p has no \"x\"; it has app")
    );

    let mut agent = Agent::connect(server, "n1").await;
    agent.snapshot().await;
    let reading = tokio::spawn(async move { (access.logs(logs).await.expect("logs").into_inner(), access) });
    let (id, uid, request) = next_tunnel_request(&mut agent).await;
    assert_eq!(uid, made.metadata.clone().unwrap_or_default().uid);
    assert!(matches!(request, open_stream::Request::Logs(logs) if logs.container == "app"));
    let (send, _inbound) = answer(server, id).await;
    put(&send, Frame::Data("line 1\n".into())).await;
    let (mut chunks, mut access) = reading.await.expect("the reader goes on");
    assert_eq!(chunks.message().await.expect("open").expect("a chunk").data, "line 1\n");
    put(&send, not_started()).await;
    let ended = chunks.message().await.expect_err("an error");
    assert_eq!((ended.code(), ended.message()), (Grpc::FailedPrecondition, "the container has not started"));
    assert_eq!(ErrorReason::of(&ended), Some(ErrorReason::NotRunning));

    let (input, frames) = mpsc::channel(4);
    let start = ExecStart {
        namespace: "default".into(),
        pod: "p".into(),
        command: vec!["cat".into()],
        stdin: true,
        ..ExecStart::default()
    };
    input.send(ExecFrame { frame: Some(exec_frame::Frame::Start(start)) }).await.expect("room");
    let running =
        tokio::spawn(async move { access.exec(ReceiverStream::new(frames)).await.expect("exec").into_inner() });
    let (id, _, _) = next_tunnel_request(&mut agent).await;
    let (send, mut inbound) = answer(server, id).await;
    let mut output = running.await.expect("the user goes on");
    input.send(ExecFrame { frame: Some(exec_frame::Frame::Stdin("hi".into())) }).await.expect("room");
    let got = inbound.message().await.expect("open").expect("a frame").frame;
    assert_eq!(got, Some(Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::Stdin("hi".into())) })));
    put(&send, Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::Stdout("hi".into())) })).await;
    put(&send, Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::ExitCode(3)) })).await;
    put(&send, Frame::End(TunnelEnd::default())).await;
    let mut frames = Vec::new();
    while let Some(frame) = output.message().await.expect("open") {
        frames.push(frame.frame.expect("a frame"));
    }
    assert_eq!(frames, [exec_frame::Frame::Stdout("hi".into()), exec_frame::Frame::ExitCode(3)]);

    load_an_image(server, &mut agent).await;
    break_a_load_off(server, &mut agent).await;
    let mut unknown = server.nodes().await;
    let (send, frames) = mpsc::channel(1);
    send.send(TunnelFrame { frame: Some(Frame::Open("no such id".into())) }).await.expect("room");
    assert_eq!(
        unknown.tunnel(ReceiverStream::new(frames)).await.expect_err("refused").code(),
        Grpc::FailedPrecondition
    );
}

/// Aborts the upload of an image. The agent must be able to tell this from the end of a complete image.
async fn break_a_load_off(server: &Server, agent: &mut Agent) {
    let mut images = ImagesClient::new(server.channel().await);
    let (upload, pieces) = mpsc::channel(4);
    let loading = tokio::spawn(async move { images.load(ReceiverStream::new(pieces)).await });
    let message = |message| ImageLoadRequest { message: Some(message) };
    upload.send(message(image_load_request::Message::Start(ImageLoadStart::default()))).await.expect("room");
    upload.send(message(image_load_request::Message::Data("half".into()))).await.expect("room");

    let (id, _, _) = next_tunnel_request(agent).await;
    let (_send, mut inbound) = answer(server, id).await;
    drop(upload);
    while let Ok(Some(frame)) = inbound.message().await {
        assert!(matches!(frame.frame, Some(Frame::Data(_))), "{frame:?}");
    }

    let summary = loading.await.expect("the user goes on").expect("answered").into_inner();
    assert_eq!(summary.nodes[0].error, "the upload broke off");
}

async fn load_an_image(server: &Server, agent: &mut Agent) {
    let mut images = ImagesClient::new(server.channel().await);
    let (upload, pieces) = mpsc::channel(4);
    let loading =
        tokio::spawn(async move { images.load(ReceiverStream::new(pieces)).await.expect("answered").into_inner() });
    let message = |message| ImageLoadRequest { message: Some(message) };
    upload.send(message(image_load_request::Message::Start(ImageLoadStart::default()))).await.expect("room");
    upload.send(message(image_load_request::Message::Data("half".into()))).await.expect("room");

    let (id, _, request) = next_tunnel_request(agent).await;
    assert!(matches!(request, open_stream::Request::ImageLoad(_)));
    let (send, mut inbound) = answer(server, id).await;
    upload.send(message(image_load_request::Message::Data("rest".into()))).await.expect("room");
    upload.send(message(image_load_request::Message::Complete(true))).await.expect("room");
    drop(upload);

    let mut file = Vec::new();
    loop {
        match inbound.message().await.expect("open").expect("a frame").frame.expect("a frame") {
            Frame::Data(data) => file.extend(data),
            Frame::End(end) => break assert_eq!(end.code, 0),
            other => panic!("{other:?}"),
        }
    }

    assert_eq!(file, b"halfrest");
    let image = ImageInfo {
        names: vec!["i:1".into()],
        digest: "sha256:0".into(),
        size_bytes: 8,
        layers: 1,
        ..Default::default()
    };
    put(&send, Frame::ImageLoaded(ImageLoadResponse { images: vec![image.clone()] })).await;
    let summary = loading.await.expect("the user goes on");
    assert_eq!((summary.nodes.len(), summary.nodes[0].error.as_str(), &summary.nodes[0].images), (1, "", &vec![image]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_on_another_server_is_recognized_and_reachable() {
    let grace = Duration::from_secs(6);
    let cluster = Cluster::with(|config| config.node_grace = grace).await;
    let first = &cluster.server;
    let mut other = config(&cluster.etcd);
    other.node_grace = grace;
    let second = Server::start(other).await;
    register(first, node("n1", "4", "4Gi", "10")).await;
    bound_pod(first, "p", "n1").await;
    let mut agent = Agent::connect(&second, "n1").await;
    assert_eq!(agent.snapshot().await, ["p"]);
    let begun = std::time::Instant::now();
    let mut sequence = 0;
    while begun.elapsed() < grace * 3 / 2 {
        sequence += 1;
        agent.send_message(agent_message::Message::Heartbeat(Heartbeat { sequence, server_time_ms: 0 })).await;
        agent.next_message().await;
        assert!(
            stored_node(first, "n1").await.is_ready(),
            "marked after {:?}, but it speaks to the other server",
            begun.elapsed()
        );
        tokio::time::sleep(grace / 10).await;
    }

    // A user requests the log from the first server, and the agent responds through the second one.
    let logs = LogsRequest { namespace: "default".into(), pod: "p".into(), ..LogsRequest::default() };
    let mut access = PodAccessClient::new(first.channel().await);
    let asking = logs.clone();
    let reading = tokio::spawn(async move { (access.logs(asking).await.expect("logs").into_inner(), access) });
    let (id, _, _) = next_tunnel_request(&mut agent).await;
    let (send, mut inbound) = answer(&second, id).await;
    put(&send, Frame::Data("line 1\n".into())).await;
    let (mut chunks, access) = reading.await.expect("the reader goes on");
    assert_eq!(chunks.message().await.expect("open").expect("a chunk").data, "line 1\n");
    put(&send, not_started()).await;
    let ended = chunks.message().await.expect_err("an error");
    assert_eq!((ended.code(), ended.message()), (Grpc::FailedPrecondition, "the container has not started"));
    assert_eq!(ErrorReason::of(&ended), Some(ErrorReason::NotRunning));
    assert_eq!(inbound.message().await.expect("ended in order"), None);

    exec_is_relayed(&access, &second, &mut agent).await;
    relays_are_for_servers_alone(&second).await;

    // The agent opens a new session at the first server. The server must ignore later reports from the old session.
    let made = stored_pod(first, "p").await.expect("it is there");
    let mut moved = Agent::connect(first, "n1").await;
    assert_eq!(moved.snapshot().await, ["p"]);
    let meta = made.metadata.clone().unwrap_or_default();
    let report = |phase: &str, sequence| {
        agent_message::Message::PodStatus(PodStatusReport {
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
            uid: meta.uid.clone(),
            status: Some(PodStatus { phase: phase.into(), ..PodStatus::default() }),
            sequence,
            finished: false,
        })
    };
    moved.send_message(report("Running", 1)).await;
    eventually("what is said in the new session is written", || async {
        let phase = stored_pod(first, "p").await.expect("it is there").status().phase.clone();
        if phase == "Running" { Ok(()) } else { Err(phase) }
    })
    .await;
    agent.send_message(report("Failed", 2)).await;
    let end = agent.end().await;
    assert!(end.contains("another session of node n1 has begun"), "{end}");
    assert_eq!(stored_pod(first, "p").await.expect("it is there").status().phase, "Running");

    // Now the second server forwards requests to the first. When the agent disconnects there, the second server must
    // report that the node has no session.
    let mut access = PodAccessClient::new(second.channel().await);
    let asking = logs.clone();
    let reading = tokio::spawn(async move { (access.logs(asking).await.expect("logs").into_inner(), access) });
    let (id, _, _) = next_tunnel_request(&mut moved).await;
    let (send, _inbound) = answer(first, id).await;
    put(&send, Frame::Data("line 2\n".into())).await;
    let (mut chunks, access) = reading.await.expect("the reader goes on");
    assert_eq!(chunks.message().await.expect("open").expect("a chunk").data, "line 2\n");
    drop(moved);
    // Until the first server notices the disconnect, it still forwards requests to the old session.
    eventually("nobody has the session", || {
        let mut access = access.clone();
        let logs = logs.clone();
        async move {
            let refused = access.logs(logs).await.expect_err("nobody has the session");
            assert_eq!(refused.code(), Grpc::Unavailable);
            let text = refused.message();
            if text.starts_with("node n1 has no session: its agent is not connected") {
                Ok(())
            } else {
                Err(text.to_owned())
            }
        }
    })
    .await;
}

/// Checks that the data of a relayed `exec` flows in both directions, and that the agent sees the user disconnect.
async fn exec_is_relayed(
    access: &PodAccessClient<tonic::transport::Channel>,
    session_server: &Server,
    agent: &mut Agent,
) {
    let (input, frames) = mpsc::channel(4);
    let start = ExecStart {
        namespace: "default".into(),
        pod: "p".into(),
        command: vec!["cat".into()],
        stdin: true,
        ..ExecStart::default()
    };
    input.send(ExecFrame { frame: Some(exec_frame::Frame::Start(start)) }).await.expect("room");

    let mut user = access.clone();
    let running = tokio::spawn(async move { user.exec(ReceiverStream::new(frames)).await.expect("exec").into_inner() });
    let (id, _, _) = next_tunnel_request(agent).await;
    let (send, mut inbound) = answer(session_server, id).await;
    let mut output = running.await.expect("the user goes on");

    input.send(ExecFrame { frame: Some(exec_frame::Frame::Stdin("hi".into())) }).await.expect("room");
    let got = inbound.message().await.expect("open").expect("a frame").frame;
    assert_eq!(got, Some(Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::Stdin("hi".into())) })));
    put(&send, Frame::Exec(ExecFrame { frame: Some(exec_frame::Frame::Stdout("hi".into())) })).await;
    let got = output.message().await.expect("open").expect("a frame").frame;
    assert_eq!(got, Some(exec_frame::Frame::Stdout("hi".into())));

    drop((output, input));
    let left = async { while let Ok(Some(_)) = inbound.message().await {} };
    tokio::time::timeout(WAIT_TIMEOUT, left).await.expect("the agent sees that the user is gone");
}

/// Checks that the server refuses a relayed request that is not addressed to this server, or that lacks its start
/// frame.
async fn relays_are_for_servers_alone(server: &Server) {
    let mut relays = RelaysClient::new(server.channel().await);
    let mut ask = async |frame| {
        let frames = tokio_stream::once(RelayFrame { frame: Some(frame) });
        relays.relay(frames).await.expect_err("refused").code()
    };

    let open =
        || OpenStream { request: Some(open_stream::Request::Logs(LogsRequest::default())), ..Default::default() };
    let start = RelayStart { node: "n1".into(), open: Some(open()), ..RelayStart::default() };
    assert_eq!(ask(relay_frame::Frame::Start(start)).await, Grpc::NotFound, "another server is meant");
    assert_eq!(ask(relay_frame::Frame::Tunnel(TunnelFrame::default())).await, Grpc::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_status_report_does_not_revert_the_writes_of_others() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n1", "4", "4Gi", "10")).await;
    let pod = bound_pod(server, "gated", "n1").await;
    let mut agent = Agent::connect(server, "n1").await;
    agent.snapshot().await;

    let gate = "example.com/up";
    let mut open = stored_pod(server, "gated").await.expect("there");
    open.metadata.get_or_insert_default().resource_version.clear();
    open.status_mut().set_condition(gate, "True", "", "", minipod_proto::v1::Time::default());
    let request = UpdateRequest { object: Some(open.into()), dry_run: false };
    server.objects().await.update_status(request).await.expect("written");

    // The agent sends this report before it has seen the new condition.
    assert_eq!(agent.report(&pod, "Running", 1, false).await, "");
    let stored = stored_pod(server, "gated").await.expect("there");
    for kind in ["Ready", gate, "PodScheduled"] {
        assert!(stored.condition_true(kind), "{kind}: {:?}", stored.status().conditions);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_has_forgotten_its_nodes_gives_them_their_ranges_again() {
    let cluster = Cluster::with(|config| config.settings.values.pods = "10.1.0.0/22".parse().expect("good")).await;
    let server = &cluster.server;
    let had = |name: &str, range: &str| minipod_proto::v1::RegisterRequest {
        node: Some(node(name, "1", "1Gi", "10")),
        pod_cidr: range.to_owned(),
        ..Default::default()
    };

    for (request, range) in [
        (had("second", "10.1.1.0/24"), "10.1.1.0/24"),
        // A new node gets a free range, but not one that an existing node has kept.
        (had("new", ""), "10.1.0.0/24"),
        (had("first", "10.1.0.0/24"), "10.1.2.0/24"),
        (had("stranger", "10.9.9.0/24"), "10.1.3.0/24"),
        (had("second", "10.1.3.0/24"), "10.1.1.0/24"),
    ] {
        let who = format!("{request:?}");
        let answer = server.nodes().await.register(request).await.expect("registered").into_inner();
        assert_eq!((answer.pod_cidr.as_str(), answer.cluster_cidr.as_str()), (range, "10.1.0.0/22"), "{who}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_machines_of_one_name_do_not_take_the_node_from_each_other() {
    // An agent counts as disconnected after two thirds of this time without a heartbeat.
    let cluster = Cluster::with(|config| config.node_grace = Duration::from_secs(9)).await;
    let mut nodes = cluster.server.nodes().await;
    let machine = |id: &str| {
        let mut node = node("n1", "1", "1Gi", "10");
        node.status_mut().node_info = Some(NodeSystemInfo { machine_id: id.into(), ..NodeSystemInfo::default() });
        minipod_proto::v1::RegisterRequest { node: Some(node), ..Default::default() }
    };
    for _ in 0..2 {
        nodes.register(machine("a")).await.expect("registered, also when its agent starts again");
    }

    let refused = nodes.register(machine("b")).await.expect_err("a is there");
    assert_eq!(refused.code(), Grpc::FailedPrecondition, "{refused}");
    eventually("b takes the place of a, which is gone", || {
        let mut nodes = nodes.clone();
        async move { nodes.register(machine("b")).await.map(drop).map_err(|refused| refused.to_string()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_a_machine_do_not_take_the_node_from_each_other() {
    use minipod_proto::error_reason::ErrorReason;

    let cluster = Cluster::with(|config| config.node_grace = Duration::from_secs(600)).await;
    let server = &cluster.server;
    let agent = |id: &str, former: &[&str], address: &str| {
        let mut node = node("n1", "1", "1Gi", "10");
        let status = node.status_mut();
        status.node_info = Some(NodeSystemInfo { machine_id: "same".into(), ..NodeSystemInfo::default() });
        status.addresses.push(NodeAddress { r#type: "InternalIP".into(), address: address.into() });
        minipod_proto::v1::RegisterRequest {
            node: Some(node),
            agent_id: id.into(),
            former_agents: former.iter().map(|&id| id.to_owned()).collect(),
            ..Default::default()
        }
    };
    let mut nodes = server.nodes().await;
    nodes.register(agent("a1", &["old"], "192.0.2.1")).await.expect("the first one has the node");
    let refused = nodes.register(agent("b1", &["old"], "192.0.2.2")).await.expect_err("a copy");
    assert_eq!(refused.code(), Grpc::FailedPrecondition, "{refused}");
    let event_message = until_event(server, "n1", "NameTaken").await;
    for text in [refused.message(), &event_message] {
        assert!(text.contains("192.0.2.1") && text.contains("192.0.2.2") && text.contains("--name"), "{text}");
    }
    assert_eq!(ErrorReason::of(&refused), None, "the first one may be gone");
    nodes.register(agent("a2", &["a1", "old"], "192.0.2.1")).await.expect("the first one starts again");

    // A machine that is cloned from the disk of a running one knows the ids of the connected agent. The server must
    // still refuse the clone.
    let mut session = Agent::connect(server, "n1").await;
    session.snapshot().await;
    nodes.register(agent("b2", &["a2", "a1"], "192.0.2.2")).await.expect_err("the first one is connected");
    drop(session);
    eventually("an agent that has ended may start again", || {
        let mut nodes = nodes.clone();
        let request = agent("a3", &["a2", "a1"], "192.0.2.1");
        async move { nodes.register(request).await.map(drop).map_err(|refused| refused.to_string()) }
    })
    .await;

    // Other hardware at another address is certainly a copy. The node reports it, also after its agent's restart.
    let mut session = Agent::connect(server, "n1").await;
    session.snapshot().await;
    let mut clone = agent("c1", &["a3"], "192.0.2.3");
    let info = NodeSystemInfo { machine_id: "other".into(), ..NodeSystemInfo::default() };
    clone.node.as_mut().expect("a node").status_mut().node_info = Some(info);
    let refused = nodes.register(clone).await.expect_err("a copy");
    assert_eq!(ErrorReason::of(&refused), Some(ErrorReason::DuplicateNode));
    drop(session);
    eventually("the node to report its copy", || {
        let mut nodes = nodes.clone();
        let request = agent("a4", &["a3"], "192.0.2.1");
        async move {
            let response = nodes.register(request).await.map_err(|refused| refused.to_string())?;
            let stored = response.into_inner().node.expect("a node");
            match stored.status().duplicate_machine.as_deref() {
                Some(copy) if copy.address == "192.0.2.3" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        }
    })
    .await;

    // A known copy does not get the node while its agent is away, although it would pass for a restart.
    let refused = nodes.register(agent("c2", &["a4"], "192.0.2.3")).await.expect_err("a known copy");
    assert_eq!(ErrorReason::of(&refused), Some(ErrorReason::DuplicateNode));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_pods_of_another_cluster_is_told_so() {
    let mut cluster = Cluster::start().await;
    let second = Server::start(config(&cluster.etcd)).await;
    let first = register(&cluster.server, node("n1", "1", "1Gi", "10")).await;
    assert!(!first.cluster_id.is_empty());
    assert_eq!(register(&second, node("n2", "1", "1Gi", "10")).await.cluster_id, first.cluster_id);
    second.stop().await;

    let uid = first.node.expect("a node").metadata.unwrap_or_default().uid;
    let from = |name: &str, cluster: &str, uid: &str| minipod_proto::v1::RegisterRequest {
        node: Some(node(name, "1", "1Gi", "10")),
        cluster_id: cluster.into(),
        node_uid: uid.into(),
        ..Default::default()
    };
    let mut nodes = cluster.server.nodes().await;
    for (request, is_other) in [
        (from("n1", &first.cluster_id, &uid), false),
        (from("n1", "another", &uid), false),
        (from("n1", "another", "another"), true),
        (from("n3", "another", "another"), true),
    ] {
        let who = format!("{request:?}");
        let answer = nodes.register(request).await.expect("registered").into_inner();
        assert_eq!(answer.is_of_other_cluster, is_other, "{who}");
        let node = answer.node.expect("a node");
        let reason = node.condition("Ready").map_or("", |ready| ready.reason.as_str());
        assert_eq!((node.is_ready(), reason == "OtherCluster"), (!is_other, is_other), "{who}");
    }

    // The datastore loses its data while the server runs.
    let data = cluster.etcd.lose_data();
    cluster.etcd.run();
    let refused = eventually("the empty store is refused", || {
        let mut nodes = nodes.clone();
        let request = from("n1", &first.cluster_id, &uid);
        async move {
            match nodes.register(request).await {
                Err(refused) if refused.message().contains("bring the former datastore back") => Ok(refused),
                other => Err(format!("{other:?}")),
            }
        }
    })
    .await;
    assert_eq!(refused.code(), Grpc::Unavailable);
    cluster.etcd.use_data(data);
    cluster.etcd.run();
    eventually("the right store is used again", || {
        let mut nodes = nodes.clone();
        let request = from("n1", &first.cluster_id, &uid);
        async move { nodes.register(request).await.map(drop).map_err(|refused| refused.to_string()) }
    })
    .await;
}

/// The last frame of an agent whose container has not started.
fn not_started() -> Frame {
    let status = ErrorReason::NotRunning.attach(tonic::Status::failed_precondition("the container has not started"));
    let details = status.details().to_vec().into();

    Frame::End(TunnelEnd { code: status.code() as i32, message: status.message().to_owned(), details })
}
