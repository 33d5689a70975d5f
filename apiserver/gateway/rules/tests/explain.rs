//! Tests `minictl why`: breaks one part of a healthy cluster at a time, and checks the first failing step. The gateway
//! is the built-in ingress proxy, a *site* is a virtual host in its routing table, and a *note* is a diagnostic about
//! an Ingress.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_gateway_rules::{
    explain::{ExplanationInputs, IngressSummary, RequestUrl, ingress, url},
    note::{Note, Stage},
    table::GatewayTable,
};
use minipod_proto::{
    Kind, manifest,
    selector::LabelSelector,
    v1::{BlockedPort, Node, NodeGateway, Object, Time, route_explanation::Step},
};
use minipod_routing::{
    certificate_names::{PROBLEM_ANNOTATION, secret_name},
    gateway_api::{Listener, Port},
    route::{Action, BasicAuth, Forward, PathMatch, Route},
    table::{Backend, Certificate, Row, Site},
};

pub const URL: &str = "https://Shop.example:8443/cart/../cart/1?a=b";
const HOST: &str = "shop.example";
pub const KEY: &str = "a/shop";
pub const BACKEND: &str = "a/web:80";
/// 2027-01-15.
const NOW_S: i64 = 1_800_000_000;

#[derive(Default)]
pub struct World {
    objects: BTreeMap<(Kind, String), SharedObject>,
    pub table: GatewayTable,
    /// The one namespace that the caller may read; `None`: all.
    home: Option<&'static str>,
}

impl ClusterView for World {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.objects.get(&(kind, key.to_owned())).cloned()
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        let of_kind =
            self.objects.values().filter(|it| it.kind_of() == Some(kind) && labels.matches(&it.meta().labels));
        of_kind.filter(|it| namespace.is_empty() || it.meta().namespace == namespace).cloned().collect()
    }

    fn dependents(&self, _: &str) -> Vec<SharedObject> {
        Vec::new()
    }
}

impl World {
    pub fn healthy() -> World {
        let mut world = World::default();
        for name in ["a", "kube-system"] {
            world.put(Kind::Namespace, name, &format!("metadata: {{labels: {{kubernetes.io/metadata.name: {name}}}}}"));
        }

        world.put(Kind::IngressClass, "minipod", "spec: {controller: minipod.dev/gateway}");
        world.ingress(KEY, "ingressClassName: minipod");
        world.put(Kind::Service, "a/web", "spec: {ports: [{port: 80}]}");
        let spec = "spec: {containers: [{name: c, ports: [{name: http, containerPort: 8080}]}]}";
        world.put(
            Kind::Pod,
            "a/web-1",
            &format!("metadata: {{labels: {{app: web}}}}\n{spec}\nstatus: {{podIP: 10.0.0.5}}"),
        );
        world.node(|_| {});
        world.table = GatewayTable { has_http: true, has_https: true, ..GatewayTable::default() };
        world.table.notes.insert(KEY.into(), Vec::new());
        world.route(|_| {});
        world.endpoints(&["10.0.0.5:8080"]);
        world.certificate("*.example", 2030);
        world
    }

    pub fn store(&mut self, object: Object) {
        self.objects.insert((object.kind_of().expect("a kind"), object.key()), SharedObject::from(object));
    }

    pub fn put(&mut self, kind: Kind, key: &str, yaml: &str) {
        let mut json = manifest::parse_value(yaml).expect("YAML");
        let (namespace, name) = key.split_once('/').unwrap_or(("", key));
        json["kind"] = kind.name().into();
        json["metadata"]["namespace"] = namespace.into();
        json["metadata"]["name"] = name.into();
        self.store(Object::from_json(kind, json).expect("an object"));
    }

    fn ingress(&mut self, key: &str, class: &str) {
        self.put(Kind::Ingress, key, &format!("spec: {{rules: [{{host: {HOST}}}], {class}}}"));
    }

    /// Stores the Ingress with another class, and removes its routes.
    pub fn reclass(&mut self, class: &str) {
        self.ingress(KEY, class);
        self.table = GatewayTable::default();
    }

    pub fn policy(&mut self, key: &str, fields: &str) {
        self.put(Kind::NetworkPolicy, key, &format!("spec: {{{fields}}}"));
    }

    pub fn node(&mut self, change: impl FnOnce(&mut Node)) {
        let mut node = Node::default();
        minipod_proto::Resource::meta_mut(&mut node).name = "n".into();
        let status = node.status_mut();
        status.set_condition("Ready", "True", "", "", Time::default());
        status.levels.get_or_insert_default();
        status.gateway = gateway("10.0.0.2", &[80, 443], "");
        change(&mut node);
        self.store(node.into());
    }

