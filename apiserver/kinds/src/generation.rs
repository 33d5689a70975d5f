//! The kinds whose objects count the changes of their spec in `metadata.generation`.

use minipod_proto::{Kind, v1::Object};

use crate::has_same_content;

/// The generation after a write of the spec. Earlier releases gave a generation to objects of all kinds, and these
/// objects go on counting.
pub(crate) fn next(kind: Kind, old: &Object, new: &Object) -> i64 {
    let generation = old.meta().generation;
    if generation == 0 && !is_counted(kind) {
        return 0;
    }
    // A Deployment passes its annotations on to its newest ReplicaSet.
    let has_new_annotations = kind == Kind::Deployment && old.meta().annotations != new.meta().annotations;
    generation.saturating_add(i64::from(has_new_annotations || !has_same_content(old, new)))
}

/// Whether new objects of a kind get a generation. The kinds are those of Kubernetes.
pub(crate) fn is_counted(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Pod
            | Kind::PodTemplate
            | Kind::ReplicationController
            | Kind::DaemonSet
            | Kind::Deployment
            | Kind::ReplicaSet
            | Kind::StatefulSet
            | Kind::CronJob
            | Kind::Job
            | Kind::PodDisruptionBudget
            | Kind::PriorityClass
            | Kind::EndpointSlice
            | Kind::Ingress
            | Kind::IngressClass
            | Kind::NetworkPolicy
            | Kind::CSIDriver
            | Kind::DeviceClass
            | Kind::ResourceSlice
            | Kind::FlowSchema
            | Kind::PriorityLevelConfiguration
            | Kind::MutatingWebhookConfiguration
            | Kind::ValidatingWebhookConfiguration
            | Kind::ValidatingAdmissionPolicy
            | Kind::ValidatingAdmissionPolicyBinding
            | Kind::CustomResourceDefinition
            | Kind::Custom
            | Kind::Sidecar
            | Kind::ClusterSidecar
            | Kind::BackupPlan
            | Kind::ClusterBackupPlan
    )
}
