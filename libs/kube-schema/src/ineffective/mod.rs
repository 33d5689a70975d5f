//! Warns about fields that minipod stores but does not act on.
//!
//! `testdata/fields.txt` classifies all other spec fields of the supported kinds, for example by the file that reads
//! them.

#[cfg(test)]
mod tests;

use minipod_proto::{
    Kind, claims, templates,
    v1::{Container, Pod, PodSpec, ResourceRequirements},
};
use serde_json::Value as Json;

use crate::{elements, text};

/// The warnings for a client that writes an object. A field gets a warning only if its value requests something that
/// minipod does not do.
#[must_use]
pub fn warnings(kind: Kind, object: &Json) -> Vec<String> {
    let mut warnings = Vec::new();
    for row in WARNING_RULES {
        let asked = row.paths_in(kind).filter(|path| row.should_warn(path, object, object));
        warnings.extend(asked.map(|path| format!("{path} has no effect: {}; {}", row.reason, row.advice)));
    }
    warnings
}

/// Whether [`warnings`] can find anything in an object. `pod` is the object if it is a pod.
#[must_use]
pub fn may_have_warnings(kind: Kind, pod: Option<&Pod>) -> bool {
    match pod {
        Some(pod) => may_need_warning(pod.spec()),
        None => WARNING_RULES.iter().any(|row| row.paths_in(kind).next().is_some()),
    }
}

/// Whether a pod may have a field without effect. This spares most pods the conversion to JSON.
fn may_need_warning(spec: &PodSpec) -> bool {
    let has_huge_pages = |stated: &ResourceRequirements| stated.limits.keys().any(|name| name.starts_with("hugepages"));
    let container_may_need_warning = |container: &Container| {
        container.security_context.as_ref().is_some_and(|context| context.se_linux_options.is_some())
            || container.lifecycle.as_ref().is_some_and(|lifecycle| !lifecycle.stop_signal.is_empty())
            || container.resources.as_ref().is_some_and(has_huge_pages)
    };

    let of_pod = spec.security_context.as_ref();
    of_pod.is_some_and(|context| context.se_linux_options.is_some() || !context.se_linux_change_policy.is_empty())
        || spec.resources.as_deref().is_some_and(has_huge_pages)
        || spec.all_containers().any(container_may_need_warning)
        || !spec.ephemeral_containers.is_empty()
}

/// Fields that have no effect for the same reason.
struct WarningRule {
    kind: Kind,
    /// Field paths. A path descends into every list element. A trailing `*` matches any key suffix.
    paths: &'static [&'static str],
    /// Whether the value requests unsupported behavior. The second parameter is the field's parent object.
    warn_if: fn(&Json, &Json) -> bool,
    reason: &'static str,
    advice: &'static str,
}

impl WarningRule {
    /// The paths of this rule's fields in an object of `kind`, which may have them in a template.
    fn paths_in(&self, kind: Kind) -> impl Iterator<Item = String> {
        self.paths.iter().filter_map(move |&path| match (self.kind, kind) {
            (Kind::Pod, Kind::PodTemplate) => Some(format!("template.{path}")),
            (Kind::Pod, Kind::CronJob) => Some(format!("spec.jobTemplate.spec.template.{path}")),
            (Kind::Pod, _) if templates::KINDS.contains(&kind) => Some(format!("spec.template.{path}")),
            (Kind::Pod, Kind::Sidecar | Kind::ClusterSidecar) => {
                path.strip_prefix("spec.containers.").map(|rest| format!("spec.container.{rest}"))
            }
            (Kind::PersistentVolumeClaim, Kind::StatefulSet) => Some(format!("spec.volumeClaimTemplates.{path}")),
            (Kind::Sidecar, Kind::ClusterSidecar) => Some(path.to_owned()),
            _ => (self.kind == kind).then(|| path.to_owned()),
        })
    }

    fn should_warn(&self, path: &str, value: &Json, parent: &Json) -> bool {
        match value {
            Json::Null => false,
            Json::Array(_) => elements(value).iter().any(|element| self.should_warn(path, element, parent)),
            _ if path.is_empty() => (self.warn_if)(value, parent),
            _ => {
                let (name, rest) = path.split_once('.').unwrap_or((path, ""));
                let is_named = |key: &str| name.strip_suffix('*').map_or(key == name, |start| key.starts_with(start));
                let mut fields = value.as_object().into_iter().flatten();
                fields.any(|(key, field)| is_named(key) && self.should_warn(rest, field, value))
            }
        }
    }
}

