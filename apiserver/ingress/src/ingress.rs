//! Checks one Ingress, without looking at other objects. The caller keeps the result until the Ingress changes.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::OnceLock,
};

use crate::{
    annotations::Options,
    endpoints::BackendRef,
    note::{Note, Stage},
    objects::{self, HttpPath, IngressBackend, IngressSpec, IngressTls, Metadata, WithSpec},
    paths::Path,
    text::{self, quoted},
};

/// The notes of one Ingress.
const NOTES: usize = 100;

/// An Ingress that the gateway serves.
#[derive(Debug)]
pub struct Ingress {
    /// `NAMESPACE/NAME`.
    pub key: String,
    pub(crate) namespace: String,
    created_ms: i64,
    pub(crate) options: Options,
    /// About the bytes of one route, without its path, its backend and the users' passwords.
    pub(crate) route_bytes: usize,
    /// The rules by host. The host "" has the rules without a host, and the default backend.
    pub(crate) hosts: BTreeMap<String, HostRules>,
    /// Whether `spec.rules` is not empty.
    pub(crate) has_rules: bool,
    pub(crate) notes: Vec<Note>,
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
    /// See [`Rule::invalid_pattern`].
    invalid_pattern: OnceLock<Option<Box<InvalidPath>>>,
}

/// The consequences of an invalid path.
#[derive(Debug)]
pub(crate) struct InvalidPath {
    pub note: Note,
    /// The rule that refuses its requests. A guarded Ingress needs it, so that they do not fall to a shorter path
    /// without the guard.
    pub refusal: Rule,
}

impl InvalidPath {
    fn new(path: &str, problem: &str) -> InvalidPath {
        let message = format!("the gateway does not serve the path {}: {problem}", quoted(path));
        let refusal = Rule::new(Path::around_invalid(path), Target::Nothing);
        InvalidPath { note: Note::fatal(Stage::Route, "InvalidRule", message), refusal }
    }
}

impl Rule {
    fn new(path: Path, target: Target) -> Rule {
        Rule { path, target, invalid_pattern: OnceLock::new() }
    }

    /// Checks the pattern at the first call. So the patterns above the limit of a namespace cost no time.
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
    /// The rule is invalid.
    Nothing,
}

impl Ingress {
    /// Reads an Ingress. `content` is its JSON.
    #[must_use]
    pub fn read(metadata: Metadata<'_>, content: &str) -> Ingress {
        let (options, mut notes) = Options::read(metadata.namespace, metadata.annotations);
        let WithSpec::<IngressSpec> { spec } = objects::read(content).unwrap_or_else(|error| {
            let message = format!("the gateway cannot read the spec: {}", quoted(&error.to_string()));
            notes.push(Note::fatal(Stage::Route, "InvalidRule", message));
            WithSpec::default()
        });
        let key = format!("{}/{}", metadata.namespace, metadata.name);
        let mut ingress = Ingress {
            route_bytes: options.route_bytes() + key.len(),
            key,
            namespace: metadata.namespace.to_owned(),
            created_ms: metadata.created_ms,
            options,
            hosts: BTreeMap::new(),
            has_rules: !spec.rules.is_empty(),
            notes,
        };
        for rule in &spec.rules {
            ingress.add_rule(&rule.host, &rule.http.paths);
        }
        ingress.add_implied_rules(spec.default_backend.as_ref());
        ingress.add_tls(&spec.tls);
        keep_most_important(&mut ingress.notes);
        ingress
    }

    /// Sorts Ingresses so that the oldest comes first. [`crate::hosts`] and [`crate::sites`] need this order.
    pub fn sort(ingresses: &mut [&Ingress]) {
        ingresses.sort_by_key(|ingress| (ingress.created_ms, ingress.key.as_str()));
    }

    /// The hosts that the Ingress asks for. A canary only joins the routes of another Ingress.
    pub(crate) fn claims(&self) -> impl Iterator<Item = &str> + Clone {
        self.hosts.keys().map(String::as_str).filter(|_| self.options.canary.is_none())
    }

    fn add_rule(&mut self, host: &str, paths: &[HttpPath]) {
        if !text::is_host(host) {
            let message = format!("a rule has the host {}: write a DNS name in lower case", quoted(host));
            self.notes.push(Note::fatal(Stage::Route, "InvalidRule", message));
            return;
        }
        let rules: Vec<Rule> = paths.iter().filter_map(|path| self.read_path(host, path)).collect();
        self.hosts.entry(host.to_owned()).or_default().rules.extend(rules);
    }

    fn read_path(&mut self, host: &str, rule: &HttpPath) -> Option<Rule> {
        match Path::read(&rule.path, rule.path_type, self.options.has_patterns) {
            Ok(path) => Some(Rule::new(path, self.target(&rule.backend, Some(host)))),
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
            let note = Note::fatal(Stage::Service, "InvalidBackend", message);
            self.notes.push(Note {
                host: host.map(str::to_owned),
                is_fatal: host.is_some() || !self.has_rules,
                ..note
            });
            Target::Nothing
        })
    }

    fn add_implied_rules(&mut self, default_backend: Option<&IngressBackend>) {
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

    /// A host takes the entry that names it, else the one with its wildcard, else one without hosts.
    fn add_tls(&mut self, entries: &[IngressTls]) {
        let mut secrets: HashMap<&str, &str> = HashMap::new();
        for entry in entries {
            for host in entry.hosts.iter().map(String::as_str).chain(entry.hosts.is_empty().then_some("")) {
                secrets.entry(host).or_insert(&entry.secret_name);
            }
        }
        let mut unused: HashSet<&str> = secrets.keys().copied().filter(|host| !host.is_empty()).collect();
        for (host, rules) in &mut self.hosts {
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

/// Sorts notes by their stage, and removes repetitions. Of more than 100, the fatal ones stay.
pub fn keep_most_important(notes: &mut Vec<Note>) {
    notes.sort();
    notes.dedup();
    if notes.len() > NOTES {
        notes.sort_by_key(|note| !note.is_fatal);
        notes.truncate(NOTES);
        notes.sort();
    }
}
