//! The table of all object kinds. To add a kind, add a row here. A kind's fields are defined in core.proto,
//! documents.proto or the minipod-kube-schema crate, which mostly uses Kubernetes' own definitions. Objects that are
//! stored as JSON rather than protobuf are called *documents*.

use std::fmt;

use crate::names::{self, Check};

/// A row of the table.
struct Row {
    name: &'static str,
    plural: &'static str,
    short: &'static str,
    api_version: &'static str,
    scope: Scope,
    storage: Storage,
    flags: &'static [KindFlag],
}

/// Whether the objects of a kind belong to a namespace or to the whole cluster.
#[derive(PartialEq, Eq)]
enum Scope {
    /// Each object belongs to a namespace.
    Namespaced,
    /// The objects are cluster-scoped.
    Cluster,
}

/// How objects are encoded in the datastore.
#[derive(PartialEq, Eq)]
enum Storage {
    /// A protobuf message from core.proto, for the objects that schedulers and agents handle by the thousand.
    Typed,
    /// A [`Document`](crate::v1::Document), whose content is JSON.
    Json,
}

/// A property that some kinds have.
#[derive(PartialEq, Eq)]
enum KindFlag {
    /// The documents have a `status` subresource: only requests to that subresource change their status.
    Status,
    /// `kubectl scale` sets the number of replicas.
    Scale,
    /// `kubectl get all` shows the objects.
    All,
    /// minipod stores the objects, and does not act on them.
    Idle,
}

macro_rules! kinds {
    (
        $count:literal kinds;
        $($kind:ident $plural:literal $short:literal $version:literal $scope:ident $storage:ident $($mark:ident)*;)*
    ) => {
        /// The kinds of objects.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[allow(missing_docs)]
        pub enum Kind {
            $($kind,)*
            /// Any kind defined by a CustomResourceDefinition.
            Custom,
        }

        impl Kind {
            /// All kinds of objects, excluding [`Kind::Custom`].
            pub const ALL: [Kind; $count] = [$(Kind::$kind,)*];
            /// The number of kinds, including [`Kind::Custom`].
            pub const COUNT: usize = $count + 1;
        }

        static ROWS: [Row; Kind::COUNT] = [$(Row {
            name: stringify!($kind),
            plural: $plural,
            short: $short,
            api_version: $version,
            scope: Scope::$scope,
            storage: Storage::$storage,
            flags: &[$(KindFlag::$mark),*],
        },)* CUSTOM];
    };
}

/// The real names and the scope of a custom resource are in its CustomResourceDefinition.
const CUSTOM: Row = Row {
    name: "CustomResource",
    plural: "customresources",
    short: "",
    api_version: "",
    scope: Scope::Namespaced,
    storage: Storage::Json,
    flags: &[],
};

