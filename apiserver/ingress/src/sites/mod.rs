//! Joins the Ingresses into the rows of the table. All Ingresses of a site are of one namespace, and a site refers only
//! to objects of that namespace, or to the cluster's certificate for its host.
//!
//! | file | what it does |
//! |---|---|
//! | `work.rs` | the inputs, the result and the state of one decision |
//! | `budget.rs` | the limits of a namespace |
//! | `routes.rs` | makes the routes of a site |
//! | `guards.rs` | finds the passwords and the server of an authentication |
//! | `certificates.rs` | chooses the certificate of a site |
//! | `shared.rs` | leads hosts at the nodes' ports to Gateways |

mod budget;
mod certificates;
mod guards;
mod routes;
mod shared;
mod work;

use std::collections::HashSet;

pub(crate) use budget::Budget;
use minipod_routing::{
    matching::site_for,
    table::{self, Row, Site},
};
pub use shared::SharedHost;
use work::{Candidate, Drafts, Work};
pub use work::{Decision, Objects, UsedBackend};

use crate::{
    hosts::{Plan, Records},
    ingress::{HostRules, Ingress, Target, keep_most_important},
    key_pair::encode,
    note::{Note, Stage},
    paths::Rank,
    settings::Settings,
    text::{describe_host, is_host, quoted},
};

/// The reason of the note on a host whose record is not in the store yet.
pub const HOST_PENDING: &str = "HostPending";

/// All that a decision depends on, beside the [`Objects`].
pub struct Inputs<'a> {
    /// The Ingresses of the gateway's classes, the [oldest first](Ingress::sort).
    pub ingresses: &'a [&'a Ingress],
    /// The hosts that Gateways want.
    pub shared_hosts: &'a [SharedHost],
    /// The records in the store. The gateway serves no host without one.
    pub records: &'a Records,
    /// The plan for these Ingresses. It has the reasons why they lack records.
    pub plan: &'a Plan<'a>,
    /// The administrator's settings.
    pub settings: &'a Settings,
    /// The time, in seconds since 1970.
    pub now_s: i64,
}

/// Adds the rows and the notes to `decision`, which has those of the Gateways.
pub fn decide<'a>(inputs: &Inputs<'a>, objects: &'a mut dyn Objects, mut decision: Decision) -> Decision {
    decision.notes.extend(inputs.ingresses.iter().map(|ingress| (ingress.key.clone(), ingress.notes.clone())));
    let has_gateways = decision.rows.keys().any(|key| key.starts_with(table::PORT_PREFIX));
    if !has_gateways {
        (decision.rows, decision.backends) = Default::default();
    }
    let mut work = Work { objects, now_s: inputs.now_s, budget: Budget::default(), decision };
    let mut drafts = Drafts::new();
    for ingress in inputs.ingresses {
        add_ingress(&mut work, inputs, ingress, &mut drafts);
    }
    shared::add(&mut work, inputs, &mut drafts);
    share_default_backend(&mut work, &mut drafts);
    for (host, draft) in &mut drafts {
        order(&mut work, host, &mut draft.candidates);
    }
    let mut rows = Vec::new();
    for (&host, draft) in &drafts {
        let routes = routes::of_site(&mut work, host, &drafts);
        if draft.has_ingress() {
            let certificate = certificates::choose(&mut work, host, draft);
            rows.push(encode(&Row::Site(Site { host: host.to_owned(), certificate, routes, ..Site::default() })));
        } else if let Some(site) = shared::site(&mut work, host, draft) {
            rows.push(encode(&Row::Site(site)));
        }
    }
    if !rows.is_empty() || has_gateways {
        let default_certificate = certificates::default(&mut work);
        let trusted_proxies = inputs.settings.trusted_proxies.clone();
        rows.push(encode(&Row::Settings(table::Settings { trusted_proxies, default_certificate })));
        rows.extend(reserved_hosts(inputs.records, &drafts).map(|site| encode(&Row::Site(site))));
    }
    let mut decision = work.decision;
    decision.rows.extend(rows);
    decision.notes.values_mut().for_each(keep_most_important);
    decision
}

