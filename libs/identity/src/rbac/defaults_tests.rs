//! Tests of the permissions that the default RBAC roles and bindings grant.

use super::{
    super::{
        Objects, Policy, RoleBinding, RoleRef,
        testing::allows,
        validate::{cluster_role, cluster_role_binding, warnings},
    },
    *,
};
use crate::User;

/// The expected decisions for a user who has one of these roles in the namespace `own` through a RoleBinding. `own`:
/// allowed there. `-`: denied there. Everything is denied in other namespaces and at the cluster scope.
const PEOPLE: &str = "
    request                                       view edit admin cluster-admin
    get pods                                      own  own  own   own
    watch pods                                    own  own  own   own
    create pods                                   -    own  own   own
    delete pods                                   -    own  own   own
    deletecollection pods                         -    own  own   own
    get pods/status                               own  own  own   own
    update pods/status                            -    -    -     own
    get pods/log                                  own  own  own   own
    get pods/exec                                 -    own  own   own
    create pods/exec                              -    own  own   own
    create pods/attach                            -    own  own   own
    create pods/portforward                       -    own  own   own
    create pods/copy                              -    own  own   own
    create pods/eviction                          -    own  own   own
    create pods/binding                           -    -    -     own
    patch pods/resize                             -    -    -     own
    patch pods/ephemeralcontainers                -    -    -     own
    get schedulings.minipod.dev                   own  own  own   own
    fit schedulings.minipod.dev                   -    own  own   own
    update schedulings.minipod.dev                -    -    -     own
    list images.minipod.dev                       -    -    -     own
    use externalips.minipod.dev                   -    -    -     own
    get configmaps                                own  own  own   own
    update configmaps                             -    own  own   own
    get secrets                                   -    own  own   own
    create secrets                                -    own  own   own
    list events                                   own  own  own   own
    list persistentvolumeclaims                   own  own  own   own
    create persistentvolumeclaims                 -    own  own   own
    get serviceaccounts                           own  own  own   own
    impersonate serviceaccounts                   -    own  own   own
    create serviceaccounts/token                  -    own  own   own
    get endpoints                                 own  own  own   own
    update endpoints                              -    -    -     own
    get resourcequotas                            own  own  own   own
    update resourcequotas                         -    -    -     own
    get namespaces                                own  own  own   own
    delete namespaces                             -    -    -     own
    list deployments.apps                         own  own  own   own
    patch deployments.apps/scale                  -    own  own   own
    update deployments.apps/status                -    -    -     own
    list jobs.batch                               own  own  own   own
    delete cronjobs.batch                         -    own  own   own
    get poddisruptionbudgets.policy               own  own  own   own
    create poddisruptionbudgets.policy            -    own  own   own
    list networkpolicies.networking.k8s.io        own  own  own   own
    get leases.coordination.k8s.io                -    own  own   own
    get roles.rbac.authorization.k8s.io           -    -    own   own
    create rolebindings.rbac.authorization.k8s.io -    -    own   own
    escalate roles.rbac.authorization.k8s.io      -    -    -     own
    create localsubjectaccessreviews.authorization.k8s.io - - own own
    list events.events.k8s.io                     own  own  own   own
    list resourceclaims.resource.k8s.io           own  own  own   own
    create resourceclaims.resource.k8s.io         -    own  own   own
    update resourceclaims.resource.k8s.io/status  -    -    -     own
    list nodes                                    -    -    -     own
";

