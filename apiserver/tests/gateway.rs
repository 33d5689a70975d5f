//! Tests of the routing table for the gateway (the built-in ingress proxy), with a real datastore and simulated node
//! agents. No gateway runs. A *site* is a host name with its routes, and a route's *guards* are its access rules.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use minipod_proto::{
    manifest,
    v1::{
        AgentHello, AgentMessage, Node, NodeAddress, NodeGateway, PatchRequest, agent_message::Message, server_message,
    },
};
use minipod_routing::{
    HOSTS, NAMESPACE, SETTINGS,
    route::Action,
    table::{Row, Site},
};
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::support::{
    Cluster, Server, config, create, create_pod, delete, eventually, get, list, node, pod, register, until_deleted,
};

/// The table that an agent has received.
#[derive(Debug, Clone, Default)]
struct Table {
    rows: BTreeMap<String, Row>,
    /// For port 80 and port 443.
    has_ports: (bool, bool),
    /// The number of sites in the first message on the agent's stream (session); `None` until it arrives.
    first_sites: Option<usize>,
}

impl Table {
    fn site(&self, host: &str) -> Option<&Site> {
        if let Row::Site(site) = self.rows.get(&format!("site/{host}"))? { Some(site) } else { None }
    }

    /// The Ingresses of a site's routes.
    fn sources(&self, host: &str) -> Vec<&str> {
        self.site(host).iter().flat_map(|site| &site.routes).map(|route| route.source.as_str()).collect()
    }

    fn endpoints(&self, backend: &str) -> Option<Vec<String>> {
        let Row::Backend(backend) = self.rows.get(&format!("backend/{backend}"))? else { return None };
        Some(backend.endpoints.iter().map(ToString::to_string).collect())
    }
}

struct Agent {
    node: Node,
    send: mpsc::Sender<AgentMessage>,
    table: Arc<Mutex<Table>>,
}

impl Agent {
    async fn connect(server: &Server, name: &str, address: &str) -> Agent {
        let mut node = node(name, "4", "4Gi", "50");
        node.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: address.into() }];
        register(server, node.clone()).await;
        let (send, messages) = mpsc::channel(16);
        let hello = AgentHello { node: name.into(), ..AgentHello::default() };
        send.send(AgentMessage { message: Some(Message::Hello(hello)) }).await.expect("room");

        let session = server.nodes().await.session(ReceiverStream::new(messages)).await;
        let mut session = session.expect("the session begins").into_inner();
        let table = Arc::new(Mutex::new(Table::default()));
        let shared = Arc::clone(&table);
        tokio::spawn(async move {
            while let Ok(Some(message)) = session.message().await {
                let Some(server_message::Message::Gateway(changes)) = message.message else { continue };
                let mut table = shared.lock().expect("no panic");
                table.rows.retain(|key, _| !changes.is_complete && !changes.removed_rows.contains(key));
                table
                    .rows
                    .extend(changes.rows.iter().map(|(key, row)| (key.clone(), Row::from_json(row).expect("a row"))));
                table.has_ports = (changes.has_http, changes.has_https);
                table.first_sites.get_or_insert(changes.rows.keys().filter(|key| key.starts_with("site/")).count());
            }
        });
        Agent { node, send, table }
    }

    async fn report_ports(&self, ports: &[i32]) {
        let mut status = self.node.status().clone();
        status.gateway = Some(NodeGateway { ports: ports.into(), ..NodeGateway::default() }.into());
        self.send.send(AgentMessage { message: Some(Message::NodeStatus(status)) }).await.expect("a session");
    }

    async fn until(&self, what: &str, condition: impl Fn(&Table) -> bool) -> Table {
        eventually(what, || async {
            let table = self.table.lock().expect("no panic").clone();
            if table.first_sites.is_some() && condition(&table) { Ok(table) } else { Err(format!("{table:?}")) }
        })
        .await
    }
}

/// Creates an object. Returns the warnings of the response.
pub async fn add(server: &Server, object: Json) -> String {
    let object = manifest::parse(&object.to_string()).expect("a manifest").remove(0);
    let response = server.objects().await.create(create(object)).await.expect("the object is created");
    format!("{:?}", response.metadata().get_all(minipod_identity::WARNING).iter().collect::<Vec<_>>())
}

pub async fn patch(server: &Server, kind: &str, key: &str, change: Json) {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    let request = PatchRequest {
        kind: kind.into(),
        namespace: namespace.into(),
        name: name.into(),
        merge_patch: change.to_string().into(),
        status: change.get("status").is_some(),
    };
    server.objects().await.patch(request).await.expect("the object is patched");
}

