//! Builds the routes of a site (a virtual host in the ingress proxy's routing table) from the Ingress rules collected
//! in its *draft*. `guards` are access rules such as authentication, and a *note* is a diagnostic for an Ingress's
//! owner.

use std::collections::{BTreeMap, HashMap};

use minipod_routing::{
    path::normalise,
    route::{AccessRules, Action, Canary, Forward, HeaderEdit, Headers, PathMatch, Protocol, Route},
};

use super::{
    access_rules, auth_server,
    context::{Candidate, PlannedRoute, SiteContext, SiteDraft, SiteDrafts},
};
use crate::{
    annotations::{Redirect, SnippetAction, header_bytes, headers},
    endpoints::BackendRef,
    ingress::{Ingress, Target},
    note::{CANARY_UNUSED, Note, Stage},
    paths::Rank,
    text::{self, describe_host, quoted},
};

/// cert-manager answers ACME challenges below this path, before the host has a valid certificate.
const ACME_PATH: &str = "/.well-known/acme-challenge/";

/// The canary rules that are not attached to a route yet, by path identity.
type Canaries<'a> = BTreeMap<(u8, &'a str), Candidate<'a>>;

/// A route that answers 503.
fn refusal(ingress: &Ingress, path: PathMatch) -> Route {
    let guards = AccessRules { addresses: ingress.options.guards.plain.addresses.clone(), ..AccessRules::default() };
    Route { source: ingress.key.clone(), path, guards, ..Route::default() }
}

/// The header changes for all of a host's routes. As in ingress-nginx, only one Ingress can set them.
fn host_headers<'a>(draft: &SiteDraft<'a>) -> Option<&'a Headers> {
    let options = draft.members.iter().map(|&(ingress, _)| &ingress.options).filter(|options| !options.is_refused);
    options.map(|options| &options.host_headers).find(|headers| **headers != Headers::default())
}

/// The approximate size that the snippets of a host add to its routes.
pub(super) fn snippet_bytes(context: &mut SiteContext<'_>, draft: &SiteDraft<'_>) -> usize {
    let mut bytes = host_headers(draft).map_or(0, header_bytes) * draft.placed.len();
    for (target, placed) in draft.placed.iter().filter_map(|placed| after_rewrite(draft, placed)) {
        for ingress in placed.iter().flat_map(|it| it.guarded_by.into_iter().chain([it.candidate.ingress])) {
            bytes += target.len() + ingress.route_bytes + access_rules::object_bytes(context, ingress);
        }
    }
    bytes
}

/// For a snippet's rewrite: its target, and the planned route that matches that target.
fn after_rewrite<'a, 'b>(
    draft: &'b SiteDraft<'a>,
    placed: &PlannedRoute<'a>,
) -> Option<(&'a String, Option<&'b PlannedRoute<'a>>)> {
    let Target::Snippet(SnippetAction::Rewrite(target)) = &placed.candidate.rule.target else { return None };
    let path = normalise(target.split('?').next()?).ok()?;
    let mut others = draft
        .placed
        .iter()
        .filter(|it| !matches!(it.candidate.rule.target, Target::Snippet(SnippetAction::Rewrite(_))));
    let found = others.find(|it| it.path.fits(&path));
    Some((target, found.filter(|it| it.candidate.ingress.rewrite_of(it.candidate.rule).is_none())))
}

