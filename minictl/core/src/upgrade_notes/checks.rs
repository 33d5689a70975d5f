//! The table of checks. Each note names one, which decides whether the note concerns a cluster. No I/O.

use std::net::Ipv4Addr;

use minipod_api_types::{Deployment, DeploymentStrategyType, Service, ServiceType, image_updates, inactive};
use minipod_cluster_images::ClusterImage;
use minipod_compose::data_layout::{IMAGE_VOLUME_OF, NODE_CLAIM, TREE_CLAIM};
use minipod_proto::alerts::AlarmTarget;
use minipod_proto::volume_data::DataRecord;
use minipod_proto::conditions::DATASTORE_WENT_BACK;
use minipod_proto::container_exits::{self, RestartCondition};
use minipod_proto::data_kinds::{BackupDestination, PLAN_KINDS, VolumeMove, VolumeRestore};
use minipod_proto::encryption::NETWORK_UNAVAILABLE_TAINT;
use minipod_proto::runtime_settings::{DEVICES_ANNOTATION_PREFIX, ULIMITS_ANNOTATION_PREFIX};
use minipod_proto::v1::{EncryptionStage, Node, Object, Pod, object};
use minipod_proto::{Kind, Resource, network_names, publishing, guarded_rollouts, silences, sleep, templates};
use minipod_volume_binding::writers;

use crate::check::inactive_feature;

const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";

/// The kinds that earlier releases stored, wholly or in part, without acting on them.
const INACTIVE_KINDS: &[Kind] = &[
    Kind::CertificateSigningRequest,
    Kind::ClusterRole,
    Kind::Deployment,
    Kind::HorizontalPodAutoscaler,
    Kind::Namespace,
    Kind::PersistentVolume,
    Kind::ResourceQuota,
    Kind::Role,
    Kind::Secret,
    Kind::Service,
    Kind::ServiceCIDR,
    Kind::StatefulSet,
    Kind::StorageClass,
    Kind::ValidatingAdmissionPolicy,
    Kind::ValidatingAdmissionPolicyBinding,
];
const CLAIMS: &[Kind] = &[Kind::PersistentVolumeClaim];
const NODES: &[Kind] = &[Kind::Node];
const PODS: &[Kind] = &[Kind::Pod];

