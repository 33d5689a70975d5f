//! Checks whether an object may be stored. The checks do not stop at the first problem. Each problem has the field's
//! path, the value, and a description of what would be valid.
//!
//! Call [`crate::defaults::apply`] first. A field that is still empty is checked as if it had its default.

mod claim;
mod clients;
mod container;
mod meta;
mod node_loss;
mod pod;
mod ratchet;
mod resize;
mod resources;
mod scheduling;
mod security;
mod small;
mod update;
mod volume;
mod walk;
mod warnings;
mod windows;

use self::walk::Walk;
pub use self::{
    claim::access_modes,
    clients::{MIRROR_ANNOTATION, pod_of_client},
    meta::MAX_ANNOTATION_BYTES,
    ratchet::ratchet,
    resize::{resize, resize_request, update_resize},
    update::{carry_over, update, update_ephemeral},
    warnings::warnings,
};
pub use crate::problem::{Problem, Problems};
use crate::{
    unsupported,
    v1::{Object, object},
};

/// The problems of a new object. If there are none, the object may be stored.
pub fn create(object: &Object) -> Vec<Problem> {
    let mut walk = checked(object);
    match &object.kind {
        Some(object::Kind::Pod(pod)) => pod::create(&mut walk, pod),
        Some(object::Kind::Secret(secret)) => small::secret_type(&mut walk, secret),
        _ => {}
    }
    walk.problems
}

/// The problems that [`create`] and [`update()`] find in the content of a document, for a caller that has parsed it.
pub fn content(kind: crate::Kind, content: &serde_json::Value) -> Vec<Problem> {
    crate::manifest::problems(kind, content.clone())
}

/// As [`checked`], without the problems that `old` has in fields that stay the same.
fn checked_update(old: &Object, new: &Object) -> Walk {
    let mut walk = checked(new);
    if !walk.problems.is_empty() {
        ratchet(&mut walk.problems, &checked(old).problems, &old.to_json(), &new.to_json());
    }
    walk
}

/// Runs the checks that apply to both new and changed objects.
fn checked(object: &Object) -> Walk {
    let mut walk = Walk::default();
    let Some(kind) = object.kind_of() else {
        walk.missing("kind", "want an object of a known kind");
        return walk;
    };

    // The manifest parser reports these problems too, but not all objects come from a manifest.
    walk.problems = unsupported::check(object);
    meta::object(&mut walk, object, kind);
    match &object.kind {
        Some(object::Kind::Pod(pod)) => pod::pod(&mut walk, pod),
        Some(object::Kind::Node(node)) => small::node(&mut walk, node),
        Some(object::Kind::ConfigMap(map)) => small::config_map(&mut walk, map),
        Some(object::Kind::Secret(secret)) => small::secret(&mut walk, secret),
        Some(object::Kind::PriorityClass(class)) => small::priority_class(&mut walk, class),
        Some(object::Kind::PodDisruptionBudget(budget)) => small::budget(&mut walk, budget),
        Some(object::Kind::PersistentVolumeClaim(claim)) => claim::claim(&mut walk, claim),
        Some(object::Kind::Event(event)) => small::event(&mut walk, event),
        Some(object::Kind::Document(document)) => small::document(&mut walk, document, kind),
        Some(object::Kind::Namespace(_)) | None => {}
    }

    walk
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
