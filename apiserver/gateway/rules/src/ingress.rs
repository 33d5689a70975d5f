//! Parses and validates one Ingress, without reading other objects. The caller caches the result until the Ingress
//! changes.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    net::IpAddr,
    sync::OnceLock,
};

use minipod_api_types::{
    self as api, ClusterView, HTTPIngressPath, IngressBackend, IngressClass, IngressSpec, IngressTLS, ParsedContent,
    PathType,
};
use minipod_proto::v1::{Object, ObjectMeta};
use minipod_routing::class::Classes;

use crate::{
    annotations::{AuthServer, Options, SnippetAction},
    endpoints::BackendRef,
    note::{Note, Stage},
    paths::Path,
    text::{self, quoted},
};

/// The maximum number of notes (diagnostics) per Ingress.
const NOTES: usize = 100;

/// An Ingress that the gateway (minipod's built-in ingress proxy) serves.
#[derive(Debug)]
pub struct Ingress {
    /// `NAMESPACE/NAME`.
    pub key: String,
    /// Its class, if that is an *internal* class: one with its own addresses.
    pub(crate) internal_class: Option<String>,
    pub(crate) namespace: String,
    pub(crate) created_ms: i64,
    /// See [`Ingress::into_orphan`].
    pub(crate) is_orphan: bool,
    pub(crate) options: Options,
    /// The approximate size of one route, excluding its path, backend and basic auth passwords.
    pub(crate) route_bytes: usize,
    /// The rules by host. The host "" has the rules without a host, and the default backend.
    pub(crate) hosts: BTreeMap<String, HostRules>,
    /// The names from `server-alias` and `from-to-www-redirect`.
    pub(crate) aliases: BTreeMap<String, Alias>,
    /// Whether `spec.rules` is not empty.
    pub(crate) has_rules: bool,
    /// The findings that need no other object.
    pub notes: Vec<Note>,
}

/// Another name of a host.
#[derive(Debug)]
pub(crate) struct Alias {
    pub host: String,
    /// Whether it redirects to the host. Otherwise it has the host's routes.
    pub redirects: bool,
    /// The TLS settings of the alias, without rules.
    pub tls: HostRules,
}

/// The part of an Ingress for one host.
#[derive(Debug, Default)]
pub(crate) struct HostRules {
    pub rules: Vec<Rule>,
    /// Whether `spec.tls` covers the host.
    pub has_tls: bool,
    /// `NAMESPACE/NAME` of the Secret with its certificate.
    pub secret: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Rule {
    pub path: Path,
    pub target: Target,
    /// The path as its owner wrote it. Empty for a rule that has none in `spec.rules`.
    pub text: String,
    /// Whether its `pathType` is `Exact`.
    pub is_exact: bool,
    /// See [`Rule::as_pattern`].
    patterns: [OnceLock<Box<Rule>>; 2],
    /// See [`Rule::invalid_pattern`].
    invalid_pattern: OnceLock<Option<Box<InvalidPath>>>,
}

/// The consequences of an invalid path.
#[derive(Debug)]
pub(crate) struct InvalidPath {
    pub note: Note,
    /// The rule that rejects its requests. An Ingress with access restrictions (`guards`) needs it, so that they do not
    /// fall through to a shorter, unprotected path.
    pub refusal: Rule,
}

impl InvalidPath {
    fn new(path: &str, problem: &str) -> InvalidPath {
        let message = format!("the gateway does not serve the path {}: {problem}", quoted(path));
        let refusal = Rule { text: path.to_owned(), ..Rule::new(Path::covering_invalid_path(path), Target::Nothing) };
        InvalidPath { note: Note::fatal(Stage::Route, "InvalidRule", message), refusal }
    }
}

impl Rule {
    fn new(path: Path, target: Target) -> Rule {
        let (patterns, invalid_pattern) = Default::default();
        Rule { path, target, text: String::new(), is_exact: false, patterns, invalid_pattern }
    }

