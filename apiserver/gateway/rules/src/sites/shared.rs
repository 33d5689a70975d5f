//! Routes hosts on the nodes' ports 80 and 443 to *shared* Gateways, which the administrator lists in the settings.
//! Such a Gateway's namespace must own each host, as an Ingress's namespace must. A *site* is a virtual host in the
//! routing table, and a *draft* is a site under construction.

use std::collections::HashSet;

use minipod_routing::{gateway_api::Source, table::Site};

use super::{
    HOST_PENDING, certificates,
    context::{SiteContext, SiteDraft, SiteDrafts},
};
use crate::{
    note::{Note, Stage},
    text::{describe_host, wildcard_of},
};

/// A host that a route of a shared Gateway needs at the nodes' ports.
#[derive(Debug, PartialEq)]
pub struct SharedHost {
    pub(crate) gateway: Source,
    /// Identifies the route object.
    pub(crate) route: String,
    pub(crate) host: String,
    /// Whether its listener terminates TLS, and has no certificate of its own.
    pub(crate) needs_certificate: bool,
}

/// Gives the Gateways their hosts. Call it after all Ingresses have theirs.
pub(super) fn add<'a>(context: &mut SiteContext<'a>, drafts: &mut SiteDrafts<'a>) {
    let inputs = context.inputs;
    let served = inputs.ingresses.iter().filter(|it| context.decision.served.contains(&it.key));
    let aliases: HashSet<(&str, &str)> =
        served.flat_map(|it| it.aliases.keys().map(|name| (it.namespace.as_str(), name.as_str()))).collect();
    for requested in inputs.shared_hosts {
        let namespace = requested.gateway.namespace.as_str();
        let host = requested.host.as_str();
        let (reason, cause) = if inputs.records.owner(host) == Some(namespace) {
            // An Ingress's wildcard reserves the names that it covers against other tenants' routes.
            let is_foreign = requested.route.split('/').next() != Some(namespace);
            let wildcard = wildcard_of(host).filter(|it| is_foreign && inputs.records.owner(it) == Some(namespace));
            let has_ingress = |name: &str| {
                aliases.contains(&(namespace, name)) || drafts.get(name).is_some_and(SiteDraft::has_ingress)
            };
            let is_reserved = has_ingress(host) || wildcard.as_deref().is_some_and(has_ingress);
            let draft = drafts.entry(host).or_default();
            if !is_reserved && draft.shared.first().is_none_or(|first| first.gateway == requested.gateway) {
                draft.shared.push(requested);
                context.decision.served.insert(requested.route.clone());
                continue;
            }
            ("HostTaken", format!("an Ingress or another Gateway of its namespace has {}", describe_host(host)))
        } else {
            let pending = || (HOST_PENDING, format!("the record for {} is not stored yet", describe_host(host)));
            inputs.plan.refusal(namespace, host).unwrap_or_else(pending)
        };
        let message = format!("the nodes' ports do not lead to the Gateway {}: {cause}", requested.gateway.key());
        let note = Note::fatal(Stage::Listener, reason, message).at_host(host);
        context.decision.notes.entry(requested.route.clone()).or_default().push(note);
    }
}

/// The site for a host that was assigned to a Gateway.
pub(super) fn site(context: &mut SiteContext<'_>, host: &str, draft: &SiteDraft<'_>) -> Option<Site> {
    let gateway = draft.shared.first()?.gateway.key();
    let mut uncertified = draft.shared.iter().filter(|it| it.needs_certificate).map(|it| it.route.clone()).peekable();
    let is_needed = uncertified.peek().is_some();
    let certificate = if is_needed { certificates::of_cluster(context, host, uncertified) } else { None };
    Some(Site { host: host.to_owned(), certificate, gateway: Some(gateway), ..Site::default() })
}
