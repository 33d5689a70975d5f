//! The `service`, `endpoints` and `policy` steps of `minictl why`: whether the gateway (the built-in ingress proxy on
//! each node) finds pods for a route, and whether NetworkPolicies let it connect to them. `notes` are the diagnostics
//! recorded with the routing table.

use std::{
    collections::{BTreeSet, HashMap},
    net::{Ipv4Addr, SocketAddr},
};

use minipod_decisions::{
    policies::{Connection, ConnectionEnd, NamespacePolicies, address_of},
    sleep::{WakeDecision, decide_for_gateway, explains_lack_of_pods},
};
use minipod_proto::Kind;
use minipod_routing::{
    NAMESPACE, POD_LABEL_KEY, POD_LABEL_VALUE,
    route::{Action, Canary, Route},
    table::{BACKEND_PREFIX, Backend, Row},
};

use super::{
    inputs::{ExplanationInputs, StepResult, Steps, listed, service_and_port},
    selection::ServiceSelection,
    workloads::WorkloadLists,
};
use crate::note::{Note, Stage};

/// The maximum numbers of endpoints and gateways whose connections the `policy` step checks.
const MAX_ENDPOINTS: usize = 50;
pub(super) const MAX_GATEWAYS: usize = 10;
/// Every namespace has this label with its name.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// Adds the steps for each backend of a route that is not in `checked` yet. `gateways` has the addresses from which the
/// gateways connect to pods.
pub(super) fn check_all(
    facts: &ExplanationInputs,
    route: &Route,
    host: &str,
    gateways: &[Ipv4Addr],
    checked: &mut BTreeSet<String>,
    steps: &mut Steps,
) {
    let mut backends = Vec::new();
    backends.extend(route.guards.external.iter().map(|external| (&route.source, &external.backend)));
    backends.extend(route.action.forwards().into_iter().map(|forward| (&route.source, &forward.backend)));
    let mut canary = None;
    if let Action::Forward(forward) = &route.action {
        canary = forward.canary.as_ref().filter(|canary| (facts.may_read)(Kind::Ingress, &canary.source));
        if let Some(idle) = canary.take_if(|canary| is_idle(canary)) {
            steps.passes("route", format!("the canary {} has the weight 0, and gets no requests", idle.source));
        }
        backends.extend(canary.map(|canary| (&canary.source, &canary.backend)));
    }

    for (source, backend) in backends {
        if !checked.insert(backend.clone()) {
            continue;
        }
        if let Some(canary) = canary.filter(|canary| canary.backend == *backend) {
            steps.passes("route", format!("the canary {} leads some requests to {backend}", canary.source));
        }
        let mut notes = facts.notes(source, host);
        notes.retain(|note| note.backend.as_ref() == Some(backend));
        check(facts, source, backend, &notes, gateways, steps);
    }
}

fn check(
    facts: &ExplanationInputs,
    source: &str,
    backend: &str,
    notes: &[&Note],
    gateways: &[Ipv4Addr],
    steps: &mut Steps,
) {
    let (service, port) = service_and_port(backend);
    let (namespace, name) = service.split_once('/').unwrap_or(("", service));
    let is_fatal = |stage| notes.iter().any(|note| note.stage == stage && note.is_fatal);
    steps.notes(notes, Stage::Service, StepResult::Fails);
    if is_fatal(Stage::Service) {
        return;
    }

    let is_at_home = source.split_once('/').is_some_and(|(own, _)| own == namespace);
    if !is_at_home && !(facts.may_read)(Kind::Service, service) {
        return steps.warning("service", format!("you may not read the Service {service}"));
    }
    if facts.view.get(Kind::Service, service).is_none() {
        return steps.wrong("service", format!("there is no Service {service}"));
    }

    steps.passes("service", format!("the Service {service} has the port {port}"));
    let advice = format!("minictl why service/{name} -n {namespace}");
    let endpoints = match facts.row(&format!("{BACKEND_PREFIX}{backend}")) {
        Some(Row::Backend(Backend { wake: Some(wake), ignored, .. })) => {
            let request = if ignored.is_some() { "a request that counts as use" } else { "a request" };
            let wait = format!("{request} waits up to {} s for one", wake.timeout_s);
            if !explains_lack_of_pods(service, facts.view) {
                return steps.wrong("endpoints", format!("no pod is ready: {wait}, and then gets 503. See: {advice}"));
            }
            steps.passes("endpoints", format!("the Service has no pod, because its workload sleeps: {wait}"));
            return policy_of_wake(facts, service, wake.address.port(), gateways, steps);
        }
        Some(Row::Backend(backend)) => backend.endpoints,
        _ => Vec::new(),
    };
    if endpoints.is_empty() {
        if (facts.may_read)(Kind::Service, service)
            && let Some(selection) = ServiceSelection::read(facts.view, service)
            && let Some(mistake) = selection.mistake(Some(port), &mut WorkloadLists::default())
        {
            steps.wrong("endpoints", format!("{}. Fix: {}", mistake.text, mistake.remedy));
        }

        steps.notes(notes, Stage::Endpoints, StepResult::Fails);
        let verdict = if is_fatal(Stage::Endpoints) { StepResult::Warning } else { StepResult::Fails };
        return steps.add("endpoints", verdict, format!("without a ready pod, the gateway answers 503. See: {advice}"));
    }

    steps.passes("endpoints", format!("{} ready: {}", endpoints.len(), listed(&endpoints)));
    steps.notes(notes, Stage::Endpoints, StepResult::Warning);
    policy(facts, namespace, &endpoints, gateways, steps);
}

