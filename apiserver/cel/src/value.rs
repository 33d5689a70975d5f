//! The values that the CEL library lacks, and the equality of all values.

use std::{collections::HashMap, sync::Arc};

use kube_cel::cel::{
    Value,
    objects::{Key, Map, Opaque, OptionalValue},
};

use crate::{
    AccessRequest, Decision,
    budget::{Budget, ELEMENT_BYTES},
    quantity::Quantity,
    url::Url,
};

/// A value or an evaluation error.
pub(crate) type EvalResult = Result<Value, String>;

#[derive(Debug, PartialEq)]
pub(crate) enum ExtensionValue {
    /// The result of `type()`.
    Type(String),
    /// A list whose `x-kubernetes-list-type` is `set` or `map`. A set has no `keys`.
    Unordered {
        items: Vec<Value>,
        keys: Vec<String>,
    },
    /// An `Object`, a part of it, or a `JSONPatch`. `fields` is a map.
    Message {
        name: String,
        fields: Value,
    },
    Url(Url),
    Quantity(Quantity),
    Access(AccessRequest),
    Decision(Decision),
}

impl Eq for ExtensionValue {}

impl Opaque for ExtensionValue {
    fn runtime_type_name(&self) -> &str {
        match self {
            ExtensionValue::Type(_) => "type",
            ExtensionValue::Unordered { .. } => "list",
            ExtensionValue::Message { name, .. } => name,
            ExtensionValue::Url(_) => "kubernetes.URL",
            ExtensionValue::Quantity(_) => "kubernetes.Quantity",
            ExtensionValue::Access(_) => "kubernetes.authorization.Authorizer",
            ExtensionValue::Decision(_) => "kubernetes.authorization.Decision",
        }
    }
}

impl From<ExtensionValue> for Value {
    fn from(extra: ExtensionValue) -> Value {
        Value::Opaque(Arc::new(extra))
    }
}

pub(crate) fn as_extra(value: &Value) -> Option<&ExtensionValue> {
    let Value::Opaque(opaque) = value else { return None };
    opaque.downcast_ref()
}

pub(crate) fn as_optional(value: &Value) -> Option<&OptionalValue> {
    let Value::Opaque(opaque) = value else { return None };
    opaque.downcast_ref()
}

/// The content of a value that must be optional.
pub(crate) fn content(value: &Value) -> Result<Option<Value>, String> {
    Ok(as_optional(value).ok_or_else(|| wrong_type(value, "an optional value"))?.value().cloned())
}

pub(crate) fn as_list(value: &Value) -> Option<&[Value]> {
    match (value, as_extra(value)) {
        (Value::List(items), _) => Some(items),
        (_, Some(ExtensionValue::Unordered { items, .. })) => Some(items),
        _ => None,
    }
}

pub(crate) fn as_bool(value: &Value) -> Result<bool, String> {
    let Value::Bool(value) = value else { return Err(wrong_type(value, "a bool")) };
    Ok(*value)
}

pub(crate) fn as_key(value: &Value) -> Result<Key, String> {
    match value {
        Value::Int(key) => Ok(Key::Int(*key)),
        Value::UInt(key) => Ok(Key::Uint(*key)),
        Value::Bool(key) => Ok(Key::Bool(*key)),
        Value::String(key) => Ok(Key::String(Arc::clone(key))),
        _ => Err(wrong_type(value, "the key of a map")),
    }
}

pub(crate) fn optional(value: Option<Value>) -> Value {
    Value::Opaque(Arc::new(value.map_or_else(OptionalValue::none, OptionalValue::of)))
}

pub(crate) fn list(items: Vec<Value>) -> Value {
    Value::List(Arc::new(items))
}

pub(crate) fn map(entries: HashMap<Key, Value>) -> Value {
    Value::Map(Map { map: Arc::new(entries) })
}

pub(crate) fn type_name(value: &Value) -> &str {
    match value {
        Value::List(_) => "list",
        Value::Map(_) => "map",
        Value::Function(..) => "function",
        Value::Int(_) => "int",
        Value::UInt(_) => "uint",
        Value::Float(_) => "double",
        Value::String(_) => "string",
        Value::Bytes(_) => "bytes",
        Value::Bool(_) => "bool",
        Value::Duration(_) => "google.protobuf.Duration",
        Value::Timestamp(_) => "google.protobuf.Timestamp",
        Value::Opaque(opaque) => opaque.runtime_type_name(),
        Value::Null => "null_type",
    }
}

