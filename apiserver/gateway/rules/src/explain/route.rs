//! The `route` and `guard` steps of `minictl why`: which rule of which Ingress or route receives a request, and which
//! clients its access rules admit. A *site* is a virtual host in the routing table of the gateway (the built-in ingress
//! proxy), a *note* is a diagnostic about an object, and a *claim* is an Ingress's request for a hostname.

use std::{collections::BTreeSet, net::Ipv4Addr};

use minipod_proto::Kind;
use minipod_routing::{
    conditions::ValueMatch,
    gateway_api::{ApiKind, Source},
    route::{AccessRules, Action, NewPath, PathMatch, Route},
    table::{Range, Site},
};

use super::{
    IngressSummary,
    inputs::{ExplanationInputs, StepResult, Steps, listed},
};
use crate::note::{Note, Stage};

/// The maximum number of Ingresses that an explanation lists for requesting a host without getting it.
const MAX_CLAIMS: usize = 5;

pub(super) fn host_text(host: &str) -> &str {
    if host.is_empty() { "any host" } else { host }
}

fn path_text(path: &PathMatch) -> String {
    match path {
        PathMatch::Exact(path) => format!("the exact path {path}"),
        PathMatch::Prefix(path) => format!("the prefix {path}"),
        PathMatch::Pattern(text) => format!("the pattern {text}"),
    }
}

/// Describes everything that a route matches on, besides the host.
pub(super) fn match_text(route: &Route) -> String {
    let mut parts = vec![path_text(&route.path)];
    if let Some(conditions) = &route.conditions {
        let test = |what: &str, (name, value): &(String, ValueMatch)| match value {
            ValueMatch::Exact(text) => format!("the {what} {name}={text}"),
            ValueMatch::Pattern(text) => format!("the {what} {name} like {text}"),
        };
        parts.extend(conditions.is_grpc.then(|| "gRPC".to_owned()));
        parts.extend(conditions.method.iter().map(|method| format!("the method {method}")));
        parts.extend(conditions.headers.iter().map(|header| test("header", header)));
        parts.extend(conditions.query.iter().map(|parameter| test("parameter", parameter)));
    }

    parts.join(" and ")
}

fn new_path_text(path: &NewPath) -> String {
    match path {
        NewPath::Full(path) => format!("the new path {path}"),
        NewPath::Prefix { with, .. } => format!("the new prefix {with}"),
    }
}

/// The rest of a sentence whose subject is a route.
fn action_text(action: &Action) -> String {
    match action {
        Action::Forward(forward) => {
            let rewrite = forward.rewrite.as_ref().map(|path| format!("the new path {path}"));
            let rewrite = rewrite.or(forward.new_path.as_ref().map(new_path_text)).map(|text| format!(", with {text}"));
            format!("leads to {}{}", forward.backend, rewrite.unwrap_or_default())
        }
        Action::Redirect { status, location } => format!("redirects to {location} ({status})"),
        Action::Relocate(to) => {
            let scheme = to.is_https.map(|is_https| if is_https { "https" } else { "http" }.to_owned());
            let parts = [
                scheme,
                to.host.clone(),
                to.port.map(|port| format!("port {port}")),
                to.path.as_ref().map(new_path_text),
            ];
            format!("redirects to {} ({})", listed(parts.into_iter().flatten()), to.status)
        }
        Action::Split(shares) => {
            let total: u64 = shares.iter().map(|share| u64::from(share.weight)).sum();
            listed(shares.iter().map(|share| format!("{} ({} of {total})", action_text(&share.action), share.weight)))
        }
        Action::Edit(edited) => format!("changes headers and {}", action_text(&edited.action)),
        Action::Fail { status, cause } => format!("answers {status}: {cause}"),
        Action::Refuse => "answers 503, because the gateway cannot serve it safely".to_owned(),
    }
}

/// Whether the gateway answers some of the requests with an error.
fn has_failure(action: &Action) -> bool {
    match action {
        Action::Fail { status, .. } => *status >= 500,
        Action::Refuse => true,
        Action::Split(shares) => shares.iter().any(|share| has_failure(&share.action)),
        Action::Edit(edited) => has_failure(&edited.action),
        Action::Forward(_) | Action::Redirect { .. } | Action::Relocate(_) => false,
    }
}

/// Whether the route comes from this Ingress, or has it as its canary.
pub(super) fn belongs_to(route: &Route, key: &str) -> bool {
    let is_canary = match &route.action {
        Action::Forward(forward) => forward.canary.as_ref().is_some_and(|canary| canary.source == key),
        _ => false,
    };
    route.source == key || is_canary
}

/// Adds the step for a route that gets the request.
pub(super) fn check(site: &Site, route: &Route, notes: &[&Note], steps: &mut Steps) {
    let source = Source::parse(&route.source);
    let owner = match &source {
        Some(source) => format!("{} {}", source.kind.name(), source.key()),
        None => format!("Ingress {}", route.source),
    };

    // The note with the reason comes later, and must be the first failing step.
    let has_reason =
        route.action == Action::Refuse && notes.iter().any(|note| note.is_fatal && note.stage >= Stage::Route);
    let verdict = match has_failure(&route.action) {
        true if has_reason => StepResult::Warning,
        true => StepResult::Fails,
        false => StepResult::Passes,
    };

    let is_tls = source.is_some_and(|source| source.kind == ApiKind::TlsRoute);
    let tests = if is_tls { String::new() } else { format!(" with {}", match_text(route)) };
    steps.add("route", verdict, format!("{}{tests} ({owner}) {}", host_text(&site.host), action_text(&route.action)));
}

