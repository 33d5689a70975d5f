//! The Ingress step of the datastore's migration. Only `minipod_apiserver_migrate` calls it.
//!
//! Up to format 5, an Ingress without the annotation `minipod.dev/enforced` was served by the rules of the release that
//! had stored it. Now all Ingresses follow the same rules, and that must not expose an app:
//!
//! | without the marker | migration |
//! |---|---|
//! | an annotation was ignored | sets it aside, unless it is an access rule |
//! | the gateway answered 503 | blocks the Ingress |
//! | a rewrite or a pattern matched other requests than now | blocks the Ingress and its hosts |
//!
//! A block is an ordinary annotation that the gateway takes for an unsupported access rule, in the previous release
//! too. The owner lifts it by removing the annotation.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
};

use minipod_api_types::{self as api, IngressSpec};
use minipod_proto::{
    Kind,
    v1::{Object, ObjectMeta},
};
use minipod_routing::class::Classes;

use crate::{
    annotations::{
        AuthServer, RESPONSE_HEADERS, is_for_routes,
        unknown::{self, PREFIX},
    },
    ingress::{self, Ingress, Rule},
    objects::BackendService,
    paths::{REGEX_METACHARACTERS, Rank},
    text::quoted,
};

/// The annotation that blocks an Ingress. Its value is the reason.
pub const BLOCKS_INGRESS: &str = "minipod.ingress.kubernetes.io/blocked-by-migration";
/// The annotation that also blocks the other Ingresses of its hosts, as any unsupported server snippet does.
pub const BLOCKS_HOSTS: &str = "minipod.ingress.kubernetes.io/server-snippet-blocked-by-migration";

const MARKER: &str = "minipod.dev/enforced";
/// The prefixes of the ingress-nginx annotations that needed the marker.
const MARKED_ANNOTATIONS: [&str; 17] = [
    "auth-always-set-cookie",
    "auth-cache-",
    "auth-keepalive",
    "auth-method",
    "auth-proxy-set-headers",
    "auth-request-redirect",
    "auth-signin-redirect-param",
    "auth-snippet",
    "configuration-snippet",
    "custom-headers",
    "from-to-www-redirect",
    "limit-connections",
    "server-alias",
    "server-snippet",
    "ssl-passthrough",
    "upstream-hash-by",
    "x-forwarded-prefix",
];
/// The controllers whose annotations were ignored without the marker.
const MARKED_DOMAINS: [&str; 8] = [
    "traefik.io",
    "traefik.containo.us",
    "ingress.cilium.io",
    "ingress.gcp.kubernetes.io",
    "networking.gke.io",
    "k8s.ngrok.com",
    "bunkerweb.io",
    "tailscale.com",
];
/// The nginx variables that needed no marker.
const UNMARKED_VARIABLES: [&str; 5] = ["escaped_request_uri", "request_uri", "http_host", "scheme", "host"];

/// An Ingress that the migration changes by more than its marker.
#[derive(Debug, Clone, PartialEq)]
pub struct MigratedIngress {
    /// The Ingress to store. It has the marker.
    pub ingress: Object,
    /// The annotations that it has lost.
    pub set_aside: Vec<String>,
    /// Why it is blocked, and with which annotation.
    pub block: Option<Block>,
}

/// Why the gateway answers 503 for an Ingress until its owner has checked it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// [`BLOCKS_INGRESS`] or [`BLOCKS_HOSTS`].
    pub annotation: &'static str,
    /// A sentence without a final period.
    pub reason: String,
}

/// What became of an annotation without the marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Treatment {
    /// It had its present effect, or it is an access rule that takes effect now.
    Keep,
    Ignored,
    Refused,
}

/// An Ingress that the gateway serves, without the annotations that it ignored.
struct Served {
    object: Object,
    parsed: Ingress,
    is_unmarked: bool,
    set_aside: Vec<String>,
}

/// The Ingresses of each host.
type Members<'a> = HashMap<&'a str, Vec<&'a Served>>;

/// Migrates the Ingresses among `objects`, which must also have the IngressClasses and the Services. Those of other
/// controllers stay as they are.
///
/// Store the results in their order, and mark the remaining Ingresses only afterwards. An interrupted migration can
/// then be repeated.
#[must_use]
pub fn migrate_ingresses(objects: &[&Object]) -> Vec<MigratedIngress> {
    let of_kind = |kind: Kind| objects.iter().copied().filter(move |object| object.kind_of() == Some(kind));
    let classes = classes_after_start(of_kind(Kind::IngressClass).collect());
    let external_names: HashSet<String> = of_kind(Kind::Service)
        .filter(|service| BackendService::of(service).is_external_name())
        .map(|service| format!("{}/{}", service.meta().namespace, service.meta().name))
        .collect();

    let mut served: Vec<Served> = of_kind(Kind::Ingress).filter_map(|object| Served::read(object, &classes)).collect();
    served.sort_by(|a, b| (a.parsed.created_ms, &a.parsed.key).cmp(&(b.parsed.created_ms, &b.parsed.key)));

    let mut members = Members::new();
    for ingress in &served {
        for host in ingress.parsed.hosts.keys() {
            members.entry(host).or_default().push(ingress);
        }
    }
    let changed_hosts: HashSet<&str> =
        members.iter().filter(|(host, members)| routes_differently(host, members)).map(|(host, _)| *host).collect();

    let mut migrated: Vec<MigratedIngress> = served
        .iter()
        .filter(|ingress| ingress.is_unmarked)
        .map(|ingress| ingress.migrated(ingress.block(&members, &changed_hosts, &external_names)))
        .filter(|migrated| migrated.block.is_some() || !migrated.set_aside.is_empty())
        .collect();
    migrated.sort_by_key(|migrated| migrated.block.is_none());
    migrated
}

