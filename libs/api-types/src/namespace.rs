//! The finalizers in the spec of a Namespace.

use minipod_proto::v1::{Object, object};

/// This finalizer represents the objects in a namespace. A deletion waits for them with or without it.
pub const NAMESPACE_CONTENTS: &str = "kubernetes";

/// Whether an object is a namespace whose deletion must wait for its `spec.finalizers`.
#[must_use]
pub fn waits_for_finalizers(object: &Object) -> bool {
    let Some(object::Kind::Namespace(namespace)) = &object.kind else { return false };
    namespace.spec.iter().flat_map(|spec| &spec.finalizers).any(|name| name != NAMESPACE_CONTENTS)
}
