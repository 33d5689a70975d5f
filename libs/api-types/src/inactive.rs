//! Detects inactive legacy objects: those that an earlier minipod version stored, wholly or in part, without acting on
//! them.
//!
//! An upgrade must not suddenly deny requests, issue credentials, block deletions or terminate pods. Such an object
//! therefore takes effect only once it has a *marker*, an annotation that the API server adds when a client writes the
//! object. The marker is [`ENFORCED`], except for ResourceQuotas and for [Service traffic
//! rules](crate::service_traffic).

use minipod_proto::{
    Kind, Resource,
    v1::{Namespace, Object, ObjectMeta, object},
};

use crate::{
    CertificateSigningRequest, HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec, MetricSourceType, ParsedContent,
    PersistentVolume, QuotaScope, ReclaimPolicy, ResourceQuota, ResourceQuotaSpec, StorageClass, service_traffic,
};

/// The marker annotation that activates an object.
pub const ENFORCED: &str = "minipod.dev/enforced";
/// The marker that activates a quota with the scope `CrossNamespacePodAffinity`.
pub const QUOTA_SCOPE_MARKER: &str = "minipod.dev/enforced-scope";
/// The marker that activates a quota's object counts for custom resources.
pub const CUSTOM_COUNTS_MARKER: &str = "minipod.dev/counts-custom-resources";
/// The name of the ServiceCIDR that shows the cluster's `--service-cidr`. It needs no marker.
pub const DEFAULT_SERVICE_CIDR: &str = "kubernetes";
/// The Secret type that holds a service account token.
pub const TOKEN_SECRET: &str = "kubernetes.io/service-account-token";
/// This finalizer represents the objects in a namespace. A deletion waits for them with or without it.
pub const NAMESPACE_CONTENTS: &str = "kubernetes";

/// Activates an object by adding the marker.
pub fn enforce(meta: &mut ObjectMeta) {
    meta.annotations.insert(ENFORCED.to_owned(), "true".to_owned());
}

/// Whether an object has the annotation [`ENFORCED`].
#[must_use]
pub fn is_enforced(meta: &ObjectMeta) -> bool {
    meta.annotations.contains_key(ENFORCED)
}

/// Describes, for users, what an inactive object does not do until a client writes it again.
#[derive(Debug)]
pub struct InactiveFeature {
    /// The rest of a sentence that begins with the object, such as `gets no token`.
    pub lack: String,
    /// What the user should know before writing the object, without a final period. May be empty.
    pub advice: &'static str,
    /// The patch that keeps the data, if any other write could delete it.
    pub patch: Option<&'static str>,
}

impl InactiveFeature {
    /// `None` if the object is fully active. Ingress and sleep (scale-to-zero) annotations are handled by the crates
    /// that read them.
    #[must_use]
    pub fn of(object: &Object) -> Option<InactiveFeature> {
        let meta = object.meta();
        let (lack, advice) = match object.kind_of()? {
            Kind::Service => return InactiveFeature::of_service(object),
            Kind::ResourceQuota => return InactiveFeature::of_quota(meta, &ResourceQuota::of(object).spec),
            _ if is_enforced(meta) => return None,
            Kind::PersistentVolume => return Some(InactiveFeature::of_volume(&PersistentVolume::of(object))),
            Kind::ValidatingAdmissionPolicy | Kind::ValidatingAdmissionPolicyBinding => {
                ("has no effect", "If this warning stays, the spec is invalid")
            }
            Kind::Namespace if is_namespace_with_finalizers(object) => ("ignores its spec.finalizers", ""),
            Kind::Secret if is_token_secret(object) => {
                ("gets no token", "If it has the uid of an account that is gone, it is then deleted")
            }
            Kind::CertificateSigningRequest
                if ParsedContent::<CertificateSigningRequest>::of(object).awaits_built_in_signer() =>
            {
                ("gets no certificate", "Read its names first. You need permission to approve it")
            }
            Kind::HorizontalPodAutoscaler if uses_opt_in_features(&HorizontalPodAutoscaler::of(object).spec) => {
                ("ignores its custom workload, metrics or tolerance", "It may then lower the replicas")
            }
            Kind::ServiceCIDR if meta.name != DEFAULT_SERVICE_CIDR => {
                ("gives no addresses to Services", "Check first that no machine has an address in its range")
            }
            Kind::StorageClass if StorageClass::of(object).displaces_built_in(meta) => {
                ("does not replace the built-in class", "")
            }
            _ => return None,
        };
        Some(InactiveFeature::new(lack, advice))
    }