/// The expected decisions for a user who has the role cluster-wide: allowed or denied in every namespace.
const CLUSTER: &[(&str, &str, &str)] = &[
    (
        "cluster-admin",
        "list nodes, update nodes.minipod.dev/accept, get stores.minipod.dev, create stores.minipod.dev, \
         create images.minipod.dev, delete images.minipod.dev, get /metrics, anything things.example.com/sub",
        "",
    ),
    (
        "admin",
        "get pods, create roles.rbac.authorization.k8s.io",
        "list nodes, update nodes.minipod.dev/accept, get stores.minipod.dev, list images.minipod.dev, get /metrics, \
         create clusterroles.rbac.authorization.k8s.io, create persistentvolumes, create namespaces",
    ),
    (
        "system:basic-user",
        "create selfsubjectaccessreviews.authorization.k8s.io, create selfsubjectrulesreviews.authorization.k8s.io, \
         create selfsubjectreviews.authentication.k8s.io",
        "create subjectaccessreviews.authorization.k8s.io, get pods, get /api",
    ),
    (
        "system:discovery",
        "get /api, get /api/v1, get /apis/apps/v1, get /openapi/v3, get /version, get /readyz",
        "get /metrics, get /readyz/etcd, post /api, get pods",
    ),
    ("system:certificates.k8s.io:kube-apiserver-client-approver", "", "approve signers.certificates.k8s.io"),
    ("system:certificates.k8s.io:kubelet-serving-approver", "", "approve signers.certificates.k8s.io"),
    ("system:controller:horizontal-pod-autoscaler", "list queue.external.metrics.k8s.io", "list pods"),
    ("system:kube-aggregator", "get services, watch endpoints", "get pods"),
    ("system:kube-dns", "list services, watch endpoints", "get pods"),
    ("system:kubelet-api-admin", "list nodes, create nodes/proxy", "update nodes, create pods/exec"),
    ("system:monitoring", "get /metrics, get /readyz/etcd, get /statusz, get nodes/metrics", "get nodes, get /api"),
    ("system:node-problem-detector", "patch nodes/status, create events", "patch nodes"),
    ("system:node-proxier", "watch endpointslices.discovery.k8s.io, get nodes", "get pods"),
    ("system:persistent-volume-provisioner", "create persistentvolumes", "delete persistentvolumeclaims"),
    ("system:service-account-issuer-discovery", "get /openid/v1/jwks", "get /metrics"),
    ("system:volume-scheduler", "update persistentvolumeclaims", "create persistentvolumes"),
    ("minipod:external-ips", "use externalips.minipod.dev", "create services, get pods"),
    ("system:public-info-viewer", "get /version, get /livez, get /readyz", "get /api, get /metrics, get pods"),
    (
        "system:node",
        "get nodes, patch nodes/status, update pods/status, get secrets, get configmaps, create events, \
         create certificatesigningrequests.certificates.k8s.io, create serviceaccounts/token",
        "delete nodes, update secrets, create pods/exec, create pods/binding, list persistentvolumes, get /metrics",
    ),
    (
        "system:kube-scheduler",
        "watch pods, watch nodes, watch namespaces, watch poddisruptionbudgets.policy, watch persistentvolumeclaims, \
         create pods/binding, delete pods, patch pods/status, create events, update schedulings.minipod.dev, \
         update pods/finalizers, create resourceclaims.resource.k8s.io, patch resourceclaims.resource.k8s.io/binding",
        "create pods, update pods, get secrets, get configmaps, update nodes, fit schedulings.minipod.dev, \
         update leases.coordination.k8s.io",
    ),
    (
        "system:node-bootstrapper",
        "create certificatesigningrequests.certificates.k8s.io, get certificatesigningrequests.certificates.k8s.io",
        "delete certificatesigningrequests.certificates.k8s.io, get nodes, get secrets, get pods",
    ),
    (
        "system:kube-controller-manager",
        "watch pods, list things.example.com, create serviceaccounts, update secrets, create serviceaccounts/token",
        "delete pods, create pods, get pods, update leases.coordination.k8s.io, get /metrics",
    ),
    (
        "system:auth-delegator",
        "create tokenreviews.authentication.k8s.io, create subjectaccessreviews.authorization.k8s.io",
        "get tokenreviews.authentication.k8s.io, get pods, get secrets",
    ),
];