pub async fn remove(server: &Server, kind: &str, key: &str) {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    server.objects().await.delete(delete(kind, namespace, name)).await.expect("the object is deleted");
    until_deleted(server, kind, namespace, name).await;
}

/// Waits until the field at a JSON pointer has a value.
async fn until_field(server: &Server, kind: &str, key: &str, pointer: &str, want: Json) {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    eventually(&format!("{pointer} of {kind} {key} is {want}"), || async {
        let found = server.objects().await.get(get(kind, namespace, name)).await.map_err(|it| it.to_string())?;
        let found = found.into_inner().to_json();
        if *found.pointer(pointer).unwrap_or(&Json::Null) == want { Ok(()) } else { Err(found.to_string()) }
    })
    .await;
}

/// Waits for an event about an object. Returns its count.
async fn until_event(server: &Server, name: &str, reason: &str) -> Json {
    eventually(&format!("{name} has the event {reason}"), || async {
        let events = server.objects().await.list(list("Event")).await.expect("a list").into_inner().items;
        let events: Vec<Json> = events.iter().map(|event| event.to_json()).collect();
        let found = events.iter().find(|it| it["involvedObject"]["name"] == name && it["reason"] == reason);
        found.map(|event| event["count"].clone()).ok_or_else(|| format!("{events:?}"))
    })
    .await
}

pub fn object(api_version: &str, kind: &str, key: &str) -> Json {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"namespace": namespace, "name": name}})
}

pub fn with(mut object: Json, field: &str, value: Json) -> Json {
    object[field] = value;
    object
}

/// An Ingress that routes a host to port 80 of the Service `web`.
pub fn ingress(key: &str, host: &str) -> Json {
    let path =
        json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}});
    let spec = json!({"ingressClassName": "minipod", "rules": [{"host": host, "http": {"paths": [path]}}]});
    with(object("networking.k8s.io/v1", "Ingress", key), "spec", spec)
}

fn service(key: &str, spec: Json) -> Json {
    with(object("v1", "Service", key), "spec", spec)
}

/// A cluster with the namespaces `a` and `b`, and its node `n1`.
async fn start() -> (Cluster, Agent) {
    let cluster = Cluster::start().await;
    until_field(&cluster.server, "IngressClass", "minipod", "/spec/controller", json!(minipod_routing::CONTROLLER))
        .await;
    for name in ["a", "b"] {
        add(&cluster.server, object("v1", "Namespace", name)).await;
    }
    let agent = Agent::connect(&cluster.server, "n1", "192.0.2.1").await;
    (cluster, agent)
}

async fn add_ready_pod(server: &Server, namespace: &str, address: &str) {
    let mut web = pod("web", "1m", "1Mi");
    let meta = web.metadata.get_or_insert_default();
    meta.namespace = namespace.into();
    meta.labels.insert("app".into(), "web".into());
    create_pod(server, web).await;
    let status = json!({"phase": "Running", "podIP": address, "conditions": [{"type": "Ready", "status": "True"}]});
    patch(server, "Pod", &format!("{namespace}/web"), json!({"status": status})).await;
}

const ADDRESSES: &str = "/status/loadBalancer/ingress";