    /// The rule with its text as a regular expression, optionally with an added slash. An invalid one rejects requests.
    pub fn as_pattern(&self, adds_slash: bool) -> &Rule {
        self.patterns[usize::from(adds_slash)].get_or_init(|| {
            let text = format!("{}{}", self.text, if adds_slash { "/" } else { "" });
            let rule = match Path::read(&text, &PathType::ImplementationSpecific, true) {
                Ok(path) if path.check_pattern().is_ok() => Rule::new(path, self.target.clone()),
                _ => Rule::new(Path::covering_invalid_path(&text), Target::Nothing),
            };
            Box::new(Rule { text: self.text.clone(), is_exact: self.is_exact, ..rule })
        })
    }

    /// The location path that ingress-nginx generates for the rule.
    pub fn location(&self) -> &str {
        if self.text.is_empty() { "/" } else { &self.text }
    }

    /// Validates the regex lazily, so that regexes beyond a namespace's limit cost no time.
    pub fn invalid_pattern(&self) -> Option<&InvalidPath> {
        let invalid = |problem: String| Box::new(InvalidPath::new(self.path.identity().1, &problem));
        self.invalid_pattern.get_or_init(|| self.path.check_pattern().err().map(invalid)).as_deref()
    }
}

#[derive(Debug, Clone)]
pub(crate) enum Target {
    Service(BackendRef),
    /// The redirect of the annotation `app-root`, to this path.
    AppRoot(String),
    /// A location or a rewrite of a snippet.
    Snippet(SnippetAction),
    /// The rule is invalid.
    Nothing,
}

/// Reads these IngressClasses.
pub fn classes<'a>(objects: impl IntoIterator<Item = &'a Object>) -> Classes {
    let mut classes = Classes::default();
    for class in objects {
        classes.add(&class.meta().name, &class.meta().annotations, &IngressClass::of(class).spec.controller);
    }
    classes
}

/// The IngressClasses of a cluster.
#[must_use]
pub fn classes_in(view: &dyn ClusterView) -> Classes {
    let mut classes = Classes::default();
    for class in view.list_typed::<IngressClass>("") {
        classes.add(class.name(), &class.meta().annotations, &class.spec.controller);
    }
    classes
}

/// The class that an Ingress specifies.
#[must_use]
pub fn class(ingress: &Object) -> Option<String> {
    api::Ingress::of(ingress).spec.class(ingress.meta()).map(str::to_owned)
}

impl Ingress {
    /// As [`Ingress::new`], for a whole object.
    #[must_use]
    pub fn of(object: &Object, classes: &Classes) -> Ingress {
        Ingress::new(object.meta(), &ParsedContent::of(object), classes)
    }

    /// Reads an Ingress. One with an invalid value in its spec has no rules, and one without a creation timestamp
    /// counts as the newest.
    #[must_use]
    pub fn new(meta: &ObjectMeta, content: &ParsedContent<api::Ingress>, classes: &Classes) -> Ingress {
        let mut ingress = Ingress::read(meta, content);
        if let Some(class) = classes.internal(content.value.spec.class(meta)) {
            ingress.make_internal(class, classes.addresses().get(class).cloned().unwrap_or_default());
        }
        ingress
    }

    /// Makes it an *orphan*: an Ingress whose class does not exist. Its paths are served at no address.
    #[must_use]
    pub fn into_orphan(mut self, class: &str) -> Ingress {
        self.make_internal(class, Vec::new());
        (self.is_orphan, self.options.is_refused) = (true, true);
        self
    }

    /// Serves the Ingress only at the addresses of its class.
    pub fn make_internal(&mut self, class: &str, addresses: Vec<IpAddr>) {
        if addresses.is_empty() {
            let message = format!("the IngressClass {class} has no valid address: fix its minipod.dev/addresses");
            self.notes.push(Note::fatal(Stage::Route, "InvalidClass", message));
        }
        self.route_bytes += text::json_bytes(&addresses);
        self.internal_class = Some(class.to_owned());
        self.options.guards.plain.addresses = Some(addresses);
    }