    pub fn row(&mut self, row: &Row) {
        self.table.rows.insert(row.key().into(), row.to_json().into());
    }

    pub fn route(&mut self, change: impl FnOnce(&mut Route)) {
        let action = Action::Forward(Box::new(Forward { backend: BACKEND.into(), ..Forward::default() }));
        let mut route =
            Route { source: KEY.into(), path: PathMatch::Prefix("/cart".into()), action, ..Route::default() };
        change(&mut route);
        self.row(&Row::Site(Site {
            host: HOST.into(),
            certificate: Some("a/tls".into()),
            routes: vec![route],
            ..Site::default()
        }));
    }

    pub fn endpoints(&mut self, endpoints: &[&str]) {
        let endpoints = endpoints.iter().map(|text| text.parse().expect("an address")).collect();
        self.row(&Row::Backend(Backend { name: BACKEND.into(), endpoints, ..Default::default() }));
    }

    fn certificate(&mut self, name: &str, last_year: i32) {
        let mut params = rcgen::CertificateParams::new([name.to_owned()]).expect("a name");
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let chain = params.self_signed(&rcgen::KeyPair::generate().expect("a key")).expect("signed").pem();
        self.row(&Row::Certificate(Certificate { name: "a/tls".into(), chain, key: String::new() }));
    }

    pub fn fatal(&mut self, key: &str, stage: Stage, backend: Option<&str>, message: &str) {
        let backend = backend.map(str::to_owned);
        let note = Note { stage, host: None, backend, reason: "Test", message: message.into(), is_fatal: true };
        self.table.notes.entry(key.into()).or_default().push(note);
    }

    /// Explains a URL, or the Ingress with this key.
    fn explain(&self, subject: &str) -> Vec<Step> {
        let may_read = |_: Kind, key: &str| self.home.is_none_or(|home| key.starts_with(&format!("{home}/")));
        let facts =
            ExplanationInputs { view: self, table: &self.table, now: Time::from_unix(NOW_S, 0), may_read: &may_read };
        match self.get(Kind::Ingress, subject) {
            Some(stored) => ingress(&facts, &IngressSummary::read(&stored)),
            None => url(&facts, &RequestUrl::parse(subject).expect("a URL")).steps,
        }
    }

    pub fn first_wrong(&self, subject: &str) -> String {
        let wrong = self.explain(subject).into_iter().find(|step| step.is_wrong);
        wrong.map(|step| format!("{}: {}", step.name, step.text)).unwrap_or_default()
    }

    fn text(&self, subject: &str) -> String {
        self.explain(subject).iter().map(|step| format!("{}: {}\n", step.name, step.text)).collect()
    }
}

fn gateway(address: &str, ports: &[i32], problem: &str) -> Option<Box<NodeGateway>> {
    Some(Box::new(NodeGateway { address: address.into(), ports: ports.to_vec(), problem: problem.into() }))
}

fn block_https(node: &mut Node) {
    let blocked = BlockedPort { protocol: "TCP".into(), port: 443, ..BlockedPort::default() };
    node.status_mut().warnings.get_or_insert_default().blocked_ports.push(blocked);
}

#[test]
fn a_healthy_request_passes_each_step() {
    let world = World::healthy();
    let names = |subject| world.explain(subject).into_iter().map(|step| step.name).collect::<Vec<_>>().join(" ");
    assert_eq!(names(URL), "address listener certificate route service endpoints policy");
    assert_eq!(names("http://shop.example/cart"), "address listener route service endpoints policy");
    assert_eq!(names(KEY), "address listener listener certificate route service endpoints policy");
    assert_eq!([world.first_wrong(URL), world.first_wrong(KEY)], ["", ""]);
    assert!(world.text(URL).contains("valid until 2030-01-01T00:00:00Z"), "{}", world.text(URL));
}

