//! The verbs of constrained impersonation (KEP-5284). With them, a role lets a user impersonate someone for specific
//! requests only. `impersonate:MODE` selects the identities, and `impersonate-on:MODE:VERB` selects the requests.

/// The API group of the identities in rules.
pub const GROUP: &str = "authentication.k8s.io";

/// The kind of identity that a user impersonates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The node to which the caller's ServiceAccount token is bound.
    AssociatedNode,
    /// Any node.
    ArbitraryNode,
    /// A service account.
    ServiceAccount,
    /// Any other user, with groups, a uid and extra attributes.
    UserInfo,
}

impl Mode {
    const ALL: [Mode; 4] = [Mode::AssociatedNode, Mode::ArbitraryNode, Mode::ServiceAccount, Mode::UserInfo];

    /// The verb that allows impersonating this kind of identity.
    #[must_use]
    pub fn verb(self) -> &'static str {
        match self {
            Mode::AssociatedNode => "impersonate:associated-node",
            Mode::ArbitraryNode => "impersonate:arbitrary-node",
            Mode::ServiceAccount => "impersonate:serviceaccount",
            Mode::UserInfo => "impersonate:user-info",
        }
    }

    /// The verb that allows requests with `verb` under such an identity.
    #[must_use]
    pub fn verb_on(self, verb: &str) -> String {
        format!("impersonate-on:{}:{verb}", self.name())
    }

    fn name(self) -> &'static str {
        self.verb().trim_start_matches("impersonate:")
    }
}

/// Whether this is the verb `impersonate:MODE` of a mode.
pub(crate) fn is_identity_verb(verb: &str) -> bool {
    Mode::ALL.into_iter().any(|mode| mode.verb() == verb)
}

/// Whether this is a constrained impersonation verb.
#[must_use]
pub fn is_constrained_verb(verb: &str) -> bool {
    let on = verb.strip_prefix("impersonate-on:").and_then(|rest| rest.split_once(':'));
    is_identity_verb(verb) || on.is_some_and(|(name, _)| Mode::ALL.into_iter().any(|mode| mode.name() == name))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::LabelSelector;

    use crate::{
        User,
        rbac::{
            AggregationRule, ClusterRole, ClusterRoleBinding, Objects, Policy, Role, RoleBinding, RoleRef, Subject,
            testing::{allows, rule},
        },
    };

    const AS_ACCOUNT: &str = "impersonate:serviceaccount serviceaccounts.authentication.k8s.io";

    /// A policy in which the user eve has these rules in the namespace `a`. `role_kind` is the kind of her role.
    fn policy(role_kind: &str, rules: &[&str]) -> Policy {
        let source = ClusterRole::new("source", rules.iter().map(|text| rule(text)).collect());
        let mut objects = Objects::default();
        let eve = vec![Subject::user("eve")];
        if role_kind == "namespaced" {
            let role = Role::new("a", "source", source.rules);
            let role_ref = RoleRef { kind: "Role".into(), ..RoleRef::cluster_role("source") };
            objects.roles.push(role);
            objects.bindings.push(RoleBinding::new("a", "b", role_ref, eve));
        } else {
            let aggregation_rule = Some(AggregationRule { cluster_role_selectors: vec![LabelSelector::default()] });
            let aggregated = ClusterRole { aggregation_rule, ..ClusterRole::new("aggregated", source.rules.clone()) };
            objects.cluster.roles = vec![source, aggregated];
            objects.cluster.bindings.push(ClusterRoleBinding::new("b", role_kind, eve));
        }

        Policy::new(&objects)
    }

    #[test]
    fn every_kind_of_role_grants_the_verbs() {
        let eve = User::new("eve", []);
        let rules = [
            "impersonate:serviceaccount authentication.k8s.io serviceaccounts -",
            "get,impersonate-on:serviceaccount:list - pods -",
        ];

        for role_kind in ["source", "aggregated", "namespaced"] {
            let policy = policy(role_kind, &rules);
            for request in [AS_ACCOUNT, "impersonate-on:serviceaccount:list pods", "get pods"] {
                assert!(allows(&policy, &eve, request, "a", ""), "{role_kind}: {request}");
            }
            assert!(policy.covers(&eve, "a", &[rule(rules[0])]).is_ok(), "{role_kind}");
        }
    }

    #[test]
    fn a_wildcard_allows_an_identity_only_in_a_rule_for_everything() {
        let eve = User::new("eve", []);
        let wanted = [rule("impersonate:serviceaccount authentication.k8s.io serviceaccounts -")];
        for (text, want) in
            [("* * * -", true), ("* authentication.k8s.io * -", false), ("* * serviceaccounts -", false)]
        {
            let policy = policy("source", &[text, "* - pods -"]);
            assert_eq!(allows(&policy, &eve, AS_ACCOUNT, "a", ""), want, "{text}");
            assert_eq!(policy.covers(&eve, "a", &wanted).is_ok(), want, "{text}");
            assert!(policy.covers(&eve, "a", &[rule(text)]).is_ok(), "{text}");
            assert!(allows(&policy, &eve, "impersonate-on:serviceaccount:list pods", "a", ""), "{text}");
        }
    }
}