/// Whether the marker made a difference to how an Ingress was served.
pub(crate) fn depends_on_marker(meta: &ObjectMeta, spec: &IngressSpec) -> bool {
    meta.annotations.keys().any(|name| is_for_routes(name))
        || spec.paths().any(|rule| rule.path.contains(REGEX_METACHARACTERS))
}

/// The API server creates the built-in class if it is missing, but not as the default class.
fn classes_after_start(stored: Vec<&Object>) -> Classes {
    let has_built_in = stored.iter().any(|class| class.meta().name == minipod_routing::CLASS);
    let mut classes = ingress::classes(stored);
    if !has_built_in {
        classes.add(minipod_routing::CLASS, &BTreeMap::new(), minipod_routing::CONTROLLER);
    }
    classes
}

impl Served {
    fn read(stored: &Object, classes: &Classes) -> Option<Served> {
        let meta = stored.meta();
        let spec = api::Ingress::of(stored).spec;
        if !classes.serves(spec.class(meta)) {
            return None;
        }

        let is_unmarked = !meta.annotations.contains_key(MARKER) && depends_on_marker(meta, &spec);
        let mut object = stored.clone();
        let set_aside = object
            .meta_mut()?
            .annotations
            .extract_if(.., |name, value| is_unmarked && treatment(name, value.trim()) == Treatment::Ignored)
            .map(|(name, _)| name)
            .collect();

        Some(Served { parsed: Ingress::of(&object, classes), object, is_unmarked, set_aside })
    }

    fn block(
        &self,
        members: &Members,
        changed_hosts: &HashSet<&str>,
        external_names: &HashSet<String>,
    ) -> Option<Block> {
        let of_hosts = |reason| Some(Block { annotation: BLOCKS_HOSTS, reason });
        let of_ingress = |reason| Some(Block { annotation: BLOCKS_INGRESS, reason });

        if let Some(target) = self.dropped_rewrite() {
            return of_hosts(format!("requests that were rewritten to {} would keep their own paths", quoted(target)));
        }
        if let Some(host) = self.parsed.hosts.keys().find(|host| changed_hosts.contains(host.as_str())) {
            return of_hosts(format!("some requests for the host {} would match another rule", quoted(host)));
        }
        if self.parsed.options.is_refused {
            return None;
        }
        if self.may_ask_other_namespace(members, external_names) {
            return of_ingress("the gateway has refused an auth-url in another namespace so far".to_owned());
        }

        let annotations = &self.object.meta().annotations;
        let (name, _) = annotations.iter().find(|(name, value)| treatment(name, value.trim()) == Treatment::Refused)?;
        of_ingress(format!("the gateway has refused the annotation {} so far", quoted(name)))
    }

    /// The target of a rewrite that applied to every rule, and hid the other paths of the backend. The target `/` never
    /// did, because many manifests set it for no reason.
    fn dropped_rewrite(&self) -> Option<&String> {
        let target = self.parsed.options.forward.rewrite.as_ref().filter(|target| *target != "/")?;
        let mut rules = self.parsed.hosts.values().flat_map(|host| &host.rules);
        rules.any(|rule| !rule.is_exact && self.parsed.rewrite_of(rule).is_none()).then_some(target)
    }

    fn may_ask_other_namespace(&self, members: &Members, external_names: &HashSet<String>) -> bool {
        let namespace = &self.parsed.namespace;
        let is_shared = |host: &String| {
            members.get(host.as_str()).into_iter().flatten().any(|member| member.parsed.namespace != *namespace)
        };

        match self.parsed.options.guards.external.as_ref().map(|external| &external.server) {
            Some(AuthServer::Service(server)) => {
                server.names()[0] != namespace.as_str() || external_names.contains(&server.service)
            }
            Some(AuthServer::Host(host)) => is_shared(host),
            Some(AuthServer::SameHost) => self.parsed.hosts.keys().any(is_shared),
            None => false,
        }
    }

    fn migrated(&self, block: Option<Block>) -> MigratedIngress {
        let mut ingress = self.object.clone();
        if let Some(meta) = ingress.meta_mut() {
            meta.annotations.insert(MARKER.to_owned(), "true".to_owned());
            meta.annotations.extend(block.clone().map(|block| (block.annotation.to_owned(), block.reason)));
        }
        MigratedIngress { ingress, set_aside: self.set_aside.clone(), block }
    }
}