#[test]
fn the_first_failing_step_identifies_the_broken_component() {
    type Break = fn(&mut World);
    let cases: [(Break, &str, &str); 19] = [
        (|it| it.table.nodes = Some(BTreeSet::new()), "address", "node-label"),
        (|it| it.node(|node| node.status_mut().conditions.clear()), "address", "n: the node is not ready"),
        (|it| it.node(|node| node.status_mut().gateway = None), "address", "not started"),
        (|it| it.node(|node| node.status_mut().gateway = gateway("", &[], "no memory")), "address", "n: no memory"),
        (
            |it| it.node(|node| (node.status_mut().gateway, node.status_mut().levels) = (None, None)),
            "address",
            "the node has no agent",
        ),
        (
            |it| it.put(Kind::ConfigMap, "kube-system/minipod-addresses", "data: {gateway: 192.0.2.9}"),
            "address",
            "no node holds the gateway's address 192.0.2.9",
        ),
        (|it| it.table.has_https = false, "listener", "port 443, because an older Service"),
        (|it| it.node(|node| node.status_mut().gateway = gateway("10.0.0.2", &[80], "busy")), "listener", "n: busy"),
        (|it| it.node(block_https), "listener", "the firewall of n refuses clients at port 443"),
        (|it| it.certificate("other.example", 2030), "certificate", "Secret a/tls is only for other.example"),
        (|it| it.certificate(HOST, 2026), "certificate", "has expired at 2026-01-01"),
        (|it| it.reclass(""), "route", "has no class"),
        (|it| it.reclass("ingressClassName: nginx"), "route", "nginx, and there is no such IngressClass"),
        (
            |it| {
                it.put(Kind::IngressClass, "other", "spec: {controller: example.org/other}");
                it.reclass("ingressClassName: other");
            },
            "route",
            "of the controller example.org/other",
        ),
        (
            |it| {
                it.route(|route| route.action = Action::Refuse);
                it.fatal(KEY, Stage::Guard, None, "a snippet");
            },
            "guard",
            "a snippet",
        ),
        (|it| drop(it.objects.remove(&(Kind::Service, "a/web".to_owned()))), "service", "no Service a/web"),
        (|it| it.fatal(KEY, Stage::Service, Some(BACKEND), "no port 80"), "service", "no port 80"),
        (|it| it.endpoints(&[]), "endpoints", "minictl why service/web -n a"),
        (|it| it.policy("a/closed", "podSelector: {}"), "policy", "a/closed keeps the gateway from 10.0.0.5:8080"),
    ];

    for (damage, step, part) in cases {
        let mut world = World::healthy();
        world.route(|route| route.needs_https = true);
        damage(&mut world);
        for subject in [URL, "http://shop.example/cart", KEY] {
            let text = world.text(subject);
            assert!(world.first_wrong(subject).starts_with(step) && text.contains(part), "{subject}, {part}:\n{text}");
        }
    }
}

#[test]
fn the_problem_of_a_gateway_that_listens_is_a_warning() {
    let mut world = World::healthy();
    world.node(|node| node.status_mut().gateway = gateway("10.0.0.2", &[80, 443], "routes do not follow changes"));
    assert!(world.text(URL).contains("the gateway on n has a problem: routes do not follow changes"));
    assert_eq!(world.first_wrong(URL), "");
}

#[test]
fn the_path_and_the_host_choose_as_in_a_gateway() {
    let mut world = World::healthy();
    world.route(|route| {
        route.guards.basic = Some(BasicAuth { users: [("u".into(), "HASH".into())].into(), ..BasicAuth::default() })
    });

    // A fatal note about another backend does not stop this request.
    world.fatal(KEY, Stage::Service, Some("a/other:80"), "another Service is missing");
    for (url, want) in [
        ("http://shop.example./%63art", ""),
        ("http://shop.example/carts", "route: the gateway answers 404: no route of shop.example fits the path /carts"),
        ("http://shop.example/a%2F..%2Fcart", "route: the gateway answers 404"),
        ("http://shop.example/cart/a%2F..%2Fb", "route: the gateway answers 400: the path has dots"),
        ("http://192.0.2.1/", "route: the URL has the address 192.0.2.1"),
        ("http://other.example/", "route: no Ingress of the gateway has the host other.example"),
    ] {
        let found = world.first_wrong(url);
        assert!(found.starts_with(want) && found.is_empty() == want.is_empty(), "{url}: {found}");
    }

    assert!(world.text(URL).contains("gets 401") && !world.text(URL).contains("HASH"));
    assert_eq!(world.first_wrong(KEY), "service: another Service is missing");
    for bad in ["shop.example", "ftp://shop.example/", "http:///a", "http://a b/", &"a".repeat(9_000)] {
        assert!(RequestUrl::parse(bad).is_err_and(|problem| problem.to_string().starts_with("url: ")), "{bad}");
    }
}

#[test]
fn a_certificate_from_the_cluster_shows_its_problem() {
    let mut world = World::healthy();
    let secret = format!("kube-system/{}", secret_name(HOST));
    world.put(Kind::Secret, &secret, &format!("metadata: {{annotations: {{{PROBLEM_ANNOTATION}: the CA refuses}}}}"));
    assert!(!world.text(URL).contains("the CA refuses"), "the host has its own certificate");
    let routes = vec![Route { source: KEY.into(), ..Route::default() }];
    world.row(&Row::Site(Site { host: HOST.into(), routes, ..Site::default() }));
    assert!(world.first_wrong(URL).contains("is not there yet") && world.text(URL).contains("the CA refuses"));
}

