//! The cluster roles and bindings that every cluster has. Names, labels and rules are those of Kubernetes 1.36, without
//! the features that are off there by default, and without the roles of its individual controllers.
//!
//! The user-facing roles are `view`, `edit`, `admin` and `cluster-admin`. The first three aggregate the rules of roles
//! with labels such as `rbac.authorization.k8s.io/aggregate-to-edit: "true"`.
//!
//! # minipod's own resources
//!
//! `pods/copy` is in the core group, the others are in the group `minipod.dev`. `cluster-admin` has them all.
//!
//! | resource | verb | what it allows | other roles |
//! |---|---|---|---|
//! | `pods/copy` | `create` | copies files into containers and out of them | `edit`, `admin` |
//! | `schedulings` | `get` | explains why a pod is pending | `view`, `edit`, `admin` |
//! | `schedulings` | `fit` | predicts the nodes for pods that do not exist yet | `edit`, `admin` |
//! | `schedulings` | `update` | responds to `get` and `fit` queries | `system:kube-scheduler` |
//! | `backups` | `list` | lists the backups of a namespace | `view`, `edit`, `admin` |
//! | `backups` | `get`, `delete` | reads the objects of a backup; deletes it | `edit`, `admin` |
//! | `backuppasswords` | `export` | shows the password of a namespace's backup repository | `admin` |
//! | `clusterbackups`, `clusterbackuppasswords` | the same | the same for the cluster's repository | |
//! | `images` | `list` | lists the images on nodes | |
//! | `images` | `get` | saves images to a file | |
//! | `images` | `create` | loads and pulls images, for all namespaces | |
//! | `imagerepositories` | `create` | loads images; a resource name is an image name without its tag | |
//! | `images` | `delete` | removes images, by name or because no pod uses them | |
//! | `inspections` | `get` | reads the datastore and the nodes' kernels for `minictl check` | |
//! | `scrubs` | `get`, `update` | shows the findings of `minictl scrub`; starts a scrub, or clears its warnings | |
//! | `upgrades` | `get`, `update` | shows the releases on the machines; upgrades them, or undoes or finishes an upgrade | |
//! | `stores` | `get` | shows the members of the datastore and their status | |
//! | `stores` | `create` | takes a datastore snapshot | |
//! | `stores` | `update` | adds and removes members | |
//! | `jointokens` | `create`, `list`, `delete` | manages the join tokens for new machines | |
//! | `externalips` | `use` | sets a Service's `externalIPs`; a resource name is an address | `minipod:external-ips` |
//! | `nodes/accept` | `update` | accepts a node that has pods from another cluster, or has seen a newer datastore | |
//! | `volumedirectories` | `list`, `delete` | lists and deletes the volume data that no PVC owns | |
//!
//! As in Kubernetes, only `cluster-admin` has `pods/ephemeralcontainers` and `pods/resize`. An operator can add them to
//! `edit` with a role that has the label above.

use std::collections::BTreeMap;

use minipod_proto::v1::LabelSelector;

use super::{
    escalation::everything,
    types::{AggregationRule, ClusterObjects, ClusterRole, ClusterRoleBinding, PolicyRule, Subject},
};
use crate::user::{AUTHENTICATED, MASTERS, SCHEDULER, SERVICE_ACCOUNTS, UNAUTHENTICATED};

/// The key of the label that marks every default role and binding.
pub const BOOTSTRAPPING_LABEL: &str = "kubernetes.io/bootstrapping";
const BOOTSTRAPPING_VALUE: &str = "rbac-defaults";
/// At startup the API server adds missing rules and subjects to a default object, unless the object has this annotation
/// with the value `false`.
pub const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
/// The role that allows `externalIPs`.
pub(super) const EXTERNAL_IPS: &str = "minipod:external-ips";
/// The user name of Kubernetes' controller manager.
const CONTROLLER_MANAGER: &str = "system:kube-controller-manager";