    /// As [`Ingress::new`], for a public class.
    #[must_use]
    pub fn read(meta: &ObjectMeta, content: &ParsedContent<api::Ingress>) -> Ingress {
        let mut notes = Vec::new();
        let mut spec = &content.value.spec;
        let no_rules = IngressSpec::default();
        if let Some(fault) = content.type_errors.iter().find(|fault| !fault.is_within("status")) {
            let message = format!("the gateway cannot read the spec: {}", quoted(&fault.to_string()));
            notes.push(Note::fatal(Stage::Route, "InvalidRule", message));
            spec = &no_rules;
        }

        let (options, of_options) = Options::read(&meta.namespace, &meta.annotations);
        notes.extend(of_options);
        let key = format!("{}/{}", meta.namespace, meta.name);
        let mut ingress = Ingress {
            route_bytes: options.route_bytes() + key.len(),
            key,
            namespace: meta.namespace.clone(),
            created_ms: meta.creation_timestamp.map_or(i64::MAX, |time| time.unix_ms()),
            is_orphan: false,
            options,
            internal_class: None,
            hosts: BTreeMap::new(),
            aliases: BTreeMap::new(),
            has_rules: !spec.rules.is_empty(),
            notes,
        };
        for rule in &spec.rules {
            ingress.add_rule(&rule.host, &rule.http().paths);
        }

        ingress.add_implied_rules(spec.default_backend.as_ref());
        ingress.add_aliases();
        ingress.add_tls(&spec.tls);
        keep_most_important(&mut ingress.notes);
        ingress
    }

    /// Sorts Ingresses so that the oldest comes first. [`crate::hosts`] and [`crate::sites`] need this order.
    pub fn sort(ingresses: &mut [&Ingress]) {
        ingresses.sort_by_key(|ingress| (ingress.created_ms, ingress.key.as_str()));
    }

    /// The hosts that the Ingress requests. A canary requests none, because it only joins another Ingress's routes.
    pub(crate) fn claims(&self) -> impl Iterator<Item = &str> + Clone {
        let hosts = self.hosts.keys().chain(self.aliases.keys()).map(String::as_str);
        hosts.filter(|_| self.options.canary.is_none() && !self.is_orphan)
    }

    /// The hosts whose other Ingresses can change the routes and the notes of this one.
    pub fn named_hosts(&self) -> impl Iterator<Item = &str> {
        let login = self.options.guards.external.iter().filter_map(|external| match &external.server {
            AuthServer::Host(host) => Some(host),
            AuthServer::Service(_) | AuthServer::SameHost => None,
        });
        login.chain(self.hosts.keys()).chain(self.aliases.keys()).map(String::as_str)
    }

    /// The rewritten path for a rule's requests. ingress-nginx rewrites nothing for an Ingress without rules.
    pub(crate) fn rewrite_of(&self, rule: &Rule) -> Option<&String> {
        self.options.rewrite_of(rule.location()).filter(|_| self.has_rules)
    }

    fn add_rule(&mut self, host: &str, paths: &[HTTPIngressPath]) {
        if !text::is_host(host) {
            let message = format!("a rule has the host {}: write a DNS name in lower case", quoted(host));
            self.notes.push(Note::fatal(Stage::Route, "InvalidRule", message));
            return;
        }
        let rules: Vec<Rule> = paths.iter().filter_map(|path| self.read_path(host, path)).collect();
        self.hosts.entry(host.to_owned()).or_default().rules.extend(rules);
    }

    fn read_path(&mut self, host: &str, rule: &HTTPIngressPath) -> Option<Rule> {
        let text = if rule.path.is_empty() { "/" } else { &rule.path }.to_owned();
        match Path::read(&text, &rule.path_type, self.options.treats_path_as_regex(&text)) {
            Ok(path) => {
                let is_exact = rule.path_type == PathType::Exact;
                Some(Rule { text, is_exact, ..Rule::new(path, self.target(&rule.backend, Some(host))) })
            }
            Err(problem) => {
                let InvalidPath { note, refusal } = InvalidPath::new(&rule.path, &problem);
                self.notes.push(note.at_host(host));
                self.options.is_guarded().then_some(refusal)
            }
        }
    }