    fn new(lack: &str, advice: &'static str) -> InactiveFeature {
        InactiveFeature { lack: lack.to_owned(), advice, patch: None }
    }

    fn of_service(service: &Object) -> Option<InactiveFeature> {
        const ADVICE: &str = "Clients may then lose their access, and the nodes may open a port for health checks";
        let wishes = service_traffic::rules_needing_marker(service.meta(), &ParsedContent::of(service));
        let is_dormant = !wishes.is_empty() && !service_traffic::has_traffic_marker(service.meta());
        is_dormant.then(|| InactiveFeature::new(&format!("works without {}", wishes.join(" and ")), ADVICE))
    }

    fn of_quota(meta: &ObjectMeta, spec: &ResourceQuotaSpec) -> Option<InactiveFeature> {
        if limits_nothing(meta, spec) {
            return Some(InactiveFeature::new(
                "limits nothing",
                "Its scope CrossNamespacePodAffinity then takes effect",
            ));
        }
        (has_custom_count(spec) && !counts_custom(meta)).then(|| InactiveFeature::new("limits no custom resources", ""))
    }

    fn of_volume(volume: &PersistentVolume) -> InactiveFeature {
        const ADVICE: &str = "If its claim is gone, its driver deletes the data after the next write";
        let spec = &volume.spec;
        let may_be_deleted = spec.claim_ref.is_some() && spec.persistent_volume_reclaim_policy == ReclaimPolicy::Delete;
        let patch = may_be_deleted.then_some("{spec: {persistentVolumeReclaimPolicy: Retain}}");
        InactiveFeature { patch, ..InactiveFeature::new("has no effect", if may_be_deleted { ADVICE } else { "" }) }
    }
}

