//! Makes the routes of a site from its rules.

use std::collections::{BTreeMap, HashMap};

use minipod_routing::route::{Action, Canary, Forward, Guards, Route};

use super::{
    guards,
    work::{Candidate, Drafts, Work},
};
use crate::{
    annotations::Redirect,
    endpoints::BackendRef,
    ingress::Target,
    note::{Note, Stage},
    paths::Rank,
    text::{describe_host, quoted},
};

/// The reason of the note on a canary that gets no requests.
pub(super) const CANARY_UNUSED: &str = "CanaryUnused";
/// cert-manager answers a certificate authority below this path, before the host has a valid certificate.
const ACME_PATH: &str = "/.well-known/acme-challenge/";

/// The rules of the canaries that no route has taken yet, by the identity of their path.
type Canaries<'a> = BTreeMap<(u8, &'a str), Candidate<'a>>;

/// The routes for the ordered rules of a host.
pub(super) fn of_site(work: &mut Work<'_>, host: &str, drafts: &Drafts<'_>) -> Vec<Route> {
    let Some(draft) = drafts.get(host) else { return Vec::new() };
    if let Some(ingress) = draft.closed_by {
        return vec![Route { source: ingress.key.clone(), ..Route::default() }];
    }
    let mut canaries = Canaries::new();
    for &canary in &draft.canaries {
        if *canaries.entry(canary.rule.path.identity()).or_insert(canary).ingress.key != canary.ingress.key {
            note_unused(work, host, canary, "an older canary has this path");
        }
    }
    let has_tls = draft.members.iter().any(|(_, rules)| rules.has_tls);
    let mut known_guards: HashMap<&str, Option<Guards>> = HashMap::new();
    let mut routes = Vec::with_capacity(draft.candidates.len());
    for &candidate in &draft.candidates {
        let Candidate { ingress, rule } = candidate;
        let options = &ingress.options;
        let mut route = Route { source: ingress.key.clone(), path: rule.path.test.clone(), ..Route::default() };
        let guards = if options.is_guarded() {
            known_guards.entry(&ingress.key).or_insert_with(|| guards::resolve(work, ingress, host, drafts)).clone()
        } else {
            Some(Guards::default())
        };
        if let Some(guards) = guards {
            let wants_https = options.redirects_all_hosts || (has_tls && options.redirects_tls_hosts);
            route.needs_https = wants_https && !rule.path.start.starts_with(ACME_PATH);
            route.guards = guards;
            route.cors.clone_from(&options.cors);
            route.action = match (&rule.target, &options.redirect) {
                (Target::AppRoot(path), _) => Action::Redirect { status: 302, location: path.clone() },
                (Target::Nothing, _) => Action::Refuse,
                (_, Some(Redirect { status, location })) => {
                    Action::Redirect { status: *status, location: location.clone() }
                }
                (Target::Service(backend), None) => {
                    let canary = canaries.remove(&rule.path.identity());
                    let canary = canary.and_then(|canary| join_canary(work, host, candidate, canary));
                    Action::Forward(Box::new(Forward { canary, ..forward(work, candidate, backend) }))
                }
            };
        }
        routes.push(route);
    }
    for canary in canaries.into_values() {
        note_unused(work, host, canary, "no other Ingress leads this path, with the same pathType, to a Service");
    }
    routes
}

fn forward(work: &mut Work<'_>, candidate: Candidate<'_>, backend: &BackendRef) -> Forward {
    let Candidate { ingress, rule } = candidate;
    let mut forward = ingress.options.forward.clone();
    forward.backend = work.use_backend(ingress, backend);
    forward.protocol = guards::protocol(work, ingress.options.protocol, backend);
    if let Some(sticky) = forward.sticky.as_mut().filter(|sticky| sticky.path.is_empty()) {
        rule.path.cookie_path().clone_into(&mut sticky.path);
    }
    forward
}

/// A canary's requests pass the guards of the main route. So a canary with other guards gets no requests.
fn join_canary(work: &mut Work<'_>, host: &str, main: Candidate<'_>, canary: Candidate<'_>) -> Option<Canary> {
    let options = &canary.ingress.options;
    let (Target::Service(backend), Some(choice), false) = (&canary.rule.target, &options.canary, options.is_refused)
    else {
        return None;
    };
    if options.is_guarded() && options.guards != main.ingress.options.guards {
        note_unused(work, host, canary, "its guards differ from those of the main Ingress");
        return None;
    }
    work.decision.served.insert(canary.ingress.key.clone());
    let backend = work.use_backend(canary.ingress, backend);
    Some(Canary { source: canary.ingress.key.clone(), backend, ..choice.clone() })
}

fn note_unused(work: &mut Work<'_>, host: &str, canary: Candidate<'_>, cause: &str) {
    let path = &canary.rule.path;
    if path.rank != Rank::DefaultBackend || !canary.ingress.has_rules {
        let (path, place) = (quoted(path.identity().1), describe_host(host));
        let message = format!("the canary gets no requests for the path {path} of {place}, because {cause}");
        work.note(canary.ingress, Note::fatal(Stage::Route, CANARY_UNUSED, message).at_host(host));
    }
}
