//! The test fixture: an in-memory cluster, and the routing table computed from it for the gateway (the built-in ingress
//! proxy). A *site* is the table's row for one virtual host, a *note* is a diagnostic, and an *orphan* is an Ingress
//! whose class does not exist.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use minipod_api_types::{KindContent, ParsedContent, Service};
use minipod_apiserver_gateway_rules::{
    gateway_api::{self, ApiObject, GatewayApiOutcome, inner_ports::InnerPorts},
    hosts::{HostPlan, HostRecords},
    ingress::Ingress,
    key_pair::{ClusterCertificate, KeyPair},
    objects::BackendService,
    passwords::{Passwords, SecretType},
    settings::Settings,
    sites::{ReferencedObjects, SiteDecision, SiteInputs, decide, decide_common},
};
use minipod_proto::v1::{ObjectMeta, Time};
use minipod_routing::{
    matching::{Matcher, RouteMatch, host_name, site_for},
    path::normalise,
    route::{Action, Forward, Route},
    table::{Row, Site},
};
use serde_json::{Value as Json, json};

/// 2030-01-01T00:00:00Z.
pub const NOW_S: i64 = 1_893_456_000;
pub const PREFIX: &str = "nginx.ingress.kubernetes.io/";

pub type Pairs<'a> = &'a [(&'a str, &'a str)];

