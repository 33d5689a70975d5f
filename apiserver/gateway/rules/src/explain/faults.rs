//! Finds the failing routes and the broken Services of the whole cluster, for problem detection, in the words of
//! `minictl why`.
//!
//! Explaining every route would be too slow. So this starts from the signs of trouble: a fatal note (a diagnostic in
//! the routing table), an object that the table lacks, a NetworkPolicy, and a node's report of failing requests. A
//! route may have several faults, so that one broken rule does not hide another. The first cause that is found for a
//! backend is its fault.

use std::{
    cell::{LazyCell, OnceCell},
    collections::{BTreeMap, BTreeSet},
};

use minipod_api_types::ClusterView;
use minipod_decisions::{
    route_fault::{FaultEvidence, RouteFault},
    sleep::explains_lack_of_pods,
};
use minipod_proto::{
    Kind,
    v1::{FailingBackend, ProblemSubject, Time},
};
use minipod_routing::{
    NAMESPACE,
    gateway_api::{ApiKind, GROUP, Source},
    route::Route,
    table::{BACKEND_PREFIX, Backend, Row, SITE_PREFIX},
    traffic::{FailureReason, FailureStreak, rule_name},
};

use super::{
    IngressSummary, backend, blocked,
    inputs::{Cause, ExplanationInputs, MatchedRule, Steps, listed, service_and_port},
    nodes, responses,
    selection::ServiceSelection,
    subject_of,
    workloads::{ServiceSleepView, WorkloadLists},
};
use crate::{
    endpoints::NO_ENDPOINTS,
    gateway_api::ApiObject,
    note::{CANARY_UNUSED, Note, Stage},
    table::GatewayTable,
};

/// The faults of all Ingresses, Gateways, routes and Services.
pub fn faults(view: &dyn ClusterView, table: &GatewayTable, now: Time) -> Vec<RouteFault> {
    // A problem is visible to everybody in its namespace, so it must not reveal the objects of another one.
    let facts = ExplanationInputs { view, table, now, may_read: &|_, _| false };
    let mut search = FaultSearch {
        facts: &facts,
        workloads: WorkloadLists::default(),
        causes: BTreeMap::new(),
        unready: Vec::new(),
        asleep: BTreeSet::new(),
        backend_uses: OnceCell::new(),
    };

    search.unserved_ingresses();
    search.unserved_routes();
    search.fatal_notes();
    search.blocking_policies();
    search.failing_wakes();
    search.failing_requests();

    let services = search.broken_services();
    search.causes.into_values().chain(search.unready).chain(services).collect()
}

struct FaultSearch<'a> {
    facts: &'a ExplanationInputs<'a>,
    workloads: WorkloadLists,
    /// By the route's source, and the part of it that fails.
    causes: BTreeMap<(String, FailingPart), RouteFault>,
    /// The backends without a ready pod. That is usually their workload's problem, and must not mask another cause.
    unready: Vec<RouteFault>,
    /// The backends that lack endpoints only because their workload is scaled to zero.
    asleep: BTreeSet<String>,
    /// By source and backend. Filled on first use, because that decodes all sites.
    backend_uses: OnceCell<BTreeMap<(String, String), BackendUse>>,
}

/// Tells the faults of one route apart.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum FailingPart {
    /// All rules with this backend.
    Backend(String),
    /// One backend of one rule, according to a gateway.
    Requests { rule: String, backend: String },
    /// Whatever this cause describes.
    Other(String),
}

/// What a route needs a backend for.
#[derive(Default)]
struct BackendUse {
    /// See [`rule_name`].
    rules: BTreeSet<String>,
    is_auth_server: bool,
}

fn backend_uses(facts: &ExplanationInputs) -> BTreeMap<(String, String), BackendUse> {
    let mut uses: BTreeMap<_, BackendUse> = BTreeMap::new();
    for site in facts.sites_below(SITE_PREFIX) {
        for route in &site.routes {
            for (source, name) in used_backends(route) {
                let used = uses.entry((source.to_owned(), name.to_owned())).or_default();
                used.rules.insert(rule_name(&site.host, &route.path));
                used.is_auth_server |= route.guards.external.as_ref().is_some_and(|auth| auth.backend == name);
            }
        }
    }
    uses
}

/// What the gateways of the ready nodes report.
fn node_reports(facts: &ExplanationInputs) -> Vec<FailingBackend> {
    let nodes = facts.view.list(Kind::Node, "");
    let ready = nodes.iter().filter_map(|node| node.as_node()).filter(|node| node.is_ready());
    let warnings = ready.filter_map(|node| node.status().warnings.as_deref());
    warnings.flat_map(|warnings| warnings.failing_backends.iter().cloned()).collect()
}

