//! Tests of RBAC authorization decisions and denial messages.

use super::{
    super::{
        ClusterObjects, ClusterRole, ClusterRoleBinding, Role, RoleBinding, defaults,
        testing::{allows, rule},
    },
    *,
};

fn user(name: &str, groups: &[&str]) -> User {
    User::new(name, groups.iter().map(|group| (*group).to_owned()))
}

#[test]
fn a_rule_matches_as_in_kubernetes() {
    /// A request, its object name, and whether the rule allows it.
    type Case = (&'static str, &'static str, bool);
    let cases: &[(&str, &[Case])] = &[
        (
            "get - pods -",
            &[
                ("get pods", "", true),
                ("get pods", "a", true),
                ("list pods", "", false),
                ("get pods/log", "", false),
                ("get pods.apps", "", false),
                ("get secrets", "", false),
            ],
        ),
        ("* - pods -", &[("anything pods", "", true), ("get pods/log", "", false)]),
        ("get * pods -", &[("get pods", "", true), ("get pods.metrics.k8s.io", "", true)]),
        ("get - * -", &[("get pods", "", true), ("get pods/log", "a", true), ("get deployments.apps", "", false)]),
        ("get - pods/log -", &[("get pods/log", "a", true), ("get pods", "a", false)]),
        ("get - */status -", &[("get pods/status", "", true), ("get pods", "", false), ("get pods/log", "", false)]),
        ("get - pods/* -", &[("get pods/log", "", false), ("get pods", "", false)]),
        ("get - secrets a,b", &[("get secrets", "b", true), ("get secrets", "c", false), ("get secrets", "", false)]),
        ("list,create - secrets a", &[("list secrets", "", false), ("create secrets", "", false)]),
        ("list - secrets a", &[("list secrets", "a", true)]),
        ("create - pods/exec a", &[("create pods/exec", "a", true), ("create pods/exec", "b", false)]),
        ("get /metrics", &[("get /metrics", "", true), ("get /metrics/a", "", false), ("post /metrics", "", false)]),
        ("get /healthz/*", &[("get /healthz/etcd", "", true), ("get /healthz", "", false)]),
        ("* *", &[("get /any/path", "", true), ("get pods", "", false)]),
        ("* * * -", &[("get /any/path", "", false), ("get pods.any/thing", "a", true)]),
    ];

    let eve = user("eve", &[]);
    for (text, requests) in cases {
        let roles = vec![ClusterRole::new("r", vec![rule(text)])];
        let bindings = vec![ClusterRoleBinding::new("b", "r", vec![Subject::user("eve")])];
        let cluster = ClusterObjects { roles, bindings };
        let policy = Policy::new(&Objects { cluster, ..Objects::default() });
        for (request, name, expected) in *requests {
            assert_eq!(allows(&policy, &eve, request, "", name), *expected, "{text}: {request} {name}");
        }
    }
}

/// A ClusterRole `reader`, a Role `writer` in `web`, and bindings of all forms.
fn bindings() -> Objects {
    let reader = RoleRef::cluster_role("reader");
    let writer = RoleRef::role("writer");
    let binding = |namespace, role: &RoleRef, subject| RoleBinding::new(namespace, "b", role.clone(), vec![subject]);
    let mut odd = ClusterRoleBinding::new("odd", "writer", vec![Subject::user("odd")]);
    odd.role_ref = writer.clone();
    Objects {
        cluster: ClusterObjects {
            roles: vec![ClusterRole::new("reader", vec![rule("get - pods -"), rule("get /metrics")])],
            bindings: vec![
                ClusterRoleBinding::new("a", "reader", vec![Subject::user("ann"), Subject::group("auditors")]),
                ClusterRoleBinding::new("b", "absent", vec![Subject::user("bob")]),
                ClusterRoleBinding::new("c", "reader", vec![Subject::service_account("", "homeless")]),
                odd,
            ],
        },
        roles: vec![Role::new("web", "writer", vec![rule("update - pods -")])],
        bindings: vec![
            binding("web", &reader, Subject::user("eve")),
            binding("web", &writer, Subject::user("eve")),
            binding("web", &writer, Subject::group("devs")),
            binding("web", &writer, Subject::service_account("ci", "builder")),
            binding("web", &writer, Subject::service_account("", "local")),
            binding("web", &writer, Subject::group("system:serviceaccounts:ops")),
            binding("web", &RoleRef::role("reader"), Subject::user("bob")),
            binding("other", &writer, Subject::user("bob")),
        ],
    }
}

