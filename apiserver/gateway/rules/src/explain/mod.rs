//! Implements `minictl why` for URLs, Ingresses and Gateways: traces a request from the nodes to the pods, and says for
//! each step whether the request passes. All functions are pure. The route is chosen by the same code as in the gateway
//! (the built-in ingress proxy). A *site* is a virtual host in its routing table, and a *note* is a diagnostic about an
//! object.
//!
//! | module | its steps |
//! |---|---|
//! | `inputs` | none: it has the inputs, and the list of steps |
//! | `summary` | none: it reads the class and the hosts of an Ingress |
//! | `nodes` | address, listener |
//! | `certificate` | certificate |
//! | `route` | route, guard (access rules) |
//! | `backend` | service, endpoints, policy |
//! | `gateways` | all steps for Gateways and their routes |
//! | `responses` | responses |
//! | `selection` | none: it finds the mistakes in a Service's selector and target ports |
//! | `workloads` | none: it finds the workloads behind a Service |
//! | `faults`, `blocked` | none: they find the first failing step of all routes, for problem detection |

mod backend;
mod blocked;
mod certificate;
mod faults;
mod gateways;
mod inputs;
mod nodes;
mod responses;
mod route;
mod selection;
mod summary;
mod workloads;

use std::collections::BTreeSet;

use http::Uri;
use minipod_proto::{
    Kind,
    v1::{ProblemSubject, route_explanation::Step},
};
use minipod_routing::{
    HTTP_PORT, HTTPS_PORT,
    conditions::Request,
    gateway_api::Source,
    matching::{self, Matcher, RouteMatch},
    path,
    route::{Action, Route},
    table::Site,
};

pub use faults::faults;
pub use inputs::{ExplanationInputs, MatchedRule};
use inputs::{StepResult, Steps};
pub use responses::responses;
pub use summary::IngressSummary;

use crate::note::{Note, Stage};

/// Maximum number of an Ingress's paths that an explanation follows.
const MAX_ROUTES: usize = 100;
/// Maximum length of a URL, in bytes.
const URL_BYTES: usize = 8_192;

/// The parts of a URL that determine a route.
#[derive(Debug)]
pub struct RequestUrl {
    is_https: bool,
    host: String,
    /// Matters only for a Gateway's own address. Otherwise any port on another machine may forward to the nodes' ports.
    port: u16,
    path: String,
}

/// Why a string is not a valid request URL.
#[derive(Debug, thiserror::Error)]
pub enum InvalidUrlError {
    /// It is too long. Holds its length in bytes.
    #[error("url: {0} bytes, want at most {most}", most = URL_BYTES)]
    TooLong(usize),
    /// It lacks the scheme or the host.
    #[error("url: {0:?}, want one such as https://shop.example.org/cart")]
    Malformed(String),
}

impl RequestUrl {
    /// Parses a URL.
    ///
    /// # Errors
    /// When the text is too long, or not an HTTP or HTTPS URL.
    pub fn parse(text: &str) -> Result<RequestUrl, InvalidUrlError> {
        if text.len() > URL_BYTES {
            return Err(InvalidUrlError::TooLong(text.len()));
        }

        let uri = text.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
        let url = uri.and_then(|uri| {
            let host = matching::host_name(uri.host()?).into_owned();
            let is_https = uri.scheme_str() == Some("https");
            let port = uri.port_u16().unwrap_or(if is_https { HTTPS_PORT } else { HTTP_PORT });
            Some(RequestUrl { is_https, host, port, path: uri.path().to_owned() })
        });
        url.filter(|url| !url.host.is_empty()).ok_or_else(|| InvalidUrlError::Malformed(text.to_owned()))
    }
}

/// The path of one request.
#[derive(Debug, Default)]
pub struct RequestTrace {
    /// All steps except [`responses()`], which needs the gateways' reports.
    pub steps: Vec<Step>,
    /// The addresses of the Gateway, if it serves the URL at addresses of its own.
    pub addresses: Vec<String>,
    /// The rules that get the request.
    pub rules: Vec<MatchedRule>,
    /// The objects whose problems concern the request: the owners of these rules, unless only their other rules fail,
    /// and the Ingresses and routes that list the host in vain.
    pub objects: Vec<ProblemSubject>,
}

