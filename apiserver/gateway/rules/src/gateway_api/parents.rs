//! Attaches a Gateway API route to the listeners in its `parentRefs`, and builds their *sites*: the routing table rows
//! with the routes of one hostname.

use std::collections::{BTreeMap, BTreeSet};

use minipod_routing::{
    HTTP_PORT, HTTPS_PORT,
    gateway_api::{Mode, Source, covers},
    route::Route,
    table::{Row, Site},
};

use super::{
    GatewayApiOutcome,
    context::GatewayApiContext,
    listeners::{Gateway, Listener, Namespaces},
    matches::Rank,
    objects::{ApiObject, ParentRef, RouteSpec},
    rules::Rules,
    status::{ACCEPTED, Condition, ConditionFailure, PARTIALLY_INVALID, RESOLVED_REFS, UNSUPPORTED_VALUE},
};
use crate::{
    key_pair::{EncodedRow, encode},
    note::{Note, Stage},
    sites::SharedHost,
    text,
};

/// The routes by listener name and host, in insertion order.
#[derive(Default)]
pub(super) struct Sites(BTreeMap<(String, String), Vec<(Rank, Route)>>);

impl Sites {
    pub fn into_rows(self) -> impl Iterator<Item = EncodedRow> {
        self.0.into_iter().map(|((listener, host), mut routes)| {
            // The sort is stable, so the older route and its earlier rule win a tie.
            routes.sort_by_key(|(rank, _)| *rank);
            let routes = routes.into_iter().map(|(_, route)| route).collect();
            encode(&Row::Site(Site { host, routes, listener: Some(listener), ..Site::default() }))
        })
    }
}

/// The position of a listener in its Gateway.
type ListenerPosition = (Source, usize);

/// Returns the conditions of the route for each parent that is a Gateway of `outcome`.
pub(super) fn attach<'a>(
    context: &mut GatewayApiContext<'a>,
    object: &'a ApiObject,
    spec: &RouteSpec,
    outcome: &mut GatewayApiOutcome,
    sites: &mut Sites,
) -> Vec<(ParentRef, Vec<Condition>)> {
    let source = &object.source;
    let mut positions: BTreeSet<ListenerPosition> = BTreeSet::new();
    let mut parents: Vec<(&ParentRef, Option<ConditionFailure>)> = Vec::new();
    for parent in &spec.parent_refs {
        let Some(gateway) = parent.gateway(&source.namespace).and_then(|it| outcome.gateways.get(&it)) else {
            continue;
        };
        let found = listeners_for(context, source, spec, parent, gateway);
        positions.extend(found.iter().flatten().map(|index| (gateway.source.clone(), *index)));
        parents.push((parent, found.err()));
    }

    if parents.is_empty() {
        return Vec::new();
    }

    let listener_at = |(gateway, index): &ListenerPosition| &outcome.gateways[gateway].listeners[*index];
    let wanted = || positions.iter().map(listener_at).flat_map(|it| hosts_at(spec, it).map(move |host| (it, host)));
    let (mut rules, refusal) =
        match (!positions.is_empty()).then(|| Rules::read(context, source, spec, wanted().count())) {
            Some(Ok(rules)) => (rules, None),
            other => {
                let too_large =
                    |limit| ConditionFailure::new(UNSUPPORTED_VALUE, format!("the route is too large: {limit}"));
                (Rules::unused(context, source, spec), other.and_then(Result::err).map(too_large))
            }
        };

    if refusal.is_none() && !positions.is_empty() {
        let bytes = rules.bytes();
        for (listener, host) in wanted() {
            // Other tenants can fill a site. The route must still work in its other sites.
            match context.budget.take_of_site(&format!("{}/{host}", listener.row.name), bytes) {
                Ok(()) => {
                    sites.0.entry((listener.row.name.clone(), host.to_owned())).or_default().extend(rules.routes())
                }
                Err(limit) => {
                    let location = format!("{} at the listener {}", text::quoted(host), listener.row.name);
                    rules.unsupported.push(format!("the route lacks the host {location}, because {limit}"));
                }
            }
        }

        for backend in &rules.backends {
            context.decision.use_backend(&source.to_string(), backend);
        }
        for location in &positions {
            let wanted = shared_hosts(source, spec, &outcome.gateways[&location.0], listener_at(location));
            outcome.shared_hosts.extend(wanted);
        }
    }

    let each_unsupported: Vec<ConditionFailure> =
        rules.unsupported.iter().map(|it| ConditionFailure::new(UNSUPPORTED_VALUE, it.clone())).collect();
    let notes = context.notes(source);
    let of_parents = parents.iter().filter_map(|(_, problem)| problem.as_ref());
    notes.extend(of_parents.chain(&refusal).chain(&each_unsupported).map(|problem| problem.note(Stage::Route, "")));
    for (index, problem) in rules.unresolved.iter().enumerate() {
        notes.push(Note { is_fatal: !rules.unweighted.contains(&index), ..problem.note(Stage::Service, "") });
    }

    let unsupported = ConditionFailure::joined(&each_unsupported);
    let refusal = refusal.or(unsupported.clone().filter(|_| !rules.has_valid_rule()));
    for (gateway, index) in positions.iter().filter(|_| refusal.is_none()) {
        if let Some(gateway) = outcome.gateways.get_mut(gateway) {
            gateway.listeners[*index].attached_routes += 1;
        }
    }

    let with_conditions = |(parent, problem): (&ParentRef, Option<ConditionFailure>)| {
        let accepted = Condition::of(ACCEPTED, problem.or(refusal.clone()));
        let partly = unsupported.clone().filter(|_| accepted.is_true).map(|problem| Condition {
            is_true: true,
            // The Gateway API requires this prefix.
            message: format!("Dropped Rule: {}", problem.message),
            ..Condition::of(PARTIALLY_INVALID, Some(problem))
        });
        let resolved = Condition::of(RESOLVED_REFS, ConditionFailure::joined(&rules.unresolved));
        (parent.clone(), [accepted, resolved].into_iter().chain(partly).collect())
    };
    parents.into_iter().map(with_conditions).collect()
}

