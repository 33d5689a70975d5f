//! Runs JSON patches (RFC 6902), which clients and webhooks send.
//!
//! Kubernetes allows more than the RFC does, and clients rely on that. A missing member counts as null for `test` and
//! `copy`, `replace` adds a missing member, and a negative index counts from the end of its list.

use json_patch::PatchOperation;
use minipod_proto::manifest::{MAX_BYTES, MAX_DEPTH};
use serde_json::Value as Json;

/// Maximum number of operations in a patch, as in Kubernetes.
const MAX_OPERATIONS: usize = 10_000;

/// Reads the operations of a patch. As in Kubernetes, a missing `value` is null.
///
/// # Errors
/// When an element is not an operation.
pub fn parse(list: Vec<Json>) -> Result<Vec<PatchOperation>, String> {
    let operation = |(number, mut element): (usize, Json)| {
        if let Json::Object(fields) = &mut element {
            fields.entry("value").or_insert(Json::Null);
        }
        serde_json::from_value(element).map_err(|error| format!("operation {number}: {error}"))
    };
    (1..).zip(list).map(operation).collect()
}

/// Applies the operations of a JSON patch to `object`.
///
/// # Errors
/// When an operation fails, or the patch exceeds a limit.
pub fn run(operations: &[PatchOperation], object: Json) -> Result<Json, String> {
    run_all(operations, object).map_err(|failure| failure.message)
}

/// Same as [`run`], but a `test` that fails gives `None`.
///
/// # Errors
/// When another operation fails, or the patch exceeds a limit.
pub fn run_unless_test_fails(operations: &[PatchOperation], object: Json) -> Result<Option<Json>, String> {
    match run_all(operations, object) {
        Ok(patched) => Ok(Some(patched)),
        Err(PatchError { is_of_test: true, .. }) => Ok(None),
        Err(PatchError { message, .. }) => Err(message),
    }
}

struct PatchError {
    is_of_test: bool,
    message: String,
}

fn run_all(operations: &[PatchOperation], object: Json) -> Result<Json, PatchError> {
    if operations.len() > MAX_OPERATIONS {
        let message = format!("it has {} operations: want at most {MAX_OPERATIONS}", operations.len());
        return Err(PatchError { is_of_test: false, message });
    }

    let mut patched = Patched { object, placed_bytes: 0 };
    for (number, operation) in (1..).zip(operations) {
        let path = operation.path().as_str();
        patched.run(operation, path).map_err(|why| PatchError {
            is_of_test: matches!(operation, PatchOperation::Test(_)),
            message: format!("operation {number} at {path:.200?}: {why}"),
        })?;
    }

    Ok(patched.object)
}

const MISSING: &str = "doc is missing path: want a path that exists";

/// An object while a patch changes it.
struct Patched {
    object: Json,
    /// A few `copy` operations could make the object huge, so their sizes are counted.
    placed_bytes: usize,
}