kinds! {
    68 kinds;
    Pod "pods" "po" "v1" Namespaced Typed All;
    Node "nodes" "no" "v1" Cluster Typed;
    Namespace "namespaces" "ns" "v1" Cluster Typed;
    Event "events" "ev" "v1" Namespaced Typed;
    ConfigMap "configmaps" "cm" "v1" Namespaced Typed;
    Secret "secrets" "" "v1" Namespaced Typed;
    PriorityClass "priorityclasses" "pc" "scheduling.k8s.io/v1" Cluster Typed;
    PodDisruptionBudget "poddisruptionbudgets" "pdb" "policy/v1" Namespaced Typed;
    PersistentVolumeClaim "persistentvolumeclaims" "pvc" "v1" Namespaced Typed;
    ServiceAccount "serviceaccounts" "sa" "v1" Namespaced Json;
    Role "roles" "" "rbac.authorization.k8s.io/v1" Namespaced Json;
    ClusterRole "clusterroles" "" "rbac.authorization.k8s.io/v1" Cluster Json;
    RoleBinding "rolebindings" "" "rbac.authorization.k8s.io/v1" Namespaced Json;
    ClusterRoleBinding "clusterrolebindings" "" "rbac.authorization.k8s.io/v1" Cluster Json;
    Lease "leases" "" "coordination.k8s.io/v1" Namespaced Json;
    CustomResourceDefinition "customresourcedefinitions" "crd" "apiextensions.k8s.io/v1" Cluster Json Status;
    MutatingWebhookConfiguration "mutatingwebhookconfigurations" "" "admissionregistration.k8s.io/v1" Cluster Json;
    ValidatingWebhookConfiguration "validatingwebhookconfigurations" "" "admissionregistration.k8s.io/v1" Cluster Json;
    Service "services" "svc" "v1" Namespaced Json Status All;
    DaemonSet "daemonsets" "ds" "apps/v1" Namespaced Json Status All;
    Deployment "deployments" "deploy" "apps/v1" Namespaced Json Status Scale All;
    ReplicaSet "replicasets" "rs" "apps/v1" Namespaced Json Status Scale All;
    StatefulSet "statefulsets" "sts" "apps/v1" Namespaced Json Status Scale All;
    ControllerRevision "controllerrevisions" "" "apps/v1" Namespaced Json;
    ReplicationController "replicationcontrollers" "rc" "v1" Namespaced Json Status Scale All;
    HorizontalPodAutoscaler "horizontalpodautoscalers" "hpa" "autoscaling/v2" Namespaced Json Status All;
    CronJob "cronjobs" "cj" "batch/v1" Namespaced Json Status All;
    Job "jobs" "" "batch/v1" Namespaced Json Status All;
    PodTemplate "podtemplates" "" "v1" Namespaced Json;
    ComponentStatus "componentstatuses" "cs" "v1" Cluster Json;
    Endpoints "endpoints" "ep" "v1" Namespaced Json;
    EndpointSlice "endpointslices" "" "discovery.k8s.io/v1" Namespaced Json;
    Ingress "ingresses" "ing" "networking.k8s.io/v1" Namespaced Json Status;
    IngressClass "ingressclasses" "" "networking.k8s.io/v1" Cluster Json;
    IPAddress "ipaddresses" "ip" "networking.k8s.io/v1" Cluster Json Idle;
    NetworkPolicy "networkpolicies" "netpol" "networking.k8s.io/v1" Namespaced Json;
    ServiceCIDR "servicecidrs" "" "networking.k8s.io/v1" Cluster Json Status;
    LimitRange "limitranges" "limits" "v1" Namespaced Json;
    ResourceQuota "resourcequotas" "quota" "v1" Namespaced Json Status;
    PersistentVolume "persistentvolumes" "pv" "v1" Cluster Json Status;
    CSIDriver "csidrivers" "" "storage.k8s.io/v1" Cluster Json;
    CSINode "csinodes" "" "storage.k8s.io/v1" Cluster Json;
    CSIStorageCapacity "csistoragecapacities" "" "storage.k8s.io/v1" Namespaced Json;
    StorageClass "storageclasses" "sc" "storage.k8s.io/v1" Cluster Json;
    VolumeAttachment "volumeattachments" "" "storage.k8s.io/v1" Cluster Json Status;
    RuntimeClass "runtimeclasses" "" "node.k8s.io/v1" Cluster Json;
    APIService "apiservices" "" "apiregistration.k8s.io/v1" Cluster Json Status;
    CertificateSigningRequest "certificatesigningrequests" "csr" "certificates.k8s.io/v1" Cluster Json Status;
    FlowSchema "flowschemas" "" "flowcontrol.apiserver.k8s.io/v1" Cluster Json Status Idle;
    PriorityLevelConfiguration "prioritylevelconfigurations" "" "flowcontrol.apiserver.k8s.io/v1" Cluster Json Status Idle;
    ValidatingAdmissionPolicy "validatingadmissionpolicies" "" "admissionregistration.k8s.io/v1" Cluster Json Status;
    ValidatingAdmissionPolicyBinding "validatingadmissionpolicybindings" "" "admissionregistration.k8s.io/v1" Cluster Json;
    Sidecar "sidecars" "" "minipod.dev/v1" Namespaced Json Status;
    ClusterSidecar "clustersidecars" "" "minipod.dev/v1" Cluster Json Status;
    VolumeAttributesClass "volumeattributesclasses" "vac" "storage.k8s.io/v1" Cluster Json;
    DeviceClass "deviceclasses" "" "resource.k8s.io/v1" Cluster Json Idle;
    ResourceClaim "resourceclaims" "" "resource.k8s.io/v1" Namespaced Json Status Idle;
    ResourceClaimTemplate "resourceclaimtemplates" "" "resource.k8s.io/v1" Namespaced Json Idle;
    ResourceSlice "resourceslices" "" "resource.k8s.io/v1" Cluster Json Idle;
    VolumeMove "volumemoves" "" "minipod.dev/v1" Namespaced Json Status;
    VolumeRestore "volumerestores" "" "minipod.dev/v1" Namespaced Json Status;
    BackupDestination "backupdestinations" "" "minipod.dev/v1" Cluster Json;
    BackupPlan "backupplans" "" "minipod.dev/v1" Namespaced Json Status;
    ClusterBackupPlan "clusterbackupplans" "" "minipod.dev/v1" Cluster Json Status;
    MutatingAdmissionPolicy "mutatingadmissionpolicies" "" "admissionregistration.k8s.io/v1" Cluster Json;
    MutatingAdmissionPolicyBinding "mutatingadmissionpolicybindings" "" "admissionregistration.k8s.io/v1" Cluster Json;
    ClusterImage "clusterimages" "" "minipod.dev/v1" Cluster Json Status;
    AlarmTarget "alarmtargets" "" "minipod.dev/v1" Cluster Json Status;
}

