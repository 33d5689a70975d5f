//! The CEL messages that a MutatingAdmissionPolicy constructs: `Object{...}`, its parts such as `Object.spec{...}`, and
//! `JSONPatch{...}`.

use chrono::SecondsFormat;
use kube_cel::cel::{Value, objects::Key};
use minipod_proto::{
    base64,
    manifest::{MAX_BYTES, MAX_DEPTH},
};
use serde_json::{Map, Value as Json};

use crate::{
    json::to_json,
    value::{ExtensionValue, as_extra, as_list, as_optional, type_name, wrong_type},
};

pub(crate) const OBJECT: &str = "Object";
pub(crate) const JSON_PATCH: &str = "JSONPatch";
/// The string fields of a `JSONPatch`: all except `value`.
pub(crate) const TEXT_FIELDS: [&str; 3] = ["op", "path", "from"];
/// A double holds every integer up to this size exactly.
const MAX_EXACT_INTEGER: f64 = (1_u64 << 53) as f64;

/// Whether a message type with this name exists. A nested type is named after its field path.
pub(crate) fn exists(name: &str) -> bool {
    name == JSON_PATCH || name.split('.').next() == Some(OBJECT)
}

/// The JSON of an `Object`.
pub(crate) fn object(value: &Value) -> Result<Json, String> {
    Conversion::default().of(fields_of(value, OBJECT)?, Position::Fields(OBJECT), 0)
}

/// The JSON of each element of a list of `JSONPatch`.
pub(crate) fn json_patches(value: &Value) -> Result<Vec<Json>, String> {
    let patches = as_list(value).ok_or_else(|| mismatch(value, "list(JSONPatch)"))?;
    let mut conversion = Conversion::default();
    patches.iter().map(|patch| conversion.of(fields_of(patch, JSON_PATCH)?, Position::Free, 0)).collect()
}

fn fields_of<'a>(value: &'a Value, wanted: &str) -> Result<&'a Value, String> {
    match as_extra(value) {
        Some(ExtensionValue::Message { name, fields }) if name == wanted => Ok(fields),
        _ => Err(mismatch(value, wanted)),
    }
}

fn mismatch(value: &Value, wanted: &str) -> String {
    format!("type mismatch: must evaluate to {wanted} but got {}", type_name(value))
}

/// The position of a value, which determines the type name that a message there must have.
#[derive(Clone, Copy)]
enum Position<'a> {
    /// Outside of all parts of an `Object`.
    Free,
    /// The value is the field map of the message with this name.
    Fields(&'a str),
    /// Within the field `name` of the message `parent`, also as an element of a list or a map.
    Field { parent: &'a str, name: &'a str },
}

/// Tracks the output size of a conversion. Values share structure, so a small value can expand to huge JSON.
#[derive(Default)]
struct Conversion {
    bytes: usize,
}

impl Conversion {
    fn of(&mut self, value: &Value, position: Position, depth: usize) -> Result<Json, String> {
        self.bytes += match value {
            Value::String(text) => 2 + text.len(),
            Value::Bytes(bytes) => 2 + bytes.len(),
            _ => 2,
        };
        if self.bytes > MAX_BYTES || depth > MAX_DEPTH {
            return Err(format!("its result is too large: want at most {MAX_BYTES} bytes and {MAX_DEPTH} levels"));
        }
        if let Some(items) = as_list(value) {
            return items.iter().map(|item| self.of(item, position, depth + 1)).collect();
        }
        if let Some(wrapped) = as_optional(value) {
            return wrapped.value().map_or(Ok(Json::Null), |inner| self.of(inner, position, depth + 1));
        }

        if let Some(ExtensionValue::Message { name: found, fields }) = as_extra(value) {
            if let Position::Field { parent, name } = position
                && *found != format!("{parent}.{name}")
            {
                return Err(format!("type mismatch: unexpected type name {found:?}, expected \"{parent}.{name}\""));
            }
            return self.of(fields, Position::Fields(found), depth);
        }

        match value {
            Value::Map(entries) => {
                let mut members = Map::new();
                for (key, value) in entries.map.iter() {
                    let Key::String(name) = key else { return Err(wrong_type(&key.into(), "a string as the key")) };
                    self.bytes += name.len();
                    let inner = if let Position::Fields(parent) = position {
                        Position::Field { parent, name }
                    } else {
                        position
                    };
                    members.insert(name.to_string(), self.of(value, inner, depth + 1)?);
                }

                // The order of a CEL map is random, and the same mutation must produce the same JSON each time.
                members.sort_keys();
                Ok(members.into())
            }
            // Go writes 2.0 as 2, so a computed double fits an integer field.
            Value::Float(number) if number.fract() == 0.0 && number.abs() <= MAX_EXACT_INTEGER => {
                Ok((*number as i64).into())
            }
            Value::Bytes(bytes) => Ok(base64::encode(bytes).into()),
            Value::Timestamp(time) => Ok(time.to_utc().to_rfc3339_opts(SecondsFormat::AutoSi, true).into()),
            Value::Duration(duration) => Ok(format!("{}s", duration.as_seconds_f64()).into()),
            _ => to_json(value),
        }
    }
}