impl RequestTrace {
    fn new(facts: &ExplanationInputs, steps: Steps, addresses: Vec<String>) -> RequestTrace {
        // A certificate's problem names the owner too.
        let passes = !steps.list.iter().any(|step| step.is_wrong || (step.is_warning && step.name == "certificate"));
        let concerned = steps.matched.iter().filter(|rule| !(passes && faults::only_other_rules_fail(facts, rule)));
        let sources = BTreeSet::from_iter(concerned.map(|rule| &rule.source).chain(&steps.unserved));
        let objects = sources.into_iter().map(|source| subject_of(source)).collect();
        RequestTrace { steps: steps.list, addresses, rules: steps.matched, objects }
    }
}

/// The object that a [`Route::source`] names.
#[must_use]
pub fn subject_of(source: &str) -> ProblemSubject {
    if let Some(Source { kind, namespace, name }) = Source::parse(source) {
        return ProblemSubject { kind: kind.name().to_owned(), namespace, name };
    }

    let (namespace, name) = source.split_once('/').unwrap_or_default();
    ProblemSubject { kind: Kind::Ingress.name().to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
}

/// Traces one request.
pub fn url(facts: &ExplanationInputs, url: &RequestUrl) -> RequestTrace {
    let mut steps = Steps::default();
    let site = matching::site_for(&url.host, |host| facts.site(host));
    if let Some((site, gateway)) = site.as_ref().and_then(|site| Some((site, site.gateway.as_ref()?))) {
        gateways::shared_url(facts, url, site, gateway, &mut steps);
        return RequestTrace::new(facts, steps, Vec::new());
    }

    let has_ingress = site.as_ref().is_some_and(|site| !site.host.is_empty() && !site.routes.is_empty())
        || route::unserved_claims(facts, &url.host, &BTreeSet::new(), StepResult::Fails, &mut Steps::default());
    let has_default = site.as_ref().is_some_and(|site| !site.routes.is_empty());
    match if has_ingress { None } else { gateways::own_url(facts, url, has_default, &mut steps) } {
        Some(addresses) => RequestTrace::new(facts, steps, addresses),
        None => RequestTrace::new(facts, url_of_ingress(facts, url, site), Vec::new()),
    }
}

/// Checks a Gateway, or each rule of a route.
pub fn api_object(facts: &ExplanationInputs, source: &Source) -> Vec<Step> {
    let mut steps = Steps::default();
    gateways::object(facts, source, &mut steps);
    steps.list
}

fn url_of_ingress(facts: &ExplanationInputs, url: &RequestUrl, site: Option<Site>) -> Steps {
    let mut steps = Steps::default();
    let routes = site.as_ref().map_or(&[][..], |site| &site.routes);
    let all_sources: BTreeSet<&str> = routes.iter().map(|route| route.source.as_str()).collect();
    let sources: Vec<&str> = all_sources.iter().copied().filter(|key| (facts.may_read)(Kind::Ingress, key)).collect();
    let site_host = site.as_ref().map_or("", |site| site.host.as_str());
    let notes: Vec<&Note> = sources.iter().flat_map(|key| facts.notes(key, site_host)).collect();

    let gateways = nodes::check(facts, &[if url.is_https { HTTPS_PORT } else { HTTP_PORT }], &notes, &mut steps);
    route::refused_routes(facts, &url.host, &mut steps);
    let Some(site) = site.as_ref().filter(|_| !sources.is_empty()) else {
        if !route::unserved_claims(facts, &url.host, &all_sources, StepResult::Fails, &mut steps) {
            route::explain_unknown_host(&url.host, site.as_ref(), &mut steps);
        }
        return steps;
    };
    if url.is_https {
        check_tls(facts, site, &url.host, &notes, StepResult::Fails, &mut steps);
    }
    match choose(site, url) {
        Ok(route) if sources.contains(&route.source.as_str()) => {
            if route.needs_https && !url.is_https {
                let RequestUrl { host, path, .. } = url;
                steps.passes("route", format!("the gateway redirects to https://{host}{path} (308), and then:"));
                nodes::check_port(facts, HTTPS_PORT, &notes, &mut steps);
                check_tls(facts, site, host, &notes, StepResult::Fails, &mut steps);
            }

            let notes = facts.notes(&route.source, &site.host);
            steps.matches(site, route);
            route::check(site, route, &notes, &mut steps);

            // The notes count as failures only if this route rejects the request. Otherwise they may be about another
            // path.
            let worst = if route.action == Action::Refuse { StepResult::Fails } else { StepResult::Warning };
            steps.notes(&notes, Stage::Route, worst);
            route::unserved_claims(facts, &url.host, &all_sources, StepResult::Warning, &mut steps);
            nodes::check_publishing(facts, route, &url.host, &mut steps);
            route::guards(route, &notes, worst, &mut steps);
            backend::check_all(facts, route, &site.host, &gateways, &mut BTreeSet::new(), &mut steps);
        }
        Ok(_) => steps.warning("route", "the path belongs to an Ingress that you may not read"),
        Err(problem) => {
            steps.wrong("route", problem);
            route::list_paths(site, &sources, &mut steps);
            steps.notes(&notes, Stage::Route, StepResult::Fails);
            route::unserved_claims(facts, &url.host, &all_sources, StepResult::Warning, &mut steps);
        }
    }
    steps
}

fn check_tls(
    facts: &ExplanationInputs,
    site: &Site,
    host: &str,
    notes: &[&Note],
    worst: StepResult,
    steps: &mut Steps,
) {
    match site.passthrough {
        Some(_) => steps.passes("certificate", "the gateway passes TLS through, so the pod shows its own certificate"),
        None => certificate::check(facts, site, host, notes, worst, steps),
    }
}

/// The route that a gateway chooses, or else the gateway's own response with its reason.
fn choose<'a>(site: &'a Site, url: &RequestUrl) -> Result<&'a Route, String> {
    if let Some(route) = site.passthrough.as_deref().filter(|_| url.is_https) {
        return Ok(route);
    }

    let refusal = |bad: path::PathError| format!("the gateway answers 400: {}", bad.text());
    let path = path::normalise_with_hidden_dots(&url.path).map_err(refusal)?;
    let matcher = Matcher::new(&site.routes).map_err(|_| "the gateway cannot read a pattern of this host")?;
    let choice = matcher.choose(&path);
    if matches!(choice, RouteMatch::Route(index) if !matcher.may_forward_raw_path(index, &Request::get(&path), &url.path))
    {
        path::normalise(&url.path).map_err(refusal)?;
    }

    match choice {
        RouteMatch::Route(index) => Ok(&site.routes[index]),
        RouteMatch::None => Err(format!("the gateway answers 404: no route of {} fits the path {path}", url.host)),
        RouteMatch::Ambiguous => Err(format!(
            "the gateway answers 400: some backends would read {path} as another path, and that path has an access rule"
        )),
    }
}

