//! The `minictl why` steps for Gateway API objects, and for a request that a Gateway serves. They read the ingress
//! proxy's routing table, in which a *site* is the row for one virtual host, and a *note* is a diagnostic about an
//! object.

use std::{collections::BTreeSet, net::Ipv4Addr, ops::Bound};

use minipod_api_types::Service;
use minipod_proto::Kind;
use minipod_routing::{
    CLASS, CONTROLLER, HTTP_PORT, HTTPS_PORT,
    conditions::Request,
    gateway_api::{ApiKind, Listener, Mode, Port, Source, covers},
    matching::{Matcher, RouteMatch},
    path,
    route::Route,
    table::{PORT_PREFIX, Row, SITE_PREFIX, Site},
};

use super::{
    RequestUrl, backend, certificate,
    inputs::{ExplanationInputs, StepResult, Steps, listed},
    nodes, route,
};
use crate::{
    gateway_api::{ApiObject, service::key_for, status::PROGRAMMED},
    note::{Note, Stage},
};

/// Maximum number of Gateways or routes that the explanation of one URL follows.
const MAX_OBJECTS: usize = 3;
const STAGES: [Stage; 5] = [Stage::Listener, Stage::Certificate, Stage::Route, Stage::Service, Stage::Endpoints];

impl ExplanationInputs<'_> {
    /// The rows whose keys begin with `start`.
    pub(super) fn rows_below<'s>(&'s self, start: &'s str) -> impl Iterator<Item = Row> + 's {
        let rows = self.table.rows.range::<str, _>((Bound::Included(start), Bound::Unbounded));
        rows.take_while(move |(key, _)| key.starts_with(start)).filter_map(|(_, json)| Row::from_json(json).ok())
    }

    fn ports(&self, start: &str) -> Vec<Port> {
        let port = |row| if let Row::Port(port) = row { Some(port) } else { None };
        self.rows_below(&format!("{PORT_PREFIX}{start}")).filter_map(port).collect()
    }

    pub(super) fn sites_below<'s>(&'s self, start: &'s str) -> impl Iterator<Item = Site> + 's {
        self.rows_below(start).filter_map(|row| if let Row::Site(site) = row { Some(site) } else { None })
    }

    pub(super) fn api_object(&self, source: &Source) -> Option<ApiObject> {
        self.view.get(Kind::Custom, &source.stored_key()).map(|stored| ApiObject::of(source.kind, &stored))
    }

    fn all_notes(&self, source: &str) -> Vec<&Note> {
        self.table.notes.get(source).into_iter().flatten().collect()
    }
}

fn gateway_of(port: &Port) -> Source {
    let (namespace, name) = port.gateway.split_once('/').unwrap_or_default();
    Source::new(ApiKind::Gateway, namespace, name)
}

/// Checks a Gateway, or each rule of a route.
pub(super) fn object(facts: &ExplanationInputs, source: &Source, steps: &mut Steps) {
    let key = source.to_string();
    let gateways: BTreeSet<Source> = match facts.api_object(source) {
        _ if source.kind == ApiKind::Gateway => [source.clone()].into(),
        found => found.iter().flat_map(ApiObject::parents).collect(),
    };
    if gateways.is_empty() {
        return steps.wrong("route", "the route names no Gateway in spec.parentRefs");
    }

    let callers = nodes::callers(facts);
    let mut checked_backends = BTreeSet::new();

    // Each listener and each host has the same rules, so only the first shows them.
    let mut has_shown_rules = false;
    for gateway in &gateways {
        let start = format!("{SITE_PREFIX}{}/", gateway.key());
        let has_route = |site: Site| site.routes.iter().any(|route| route.source == key);

        // A route's owner must learn nothing about another tenant's Gateway that rejects the route. The route's own
        // notes say why.
        let text = gateway.to_string();
        let is_closed = facts.table.notes.contains_key(&text)
            && !(facts.may_read)(Kind::Custom, &text)
            && !facts.sites_below(&start).any(has_route);
        if is_closed || check_gateway(facts, gateway, steps).is_none() {
            continue;
        }

        for port in facts.ports(&format!("{}:", gateway.key())) {
            for listener in &port.listeners {
                let sites: Vec<Site> = facts.sites_below(&format!("{SITE_PREFIX}{}/", listener.name)).collect();
                let routes = sites.iter().flat_map(|site| site.routes.iter().map(move |route| (site, route)));
                if gateway == source {
                    let count = routes.map(|(_, route)| &route.source).collect::<BTreeSet<_>>().len();
                    let verdict = if count == 0 { StepResult::Warning } else { StepResult::Passes };
                    steps.add("listener", verdict, format!("{}. Routes: {count}", listener_text(&port, listener)));
                    continue;
                }

                let own: Vec<(&Site, &Route)> = routes.filter(|(_, route)| route.source == key).collect();
                let Some((first, _)) = own.first() else { continue };
                let hosts: BTreeSet<&str> = own.iter().map(|(site, _)| route::host_text(&site.host)).collect();
                steps
                    .passes("listener", format!("{}. The route has {}", listener_text(&port, listener), listed(hosts)));
                if std::mem::replace(&mut has_shown_rules, true) {
                    continue;
                }
                for (site, route) in own.iter().take_while(|(site, _)| site.host == first.host) {
                    route::check(site, route, &[], steps);
                    backend::check_all(facts, route, &site.host, &callers, &mut checked_backends, steps);
                }
            }
        }
    }

    for stage in STAGES {
        steps.notes(&facts.all_notes(&key), stage, StepResult::Fails);
    }
}