/// Lists the routes of shared Gateways (those that serve on the nodes' ports 80 and 443) that requested a host but did
/// not get it.
pub(super) fn refused_routes(facts: &ExplanationInputs, host: &str, steps: &mut Steps) {
    let refusals = facts.table.notes.iter().filter_map(|(key, notes)| {
        let note = notes.iter().find(|note| note.host.as_deref() == Some(host))?;
        Some((Source::parse(key).filter(|_| (facts.may_read)(Kind::Custom, key))?, note))
    });
    for (route, note) in refusals.take(MAX_CLAIMS) {
        steps.warning("route", format!("{} {}: {}", route.kind.name(), route.key(), note.message));
    }
}

/// Adds a step for each access rule of a route.
pub(super) fn guards(route: &Route, notes: &[&Note], worst: StepResult, steps: &mut Steps) {
    let AccessRules { addresses, allowed, denied, rate, connections, basic, external, is_any_enough } = &route.guards;
    let ranges = |ranges: &[Range]| listed(ranges.iter().map(|range| range.0));
    if let Some(addresses) = addresses {
        steps.passes("guard", format!("the route is internal, and answers only at {}", listed(addresses)));
    }

    if *is_any_enough && !allowed.is_empty() {
        steps.passes("guard", format!("clients in {} need no credentials", ranges(allowed)));
    } else if !allowed.is_empty() {
        steps.passes("guard", format!("clients outside of {} get 403", ranges(allowed)));
    }

    if !denied.is_empty() {
        steps.passes("guard", format!("clients in {} get 403", ranges(denied)));
    }
    if let Some(rate) = rate {
        steps.passes("guard", format!("a client with more than {} requests a minute gets 429", rate.per_minute));
    }
    if let Some(connections) = connections {
        steps.passes("guard", format!("a client with more than {} open requests gets 429", connections.limit));
    }
    if basic.is_some() {
        steps.passes("guard", "a client without a valid name and password gets 401");
    }
    if let Some(external) = external {
        steps
            .passes("guard", format!("the auth server {} (auth-url) must accept each request first", external.backend));
    }

    steps.notes(notes, Stage::Guard, worst);
    if route.action == Action::Refuse {
        steps.notes(notes, Stage::Service, worst);
        steps.notes(notes, Stage::Endpoints, worst);
    }
}

/// Adds the step for a host without a site, or with a site of which the caller may read nothing.
pub(super) fn explain_unknown_host(host: &str, site: Option<&Site>, steps: &mut Steps) {
    let advice = format!("minictl expose deployment/NAME --host {host}");
    // A site without routes only reserves an unused host, so that its requests do not reach another namespace.
    match site.filter(|site| !site.routes.is_empty()) {
        None if host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok() => {
            steps.wrong("route", format!("the URL has the address {host}, but the gateway's routes need a host name"));
        }
        None => steps.wrong("route", format!("no Ingress of the gateway has the host {host}. Add one: {advice}")),
        Some(_) => steps.warning(
            "route",
            format!("the requests for {host} go to an Ingress that you may not read, so the steps end here"),
        ),
    }
}

/// Lists the paths that these Ingresses have in a site.
pub(super) fn list_paths(site: &Site, sources: &[&str], steps: &mut Steps) {
    let routes = site.routes.iter().filter(|route| sources.binary_search(&route.source.as_str()).is_ok());
    let paths = listed(routes.map(|route| path_text(&route.path)));
    steps.warning("route", format!("{} has {paths}", host_text(&site.host)));
}

/// Why an Ingress is missing from the routing table.
pub(super) fn unknown_ingress(facts: &ExplanationInputs, ingress: &IngressSummary) -> String {
    let too_new = || format!("the API server has not read Ingress {} yet. Ask again in a moment", ingress.key);
    ingress.class_problem(facts.view).unwrap_or_else(too_new)
}

/// Adds the reasons why Ingresses that list a host have no route there. `served` holds the Ingresses that do. Returns
/// whether it found a reason.
pub(super) fn unserved_claims(
    facts: &ExplanationInputs,
    host: &str,
    served: &BTreeSet<&str>,
    verdict: StepResult,
    steps: &mut Steps,
) -> bool {
    let parent = host.split_once('.').map_or(host, |(_, parent)| parent);
    let wildcard = format!("*.{parent}");
    let mut found = 0;
    for stored in facts.view.list(Kind::Ingress, "") {
        let key = stored.key();
        let ingress = IngressSummary::read(&stored);
        let Some(named) = ingress.hosts.get(host).or(ingress.hosts.get(&wildcard)) else { continue };
        if found == MAX_CLAIMS || served.contains(&*key) || !(facts.may_read)(Kind::Ingress, &key) {
            continue;
        }

        let reason = if facts.table.notes.contains_key(&key) {
            let fatal = facts.notes(&key, named).into_iter().find(|note| note.is_fatal && note.stage >= Stage::Route);
            fatal.map(|note| format!("Ingress {key}: {}", note.message))
        } else {
            Some(unknown_ingress(facts, &ingress))
        };
        if let Some(reason) = reason {
            steps.add("route", verdict, reason);
            if verdict == StepResult::Fails {
                steps.unserved.push(key);
            }
            found += 1;
        }
    }

    found > 0
}