/// The policies that deny connections in one direction, and the endpoints that they cut off.
#[derive(Default)]
struct PolicyDenials<'a> {
    policies: BTreeSet<&'a str>,
    endpoints: BTreeSet<SocketAddr>,
}

impl<'a> PolicyDenials<'a> {
    fn add(&mut self, policies: Vec<&'a str>, endpoint: SocketAddr) {
        if !policies.is_empty() {
            self.endpoints.insert(endpoint);
        }
        self.policies.extend(policies);
    }

    /// Adds a step if any connection is denied. `field` and `peers` describe the NetworkPolicy rule to suggest.
    fn tell(&self, facts: &ExplanationInputs, effect: &str, field: &str, peers: &str, steps: &mut Steps) {
        let Some(port) = self.endpoints.first().map(SocketAddr::port) else { return };
        let readable: Vec<_> = self.policies.iter().filter(|key| (facts.may_read)(Kind::NetworkPolicy, key)).collect();
        let subject = match readable[..] {
            [] => "a NetworkPolicy that you may not read".to_owned(),
            [only] => format!("the NetworkPolicy {only}"),
            _ => format!("each of the NetworkPolicies {}", listed(&readable)),
        };
        let rule = format!("{{{peers}, ports: [{{port: {port}}}]}}");
        steps.wrong("policy", format!("{subject} {effect} {}. Add to {field}: {rule}", listed(&self.endpoints)));
    }
}

pub(super) fn policy(
    facts: &ExplanationInputs,
    namespace: &str,
    endpoints: &[SocketAddr],
    gateways: &[Ipv4Addr],
    steps: &mut Steps,
) {
    if gateways.is_empty() {
        return;
    }

    let senders: Vec<ConnectionEnd> =
        gateways.iter().take(MAX_GATEWAYS).map(|address| ConnectionEnd::of_gateway(facts.view, *address)).collect();
    let of_receivers = NamespacePolicies::read(facts.view, namespace);
    let of_senders = NamespacePolicies::read(facts.view, NAMESPACE);
    let pods = facts.view.list(Kind::Pod, namespace);
    let by_address: HashMap<Ipv4Addr, _> =
        pods.iter().filter_map(|pod| pod.as_pod()).filter_map(|pod| Some((address_of(pod)?, pod))).collect();
    let mut ingress_denials = PolicyDenials::default();
    let mut egress_denials = PolicyDenials::default();

    for endpoint in endpoints.iter().take(MAX_ENDPOINTS) {
        let SocketAddr::V4(place) = endpoint else { continue };
        let pod = by_address.get(place.ip());
        let to = match pod {
            Some(pod) => ConnectionEnd::of_pod(facts.view, pod, *place.ip()),
            None => ConnectionEnd::in_namespace(facts.view, "", *place.ip()),
        };

        for from in &senders {
            let connection = Connection { from, to: &to, port: place.port() };
            egress_denials.add(of_senders.blocking_egress(connection), *endpoint);
            if pod.is_some() {
                ingress_denials.add(of_receivers.blocking_ingress(connection), *endpoint);
            }
        }
    }

    if egress_denials.endpoints.is_empty() && ingress_denials.endpoints.is_empty() {
        return steps.passes("policy", "no NetworkPolicy keeps the gateway from these endpoints");
    }

    let to = format!("to: [{{{}}}]", in_namespace(namespace));
    egress_denials.tell(facts, &format!("does not let the gateway leave {NAMESPACE} for"), "spec.egress", &to, steps);
    ingress_denials.tell(facts, "keeps the gateway from", "spec.ingress", &from_gateway(), steps);
}

/// Whether no request can reach a canary, as between two rollouts.
pub(super) fn is_idle(canary: &Canary) -> bool {
    canary.weight == 0 && canary.header.is_none() && canary.cookie.is_none()
}

/// A workload that is scaled to zero has no endpoints, so this evaluates the policies as a waking request would.
pub(super) fn policy_of_wake(
    facts: &ExplanationInputs,
    service: &str,
    port: u16,
    gateways: &[Ipv4Addr],
    steps: &mut Steps,
) {
    let is_denied = |gateway: &Ipv4Addr| {
        matches!(decide_for_gateway(*gateway, service, port, facts.view), WakeDecision::Denied { .. })
    };
    if gateways.iter().take(MAX_GATEWAYS).any(is_denied) {
        let advice = format!("Its NetworkPolicies need this in spec.ingress: {{{}}}", from_gateway());
        steps.wrong("policy", format!("the gateway may not wake the workload. {advice}"));
    }
}

fn in_namespace(name: &str) -> String {
    format!("namespaceSelector: {{matchLabels: {{{NAME_LABEL}: {name}}}}}")
}

fn from_gateway() -> String {
    let is_gateway = format!("podSelector: {{matchLabels: {{{POD_LABEL_KEY}: {POD_LABEL_VALUE}}}}}");
    format!("from: [{{{}, {is_gateway}}}]", in_namespace(NAMESPACE))
}