/// Adds the step `address`. Returns the addresses, unless minipod does not serve the Gateway.
fn check_gateway(facts: &ExplanationInputs, source: &Source, steps: &mut Steps) -> Option<Vec<String>> {
    let key = source.key();
    let text = source.to_string();
    let may_read = (facts.may_read)(Kind::Custom, &text);
    let Some(gateway) = facts.api_object(source).filter(|_| may_read || facts.table.notes.contains_key(&text)) else {
        let or = if may_read { "" } else { " of minipod's classes" };
        steps.wrong("address", format!("there is no Gateway {key}{or}"));
        return None;
    };

    if !facts.table.notes.contains_key(&text) {
        steps.wrong("address", format!("the Gateway {key} {}", class_problem(facts, &gateway)));
        return None;
    }

    let addresses: Vec<String> = gateway.status.addresses().map(str::to_owned).collect();
    match gateway.status.conditions.iter().find(|condition| condition.r#type == PROGRAMMED) {
        Some(programmed) if programmed.status == "True" => {
            let is_inside = addresses.iter().any(|address| is_cluster_ip(facts, source, address));
            let is_shared = facts.sites_below(SITE_PREFIX).any(|site| site.gateway.as_ref() == Some(&key));
            let reach = if is_shared && !is_inside {
                ". Ports other than 80 and 443 are only at its Service's cluster IP"
            } else if is_inside {
                ". That is a cluster IP, which only pods and nodes reach"
            } else {
                ""
            };
            steps.passes("address", format!("the Gateway {key} has the address {}{reach}", listed(&addresses)));
        }
        Some(programmed) if may_read => steps.wrong("address", format!("the Gateway {key}: {}", programmed.message)),
        _ => steps.wrong("address", format!("the Gateway {key} does not work yet")),
    }

    if may_read {
        steps.notes(&facts.all_notes(&text), Stage::Listener, StepResult::Fails);
    }
    Some(addresses)
}

fn is_cluster_ip(facts: &ExplanationInputs, gateway: &Source, address: &str) -> bool {
    facts.view.get_typed::<Service>(&key_for(gateway)).is_some_and(|service| service.spec.cluster_ip == address)
}

fn class_problem(facts: &ExplanationInputs, gateway: &ApiObject) -> String {
    let name = gateway.class().unwrap_or_default();
    let Some(class) = facts.api_object(&Source::new(ApiKind::GatewayClass, "", name)) else {
        return format!("has the class {name}, and there is no such GatewayClass. minipod's class is {CLASS}");
    };

    let refusal = class.status.conditions.iter().find(|condition| condition.status == "False");
    match (class.controller().unwrap_or_default(), refusal) {
        (CONTROLLER, Some(refusal)) => format!("has the class {name}, which is not accepted: {}", refusal.message),
        (CONTROLLER, None) => "is too new for the API server. Ask again in a moment".to_owned(),
        (other, _) => format!("has the class {name} of the controller {other}. minipod's class is {CLASS}"),
    }
}

