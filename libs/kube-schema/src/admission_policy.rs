//! Tells whether a ValidatingAdmissionPolicy or a binding has an effect.
//!
//! minipod 0.1.1 stored both kinds without effect. An upgrade must not begin to deny requests. So an object takes effect
//! only with an annotation, which the API server adds whenever somebody writes the object.

use minipod_proto::v1::Document;

const ENFORCED: &str = "minipod.dev/enforced";

/// Gives a policy or a binding its effect.
pub fn enforce(document: &mut Document) {
    document.meta_mut().annotations.insert(ENFORCED.to_owned(), "true".to_owned());
}

/// Whether a policy or a binding has no effect, because nobody has written it since the upgrade.
#[must_use]
pub fn is_dormant(document: &Document) -> bool {
    !document.meta().annotations.contains_key(ENFORCED)
}
