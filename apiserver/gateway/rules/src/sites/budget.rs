//! Limits the share of the routing table that one namespace can use, because every node's gateway (ingress proxy) keeps
//! the whole table in memory. A *site* is the table row with one host's routes.

use std::collections::HashMap;

use crate::{
    annotations::SnippetAction,
    ingress::{Ingress, Rule, Target},
};

/// The size limit for one namespace's routes and certificates. A simple route takes about 600 bytes.
const NAMESPACE_BYTES: usize = 8 << 20;
/// The size limit for one host's routes. Their row must fit into one message to a node agent.
const SITE_BYTES: usize = 2 << 20;
/// The maximum number of regexes per namespace. Each takes memory in every gateway, and time for each request to its
/// host.
const PATTERNS: usize = 1_000;
/// The size of a route's field names, beyond those of its options.
const FIELD_BYTES: usize = 200;

/// A limit that a route or a certificate would exceed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReachedLimit {
    #[error("the routes of one host may take {} MiB", SITE_BYTES >> 20)]
    SiteBytes,
    #[error("a namespace may have {} patterns", PATTERNS)]
    Patterns,
    #[error("the routes and certificates of a namespace may take {} MiB", NAMESPACE_BYTES >> 20)]
    NamespaceBytes,
}

/// How much of its limits a namespace has used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NamespaceUsage {
    pub(crate) bytes: usize,
    pub(crate) patterns: usize,
    /// How many times one of the namespace's limits has rejected something.
    pub(crate) refusals: usize,
}

#[derive(Default)]
pub(crate) struct Budget<'a> {
    /// The usage of the Ingresses that are not part of this computation.
    pub elsewhere: Option<&'a HashMap<String, NamespaceUsage>>,
    pub spent: HashMap<String, NamespaceUsage>,
    pub sites: HashMap<String, usize>,
}

/// The approximate size of a rule's route, excluding basic auth passwords.
pub(super) fn route_bytes(ingress: &Ingress, rule: &Rule) -> usize {
    let backend = match &rule.target {
        Target::Service(backend) => backend.name.len(),
        Target::Snippet(SnippetAction::Redirect(redirect)) => redirect.location.len(),
        _ => 0,
    };
    // JSON escaping may double the path's length, and a session cookie repeats it.
    FIELD_BYTES + ingress.route_bytes + backend + 3 * rule.path.identity().1.len()
}

impl Budget<'_> {
    /// Reserves all of these per-host bytes and regexes, or nothing.
    pub fn take(&mut self, namespace: &str, sites: &[(&str, usize)], patterns: usize) -> Result<(), ReachedLimit> {
        if sites.iter().any(|(host, bytes)| self.sites.get(*host).unwrap_or(&0) + bytes > SITE_BYTES) {
            return Err(ReachedLimit::SiteBytes);
        }
        self.take_of_namespace(namespace, sites.iter().map(|(_, bytes)| bytes).sum(), patterns)?;
        for (host, bytes) in sites {
            *self.sites.entry((*host).to_owned()).or_default() += bytes;
        }
        Ok(())
    }

    /// Charges a site for bytes that are already charged to its namespace.
    pub fn take_of_site(&mut self, site: &str, bytes: usize) -> Result<(), ReachedLimit> {
        let spent = self.sites.entry(site.to_owned()).or_default();
        if *spent + bytes > SITE_BYTES {
            return Err(ReachedLimit::SiteBytes);
        }
        *spent += bytes;
        Ok(())
    }

    /// Charges a namespace for bytes and regexes that belong to no site.
    pub fn take_of_namespace(&mut self, namespace: &str, bytes: usize, patterns: usize) -> Result<(), ReachedLimit> {
        let elsewhere = self.elsewhere.and_then(|all| all.get(namespace)).copied().unwrap_or_default();
        let spent = self.spent.entry(namespace.to_owned()).or_default();
        let limit = if elsewhere.patterns + spent.patterns + patterns > PATTERNS {
            ReachedLimit::Patterns
        } else if (elsewhere.bytes + spent.bytes).saturating_add(bytes) > NAMESPACE_BYTES {
            ReachedLimit::NamespaceBytes
        } else {
            spent.bytes += bytes;
            spent.patterns += patterns;
            return Ok(());
        };
        spent.refusals += 1;
        Err(limit)
    }
}
