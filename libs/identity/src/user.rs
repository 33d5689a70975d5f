//! The identity of an API caller. User and group names are the same as in Kubernetes.

use std::collections::BTreeMap;

/// A caller.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct User {
    /// The name: `system:node:NAME`, `system:serviceaccount:NAMESPACE:NAME`, or any name in a user's certificate.
    pub name: String,
    /// The groups of the user, for example [`MASTERS`].
    pub groups: Vec<String>,
    /// The uid of a service account; empty for other users.
    pub uid: String,
    /// Extra attributes for webhooks and policies, such as a token's pod. RBAC ignores them.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// This group may do everything.
pub const MASTERS: &str = "system:masters";
/// The group of all node agents (minipod's kubelets).
pub const NODES: &str = "system:nodes";
/// The group of all authenticated callers.
pub const AUTHENTICATED: &str = "system:authenticated";
/// The group of all unauthenticated callers.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The user name of an unauthenticated caller.
pub const ANONYMOUS: &str = "system:anonymous";
/// The user name of the schedulers.
pub const SCHEDULER: &str = "system:kube-scheduler";

/// The prefix of a service account's user name, `system:serviceaccount:NAMESPACE:NAME`.
pub const SERVICE_ACCOUNT: &str = "system:serviceaccount:";
/// The group of all service accounts. Each account is also in the group `system:serviceaccounts:NAMESPACE`.
pub const SERVICE_ACCOUNTS: &str = "system:serviceaccounts";
/// The label, with the value `true`, of a service account that stands for a person instead of an app.
pub const USER_LABEL: &str = "minipod.dev/user";

/// The prefix of a node's user name, `system:node:NAME`.
const NODE_PREFIX: &str = "system:node:";

impl User {
    /// An authenticated caller. Every such caller is in the group [`AUTHENTICATED`] too.
    #[must_use]
    pub fn new(name: impl Into<String>, groups: impl IntoIterator<Item = String>) -> User {
        let mut groups: Vec<String> = groups.into_iter().collect();
        if !groups.iter().any(|group| group == AUTHENTICATED) {
            groups.push(AUTHENTICATED.to_owned());
        }
        User { name: name.into(), groups, ..User::default() }
    }

    /// An unauthenticated caller.
    #[must_use]
    pub fn anonymous() -> User {
        User { name: ANONYMOUS.to_owned(), groups: vec![UNAUTHENTICATED.to_owned()], ..User::default() }
    }

    /// A node agent.
    #[must_use]
    pub fn node(name: &str) -> User {
        User::new(format!("{NODE_PREFIX}{name}"), [NODES.to_owned()])
    }

    /// A service account.
    #[must_use]
    pub fn service_account(namespace: &str, name: &str) -> User {
        let groups = [SERVICE_ACCOUNTS.to_owned(), format!("{SERVICE_ACCOUNTS}:{namespace}")];
        User::new(format!("{SERVICE_ACCOUNT}{namespace}:{name}"), groups)
    }

    /// Whether the user is in this group.
    #[must_use]
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|own| own == group)
    }

    /// The name of the node if this user is a node's agent, else `None`.
    #[must_use]
    pub fn node_name(&self) -> Option<&str> {
        self.name.strip_prefix(NODE_PREFIX).filter(|name| !name.is_empty() && self.is_in(NODES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_of_the_nodes_group_is_a_node() {
        assert_eq!(User::node("a").node_name(), Some("a"));
        assert_eq!(User::new("system:node:a", []).node_name(), None);
        assert_eq!(User::new("a", [NODES.to_owned()]).node_name(), None);
        assert_eq!(User::node("").node_name(), None);
        assert!(User::node("a").is_in(AUTHENTICATED) && !User::anonymous().is_in(AUTHENTICATED));
    }
}
