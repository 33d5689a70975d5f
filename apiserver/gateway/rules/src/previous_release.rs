//! What the previous release, 0.1.3, needs during an upgrade and after `minictl upgrade undo`.

use minipod_api_types::IngressSpec;
use minipod_proto::v1::ObjectMeta;

use crate::migrate::depends_on_marker;

/// Whether an Ingress must be stored with the annotation `minipod.dev/enforced`. Without it, the previous release
/// ignores some of its annotations, and does not block its paths while its class is missing.
#[must_use]
pub fn needs_marker(meta: &ObjectMeta, spec: &IngressSpec) -> bool {
    let has_inner_path = spec.paths().any(|rule| rule.path.len() > 1);
    let may_lose_class = spec.class(meta).is_some_and(|class| class != minipod_routing::CLASS);
    (has_inner_path && may_lose_class) || depends_on_marker(meta, spec)
}
