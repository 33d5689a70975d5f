//! Writes the reason for a denied request: who asked, what they asked for, and which roles would allow it.

use std::borrow::Cow;

use super::{
    policy::{IndexedRole, PathRequest, Policy, Request},
    rule::qualified,
    types::{ALL, PolicyRule},
};
use crate::user::{ANONYMOUS, SERVICE_ACCOUNT, User};

/// Maximum number of roles that a reason names.
const MAX_ROLES: usize = 5;

/// Why a request for objects was denied.
pub(super) fn request(policy: &Policy, request: &Request) -> String {
    let resource = request.full_resource();
    let number = policy.resource_number(&resource);
    let scope = match request.namespace {
        "" => "at the cluster scope".to_owned(),
        namespace => format!("in the namespace {namespace:?}"),
    };
    let action =
        format!("{} {} {scope}", quote_if_needed(request.verb), quote_if_needed(&qualified(request.group, &resource)));
    let roles = policy.roles_in(request.namespace);
    let roles = roles.filter(|role| is_for_users(role) && role.allows(request, &resource, number)).collect();
    sentence(request.user, &action, request.namespace, roles)
}

/// Why a request for a path was denied.
pub(super) fn path(policy: &Policy, request: &PathRequest) -> String {
    let action = format!("{} the path {:?}", quote_if_needed(request.verb), request.path);
    let roles = policy.roles_in("").filter(|role| is_for_users(role) && role.allows_path(request.verb, request.path));
    sentence(request.user, &action, "", roles.collect())
}

/// Whether a reason may suggest this role. The `system:` roles are meant for the cluster's components.
fn is_for_users(role: &IndexedRole) -> bool {
    !role.name.starts_with("system:")
}

/// Describes the caller for a message, such as `user "eve"` or `service account "web/bot"`.
pub(super) fn who(user: &User) -> String {
    match user.name.strip_prefix(SERVICE_ACCOUNT).and_then(|account| account.split_once(':')) {
        Some((namespace, name)) => format!("service account {:?}", format!("{namespace}/{name}")),
        None => format!("user {:?}", user.name),
    }
}

fn sentence(user: &User, action: &str, namespace: &str, mut roles: Vec<&IndexedRole>) -> String {
    let denied = format!("{} cannot {action}", who(user));
    if user.name == ANONYMOUS {
        return format!("{denied}: the request has no login, send a client certificate or a bearer token");
    }
    if user.node_name().is_some() {
        return format!("{denied}: a node may use its own objects, its pods, and what its pods refer to");
    }
    roles.sort_by_key(|role| role.breadth);
    let Some(smallest) = roles.first().copied() else { return format!("{denied}; no role allows it") };
    let more = roles.len().saturating_sub(MAX_ROLES);
    roles.truncate(MAX_ROLES);
    let mut names: Vec<Cow<str>> = roles.iter().map(|role| quote_if_needed(&role.name)).collect();
    names.sort_unstable();
    if more > 0 {
        names.push(format!("{more} more").into());
    }
    let names = match names.as_slice() {
        [name] if smallest.breadth == u64::MAX => format!("the role {name} allows it, and everything else"),
        [name] => format!("the role {name} allows it"),
        [first @ .., last] => format!("the roles {} and {last} allow it", first.join(", ")),
        [] => String::new(),
    };
    format!("{denied}; {names}: {}", command(user, namespace, smallest))
}

/// The command that gives a role to a user.
fn command(user: &User, namespace: &str, role: &IndexedRole) -> String {
    let subject = match user.name.strip_prefix(SERVICE_ACCOUNT) {
        Some(account) => format!("--serviceaccount={}", shell_quote(account)),
        None => format!("--user={}", shell_quote(&user.name)),
    };
    let flag = if role.namespace.is_empty() { "clusterrole" } else { "role" };
    let (kind, scope) = match namespace {
        "" => ("clusterrolebinding", String::new()),
        namespace => ("rolebinding", format!(" -n {}", shell_quote(namespace))),
    };
    format!("minictl create {kind} NAME --{flag}={} {subject}{scope}", shell_quote(&role.name))
}

/// A measure of how much rules allow. `u64::MAX` stands for everything.
pub(super) fn breadth(rules: &[PolicyRule]) -> u64 {
    // A `*` counts as this many entries, which is more than a rule usually lists.
    const WILDCARD_WEIGHT: u64 = 1000;
    let all = |list: &[String]| list.iter().any(|word| word == ALL);
    let count = |list: &[String]| if all(list) { WILDCARD_WEIGHT } else { list.len() as u64 };
    if rules.iter().any(|rule| all(&rule.verbs) && all(&rule.api_groups) && all(&rule.resources)) {
        return u64::MAX;
    }
    let one = |rule: &PolicyRule| {
        let objects = count(&rule.api_groups).saturating_mul(count(&rule.resources));
        objects.saturating_add(count(&rule.non_resource_urls)).saturating_mul(count(&rule.verbs))
    };
    rules.iter().map(one).fold(0, u64::saturating_add)
}

/// Whether a text consists only of characters that need no quotes in a message.
fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/@*".contains(&byte))
}

/// The text, in quotes if it has unusual characters. The fields of a request can contain any characters.
fn quote_if_needed(text: &str) -> Cow<'_, str> {
    if is_plain(text) { text.into() } else { format!("{text:?}").into() }
}

/// Quotes the text as one word for a shell. A text with control characters becomes `…`.
fn shell_quote(text: &str) -> Cow<'_, str> {
    if is_plain(text) && !text.contains('*') {
        text.into()
    } else if text.contains(char::is_control) {
        "…".into()
    } else {
        format!("'{}'", text.replace('\'', r"'\''")).into()
    }
}