#[test]
fn a_binding_counts_for_its_subjects_in_its_namespace() {
    let policy = Policy::new(&bindings());
    // The user, the request, and the namespaces where it is allowed. `*` is the whole cluster.
    let cases: &[(User, &str, &[&str])] = &[
        (user("eve", &[]), "get pods", &["web"]),
        (user("eve", &[]), "update pods", &["web"]),
        (user("eve", &[]), "get /metrics", &[]),
        (user("ann", &[]), "get pods", &["*", "web", "other"]),
        (user("ann", &[]), "get /metrics", &["*", "web", "other"]),
        (user("ann", &[]), "update pods", &[]),
        (user("x", &["auditors"]), "get pods", &["*", "web", "other"]),
        (user("auditors", &["ann"]), "get pods", &[]),
        (user("x", &["a", "devs"]), "update pods", &["web"]),
        (user("system:serviceaccount:ci:builder", &[]), "update pods", &["web"]),
        (user("system:serviceaccount:web:builder", &[]), "update pods", &[]),
        (user("system:serviceaccount:web:local", &[]), "update pods", &["web"]),
        (user("system:serviceaccount:ops:a", &["system:serviceaccounts:ops"]), "update pods", &["web"]),
        (user("system:serviceaccount::homeless", &[]), "get pods", &[]),
        (user("bob", &[]), "get pods", &[]),
        (user("bob", &[]), "update pods", &[]),
        (user("odd", &[]), "update pods", &[]),
        (user("root", &[MASTERS]), "delete nodes", &["*", "web", "other"]),
        (user("root", &[MASTERS]), "get /metrics", &["*", "web", "other"]),
    ];

    for (user, request, expected) in cases {
        for (namespace, word) in [("", "*"), ("web", "web"), ("other", "other")] {
            let allowed = allows(&policy, user, request, namespace, "");
            assert_eq!(allowed, expected.contains(&word), "{}: {request} in {word}", user.name);
        }
    }
}

