//! Limits the part of the table that one namespace can take. Every gateway has the whole table in its memory.

use std::collections::HashMap;

use crate::{
    annotations::SnippetAction,
    ingress::{Ingress, Rule, Target},
};

/// The routes and certificates of one namespace. A plain route has about 600 bytes.
const NAMESPACE_BYTES: usize = 8 << 20;
/// The routes of one host. Their row must fit into a message to an agent.
const SITE_BYTES: usize = 2 << 20;
/// The patterns of one namespace. Each takes memory in every gateway, and time for each request to its host.
const PATTERNS: usize = 1_000;
/// The names of a route's fields, beyond those of its options.
const FIELD_BYTES: usize = 200;

/// A limit that a route or a certificate would pass.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReachedLimit {
    #[error("the routes of one host may take {} MiB", SITE_BYTES >> 20)]
    SiteBytes,
    #[error("a namespace may have {} patterns", PATTERNS)]
    Patterns,
    #[error("the routes and certificates of a namespace may take {} MiB", NAMESPACE_BYTES >> 20)]
    NamespaceBytes,
}

/// The part of its limits that a namespace has taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NamespaceUsage {
    pub(crate) bytes: usize,
    pub(crate) patterns: usize,
    /// How often a limit of the namespace has refused something.
    pub(crate) refusals: usize,
}

#[derive(Default)]
pub(crate) struct Budget<'a> {
    /// The spending of the other decisions for the same table.
    pub elsewhere: Option<&'a HashMap<String, NamespaceUsage>>,
    pub spent: HashMap<String, NamespaceUsage>,
    pub sites: HashMap<String, usize>,
}

/// About the bytes of a rule's route, without the users' passwords.
pub(super) fn route_bytes(ingress: &Ingress, rule: &Rule) -> usize {
    let backend = match &rule.target {
        Target::Service(backend) => backend.name.len(),
        Target::Snippet(SnippetAction::Redirect(redirect)) => redirect.location.len(),
        _ => 0,
    };
    // JSON may double the path by its escapes, and a cookie repeats it.
    FIELD_BYTES + ingress.route_bytes + backend + 3 * rule.path.identity().1.len()
}

impl Budget<'_> {
    /// Takes all of these bytes for each host and these patterns, or nothing.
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

    /// Takes bytes of a site that its namespace has taken already.
    pub fn take_of_site(&mut self, site: &str, bytes: usize) -> Result<(), ReachedLimit> {
        let spent = self.sites.entry(site.to_owned()).or_default();
        if *spent + bytes > SITE_BYTES {
            return Err(ReachedLimit::SiteBytes);
        }
        *spent += bytes;
        Ok(())
    }

    /// Takes bytes and patterns outside of the sites.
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
