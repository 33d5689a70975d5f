//! The inputs of a `minictl why` explanation, and its list of steps.

use std::collections::HashSet;

use minipod_api_types::ClusterView;
use minipod_proto::{
    Kind,
    v1::{Time, route_explanation::Step},
};
use minipod_routing::{
    route::Route,
    table::{BACKEND_PREFIX, Backend, Row, SITE_PREFIX, Site},
    traffic::{FailureStreak, rule_name},
};

use crate::{
    note::{CERTIFICATE_MISSING, Note, Stage},
    table::GatewayTable,
};

/// The maximum number of steps, so that the response fits into one gRPC message.
const MAX_STEPS: usize = 1_000;
/// Maximum length of a step's text, in characters.
const TEXT_CHARS: usize = 800;
/// Maximum number of names in one sentence.
const MAX_NAMES: usize = 5;

/// The data that an explanation may use.
pub struct ExplanationInputs<'a> {
    /// The cluster's objects.
    pub view: &'a dyn ClusterView,
    /// The routing table of the gateways (the built-in ingress proxies). A *site* is its row for one virtual host.
    pub table: &'a GatewayTable,
    /// The current time.
    pub now: Time,
    /// Whether the caller may read the object with this key. For [`Kind::Custom`] the key is a formatted `Source`. No
    /// step reveals another tenant's objects.
    pub may_read: &'a dyn Fn(Kind, &str) -> bool,
}

impl<'a> ExplanationInputs<'a> {
    pub(super) fn row(&self, key: &str) -> Option<Row> {
        Row::from_json(self.table.rows.get(key)?).ok()
    }

    pub(super) fn site(&self, host: &str) -> Option<Site> {
        match self.row(&format!("{SITE_PREFIX}{host}"))? {
            Row::Site(site) => Some(site),
            _ => None,
        }
    }

    pub(super) fn backend(&self, name: &str) -> Option<Backend> {
        match self.row(&format!("{BACKEND_PREFIX}{name}"))? {
            Row::Backend(backend) => Some(backend),
            _ => None,
        }
    }

    /// The note about a missing TLS Secret, if visitors of this host get a certificate from the cluster instead.
    #[must_use]
    pub fn missing_secret_note(&self, host: &str) -> Option<&'a Note> {
        let ingresses = self.table.uncertified_hosts.get(host)?;
        let mut notes = ingresses.iter().flat_map(|key| self.notes(key, host));
        let note = notes.find(|note| note.reason == CERTIFICATE_MISSING)?;

        let is_passed_through = self.site(host).is_some_and(|site| site.passthrough.is_some());
        (!is_passed_through).then_some(note)
    }

    /// The notes (diagnostics) of an Ingress that apply to one of its hosts.
    pub(super) fn notes(&self, key: &str, host: &str) -> Vec<&'a Note> {
        let all = self.table.notes.get(key).into_iter().flatten();
        all.filter(|note| note.host.as_deref().is_none_or(|its| its == host)).collect()
    }
}

/// Splits a backend's name into the Service's key, and the name or number of its port.
pub(super) fn service_and_port(backend: &str) -> (&str, &str) {
    backend.rsplit_once(':').unwrap_or((backend, ""))
}

/// Why requests fail. A step and a problem show the same text.
pub(super) struct Cause {
    /// The code for programs.
    pub reason: &'static str,
    pub text: String,
    /// What to change. Empty if the text says it.
    pub remedy: &'static str,
}

/// The part of an Ingress or a route that an explanation is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MatchedRule {
    /// See [`Route::source`].
    pub source: String,
    /// See [`rule_name`]. `None`: all rules.
    pub rule: Option<String>,
}

impl MatchedRule {
    /// Whether these failures belong to the rule.
    #[must_use]
    pub fn covers(&self, streak: &FailureStreak) -> bool {
        self.source == streak.source && self.rule.as_ref().is_none_or(|rule| *rule == streak.rule)
    }
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepResult {
    Passes,
    Warning,
    Fails,
}

/// The steps so far.
#[derive(Default)]
pub(super) struct Steps {
    pub list: Vec<Step>,
    /// The rules that get the request.
    pub matched: Vec<MatchedRule>,
    /// The sources of the Ingresses and routes that list the request's host, but do not get the request.
    pub unserved: Vec<String>,
    /// The messages of the notes in the list. A note about a whole Ingress must appear only once.
    reported: HashSet<String>,
}

impl Steps {
    pub fn add(&mut self, name: &str, verdict: StepResult, text: impl Into<String>) {
        let mut text: String = text.into();
        if let Some((end, _)) = text.char_indices().nth(TEXT_CHARS) {
            text.replace_range(end.., "…");
        }
        if self.list.len() < MAX_STEPS {
            let is_wrong = verdict == StepResult::Fails;
            let is_warning = verdict == StepResult::Warning;
            self.list.push(Step { name: name.to_owned(), text, is_wrong, is_warning });
        }
    }

    /// Records the route that gets the request.
    pub fn matches(&mut self, site: &Site, route: &Route) {
        let matched = MatchedRule { source: route.source.clone(), rule: Some(rule_name(&site.host, &route.path)) };
        if !self.matched.contains(&matched) {
            self.matched.push(matched);
        }
    }

    /// The text of the first step at which a request fails.
    pub fn first_wrong(self) -> Option<String> {
        self.list.into_iter().find(|step| step.is_wrong).map(|step| step.text)
    }

    pub fn passes(&mut self, name: &str, text: impl Into<String>) {
        self.add(name, StepResult::Passes, text);
    }

    pub fn warning(&mut self, name: &str, text: impl Into<String>) {
        self.add(name, StepResult::Warning, text);
    }

    pub fn wrong(&mut self, name: &str, text: impl Into<String>) {
        self.add(name, StepResult::Fails, text);
    }

    /// Adds the notes of one stage. A fatal note gets the result `worst`, and any other is a warning.
    pub fn notes(&mut self, notes: &[&Note], stage: Stage, worst: StepResult) {
        let name = match stage {
            Stage::Listener => "listener",
            Stage::Certificate => "certificate",
            Stage::Route => "route",
            Stage::Guard => "guard",
            Stage::Service => "service",
            Stage::Endpoints => "endpoints",
        };
        for note in notes.iter().filter(|note| note.stage == stage) {
            if self.reported.insert(note.message.clone()) {
                self.add(name, if note.is_fatal { worst } else { StepResult::Warning }, note.message.as_str());
            }
        }
    }
}

/// Lists the first few names, separated by commas, and counts the rest.
pub(super) fn listed<T: ToString>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first: Vec<String> = names.by_ref().take(MAX_NAMES).map(|name| name.to_string()).collect();
    match names.count() {
        0 => first.join(", "),
        others => format!("{} and {others} more", first.join(", ")),
    }
}
