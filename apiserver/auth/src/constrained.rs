//! Constrained impersonation (KEP-5284): a user may act as somebody else for specific requests only.
//!
//! The user needs two permissions of one [`Mode`]: one for the identity, and one for the request. The other identity
//! must have the permission for the request too, which `check.rs` checks as for any caller.

use std::sync::Arc;

use minipod_apiserver_http::ResourceRequest;
use minipod_identity::{
    User,
    rbac::{
        Decision, PathRequest, Request as Question,
        policy::impersonation::{GROUP, Mode},
    },
    user::{MASTERS, SERVICE_ACCOUNT},
};
use minipod_proto::names;
use tonic::{Status, codegen::http::request::Parts};

use crate::{
    AccessControl,
    body::is_grpc,
    permissions::{AccessRequirement, Permission, of_call},
    reviews::Review,
};

/// The key in a token's extra user info that holds the node name of its pod.
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

/// An identity that a user wants to assume in one impersonation mode.
pub(super) struct AssumedIdentity {
    pub mode: Mode,
    /// The user that the request is made as.
    pub user: Arc<User>,
    /// The permissions that the identity needs.
    pub permissions: Vec<Permission>,
}

/// The modes that could allow an impersonation, narrowest first. `permissions` are those that the verb `impersonate`
/// would need for `wanted`: one for the name, and then one for each additional header.
pub(super) fn candidate_identities(
    requester: &User,
    wanted: &Arc<User>,
    permissions: &[Permission],
) -> Vec<AssumedIdentity> {
    let in_mode = |mode: Mode, permission: &Permission| Permission {
        verb: mode.verb(),
        group: GROUP.to_owned(),
        ..permission.clone()
    };
    let with_same_names = |mode| AssumedIdentity {
        mode,
        user: Arc::clone(wanted),
        permissions: permissions.iter().map(|permission| in_mode(mode, permission)).collect(),
    };

    // The groups of nodes and service accounts follow from their names.
    let has_only_name = permissions.len() == 1;
    if let Some(node) = wanted.name.strip_prefix("system:node:") {
        if !has_only_name || names::dns_subdomain(node).is_err() {
            return Vec::new();
        }

        let of_node = |mode: Mode, name: &str| AssumedIdentity {
            mode,
            user: Arc::new(User::node(node)),
            permissions: vec![Permission { name: name.to_owned(), ..Permission::new(mode.verb(), GROUP, "nodes") }],
        };

        let is_associated = requester.name.starts_with(SERVICE_ACCOUNT)
            && requester.extra.get(NODE_NAME).is_some_and(|names| *names == [node]);

        // As in Kubernetes, a rule for the associated node cannot specify node names.
        let associated = is_associated.then(|| of_node(Mode::AssociatedNode, "*"));
        return associated.into_iter().chain([of_node(Mode::ArbitraryNode, node)]).collect();
    }

    if permissions.first().is_some_and(|permission| permission.resource == "serviceaccounts") {
        return has_only_name.then(|| with_same_names(Mode::ServiceAccount)).into_iter().collect();
    }

    let is_allowed = !wanted.is_in(MASTERS) && wanted.extra.keys().all(|key| is_key_of_a_domain(key));
    is_allowed.then(|| with_same_names(Mode::UserInfo)).into_iter().collect()
}

/// Whether an extra user info key has a domain prefix, like `example.com/scopes`.
fn is_key_of_a_domain(key: &str) -> bool {
    let is_of_path = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "/-._~%!$&'()*+,;=:".contains(c);
    key.split_once('/').is_some_and(|(domain, path)| {
        names::dns_subdomain(domain).is_ok() && !path.is_empty() && path.chars().all(is_of_path)
    })
}

/// What a request does, in RBAC terms.
pub(super) enum Action {
    /// The request needs these permissions. It needs none if every caller gets the same response.
    Objects(Vec<Permission>),
    /// The request is for a non-resource URL.
    Path { verb: String, path: String },
}

impl Action {
    /// The action of a request if its method, URL and headers determine it. `None` if the permissions are in the first
    /// message, and for the calls of nodes and API servers: no role describes these, so no role can constrain them.
    pub fn of_head(needed: Option<AccessRequirement>, head: &Parts) -> Option<Action> {
        let path = head.uri.path();
        let of_path = || Action::Path { verb: head.method.as_str().to_ascii_lowercase(), path: path.to_owned() };
        let of_review = |review: Review| Action::Objects(vec![review.permission()]);
        Some(match (needed, is_grpc(&head.headers)) {
            (None, false) => ResourceRequest::parse(&head.method, &head.uri)
                .map_or_else(of_path, |call| Action::Objects(vec![of_call(&call)])),
            (Some(AccessRequirement::Review(review)), _) => of_review(review),
            (Some(AccessRequirement::Authentication), false) => of_path(),
            (Some(AccessRequirement::Authentication), true) => match path {
                "/minipod.v1.Identities/WhoAmI" => of_review(Review::SelfSubject),
                "/minipod.v1.Identities/CanI" => of_review(Review::SelfSubjectAccess),
                // The response covers objects of many kinds.
                "/minipod.v1.Problems/List" | "/minipod.v1.Gateway/Traffic" => {
                    Action::Objects(vec![Permission::new("list", "*", "*")])
                }
                _ => Action::Objects(Vec::new()),
            },
            _ => return None,
        })
    }
}

