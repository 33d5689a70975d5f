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
mod simple_kinds;
mod update;
mod validator;
mod volume;
mod warnings;
mod windows;

use self::validator::Validator;
pub use self::{
    claim::access_modes,
    clients::{MIRROR_ANNOTATION, pod_of_client},
    meta::MAX_ANNOTATION_BYTES,
    ratchet::ratchet,
    resize::{resize, resize_request, update_resize},
    update::{carry_over, changed_fields, update, update_ephemeral},
    warnings::warnings,
};
pub use crate::problem::{Problem, Problems};
use crate::{
    unsupported,
    v1::{Object, object},
};

/// Validates a new object. It may be stored if the result is empty.
pub fn create(object: &Object) -> Vec<Problem> {
    let mut validator = checked(object);
    match &object.kind {
        Some(object::Kind::Pod(pod)) => pod::create(&mut validator, pod),
        Some(object::Kind::Secret(secret)) => simple_kinds::secret_type(&mut validator, secret),
        _ => {}
    }
    validator.problems
}

/// Validates a JSON-encoded object's (`Document`) content as [`create`] and [`update()`] do, for callers that have
/// already parsed it.
pub fn content(kind: crate::Kind, content: &serde_json::Value) -> Vec<Problem> {
    crate::manifest::problems(kind, content.clone())
}

/// Like [`checked`], but ignores problems that `old` already had in unchanged fields.
fn checked_update(old: &Object, new: &Object) -> Validator {
    let mut validator = checked(new);
    if !validator.problems.is_empty() {
        ratchet(&mut validator.problems, &checked(old).problems, &old.to_json(), &new.to_json());
    }
    validator
}

/// Runs the checks that apply to both new and changed objects.
fn checked(object: &Object) -> Validator {
    let mut validator = Validator::default();
    let Some(kind) = object.kind_of() else {
        validator.missing("kind", "want an object of a known kind");
        return validator;
    };

    // The manifest parser reports these problems too, but not all objects come from a manifest.
    validator.problems = unsupported::check(object);
    meta::object(&mut validator, object, kind);
    match &object.kind {
        Some(object::Kind::Pod(pod)) => pod::pod(&mut validator, pod),
        Some(object::Kind::Node(node)) => simple_kinds::node(&mut validator, node),
        Some(object::Kind::ConfigMap(map)) => simple_kinds::config_map(&mut validator, map),
        Some(object::Kind::Secret(secret)) => simple_kinds::secret(&mut validator, secret),
        Some(object::Kind::PriorityClass(class)) => simple_kinds::priority_class(&mut validator, class),
        Some(object::Kind::PodDisruptionBudget(budget)) => simple_kinds::budget(&mut validator, budget),
        Some(object::Kind::PersistentVolumeClaim(claim)) => claim::claim(&mut validator, claim),
        Some(object::Kind::Event(event)) => simple_kinds::event(&mut validator, event),
        Some(object::Kind::Document(document)) => simple_kinds::document(&mut validator, document, kind),
        Some(object::Kind::Namespace(_)) | None => {}
    }

    validator
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
