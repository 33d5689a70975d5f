//! Tests the incrementally updated routing table: it equals a full recomputation, and a change recomputes only the
//! affected Ingresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
};

use bytes::Bytes;
use fastrand::Rng;
use minipod_apiserver_gateway_rules::{
    endpoints::BackendRef,
    gateway_api::ApiObject,
    hosts::{HostRecords, RETENTION_S},
    ingress::{Ingress, keep_most_important},
    key_pair::{ClusterCertificate, KeyPair},
    note::{Note, Stage},
    ports::GatewayPorts,
    table::{GatewayPlacement, GatewayTable, ResolvedBackend, TableBuilder},
};
use minipod_clock::Timers;
use minipod_proto::Kind;
use minipod_routing::{certificate_names::secret_name, gateway_api::Source};
use serde_json::{Value as Json, json};

use crate::world::{NOW_S, Pairs, World, backend, map, read_ingress, spec};

const NAMESPACES: [&str; 3] = ["a", "b", "edge"];
const HOSTS: [&str; 10] = ["h1.x", "h2.x", "h3.x", "h4.x", "www.h1.x", "h5.y", "h6.y", "login.y", "*.x", ""];
const SERVICES: [&str; 3] = ["one", "two", "door"];
const LISTENER: &str = "{name: web, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}";

/// A test cluster, and a table builder that receives each of its changes as it would in the API server.
#[derive(Default)]
struct Follower {
    world: World,
    builder: TableBuilder,
    table: GatewayTable,
    /// The host ownership records that result from the builder's plans.
    records: HostRecords,
    has_new_records: bool,
    /// The address of the one pod of each Service that has any.
    pods: BTreeMap<String, Ipv4Addr>,
    is_port_taken: bool,
    /// The rows that a node agent has received through the table's change history, and their version.
    sent: (BTreeMap<String, Bytes>, usize),
}

impl Follower {
    fn set(&mut self, key: &str, read: impl Fn() -> Option<Ingress>, is_orphan: bool) {
        self.world.remove(key).orphans.retain(|orphan| orphan.key != key);
        let read = || read().map(|ingress| if is_orphan { ingress.into_orphan("lan") } else { ingress });
        let list = if is_orphan { &mut self.world.orphans } else { &mut self.world.ingresses };
        list.extend(read());
        list.sort_by(|first, second| first.key.cmp(&second.key));
        self.builder.set_ingress(key, read());
    }

    fn resolve(&self, backend: &BackendRef) -> ResolvedBackend {
        let pod = self.pods.get(&backend.service).copied();
        let note = pod.is_none().then(|| Note::fatal(Stage::Endpoints, "NoEndpoints", backend.name.clone()));
        ResolvedBackend { row: format!("{pod:?}").into(), note, addresses: Vec::from_iter(pod) }
    }

    fn ports(&self) -> GatewayPorts {
        GatewayPorts::decide(&[443], true, |_| self.is_port_taken.then(|| "a/rival".to_owned()))
    }

    /// Returns the objects whose results the builder has recomputed.
    fn round(&mut self) -> Vec<String> {
        let now_s = NOW_S + self.world.elapsed_s;
        self.builder.set_settings(self.world.settings());
        if self.builder.has_stale_gateways() {
            let mut objects: Vec<&ApiObject> = self.world.api_objects.iter().collect();
            ApiObject::sort(&mut objects);
            let labels_of = |namespace: &str| map(&[("name", namespace)]);
            self.builder.decide_gateways(&objects, &labels_of, &self.world.inner_ports, &mut self.world.stored, now_s);
        }

        if std::mem::take(&mut self.has_new_records) || self.builder.has_new_host_claims() {
            let timers = Timers::steady(now_s * 1_000);
            self.records = self.builder.plan_hosts(&self.records, timers).records;
            self.builder.set_hosts(self.records.clone(), self.builder.plan_hosts(&self.records, timers));
        }

        self.builder.decide(&mut self.world.stored, now_s);
        for backend in self.builder.take_stale_backends() {
            self.builder.set_backend(&backend.name, self.resolve(&backend));
        }

        self.builder.set_placement(GatewayPlacement { ports: self.ports(), ..GatewayPlacement::default() });
        let update = self.builder.publish(&mut self.table);
        assert!(!self.builder.has_work());
        update.sources.into_iter().map(|(source, _)| source).collect()
    }