/// When a note concerns a cluster.
#[derive(Clone, Copy)]
pub enum Check {
    Always,
    /// The cluster has an object of these kinds that the function selects.
    Objects(&'static [Kind], fn(&Object) -> bool),
    /// Two members of the datastore have the same name.
    DuplicateMembers,
}

use Check::Objects;

pub const CHECKS: &[(&str, Check)] = &[
    ("always", Check::Always),
    ("duplicate-members", Check::DuplicateMembers),
    // Nodes.
    ("cut-off-nodes", Objects(NODES, |object| node(object).is_some_and(is_cut_off))),
    ("encrypted-nodes", Objects(NODES, |object| node(object).is_some_and(is_encrypted))),
    ("ipv6-egress", Objects(NODES, |object| node(object).is_some_and(has_ipv6_egress))),
    ("nodes-ahead-of-datastore", Objects(NODES, |object| node(object).is_some_and(is_ahead_of_datastore))),
    ("nodes-without-ipv4", Objects(NODES, |object| node(object).is_some_and(lacks_ipv4))),
    ("undated-taints", Objects(NODES, |object| node(object).is_some_and(has_undated_taint))),
    ("unencrypted-nodes", Objects(NODES, |object| node(object).is_some_and(|node| !is_encrypted(node)))),
    // Pods and workloads.
    ("cron-jobs", Objects(&[Kind::CronJob], any)),
    ("custom-schedulers", Objects(PODS, |object| pod(object).is_some_and(has_custom_scheduler))),
    ("disruption-budgets", Objects(&[Kind::PodDisruptionBudget], any)),
    ("exit-policies", Objects(PODS, |object| pod(object).is_some_and(may_stay_exited))),
    ("guarded-deployments", Objects(&[Kind::Deployment], |object| guarded_rollouts::is_guarded(object.meta()))),
    ("image-update-authors", Objects(&image_updates::KINDS, |object| is_annotated(object, image_updates::AUTHOR))),
    ("image-updates", Objects(&image_updates::KINDS, |object| is_annotated(object, image_updates::SCHEDULE))),
    ("log-collectors", Objects(PODS, |object| pod(object).is_some_and(mounts_kubelet_directory))),
    ("one-writer-deployments", Objects(&[Kind::Deployment], has_one_writer)),
    ("pods", Objects(PODS, any)),
    ("runtime-settings", Objects(PODS, has_runtime_settings)),
    ("stateful-sets", Objects(&[Kind::StatefulSet], any)),
    ("written-host-paths", Objects(&templates::KINDS, writes_host_path)),
    // Compose.
    ("compose-directory-claims", Objects(CLAIMS, is_directory_claim)),
    ("compose-host-paths", Objects(CLAIMS, |object| is_of_compose(object) && object.meta().name == NODE_CLAIM)),
    ("compose-image-volumes", Objects(CLAIMS, |object| is_annotated(object, IMAGE_VOLUME_OF))),
    ("compose-networks", Objects(&[Kind::Service, Kind::NetworkPolicy], has_docker_network)),
    ("compose-projects", Objects(&[Kind::Deployment, Kind::DaemonSet, Kind::Job], is_of_compose)),
    ("compose-uploads", Objects(CLAIMS, |object| is_of_compose(object) && object.meta().name.starts_with(TREE_CLAIM))),
    // Networking.
    ("address-pool", Objects(&[Kind::ConfigMap], |object| object.meta().name == minipod_routing::pool::CONFIG_MAP)),
    ("headless-services", Objects(&[Kind::Service], |object| Service::of(object).spec.is_headless())),
    ("ingresses", Objects(&[Kind::Ingress], any)),
    ("network-policies", Objects(&[Kind::NetworkPolicy], any)),
    ("published-services", Objects(&[Kind::Service], is_published)),
    ("restricted-publishing", Objects(&[Kind::Service, Kind::Node], restricts_publishing)),
    // Data.
    ("backup-plans", Objects(&PLAN_KINDS, any)),
    ("claims", Objects(CLAIMS, any)),
    ("cluster-images", Objects(&[Kind::ClusterImage], any)),
    ("damaged-standby-copies", Objects(CLAIMS, |object| data(object).is_standby_damaged())),
    ("expiring-images", Objects(&[Kind::ClusterImage], is_expiring_image)),
    ("host-path-claims", Objects(CLAIMS, |object| data(object).host_paths.is_some())),
    ("idle-standby-copies", Objects(CLAIMS, |object| data(object).standby_idle)),
    ("running-volume-operations", Objects(&[Kind::VolumeMove, Kind::VolumeRestore], is_running_operation)),
    ("standby-copies", Objects(CLAIMS, |object| data(object).standby.is_some())),
    ("unverified-destinations", Objects(&[Kind::BackupDestination], is_unverified_destination)),
    // The API, and alerts.
    ("custom-resources", Objects(&[Kind::CustomResourceDefinition], any)),
    (
        "enforced-certificate-requests",
        Objects(&[Kind::CertificateSigningRequest], |object| inactive::is_enforced(object.meta())),
    ),
    ("inactive-objects", Objects(INACTIVE_KINDS, is_inactive)),
    ("new-alert-formats", Objects(&[Kind::AlarmTarget], has_new_alert_format)),
    ("pod-security-namespaces", Objects(&[Kind::Namespace], enforces_pod_security)),
    ("silences", Objects(silences::HOLDER_KINDS, has_silence)),
    ("webhooks", Objects(&[Kind::MutatingWebhookConfiguration, Kind::ValidatingWebhookConfiguration], any)),
];

pub fn find(name: &str) -> Option<Check> {
    CHECKS.iter().find(|(known, _)| *known == name).map(|(_, check)| *check)
}

fn any(_: &Object) -> bool {
    true
}

fn node(object: &Object) -> Option<&Node> {
    match &object.kind {
        Some(object::Kind::Node(node)) => Some(node),
        _ => None,
    }
}

fn pod(object: &Object) -> Option<&Pod> {
    match &object.kind {
        Some(object::Kind::Pod(pod)) => Some(pod),
        _ => None,
    }
}

fn data(object: &Object) -> DataRecord {
    match &object.kind {
        Some(object::Kind::PersistentVolumeClaim(claim)) => claim.data(),
        _ => DataRecord::default(),
    }
}

fn is_annotated(object: &Object, key: &str) -> bool {
    object.meta().annotations.contains_key(key)
}

fn is_cut_off(node: &Node) -> bool {
    node.spec().taints.iter().any(|taint| taint.key == NETWORK_UNAVAILABLE_TAINT)
}

fn is_encrypted(node: &Node) -> bool {
    node.encryption_stage() != EncryptionStage::Off
}

fn has_ipv6_egress(node: &Node) -> bool {
    node.network().is_some_and(|network| network.has_ipv6_egress)
}

fn is_ahead_of_datastore(node: &Node) -> bool {
    node.condition("Ready").is_some_and(|ready| ready.reason == DATASTORE_WENT_BACK)
}

/// Up to 0.1.1, an IPv6-only node registers with 127.0.0.1.
fn lacks_ipv4(node: &Node) -> bool {
    let internal = node.status().addresses.iter().find(|address| address.r#type == "InternalIP");
    internal.is_some_and(|internal| internal.address.parse().unwrap_or(Ipv4Addr::LOCALHOST) == Ipv4Addr::LOCALHOST)
}

fn has_undated_taint(node: &Node) -> bool {
    node.spec().taints.iter().any(|taint| taint.effect == "NoExecute" && taint.time_added.is_none())
}

fn has_custom_scheduler(pod: &Pod) -> bool {
    !["", "default-scheduler"].contains(&pod.spec().scheduler_name.as_str())
}

fn may_stay_exited(pod: &Pod) -> bool {
    let policies = container_exits::policies(pod.meta()).unwrap_or_default();
    !pod.is_terminal() && policies.values().any(|policy| policy.restart != RestartCondition::Always)
}

fn mounts_kubelet_directory(pod: &Pod) -> bool {
    let mut host_paths = pod.spec().volumes.iter().filter_map(|volume| volume.host_path.as_ref());
    host_paths.any(|source| source.path.starts_with("/var/log") || source.path.starts_with("/var/lib/kubelet"))
}

/// Whether a rolling update of a Deployment may now stop the old pod first.
fn has_one_writer(object: &Object) -> bool {
    let spec = Deployment::of(object).spec;
    spec.replicas == 1
        && spec.strategy.r#type != DeploymentStrategyType::Recreate
        && !writers::allows_overlap(object.meta())
        && templates::pod_of(object).is_some_and(|pod| writers::written_by(&pod).next().is_some())
}

fn writes_host_path(workload: &Object) -> bool {
    let pod = templates::pod_of(workload).filter(|_| templates::is_current(workload)).unwrap_or_default();
    writers::written_by(&pod).any(|(_, storage)| matches!(storage, writers::Storage::HostPath(_)))
}

fn has_runtime_settings(object: &Object) -> bool {
    let mut keys = object.meta().annotations.keys();
    keys.any(|key| key.starts_with(DEVICES_ANNOTATION_PREFIX) || key.starts_with(ULIMITS_ANNOTATION_PREFIX))
}

fn is_of_compose(object: &Object) -> bool {
    object.meta().labels.contains_key(network_names::PROJECT_LABEL)
}

/// Whether minictl 0.1.2 would give this name to the copy of a mounted directory.
fn is_directory_claim(object: &Object) -> bool {
    let name = object.meta().name.trim_start_matches("outer-");
    is_of_compose(object) && (name == "dir" || name.starts_with("dir-"))
}

fn has_docker_network(object: &Object) -> bool {
    use network_names::{ALL_PORTS, JOINS_NETWORK, SHARES_NETWORK, SHORT_NAMES};

    [ALL_PORTS, SHORT_NAMES, SHARES_NETWORK, JOINS_NETWORK].iter().any(|key| is_annotated(object, key))
}

fn is_published(object: &Object) -> bool {
    let spec = Service::of(object).spec;
    spec.r#type == ServiceType::NodePort || spec.may_have_external_addresses()
}

fn restricts_publishing(object: &Object) -> bool {
    let meta = object.meta();
    if node(object).is_some() {
        return publishing::publishes_only_requested(&meta.labels);
    }

    let nodes = meta.annotations.get(publishing::NODES_ANNOTATION);
    nodes.is_some_and(|nodes| nodes != publishing::ALL_NODES) || is_annotated(object, publishing::ADDRESS_ANNOTATION)
}

fn is_expiring_image(object: &Object) -> bool {
    ClusterImage::read(object).is_some_and(|image| image.status.expiry.is_some())
}

fn is_running_operation(object: &Object) -> bool {
    let progress = if object.kind_of() == Some(Kind::VolumeMove) {
        VolumeMove::read(object).map(|operation| operation.status)
    } else {
        VolumeRestore::read(object).map(|operation| operation.status)
    };
    progress.is_none_or(|progress| !progress.phase.is_finished())
}

fn is_unverified_destination(object: &Object) -> bool {
    BackupDestination::read(object).is_none_or(|destination| destination.spec.verify.is_none())
}

fn is_inactive(object: &Object) -> bool {
    let has_inactive_sleep = is_annotated(object, sleep::AFTER) && !inactive::is_enforced(object.meta());
    has_inactive_sleep || object.kind_of().is_some_and(|kind| inactive_feature(kind, object).is_some())
}

fn has_new_alert_format(object: &Object) -> bool {
    AlarmTarget::read(object).is_none_or(|target| target.spec.format.level().is_some())
}

fn enforces_pod_security(object: &Object) -> bool {
    object.meta().labels.get(POD_SECURITY_LABEL).is_some_and(|level| level != "privileged")
}

fn has_silence(object: &Object) -> bool {
    object.meta().annotations.keys().any(|key| silences::parse_key(key).is_some())
}