impl Kind {
    fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }

    /// The name, as in the field `kind`.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// The plural name, as in datastore keys and REST paths.
    pub fn plural(self) -> &'static str {
        self.row().plural
    }

    /// kubectl's short name; empty if it has none.
    pub fn short(self) -> &'static str {
        self.row().short
    }

    /// The value of the field `apiVersion`.
    pub fn api_version(self) -> &'static str {
        self.row().api_version
    }

    /// The API group: `apiVersion` without the version. Empty for Kubernetes' core group (`v1`).
    pub fn group(self) -> &'static str {
        self.api_version().split_once('/').map_or("", |(group, _)| group)
    }

    /// Whether objects of this kind belong to a namespace.
    pub fn namespaced(self) -> bool {
        self.row().scope == Scope::Namespaced
    }

    /// Whether objects of this kind are stored as JSON, in the form of a [`Document`](crate::v1::Document).
    pub fn is_document(self) -> bool {
        self.row().storage == Storage::Json
    }

    /// Whether this crate has no schema for the kind's fields. If so, it checks only an object's metadata.
    pub fn is_open(self) -> bool {
        self.is_document() && crate::schema::message(self.name()).is_none()
    }

    /// Whether the objects are documents with a `status` subresource. Only requests to that subresource change their
    /// status.
    pub fn has_status(self) -> bool {
        self.row().flags.contains(&KindFlag::Status)
    }

    /// Whether `kubectl scale` can set the number of replicas.
    pub fn has_scale(self) -> bool {
        self.row().flags.contains(&KindFlag::Scale)
    }

    /// Whether `kubectl get all` shows objects of this kind.
    pub fn is_in_all(self) -> bool {
        self.row().flags.contains(&KindFlag::All)
    }

    /// The warning for a kind whose objects minipod only stores; `None` for all others.
    pub fn idle_warning(self) -> Option<String> {
        let is_idle = self.row().flags.contains(&KindFlag::Idle);
        is_idle.then(|| format!("minipod stores {}, but does not act on them", self.plural()))
    }

    /// Whether an API group may have custom resources. The group's name must contain a dot, and must not be a built-in
    /// group: a group of a kind in the table, or one of `WITHOUT_ROWS`.
    pub fn is_custom_group(group: &str) -> bool {
        const WITHOUT_ROWS: [&str; 4] =
            ["authentication.k8s.io", "authorization.k8s.io", "events.k8s.io", "metrics.k8s.io"];
        group.contains('.') && !WITHOUT_ROWS.contains(&group) && Kind::ALL.iter().all(|kind| kind.group() != group)
    }

    /// The kind with exactly this name.
    pub fn from_name(name: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// The kind with this singular, plural or short name, ignoring case.
    pub fn parse(text: &str) -> Option<Kind> {
        let text = text.to_ascii_lowercase();
        Kind::ALL.into_iter().find(|kind| {
            kind.plural() == text
                || kind.name().to_ascii_lowercase() == text
                || (!text.is_empty() && kind.short() == text)
        })
    }

    /// Why minipod does not support a Kubernetes kind. Currently always `None`.
    pub fn missing(_text: &str) -> Option<&'static str> {
        None
    }

    /// Checks the name of an object of this kind.
    ///
    /// # Errors
    /// The name is invalid. The error describes the valid form.
    pub fn check_name(self, name: &str) -> Check {
        match self {
            Kind::Namespace | Kind::Service => names::dns_label(name),
            Kind::CertificateSigningRequest | Kind::IPAddress | Kind::APIService => names::path_segment(name),
            // An event's name starts with the name of its object, which may be of any kind.
            Kind::Event => names::path_segment(name),
            // Kubernetes' own roles have names such as `system:node`.
            Kind::Role | Kind::ClusterRole | Kind::RoleBinding | Kind::ClusterRoleBinding => names::path_segment(name),
            _ => names::dns_subdomain(name),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Object;

    #[test]
    fn kinds_are_found_by_every_alias() {
        for kind in Kind::ALL {
            for text in [kind.name(), kind.plural(), &kind.name().to_uppercase()] {
                assert_eq!(Kind::parse(text), Some(kind), "{text}");
            }
            assert_eq!(Kind::from_name(kind.name()), Some(kind));
            assert_eq!(Object::empty(kind).kind_of(), Some(kind));
            assert!(kind.is_document() || crate::schema::message(kind.name()).is_some(), "{kind} is not in core.proto");
        }

        assert_eq!(Kind::parse("po"), Some(Kind::Pod));
        assert_eq!(Kind::parse(""), None);
        assert_eq!(Kind::from_name("pod"), None);
    }

    #[test]
    fn names_of_roles_may_have_colons() {
        assert!(Kind::ClusterRole.check_name("system:Node").is_ok());
        assert!(Kind::ClusterRole.check_name("a/b").is_err());
        assert!(Kind::ServiceAccount.check_name("system:node").is_err());
        assert!(Kind::Namespace.check_name("a.b").is_err() && Kind::Pod.check_name("a.b").is_ok());
    }
}