pub(crate) fn wrong_type(value: &Value, wanted: &str) -> String {
    format!("no such overload: found {}, want {wanted}", type_name(value))
}

/// Compares two values. As in Kubernetes, the left list decides whether the order matters.
pub(crate) fn equal(budget: &Budget, left: &Value, right: &Value) -> Result<bool, String> {
    budget.check()?;
    if let (Some(ours), Some(theirs)) = (as_list(left), as_list(right)) {
        if ours.len() != theirs.len() {
            return Ok(false);
        }

        let is_unordered = as_extra(left).is_some();
        for (one, other) in ours.iter().zip(theirs) {
            if !(equal(budget, one, other)? || is_unordered && contains(budget, theirs, one)?) {
                return Ok(false);
            }
        }
        return Ok(true);
    }

    if let (Some(left), Some(right)) = (as_optional(left), as_optional(right)) {
        return match (left.value(), right.value()) {
            (Some(left), Some(right)) => equal(budget, left, right),
            (left, right) => Ok(left.is_none() && right.is_none()),
        };
    }

    if let Some(ExtensionValue::Message { name, fields }) = as_extra(left)
        && let Some(ExtensionValue::Message { name: other_name, fields: other_fields }) = as_extra(right)
    {
        return Ok(name == other_name && equal(budget, fields, other_fields)?);
    }

    let (Value::Map(left), Value::Map(right)) = (left, right) else { return Ok(left == right) };
    for (key, one) in left.map.iter() {
        let Some(other) = right.get(key) else { return Ok(false) };
        if !equal(budget, one, other)? {
            return Ok(false);
        }
    }

    Ok(left.map.len() == right.map.len())
}

pub(crate) fn contains(budget: &Budget, items: &[Value], wanted: &Value) -> Result<bool, String> {
    for item in items {
        if equal(budget, item, wanted)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Adds two lists. A set gets only the new elements. In a map list, an element replaces the one with the same keys.
pub(crate) fn concatenate(budget: &Budget, left: Value, added: &[Value]) -> EvalResult {
    budget.spend(added.len() * ELEMENT_BYTES)?;
    if let Value::List(mut items) = left {
        if Arc::strong_count(&items) > 1 {
            budget.spend(items.len() * ELEMENT_BYTES)?;
        }
        Arc::make_mut(&mut items).extend_from_slice(added);
        return Ok(Value::List(items));
    }

    let Some(ExtensionValue::Unordered { items, keys }) = as_extra(&left) else {
        return Err(wrong_type(&left, "a list"));
    };
    budget.spend(items.len() * ELEMENT_BYTES)?;
    let identity = |item: &Value| match item {
        Value::Map(item) if !keys.is_empty() => {
            list(keys.iter().map(|key| optional(item.get(&Key::from(key.clone())).cloned())).collect())
        }
        _ => item.clone(),
    };

    let mut items = items.clone();
    'added: for new in added {
        for old in &mut items {
            if equal(budget, &identity(old), &identity(new))? {
                *old = new.clone();
                continue 'added;
            }
        }
        items.push(new.clone());
    }
    Ok(ExtensionValue::Unordered { items, keys: keys.clone() }.into())
}

/// Copies a value into the library's representation. The library's own copies are charged to the budget too.
pub(crate) fn for_library(budget: &Budget, value: &Value) -> EvalResult {
    budget.spend(match value {
        Value::String(text) => ELEMENT_BYTES + text.len(),
        Value::Bytes(bytes) => ELEMENT_BYTES + bytes.len(),
        _ => ELEMENT_BYTES,
    })?;
    if let Some(items) = as_list(value) {
        return Ok(list(items.iter().map(|item| for_library(budget, item)).collect::<Result<_, _>>()?));
    }
    if let Some(wrapped) = as_optional(value) {
        return Ok(optional(wrapped.value().map(|inner| for_library(budget, inner)).transpose()?));
    }
    if let Some(ExtensionValue::Message { name, fields }) = as_extra(value) {
        return Ok(ExtensionValue::Message { name: name.clone(), fields: for_library(budget, fields)? }.into());
    }

    let Value::Map(entries) = value else { return Ok(value.clone()) };
    let entries = entries.map.iter().map(|(key, value)| Ok((key.clone(), for_library(budget, value)?)));
    Ok(map(entries.collect::<Result<_, String>>()?))
}
