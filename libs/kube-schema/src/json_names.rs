//! The differences between the fields in the .proto files and those in JSON. The build script of minipod-api-types also
//! includes this module.

/// Fields that JSON flattens: the fields of their message appear directly in the parent object. The .proto files do not
/// mark them.
pub const INLINE: [&str; 10] = [
    "deviceConfiguration",
    "ephemeralContainerCommon",
    "handler",
    "ingressRuleValue",
    "localObjectReference",
    "persistentVolumeSource",
    "rule",
    "ruleWithOperations",
    "sidecarTemplate",
    "volumeSource",
];
/// Fields whose name in JSON differs from the name in the .proto files. Each pair has the .proto name first.
pub const RENAMED: [(&str, &str); 13] = [
    ("aPIGroup", "apiGroup"),
    ("uID", "uid"),
    ("Expression", "expression"),
    ("Name", "name"),
    ("Webhooks", "webhooks"),
    ("ref", "$ref"),
    ("xKubernetesEmbeddedResource", "x-kubernetes-embedded-resource"),
    ("xKubernetesIntOrString", "x-kubernetes-int-or-string"),
    ("xKubernetesListMapKeys", "x-kubernetes-list-map-keys"),
    ("xKubernetesListType", "x-kubernetes-list-type"),
    ("xKubernetesMapType", "x-kubernetes-map-type"),
    ("xKubernetesPreserveUnknownFields", "x-kubernetes-preserve-unknown-fields"),
    ("xKubernetesValidations", "x-kubernetes-validations"),
];
