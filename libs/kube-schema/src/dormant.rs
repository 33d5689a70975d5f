//! Tells whether a token Secret, a CertificateSigningRequest or an autoscaler is *dormant*.
//!
//! Earlier releases stored these objects without effect. An upgrade must not issue a login or end a pod. So they take
//! effect only with an annotation, which the API server adds when a client writes them.

use minipod_proto::{
    Kind,
    v1::{Object, ObjectMeta, object},
};
use serde_json::Value as Json;

use crate::{certificate_request::CertificateRequest, elements, text};

/// The annotation that gives an object its effect.
pub const ENFORCED: &str = "minipod.dev/enforced";
/// The type of the Secrets that get the token of a service account.
pub const TOKEN_SECRET: &str = "kubernetes.io/service-account-token";

/// Gives an object its effect.
pub fn enforce(meta: &mut ObjectMeta) {
    meta.annotations.insert(ENFORCED.to_owned(), "true".to_owned());
}

/// Whether an object has the annotation [`ENFORCED`].
#[must_use]
pub fn is_enforced(meta: &ObjectMeta) -> bool {
    meta.annotations.contains_key(ENFORCED)
}

/// Whether an object asks for something that it does not get until a client writes it again.
#[must_use]
pub fn is_dormant(object: &Object) -> bool {
    match object.kind_of() {
        _ if is_enforced(object.meta()) => false,
        Some(Kind::Secret) => matches!(&object.kind, Some(object::Kind::Secret(it)) if it.r#type == TOKEN_SECRET),
        Some(Kind::CertificateSigningRequest) => CertificateRequest::of(object).awaits_built_in_signer(),
        Some(Kind::HorizontalPodAutoscaler) => has_later_features(&object.to_json()["spec"]),
        _ => false,
    }
}

/// Whether the spec of an autoscaler has a custom workload, a metric of an adapter, or a tolerance.
#[must_use]
pub fn has_later_features(spec: &Json) -> bool {
    let group = text(&spec["scaleTargetRef"]["apiVersion"]).split_once('/').unwrap_or_default().0;
    Kind::is_custom_group(group)
        || elements(&spec["metrics"]).iter().any(|it| matches!(text(&it["type"]), "Pods" | "Object" | "External"))
        || ["scaleUp", "scaleDown"].iter().any(|rules| !spec["behavior"][rules]["tolerance"].is_null())
}