#[test]
fn a_reason_says_who_what_and_which_role_would_allow_it() {
    let mut objects = Objects { cluster: defaults(), ..Objects::default() };
    objects.roles = vec![
        Role::new("web", "pod reader", vec![rule("get - pods -")]),
        Role::new("other", "nothing-to-do-with-web", vec![rule("get - pods -")]),
    ];

    // A controller's role. It allows the request for nodes below, but must not be suggested.
    objects.cluster.roles.push(ClusterRole::new("ingress", vec![rule("list - nodes,secrets -")]));
    let policy = Policy::new(&objects);
    let eve = user("eve", &[]);
    let bot = user("system:serviceaccount:ci:bot", &[]);
    let request = |user, verb, resource, namespace| Request { namespace, ..Request::new(user, verb, resource) };

    for (request, expected) in [
        (
            request(&eve, "delete", "pods", "web"),
            "user \"eve\" cannot delete pods in the namespace \"web\"; the roles admin, cluster-admin and edit allow \
             it: minictl create rolebinding NAME --clusterrole=edit --user=eve -n web",
        ),
        (
            request(&eve, "get", "pods", "web"),
            "user \"eve\" cannot get pods in the namespace \"web\"; the roles admin, cluster-admin, edit and view \
             allow it: minictl create rolebinding NAME --clusterrole=view --user=eve -n web",
        ),
        (
            Request { subresource: "exec", ..request(&bot, "create", "pods", "web") },
            "service account \"ci/bot\" cannot create pods/exec in the namespace \"web\"; the roles admin, \
             cluster-admin and edit allow it: minictl create rolebinding NAME --clusterrole=edit \
             --serviceaccount=ci:bot -n web",
        ),
        (
            Request { group: "apps", subresource: "scale", ..request(&eve, "list", "deployments", "") },
            "user \"eve\" cannot list deployments.apps/scale at the cluster scope; the roles admin, cluster-admin, \
             edit and view allow it: minictl create clusterrolebinding NAME --clusterrole=view --user=eve",
        ),
        (
            request(&eve, "list", "nodes", ""),
            "user \"eve\" cannot list nodes at the cluster scope; the role cluster-admin allows it, and everything \
             else; to allow only this: minictl create clusterrole NAME --verb=list --resource=nodes && minictl create \
             clusterrolebinding NAME --clusterrole=NAME --user=eve",
        ),
        (
            Request { group: "minipod.dev", ..request(&eve, "use", "externalips", "web") },
            "user \"eve\" cannot use externalips.minipod.dev in the namespace \"web\"; the roles cluster-admin and \
             minipod:external-ips allow it: minictl create rolebinding NAME --clusterrole=minipod:external-ips \
             --user=eve -n web",
        ),
        (
            Request { name: "ben", ..request(&eve, "impersonate", "users", "") },
            "user \"eve\" cannot impersonate users at the cluster scope; the role cluster-admin allows it, and \
             everything else; to allow only this: minictl create clusterrole NAME --verb=impersonate --resource=users \
             --resource-name=ben && minictl create clusterrolebinding NAME --clusterrole=NAME --user=eve",
        ),
        (
            request(&eve, "*", "*", ""),
            "user \"eve\" cannot * * at the cluster scope; the role cluster-admin allows it, and everything else",
        ),
        (
            request(&User::anonymous(), "list", "pods", "web"),
            "user \"system:anonymous\" cannot list pods in the namespace \"web\": the request has no credentials, send \
             a client certificate or a bearer token",
        ),
        (
            request(&User::node("n1"), "get", "secrets", "web"),
            "user \"system:node:n1\" cannot get secrets in the namespace \"web\": a node may use its own objects, its \
             pods, and what its pods refer to",
        ),
        (
            request(&user("it's\n", &[]), "delete", "a b", "web"),
            "user \"it's\\n\" cannot delete \"a b\" in the namespace \"web\"; the role cluster-admin allows it, and \
             everything else; to allow only this: minictl create role NAME --verb=delete --resource='a b' -n web && \
             minictl create rolebinding NAME --role=NAME --user=… -n web",
        ),
    ] {
        assert_eq!(policy.authorize(&request), Decision::Denied { reason: expected.to_owned() });
    }

    let path = PathRequest { user: &eve, verb: "get", path: "/metrics" };
    let expected = "user \"eve\" cannot get the path \"/metrics\"; the role cluster-admin allows it, and everything \
                    else; to allow only this: minictl create clusterrole NAME --verb=get --non-resource-url=/metrics \
                    && minictl create clusterrolebinding NAME --clusterrole=NAME --user=eve";
    assert_eq!(policy.authorize_path(&path), Decision::Denied { reason: expected.to_owned() });
    assert_eq!(policy.authorize_path(&PathRequest { path: "/version", ..path }), Decision::Allowed);

    let Decision::Denied { reason } = Policy::default().authorize(&Request::new(&eve, "get", "pods")) else { panic!() };
    let expected = "user \"eve\" cannot get pods at the cluster scope; no default role allows it; to allow only this: \
                    minictl create clusterrole NAME --verb=get --resource=pods && minictl create clusterrolebinding \
                    NAME --clusterrole=NAME --user=eve";
    assert_eq!(reason, expected);
}
