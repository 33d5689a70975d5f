//! The per-kind rules for writing objects: defaults, server-owned fields, and validation. The rules read no other
//! object and do no I/O. The write chain (the admission pipeline in minipod-apiserver-write) calls them on an
//! [`ObjectDraft`].
//!
//! As in Kubernetes' API server, the rules of a kind are called its [`Strategy`]. Each is in a file named after the
//! kind, and `strategy_of` lists them all. For a kind without code of its own, its [`KindProperties`] are the strategy.
//! Kinds with the same rules share a file, such as Sidecar and ClusterSidecar.
//!
//! | directory | content |
//! |---|---|
//! | `shared` | the rules for all kinds |
//! | `storage` | PersistentVolumes, storage.k8s.io and resource.k8s.io |
//! | `volume_data` | the kinds that move, back up and restore volume data |
#![forbid(unsafe_code)]

mod alarm_target;
mod api_service;
mod certificate_signing_request;
mod cluster_image;
mod component_status;
mod controller_revision;
mod cron_job;
mod custom_resource;
mod custom_resource_definition;
mod daemon_set;
mod deployment;
mod draft;
mod endpoint_slice;
mod endpoints;
mod event;
mod flow_schema;
#[cfg(test)]
mod hand_written_tests;
mod ingress;
mod ingress_class;
mod ip_address;
mod job;
mod lease;
mod limit_range;
mod mutating_admission_policy;
mod namespace;
mod network_policy;
mod node;
mod persistent_volume_claim;
pub mod pod;
mod pod_disruption_budget;
mod pod_template;
mod priority_class;
mod priority_level_configuration;
mod properties;
mod rbac;
mod replica_set;
mod replication_controller;
mod resource_quota;
mod runtime_class;
mod service;
mod service_account;
mod service_cidr;
mod shared;
mod sidecar;
mod stateful_set;
mod storage;
mod strategy;
#[cfg(test)]
mod test_support;
#[cfg(test)]
mod tests;
mod validating_admission_policy;
mod volume_data;
mod webhook_configuration;
#[cfg(test)]
mod workload_tests;

use minipod_kube_schema::RuleError;
use minipod_proto::{Kind, defaults, problem::Problem, v1::Object};

pub use self::{
    deployment::misspelled_rollout_annotations,
    draft::ObjectDraft,
    priority_class::BUILT_IN_CLASSES,
    properties::{Generation, KindProperties},
    shared::{
        create::prepare_create,
        document::{check_content, set_status},
        image_updates::misspelled_update_annotations,
        managed_fields,
        sleep::misspelled_sleep_annotations,
        subresource::{MetadataField, Subresource},
        update::{prepare_update, with_stored_metadata},
        validation::{validate, validate_own},
    },
    strategy::{ObjectVariant, Strategy, SubresourceWrite, WriteContext},
};
use self::{shared::document, strategy::AnyStrategy};

