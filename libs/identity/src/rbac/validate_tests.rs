//! Tests of role and binding validation.

use minipod_proto::{problem::Problems, v1::LabelSelector};

use super::{super::testing::rule, *};

fn text(problems: Vec<Problem>) -> String {
    Problems::from(problems).to_string()
}

/// A mutation of an object, and the validation errors that it causes.
type Case<T> = (fn(&mut T), &'static str);

/// Applies each mutation to a valid object, and checks the validation errors.
fn check<T: Clone>(valid: &T, problems: fn(Option<&T>, &T) -> Vec<Problem>, cases: &[Case<T>]) {
    assert_eq!(text(problems(None, valid)), "");
    assert_eq!(text(problems(Some(valid), valid)), "");
    for (change, expected) in cases {
        let mut object = valid.clone();
        change(&mut object);
        assert_eq!(text(problems(None, &object)), *expected);
    }
}

#[test]
fn roles() {
    let valid = Role::new("web", "Team:pod_reader", vec![rule("get - pods a")]);
    check(
        &valid,
        |_, new| role(new),
        &[
            (
                |role| role.rules[0].verbs.clear(),
                "rules[0].verbs: Required value: want at least one, such as get, or * for all",
            ),
            (
                |role| role.rules.push(rule("get /metrics")),
                "rules[1].nonResourceURLs: Invalid value: \"/metrics\": want none, only a ClusterRole can have them",
            ),
            (
                |role| role.rules[0] = PolicyRule { verbs: vec!["get".into()], ..PolicyRule::default() },
                "rules[0].apiGroups: Required value: want at least one, \"\" for pods and others of the core group\n\
                 rules[0].resources: Required value: want at least one, such as pods, or * for all",
            ),
        ],
    );
}

#[test]
fn cluster_roles() {
    check(
        &ClusterRole::new("system:a", vec![rule("get /metrics"), rule("* * * -")]),
        |_, new| cluster_role(new),
        &[
            (
                |role| role.rules[0].resources = vec!["pods".into()],
                "rules[0].nonResourceURLs: Invalid value: \"/metrics\": want a rule of their own, without apiGroups, \
                 resources and resourceNames",
            ),
            (
                |role| role.aggregation_rule = Some(AggregationRule::default()),
                "aggregationRule.clusterRoleSelectors: Required value: want at least one label selector",
            ),
            (
                |role| {
                    let match_labels = [("a b".to_owned(), String::new())].into();
                    let selector = LabelSelector { match_labels, ..LabelSelector::default() };
                    role.aggregation_rule = Some(AggregationRule { cluster_role_selectors: vec![selector] });
                },
                "aggregationRule.clusterRoleSelectors[0]: selector: key \"a b\": want an optional DNS prefix and '/', \
                 then 1 to 63 of A-Z, a-z, 0-9, '-', '_' and '.', beginning and ending with a letter or digit, as in \
                 example.com/name",
            ),
        ],
    );
}

#[test]
fn role_bindings() {
    let subjects = vec![Subject::user("Eve Doe"), Subject::group("a:b"), Subject::service_account("", "bot")];
    let valid = RoleBinding::new("web", "a", RoleRef::role("r"), subjects);
    check(
        &valid,
        role_binding,
        &[
            (
                |binding| binding.role_ref.kind = "role".into(),
                "roleRef.kind: Unsupported value: \"role\": supported values: \"Role\", \"ClusterRole\"",
            ),
            (|binding| binding.role_ref.name.clear(), "roleRef.name: Required value: want the name of a role"),
            (
                |binding| binding.role_ref.api_group = "apps".into(),
                "roleRef.apiGroup: Unsupported value: \"apps\": supported values: \"rbac.authorization.k8s.io\"",
            ),
            (|binding| binding.role_ref.api_group.clear(), ""),
            (
                |binding| binding.subjects[0].kind = "Users".into(),
                "subjects[0].kind: Unsupported value: \"Users\": supported values: \"ServiceAccount\", \
                 \"User\", \"Group\"",
            ),
            (
                |binding| binding.subjects[1].api_group = "v1".into(),
                "subjects[1].apiGroup: Unsupported value: \"v1\": supported values: \"rbac.authorization.k8s.io\"",
            ),
            (
                |binding| binding.subjects[1].name.clear(),
                "subjects[1].name: Required value: want the name of a user, a group or a service account",
            ),
            (
                |binding| binding.subjects[2].api_group = GROUP.into(),
                "subjects[2].apiGroup: Unsupported value: \"rbac.authorization.k8s.io\": supported values: \"\"",
            ),
            (
                |binding| binding.subjects[2].name = "Bot".into(),
                "subjects[2].name: Invalid value: \"Bot\": want at most 253 lower case letters, digits, '-' and '.', \
                 each part between dots beginning and ending with a letter or digit",
            ),
        ],
    );

    let mut changed = valid.clone();
    changed.role_ref.api_group.clear();
    assert_eq!(text(role_binding(Some(&valid), &changed)), "");

    changed.role_ref = RoleRef::cluster_role("r");
    let expected = "roleRef: Invalid value: \"ClusterRole r\": cannot change roleRef: keep Role r, or delete the \
                    binding and create a new one";
    assert_eq!(text(role_binding(Some(&valid), &changed)), expected);
}

#[test]
fn cluster_role_bindings() {
    check(
        &ClusterRoleBinding::new("a", "r", vec![Subject::service_account("ci", "bot")]),
        cluster_role_binding,
        &[
            (
                |binding| binding.role_ref = RoleRef::role("r"),
                "roleRef.kind: Unsupported value: \"Role\": supported values: \"ClusterRole\"",
            ),
            (
                |binding| binding.subjects[0].namespace.clear(),
                "subjects[0].namespace: Required value: want the namespace of the ServiceAccount",
            ),
        ],
    );
}

#[test]
fn rules_without_an_effect_get_a_warning() {
    for (text_of_rule, expected) in [
        ("get - pods,*/status,* -", ""),
        (
            "get - pods/* -",
            "rules[0].resources[0]: found \"pods/*\": matches nothing, want each subresource by its name, such as \
             pods/status",
        ),
        ("create - pods/exec a", ""),
        (
            "get,create - secrets a,b",
            "rules[0].resourceNames: found \"a,b\": does not allow create, because a new object has no name in the \
             request; want a rule without resourceNames for it",
        ),
    ] {
        assert_eq!(text(warnings(&[rule(text_of_rule)])), expected);
    }
}