#[tokio::test(flavor = "multi_thread")]
async fn the_table_and_the_status_follow_an_ingress_from_its_start_to_its_end() {
    let (cluster, agent) = start().await;
    let server = &cluster.server;
    agent
        .until("a cluster without routes has no rows", |it| it.rows.is_empty() && it.has_ports == (false, false))
        .await;
    assert!(server.objects().await.get(get("ConfigMap", NAMESPACE, HOSTS)).await.is_err());

    let mut shop = ingress("a/shop", "shop.example");
    shop["metadata"]["annotations"] = json!({"nginx.ingress.kubernetes.io/proxy-buffering": "on"});
    assert!(add(server, shop).await.contains("proxy-buffering"));
    agent
        .until("the site has come", |it| it.sources("shop.example") == ["a/shop"] && it.has_ports == (true, true))
        .await;
    add(server, service("a/web", json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]})))
        .await;
    add_ready_pod(server, "a", "10.42.0.5").await;
    agent.until("the pod has come", |it| it.endpoints("a/web:80").is_some_and(|it| it == ["10.42.0.5:8080"])).await;
    agent.report_ports(&[80, 443]).await;
    until_field(server, "Ingress", "a/shop", ADDRESSES, json!([{"ip": "192.0.2.1"}])).await;

    // Events are written in order, so a duplicate of the first one would come before the second one.
    patch(server, "Ingress", "a/shop", json!({"spec": {"tls": [{"secretName": "later"}]}})).await;
    until_event(server, "shop", "CertificateMissing").await;
    assert_eq!(until_event(server, "shop", "NeedlessAnnotation").await, 1);

    patch(server, "Ingress", "a/shop", json!({"spec": {"ingressClassName": "other"}})).await;
    agent.until("the last route has gone", |it| it.rows.is_empty() && it.has_ports == (false, false)).await;
    until_field(server, "Ingress", "a/shop", ADDRESSES, Json::Null).await;
    let theirs = json!([{"ip": "192.0.2.1"}]);
    patch(server, "Ingress", "a/shop", json!({"status": {"loadBalancer": {"ingress": theirs}}})).await;
    add(server, ingress("a/next", "next.example")).await;
    until_field(server, "Ingress", "a/next", ADDRESSES, theirs.clone()).await;
    let stored = server.objects().await.get(get("Ingress", "a", "shop")).await.expect("the Ingress").into_inner();
    assert_eq!(stored.to_json().pointer(ADDRESSES), Some(&theirs), "the list of another controller stays");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_cannot_take_the_host_the_certificate_or_the_pods_of_another() {
    let (cluster, agent) = start().await;
    let server = &cluster.server;
    let pair = rcgen::generate_simple_self_signed(["shop.example".to_owned()]).expect("a certificate");
    let data = json!({"tls.crt": pair.cert.pem(), "tls.key": pair.signing_key.serialize_pem()});
    let with_tls = |mut ingress: Json| {
        ingress["spec"]["tls"] = json!([{"secretName": "tls"}]);
        ingress
    };
    add(server, with_tls(ingress("a/shop", "shop.example"))).await;
    add_ready_pod(server, "a", "10.42.0.5").await;
    agent.until("the site has come", |it| it.site("shop.example").is_some()).await;
    add(server, with(object("v1", "Secret", "a/tls"), "stringData", data)).await;
    let has_secret =
        |table: &Table, host| table.site(host).is_some_and(|it| it.certificate.as_deref() == Some("a/tls"));
    agent.until("the site has its certificate", |it| has_secret(it, "shop.example")).await;

    add(server, ingress("b/copy", "shop.example")).await;
    add(server, with_tls(ingress("b/own", "b.example"))).await;
    add(server, service("b/web", json!({"ports": [{"port": 80}]}))).await;
    let mut slice = object("discovery.k8s.io/v1", "EndpointSlice", "b/web");
    slice["metadata"]["labels"] = json!({"kubernetes.io/service-name": "web"});
    slice["addressType"] = "IPv4".into();
    slice["ports"] = json!([{"port": 80}]);
    slice["endpoints"] = json!([
        {"addresses": ["10.42.0.5"], "targetRef": {"kind": "Pod", "namespace": "a", "name": "web"}},
        {"addresses": ["10.42.0.5"]},
        {"addresses": ["10.42.0.6"]},
    ]);
    add(server, slice).await;
    until_event(server, "own", "EndpointRefused").await;
    add_ready_pod(server, "b", "10.42.0.6").await;
    let table =
        agent.until("the own pod has come", |it| it.endpoints("b/web:80").is_some_and(|it| !it.is_empty())).await;
    assert_eq!(table.endpoints("b/web:80").expect("a row"), ["10.42.0.6:80"]);
    assert_eq!(table.sources("shop.example"), ["a/shop"]);
    assert!(!has_secret(&table, "b.example"));
    until_event(server, "copy", "HostTaken").await;
    patch(server, "Pod", "b/web", json!({"status": {"phase": "Failed"}})).await;
    agent.until("the ended pod has gone", |it| it.endpoints("b/web:80") == Some(Vec::new())).await;

    remove(server, "Ingress", "a/shop").await;
    agent
        .until("the host is kept", |it| it.site("shop.example").is_none() && !it.rows.contains_key("certificate/a/tls"))
        .await;
    patch(server, "ConfigMap", &format!("{NAMESPACE}/{HOSTS}"), json!({"data": {"shop.example": "b"}})).await;
    agent.until("the administrator has given the host", |it| it.sources("shop.example") == ["b/copy"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_route_serves_only_while_its_secret_exists() {
    let (cluster, agent) = start().await;
    let server = &cluster.server;
    let mut admin = ingress("a/admin", "h");
    admin["metadata"]["annotations"] =
        json!({"nginx.ingress.kubernetes.io/auth-type": "basic", "nginx.ingress.kubernetes.io/auth-secret": "users"});
    add(server, admin).await;

    let is_refused = |table: &Table| table.site("h").is_some_and(|site| site.routes[0].action == Action::Refuse);
    agent.until("the route is refused", is_refused).await;
    let file = json!({"auth": "ann:$apr1$saltsalt$0123456789abcdefghijkl"});
    add(server, with(object("v1", "Secret", "a/users"), "stringData", file)).await;
    agent
        .until("the route has its guard", |it| it.site("h").is_some_and(|it| it.routes[0].guards.basic.is_some()))
        .await;
    remove(server, "Secret", "a/users").await;
    agent.until("the route is refused again", is_refused).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_load_balancer_keeps_its_port_and_a_younger_one_gets_none() {
    let (cluster, agent) = start().await;
    let server = &cluster.server;
    add(server, service("b/old", json!({"type": "LoadBalancer", "ports": [{"port": 80}]}))).await;
    add(server, ingress("a/shop", "shop.example")).await;
    agent.until("the gateway has only port 443", |it| it.has_ports == (false, true)).await;
    until_field(server, "Ingress", "a/shop", &format!("{ADDRESSES}/0/ports/0/error"), json!("minipod.dev/PortTaken"))
        .await;
    until_event(server, "shop", "PortTaken").await;

    add(server, service("b/young", json!({"type": "LoadBalancer", "ports": [{"port": 443}]}))).await;
    add(server, service("b/at-node", json!({"externalIPs": ["192.0.2.1"], "ports": [{"port": 80}]}))).await;
    remove(server, "Service", "b/old").await;
    add(server, ingress("a/second", "second.example")).await;
    assert_eq!(
        agent.until("the site has come", |it| it.site("second.example").is_some()).await.has_ports,
        (false, true)
    );
    remove(server, "Service", "b/at-node").await;
    agent.until("the gateway has both ports", |it| it.has_ports == (true, true)).await;

    let other = Server::start(config(&cluster.etcd)).await;
    let table = Agent::connect(&other, "n2", "192.0.2.2").await.until("the first table has come", |_| true).await;
    assert_eq!((table.first_sites, table.has_ports), (Some(2), (true, true)), "a server that starts knows as much");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_nodes_with_the_label_get_rows() {
    const LABEL: &str = "node-restriction.kubernetes.io/gateway";
    let (cluster, first) = start().await;
    let server = &cluster.server;
    let second = Agent::connect(server, "n2", "192.0.2.2").await;
    add(server, ingress("a/shop", "shop.example")).await;
    for agent in [&first, &second] {
        agent.until("each node has the site", |it| it.site("shop.example").is_some()).await;
        agent.report_ports(&[80, 443]).await;
    }
    until_field(server, "Ingress", "a/shop", ADDRESSES, json!([{"ip": "192.0.2.1"}, {"ip": "192.0.2.2"}])).await;

    let settings = json!({"node-label": LABEL, "trusted-proxy": "192.0.2.9"});
    add(server, with(object("v1", "ConfigMap", &format!("{NAMESPACE}/{SETTINGS}")), "data", settings)).await;
    until_event(server, SETTINGS, "InvalidSetting").await;
    until_event(server, "shop", "NoGatewayNode").await;
    second.until("no node has rows", |it| it.rows.is_empty()).await;
    patch(server, "Node", "n2", json!({"metadata": {"labels": {LABEL: "yes"}}})).await;
    second.until("the node with the label has the site", |it| it.site("shop.example").is_some()).await;
    first.until("the other node has no rows", |it| it.rows.is_empty()).await;
    until_field(server, "Ingress", "a/shop", ADDRESSES, json!([{"ip": "192.0.2.2"}])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_servers_agree_and_write_each_result_once() {
    const HOST_COUNT: usize = 10;
    let (cluster, first) = start().await;
    let servers = [&cluster.server, &Server::start(config(&cluster.etcd)).await];
    let second = Agent::connect(servers[1], "n2", "192.0.2.2").await;
    first.report_ports(&[80, 443]).await;

    let hosts: Vec<String> = (0..HOST_COUNT).map(|number| format!("h{number}")).collect();
    for host in &hosts {
        let one = ingress(&format!("a/{host}"), host);
        let other = ingress(&format!("b/{host}"), host);
        tokio::join!(add(servers[0], one), add(servers[1], other));
    }

    let table = first.until("all hosts have come", |it| hosts.iter().all(|host| it.site(host).is_some())).await;
    second.until("both servers agree", |it| hosts.iter().all(|host| it.sources(host) == table.sources(host))).await;
    for host in &hosts {
        let [source] = table.sources(host)[..] else { panic!("{host} has the routes of two teams") };
        until_field(servers[0], "Ingress", source, ADDRESSES, json!([{"ip": "192.0.2.1"}])).await;
    }

    let history = cluster.history().await;
    let keys = || history.iter().flat_map(|(_, events)| events).map(|event| String::from_utf8_lossy(&event.key));
    assert!((1..=HOST_COUNT).contains(&keys().filter(|key| key.ends_with(HOSTS)).count()));

    let of_ingresses = keys().filter(|key| hosts.iter().any(|host| key.ends_with(&format!("/{host}"))));
    assert_eq!(of_ingresses.count(), 3 * HOST_COUNT, "two creations and one status for each host");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_class_is_the_default_only_in_a_new_cluster() {
    let (cluster, agent) = start().await;
    let server = &cluster.server;
    let classless = |key, host| {
        let mut ingress = ingress(key, host);
        ingress["spec"].as_object_mut().expect("a spec").remove("ingressClassName");
        ingress["metadata"]["annotations"] = json!({"nginx.ingress.kubernetes.io/server-snippet": "deny all;"});
        ingress
    };
    assert!(add(server, classless("a/new", "new.example")).await.contains("503"));
    agent.until("the default class serves it", |it| it.site("new.example").is_some()).await;

    // Without the class, the next server finds a cluster that has Ingresses already.
    remove(server, "IngressClass", "minipod").await;
    agent.until("the class has gone", |it| it.rows.is_empty()).await;
    assert_eq!(add(server, classless("a/old", "old.example")).await, "[]");
    let _second = Server::start(config(&cluster.etcd)).await;
    let table = agent.until("the class is back", |it| it.site("new.example").is_some()).await;
    assert!(table.site("old.example").is_none());
    until_field(server, "IngressClass", "minipod", "/metadata/annotations", Json::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_warns_of_all_that_will_not_be_served() {
    let (cluster, agent) = start().await;
    let server = &cluster.server;
    assert_eq!(add(server, ingress("a/shop", "shop.example")).await, "[]");

    agent.until("the site has come", |it| it.site("shop.example").is_some()).await;
    let mut pattern = ingress("b/pattern", "b.example");
    pattern["metadata"]["annotations"] = json!({"nginx.ingress.kubernetes.io/use-regex": "true"});
    pattern["spec"]["rules"][0]["http"]["paths"][0]["path"] = json!("/((?!api).*)");
    let class = json!({"controller": minipod_routing::CONTROLLER});

    for (object, part) in [
        (ingress("b/taken", "shop.example"), "another namespace has the record"),
        (ingress("b/wild", "*.b.example"), "other namespaces have routes too"),
        (pattern, "look-around"),
        (with(object("networking.k8s.io/v1", "IngressClass", "internal"), "spec", class), "minipod.dev/addresses"),
    ] {
        let warnings = add(server, object).await;
        assert!(warnings.contains(part), "{warnings}");
    }

    // The first Ingress of the other namespace is refused, and a later one has a host.
    remove(server, "Ingress", "b/pattern").await;
    add(server, ingress("b/under", "under.example")).await;
    agent.until("the later site has come", |table| table.site("under.example").is_some()).await;
    let warnings = add(server, ingress("a/wild", "*.a.example")).await;
    assert!(warnings.contains("other namespaces have routes too"), "{warnings}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_follows_its_grant_its_headers_and_its_class() {
    let (cluster, agent) = start().await;
    let server = &cluster.server;
    let annotate = |name: &str, value: Json| json!({"metadata": {"annotations": {name: value}}});
    let route =
        |table: &Table| table.site("shop.example").map(|site| json!(site.routes).to_string()).unwrap_or_default();
    add(server, service("b/door", json!({"ports": [{"port": 80}]}))).await;
    add(server, with(object("v1", "ConfigMap", "a/headers"), "data", json!({"X-Tea": "green"}))).await;

    let mut shop = ingress("a/shop", "shop.example");
    shop["metadata"]["annotations"] = json!({
        "nginx.ingress.kubernetes.io/auth-url": "http://door.b.svc/",
        "nginx.ingress.kubernetes.io/custom-headers": "a/headers",
    });
    assert!(add(server, shop).await.contains("login-servers=b/door"));

    for (kind, key, change, part) in [
        ("Service", "b/door", annotate("minipod.dev/login-server-for", json!("a")), "green"),
        ("ConfigMap", "a/headers", json!({"data": {"X-Tea": "black"}}), "black"),
        ("IngressClass", "minipod", annotate("minipod.dev/addresses", json!("192.0.2.77")), "192.0.2.77"),
        ("Service", "b/door", annotate("minipod.dev/login-server-for", Json::Null), "refuse"),
    ] {
        patch(server, kind, key, change).await;
        agent.until(part, |table| route(table).contains(part)).await;
    }
}