impl Patched {
    fn run(&mut self, operation: &PatchOperation, path: &str) -> Result<(), &'static str> {
        match operation {
            PatchOperation::Add(add) => self.place(path, add.value.clone(), true),
            PatchOperation::Replace(replace) => self.place(path, replace.value.clone(), false),
            PatchOperation::Remove(_) => self.remove(path).map(drop),
            PatchOperation::Move(moved) => {
                let value = self.remove(moved.from.as_str())?;
                self.place(path, value, true)
            }
            PatchOperation::Copy(copy) => {
                let from = copy.from.as_str();
                find(&mut self.object, split(from).0).ok_or(MISSING)?;
                let value = find(&mut self.object, from).cloned().unwrap_or_default();
                self.place(path, value, true)
            }
            PatchOperation::Test(test) => {
                let found = find(&mut self.object, path).map_or(&Json::Null, |found| &*found);
                if *found == test.value { Ok(()) } else { Err("test failed: the value is another one") }
            }
        }
    }

    /// Writes a value at a path. In a list, it is inserted before the element there if `inserts` is set, and otherwise
    /// replaces it.
    fn place(&mut self, path: &str, value: Json, inserts: bool) -> Result<(), &'static str> {
        self.placed_bytes += value.to_string().len();
        if self.placed_bytes > MAX_BYTES || path.matches('/').count() + depth(&value) > MAX_DEPTH {
            return Err("it makes the object too large or too deep");
        }

        let (parent, name) = split(path);
        match find(&mut self.object, parent).ok_or(MISSING)? {
            whole if path.is_empty() => *whole = value,
            Json::Object(fields) => drop(fields.insert(name, value)),
            Json::Array(list) if inserts && name == "-" => list.push(value),
            Json::Array(list) if inserts => list.insert(index(&name, list.len() + 1).ok_or(MISSING)?, value),
            Json::Array(list) => {
                let at = index(&name, list.len()).ok_or(MISSING)?;
                list[at] = value;
            }
            _ => return Err(MISSING),
        }

        Ok(())
    }

    fn remove(&mut self, path: &str) -> Result<Json, &'static str> {
        let (parent, name) = split(path);
        let removed = match find(&mut self.object, parent) {
            Some(Json::Object(fields)) if !path.is_empty() => fields.swap_remove(&name),
            Some(Json::Array(list)) => index(&name, list.len()).map(|at| list.remove(at)),
            _ => None,
        };
        removed.ok_or(MISSING)
    }
}

/// Splits a path into the parent path and the last segment.
fn split(path: &str) -> (&str, String) {
    let (parent, name) = path.rsplit_once('/').unwrap_or_default();
    (parent, unescaped(name))
}

fn unescaped(name: &str) -> String {
    name.replace("~1", "/").replace("~0", "~")
}

fn find<'a>(object: &'a mut Json, path: &str) -> Option<&'a mut Json> {
    path.split('/').skip(1).try_fold(object, |parent, name| match parent {
        Json::Array(list) => index(name, list.len()).and_then(|at| list.get_mut(at)),
        other => other.get_mut(unescaped(name)),
    })
}

fn index(text: &str, length: usize) -> Option<usize> {
    let number: isize = text.parse().ok()?;
    let index = if number < 0 { length.checked_add_signed(number)? } else { number.unsigned_abs() };
    (index < length).then_some(index)
}

fn depth(value: &Json) -> usize {
    let children =
        value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|map| map.values()));
    children.map(|child| 1 + depth(child)).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest::parse_value;

    use super::*;

    #[test]
    fn operations_have_the_results_that_they_have_in_kubernetes() {
        let yaml = |text: &str| parse_value(text).expect("YAML");
        for (operation, want) in [
            ("op: replace, path: /b~1c, value: 1", Some("{a: [1, 2], b/c: 1}")),
            ("op: replace, path: /a/-1, value: 3", Some("{a: [1, 3]}")),
            ("op: replace, path: '', value: {}", Some("{}")),
            ("op: replace, path: /a/2, value: 3", None),
            ("op: replace, path: /b/c, value: 3", None),
            ("op: add, path: /a/-1, value: 3", Some("{a: [1, 2, 3]}")),
            ("op: add, path: /a/0, value: 3", Some("{a: [3, 1, 2]}")),
            ("op: add, path: /b", Some("{a: [1, 2], b: null}")),
            ("op: add, path: b, value: 1", None),
            ("op: remove, path: /a/-2", Some("{a: [2]}")),
            ("op: remove, path: /a/-3", None),
            ("op: remove, path: /b", None),
            ("op: move, from: /a/0, path: /a/-", Some("{a: [2, 1]}")),
            ("op: copy, from: /a/1, path: /b", Some("{a: [1, 2], b: 2}")),
            ("op: test, path: /b, value: null", Some("{a: [1, 2]}")),
            ("op: test, path: /a/0, value: 2", None),
        ] {
            let result = parse(vec![yaml(&format!("{{{operation}}}"))]).and_then(|list| run(&list, yaml("a: [1, 2]")));
            assert_eq!(result.ok(), want.map(yaml), "{operation}");
        }
    }
}
