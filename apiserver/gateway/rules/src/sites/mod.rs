//! Merges Ingresses into the rows of the routing table of the gateway (minipod's built-in ingress proxy). A *site* is
//! the row for one hostname (a virtual host), and a *draft* is a site under construction. A *note* is a diagnostic for
//! an Ingress's owner. All Ingresses of a site are in one namespace, and a site refers only to objects in that
//! namespace, to an external auth server that it was granted, or to the cluster-managed certificate for its host.
//!
//! | file | purpose |
//! |---|---|
//! | `context.rs` | the inputs, result and state of one computation |
//! | `budget.rs` | per-namespace limits |
//! | `locations.rs` | orders a host's rules, preserving the access rules that ingress-nginx would apply |
//! | `auth_server.rs` | access to an auth server in another namespace |
//! | `orphans.rs` | blocks the paths of Ingresses whose class is missing |
//! | `aliases.rs` | a host's other names |
//! | `routes.rs` | builds a site's routes |
//! | `access_rules.rs` | looks up basic auth passwords and the auth server |
//! | `certificates.rs` | chooses a site's certificate |
//! | `shared.rs` | routes hosts on the nodes' ports to Gateways |

mod access_rules;
mod aliases;
mod auth_server;
mod budget;
mod certificates;
mod context;
mod locations;
mod orphans;
mod routes;
mod shared;

use std::collections::HashMap;

pub use budget::NamespaceUsage;
pub(crate) use budget::{Budget, ReachedLimit};
use context::{Candidate, SiteContext, SiteDraft, SiteDrafts};
pub use context::{ReferencedObjects, SiteDecision, UsedBackend};
use minipod_routing::{
    matching::site_for,
    table::{self, Row, Site},
};
pub use shared::SharedHost;

use crate::{
    hosts::{HostPlan, HostRecords},
    ingress::{HostRules, Ingress, keep_most_important},
    key_pair::{EncodedRow, encode},
    note::{CANARY_UNUSED, Note, Stage},
    paths::Rank,
    settings::{Hsts, Settings},
    text::{describe_host, is_host},
};

/// The reason of the note on a host whose ownership record is not stored yet.
pub const HOST_PENDING: &str = "HostPending";
/// One year. It lacks `includeSubDomains`, because other machines may serve a host's subdomains.
const HSTS: &str = "max-age=31536000";

/// All inputs to the computation, besides the [`ReferencedObjects`].
#[derive(Clone, Copy)]
pub struct SiteInputs<'a> {
    /// The Ingresses of the gateway's classes, the [oldest first](Ingress::sort).
    pub ingresses: &'a [&'a Ingress],
    /// The [Ingresses whose class does not exist](Ingress::into_orphan).
    pub orphans: &'a [&'a Ingress],
    /// The hosts that Gateways request on the nodes' ports 80 and 443.
    pub shared_hosts: &'a [SharedHost],
    /// The stored host ownership records. The gateway serves no host without one.
    pub records: &'a HostRecords,
    /// The host ownership plan for these Ingresses, which says why some hosts lack records.
    pub plan: &'a HostPlan,
    /// The administrator's settings.
    pub settings: &'a Settings,
    /// How much of its limits each namespace has used for other Ingresses.
    pub spent_elsewhere: &'a HashMap<String, NamespaceUsage>,
    /// The time, in seconds since 1970.
    pub now_s: i64,
}

/// Adds the sites and the notes of the Ingresses and of the shared hosts to `decision`.
///
/// The [table](crate::table) calls this for a few Ingresses at a time. So a rule by which one Ingress affects another
/// needs a `MemberLink` in `table/groups.rs`.
pub fn decide<'a>(
    inputs: &SiteInputs<'a>,
    objects: &'a mut dyn ReferencedObjects,
    mut decision: SiteDecision,
) -> SiteDecision {
    decision.notes.extend(inputs.ingresses.iter().map(|ingress| (ingress.key.clone(), ingress.notes.clone())));
    let mut context = SiteContext::new(inputs, objects, decision);
    let mut drafts = SiteDrafts::new();
    for ingress in inputs.ingresses {
        add_ingress(&mut context, ingress, &mut drafts);
    }
    for ingress in inputs.ingresses {
        add_to_foreign_hosts(&mut context, ingress, &mut drafts);
    }

    orphans::add(&mut context, &mut drafts);
    shared::add(&mut context, &mut drafts);
    share_default_backend(&mut context, &mut drafts);
    for (host, draft) in &mut drafts {
        order_or_close(&mut context, host, draft);
    }

    let mut aliases = SiteDrafts::new();
    for host in drafts.keys() {
        let rows = rows_of(&mut context, host, &drafts, &mut aliases);
        context.decision.rows.extend(rows);
    }

    context.decision.notes.values_mut().for_each(keep_most_important);
    SiteDecision { spent: context.budget.spent, ..context.decision }
}