/// The strategy of a kind. The match lists every kind, so a new kind does not compile without its line.
fn strategy_of(kind: Kind) -> &'static dyn AnyStrategy {
    match kind {
        Kind::Pod => &pod::PodStrategy,
        Kind::Node => &node::NodeStrategy,
        Kind::Namespace => &namespace::NamespaceStrategy,
        Kind::Event => &event::PROPERTIES,
        Kind::ConfigMap | Kind::Secret | Kind::HorizontalPodAutoscaler => &KindProperties::DEFAULT,
        Kind::PriorityClass => &priority_class::PriorityClassStrategy,
        Kind::PodDisruptionBudget => &pod_disruption_budget::BudgetStrategy,
        Kind::PersistentVolumeClaim => &persistent_volume_claim::ClaimStrategy,
        Kind::ServiceAccount => &service_account::PROPERTIES,
        Kind::Role => &rbac::ROLE,
        Kind::ClusterRole => &rbac::CLUSTER_ROLE,
        Kind::RoleBinding => &rbac::ROLE_BINDING,
        Kind::ClusterRoleBinding => &rbac::CLUSTER_ROLE_BINDING,
        Kind::Lease => &lease::PROPERTIES,
        Kind::CustomResourceDefinition => &custom_resource_definition::DefinitionStrategy,
        Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration => {
            &webhook_configuration::WebhookConfigurationStrategy
        }
        Kind::Service => &service::ServiceStrategy,
        Kind::DaemonSet => &daemon_set::PROPERTIES,
        Kind::Deployment => &deployment::DeploymentStrategy,
        Kind::ReplicaSet => &replica_set::PROPERTIES,
        Kind::StatefulSet => &stateful_set::StatefulSetStrategy,
        Kind::ControllerRevision => &controller_revision::PROPERTIES,
        Kind::ReplicationController => &replication_controller::PROPERTIES,
        Kind::CronJob => &cron_job::CronJobStrategy,
        Kind::Job => &job::JobStrategy,
        Kind::PodTemplate => &pod_template::PROPERTIES,
        Kind::ComponentStatus => &component_status::PROPERTIES,
        Kind::Endpoints => &endpoints::PROPERTIES,
        Kind::EndpointSlice => &endpoint_slice::PROPERTIES,
        Kind::Ingress => &ingress::PROPERTIES,
        Kind::IngressClass => &ingress_class::PROPERTIES,
        Kind::IPAddress => &ip_address::PROPERTIES,
        Kind::NetworkPolicy => &network_policy::PROPERTIES,
        Kind::ServiceCIDR => &service_cidr::PROPERTIES,
        Kind::LimitRange => &limit_range::PROPERTIES,
        Kind::ResourceQuota => &resource_quota::PROPERTIES,
        Kind::PersistentVolume => &storage::persistent_volume::VolumeStrategy,
        Kind::CSIDriver => &storage::csi_driver::STRATEGY,
        Kind::CSINode => &storage::csi_node::STRATEGY,
        Kind::CSIStorageCapacity => &storage::csi_storage_capacity::STRATEGY,
        Kind::StorageClass => &storage::storage_class::StorageClassStrategy,
        Kind::VolumeAttachment => &storage::volume_attachment::STRATEGY,
        Kind::RuntimeClass => &runtime_class::PROPERTIES,
        Kind::APIService => &api_service::PROPERTIES,
        Kind::CertificateSigningRequest => &certificate_signing_request::CertificateRequestStrategy,
        Kind::FlowSchema => &flow_schema::PROPERTIES,
        Kind::PriorityLevelConfiguration => &priority_level_configuration::PROPERTIES,
        Kind::ValidatingAdmissionPolicy | Kind::ValidatingAdmissionPolicyBinding => {
            &validating_admission_policy::ValidatingAdmissionPolicyStrategy
        }
        Kind::MutatingAdmissionPolicy | Kind::MutatingAdmissionPolicyBinding => {
            &mutating_admission_policy::MutatingAdmissionPolicyStrategy
        }
        Kind::Sidecar | Kind::ClusterSidecar => &sidecar::SidecarStrategy,
        Kind::VolumeAttributesClass => &storage::volume_attributes_class::STRATEGY,
        Kind::DeviceClass => &storage::device_class::STRATEGY,
        Kind::ResourceClaim => &storage::resource_claim::STRATEGY,
        Kind::ResourceClaimTemplate => &storage::resource_claim_template::STRATEGY,
        Kind::ResourceSlice => &storage::resource_slice::STRATEGY,
        Kind::VolumeMove => &volume_data::volume_move::VolumeMoveStrategy,
        Kind::VolumeRestore => &volume_data::volume_restore::VolumeRestoreStrategy,
        Kind::BackupDestination => &volume_data::backup_destination::BackupDestinationStrategy,
        Kind::BackupPlan | Kind::ClusterBackupPlan => &volume_data::backup_plan::BackupPlanStrategy,
        Kind::ClusterImage => &cluster_image::ClusterImageStrategy,
        Kind::AlarmTarget => &alarm_target::AlarmTargetStrategy,
        Kind::Custom => &custom_resource::CustomResourceStrategy,
    }
}

/// The properties of a kind, from its strategy.
pub fn properties_of(kind: Kind) -> &'static KindProperties {
    strategy_of(kind).properties()
}

/// The kind of an object.
///
/// # Errors
/// When the object is empty, or this build does not know its kind.
pub fn kind_of(object: &Object) -> Result<Kind, RuleError> {
    object.kind_of().ok_or_else(|| Problem::new("object", "missing, or of a kind that is not known here").into())
}

/// Sets the defaults of an object, and normalizes its values. A second call changes nothing. Values of the wrong type
/// stay as they are, and [`validate()`] rejects them.
pub fn set_defaults(new: &mut ObjectDraft, context: &WriteContext) {
    let Some(kind) = new.kind_of() else { return };
    defaults::apply(new.maybe_without_text_mut());
    document::set_defaults(kind, new);
    strategy_of(kind).set_defaults(new, context);
}

/// Whether something else must be removed before a deleted object can be, such as the containers of a pod. The
/// component that removes these things then also removes the object.
pub fn needs_cleanup(object: &Object) -> bool {
    object.kind_of().is_some_and(|kind| strategy_of(kind).needs_cleanup(object))
}

/// Prepares an object that is about to be marked for deletion.
///
/// # Errors
/// When the object must not be deleted.
pub fn prepare_delete(object: &mut Object) -> Result<(), RuleError> {
    let strategy = strategy_of(kind_of(object)?);
    ObjectDraft::edit(object, |stored| strategy.prepare_delete(stored))
}