    /// Sends the changed rows to the agent, and returns their keys.
    fn send(&mut self) -> Vec<String> {
        let keys = self.table.history.since(self.sent.1).expect("a recent version");
        for key in &keys {
            self.sent.0.remove(*key);
            self.sent.0.extend(self.table.rows.get(*key).map(|row| ((*key).to_owned(), row.clone())));
        }
        self.sent.1 = self.table.history.version;
        keys.into_iter().map(str::to_owned).collect()
    }

    /// Applies the last change, and compares the result with a full recomputation.
    fn check(&mut self, context: &str) {
        // The first computation stores the records, and the second one plans with them.
        self.world.table();
        let mut whole = self.world.table().decision;
        self.round();
        self.send();
        if !whole.rows.is_empty() {
            whole.uncertified_hosts.entry(String::new()).or_default();
        }

        for (name, used) in &whole.backends {
            let resolved = self.resolve(&used.backend);
            whole.rows.insert(format!("backend/{name}").into(), resolved.row);
            for source in &used.sources {
                whole.notes.entry(source.clone()).or_default().extend(resolved.note.clone());
            }
        }

        for (source, notes) in &mut whole.notes {
            let is_served = whole.served.contains(source);
            assert_eq!(self.builder.serves(source), is_served, "{context}: {source}");
            if is_served || Source::parse(source).is_none() {
                notes.extend(self.ports().notes(source.split('/').next().expect("a namespace")));
            }
            keep_most_important(notes);
        }

        assert_eq!(self.records.to_data(), self.world.records, "{context}");
        assert_eq!(self.table.notes, whole.notes, "{context}");
        assert_eq!(self.table.rows, whole.rows, "{context}");
        assert_eq!(*self.table.uncertified_hosts, whole.uncertified_hosts, "{context}");

        let sent = self.sent.0.iter().map(|(key, row)| (key.as_str(), row));
        assert!(sent.eq(whole.rows.iter().map(|(key, row)| (&**key, row))), "{context}");
    }

    fn change_ingress(&mut self, rng: &mut Rng) {
        let number = rng.i64(0..5);
        let key = format!("{}/i{number}", pick(rng, &NAMESPACES));

        // Most changes keep the age, as an update does.
        let created_s = if rng.u8(0..8) == 0 { rng.i64(0..5) } else { number };
        let usual: [Pairs<'_>; 10] = [
            &[],
            &[],
            &[("canary", "true"), ("canary-weight", "10")],
            &[("server-alias", pick(rng, &HOSTS[..8]))],
            &[("from-to-www-redirect", "true")],
            &[("auth-type", "basic"), ("auth-secret", "users")],
            &[("auth-url", "https://login.y/oauth2/auth")],
            &[("auth-url", "https://$host/oauth2/auth")],
            &[("auth-url", "http://door.b.svc/oauth2/auth")],
            &[("custom-headers", "headers")],
        ];
        let annotations = pick(rng, &usual).to_vec();

        let content = random_spec(rng);
        let is_large = rng.u8(0..8) == 0;
        let exists = rng.u8(0..3) > 0;
        let shared_host = pick(rng, &HOSTS[..8]);
        let read = || match is_large {
            true => large_ingress(&key, shared_host, created_s),
            false => read_ingress(&key, &annotations, &content, created_s),
        };
        self.set(&key, || exists.then(read), rng.u8(0..10) == 0);
    }

    /// Adds the rarer relations between Ingresses, so that the random changes exercise them in a short run.
    fn add_rare_ingresses(&mut self) {
        let plain = ("example.com/team", "a");
        for (key, rule, annotation) in [
            ("a/i0", "h1.x/ Prefix one", plain),
            ("a/i1", "h1.x/a Prefix one", plain),
            ("a/i2", "h2.x/ Prefix one", plain),
            ("a/i3", "h2.x/a Prefix one", ("server-snippet", "deny all;")),
            ("b/i0", "h1.x/ Prefix one", plain),
            ("b/i1", "*.x/ Prefix one", plain),
            ("edge/i0", "h6.y/ Prefix one", ("canary", "true")),
        ] {
            self.set(key, || Some(read_ingress(key, &[plain, annotation], &spec(&[rule]), 0)), key == "a/i1");
        }

        for (key, host) in [("b/i2", "h3.x"), ("b/i3", "h4.x")] {
            self.set(key, || Some(large_ingress(key, host, 1)), false);
        }
    }