pub fn map(pairs: Pairs<'_>) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

pub fn backend(service: &str) -> Json {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

/// A spec with one rule for each `HOST/PATH TYPE SERVICE`.
pub fn spec(rules: &[&str]) -> Json {
    let rule = |rule: &&str| {
        let [place, path_type, service] = rule.split(' ').collect::<Vec<_>>()[..] else { panic!("{rule}") };
        let (host, path) = place.split_at(place.find('/').expect("a path"));
        json!({"host": host, "http": {"paths": [{"path": path, "pathType": path_type, "backend": backend(service)}]}})
    };
    json!({"rules": rules.iter().map(rule).collect::<Vec<_>>()})
}

#[derive(Default)]
pub struct World {
    pub ingresses: Vec<Ingress>,
    pub orphans: Vec<Ingress>,
    pub has_hsts_default: bool,
    pub api_objects: Vec<ApiObject>,
    pub inner_ports: InnerPorts,
    /// The data of the ConfigMap with the settings.
    pub settings: BTreeMap<String, String>,
    created_s: i64,
    /// The data of the ConfigMap with the host ownership records.
    pub records: BTreeMap<String, String>,
    /// The seconds since [`NOW_S`].
    pub elapsed_s: i64,
    pub stored: Stored,
}

#[derive(Default)]
pub struct Stored {
    pub services: BTreeMap<String, Json>,
    pub config_maps: BTreeMap<String, BTreeMap<String, String>>,
    pub secrets: BTreeMap<String, BTreeMap<String, String>>,
    pub cluster_certificates: BTreeMap<String, Arc<ClusterCertificate>>,
}

impl ReferencedObjects for Stored {
    fn service(&mut self, key: &str) -> Option<Arc<BackendService>> {
        let json = self.services.get(key)?;
        let login_server_for = json["loginServerFor"].as_str().unwrap_or_default().to_owned();
        let service = ParsedContent::<Service>::of_json(json.clone()).value.to_document(ObjectMeta::default());
        Some(Arc::new(BackendService { login_server_for, ..BackendService::of(&service.into()) }))
    }

    fn config_map(&mut self, key: &str) -> Option<Arc<BTreeMap<String, String>>> {
        self.config_maps.get(key).cloned().map(Arc::new)
    }

    fn key_pair(&mut self, key: &str) -> Option<Arc<Result<KeyPair, String>>> {
        self.secrets
            .get(key)
            .map(|data| KeyPair::read(key, data["tls.crt"].as_bytes(), data["tls.key"].as_bytes()).into())
    }

    fn passwords(&mut self, key: &str, secret_type: SecretType) -> Option<Arc<Passwords>> {
        self.secrets.get(key).map(|data| Passwords::read(data, secret_type).into())
    }

    fn cluster_certificate(&mut self, host: &str) -> Option<Arc<ClusterCertificate>> {
        self.cluster_certificates.get(host).cloned()
    }
}

/// An annotation name without a slash gets the ingress-nginx prefix.
pub fn read_ingress(key: &str, annotations: Pairs<'_>, spec: &Json, created_s: i64) -> Ingress {
    let (namespace, name) = key.split_once('/').expect("a key");
    let prefixed = |name: String| if name.contains('/') { name } else { format!("{PREFIX}{name}") };
    let meta = ObjectMeta {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        creation_timestamp: Some(Time::from_unix(created_s, 0)),
        annotations: map(annotations).into_iter().map(|(name, value)| (prefixed(name), value)).collect(),
        ..ObjectMeta::default()
    };
    Ingress::read(&meta, &ParsedContent::of_json(json!({"spec": spec})))
}

impl World {
    /// Adds the newest Ingress.
    pub fn add(&mut self, key: &str, annotations: Pairs<'_>, spec: &Json) -> &mut World {
        self.created_s += 1;
        let ingress = read_ingress(key, annotations, spec, self.created_s);
        self.remove(key).ingresses.push(ingress);
        self
    }

    pub fn remove(&mut self, key: &str) -> &mut World {
        self.ingresses.retain(|ingress| ingress.key != key);
        self
    }

    pub fn settings(&self) -> Settings {
        Settings { has_hsts_default: self.has_hsts_default, ..Settings::read(&self.settings).0 }
    }

    /// The table after the host records are stored.
    pub fn table(&mut self) -> Table {
        self.decide(true)
    }

    pub fn decide(&mut self, can_store: bool) -> Table {
        let now_s = NOW_S + self.elapsed_s;
        let mut ingresses: Vec<&Ingress> = self.ingresses.iter().rev().collect();
        Ingress::sort(&mut ingresses);
        let settings = self.settings();
        let mut objects: Vec<&ApiObject> = self.api_objects.iter().rev().collect();
        ApiObject::sort(&mut objects);

        let labels_of = |namespace: &str| map(&[("name", namespace)]);
        let inputs =
            gateway_api::GatewayApiInputs { objects: &objects, labels_of: &labels_of, settings: &settings, now_s };
        let (mut outcome, mut of_gateways) = gateway_api::decide(&inputs, &mut self.stored);
        self.inner_ports = InnerPorts::read(&self.inner_ports.next(&outcome).to_data());
        outcome.add_ports(&self.inner_ports, &mut of_gateways);

        let shared_hosts = &outcome.shared_hosts;
        let plan = HostPlan::new(
            &HostRecords::read(&self.records),
            &ingresses,
            shared_hosts,
            minipod_clock::Timers::steady(now_s * 1_000),
        );

        if can_store {
            self.records = plan.records.to_data();
            let again = HostPlan::new(
                &HostRecords::read(&self.records),
                &ingresses,
                shared_hosts,
                minipod_clock::Timers::steady(now_s * 1_000),
            );
            assert!(again.records == plan.records, "another API server would write the records again");
        }

        let records = HostRecords::read(&self.records);
        let inputs = SiteInputs {
            ingresses: &ingresses,
            orphans: &self.orphans.iter().collect::<Vec<_>>(),
            shared_hosts,
            records: &records,
            plan: &plan,
            settings: &settings,
            spent_elsewhere: &HashMap::new(),
            now_s,
        };
        let mut decision = decide(&inputs, &mut self.stored, of_gateways);
        let keys: BTreeSet<Arc<str>> = decision.rows.keys().cloned().collect();
        if !keys.is_empty() {
            let has_site = |host: &str| keys.contains(format!("site/{host}").as_str());
            decision = decide_common(&inputs, &mut self.stored, &has_site, decision);
        }

        outcome.note_refused_hosts(&decision.notes);
        let read = |(key, json): (&Arc<str>, &bytes::Bytes)| {
            let row = Row::from_json(json).expect("a gateway can read every row");
            assert!(row.key() == **key && !key.contains([' ', '\n']), "{key}");
            (key.to_string(), row)
        };
        Table { rows: decision.rows.iter().map(read).collect(), decision, outcome }
    }
}

/// The table for the Ingress `a/shop` with these annotations, which routes `shop.example` to the Service `web`.
pub fn shop_with(annotations: Pairs<'_>) -> Table {
    World::default().add("a/shop", annotations, &spec(&["shop.example/ Prefix web"])).table()
}

pub struct Table {
    pub rows: BTreeMap<String, Row>,
    pub decision: SiteDecision,
    pub outcome: GatewayApiOutcome,
}

impl Table {
    pub fn site(&self, host: &str) -> Option<&Site> {
        if let Row::Site(site) = self.rows.get(&format!("site/{host}"))? { Some(site) } else { None }
    }

    /// The route for `HOST/PATH`, and the path for its backend.
    pub fn follow(&self, url: &str) -> Option<(&Route, String)> {
        let (host, path) = url.split_at(url.find('/').expect("a path"));
        let site = site_for(&host_name(host), |host| self.site(host))?;
        let path = normalise(path).expect("a valid path");
        let matcher = Matcher::new(&site.routes).expect("a gateway can compile every pattern");
        let RouteMatch::Route(index) = matcher.choose(&path) else { return None };
        let sent = match &site.routes[index].action {
            Action::Forward(forward) => forward.rewrite.as_ref().map(|target| matcher.rewrite(index, &path, target)),
            _ => None,
        };
        Some((&site.routes[index], normalise(sent.as_deref().unwrap_or(&path)).expect("a valid path").into_owned()))
    }

    pub fn route(&self, url: &str) -> &Route {
        self.follow(url).unwrap_or_else(|| panic!("no route for {url}")).0
    }

    pub fn forward(&self, url: &str) -> &Forward {
        match &self.route(url).action {
            Action::Forward(forward) => forward,
            other => panic!("{url}: {other:?}, with the notes {:?}", self.decision.notes),
        }
    }

    /// The key of the Service that gets a request, or the gateway's own response.
    pub fn answer(&self, url: &str) -> String {
        match self.follow(url).map(|(route, _)| &route.action) {
            Some(Action::Forward(forward)) => self.decision.backends[&forward.backend].backend.service.clone(),
            Some(Action::Redirect { status, location }) => format!("{status} {location}"),
            Some(Action::Fail { status, .. }) => status.to_string(),
            Some(Action::Refuse) => "503".to_owned(),
            Some(other) => panic!("no Ingress has the action {other:?}"),
            None => "404".to_owned(),
        }
    }

    #[track_caller]
    pub fn expect(&self, responses: Pairs<'_>) {
        for (url, want) in responses {
            assert_eq!(self.answer(url), *want, "{url}, with the notes {:?}", self.decision.notes);
        }
    }

    /// The reasons of an Ingress's notes. A fatal one ends with `!`.
    pub fn reasons(&self, key: &str) -> Vec<String> {
        self.decision.notes[key]
            .iter()
            .map(|it| format!("{}{}", it.reason, if it.is_fatal { "!" } else { "" }))
            .collect()
    }

    pub fn messages(&self, key: &str) -> String {
        self.decision.notes[key].iter().map(|note| note.message.as_str()).collect::<Vec<_>>().join("\n")
    }
}

pub const NO_NOTES: [&str; 0] = [];
