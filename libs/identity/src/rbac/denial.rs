//! Builds the message for a request that RBAC denied: the caller, the action, and how an administrator can allow it.
//!
//! The message suggests only the default user-facing roles. Other roles may belong to a controller and grant much more
//! than their names imply.

use std::borrow::Cow;

use super::{
    defaults::EXTERNAL_IPS,
    policy::{IndexedRole, PathRequest, Policy, Request},
    rule::qualified,
    types::RoleRef,
};
use crate::user::{ANONYMOUS, SERVICE_ACCOUNT, User};

/// The role that allows everything. Messages mention it, but never suggest binding it.
const CLUSTER_ADMIN: &str = "cluster-admin";
/// The one resource whose creation a rule can limit by name.
const IMAGE_REPOSITORIES: &str = "imagerepositories.minipod.dev";
/// The default user-facing roles, least privileged first.
const USER_FACING_ROLES: [&str; 5] = [EXTERNAL_IPS, "view", "edit", "admin", CLUSTER_ADMIN];

/// A denied request.
struct Denial<'a> {
    user: &'a User,
    /// A human-readable description of the request.
    action: String,
    /// Empty at cluster scope.
    namespace: &'a str,
    /// The flags of `minictl create role` for a role that allows the request. `None` if the request needs all
    /// permissions.
    rule_flags: Option<String>,
}

/// Explains why a resource request was denied.
pub(super) fn request(policy: &Policy, request: &Request) -> String {
    let resource = request.full_resource();
    let number = policy.resource_number(&resource);
    let scope = match request.namespace {
        "" => "at the cluster scope".to_owned(),
        namespace => format!("in the namespace {namespace:?}"),
    };

    let target = qualified(request.group, &resource);
    // A rule with `resourceNames` never allows a create. The name `*` marks a permission that cannot be limited by
    // name.
    let is_creation =
        request.verb.ends_with("create") && request.subresource.is_empty() && target != IMAGE_REPOSITORIES;
    let only = match request.name {
        name if name.is_empty() || name == "*" || is_creation => String::new(),
        name => format!(" --resource-name={}", shell_quote(name)),
    };
    let denial = Denial {
        user: request.user,
        action: format!("{} {} {scope}", quote_if_needed(request.verb), quote_if_needed(&target)),
        namespace: request.namespace,
        rule_flags: (request.resource != "*")
            .then(|| format!("--verb={} --resource={}{only}", shell_quote(request.verb), shell_quote(&target))),
    };
    let sentence = denial.sentence(default_roles(policy, |role| role.allows(request, &resource, number)));

    if is_creation && target == "images.minipod.dev" {
        return format!(
            "{sentence}\nThis permission replaces the images of all namespaces. For a team's own images, allow create \
             on {IMAGE_REPOSITORIES} with --resource-name=REPOSITORY, and load with --repository=REPOSITORY"
        );
    }
    sentence
}

/// Explains why a non-resource request was denied.
pub(super) fn path(policy: &Policy, request: &PathRequest) -> String {
    let PathRequest { user, verb, path } = *request;
    let denial = Denial {
        user,
        action: format!("{} the path {path:?}", quote_if_needed(verb)),
        namespace: "",
        rule_flags: Some(format!("--verb={} --non-resource-url={}", shell_quote(verb), shell_quote(path))),
    };
    denial.sentence(default_roles(policy, |role| role.allows_path(verb, path)))
}

/// The roles of [`USER_FACING_ROLES`] that allow a request, in their order.
fn default_roles(policy: &Policy, allows: impl Fn(&IndexedRole) -> bool) -> Vec<&'static str> {
    USER_FACING_ROLES
        .into_iter()
        .filter(|name| policy.role("", &RoleRef::cluster_role(name)).is_some_and(&allows))
        .collect()
}

/// Describes the caller for a message, such as `user "eve"` or `service account "web/bot"`.
pub(super) fn describe_user(user: &User) -> String {
    match user.name.strip_prefix(SERVICE_ACCOUNT).and_then(|account| account.split_once(':')) {
        Some((namespace, name)) => format!("service account {:?}", format!("{namespace}/{name}")),
        None => format!("user {:?}", user.name),
    }
}

impl Denial<'_> {
    /// `roles` are the default roles that allow the request, least privileged first.
    fn sentence(&self, mut roles: Vec<&str>) -> String {
        let denied = format!("{} cannot {}", describe_user(self.user), self.action);
        if self.user.name == ANONYMOUS {
            return format!("{denied}: the request has no credentials, send a client certificate or a bearer token");
        }
        if self.user.node_name().is_some() {
            return format!("{denied}: a node may use its own objects, its pods, and what its pods refer to");
        }

        let advice = match roles.first() {
            Some(&least) if least != CLUSTER_ADMIN => format!(": {}", self.binding(&format!("--clusterrole={least}"))),
            _ => self.own_role().map(|commands| format!("; to allow only this: {commands}")).unwrap_or_default(),
        };

        roles.sort_unstable();
        let names = match roles.as_slice() {
            [] => "no default role allows it".to_owned(),
            [CLUSTER_ADMIN] => format!("the role {CLUSTER_ADMIN} allows it, and everything else"),
            [name] => format!("the role {name} allows it"),
            [first @ .., last] => format!("the roles {} and {last} allow it", first.join(", ")),
        };
        format!("{denied}; {names}{advice}")
    }

    /// The commands that create a role for this request and bind it to the user.
    fn own_role(&self) -> Option<String> {
        let flags = self.rule_flags.as_ref()?;
        let (kind, scope) = self.scope();
        Some(format!("minictl create {kind} NAME {flags}{scope} && {}", self.binding(&format!("--{kind}=NAME"))))
    }

    /// The command that binds a role to the user. `role` is the flag that specifies the role.
    fn binding(&self, role: &str) -> String {
        let subject = match self.user.name.strip_prefix(SERVICE_ACCOUNT) {
            Some(account) => format!("--serviceaccount={}", shell_quote(account)),
            None => format!("--user={}", shell_quote(&self.user.name)),
        };
        let (kind, scope) = self.scope();
        format!("minictl create {kind}binding NAME {role} {subject}{scope}")
    }

    /// The kind of role for the request's scope, and the flag for its namespace.
    fn scope(&self) -> (&'static str, String) {
        match self.namespace {
            "" => ("clusterrole", String::new()),
            namespace => ("role", format!(" -n {}", shell_quote(namespace))),
        }
    }
}

/// Whether a string consists only of characters that need no quotes in a message.
fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/@*".contains(&byte))
}

/// Quotes a string if it has unusual characters, since request fields can contain anything.
fn quote_if_needed(text: &str) -> Cow<'_, str> {
    if is_plain(text) { text.into() } else { format!("{text:?}").into() }
}

/// Quotes the text as one word for a shell. A string with control characters becomes `…`.
#[must_use]
pub fn shell_quote(text: &str) -> Cow<'_, str> {
    if is_plain(text) && !text.contains('*') {
        text.into()
    } else if text.contains(char::is_control) {
        "…".into()
    } else {
        format!("'{}'", text.replace('\'', r"'\''")).into()
    }
}