/// Kubernetes gives custom resource API groups this priority. Only a higher one requests an earlier position in
/// discovery.
const CUSTOM_GROUP_PRIORITY: i64 = 1_000;
/// With this annotation, Kubernetes lets the pods of a service account use only the Secrets that the account lists.
const MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";

const WARNING_RULES: &[WarningRule] = &[
    WarningRule {
        kind: Kind::Pod,
        paths: &[
            "spec.securityContext.seLinuxOptions",
            "spec.securityContext.seLinuxChangePolicy",
            "spec.containers.securityContext.seLinuxOptions",
            "spec.initContainers.securityContext.seLinuxOptions",
            "spec.ephemeralContainers.securityContext.seLinuxOptions",
        ],
        warn_if: |value, parent| value.is_string() || has_entries(value, parent),
        reason: "nodes set no SELinux labels",
        advice: "confine the containers with seccompProfile or appArmorProfile",
    },
    WarningRule {
        kind: Kind::Pod,
        paths: &[
            "spec.resources.limits.hugepages-*",
            "spec.containers.resources.limits.hugepages-*",
            "spec.initContainers.resources.limits.hugepages-*",
        ],
        warn_if: |_, _| true,
        reason: "nodes do not limit huge pages",
        advice: "limit them in the program, and give the agent's --allocatable enough of them",
    },
    WarningRule {
        kind: Kind::Pod,
        paths: &["spec.containers.lifecycle.stopSignal", "spec.initContainers.lifecycle.stopSignal"],
        warn_if: |signal, _| signal == "SIGIOT" || signal == "SIGPOLL",
        reason: "nodes do not know the names SIGIOT and SIGPOLL",
        advice: "write SIGABRT or SIGIO, which are the same signals",
    },
    WarningRule {
        kind: Kind::Sidecar,
        paths: &["spec.container.resources.limits.ephemeral-storage", "spec.volumes.emptyDir.sizeLimit"],
        warn_if: |_, parent| parent["medium"] != "Memory",
        reason: "nodes do not limit a sidecar's use of the disk, because an eviction would end the app",
        advice: "use an emptyDir with the medium Memory",
    },
    WarningRule {
        kind: Kind::Service,
        paths: &["spec.externalIPs"],
        warn_if: is_ipv6,
        reason: "nodes ignore an IPv6 address",
        advice: "list IPv4 addresses",
    },
    WarningRule {
        kind: Kind::Endpoints,
        paths: &["subsets.addresses.ip", "subsets.notReadyAddresses.ip"],
        warn_if: is_ipv6,
        reason: "nodes ignore an IPv6 address",
        advice: "list IPv4 addresses",
    },
    WarningRule {
        kind: Kind::EndpointSlice,
        paths: &["addressType"],
        warn_if: |family, _| family != "IPv4",
        reason: "nodes ignore a slice of the type IPv6 or FQDN",
        advice: "list IPv4 addresses, or use a Service of the type ExternalName",
    },
    WarningRule {
        kind: Kind::EndpointSlice,
        paths: &["endpoints.deprecatedTopology"],
        warn_if: has_entries,
        reason: "Kubernetes ignores it too",
        advice: "use nodeName and zone",
    },
    WarningRule {
        kind: Kind::StatefulSet,
        paths: &["spec.updateStrategy.rollingUpdate.maxUnavailable"],
        warn_if: |count, _| count != 1,
        reason: "an update replaces one pod at a time",
        advice: "to replace more, use the strategy OnDelete and delete them",
    },
    WarningRule {
        kind: Kind::StatefulSet,
        paths: &["spec.volumeClaimTemplates.metadata.finalizers", "spec.volumeClaimTemplates.metadata.ownerReferences"],
        warn_if: |_, _| true,
        reason: "a PVC gets only the labels and annotations of its template",
        advice: "add the field to the PVCs",
    },
    WarningRule {
        kind: Kind::PersistentVolumeClaim,
        paths: &["spec.resources.limits"],
        warn_if: has_entries,
        reason: "only the request chooses a volume's size",
        advice: "remove the field",
    },
    WarningRule {
        kind: Kind::PersistentVolume,
        paths: &[
            "spec.awsElasticBlockStore",
            "spec.azureDisk",
            "spec.azureFile",
            "spec.cephfs",
            "spec.cinder",
            "spec.fc",
            "spec.flexVolume",
            "spec.flocker",
            "spec.gcePersistentDisk",
            "spec.glusterfs",
            "spec.iscsi",
            "spec.photonPersistentDisk",
            "spec.portworxVolume",
            "spec.quobyte",
            "spec.rbd",
            "spec.scaleIO",
            "spec.storageos",
            "spec.vsphereVolume",
        ],
        warn_if: |_, _| true,
        reason: "nodes cannot mount this type, so the volume's pods wait",
        advice: "use csi, nfs, local or hostPath",
    },
    WarningRule {
        kind: Kind::PersistentVolume,
        paths: &["spec.mountOptions"],
        warn_if: |_, spec| spec["hostPath"].is_object(),
        reason: "nodes mount a hostPath without options",
        advice: "use the type local",
    },
    WarningRule {
        kind: Kind::PersistentVolume,
        paths: &["spec.persistentVolumeReclaimPolicy"],
        warn_if: |policy, _| policy == "Recycle",
        reason: "minipod recycles no volume, so it becomes Failed when its PVC is deleted",
        advice: "use Retain, and remove the data yourself",
    },
    WarningRule {
        kind: Kind::StorageClass,
        paths: &["mountOptions"],
        warn_if: makes_directories,
        reason: "the built-in provisioner makes plain directories",
        advice: "set the options on the node's file system",
    },
    WarningRule {
        kind: Kind::StorageClass,
        paths: &["allowedTopologies"],
        warn_if: makes_directories,
        reason: "the built-in provisioner uses the node of the first pod",
        advice: "give the pods a nodeSelector",
    },
    WarningRule {
        kind: Kind::CSIDriver,
        paths: &["spec.nodeAllocatableUpdatePeriodSeconds"],
        warn_if: |_, _| true,
        reason: "a node asks for the driver's limit of volumes only when the driver registers",
        advice: "restart the driver's pod after the limit changes",
    },
    WarningRule {
        kind: Kind::CSIDriver,
        paths: &["spec.preventPodSchedulingIfMissing"],
        warn_if: |value, _| value == true,
        reason: "the field is alpha, and Kubernetes ignores it too by default",
        advice: "give the pods a nodeSelector for the driver's nodes",
    },
    WarningRule {
        kind: Kind::ServiceAccount,
        paths: &["secrets"],
        warn_if: |_, account| text(&account["metadata"]["annotations"][MOUNTABLE_SECRETS]).eq_ignore_ascii_case("true"),
        reason: "pods may use other Secrets, even with the annotation kubernetes.io/enforce-mountable-secrets",
        advice: "keep the other Secrets in another namespace",
    },
    WarningRule {
        kind: Kind::APIService,
        paths: &["spec.groupPriorityMinimum"],
        warn_if: |priority, _| priority.as_i64().is_some_and(|priority| priority > CUSTOM_GROUP_PRIORITY),
        reason: "discovery lists the built-in groups first, and then the others by name",
        advice: "name the group in commands if two groups have the same resource",
    },
    WarningRule {
        kind: Kind::APIService,
        paths: &["spec.service"],
        warn_if: |_, spec| !Kind::is_custom_group(text(&spec["group"])),
        reason: "no APIService serves a built-in group, such as metrics.k8s.io, or a group without a dot",
        advice: "use another group, or remove the APIService",
    },
    WarningRule {
        kind: Kind::Lease,
        paths: &["spec.strategy"],
        warn_if: |strategy, _| strategy == "OldestEmulationVersion",
        reason: "the API server elects no leaders",
        advice: "let the candidates take the Lease themselves",
    },
];

fn has_entries(map: &Json, _: &Json) -> bool {
    map.as_object().is_some_and(|entries| !entries.is_empty())
}

fn is_ipv6(address: &Json, _: &Json) -> bool {
    text(address).contains(':')
}

fn makes_directories(_: &Json, class: &Json) -> bool {
    class["provisioner"] == claims::PROVISIONER
}
