//! Tells whether the `spec.finalizers` of a namespace have an effect.
//!
//! minipod 0.1.1 stored them without effect. An upgrade must not begin to block deletions. So they take effect only
//! with an annotation, which the API server adds whenever somebody writes the namespace.

use minipod_proto::{
    Resource,
    v1::{Namespace, Object, object},
};

const ENFORCED: &str = "minipod.dev/enforced";
/// This finalizer stands for the objects in the namespace. A deletion waits for them with or without it.
pub const CONTENTS: &str = "kubernetes";

fn has_finalizers(namespace: &Namespace) -> bool {
    namespace.spec.iter().flat_map(|spec| &spec.finalizers).any(|name| name != CONTENTS)
}

/// Gives the finalizers of a namespace their effect.
pub fn enforce_finalizers(namespace: &mut Namespace) {
    if has_finalizers(namespace) {
        namespace.meta_mut().annotations.insert(ENFORCED.to_owned(), "true".to_owned());
    }
}

fn is_namespace_with_finalizers(object: &Object) -> bool {
    matches!(&object.kind, Some(object::Kind::Namespace(namespace)) if has_finalizers(namespace))
}

/// Whether an object is a namespace whose deletion must wait for its `spec.finalizers`.
#[must_use]
pub fn waits_for_finalizers(object: &Object) -> bool {
    is_namespace_with_finalizers(object) && object.meta().annotations.contains_key(ENFORCED)
}

/// Whether an object is a namespace whose `spec.finalizers` have no effect, because nobody has written it since the
/// upgrade.
#[must_use]
pub fn is_dormant(object: &Object) -> bool {
    is_namespace_with_finalizers(object) && !waits_for_finalizers(object)
}