/// The routes for the ordered rules of a host.
pub(super) fn of_site(context: &mut SiteContext<'_>, host: &str, drafts: &SiteDrafts<'_>) -> Vec<Route> {
    let Some(draft) = drafts.get(host) else { return Vec::new() };
    if let Some(closer) = draft.closed_by {
        for (ingress, _) in draft.members.iter().filter(|(ingress, _)| ingress.key != closer.key) {
            let place = describe_host(host);
            let other = &closer.key;
            let message = format!(
                "the gateway answers 503 for {place}, because it cannot hold an access rule of Ingress {other}"
            );
            context.note(ingress, Note::fatal(Stage::Guard, "HostClosed", message).at_host(host));
        }
        return vec![refusal(closer, PathMatch::default())];
    }

    let mut canaries = Canaries::new();
    for &canary in &draft.canaries {
        if *canaries.entry(canary.rule.path.identity()).or_insert(canary).ingress.key != canary.ingress.key {
            note_unused(context, host, canary, "an older canary has this path");
        }
    }

    let has_tls = draft.members.iter().any(|(_, rules)| rules.has_tls);
    let host_headers = host_headers(draft);
    let mut known_guards: HashMap<&str, Option<AccessRules>> = HashMap::new();
    let mut routes = Vec::with_capacity(draft.placed.len());
    for own in &draft.placed {
        let rewrite = after_rewrite(draft, own).filter(|_| !own.candidate.ingress.options.is_refused);
        let placed = rewrite.and_then(|(_, placed)| placed).unwrap_or(own);
        let candidate @ Candidate { ingress, rule } = placed.candidate;
        let options = &ingress.options;
        let mut route = refusal(ingress, own.path.test.clone());
        let guards = placed.guarded_by.and_then(|guard| {
            known_guards
                .entry(&guard.key)
                .or_insert_with(|| access_rules::resolve(context, guard, host, drafts))
                .clone()
        });

        if let Some((guards, headers)) = guards.zip(headers_of(context, candidate, host_headers)) {
            let wants_https = options.redirects_all_hosts || (has_tls && options.redirects_tls_hosts);
            route.needs_https = wants_https && !rule.path.start.starts_with(ACME_PATH);
            route.guards = guards;
            route.headers = (headers != Headers::default()).then(|| Box::new(headers));
            route.cors.clone_from(&options.cors);
            route.action = match (&rule.target, &options.redirect) {
                (Target::AppRoot(path), _) => Action::Redirect { status: 302, location: path.clone() },
                (Target::Nothing, _) => Action::Refuse,
                (Target::Snippet(SnippetAction::Rewrite(target)), _) => {
                    let message = format!("a snippet rewrites to {}: add a rule without a rewrite", quoted(target));
                    context.note(ingress, Note::fatal(Stage::Route, "InvalidRule", message).at_host(host));
                    Action::Refuse
                }
                (Target::Snippet(SnippetAction::Deny(status)), _) => {
                    Action::Fail { status: *status, cause: "a snippet denies this path".to_owned() }
                }
                (Target::Snippet(SnippetAction::Redirect(Redirect { status, location })), _)
                | (_, Some(Redirect { status, location })) => {
                    Action::Redirect { status: *status, location: location.clone() }
                }
                (Target::Service(backend), None) => {
                    let mut forward = forward(context, candidate, backend);
                    if let Some((target, _)) = rewrite {
                        forward.rewrite = Some(target.clone());
                    } else if let Some(canary) = canaries.remove(&rule.path.identity()) {
                        forward.canary = join_canary(context, host, candidate, canary);
                    }
                    Action::Forward(Box::new(forward))
                }
            };
        }
        routes.push(route);
    }

    for canary in canaries.into_values() {
        note_unused(context, host, canary, "no other Ingress leads this path, with the same pathType, to a Service");
    }
    routes
}

