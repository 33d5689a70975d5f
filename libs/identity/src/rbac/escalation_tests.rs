//! Tests of RBAC privilege escalation prevention.

use super::{
    super::{
        AggregationRule, ClusterObjects, ClusterRoleBinding, Objects, RoleBinding, Subject, defaults, testing::rule,
    },
    *,
};

/// - `eve` may edit in `web`, and write roles and bindings there.
/// - `ann` has all permissions, but is not in `system:masters`.
/// - `rob` may give the role `view` to others in `web`, and change the role `special` there without having its rules.
fn policy() -> Policy {
    let mut cluster: ClusterObjects = defaults();
    let special = |verb: &str, resource: &str, name: &str| rule(&format!("{verb} {GROUP} {resource} {name}"));
    cluster.roles.push(ClusterRole::new("binder", vec![special("bind", "clusterroles", "view")]));
    cluster.bindings.push(ClusterRoleBinding::new("ann", "cluster-admin", vec![Subject::user("ann")]));
    let bind = |name: &str, role, user| RoleBinding::new("web", name, role, vec![Subject::user(user)]);
    Policy::new(&Objects {
        cluster,
        roles: vec![
            Role::new("web", "special-writer", vec![special("escalate", "roles", "special")]),
            Role::new("web", "reader", vec![rule("get - pods -")]),
            Role::new("web", "node-reader", vec![rule("get - nodes -")]),
        ],
        bindings: vec![
            bind("a", RoleRef::cluster_role("edit"), "eve"),
            bind("b", RoleRef::cluster_role("binder"), "rob"),
            bind("c", RoleRef::role("special-writer"), "rob"),
        ],
    })
}

fn user(name: &str) -> User {
    User::new(name, [])
}

#[test]
fn rules_cover_only_the_permissions_that_they_hold() {
    let policy = policy();
    let masters = User::new("root", [MASTERS.to_owned()]);
    let delete_nodes = [rule("delete,get - nodes,pods -")];
    assert_eq!(policy.covers(&masters, "", &everything()), Ok(()));
    assert_eq!(policy.covers(&user("ann"), "", &everything()), Ok(()));
    assert_eq!(policy.covers(&user("eve"), "web", &[rule("delete,get - pods,secrets -")]), Ok(()));
    assert_eq!(policy.covers(&user("eve"), "web", &delete_nodes), Err(vec![rule("delete,get - nodes -")]));
    assert_eq!(policy.covers(&user("eve"), "other", &delete_nodes), Err(delete_nodes.to_vec()));
}

#[test]
fn a_binding_needs_the_rules_of_its_role_or_the_verb_bind() {
    let policy = policy();
    let cases: &[(&str, &str, RoleRef, Result<(), &str>)] = &[
        ("eve", "web", RoleRef::cluster_role("view"), Ok(())),
        ("eve", "web", RoleRef::role("reader"), Ok(())),
        (
            "eve",
            "web",
            RoleRef::role("node-reader"),
            Err(
                "user \"eve\" cannot grant permissions that they do not have: get nodes; the verb bind on roles allows \
                 it",
            ),
        ),
        ("eve", "web", RoleRef::role("absent"), Err("there is no Role \"absent\" to bind; create it first")),
        ("eve", "other", RoleRef::role("reader"), Err("there is no Role \"reader\" to bind; create it first")),
        (
            "eve",
            "",
            RoleRef::cluster_role("system:node-bootstrapper"),
            Err("user \"eve\" cannot grant permissions that they do not have: create,get,list,watch \
                 certificatesigningrequests.certificates.k8s.io; the verb bind on clusterroles allows it"),
        ),
        ("rob", "web", RoleRef::cluster_role("view"), Ok(())),
        (
            "rob",
            "web",
            RoleRef::role("reader"),
            Err(
                "user \"rob\" cannot grant permissions that they do not have: get pods; the verb bind on roles allows \
                 it",
            ),
        ),
        ("ann", "", RoleRef::cluster_role("absent"), Ok(())),
    ];
    for (name, namespace, role, expected) in cases {
        let found = policy.may_bind(&user(name), namespace, role).map_err(|error| error.to_string());
        assert_eq!(found, expected.map_err(str::to_owned), "{name} {namespace} {role:?}");
    }
}

#[test]
fn a_role_needs_its_rules_or_the_verb_escalate() {
    let policy = policy();
    let role = |name: &str, text: &str| Role::new("web", name, vec![rule(text)]);
    let refused = |who: &str, old: Option<&Role>, new: &Role| policy.may_write_role(&user(who), old, new).is_err();
    let pods = role("a", "get - pods -");
    let nodes = role("a", "get - nodes -");
    assert!(!refused("eve", None, &pods) && refused("eve", None, &nodes) && refused("eve", Some(&pods), &nodes));
    let special = role("special", "get - nodes -");
    assert!(!refused("rob", Some(&special), &role("special", "* * * -")), "escalate on this name");
    assert!(refused("rob", None, &special), "a new role has no name in the request");
    assert!(refused("rob", Some(&nodes), &role("a", "* * * -")));

    let mut released = nodes.clone();
    released.metadata.finalizers = vec!["example.com/a".into()];
    assert!(!refused("eve", Some(&nodes), &released), "the clean-up of objects needs no permissions");
    released.metadata.labels = [("a".to_owned(), "b".to_owned())].into();
    assert!(refused("eve", Some(&nodes), &released));
}

#[test]
fn an_aggregation_rule_needs_all_permissions() {
    let policy = policy();
    let plain = ClusterRole::new("a", Vec::new());
    let aggregated = ClusterRole { aggregation_rule: Some(AggregationRule::default()), ..plain.clone() };
    let write = |who: &str, old, new| policy.may_write_cluster_role(&user(who), old, new);
    assert_eq!(write("eve", None, &plain), Ok(()));

    let error = EscalationError::Aggregation { who: "user \"eve\"".into() };
    assert_eq!(write("eve", None, &aggregated), Err(error.clone()));
    assert_eq!(write("eve", Some(&aggregated), &plain), Err(error));
    assert_eq!(write("ann", None, &aggregated), Ok(()));

    let nodes = ClusterRole::new("a", vec![rule("get - nodes -")]);
    assert!(matches!(write("eve", None, &nodes), Err(EscalationError::Missing { resource: "clusterroles", .. })));
}