/// Adds the rows that a table with any route needs: the settings, the default certificate, and the reserved hosts.
/// `has_site` says whether a host has a site at the nodes' ports.
pub fn decide_common<'a>(
    inputs: &SiteInputs<'a>,
    objects: &'a mut dyn ReferencedObjects,
    has_site: &dyn Fn(&str) -> bool,
    decision: SiteDecision,
) -> SiteDecision {
    let mut context = SiteContext::new(inputs, objects, decision);
    let SiteInputs { settings, records, .. } = inputs;
    let row = Row::Settings(table::Settings {
        trusted_proxies: settings.trusted_proxies.clone(),
        default_certificate: certificates::default(&mut context),
        proxy_protocol: settings.proxy_protocol.clone(),
        foreign_addresses: settings.foreign_addresses.clone(),
        service_ports: Some(table::SERVICE_PORTS),
        access_log: settings.access_log,
    });
    context.decision.rows.extend([encode(&row)]);

    // An unused host gets a site without routes if its requests would otherwise reach another namespace.
    let namespace_of = |host: &str| records.owner(host).filter(|_| has_site(host));
    for (host, namespace) in records.owners() {
        if is_host(host) && site_for(host, namespace_of).is_some_and(|other| other != namespace) {
            context.decision.rows.extend([encode(&Row::Site(Site { host: host.to_owned(), ..Site::default() }))]);
        }
    }

    context.decision
}

fn add_ingress<'a>(context: &mut SiteContext<'a>, ingress: &'a Ingress, drafts: &mut SiteDrafts<'a>) {
    let records = context.inputs.records;
    let hosts = ingress.hosts.iter().filter(|(host, _)| records.owner(host) == Some(&ingress.namespace));
    let hosts: Vec<(&str, &HostRules)> = hosts.map(|(host, rules)| (host.as_str(), rules)).collect();
    let passwords = access_rules::object_bytes(context, ingress);
    let bytes = |rules: &HostRules| rules.rules.iter().map(|rule| budget::route_bytes(ingress, rule) + passwords).sum();
    let sizes: Vec<(&str, usize)> = hosts.iter().map(|(host, rules)| (*host, bytes(rules))).collect();
    let patterns = hosts.iter().flat_map(|(_, rules)| &rules.rules).filter(|rule| rule.path.is_pattern()).count();

    if let Err(limit) = context.budget.take(&ingress.namespace, &sizes, patterns) {
        let mut message = format!("the gateway does not serve this Ingress, because {limit}");
        let options = &ingress.options;
        let has_guard = options.is_guarded() || options.passes_tls || !options.snippet_rules.is_empty();
        if options.closes_hosts || (has_guard && options.canary.is_none()) {
            message += ". The Ingress has an access rule, so the gateway answers 503 for all paths of its hosts";
            let aliases = ingress.aliases.keys().filter(|name| records.owner(name) == Some(&ingress.namespace));
            for host in hosts.iter().map(|(host, _)| *host).chain(aliases.map(String::as_str)) {
                drafts.entry(host).or_default().closed_by = Some(ingress);
            }
        }
        return context.note(ingress, Note::fatal(Stage::Route, "LimitReached", message));
    }

    for (host, rules) in hosts {
        let draft = drafts.entry(host).or_default();
        draft.closed_by = draft.closed_by.or(ingress.options.closes_hosts.then_some(ingress));
        let candidates = rules.rules.iter().filter_map(|rule| {
            let Some(invalid) = rule.invalid_pattern() else { return Some(Candidate { ingress, rule }) };
            context.note(ingress, invalid.note.clone().at_host(host));
            ingress.options.is_guarded().then_some(Candidate { ingress, rule: &invalid.refusal })
        });

        if ingress.options.canary.is_some() {
            draft.canaries.extend(candidates);
        } else {
            draft.members.push((ingress, rules));
            draft.candidates.extend(candidates);
            context.decision.served.insert(ingress.key.clone());
        }
    }
}

fn lacking_host(plan: &HostPlan, ingress: &Ingress, host: &str, rules: &HostRules) -> Note {
    let (reason, message) = match plan.refusal(&ingress.namespace, host) {
        _ if ingress.options.canary.is_some() => {
            (CANARY_UNUSED, format!("the canary needs another Ingress for {}", describe_host(host)))
        }
        Some(refusal) => refusal,
        None => (HOST_PENDING, format!("the API server has not stored the record for {} yet", describe_host(host))),
    };

    // The default backend of an Ingress with rules still works for the hosts of these rules.
    let is_written = |rank| matches!(rank, Rank::Exact | Rank::Length(_));
    let is_fatal = !host.is_empty() || !ingress.has_rules || rules.rules.iter().any(|rule| is_written(rule.path.rank));
    Note { is_fatal, ..Note::warning(Stage::Route, reason, message).at_host(host) }
}