    fn target(&mut self, backend: &IngressBackend, host: Option<&str>) -> Target {
        let service = backend.service.as_ref();
        let found = service.and_then(|service| BackendRef::new(&self.namespace, &service.name, service.port.clone()));
        found.map(Target::Service).unwrap_or_else(|| {
            let message = "a backend names no Service: write service.name and service.port".to_owned();
            let (host, is_fatal) = (host.map(str::to_owned), host.is_some() || !self.has_rules);
            self.notes.push(Note { host, is_fatal, ..Note::fatal(Stage::Service, "InvalidBackend", message) });
            Target::Nothing
        })
    }

    fn add_implied_rules(&mut self, default_backend: Option<&IngressBackend>) {
        for host in self.hosts.values_mut().filter(|_| self.options.canary.is_none()) {
            let rules = self.options.snippet_rules.iter().cloned();
            host.rules.extend(rules.map(|(path, reply)| Rule::new(path, Target::Snippet(reply))));
        }

        if let Some(backend) = default_backend {
            let target = self.target(backend, None);
            self.hosts.entry(String::new()).or_default();
            for host in self.hosts.values_mut() {
                host.rules.push(Rule::new(Path::default_backend(), target.clone()));
            }
        }

        if let Some(root) = self.options.app_root.as_ref().filter(|_| self.options.canary.is_none()) {
            for host in self.hosts.values_mut() {
                host.rules.push(Rule::new(Path::app_root(), Target::AppRoot(root.clone())));
            }
        }
    }

    fn add_aliases(&mut self) {
        let mut hosts = self.hosts.keys().filter(|host| !host.is_empty()).peekable();
        let first = hosts.peek().copied();
        let stated = self.options.aliases.iter().filter_map(|name| Some((name.clone(), first?, false)));
        let of_www = hosts
            .filter(|_| self.options.redirects_www)
            .map(|host| (host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned), host, true));
        for (name, host, redirects) in stated.chain(of_www) {
            if text::is_host(&name) && !self.hosts.contains_key(&name) {
                self.aliases.insert(name, Alias { host: host.clone(), redirects, tls: HostRules::default() });
            }
        }
    }

    /// A host uses the entry that lists it, else the one with its wildcard, else one without hosts.
    fn add_tls(&mut self, entries: &[IngressTLS]) {
        let mut secrets: HashMap<&str, &str> = HashMap::new();
        for entry in entries {
            for host in entry.hosts.iter().map(String::as_str).chain(entry.hosts.is_empty().then_some("")) {
                secrets.entry(host).or_insert(&entry.secret_name);
            }
        }

        let mut unused: HashSet<&str> = secrets.keys().copied().filter(|host| !host.is_empty()).collect();
        let aliases = self.aliases.iter_mut().map(|(name, alias)| (name, &mut alias.tls));
        for (host, rules) in self.hosts.iter_mut().chain(aliases) {
            let wildcard = text::wildcard_of(host).unwrap_or_default();
            unused.remove(host.as_str());
            unused.remove(wildcard.as_str());
            let secret = [host.as_str(), wildcard.as_str(), ""].into_iter().find_map(|name| secrets.get(name));
            rules.has_tls = secret.is_some();
            rules.secret = secret.filter(|name| text::is_name(name)).map(|name| format!("{}/{name}", self.namespace));
        }

        for host in unused {
            let message = format!("spec.tls names the host {}, but no rule has it: add a rule", quoted(host));
            self.notes.push(Note::warning(Stage::Certificate, "UnusedTlsHost", message).at_host(host));
        }
    }
}

/// Sorts notes by stage, and removes duplicates. If there are more than 100, the fatal ones take priority.
pub fn keep_most_important(notes: &mut Vec<Note>) {
    notes.sort();
    notes.dedup();
    if notes.len() > NOTES {
        notes.sort_by_key(|note| !note.is_fatal);
        notes.truncate(NOTES);
        notes.sort();
    }
}