/// For a rule whose configuration works: whether its route has a fault, which is not about this rule.
pub(super) fn only_other_rules_fail(facts: &ExplanationInputs, matched: &MatchedRule) -> bool {
    let mut reports = node_reports(facts);
    reports.retain(|report| report.route == matched.source);
    if reports.iter().any(|report| matched.rule.as_ref().is_none_or(|rule| *rule == report.rule)) {
        return false;
    }

    !reports.is_empty() || facts.table.notes.get(&matched.source).into_iter().flatten().any(|note| note.is_fatal)
}

fn fault_of(object: ProblemSubject, cause: Cause) -> RouteFault {
    RouteFault {
        object,
        reason: cause.reason,
        cause: cause.text,
        remedy: cause.remedy.to_owned(),
        service: None,
        workloads: Vec::new(),
        evidence: FaultEvidence::Configuration,
    }
}

fn service_subject(key: &str) -> ProblemSubject {
    let (namespace, name) = key.split_once('/').unwrap_or_default();
    ProblemSubject { kind: Kind::Service.name().to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
}

fn share_namespace(first_key: &str, second_key: &str) -> bool {
    first_key.split('/').next() == second_key.split('/').next()
}

/// The backends that get a route's requests, each after the source of the object that names it.
fn used_backends(route: &Route) -> Vec<(&str, &str)> {
    let source = route.source.as_str();
    let mut used = Vec::from_iter(route.guards.external.iter().map(|auth| (source, auth.backend.as_str())));
    for forward in route.action.forwards() {
        let canary = forward.canary.as_ref().filter(|canary| !backend::is_idle(canary));
        used.push((source, forward.backend.as_str()));
        used.extend(canary.map(|canary| (canary.source.as_str(), canary.backend.as_str())));
    }
    used
}

/// The sources of the canaries that get no requests.
fn idle_canaries(facts: &ExplanationInputs) -> BTreeSet<String> {
    let mut sources = BTreeSet::new();
    for route in facts.sites_below(SITE_PREFIX).flat_map(|site| site.routes) {
        let canaries = route.action.forwards().into_iter().filter_map(|forward| forward.canary.as_ref());
        sources.extend(canaries.filter(|canary| backend::is_idle(canary)).map(|canary| canary.source.clone()));
    }
    sources
}

impl FaultSearch<'_> {
    /// Adds a fault that the objects show. Its cause begins with the rules that use the backend.
    fn add(&mut self, source: &str, backend: Option<&str>, mut cause: Cause, evidence: FaultEvidence) {
        let Some(name) = backend else {
            return self.insert(source, FailingPart::Other(cause.text.clone()), None, cause, evidence);
        };

        let uses = self.backend_uses.get_or_init(|| backend_uses(self.facts));
        if let Some(used) = uses.get(&(source.to_owned(), name.to_owned())) {
            let role = if used.is_auth_server { "the auth server (auth-url) of " } else { "" };
            cause.text = format!("{role}{}: {}", listed(&used.rules), cause.text);
        }
        self.insert(source, FailingPart::Backend(name.to_owned()), backend, cause, evidence);
    }

    fn has_backend_fault(&self, source: &str, backend: &str) -> bool {
        self.causes.contains_key(&(source.to_owned(), FailingPart::Backend(backend.to_owned())))
    }

    fn insert(
        &mut self,
        source: &str,
        part: FailingPart,
        backend: Option<&str>,
        cause: Cause,
        evidence: FaultEvidence,
    ) {
        let mut fault = RouteFault { evidence, ..fault_of(subject_of(source), cause) };
        if let Some((service, _)) = backend.filter(|backend| share_namespace(backend, source)).map(service_and_port) {
            fault.service = Some(service_subject(service));
            if let Some(selection) = ServiceSelection::read(self.facts.view, service) {
                fault.workloads = selection.workloads(&mut self.workloads);
            }
        }

        if evidence == FaultEvidence::NoReadyPod {
            self.unready.push(fault);
        } else {
            self.causes.entry((source.to_owned(), part)).or_insert(fault);
        }
    }

    /// The Ingresses for which no controller is responsible.
    fn unserved_ingresses(&mut self) {
        let facts = self.facts;
        for stored in facts.view.list(Kind::Ingress, "") {
            if facts.table.notes.contains_key(&stored.key()) {
                continue;
            }

            let ingress = IngressSummary::read(&stored);
            if !ingress.may_have_other_controller(facts.view)
                && let Some(text) = ingress.class_problem(facts.view)
            {
                let remedy = "set spec.ingressClassName to an existing IngressClass";
                self.add(
                    &ingress.key,
                    None,
                    Cause { reason: "ClassMissing", text, remedy },
                    FaultEvidence::Configuration,
                );
            }
        }
    }

    /// The Gateway API routes for which no controller is responsible.
    fn unserved_routes(&mut self) {
        let facts = self.facts;
        for namespace in facts.view.list(Kind::Namespace, "") {
            for kind in ApiKind::ROUTES {
                for stored in
                    facts.view.custom_resources(&format!("{GROUP}/{}/", kind.plural()), &namespace.meta().name)
                {
                    let source = Source::new(kind, &stored.meta().namespace, &stored.meta().name).to_string();
                    if !facts.table.notes.contains_key(&source)
                        && let Some(cause) = missing_parent(facts, &ApiObject::of(kind, &stored))
                    {
                        self.add(&source, None, cause, FaultEvidence::Configuration);
                    }
                }
            }
        }
    }

    fn fatal_notes(&mut self) {
        let facts = self.facts;
        let idle = LazyCell::new(|| idle_canaries(facts));
        for (source, notes) in &facts.table.notes {
            // The visitors of an unused canary are served by the main Ingress.
            let mut fatal = Vec::from_iter(notes.iter().filter(|note| note.is_fatal && note.reason != CANARY_UNUSED));
            if fatal.is_empty() || Source::parse(source).is_some_and(|source| !source.kind.has_explanation()) {
                continue;
            }

            fatal.sort();
            for note in fatal {
                if let Some((cause, evidence)) = self.cause_of_note(source, note)
                    && !idle.contains(source)
                {
                    self.add(source, note.backend.as_deref(), cause, evidence);
                }
            }
        }
    }

    /// `None` if the note is about an app that is scaled to zero.
    fn cause_of_note(&mut self, source: &str, note: &Note) -> Option<(Cause, FaultEvidence)> {
        let text = match &note.host {
            Some(host) if note.backend.is_none() => format!("{host}: {}", note.message),
            _ => note.message.clone(),
        };
        let stated = Cause { reason: note.reason, text, remedy: "" };
        if note.reason != NO_ENDPOINTS {
            return Some((stated, FaultEvidence::Configuration));
        }

        let (service, port) = service_and_port(note.backend.as_deref()?);
        let Some(selection) = ServiceSelection::read(self.facts.view, service) else {
            let remedy = "give the Service a selector, or an EndpointSlice with a ready endpoint";
            return Some((Cause { remedy, ..stated }, FaultEvidence::Configuration));
        };

        match selection.mistake(Some(port), &mut self.workloads) {
            Some(mistake) if share_namespace(service, source) => Some((mistake, FaultEvidence::Configuration)),
            Some(_) => Some((stated, FaultEvidence::Configuration)),
            None if selection.workloads(&mut self.workloads).is_empty() => None,
            None => Some((stated, FaultEvidence::NoReadyPod)),
        }
    }

    fn blocking_policies(&mut self) {
        let facts = self.facts;
        let blocked = blocked::backends(facts);
        if blocked.is_empty() {
            return;
        }

        let gateways = nodes::callers(facts);
        for route in facts.sites_below(SITE_PREFIX).flat_map(|site| site.routes) {
            let Some(row) = used_backends(&route).into_iter().find_map(|(_, name)| blocked.get(name)) else { continue };
            if self.has_backend_fault(&route.source, &row.name) {
                continue;
            }

            let mut steps = Steps::default();
            if share_namespace(&row.name, &route.source) {
                let may_read = |_: Kind, key: &str| share_namespace(key, &route.source);
                let namespace = row.name.split('/').next().unwrap_or_default();
                let own = ExplanationInputs { may_read: &may_read, ..*facts };
                backend::policy(&own, namespace, &row.endpoints, &gateways, &mut steps);
            }

            let text =
                steps.first_wrong().unwrap_or_else(|| format!("a NetworkPolicy keeps the gateway from {}", row.name));
            let cause = Cause { reason: "NetworkPolicyDenies", text, remedy: "" };
            self.add(&route.source, Some(&row.name), cause, FaultEvidence::Configuration);
        }
    }

    /// The backends whose requests wait in vain for a workload that is scaled to zero. They have no note.
    fn failing_wakes(&mut self) {
        let facts = self.facts;
        let gateways = LazyCell::new(|| nodes::callers(facts));
        let mut notes = BTreeMap::new();
        for row in facts.rows_below(BACKEND_PREFIX) {
            let Row::Backend(Backend { name, wake: Some(wake), .. }) = row else { continue };
            let (service, _) = service_and_port(&name);
            let view = ServiceSleepView::new(facts.view, service, &mut self.workloads);
            let note = if explains_lack_of_pods(service, &view) {
                self.asleep.insert(name.clone());
                let of_service = ExplanationInputs { view: &view, ..*facts };
                let mut steps = Steps::default();
                backend::policy_of_wake(&of_service, service, wake.address.port(), &gateways, &mut steps);
                let Some(text) = steps.first_wrong() else { continue };
                Note::fatal(Stage::Endpoints, "NetworkPolicyDenies", text)
            } else {
                Note::fatal(Stage::Endpoints, NO_ENDPOINTS, format!("the Service {service} has no ready pod"))
            };
            notes.insert(name.clone(), Note { backend: Some(name), ..note });
        }
        if notes.is_empty() {
            return;
        }

        let mut seen = BTreeSet::new();
        for route in facts.sites_below(SITE_PREFIX).flat_map(|site| site.routes) {
            for (source, name) in used_backends(&route) {
                if let Some(note) = notes.get(name)
                    && seen.insert((source.to_owned(), name.to_owned()))
                    && let Some((cause, evidence)) = self.cause_of_note(source, note)
                {
                    self.add(source, Some(name), cause, evidence);
                }
            }
        }
    }

    fn failing_requests(&mut self) {
        let facts = self.facts;
        // Without routes no report counts, and reading the reports decodes every node.
        if facts.table.notes.is_empty() {
            return;
        }

        let mut reports = node_reports(facts);
        reports.sort_by_key(|report| std::cmp::Reverse(report.span_seconds));

        for report in reports {
            // A node's report lags behind the table. An app that has gone back to sleep is still broken.
            let has_endpoints = facts.backend(&report.backend).is_some_and(|row| !row.endpoints.is_empty());
            if self.has_backend_fault(&report.route, &report.backend)
                || !facts.table.notes.contains_key(&report.route)
                || !(has_endpoints || self.asleep.contains(&report.backend))
            {
                continue;
            }

            let streak = FailureStreak {
                source: report.route.clone(),
                rule: report.rule.clone(),
                backend: report.backend.clone(),
                reason: FailureReason::from_name(&report.reason),
                status: u16::try_from(report.http_status).unwrap_or_default(),
                ..FailureStreak::default()
            };
            let evidence = FaultEvidence::Requests { since: report.since, span_s: report.span_seconds };
            let part = FailingPart::Requests { rule: report.rule, backend: report.backend.clone() };
            self.insert(&report.route, part, Some(&report.backend), responses::cause_of(facts, &streak), evidence);
        }
    }

    /// The Services with a mistake that is not the fault of a route already.
    fn broken_services(&mut self) -> Vec<RouteFault> {
        let view = self.facts.view;
        let of_routes = self.causes.values().filter_map(|fault| fault.service.as_ref());
        let reported = BTreeSet::from_iter(of_routes.map(|service| format!("{}/{}", service.namespace, service.name)));

        let mut faults = Vec::new();
        for stored in view.list(Kind::Service, "") {
            // Operators keep Services for roles that no pod has yet, and monitoring charts add Services for the pods of
            // Kubernetes' control plane.
            let may_be_empty = !stored.meta().owner_references.is_empty() || stored.meta().namespace == NAMESPACE;
            let key = stored.key();
            if !may_be_empty
                && !reported.contains(&key)
                && let Some(selection) = ServiceSelection::read(view, &key)
                && let Some(mistake) = selection.mistake(None, &mut self.workloads)
            {
                faults.push(fault_of(service_subject(&key), mistake));
            }
        }
        faults
    }
}

/// The cause if each Gateway of a route is missing, or has a class that is missing.
fn missing_parent(facts: &ExplanationInputs, route: &ApiObject) -> Option<Cause> {
    let mut reasons = Vec::new();
    for parent in route.parents() {
        let Some(gateway) = facts.api_object(&parent) else {
            reasons.push("GatewayMissing");
            continue;
        };
        if facts.api_object(&Source::new(ApiKind::GatewayClass, "", gateway.class()?)).is_some() {
            return None;
        }
        reasons.push(if parent.namespace == route.source.namespace { "ClassMissing" } else { "GatewayMissing" });
    }

    let reason = *reasons.first()?;
    let may_read = |_: Kind, key: &str| share_namespace(key, &route.source.namespace);
    let mut steps = Steps::default();
    super::gateways::object(&ExplanationInputs { may_read: &may_read, ..*facts }, &route.source, &mut steps);
    Some(Cause { reason, text: steps.first_wrong()?, remedy: "" })
}