/// The grounds on which a constrained impersonation was allowed.
pub(super) struct Constraint {
    /// The authenticated user.
    pub requester: Arc<User>,
    pub assumed: AssumedIdentity,
    pub action: Arc<Action>,
}

impl Constraint {
    /// Checks the requester's permissions for the identity and for the action.
    pub fn check(&self, access: &AccessControl) -> Result<(), Status> {
        access.check(&self.requester, &self.assumed.permissions)?;
        self.action.check(access, &self.requester, self.assumed.mode)
    }
}

impl AssumedIdentity {
    /// Whether a user has either of this mode's permissions: the one for the user name, or the one for the action.
    pub fn is_partly_allowed(&self, access: &AccessControl, user: &User, action: Option<&Action>) -> bool {
        self.permissions.first().is_some_and(|name| access.check(user, std::slice::from_ref(name)).is_ok())
            || action.is_some_and(|action| action.has_permissions() && action.check(access, user, self.mode).is_ok())
    }
}

impl Action {
    fn has_permissions(&self) -> bool {
        !matches!(self, Action::Objects(permissions) if permissions.is_empty())
    }

    /// Checks that a user may perform this action while impersonating in `mode`.
    fn check(&self, access: &AccessControl, user: &User, mode: Mode) -> Result<(), Status> {
        let result = |decision| match decision {
            Decision::Allowed => Ok(()),
            Decision::Denied { reason } => Err(Status::permission_denied(reason)),
        };

        let policy = access.roles.policy();
        match self {
            Action::Objects(permissions) => permissions.iter().try_for_each(|permission| {
                let Permission { verb, group, resource, subresource, namespace, name, .. } = permission;
                let verb = &mode.verb_on(verb);
                result(policy.authorize(&Question { user, verb, group, resource, subresource, namespace, name }))
            }),
            Action::Path { verb, path } => {
                result(policy.authorize_path(&PathRequest { user, verb: &mode.verb_on(verb), path }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::codegen::http::{HeaderMap, Request};

    use super::*;
    use crate::{authenticate::impersonation, permissions::requirement_of};

    #[test]
    fn the_headers_choose_the_modes() {
        let mut on_a = User::service_account("ns", "agent");
        on_a.extra.insert(NODE_NAME.to_owned(), vec!["a".to_owned()]);
        let no_account = User { name: "eve".into(), ..on_a.clone() };
        for (requester, headers, want) in [
            (&on_a, "user=system:node:a", "associated-node nodes *; arbitrary-node nodes a"),
            (&on_a, "user=system:node:b", "arbitrary-node nodes b"),
            (&no_account, "user=system:node:a", "arbitrary-node nodes a"),
            (&on_a, "user=system:node:a group=system:nodes", ""),
            (&on_a, "user=system:node:A group=system:nodes", ""),
            (&on_a, "user=system:serviceaccount:ns:x", "serviceaccount serviceaccounts x"),
            (&on_a, "user=system:serviceaccount:ns:x uid=1", ""),
            (&on_a, "user=bob group=g uid=1", "user-info users bob, user-info groups g, user-info uids 1"),
            (&on_a, "user=bob extra-a.io%2fb=c", "user-info users bob, user-info userextras/a.io/b c"),
            (&on_a, "user=bob extra-b=c", ""),
            (&on_a, "user=bob group=system:masters", ""),
        ] {
            let header = |text: &str| {
                let (name, value) = text.split_once('=').expect("a pair");
                (format!("impersonate-{name}").parse().expect("a name"), value.parse().expect("a value"))
            };
            let map: HeaderMap = headers.split(' ').map(header).collect();
            let (wanted, permissions) = impersonation(&map).expect("valid").expect("another user");
            let shown = |assumed: &AssumedIdentity| {
                assert_eq!(assumed.user.node_name().is_some(), headers.contains("system:node:"));
                let shown = |permission: &Permission| {
                    assert_eq!(permission.group, GROUP);
                    format!(
                        "{} {} {}",
                        permission.verb.trim_start_matches("impersonate:"),
                        permission.resource,
                        permission.name
                    )
                };
                assumed.permissions.iter().map(shown).collect::<Vec<_>>().join(", ")
            };
            let found: Vec<String> =
                candidate_identities(requester, &Arc::new(wanted), &permissions).iter().map(shown).collect();
            assert_eq!(found.join("; "), want, "{headers}");
        }
    }

    #[test]
    fn the_calls_of_nodes_and_servers_have_no_action() {
        for (call, has_action) in [
            ("Nodes/Session", false),
            ("Nodes/Tunnel", false),
            ("Identities/Renew", false),
            ("Identities/PodToken", false),
            ("Relays/Relay", false),
            ("Objects/Unknown", false),
            ("Identities/WhoAmI", true),
        ] {
            let request = Request::post(format!("/minipod.v1.{call}")).header("content-type", "application/grpc");
            let (head, ()) = request.body(()).expect("a request").into_parts();
            assert_eq!(Action::of_head(requirement_of(head.uri.path()), &head).is_some(), has_action, "{call}");
        }
    }
}