/// The positions of the listeners that accept the route.
fn listeners_for<'a>(
    context: &mut GatewayApiContext<'a>,
    route: &'a Source,
    spec: &RouteSpec,
    parent: &ParentRef,
    gateway: &Gateway,
) -> Result<Vec<usize>, ConditionFailure> {
    let key = gateway.source.key();
    let mut found: Vec<(usize, &Listener)> = gateway.listeners.iter().enumerate().collect();
    found.retain(|(_, listener)| {
        parent.section_name.as_ref().is_none_or(|name| *name == listener.name)
            && parent.port.is_none_or(|port| port == listener.port)
    });
    if found.is_empty() {
        let message = format!("the Gateway {key} has no listener with the sectionName and the port of this parentRef");
        return Err(ConditionFailure::new("NoMatchingParent", message));
    }

    found.retain(|(_, listener)| {
        listener.kinds.contains(&route.kind)
            && match &listener.namespaces {
                Namespaces::Same => route.namespace == gateway.source.namespace,
                Namespaces::All => true,
                Namespaces::Selected(selector) => selector.matches(context.labels(&route.namespace)),
            }
    });

    if found.is_empty() {
        let kind = route.kind.name();
        let namespace = &route.namespace;
        let message = format!(
            "the listeners of the Gateway {key} take no {kind} of the namespace {namespace}: check their protocol and \
             their allowedRoutes"
        );
        return Err(ConditionFailure::new("NotAllowedByListeners", message));
    }

    found.retain(|(_, listener)| hosts_at(spec, listener).next().is_some());
    if found.is_empty() {
        let message = format!("none of the route's hostnames fits the hostname of a listener of the Gateway {key}");
        return Err(ConditionFailure::new("NoMatchingListenerHostname", message));
    }
    Ok(found.into_iter().map(|(index, _)| index).collect())
}

/// The route's hostnames that intersect the listener's. A route without hostnames has the empty one.
fn hosts_at<'a>(spec: &'a RouteSpec, listener: &'a Listener) -> impl Iterator<Item = &'a str> {
    let own = &listener.row.host;
    let hosts: BTreeSet<&str> =
        spec.hostnames.iter().map(String::as_str).chain(spec.hostnames.is_empty().then_some("")).collect();
    hosts.into_iter().filter(move |host| text::is_host(host) && (covers(own, host) || covers(host, own)))
}

/// The hosts that a route needs on the nodes' ports 80 and 443, which a *shared* Gateway serves alongside the
/// Ingresses.
fn shared_hosts(route: &Source, spec: &RouteSpec, gateway: &Gateway, listener: &Listener) -> Vec<SharedHost> {
    let row = &listener.row;
    let port_of_nodes = if row.mode == Mode::Http { HTTP_PORT } else { HTTPS_PORT };
    if !gateway.is_shared || !gateway.accepted.is_true || listener.refusal.is_some() || listener.port != port_of_nodes {
        return Vec::new();
    }

    let shared = |host: &str| SharedHost {
        gateway: gateway.source.clone(),
        route: route.to_string(),
        host: if covers(&row.host, host) { host } else { &row.host }.to_owned(),
        needs_certificate: matches!(row.mode, Mode::Https | Mode::Terminate) && row.certificates.is_empty(),
    };
    hosts_at(spec, listener).map(shared).collect()
}
