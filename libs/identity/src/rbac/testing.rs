//! A compact string notation for RBAC rules and requests, for tests.

use super::{PathRequest, Policy, PolicyRule, Request};
use crate::User;

/// Parses `VERBS GROUPS RESOURCES NAMES`, such as `get,list - pods -`, or `VERBS PATHS`, such as `get /metrics`. Each
/// part is a comma-separated list. `-` stands for the core group, or for no names.
pub fn rule(text: &str) -> PolicyRule {
    let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
    let words: Vec<&str> = text.split(' ').collect();
    match words[..] {
        [verbs, paths] => PolicyRule { verbs: list(verbs), non_resource_urls: list(paths), ..PolicyRule::default() },
        [verbs, group, resources, names] => PolicyRule {
            verbs: list(verbs),
            api_groups: list(if group == "-" { "" } else { group }),
            resources: list(resources),
            resource_names: if names == "-" { Vec::new() } else { list(names) },
            non_resource_urls: Vec::new(),
        },
        _ => panic!("{text}"),
    }
}

/// Whether a user may do `VERB RESOURCE[.GROUP][/SUBRESOURCE]` or `VERB /PATH`.
pub fn allows(policy: &Policy, user: &User, request: &str, namespace: &str, name: &str) -> bool {
    let (verb, what) = request.split_once(' ').unwrap();
    if what.starts_with('/') {
        return policy.allows_path(&PathRequest { user, verb, path: what });
    }
    let (kind, subresource) = what.split_once('/').unwrap_or((what, ""));
    let (resource, group) = kind.split_once('.').unwrap_or((kind, ""));
    policy.allows(&Request { user, verb, group, resource, subresource, namespace, name })
}
