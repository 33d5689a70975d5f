//! Runs JSON patches (RFC 6902), which clients and webhooks send.

use json_patch::PatchOperation;
use minipod_proto::manifest::{MAX_BYTES, MAX_DEPTH};
use serde_json::Value as Json;

/// Maximum number of operations in a patch, as in Kubernetes.
const MAX_OPERATIONS: usize = 10_000;

/// Applies the operations of a JSON patch to `object`. A few `copy` or `move` operations could make the object huge or
/// very deep, so this function checks the size and depth of each operation before it applies the operation.
///
/// # Errors
/// When an operation fails, or the patch exceeds a limit.
pub fn run(operations: &[PatchOperation], mut object: Json) -> Result<Json, String> {
    if operations.len() > MAX_OPERATIONS {
        return Err(format!("it has {} operations: want at most {MAX_OPERATIONS}", operations.len()));
    }
    let mut bytes = 0;
    for (number, operation) in (1..).zip(operations) {
        let placed = match operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Copy(copy) => object.pointer(copy.from.as_str()),
            PatchOperation::Move(moved) => object.pointer(moved.from.as_str()),
            // As in Kubernetes, a missing field equals null. kube-rs relies on this to add an object's first finalizer.
            PatchOperation::Test(test) if test.value.is_null() && object.pointer(test.path.as_str()).is_none() => {
                continue;
            }
            PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
        };
        bytes += placed.map_or(0, |value| value.to_string().len());
        if bytes > MAX_BYTES || operation.path().count() + placed.map_or(0, depth) > MAX_DEPTH {
            return Err(format!("operation {number} makes the object too large or too deep"));
        }
        let done = json_patch::patch_unsafe(&mut object, std::slice::from_ref(operation));
        done.map_err(|error| format!("operation {number} at {:?}: {}", error.path.as_str(), error.kind))?;
    }
    Ok(object)
}

fn depth(value: &Json) -> usize {
    let children =
        value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|map| map.values()));
    children.map(|child| 1 + depth(child)).max().unwrap_or(0)
}