/// Checks each host and each path of an Ingress.
pub fn ingress(facts: &ExplanationInputs, ingress: &IngressSummary) -> Vec<Step> {
    let mut steps = Steps::default();
    let key = ingress.key.as_str();
    let Some(all_notes) = facts.table.notes.get(key) else {
        steps.wrong("route", route::unknown_ingress(facts, ingress));
        return steps.list;
    };

    let all_notes: Vec<&Note> = all_notes.iter().collect();
    let gateways = nodes::check(facts, &[HTTP_PORT, HTTPS_PORT], &all_notes, &mut steps);
    let mut checked_backends = BTreeSet::new();
    let mut followed = 0;

    // A default backend may have a route in the site without a host.
    let without_host = (!ingress.hosts.contains("")).then_some("");
    for host in ingress.hosts.iter().map(String::as_str).chain(without_host) {
        let notes = facts.notes(key, host);
        let site = facts.site(host).unwrap_or_default();
        let routes: Vec<&Route> = site.routes.iter().filter(|route| route::belongs_to(route, key)).collect();
        if routes.is_empty() && ingress.hosts.contains(host) && !notes.iter().any(|note| note.is_fatal) {
            steps.wrong("route", format!("the Ingress has no route for {}", route::host_text(host)));
        }

        if !routes.is_empty() && !host.is_empty() {
            let needs_https = routes.iter().any(|route| route.needs_https);
            let worst = if needs_https { StepResult::Fails } else { StepResult::Warning };
            check_tls(facts, &site, host, &notes, worst, &mut steps);
        }

        steps.notes(&notes, Stage::Route, StepResult::Fails);
        for route in routes {
            if followed == MAX_ROUTES {
                steps.warning("route", format!("these are the first {MAX_ROUTES} paths. Ask for the others by URL"));
                return steps.list;
            }

            followed += 1;
            if !(facts.may_read)(Kind::Ingress, &route.source) {
                steps.warning("route", "the Ingress is a canary of an Ingress that you may not read");
                continue;
            }

            route::check(&site, route, &notes, &mut steps);
            nodes::check_publishing(facts, route, host, &mut steps);
            route::guards(route, &notes, StepResult::Fails, &mut steps);
            backend::check_all(facts, route, host, &gateways, &mut checked_backends, &mut steps);
        }
    }

    // Some notes belong to no route, because they are the reason why a route is missing.
    for stage in [Stage::Certificate, Stage::Route, Stage::Guard, Stage::Service, Stage::Endpoints] {
        steps.notes(&all_notes, stage, StepResult::Fails);
    }
    steps.list
}