fn listener_text(port: &Port, listener: &Listener) -> String {
    let protocol = match listener.mode {
        Mode::Http => "HTTP",
        Mode::Https => "HTTPS",
        Mode::Terminate => "TLS, which the gateway ends,",
        Mode::Passthrough => "TLS, which the pods end,",
    };
    let name = &listener.name;
    let host = route::host_text(&listener.host);
    format!("the listener {name} has {protocol} for {host} at port {}", port.number)
}

/// Traces a request that arrives at the nodes' ports 80 and 443 and is routed to a Gateway.
pub(super) fn shared_url(facts: &ExplanationInputs, url: &RequestUrl, site: &Site, gateway: &str, steps: &mut Steps) {
    let number = if url.is_https { HTTPS_PORT } else { HTTP_PORT };
    nodes::check(facts, &[number], &[], steps);
    match facts.row(&format!("{PORT_PREFIX}{}", Port::name_of(gateway, number))) {
        Some(Row::Port(port)) if is_visible(facts, &port, url) => through_port(facts, &port, url, Some(site), steps),
        Some(_) => steps.warning("route", "the requests go to a Gateway that you may not read, so the steps end here"),
        None => steps.wrong("listener", format!("the Gateway that has {} has no listener at port {number}", url.host)),
    }
}

/// The sites of the listener that receives a URL, the most specific first.
fn sites_for<'a>(
    facts: &'a ExplanationInputs,
    listener: &'a Listener,
    url: &'a RequestUrl,
) -> impl Iterator<Item = Site> + 'a {
    listener.sites(&url.host).filter_map(|name| facts.site(&name))
}

/// Whether the caller may read the Gateway, or one of its routes for the URL's host.
fn is_visible(facts: &ExplanationInputs, port: &Port, url: &RequestUrl) -> bool {
    let sites = port.listener(&url.host).into_iter().flat_map(|listener| sites_for(facts, listener, url));
    let sources: BTreeSet<String> = sites.flat_map(|site| site.routes).map(|route| route.source).collect();
    sources.iter().chain([&gateway_of(port).to_string()]).any(|source| (facts.may_read)(Kind::Custom, source))
}

/// Traces a request through the Gateways that list its host, or that have it as their address. Without any such
/// Gateway, it adds no step and returns `None`. Otherwise it returns their addresses. `has_default` says whether an
/// Ingress receives the requests for all other hosts.
pub(super) fn own_url(
    facts: &ExplanationInputs,
    url: &RequestUrl,
    has_default: bool,
    steps: &mut Steps,
) -> Option<Vec<String>> {
    let ports = facts.ports("");
    let is_address = url.host.parse::<Ipv4Addr>().is_ok();
    let has_address = |port: &Port| {
        let gateway = if is_address { facts.api_object(&gateway_of(port)) } else { None };
        gateway.is_some_and(|gateway| gateway.status.addresses().any(|address| address == url.host))
    };

    // The longest listener or route hostname that matches the URL's host.
    let fit = |port: &Port| {
        let listener = port.listener(&url.host).filter(|_| !is_address)?;
        let of_site = sites_for(facts, listener, url).next().map(|site| site.host.len());
        of_site.max(Some(listener.host.len()).filter(|length| *length > 0))
    };
    let rated = ports.iter().filter_map(|port| Some((if has_address(port) { usize::MAX } else { fit(port)? }, port)));
    let mut found: Vec<(usize, &Port)> = rated.filter(|(_, port)| is_visible(facts, port, url)).collect();
    let best = found.iter().map(|(fit, _)| *fit).max();

    // A catch-all route explains less about a URL than a route that requested its host but did not get it.
    match best {
        None | Some(0) if has_default => return None,
        None | Some(0) if unserved_routes(facts, url, steps) => return Some(Vec::new()),
        _ => {}
    }

    found.retain(|(fit, _)| Some(*fit) == best);
    let gateways: BTreeSet<Source> = found.iter().map(|(_, port)| gateway_of(port)).collect();
    let mut addresses = Vec::new();
    for gateway in gateways.iter().take(MAX_OBJECTS) {
        addresses.extend(check_gateway(facts, gateway, steps).unwrap_or_default());
        let own: Vec<&Port> = ports.iter().filter(|port| port.gateway == gateway.key()).collect();
        match own.iter().find(|port| port.number == url.port) {
            Some(port) => through_port(facts, port, url, None, steps),
            None => {
                let numbers = listed(own.iter().map(|port| port.number));
                steps.wrong(
                    "listener",
                    format!("the Gateway has no listener at port {}. Its ports: {numbers}", url.port),
                );
            }
        }
    }

    (!gateways.is_empty()).then_some(addresses)
}

