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

/// What one node publishes. The default is everything.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodePublishing {
    /// Whether it publishes only the sources in `selected`.
    pub is_only_on_request: bool,
    /// The sources that select this node.
    pub selected: BTreeSet<String>,
    /// The sources that choose their nodes, and not this one.
    pub excluded: BTreeSet<String>,
    /// The domains whose hosts answer a client from the internet only if their source is in `selected`.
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
        self.private_domains.iter().any(|domain| is_within(host, domain)) && !self.selected.contains(source)
    }
}

/// [`PRIVATE_DOMAINS`] and the items of the setting.
#[must_use]
pub fn private_domains(setting: &str) -> Vec<String> {
    let items = setting.split(',').map(str::trim).filter(|item| !item.is_empty());
    PRIVATE_DOMAINS.into_iter().chain(items).map(str::to_ascii_lowercase).collect()
}

/// Whether a host is this domain, or a name below it.
#[must_use]
pub fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
