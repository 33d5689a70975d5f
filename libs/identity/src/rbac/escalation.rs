//! Prevents privilege escalation: users may grant only permissions that they have themselves. As in Kubernetes, there
//! are two exceptions. The verb `escalate` on a role lets a user write any rules into it, and the verb `bind` lets a
//! user bind it.
//!
//! The API server runs these checks before it stores a role or a binding, after [`Policy::authorize`] has allowed the
//! write.

use minipod_proto::v1::ObjectMeta;

use super::{
    denial::describe_user,
    policy::{Policy, Request},
    rule,
    types::{ALL, ClusterRole, GROUP, PolicyRule, Role, RoleRef},
};
use crate::user::{MASTERS, User};

/// Maximum number of missing rules that an error lists.
const MAX_RULES: usize = 10;

/// Why a user may not write a role or a binding.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EscalationError {
    /// The role has rules that the user does not have.
    #[error(
        "{who} cannot grant permissions that they do not have: {}; the verb {verb} on {resource} allows it",
        format_rules(.missing)
    )]
    Missing {
        /// The user, formatted for the message.
        who: String,
        /// The rules that the user lacks.
        missing: Vec<PolicyRule>,
        /// The verb that would exempt the user from this check: `escalate` or `bind`.
        verb: &'static str,
        /// `roles` or `clusterroles`.
        resource: &'static str,
    },
    /// The role has an aggregation rule, which can collect the rules of any other cluster role. So only a user with all
    /// permissions may write the role.
    #[error("{who} cannot write a cluster role with an aggregationRule: this needs the permissions of cluster-admin")]
    Aggregation {
        /// The user, formatted for the message.
        who: String,
    },
    /// A user without the verb `bind` can only bind a role that exists.
    #[error("there is no {kind} {name:?} to bind; create it first")]
    NoRole {
        /// `Role` or `ClusterRole`.
        kind: String,
        /// The name of the role.
        name: String,
    },
}

impl Policy {
    /// Checks that a user has all these rules in `namespace`. An empty `namespace` means cluster-wide.
    ///
    /// # Errors
    /// The rules that the user lacks.
    pub fn covers(&self, user: &User, namespace: &str, rules: &[PolicyRule]) -> Result<(), Vec<PolicyRule>> {
        if user.is_in(MASTERS) {
            return Ok(());
        }
        let own: Vec<&PolicyRule> = self.rules_of(user, namespace).collect();
        let missing = rule::missing(&own, rules);
        if missing.is_empty() { Ok(()) } else { Err(missing) }
    }

    /// Checks that a user may write the role `new`. For an update, `old` is the stored role.
    ///
    /// # Errors
    /// The role has rules that the user does not have.
    pub fn may_write_role(&self, user: &User, old: Option<&Role>, new: &Role) -> Result<(), EscalationError> {
        let namespace = &new.metadata.namespace;
        let same = old.is_some_and(|old| old.rules == new.rules && only_gc_fields_differ(&old.metadata, &new.metadata));
        if same || self.may_escalate(user, "roles", namespace, old.map(|old| &old.metadata)) {
            return Ok(());
        }
        let missing = |missing| EscalationError::Missing {
            who: describe_user(user),
            missing,
            verb: "escalate",
            resource: "roles",
        };
        self.covers(user, namespace, &new.rules).map_err(missing)
    }

    /// Checks that a user may write the cluster role `new`. For an update, `old` is the stored role.
    ///
    /// # Errors
    /// The role has rules that the user does not have. Or the old or new role has an aggregation rule, and the user
    /// lacks the permissions of `cluster-admin`.
    pub fn may_write_cluster_role(
        &self,
        user: &User,
        old: Option<&ClusterRole>,
        new: &ClusterRole,
    ) -> Result<(), EscalationError> {
        let same = old.is_some_and(|old| {
            (&old.rules, &old.aggregation_rule) == (&new.rules, &new.aggregation_rule)
                && only_gc_fields_differ(&old.metadata, &new.metadata)
        });
        if same || self.may_escalate(user, "clusterroles", "", old.map(|old| &old.metadata)) {
            return Ok(());
        }

        let missing = |missing| EscalationError::Missing {
            who: describe_user(user),
            missing,
            verb: "escalate",
            resource: "clusterroles",
        };
        self.covers(user, "", &new.rules).map_err(missing)?;
        if new.aggregation_rule.is_some() || old.is_some_and(|old| old.aggregation_rule.is_some()) {
            self.covers(user, "", &everything())
                .map_err(|_| EscalationError::Aggregation { who: describe_user(user) })?;
        }

        Ok(())
    }

    /// Checks that a user may write a binding to this role. `namespace` is the namespace of the binding, and is empty
    /// for a ClusterRoleBinding.
    ///
    /// # Errors
    /// The role does not exist, or it has rules that the user does not have in `namespace`.
    pub fn may_bind(&self, user: &User, namespace: &str, role_ref: &RoleRef) -> Result<(), EscalationError> {
        let resource = if role_ref.kind == "Role" { "roles" } else { "clusterroles" };
        let bind = Request { group: GROUP, namespace, name: &role_ref.name, ..Request::new(user, "bind", resource) };
        if self.allows(&bind) {
            return Ok(());
        }

        let Some(role) = self.role(namespace, role_ref) else {
            return Err(EscalationError::NoRole { kind: role_ref.kind.clone(), name: role_ref.name.clone() });
        };
        let missing = |missing| EscalationError::Missing { who: describe_user(user), missing, verb: "bind", resource };
        self.covers(user, namespace, &role.rules).map_err(missing)
    }

    /// Whether the user has the verb `escalate` on a role. `old` is the stored role's metadata. For a new role the
    /// check uses an empty name, see [`Request::name`].
    fn may_escalate(&self, user: &User, resource: &str, namespace: &str, old: Option<&ObjectMeta>) -> bool {
        let name = old.map_or("", |meta| &meta.name);
        self.allows(&Request { group: GROUP, namespace, name, ..Request::new(user, "escalate", resource) })
    }
}

/// The rules of `cluster-admin`.
pub(super) fn everything() -> [PolicyRule; 2] {
    let all = || vec![ALL.to_owned()];
    [
        PolicyRule { verbs: all(), api_groups: all(), resources: all(), ..PolicyRule::default() },
        PolicyRule { verbs: all(), non_resource_urls: all(), ..PolicyRule::default() },
    ]
}

/// Whether the metadata is equal apart from owner references and finalizers. An update of only these fields grants
/// nothing. The garbage collector must be able to make such an update without having the role's permissions.
fn only_gc_fields_differ(old: &ObjectMeta, new: &ObjectMeta) -> bool {
    let owner_references = new.owner_references.clone();
    let finalizers = new.finalizers.clone();
    *new == ObjectMeta { owner_references, finalizers, ..old.clone() }
}

fn format_rules(rules: &[PolicyRule]) -> String {
    let more = rules.len().saturating_sub(MAX_RULES);
    let rules: Vec<String> = rules.iter().take(MAX_RULES).map(ToString::to_string).collect();
    let more = if more > 0 { format!("; and {more} more") } else { String::new() };
    rules.join("; ") + &more
}

#[cfg(test)]
#[path = "escalation_tests.rs"]
mod tests;