    fn change_object(&mut self, rng: &mut Rng, pairs: &[(String, String)]) {
        let namespace = pick(rng, &NAMESPACES);
        let (chain, private_key) = &pairs[rng.usize(..pairs.len())];
        let stored = &mut self.world.stored;
        let (kind, key) = match rng.u8(0..5) {
            0 => {
                let key = format!("{namespace}/{}", pick(rng, &SERVICES));
                let port = json!({"port": 80, "appProtocol": pick(rng, &["http", "kubernetes.io/h2c"])});
                let alias = json!({"type": "ExternalName", "externalName": "door.b.svc"});
                let spec = if rng.u8(0..5) == 0 { alias } else { json!({"ports": [port]}) };
                put(rng, &mut stored.services, &key, json!({"spec": spec, "loginServerFor": namespace}));
                (Kind::Service, key)
            }
            1 => {
                let key = format!("{namespace}/tls");
                put(rng, &mut stored.secrets, &key, map(&[("tls.crt", chain), ("tls.key", private_key)]));
                (Kind::Secret, key)
            }
            2 => {
                let key = format!("{namespace}/users");
                let file = format!("u{}:{{SHA}}{}", rng.u8(..), "a".repeat(28));
                put(rng, &mut stored.secrets, &key, map(&[("auth", &file)]));
                (Kind::Secret, key)
            }
            3 => {
                let key = format!("{namespace}/headers");
                let value = rng.u8(..).to_string();
                put(rng, &mut stored.config_maps, &key, map(&[("X-Tea", &value)]));
                (Kind::ConfigMap, key)
            }
            _ => {
                let host = pick(rng, &HOSTS);
                let key = format!("kube-system/{}", secret_name(host));
                let pair = KeyPair::read(&key, chain.as_bytes(), private_key.as_bytes()).ok();
                put(
                    rng,
                    &mut stored.cluster_certificates,
                    host,
                    Arc::new(ClusterCertificate { pair, challenge: None }),
                );
                (Kind::Secret, key)
            }
        };
        self.builder.note_object(kind, &key);
    }

    fn change_pod(&mut self, rng: &mut Rng) {
        let service = format!("{}/{}", pick(rng, &NAMESPACES), pick(rng, &SERVICES));
        if let Some(address) = self.pods.remove(&service) {
            self.builder.note_address(address);
        } else {
            self.pods.insert(service.clone(), Ipv4Addr::new(10, 42, 0, rng.u8(..)));
            self.builder.note_endpoints(&service);
        }
    }

    fn change_cluster(&mut self, rng: &mut Rng) {
        match rng.u8(0..6) {
            0 => {
                let (key, value) = pick(
                    rng,
                    &[
                        ("login-servers", "b/door"),
                        ("default-certificate", "*.x"),
                        ("default-certificate", "a/tls"),
                        ("shared-gateways", "edge/main"),
                        ("hsts", "max-age=5"),
                    ],
                );
                put(rng, &mut self.world.settings, key, value.to_owned());
            }
            1 => {
                let host = pick(rng, &HOSTS[..8]);
                let namespace = pick(rng, &NAMESPACES);
                put(rng, &mut self.world.records, host, namespace.to_owned());
                (self.records, self.has_new_records) = (HostRecords::read(&self.world.records), true);
            }
            2 => (self.world.elapsed_s, self.has_new_records) = (self.world.elapsed_s + RETENTION_S, true),
            3 => self.is_port_taken = !self.is_port_taken,
            _ => {
                let route = format!("{}/HTTPRoute/r", pick(rng, &NAMESPACES));
                let hosts = format!("hostnames: ['{}']", pick(rng, &HOSTS[..9]));
                self.world.route(&route, &hosts, &["{backendRefs: [{name: one, port: 80}]}"]);
                if rng.u8(0..3) == 0 {
                    self.world.api_objects.pop();
                }
                self.builder.note_gateways();
            }
        }
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

/// Sets a value, or sometimes removes it.
fn put<T>(rng: &mut Rng, map: &mut BTreeMap<String, T>, key: &str, value: T) {
    map.remove(key);
    map.extend((rng.u8(0..4) > 0).then(|| (key.to_owned(), value)));
}

/// Two of these reach a namespace's size limit. Each has three hosts of its own, and an unknown access rule that keeps
/// their rows small.
fn large_ingress(key: &str, shared_host: &str, created_s: i64) -> Ingress {
    let ranges = ["192.0.2.1"; 4_000].join(",");
    let annotations = [("allowlist-source-range", &*ranges), ("enable-modsecurity", "true")];
    let own = (0..81).map(|path| format!("{}-{}.z/p{path} Exact one", key.replace('/', "-"), path % 3));
    let rules: Vec<String> = own.chain([format!("{shared_host}/large Exact one")]).collect();
    read_ingress(key, &annotations, &spec(&rules.iter().map(String::as_str).collect::<Vec<_>>()), created_s)
}

fn random_spec(rng: &mut Rng) -> Json {
    let rule = |rng: &mut Rng| {
        let host = pick(rng, &HOSTS);
        let path = pick(rng, &["/", "/a", "/oauth2"]);
        format!("{host}{path} Prefix {}", pick(rng, &SERVICES))
    };
    let rules: Vec<String> = (0..pick(rng, &[0, 1, 1, 1, 1, 1, 2])).map(|_| rule(rng)).collect();
    let mut content = spec(&rules.iter().map(String::as_str).collect::<Vec<_>>());
    if rules.is_empty() || rng.u8(0..10) == 0 {
        content["defaultBackend"] = backend("two");
    }
    if rng.bool() {
        content["tls"] = json!([{"secretName": "tls"}]);
    }

    content
}

#[test]
fn the_incremental_table_matches_a_full_rebuild_after_random_changes() {
    let pairs = ["h1.x", "*.x", "h5.y"].map(|host| {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]).expect("a certificate");
        (made.cert.pem(), made.signing_key.serialize_pem())
    });