/// An Ingress with only a default backend also gets the requests that match no path of its namespace's other hosts.
fn share_default_backend<'a>(context: &mut SiteContext<'a>, drafts: &mut SiteDrafts<'a>) {
    let mut hostless = drafts.get("").into_iter().flat_map(|draft| draft.candidates.iter().copied());
    let Some(default) = hostless.find(|it| it.rule.path.rank == Rank::DefaultBackend && !it.ingress.has_rules) else {
        return;
    };

    let namespace = default.ingress.namespace.as_str();
    let bytes =
        budget::route_bytes(default.ingress, default.rule) + access_rules::object_bytes(context, default.ingress);
    for (&host, draft) in drafts.iter_mut().filter(|(host, _)| !host.is_empty()) {
        let is_own = draft.members.first().is_some_and(|(member, _)| member.namespace == namespace);
        if is_own && context.budget.take(namespace, &[(host, bytes)], 0).is_ok() {
            draft.candidates.push(default);
        }
    }
}

/// Orders the rules of a host, or blocks it if its routes would exceed a limit.
fn order_or_close<'a>(context: &mut SiteContext<'a>, host: &str, draft: &mut SiteDraft<'a>) {
    let Some(&(ingress, _)) = draft.members.last() else { return };
    let placed = locations::order_routes(context, host, draft).and_then(|()| {
        let bytes = routes::snippet_bytes(context, draft);
        context.budget.take(&ingress.namespace, &[(host, bytes)], 0)
    });
    if let Err(limit) = placed {
        let message = format!("the gateway answers 503 for {}, because {limit}", describe_host(host));
        context.note(ingress, Note::fatal(Stage::Route, "LimitReached", message).at_host(host));
        draft.closed_by = Some(ingress);
    }
}

/// The row of a site, with its certificate and HSTS.
fn with_tls<'a>(context: &mut SiteContext<'a>, draft: &SiteDraft<'a>, mut site: Site) -> EncodedRow {
    if site.passthrough.is_none() {
        site.certificate = certificates::choose(context, &site.host, draft);
        let wants_https = draft.members.iter().any(|(it, rules)| rules.has_tls || it.options.redirects_all_hosts);
        let settings = context.inputs.settings;
        site.hsts = match &settings.hsts {
            _ if !wants_https => None,
            Hsts::Always(value) => Some(value.clone()),
            Hsts::Unset if settings.has_hsts_default && context.trusted_hosts.contains(&site.host) => Some(HSTS.into()),
            Hsts::Unset | Hsts::Off => None,
        };
    }

    encode(&Row::Site(site))
}

/// The rows of a host and of its aliases. A host with rules of its own is not treated as an alias.
fn rows_of<'a>(
    context: &mut SiteContext<'a>,
    host: &str,
    drafts: &SiteDrafts<'a>,
    aliases: &mut SiteDrafts<'a>,
) -> Vec<EncodedRow> {
    let draft = &drafts[host];
    let routes = routes::of_site(context, host, drafts);
    if !draft.has_ingress() {
        return shared::site(context, host, draft).map(|site| encode(&Row::Site(site))).into_iter().collect();
    }

    let passthrough = routes::passthrough(context, host, draft, &routes);
    let site = Site { host: host.to_owned(), routes, passthrough, ..Site::default() };
    let mut rows = Vec::new();
    let mut main = None;
    for &(ingress, _) in &draft.members {
        for (name, alias) in ingress.aliases.iter().filter(|(_, alias)| alias.host == host) {
            if context.inputs.records.owner(name) != Some(&ingress.namespace) {
                context.note(ingress, lacking_host(context.inputs.plan, ingress, name, &alias.tls));
            } else if !drafts.get(name.as_str()).is_some_and(SiteDraft::has_site)
                && !aliases.contains_key(name.as_str())
            {
                let draft = aliases.entry(name).or_insert(aliases::draft(context, ingress, name, alias));
                let main = main.get_or_insert_with(|| aliases::PrimarySite::of(&site));
                let site = aliases::site(context, ingress, name, alias, main);
                rows.push(with_tls(context, draft, site));
            }
        }
    }

    rows.push(with_tls(context, draft, site));
    rows
}

/// Adds notes for the hosts that an Ingress is denied, unless it is their auth server.
fn add_to_foreign_hosts<'a>(context: &mut SiteContext<'a>, ingress: &'a Ingress, drafts: &mut SiteDrafts<'a>) {
    let records = context.inputs.records;
    for (host, rules) in ingress.hosts.iter().filter(|(host, _)| records.owner(host) != Some(&ingress.namespace)) {
        if let Some(draft) = drafts
            .get_mut(host.as_str())
            .filter(|draft| auth_server::may_serve_on_shared_host(context, ingress, rules, draft))
            && let [rule] = &rules.rules[..]
            && let bytes = budget::route_bytes(ingress, rule) + access_rules::object_bytes(context, ingress)
            && context.budget.take(&ingress.namespace, &[(host, bytes)], 1).is_ok()
        {
            draft.candidates.push(Candidate { ingress, rule });
            context.decision.served.insert(ingress.key.clone());
        } else {
            context.note(ingress, lacking_host(context.inputs.plan, ingress, host, rules));
        }
    }
}