#[test]
fn policies_see_the_gateway_as_a_pod_of_kube_system() {
    let system = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}";
    let open = |rule: &str| format!("podSelector: {{}}, ingress: [{rule}]");
    let leave = |rule: &str| format!("podSelector: {{}}, policyTypes: [Egress], egress: [{rule}]");
    for (key, fields, passes) in [
        ("a/p", "podSelector: {matchLabels: {app: other}}".to_owned(), true),
        ("b/p", open(""), true),
        ("a/p", leave(""), true),
        ("a/p", open("{}"), true),
        ("a/p", open("{from: [{podSelector: {}}]}"), false),
        ("a/p", open(&format!("{{from: [{{{system}}}]}}")), true),
        ("a/p", open(&format!("{{from: [{{{system}, podSelector: {{matchLabels: {{a: b}}}}}}]}}")), false),
        ("a/p", open("{ports: [{port: 80}]}"), false),
        ("a/p", open("{ports: [{port: 8000, endPort: 9000}]}"), true),
        ("a/p", open("{ports: [{port: 8080, protocol: UDP}]}"), false),
        ("a/p", open("{ports: [{port: http}]}"), true),
        ("a/p", open("{ports: [{port: other}]}"), false),
        ("a/p", open("{from: [{ipBlock: {cidr: 10.0.0.0/8}}]}"), true),
        ("a/p", open("{from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.0.0.2/32]}}]}"), false),
        ("kube-system/p", open(""), true),
        ("kube-system/p", leave("{to: [{podSelector: {}}]}"), false),
        ("kube-system/p", leave("{to: [{namespaceSelector: {}}], ports: [{port: http}]}"), true),
    ] {
        let mut world = World::healthy();
        world.policy(key, &fields);
        let wrong = world.first_wrong(URL);
        assert_eq!(wrong.is_empty(), passes, "{key} {fields}: {wrong}");

        // The NetworkPolicy rule that the step suggests must fix the problem.
        if let Some((_, advice)) = wrong.split_once("Add to spec.") {
            let (field, rule) = advice.split_once(": ").expect("a field and a rule");
            world.policy(&format!("{key}-2"), &format!("podSelector: {{}}, {field}: [{rule}]"));
            assert_eq!(world.first_wrong(URL), "", "{rule}");
        }
    }
}

#[test]
fn a_caller_learns_no_name_of_another_namespace() {
    let mut world = World::healthy();
    world.policy("kube-system/secret-name", "podSelector: {}, policyTypes: [Egress]");
    world.home = Some("a");
    assert!(world.first_wrong(URL).starts_with("policy: a NetworkPolicy that you may not read"));

    world.home = Some("b");
    world.ingress("c/third", "");
    let is_discreet = |text: &str| ["a/", "c/", "cart", "10.0.0.5", "secret-name"].iter().all(|it| !text.contains(it));
    let text = world.text(URL);
    assert!(text.contains("you may not read") && is_discreet(&text), "{text}");
    assert_eq!(world.text("https://shop.example/nothing"), text, "the response shows which paths exist");

    world.ingress("b/late", "ingressClassName: minipod");
    world.fatal("b/late", Stage::Route, None, "another namespace has the host");
    for subject in [URL, "b/late"] {
        assert!(world.first_wrong(subject).ends_with("another namespace has the host"), "{}", world.text(subject));
        assert!(is_discreet(&world.text(subject)), "{}", world.text(subject));
    }
}

#[test]
fn only_the_open_route_of_a_gateway_gets_hidden_dots() {
    let mut world = World::healthy();
    let listeners = vec![Listener { name: "a/door/web".into(), ..Listener::default() }];
    world.row(&Row::Port(Port { gateway: "a/door".into(), number: 80, inner: 10_000, listeners }));
    for (prefix, want) in [("/", "leads to"), ("/cart", "the path has dots")] {
        let action = Action::Forward(Box::new(Forward { backend: BACKEND.into(), ..Forward::default() }));
        let routes =
            vec![Route { source: KEY.into(), path: PathMatch::Prefix(prefix.into()), action, ..Route::default() }];
        let listener = Some("a/door/web".into());
        world.row(&Row::Site(Site { host: "door.example".into(), listener, routes, ..Site::default() }));
        let text = world.text("http://door.example/cart/a%2F..%2Fb");
        assert!(text.contains(want), "{text}");
    }
}
