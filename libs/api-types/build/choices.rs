//! Configuration of the type generator: which types are generated, and where they deviate from the .proto files.
//!
//! A message is identified by the last three parts of its name, as in minipod-kube-schema's table of field metadata
//! (`facts.txt`), or by its Rust type name. A field is written as `RustType.field`.

/// The kinds that get a type. So do all messages that they contain.
pub const KINDS: &str = "admissionregistration.v1.MutatingAdmissionPolicy \
    admissionregistration.v1.MutatingAdmissionPolicyBinding admissionregistration.v1.MutatingWebhookConfiguration \
    admissionregistration.v1.ValidatingAdmissionPolicy admissionregistration.v1.ValidatingAdmissionPolicyBinding \
    admissionregistration.v1.ValidatingWebhookConfiguration apiextensions.v1.CustomResourceDefinition \
    apiregistration.v1.APIService apps.v1.ControllerRevision apps.v1.DaemonSet apps.v1.Deployment apps.v1.ReplicaSet \
    apps.v1.StatefulSet autoscaling.v2.HorizontalPodAutoscaler batch.v1.CronJob batch.v1.Job \
    certificates.v1.CertificateSigningRequest core.v1.Endpoints core.v1.LimitRange core.v1.PersistentVolume \
    core.v1.ReplicationController core.v1.ResourceQuota core.v1.Service core.v1.ServiceAccount \
    discovery.v1.EndpointSlice networking.v1.Ingress networking.v1.IngressClass networking.v1.NetworkPolicy \
    networking.v1.ServiceCIDR node.v1.RuntimeClass resource.v1.DeviceClass resource.v1.ResourceClaim \
    resource.v1.ResourceClaimTemplate resource.v1.ResourceSlice storage.v1.CSIDriver storage.v1.CSINode \
    storage.v1.CSIStorageCapacity storage.v1.StorageClass storage.v1.VolumeAttachment storage.v1.VolumeAttributesClass";

/// Rust names for messages whose own name is ambiguous, or unclear without the API group.
pub const TYPE_NAMES: [(&str, &str); 10] = [
    ("admissionregistration.v1.MutatingWebhook", "AdmissionWebhook"),
    ("admissionregistration.v1.NamedRuleWithOperations", "AdmissionRule"),
    ("admissionregistration.v1.Validation", "PolicyValidation"),
    ("admissionregistration.v1.Variable", "PolicyVariable"),
    ("core.v1.EndpointPort", "EndpointSubsetPort"),
    ("meta.v1.Condition", "StatusCondition"),
    ("node.v1.Overhead", "RuntimeOverhead"),
    ("node.v1.Scheduling", "RuntimeScheduling"),
    ("resource.v1.Device", "SliceDevice"),
    ("storage.v1.TokenRequest", "CSITokenRequest"),
];

/// The first message of each pair reuses the type of the second, which covers all the fields that minipod reads.
pub const SAME_TYPE: [(&str, &str); 4] = [
    ("admissionregistration.v1.RuleWithOperations", "admissionregistration.v1.NamedRuleWithOperations"),
    ("admissionregistration.v1.ValidatingWebhook", "admissionregistration.v1.MutatingWebhook"),
    ("apiregistration.v1.ServiceReference", "admissionregistration.v1.ServiceReference"),
    ("resource.v1.DeviceSubRequest", "resource.v1.ExactDeviceRequest"),
];

/// Messages that have a type in `minipod_proto::v1` already. They have no `other_fields`: an unknown field is an error.
pub const OF_PROTO: [(&str, &str); 7] = [
    ("core.v1.HostPathVolumeSource", "HostPathVolumeSource"),
    ("core.v1.LocalObjectReference", "LocalObjectReference"),
    ("core.v1.NFSVolumeSource", "NfsVolumeSource"),
    ("core.v1.NodeSelector", "NodeSelector"),
    ("core.v1.ObjectReference", "ObjectReference"),
    ("core.v1.Toleration", "Toleration"),
    ("meta.v1.LabelSelector", "LabelSelector"),
];

/// Messages that stay JSON, exactly as they are stored. A pod template's hash depends on each of its fields.
pub const AS_JSON: [&str; 4] = [
    "batch.v1.JobTemplateSpec",
    "core.v1.PersistentVolumeClaim",
    "core.v1.PodTemplateSpec",
    "pkg.runtime.RawExtension",
];

/// Messages in which only these fields get a type. The others stay in `other_fields`.
pub const ONLY_FIELDS: [(&str, &str); 12] = [
    ("APIService", "spec"),
    ("CertificateSigningRequestSpec", "expirationSeconds request signerName usages"),
    ("CustomResourceDefinition", "spec"),
    ("CustomResourceDefinitionSpec", "group names scope"),
    ("Device", "name"),
    ("DeviceClaim", "requests"),
    ("DeviceClassSpec", "selectors"),
    ("ExactDeviceRequest", "allocationMode count deviceClassName selectors"),
    ("PersistentVolumeSource", "csi hostPath local nfs"),
    ("ResourceClaim", "spec"),
    ("ResourceSliceSpec", "allNodes devices driver nodeName nodeSelector perDeviceNodeSelection pool"),
    ("ValidatingAdmissionPolicy", "spec"),
];