/// The route for the TLS connections of a host with `ssl-passthrough`: that of the path `/`.
pub(super) fn passthrough(
    context: &mut SiteContext<'_>,
    host: &str,
    draft: &SiteDraft<'_>,
    routes: &[Route],
) -> Option<Box<Route>> {
    let &(ingress, _) = draft.members.iter().find(|(it, _)| it.options.passes_tls && draft.closed_by.is_none())?;
    let root = routes.iter().find(|it| it.path == PathMatch::default() && matches!(it.action, Action::Forward(_)));
    let is_held = |route: &Route, root: &Route| {
        let AccessRules { basic, external, .. } = &route.guards;
        (route.guards == AccessRules::default() || route.guards == root.guards)
            && basic.is_none()
            && external.is_none()
            && !matches!(route.action, Action::Refuse | Action::Fail { .. })
    };
    let problem = match root {
        Some(root) if routes.iter().all(|route| is_held(route, root)) => return Some(Box::new(root.clone())),
        Some(_) => "the gateway cannot check credentials or paths inside of TLS: write backend-protocol: HTTPS instead",
        None => "no rule leads the prefix / to a Service: for other paths, write backend-protocol: HTTPS instead",
    };
    let message = format!("the gateway closes the connections of ssl-passthrough, because {problem}");
    context.note(ingress, Note::fatal(Stage::Guard, "InvalidGuard", message).at_host(host));
    Some(Box::new(refusal(ingress, PathMatch::default())))
}

/// `None` if a ConfigMap is missing or invalid.
fn headers_of(context: &mut SiteContext<'_>, candidate: Candidate<'_>, of_host: Option<&Headers>) -> Option<Headers> {
    let Candidate { ingress, rule } = candidate;
    let mut all = of_host.cloned().unwrap_or_default();
    all.request.extend_from_slice(&ingress.options.headers.request);
    all.answer.extend_from_slice(&ingress.options.headers.answer);
    all.answer.extend(access_rules::headers_in(
        context,
        ingress,
        ingress.options.header_map.as_deref(),
        headers::set_text,
    )?);

    let names =
        if let Target::Service(backend) = &rule.target { backend.names() } else { [&*ingress.namespace, "", ""] };
    for edit in all.request.iter_mut().chain(&mut all.answer) {
        if let HeaderEdit::Set(_, value) | HeaderEdit::Add(_, value) = edit {
            *value = text::with_names(value, names);
        }
    }

    Some(all)
}

fn forward(context: &mut SiteContext<'_>, candidate: Candidate<'_>, backend: &BackendRef) -> Forward {
    let Candidate { ingress, rule } = candidate;
    let options = &ingress.options;
    let mut forward = options.forward.clone();
    forward.rewrite = ingress.rewrite_of(rule).cloned();
    forward.host = forward.host.map(|host| text::with_names(&host, backend.names()));

    let backend = auth_server::resolve_external_name(context, backend);
    forward.backend = context.use_backend(ingress, &backend);
    let protocol = options.protocol.or(options.passes_tls.then_some(Protocol::Https));
    forward.protocol = access_rules::protocol(context, protocol, &backend);
    if let Some(sticky) = forward.sticky.as_mut().filter(|sticky| sticky.path.is_empty()) {
        rule.path.cookie_path().clone_into(&mut sticky.path);
    }

    forward
}

/// A canary's requests pass the access rules of the main route. So a canary with different access rules gets no
/// requests.
fn join_canary(
    context: &mut SiteContext<'_>,
    host: &str,
    main: Candidate<'_>,
    canary: Candidate<'_>,
) -> Option<Canary> {
    let options = &canary.ingress.options;
    let (Target::Service(backend), Some(choice), false) = (&canary.rule.target, &options.canary, options.is_refused)
    else {
        return None;
    };

    if options.is_guarded() && options.guards != main.ingress.options.guards {
        note_unused(context, host, canary, "its access rules differ from those of the main Ingress");
        return None;
    }

    context.decision.served.insert(canary.ingress.key.clone());
    let backend = context.use_backend(canary.ingress, backend);
    Some(Canary { source: canary.ingress.key.clone(), backend, ..choice.clone() })
}

fn note_unused(context: &mut SiteContext<'_>, host: &str, canary: Candidate<'_>, cause: &str) {
    let path = &canary.rule.path;
    if path.rank != Rank::DefaultBackend || !canary.ingress.has_rules {
        let path = quoted(path.identity().1);
        let location = describe_host(host);
        let message = format!("the canary gets no requests for the path {path} of {location}, because {cause}");
        context.note(canary.ingress, Note::fatal(Stage::Route, CANARY_UNUSED, message).at_host(host));
    }
}
