//! The kinds whose objects count the changes of their spec in `metadata.generation`.

use minipod_proto::Kind;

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
    )
}