/// An object without one of these fields cannot be read. The API server always fills them in, and a guess could delete
/// pods.
pub const REQUIRED: &str = "Deployment.spec DeploymentSpec.replicas HorizontalPodAutoscaler.spec \
    HorizontalPodAutoscalerSpec.maxReplicas ReplicaSet.spec ReplicaSetSpec.replicas ReplicationController.spec \
    ReplicationControllerSpec.replicas StatefulSet.spec StatefulSetSpec.replicas";

/// For each enum: its name, the fields that use it, and its values if `facts.txt` lacks them. Other enum-like fields
/// are plain strings.
pub const ENUMS: [(&str, &str, &str); 39] = [
    ("AddressType", "EndpointSlice.addressType", ""),
    (
        "ClaimRetention",
        "StatefulSetPersistentVolumeClaimRetentionPolicy.whenDeleted \
        StatefulSetPersistentVolumeClaimRetentionPolicy.whenScaled",
        "Delete,Retain",
    ),
    ("CompletionMode", "JobSpec.completionMode", ""),
    ("ConcurrencyPolicy", "CronJobSpec.concurrencyPolicy", ""),
    ("DeploymentStrategyType", "DeploymentStrategy.type", ""),
    ("ExitCodesOperator", "PodFailurePolicyOnExitCodesRequirement.operator", ""),
    (
        "FailurePolicy",
        "AdmissionWebhook.failurePolicy MutatingAdmissionPolicySpec.failurePolicy \
        ValidatingAdmissionPolicySpec.failurePolicy",
        "",
    ),
    ("FsGroupPolicy", "CSIDriverSpec.fsGroupPolicy", "File,None,ReadWriteOnceWithFSType"),
    ("IpMode", "LoadBalancerIngress.ipMode", "Proxy,VIP"),
    ("LimitType", "LimitRangeItem.type", "Container,PersistentVolumeClaim,Pod"),
    ("MatchPolicy", "AdmissionWebhook.matchPolicy MatchResources.matchPolicy", ""),
    ("MetricSourceType", "MetricSpec.type MetricStatus.type", "ContainerResource,External,Object,Pods,Resource"),
    ("MetricTargetType", "MetricTarget.type", "AverageValue,Utilization,Value"),
    ("NetworkPolicyType", "NetworkPolicySpec.policyTypes", ""),
    ("ParameterNotFoundAction", "ParamRef.parameterNotFoundAction", "Allow,Deny"),
    ("PatchType", "Mutation.patchType", ""),
    ("PathType", "HTTPIngressPath.pathType", ""),
    ("PersistentVolumePhase", "PersistentVolumeStatus.phase", ""),
    ("PodFailureAction", "PodFailurePolicyRule.action", ""),
    ("PodManagementPolicy", "StatefulSetSpec.podManagementPolicy", ""),
    ("PodReplacementPolicy", "JobSpec.podReplacementPolicy", ""),
    ("PolicyReinvocation", "MutatingAdmissionPolicySpec.reinvocationPolicy", ""),
    ("Protocol", "ServicePort.protocol EndpointPort.protocol EndpointSubsetPort.protocol", ""),
    ("QuotaScope", "ResourceQuotaSpec.scopes ScopedResourceSelectorRequirement.scopeName", ""),
    ("ReclaimPolicy", "PersistentVolumeSpec.persistentVolumeReclaimPolicy", ""),
    ("ReinvocationPolicy", "AdmissionWebhook.reinvocationPolicy", ""),
    ("ResourceScope", "CustomResourceDefinitionSpec.scope", "Cluster,Namespaced"),
    ("ScalingPolicySelect", "HPAScalingRules.selectPolicy", "Disabled,Max,Min"),
    ("ScalingPolicyType", "HPAScalingPolicy.type", "Percent,Pods"),
    ("ScopeOperator", "ScopedResourceSelectorRequirement.operator", ""),
    ("ServiceType", "ServiceSpec.type", ""),
    ("SessionAffinity", "ServiceSpec.sessionAffinity", ""),
    ("StorageClassReclaimPolicy", "StorageClass.reclaimPolicy", ""),
    ("TrafficDistribution", "ServiceSpec.trafficDistribution", "PreferClose,PreferSameNode,PreferSameZone"),
    ("TrafficPolicy", "ServiceSpec.externalTrafficPolicy ServiceSpec.internalTrafficPolicy", ""),
    ("UpdateStrategyType", "DaemonSetUpdateStrategy.type StatefulSetUpdateStrategy.type", ""),
    ("ValidationAction", "ValidatingAdmissionPolicyBindingSpec.validationActions", ""),
    ("ValidationReason", "PolicyValidation.reason", "Forbidden,Invalid,RequestEntityTooLarge,Unauthorized"),
    ("VolumeBindingMode", "StorageClass.volumeBindingMode", ""),
];
