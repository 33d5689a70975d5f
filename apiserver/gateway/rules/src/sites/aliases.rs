//! Builds the sites (virtual hosts in the routing table) for the names from `server-alias` and `from-to-www-redirect`.

use minipod_routing::{
    route::{AccessRules, Action, PathMatch, Route},
    table::Site,
};

use super::context::{SiteContext, SiteDraft};
use crate::{
    ingress::{Alias, Ingress},
    note::{Note, Stage},
    text::json_bytes,
};

/// The site of a host with aliases. Its size is measured once, so that an alias above the limit costs no time.
pub(super) struct PrimarySite<'a> {
    site: &'a Site,
    bytes: usize,
    patterns: usize,
}

impl PrimarySite<'_> {
    pub(super) fn of(site: &Site) -> PrimarySite<'_> {
        let patterns = site.routes.iter().filter(|route| matches!(route.path, PathMatch::Pattern(_))).count();
        PrimarySite { site, bytes: json_bytes(site), patterns }
    }
}

/// The site of an alias, without its certificate.
pub(super) fn site<'a>(
    context: &mut SiteContext<'a>,
    ingress: &'a Ingress,
    name: &str,
    alias: &Alias,
    main: &PrimarySite<'_>,
) -> Site {
    let empty = Site { host: name.to_owned(), ..Site::default() };
    let redirect = alias.redirects.then(|| {
        let action = Action::Redirect { status: 308, location: format!("$scheme://{}$request_uri", alias.host) };
        let guards =
            AccessRules { addresses: ingress.options.guards.plain.addresses.clone(), ..AccessRules::default() };
        Site {
            routes: vec![Route { source: ingress.key.clone(), guards, action, ..Route::default() }],
            ..empty.clone()
        }
    });
    let (site, bytes, patterns) =
        redirect.as_ref().map_or((main.site, main.bytes, main.patterns), |site| (site, json_bytes(site), 0));
    let Err(limit) = context.budget.take(&ingress.namespace, &[(name, bytes)], patterns) else {
        return Site { host: empty.host, ..site.clone() };
    };

    let message = format!("the gateway does not serve the host {name}, because {limit}");
    context.note(ingress, Note::fatal(Stage::Route, "LimitReached", message).at_host(name));
    empty
}

/// The draft (a site under construction) from which an alias's certificate is chosen. An alias without its own Secret
/// uses its host's, if that certificate covers the alias.
pub(super) fn draft<'a>(
    context: &mut SiteContext<'a>,
    ingress: &'a Ingress,
    name: &str,
    alias: &'a Alias,
) -> SiteDraft<'a> {
    let of_host = ingress.hosts.get(&alias.host).filter(|rules| {
        let pair = rules.secret.as_ref().and_then(|secret| context.objects.key_pair(secret));
        alias.tls.secret.is_none()
            && pair.is_some_and(|pair| Result::as_ref(&pair).is_ok_and(|pair| pair.leaf.covers(name)))
    });
    SiteDraft { members: vec![(ingress, of_host.unwrap_or(&alias.tls))], ..SiteDraft::default() }
}
