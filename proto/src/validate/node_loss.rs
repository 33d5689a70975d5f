//! Validates the annotation that makes a pod *movable*: it restarts elsewhere when its node is lost. `wish` returns the
//! annotation's value.

use super::validator::Validator;
use crate::{
    node_loss::{ANNOTATION, MOVE, is_movable, wish},
    v1::Pod,
};

fn field() -> String {
    format!("metadata.annotations[{ANNOTATION}]")
}

/// Checks the annotation's value in a new pod.
pub(super) fn create(validator: &mut Validator, pod: &Pod) {
    if let Some(value) = wish(pod).filter(|value| *value != MOVE) {
        validator.invalid(&field(), value, "want Move, or no such annotation");
    }
}

/// Checks an update, which must not add or change the annotation. An update may remove the annotation only from a pod
/// that is not movable, because the annotation has no effect on such a pod.
pub(super) fn update(validator: &mut Validator, old: &Pod, new: &Pod) {
    match wish(new) {
        value if value == wish(old) => {}
        Some(value) => validator.invalid(&field(), value, "want it unchanged, only a new pod can get it"),
        None if is_movable(old) && wish(old) == Some(MOVE) => {
            validator.missing(&field(), "want Move, it cannot be taken away")
        }
        None => {}
    }
}