fn treatment(annotation: &str, value: &str) -> Treatment {
    let was_refused =
        !unknown::is_in(annotation, &MARKED_DOMAINS) && unknown::looks_like_access_rule(annotation, value);

    match annotation.strip_prefix(PREFIX) {
        Some("satisfy") if value == "any" => Treatment::Refused,
        Some("rewrite-target") if value.contains('?') || value.starts_with("http") => Treatment::Refused,
        Some("upstream-vhost") if value.contains('$') => Treatment::Refused,
        Some("auth-url" | "auth-signin" | "permanent-redirect" | "temporal-redirect") if has_marked_variable(value) => {
            Treatment::Refused
        }
        Some("limit-connections") => Treatment::Keep,
        Some(name) if MARKED_ANNOTATIONS.iter().any(|start| name.starts_with(start)) => {
            if was_refused {
                Treatment::Refused
            } else {
                Treatment::Ignored
            }
        }
        None if annotation == RESPONSE_HEADERS => Treatment::Ignored,
        None if was_refused && unknown::is_of_controller(annotation) => Treatment::Refused,
        // The other annotations of other controllers are access rules, or have no effect.
        _ => Treatment::Keep,
    }
}

fn has_marked_variable(text: &str) -> bool {
    text.split('$').skip(1).any(|rest| !UNMARKED_VARIABLES.iter().any(|name| rest.starts_with(name)))
}

/// Whether a request for a host may get another rule than before. When in doubt, returns true.
fn routes_differently(host: &str, members: &[&Served]) -> bool {
    if !members.iter().any(|member| member.is_unmarked) {
        return false;
    }

    let rules: Vec<(&Served, &Rule)> = members
        .iter()
        .flat_map(|member| member.parsed.hosts[host].rules.iter().map(move |rule| (*member, rule)))
        .collect();
    let has_patterns = members.iter().any(|member| member.parsed.options.treats_path_as_regex("/"))
        || rules.iter().any(|(member, rule)| member.parsed.options.treats_path_as_regex(rule.location()));

    loses_guarded_rule(&rules)
        || (has_patterns && (gains_pattern(&rules) || changes_order(&rules) || widens_guarded_rule(members)))
}

/// A rule with access rules was served even if an older rule had the same text and another matcher.
fn loses_guarded_rule(rules: &[(&Served, &Rule)]) -> bool {
    let mut first_matchers = HashMap::new();
    rules.iter().any(|(member, rule)| {
        let first = *first_matchers.entry((&rule.text, rule.is_exact)).or_insert(&rule.path.test);
        member.is_unmarked && member.parsed.options.is_guarded() && !rule.text.is_empty() && *first != rule.path.test
    })
}

/// A path that looks like a pattern was plain text, unless its own Ingress asked for patterns.
fn gains_pattern(rules: &[(&Served, &Rule)]) -> bool {
    rules.iter().any(|(member, rule)| {
        let was_pattern = !rule.is_exact && member.parsed.options.treats_path_as_regex(&rule.text);
        member.is_unmarked && !was_pattern && rule.text.contains(REGEX_METACHARACTERS)
    })
}

/// Paths of the same rank were ordered by age, and are now ordered by their text.
fn changes_order(rules: &[(&Served, &Rule)]) -> bool {
    let mut ranked: Vec<&Rule> =
        rules.iter().map(|(_, rule)| *rule).filter(|rule| matches!(rule.path.rank, Rank::Length(_))).collect();
    ranked.sort_by_key(|rule| rule.path.rank);

    ranked.iter().enumerate().any(|(index, first)| {
        ranked[index + 1..].iter().any(|second| position(second) < position(first) && may_overlap(first, second))
    })
}

fn position(rule: &Rule) -> Reverse<(usize, &str)> {
    Reverse((rule.text.len(), &rule.text))
}

fn may_overlap(a: &Rule, b: &Rule) -> bool {
    a.path.start.bytes().zip(b.path.start.bytes()).all(|(a, b)| a.eq_ignore_ascii_case(&b))
}

/// On a host with patterns, `/a` with access rules also gets the requests for `/a-private`. These were refused if the
/// rules admit anybody, or if they would replace other access rules.
fn widens_guarded_rule(members: &[&Served]) -> bool {
    let guarded: Vec<&Served> = members.iter().copied().filter(|member| member.parsed.options.is_guarded()).collect();
    let Some(first) = guarded.first() else { return false };

    let differs = |member: &&Served| {
        let options = &member.parsed.options;
        options.is_stricter_than(&first.parsed.options) || first.parsed.options.is_stricter_than(options)
    };
    let admits_anybody = |member: &&Served| member.is_unmarked && member.parsed.options.admits_anonymous();
    guarded.iter().any(differs) || (guarded.len() < members.len() && guarded.iter().any(admits_anybody))
}
