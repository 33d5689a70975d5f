//! Which routes a node offers to clients outside the cluster. Each gateway gets its own row for that. A *source* is the
//! object that a route comes from, as in [`Route::source`](crate::route::Route::source).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::table::Range;

/// The key of the row.
pub const NODE_ROW: &str = "node";
/// The key of the setting that adds to [`PRIVATE_DOMAINS`].
pub const PRIVATE_DOMAINS_SETTING: &str = "private-domains";
/// The domains that are private in every cluster. No public CA signs for them.
pub const PRIVATE_DOMAINS: [&str; 3] = ["home.arpa", "internal", "localhost"];

/// The domains that local networks use: top-level domains that the public DNS does not have (RFC 6762, appendix G), and
/// the one that FRITZ!Box routers give their networks.
const LOCAL_DOMAINS: [&str; 8] = ["corp", "fritz.box", "home", "intranet", "lan", "local", "localdomain", "private"];

/// What one node publishes. The default is everything.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodePublishing {
    /// Whether it publishes nothing at all, as after a restore of the datastore.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_closed: bool,
    /// Whether it publishes only the sources in `selected`.
    pub is_only_on_request: bool,
    /// The sources that select this node.
    pub selected: BTreeSet<String>,
    /// The sources that choose their nodes, and not this one.
    pub excluded: BTreeSet<String>,
    /// Those of `selected` that ask for clients from the internet: they select all nodes, or this one is public.
    pub for_internet: BTreeSet<String>,
    /// The domains whose hosts answer a client from the internet only if their source is in `for_internet`.
    pub private_domains: Vec<String>,
    /// The addresses of the cluster's pods.
    pub pods: Option<Range>,
}

impl NodePublishing {
    /// Whether clients outside the cluster get the routes of a source.
    #[must_use]
    pub fn publishes(&self, source: &str) -> bool {
        !self.excluded.contains(source) && (!self.is_only_on_request || self.selected.contains(source))
    }

    /// Whether a host of a source is only for clients in private networks.
    #[must_use]
    pub fn keeps_private(&self, source: &str, host: &str) -> bool {
        is_private_name(host, &self.private_domains) && !self.for_internet.contains(source)
    }
}

/// Whether a host is in one of the [`private_domains`], or is a single label such as `nas`.
#[must_use]
pub fn is_private_name(host: &str, private_domains: &[String]) -> bool {
    // An empty list stands for a cluster that is not closed by default yet.
    let is_single_label = !private_domains.is_empty() && !host.is_empty() && !host.contains(['.', ':', '*']);
    is_single_label || private_domains.iter().any(|domain| is_within(host, domain))
}

/// [`PRIVATE_DOMAINS`], the usual domains of local networks, and the items of the setting.
#[must_use]
pub fn private_domains(setting: &str) -> Vec<String> {
    let items = setting.split(',').map(str::trim).filter(|item| !item.is_empty());
    PRIVATE_DOMAINS.into_iter().chain(LOCAL_DOMAINS).chain(items).map(str::to_ascii_lowercase).collect()
}

/// Whether a host is this domain, or a name below it.
#[must_use]
pub fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