/// The expected decisions for the default bindings, at the cluster scope.
const BOUND: &[(&str, &str, &str)] = &[
    ("system:anonymous", "get /version, get /livez, get /readyz", "get /api, get /metrics, list pods"),
    ("eve", "get /api, create selfsubjectaccessreviews.authorization.k8s.io", "get /metrics, list pods, get secrets"),
    ("system:kube-scheduler", "watch pods, create pods/binding, get /api", "get secrets, create pods"),
    ("system:kube-controller-manager", "watch pods, create serviceaccounts", "create pods"),
    ("system:node:n1", "get /api", "get nodes, get secrets, update pods/status"),
];

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|request| !request.is_empty())
}

#[test]
fn user_facing_roles() {
    let eve = User::new("eve", []);
    let mut lines = PEOPLE.lines().map(str::trim).filter(|line| !line.is_empty());
    let roles: Vec<&str> = lines.next().unwrap().split_whitespace().skip(1).collect();
    let policies: Vec<Policy> = roles
        .iter()
        .map(|role| {
            let binding = RoleBinding::new("own", "b", RoleRef::cluster_role(role), vec![Subject::user("eve")]);
            Policy::new(&Objects { cluster: defaults(), bindings: vec![binding], roles: Vec::new() })
        })
        .collect();

    for line in lines {
        let words: Vec<&str> = line.split_whitespace().collect();
        let request = words[..2].join(" ");
        let cells = &words[2..];
        assert_eq!(cells.len(), roles.len(), "{line}");

        for ((role, policy), cell) in roles.iter().zip(&policies).zip(cells) {
            for (namespace, expected) in [("own", *cell == "own"), ("other", false), ("", false)] {
                assert_eq!(
                    allows(policy, &eve, &request, namespace, ""),
                    expected,
                    "{role}: {request} in {namespace:?}"
                );
            }
        }
    }
}

#[test]
fn roles_in_the_whole_cluster() {
    let eve = User::new("eve", []);
    for (role, allowed, denied) in CLUSTER {
        let mut cluster = defaults();
        // Without the default bindings, which give every user some rules.
        cluster.bindings = vec![ClusterRoleBinding::new("b", role, vec![Subject::user("eve")])];
        let policy = Policy::new(&Objects { cluster, ..Objects::default() });
        let requests = list(allowed).map(|request| (request, true)).chain(list(denied).map(|request| (request, false)));

        for (request, expected) in requests {
            for namespace in ["own", "other", ""] {
                assert_eq!(
                    allows(&policy, &eve, request, namespace, ""),
                    expected,
                    "{role}: {request} in {namespace:?}"
                );
            }
        }
    }

    let tested = |name: &str| {
        CLUSTER.iter().any(|(role, ..)| *role == name)
            || ["view", "edit"].contains(&name)
            || name.contains("aggregate-to")
    };
    assert!(defaults().roles.iter().all(|role| tested(&role.metadata.name)));
}

#[test]
fn default_bindings() {
    let policy = Policy::new(&Objects { cluster: defaults(), ..Objects::default() });
    for (name, allowed, denied) in BOUND {
        let user = match *name {
            "system:anonymous" => User::anonymous(),
            "system:node:n1" => User::node("n1"),
            name => User::new(name, []),
        };
        list(allowed).for_each(|request| assert!(allows(&policy, &user, request, "", ""), "{name}: {request}"));
        list(denied).for_each(|request| assert!(!allows(&policy, &user, request, "", ""), "{name}: {request}"));
    }
}

#[test]
fn default_objects_are_valid() {
    let ClusterObjects { roles, bindings } = defaults();
    for role in &roles {
        assert_eq!([cluster_role(role), warnings(&role.rules)].concat(), [], "{}", role.metadata.name);
    }
    for binding in &bindings {
        assert_eq!(cluster_role_binding(None, binding), [], "{}", binding.metadata.name);
        assert!(roles.iter().any(|role| role.metadata.name == binding.role_ref.name), "{}", binding.metadata.name);
    }
}