    let mut reasons = BTreeSet::new();
    for seed in 0..6 {
        let mut rng = Rng::with_seed(seed);
        let mut follower = Follower::default();
        if seed % 2 == 0 {
            follower.world = World::with_gateway(&[LISTENER]);
            follower.world.settings = map(&[("shared-gateways", "edge/main")]);
        }

        follower.builder.note_all_objects();
        if seed >= 2 {
            follower.add_rare_ingresses();
        }

        for step in 0..45 {
            let changes = if step == 0 { 0 } else { pick(&mut rng, &[1, 1, 1, 3]) };
            for _ in 0..changes {
                match rng.u8(0..10) {
                    0..5 => follower.change_ingress(&mut rng),
                    5..7 => follower.change_object(&mut rng, &pairs),
                    7 => follower.change_pod(&mut rng),
                    _ => follower.change_cluster(&mut rng),
                }
            }

            follower.check(&format!("seed {seed}, step {step}"));
            let notes = follower.table.notes.values().flatten();
            reasons
                .extend(notes.map(|note| if note.message.contains("8 MiB") { "NamespaceFull" } else { note.reason }));
        }
    }

    for reason in ["NamespaceFull", "HostTaken", "HostNeedsGrant", "HostClosed", "ClassMissing", "CanaryUnused"] {
        assert!(reasons.contains(reason), "no change has led to {reason}: {reasons:?}");
    }
}

#[test]
fn a_change_reevaluates_only_the_ingresses_of_its_host() {
    let mut follower = Follower::default();
    let set = |follower: &mut Follower, name: &str, host: &str, path: &str| {
        let key = format!("a/{name}");
        let mut content = spec(&[&format!("{host}.example{path} Prefix {name}")]);
        content["tls"] = json!([{"secretName": name}]);
        follower.set(&key, || Some(read_ingress(&key, &[], &content, 0)), false);
    };
    for number in 0..500 {
        let name = format!("app{number}");
        set(&mut follower, &name, &name, "/");
    }
    set(&mut follower, "admin", "app7", "/admin");
    assert_eq!(follower.round().len(), 501);
    follower.send();
    let hosts = Arc::clone(&follower.table.uncertified_hosts);
    let effects = |follower: &mut Follower| {
        assert!(!follower.builder.has_new_host_claims());
        (follower.round().join(" "), follower.send().join(" "))
    };

    set(&mut follower, "app7", "app7", "/new");
    assert_eq!(effects(&mut follower), ("a/admin a/app7".into(), "site/app7.example".into()));
    follower.builder.note_object(Kind::Service, "a/app8");
    assert_eq!(effects(&mut follower), ("a/app8".into(), String::new()));
    follower.builder.note_object(Kind::Secret, "a/app9");
    assert_eq!(effects(&mut follower), ("a/app9".into(), String::new()));
    follower.pods.insert("a/app7".to_owned(), Ipv4Addr::new(10, 42, 0, 5));
    follower.builder.note_endpoints("a/app7");
    assert_eq!(effects(&mut follower), ("a/app7".into(), "backend/a/app7:80".into()));
    follower.builder.note_object(Kind::Secret, "a/unused");
    assert!(!follower.builder.has_work());
    assert!(Arc::ptr_eq(&hosts, &follower.table.uncertified_hosts), "the certificates need no new plan");

    set(&mut follower, "young", "young", "/");
    assert_eq!(follower.round(), ["a/young"]);
}