fn is_token_secret(object: &Object) -> bool {
    matches!(&object.kind, Some(object::Kind::Secret(secret)) if secret.r#type == TOKEN_SECRET)
}

/// Whether an autoscaler uses a feature that needs the marker: a custom workload kind, a metrics adapter or a
/// tolerance.
#[must_use]
pub fn uses_opt_in_features(spec: &HorizontalPodAutoscalerSpec) -> bool {
    const OF_ADAPTERS: [MetricSourceType; 3] =
        [MetricSourceType::Pods, MetricSourceType::Object, MetricSourceType::External];
    let group = spec.scale_target_ref.api_version.split_once('/').unwrap_or_default().0;
    Kind::is_custom_group(group)
        || spec.metrics.iter().any(|metric| OF_ADAPTERS.contains(&metric.r#type))
        || [&spec.behavior().scale_up, &spec.behavior().scale_down].iter().any(|rules| rules.tolerance.is_some())
}

fn has_finalizers(namespace: &Namespace) -> bool {
    namespace.spec.iter().flat_map(|spec| &spec.finalizers).any(|name| name != NAMESPACE_CONTENTS)
}

fn is_namespace_with_finalizers(object: &Object) -> bool {
    matches!(&object.kind, Some(object::Kind::Namespace(namespace)) if has_finalizers(namespace))
}

/// Activates the `spec.finalizers` of a namespace.
pub fn enforce_finalizers(namespace: &mut Namespace) {
    if has_finalizers(namespace) {
        enforce(namespace.meta_mut());
    }
}

/// Whether a namespace has `spec.finalizers` without effect.
#[must_use]
pub fn has_inactive_finalizers(namespace: &Namespace) -> bool {
    has_finalizers(namespace) && !is_enforced(namespace.meta())
}

/// Whether an object is a namespace whose deletion must wait for its `spec.finalizers`.
#[must_use]
pub fn waits_for_finalizers(object: &Object) -> bool {
    is_namespace_with_finalizers(object) && is_enforced(object.meta())
}

fn has_cross_namespace_scope(spec: &ResourceQuotaSpec) -> bool {
    let selected = spec.scope_selector().match_expressions.iter().map(|rule| &rule.scope_name);
    spec.scopes.iter().chain(selected).any(|scope| *scope == QuotaScope::CrossNamespacePodAffinity)
}

/// Splits a `spec.hard` key that counts custom resources, such as `count/backups.example.com`, into plural and API
/// group.
#[must_use]
pub fn custom_count(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("count/")?.split_once('.').filter(|(_, group)| Kind::is_custom_group(group))
}

fn has_custom_count(spec: &ResourceQuotaSpec) -> bool {
    spec.hard.keys().any(|name| custom_count(name).is_some())
}

/// The markers that activate all parts of a quota.
#[must_use]
pub fn quota_markers(spec: &ResourceQuotaSpec) -> Vec<(String, String)> {
    let scope = has_cross_namespace_scope(spec).then_some((QUOTA_SCOPE_MARKER, "CrossNamespacePodAffinity"));
    let counts = has_custom_count(spec).then_some((CUSTOM_COUNTS_MARKER, "true"));
    scope.into_iter().chain(counts).map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// Whether the quota with this metadata enforces its counts of custom resources.
#[must_use]
pub fn counts_custom(meta: &ObjectMeta) -> bool {
    meta.annotations.contains_key(CUSTOM_COUNTS_MARKER)
}

/// Whether a quota is inactive because it was last written before its scope was enforced.
#[must_use]
pub fn limits_nothing(meta: &ObjectMeta, spec: &ResourceQuotaSpec) -> bool {
    !meta.annotations.contains_key(QUOTA_SCOPE_MARKER) && has_cross_namespace_scope(spec)
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    #[test]
    fn an_object_is_inactive_until_it_has_its_own_marker() {
        let selected = "spec: {scopeSelector: {matchExpressions: [{scopeName: CrossNamespacePodAffinity}]}}";
        let deleted = "spec: {claimRef: {name: c}, persistentVolumeReclaimPolicy: Delete}";
        for (kind, fields, mark, lack) in [
            (Kind::Namespace, "spec: {finalizers: [example.com/a]}", ENFORCED, "ignores its spec.finalizers"),
            (Kind::Namespace, "spec: {finalizers: [kubernetes]}", ENFORCED, ""),
            (Kind::ResourceQuota, selected, QUOTA_SCOPE_MARKER, "limits nothing"),
            (Kind::ResourceQuota, "spec: {hard: {count/a.example.com: '1'}}", CUSTOM_COUNTS_MARKER, "limits no custom"),
            (Kind::ResourceQuota, "spec: {hard: {count/jobs.batch: '1'}}", CUSTOM_COUNTS_MARKER, ""),
            (Kind::ValidatingAdmissionPolicyBinding, "spec: {}", ENFORCED, "has no effect"),
            (Kind::PersistentVolume, deleted, ENFORCED, "has no effect"),
            (Kind::ServiceCIDR, "spec: {cidrs: [192.0.2.0/24]}", ENFORCED, "gives no addresses"),
            (Kind::StorageClass, "provisioner: a", ENFORCED, ""),
        ] {
            let json = manifest::parse_value(&format!("{{kind: {kind}, metadata: {{name: a}}, {fields}}}"));
            let mut object = Object::from_json(kind, json.expect("YAML")).expect("an object");
            let found = InactiveFeature::of(&object);
            assert_eq!(found.is_some(), !lack.is_empty(), "{kind} {fields}");

            if let Some(found) = found {
                assert!(found.lack.starts_with(lack), "{found:?}");
                assert_eq!(found.patch.is_some(), fields == deleted, "{found:?}");
            }

            object.meta_mut().expect("metadata").annotations.insert(mark.to_owned(), "true".to_owned());
            assert!(InactiveFeature::of(&object).is_none(), "{kind} {fields}");
        }
    }
}