/// Explains the routes that list the URL's host. Returns whether there is one.
fn unserved_routes(facts: &ExplanationInputs, url: &RequestUrl, steps: &mut Steps) -> bool {
    let mut found = 0;
    for stored in facts.view.list(Kind::Custom, "") {
        if let Some(Source { kind, .. }) =
            Source::of_stored_key(&stored.key()).filter(|source| ApiKind::ROUTES.contains(&source.kind))
        {
            let route = ApiObject::of(kind, &stored);
            let names_host = route.hosts().iter().any(|host| covers(host, &url.host));
            if found < MAX_OBJECTS && names_host && (facts.may_read)(Kind::Custom, &route.source.to_string()) {
                steps.warning("route", format!("the {} {} names this host:", kind.name(), route.source.key()));
                object(facts, &route.source, steps);
                steps.unserved.push(route.source.to_string());
                found += 1;
            }
        }
    }

    found > 0
}

/// `shared` is the site on the nodes' ports 80 and 443 that routed the request to the Gateway.
fn through_port(facts: &ExplanationInputs, port: &Port, url: &RequestUrl, shared: Option<&Site>, steps: &mut Steps) {
    let Some(listener) = port.listener(&url.host) else {
        return steps.wrong("listener", format!("no listener at port {} has the host {}", port.number, url.host));
    };
    let fits_scheme = port.has_tls() == url.is_https;
    steps.add(
        "listener",
        if fits_scheme { StepResult::Passes } else { StepResult::Fails },
        listener_text(port, listener),
    );
    if !fits_scheme {
        return;
    }
    if matches!(listener.mode, Mode::Https | Mode::Terminate) {
        certificate::check_listener(facts, listener, shared, &url.host, steps);
    }

    let path = match path::normalise_with_hidden_dots(&url.path) {
        Ok(path) => path,
        Err(bad) => return steps.wrong("route", format!("the gateway answers 400: {}", bad.text())),
    };

    let mut others = Vec::new();
    let request = Request::get(&path);
    for (position, site) in sites_for(facts, listener, url).enumerate() {
        let matcher = Matcher::new(&site.routes);
        let may_forward_raw_path = |index| {
            position == 0
                && matcher.as_ref().is_ok_and(|matcher| matcher.may_forward_raw_path(index, &request, &url.path))
        };
        match matcher.as_ref().map(|matcher| matcher.choose_for(&request)) {
            Ok(RouteMatch::Route(index)) if path::has_dot_segments(&path) && !may_forward_raw_path(index) => {
                return steps
                    .wrong("route", format!("the gateway answers 400: {}", path::PathError::HiddenDots.text()));
            }
            Ok(RouteMatch::Route(index)) if (facts.may_read)(Kind::Custom, &site.routes[index].source) => {
                let chosen = &site.routes[index];
                steps.matches(&site, chosen);
                route::check(&site, chosen, &[], steps);
                backend::check_all(facts, chosen, &site.host, &nodes::callers(facts), &mut BTreeSet::new(), steps);
                if site.routes[..index].iter().any(|route| route.conditions.is_some()) {
                    steps.warning("route", "this is the way of GET without headers and query. Other rules test these");
                }
                return;
            }
            Ok(RouteMatch::Route(_)) => {
                return steps.warning("route", "the path belongs to a route that you may not read");
            }
            Ok(RouteMatch::Ambiguous) => {
                return steps.wrong("route", "the gateway answers 400: some backends would read this as another path");
            }
            Ok(RouteMatch::None) | Err(_) => others.extend(site.routes),
        }
    }

    steps.wrong("route", format!("no route of {} fits GET {path} without headers and query", url.host));
    others.retain(|route| (facts.may_read)(Kind::Custom, &route.source));
    if others.is_empty() {
        unserved_routes(facts, url, steps);
    } else {
        steps.warning("route", format!("the host has {}", listed(others.iter().map(route::match_text))));
    }
}