fn add_ingress<'a>(work: &mut Work<'a>, inputs: &Inputs<'a>, ingress: &'a Ingress, drafts: &mut Drafts<'a>) {
    let mut hosts: Vec<(&str, &HostRules)> = Vec::new();
    for (host, rules) in &ingress.hosts {
        if inputs.records.owner(host) == Some(&ingress.namespace) {
            hosts.push((host, rules));
        } else {
            work.note(ingress, lacking_host(inputs.plan, ingress, host, rules));
        }
    }
    let passwords = guards::password_bytes(work, ingress);
    let bytes = |rules: &HostRules| rules.rules.iter().map(|rule| budget::route_bytes(ingress, rule) + passwords).sum();
    let sizes: Vec<(&str, usize)> = hosts.iter().map(|(host, rules)| (*host, bytes(rules))).collect();
    let patterns = hosts.iter().flat_map(|(_, rules)| &rules.rules).filter(|rule| rule.path.is_pattern()).count();
    if let Err(limit) = work.budget.take(&ingress.namespace, &sizes, patterns) {
        let mut message = format!("the gateway does not serve this Ingress, because {limit}");
        if ingress.options.is_guarded() && ingress.options.canary.is_none() {
            message += ". The Ingress has a guard, so the gateway answers 503 for all paths of its hosts";
            for (host, _) in hosts {
                drafts.entry(host).or_default().closed_by = Some(ingress);
            }
        }
        return work.note(ingress, Note::fatal(Stage::Route, "LimitReached", message));
    }
    for (host, rules) in hosts {
        let draft = drafts.entry(host).or_default();
        let candidates = rules.rules.iter().filter_map(|rule| {
            let Some(invalid) = rule.invalid_pattern() else { return Some(Candidate { ingress, rule }) };
            work.note(ingress, invalid.note.clone().at_host(host));
            ingress.options.is_guarded().then_some(Candidate { ingress, rule: &invalid.refusal })
        });
        if ingress.options.canary.is_some() {
            draft.canaries.extend(candidates);
        } else {
            draft.members.push((ingress, rules));
            draft.candidates.extend(candidates);
            work.decision.served.insert(ingress.key.clone());
        }
    }
}

fn lacking_host(plan: &Plan<'_>, ingress: &Ingress, host: &str, rules: &HostRules) -> Note {
    let (reason, message) = match plan.refusals.get(&(ingress.namespace.as_str(), host)) {
        _ if ingress.options.canary.is_some() => {
            (routes::CANARY_UNUSED, format!("the canary needs another Ingress for {}", describe_host(host)))
        }
        Some(refusal) => refusal.explain(&ingress.namespace, host),
        None => (HOST_PENDING, format!("the API server has not stored the record for {} yet", describe_host(host))),
    };
    // The default backend of an Ingress with rules still works for the hosts of these rules.
    let is_written = |rank| matches!(rank, Rank::Exact | Rank::Length(_));
    let is_fatal = !host.is_empty() || !ingress.has_rules || rules.rules.iter().any(|rule| is_written(rule.path.rank));
    Note { is_fatal, ..Note::warning(Stage::Route, reason, message).at_host(host) }
}

/// An Ingress with only a default backend also gets the requests that fit no path of its namespace's other hosts.
fn share_default_backend<'a>(work: &mut Work<'a>, drafts: &mut Drafts<'a>) {
    let mut hostless = drafts.get("").into_iter().flat_map(|draft| draft.candidates.iter().copied());
    let Some(default) = hostless.find(|it| it.rule.path.rank == Rank::DefaultBackend && !it.ingress.has_rules) else {
        return;
    };
    let namespace = default.ingress.namespace.as_str();
    let bytes = budget::route_bytes(default.ingress, default.rule) + guards::password_bytes(work, default.ingress);
    for (&host, draft) in drafts.iter_mut().filter(|(host, _)| !host.is_empty()) {
        let is_own = draft.members.first().is_some_and(|(member, _)| member.namespace == namespace);
        if is_own && work.budget.take(namespace, &[(host, bytes)], 0).is_ok() {
            draft.candidates.push(default);
        }
    }
}

/// Sorts the rules of a host by their rank. Of two rules with the same path, only that of the older Ingress stays.
fn order(work: &mut Work<'_>, host: &str, candidates: &mut Vec<Candidate<'_>>) {
    if candidates.len() < 2 {
        return;
    }
    // The sort is stable, and the older Ingress came first.
    candidates.sort_by_key(|candidate| candidate.rule.path.rank);
    let mut seen = HashSet::new();
    candidates.retain(|&Candidate { ingress, rule }| {
        let is_first = seen.insert(rule.path.identity());
        if !is_first && rule.path.rank != Rank::DefaultBackend && matches!(rule.target, Target::Service(_)) {
            let path = quoted(rule.path.identity().1);
            let message = format!(
                "an earlier rule of this namespace has the path {path} of {} too, and gets its requests",
                describe_host(host)
            );
            work.note(ingress, Note::warning(Stage::Route, "PathTaken", message).at_host(host));
        }
        is_first
    });
}

/// A site without routes for each unused host whose requests would otherwise reach another namespace.
fn reserved_hosts<'a>(records: &'a Records, drafts: &'a Drafts<'a>) -> impl Iterator<Item = Site> {
    let namespace_of = |host: &str| {
        let draft = drafts.get(host).filter(|draft| draft.has_ingress() || !draft.shared.is_empty());
        draft.and_then(|_| records.owner(host))
    };
    let is_exposed = move |(host, namespace): &(&str, &str)| {
        is_host(host) && site_for(host, namespace_of).is_some_and(|other| other != *namespace)
    };
    records.owners().filter(is_exposed).map(|(host, _)| Site { host: host.to_owned(), ..Site::default() })
}