/// A short form of a `PolicyRule`. Verbs, resources and paths are lists of words, separated by spaces.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// Verbs, API group, resources.
    On(&'static str, &'static str, &'static str),
    /// Verbs, API group, resource, and the name of one object.
    Named(&'static str, &'static str, &'static str, &'static str),
    /// Non-resource URLs that may be read.
    Paths(&'static str),
}
use Rule::{Named, On, Paths};

const READ: &str = "get list watch";
const WRITE: &str = "create delete deletecollection patch update";
const READ_WRITE: &str = "create delete deletecollection get list patch update watch";
const READ_UPDATE: &str = "get list patch update watch";
const EVENTS: &str = "create patch update";

const CORE: &str = "";
const AUTHENTICATION: &str = "authentication.k8s.io";
const AUTHORIZATION: &str = "authorization.k8s.io";
const CERTIFICATES: &str = "certificates.k8s.io";
const COORDINATION: &str = "coordination.k8s.io";
const DEVICES: &str = "resource.k8s.io";
const EVENTS_V1: &str = "events.k8s.io";
const MINIPOD: &str = "minipod.dev";
const NETWORKING: &str = "networking.k8s.io";
const STORAGE: &str = "storage.k8s.io";

/// The rules of `view`.
const VIEW: &[Rule] = &[
    On(READ, CORE, "bindings configmaps endpoints events limitranges namespaces namespaces/status"),
    On(READ, CORE, "persistentvolumeclaims persistentvolumeclaims/status pods pods/log pods/status"),
    On(READ, CORE, "replicationcontrollers replicationcontrollers/scale replicationcontrollers/status"),
    On(READ, CORE, "resourcequotas resourcequotas/status serviceaccounts services services/status"),
    On(READ, "apps", "controllerrevisions daemonsets daemonsets/status deployments deployments/scale"),
    On(READ, "apps", "deployments/status replicasets replicasets/scale replicasets/status"),
    On(READ, "apps", "statefulsets statefulsets/scale statefulsets/status"),
    On(READ, "autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status"),
    On(READ, "batch", "cronjobs cronjobs/status jobs jobs/status"),
    On(READ, "discovery.k8s.io", "endpointslices"),
    On(READ, DEVICES, "resourceclaims resourceclaims/status resourceclaimtemplates"),
    On(READ, EVENTS_V1, "events"),
    On(READ, "extensions", "daemonsets daemonsets/status deployments deployments/scale deployments/status"),
    On(READ, "extensions", "ingresses ingresses/status networkpolicies replicasets replicasets/scale"),
    On(READ, "extensions", "replicasets/status replicationcontrollers/scale"),
    On(READ, NETWORKING, "ingresses ingresses/status networkpolicies"),
    On(READ, "policy", "poddisruptionbudgets poddisruptionbudgets/status"),
    On("get", MINIPOD, "schedulings"),
    On(READ, MINIPOD, "sidecars sidecars/status"),
    On(READ, MINIPOD, "backupplans volumemoves volumerestores"),
    On("list", MINIPOD, "backups"),
];

/// Rules of `edit` in addition to `view`. Reading Secrets and exec into containers are not part of `view`, because both
/// reveal the namespace's ServiceAccount tokens.
const EDIT: &[Rule] = &[
    On(READ_WRITE, CORE, "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy"),
    On(WRITE, CORE, "configmaps events persistentvolumeclaims pods replicationcontrollers"),
    On(WRITE, CORE, "replicationcontrollers/scale serviceaccounts services"),
    On("create", CORE, "pods/copy pods/eviction serviceaccounts/token"),
    On("impersonate", CORE, "serviceaccounts"),
    On(WRITE, "apps", "daemonsets deployments deployments/rollback deployments/scale replicasets"),
    On(WRITE, "apps", "replicasets/scale statefulsets statefulsets/scale"),
    On(WRITE, "autoscaling", "horizontalpodautoscalers"),
    On(WRITE, "batch", "cronjobs jobs"),
    On(READ_WRITE, COORDINATION, "leases"),
    On(WRITE, DEVICES, "resourceclaims resourceclaimtemplates"),
    On(WRITE, EVENTS_V1, "events"),
    On(WRITE, "extensions", "daemonsets deployments deployments/rollback deployments/scale ingresses"),
    On(WRITE, "extensions", "networkpolicies replicasets replicasets/scale replicationcontrollers/scale"),
    On(WRITE, NETWORKING, "ingresses networkpolicies"),
    On(WRITE, "policy", "poddisruptionbudgets"),
    On("fit", MINIPOD, "schedulings"),
    On(WRITE, MINIPOD, "sidecars"),
    On(WRITE, MINIPOD, "backupplans volumemoves volumerestores"),
    On("delete get", MINIPOD, "backups"),
];

/// Rules of `admin` in addition to `edit`.
const ADMIN: &[Rule] = &[
    On("create", AUTHORIZATION, "localsubjectaccessreviews"),
    On(READ_WRITE, "rbac.authorization.k8s.io", "rolebindings roles"),
    On("export", MINIPOD, "backuppasswords"),
];

/// Rules of nodes. No binding refers to this role: the node authorizer allows these requests only for the node's own
/// objects.
const NODE: &[Rule] = &[
    On("create", AUTHENTICATION, "tokenreviews"),
    On("create", AUTHORIZATION, "localsubjectaccessreviews subjectaccessreviews"),
    On("create get list watch", CERTIFICATES, "certificatesigningrequests"),
    On("create delete get patch update", COORDINATION, "leases"),
    On(READ, CORE, "configmaps secrets services"),
    On("get", CORE, "endpoints persistentvolumeclaims persistentvolumes"),
    On("get patch update", CORE, "persistentvolumeclaims/status"),
    On(EVENTS, CORE, "events"),
    On("create get list patch update watch", CORE, "nodes"),
    On("patch update", CORE, "nodes/status pods/status"),
    On("create delete get list watch", CORE, "pods"),
    On("create", CORE, "pods/eviction serviceaccounts/token"),
    On("get", DEVICES, "resourceclaims"),
    On("deletecollection", DEVICES, "resourceslices"),
    On(EVENTS, EVENTS_V1, "events"),
    On(READ, "node.k8s.io", "runtimeclasses"),
    On(READ, STORAGE, "csidrivers"),
    On("create delete get patch update", STORAGE, "csinodes"),
    On("get", STORAGE, "volumeattachments"),
];

const KUBE_SCHEDULER: &[Rule] = &[
    On("create", AUTHENTICATION, "tokenreviews"),
    On("create", AUTHORIZATION, "subjectaccessreviews"),
    On("create", COORDINATION, "leases"),
    Named("get list update watch", COORDINATION, "leases", "kube-scheduler"),
    On(READ_WRITE, COORDINATION, "leasecandidates"),
    On(EVENTS, CORE, "events"),
    On(READ, CORE, "namespaces nodes persistentvolumeclaims persistentvolumes replicationcontrollers services"),
    On("delete get list watch", CORE, "pods"),
    On("create", CORE, "bindings pods/binding"),
    On("patch update", CORE, "pods/status"),
    On("update", CORE, "pods/finalizers"),
    On(READ, "apps", "replicasets statefulsets"),
    On(READ, DEVICES, "deviceclasses resourceslices"),
    On(READ_UPDATE, DEVICES, "resourceclaims resourceclaims/status"),
    On("create delete", DEVICES, "resourceclaims"),
    On("patch update", DEVICES, "resourceclaims/binding"),
    On(EVENTS, EVENTS_V1, "events"),
    On(READ, "extensions", "replicasets"),
    On(READ, "policy", "poddisruptionbudgets"),
    On(READ, STORAGE, "csidrivers csinodes csistoragecapacities storageclasses volumeattachments"),
    On("update", MINIPOD, "schedulings"),
];

const KUBE_CONTROLLER_MANAGER: &[Rule] = &[
    On("create", AUTHENTICATION, "tokenreviews"),
    On("create", AUTHORIZATION, "subjectaccessreviews"),
    On("create", COORDINATION, "leases"),
    Named("get update", COORDINATION, "leases", "kube-controller-manager"),
    On(EVENTS, CORE, "events"),
    On(EVENTS, EVENTS_V1, "events"),
    On("get", CORE, "configmaps namespaces"),
    On("create delete get update", CORE, "secrets"),
    On("create get update", CORE, "serviceaccounts"),
    On("create", CORE, "serviceaccounts/token"),
    On("list watch", "*", "*"),
];

const AUTH_DELEGATOR: &[Rule] =
    &[On("create", AUTHENTICATION, "tokenreviews"), On("create", AUTHORIZATION, "subjectaccessreviews")];

const BASIC_USER: &[Rule] = &[
    On("create", AUTHENTICATION, "selfsubjectreviews"),
    On("create", AUTHORIZATION, "selfsubjectaccessreviews selfsubjectrulesreviews"),
];

const NODE_BOOTSTRAPPER: &[Rule] = &[On("create get list watch", CERTIFICATES, "certificatesigningrequests")];

const DISCOVERY: &[Rule] =
    &[Paths("/api /api/* /apis /apis/* /healthz /livez /openapi /openapi/* /readyz /version /version/")];

const PUBLIC_INFO_VIEWER: &[Rule] = &[Paths("/healthz /livez /readyz /version /version/")];

const ISSUER_DISCOVERY: &[Rule] =
    &[Paths("/.well-known/openid-configuration /.well-known/openid-configuration/ /openid/v1/jwks /openid/v1/jwks/")];

const KUBELET_API_ADMIN: &[Rule] = &[
    On("get list proxy watch", CORE, "nodes"),
    On("*", CORE, "nodes/configz nodes/healthz nodes/log nodes/metrics nodes/pods nodes/proxy nodes/stats"),
];

/// The autoscalers query metrics adapters as this service account.
const AUTOSCALER: &str = "system:serviceaccount:kube-system:horizontal-pod-autoscaler";
const ADAPTER_METRICS: &[Rule] = &[On(READ, "custom.metrics.k8s.io", "*"), On(READ, "external.metrics.k8s.io", "*")];

const MONITORING: &[Rule] = &[
    Paths("/healthz /healthz/* /livez /livez/* /metrics /metrics/slis /readyz /readyz/*"),
    Paths("/flagz /statusz"),
    On("get", CORE, "nodes/metrics"),
];

const NODE_PROBLEM_DETECTOR: &[Rule] = &[
    On("get", CORE, "nodes"),
    On("patch", CORE, "nodes/status"),
    On(EVENTS, CORE, "events"),
    On(EVENTS, EVENTS_V1, "events"),
];

const NODE_PROXIER: &[Rule] = &[
    On("list watch", CORE, "endpoints services"),
    On(READ, CORE, "nodes"),
    On(EVENTS, CORE, "events"),
    On("list watch", "discovery.k8s.io", "endpointslices"),
    On(EVENTS, EVENTS_V1, "events"),
    On("list watch", NETWORKING, "servicecidrs"),
];

const VOLUME_PROVISIONER: &[Rule] = &[
    On("create delete get list watch", CORE, "persistentvolumes"),
    On("get list update watch", CORE, "persistentvolumeclaims"),
    On("create patch update watch", CORE, "events"),
    On(EVENTS, EVENTS_V1, "events"),
    On(READ, STORAGE, "storageclasses"),
];

const VOLUME_SCHEDULER: &[Rule] =
    &[On(READ_UPDATE, CORE, "persistentvolumeclaims persistentvolumes"), On(READ, STORAGE, "storageclasses")];

/// The default roles that have their own rules. Each entry has the role's name, the name of the role that aggregates
/// its rules (empty if there is none), and the rules.
const ROLES: &[(&str, &str, &[Rule])] = &[
    (EXTERNAL_IPS, "", &[On("use", MINIPOD, "externalips")]),
    ("system:aggregate-to-admin", "admin", ADMIN),
    ("system:aggregate-to-edit", "edit", EDIT),
    ("system:aggregate-to-view", "view", VIEW),
    ("system:auth-delegator", "", AUTH_DELEGATOR),
    ("system:basic-user", "", BASIC_USER),
    ("system:discovery", "", DISCOVERY),
    ("system:kube-controller-manager", "", KUBE_CONTROLLER_MANAGER),
    ("system:kube-scheduler", "", KUBE_SCHEDULER),
    ("system:node", "", NODE),
    ("system:node-bootstrapper", "", NODE_BOOTSTRAPPER),
    ("system:public-info-viewer", "", PUBLIC_INFO_VIEWER),
];

/// Default roles that an existing cluster may lack, each with the group or account of its default binding (empty: none).
/// [`super::applicable_defaults`] decides whether a cluster gets them.
pub(super) const LATER_ROLES: &[(&str, &str, &[Rule])] = &[
    (
        "system:certificates.k8s.io:kube-apiserver-client-approver",
        "",
        &[Named("approve", CERTIFICATES, "signers", "kubernetes.io/kube-apiserver-client")],
    ),
    (
        "system:certificates.k8s.io:kubelet-serving-approver",
        "",
        &[Named("approve", CERTIFICATES, "signers", "kubernetes.io/kubelet-serving")],
    ),
    ("system:controller:horizontal-pod-autoscaler", AUTOSCALER, ADAPTER_METRICS),
    ("system:kube-aggregator", "", &[On(READ, CORE, "endpoints services")]),
    ("system:kube-dns", "", &[On("list watch", CORE, "endpoints services")]),
    ("system:kubelet-api-admin", "", KUBELET_API_ADMIN),
    ("system:monitoring", "system:monitoring", MONITORING),
    ("system:node-problem-detector", "", NODE_PROBLEM_DETECTOR),
    ("system:node-proxier", "", NODE_PROXIER),
    ("system:persistent-volume-provisioner", "", VOLUME_PROVISIONER),
    ("system:service-account-issuer-discovery", SERVICE_ACCOUNTS, ISSUER_DISCOVERY),
    ("system:volume-scheduler", "", VOLUME_SCHEDULER),
];

/// The aggregated roles, each with the role that it in turn aggregates to (empty if none).
const AGGREGATED_ROLES: &[(&str, &str)] = &[("admin", ""), ("edit", "admin"), ("view", "edit")];

/// The default roles and bindings. `admin`, `edit` and `view` come with their aggregated rules filled in.
#[must_use]
pub fn defaults() -> ClusterObjects {
    let mut roles = vec![ClusterRole::new("cluster-admin", everything().into())];
    roles.extend(ROLES.iter().map(|(name, collector, rules)| {
        let mut role = ClusterRole::new(name, rules.iter().copied().map(policy_rule).collect());
        role.metadata.labels = aggregate_to_label(collector);
        role
    }));
    roles.extend(AGGREGATED_ROLES.iter().map(|(name, collector)| {
        let selector = LabelSelector { match_labels: aggregate_to_label(name), ..LabelSelector::default() };
        let mut role = ClusterRole::new(name, Vec::new());
        role.metadata.labels = aggregate_to_label(collector);
        role.aggregation_rule = Some(AggregationRule { cluster_role_selectors: vec![selector] });
        role
    }));

    let mut aggregated = super::aggregate(&roles);
    for role in &mut roles {
        if let Some(rules) = aggregated.remove(&role.metadata.name) {
            role.rules = rules;
        }
    }

    let everyone = || vec![Subject::group(AUTHENTICATED), Subject::group(UNAUTHENTICATED)];
    let mut bindings = vec![
        ClusterRoleBinding::new("cluster-admin", "cluster-admin", vec![Subject::group(MASTERS)]),
        same_name("system:basic-user", vec![Subject::group(AUTHENTICATED)]),
        same_name("system:discovery", vec![Subject::group(AUTHENTICATED)]),
        same_name("system:kube-controller-manager", vec![Subject::user(CONTROLLER_MANAGER)]),
        same_name("system:kube-scheduler", vec![Subject::user(SCHEDULER)]),
        same_name("system:public-info-viewer", everyone()),
    ];

    for (name, subject, rules) in LATER_ROLES {
        roles.push(ClusterRole::new(name, rules.iter().copied().map(policy_rule).collect()));
        match *subject {
            "" => {}
            AUTOSCALER => bindings.push(same_name(name, vec![Subject::user(subject)])),
            group => bindings.push(same_name(name, vec![Subject::group(group)])),
        }
    }

    let metadata = roles.iter_mut().map(|role| &mut role.metadata);
    for metadata in metadata.chain(bindings.iter_mut().map(|binding| &mut binding.metadata)) {
        metadata.labels.insert(BOOTSTRAPPING_LABEL.to_owned(), BOOTSTRAPPING_VALUE.to_owned());
        metadata.annotations.insert(AUTOUPDATE.to_owned(), "true".to_owned());
    }
    ClusterObjects { roles, bindings }
}

/// A binding that has the same name as the role that it refers to.
fn same_name(name: &str, subjects: Vec<Subject>) -> ClusterRoleBinding {
    ClusterRoleBinding::new(name, name, subjects)
}

/// The label that aggregates a role's rules into `collector`. No label if `collector` is empty.
fn aggregate_to_label(collector: &str) -> BTreeMap<String, String> {
    let label = || (format!("rbac.authorization.k8s.io/aggregate-to-{collector}"), "true".to_owned());
    (!collector.is_empty()).then(label).into_iter().collect()
}

fn policy_rule(rule: Rule) -> PolicyRule {
    let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let on = |verbs, group: &str, resources| PolicyRule {
        verbs: words(verbs),
        api_groups: vec![group.to_owned()],
        resources: words(resources),
        ..PolicyRule::default()
    };
    match rule {
        On(verbs, group, resources) => on(verbs, group, resources),
        Named(verbs, group, resource, name) => PolicyRule { resource_names: words(name), ..on(verbs, group, resource) },
        Paths(paths) => PolicyRule { verbs: words("get"), non_resource_urls: words(paths), ..PolicyRule::default() },
    }
}

#[cfg(test)]
#[path = "defaults_tests.rs"]
mod tests;
