//! Converts between CEL values and JSON.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
};

use chrono::{DateTime, TimeDelta};
use kube_cel::cel::{Value, functions::time, objects::Key};
use minipod_proto::base64;
use regex::Regex;
use serde_json::Value as Json;

use crate::value::{ExtensionValue, as_optional, list, map, wrong_type};

/// The reserved words of CEL. To read a field with such a name, a rule may add underscores, as in `__namespace__`.
const RESERVED: &str = "as break const continue else false for function if import in let loop namespace null package \
    return true var void while";

/// Converts a JSON value into a CEL value. The schema says which strings are times, durations or bytes, which numbers
/// are floating-point, and which keys are field names. Field names are escaped (`a-b` becomes `a__dash__b`); map keys
/// are not. A field whose value is null is absent.
pub(crate) fn to_cel(schema: &Json, value: &Json) -> Value {
    match value {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => match number.as_i64().filter(|_| schema["type"] != "number") {
            Some(integer) => Value::Int(integer),
            None => Value::Float(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => {
            let timestamp = |text: &str| DateTime::parse_from_rfc3339(text).ok().map(Value::Timestamp);
            let parsed = match schema["format"].as_str() {
                Some("date-time") => timestamp(text),
                Some("date") => timestamp(&format!("{text}T00:00:00Z")),
                Some("duration") => duration(text),
                Some("byte") => base64::decode(text).map(|bytes| Value::Bytes(Arc::new(bytes))),
                _ => None,
            };
            parsed.unwrap_or_else(|| text.clone().into())
        }
        Json::Array(items) => {
            let items = items.iter().map(|item| to_cel(&schema["items"], item)).collect();
            if !matches!(schema["x-kubernetes-list-type"].as_str(), Some("set" | "map")) {
                return list(items);
            }
            let keys = schema["x-kubernetes-list-map-keys"].as_array().into_iter().flatten();
            ExtensionValue::Unordered { items, keys: keys.filter_map(Json::as_str).map(escape).collect() }.into()
        }
        Json::Object(members) => {
            let mut entries = HashMap::new();
            for (name, value) in members {
                match schema["properties"].get(name) {
                    None => entries.insert(name.clone().into(), to_cel(&schema["additionalProperties"], value)),
                    Some(_) if value.is_null() => continue,
                    Some(field) => entries.insert(escape(name).into(), to_cel(field, value)),
                };
            }
            map(entries)
        }
    }
}

fn escape(field: &str) -> String {
    let escapes = [("__", "__underscores__"), (".", "__dot__"), ("-", "__dash__"), ("/", "__slash__")];
    escapes.into_iter().fold(field.to_owned(), |name, (from, to)| name.replace(from, to))
}

/// The schema of the field that an expression reads as `name`.
pub(crate) fn field_schema<'a>(schema: &'a Json, name: &str) -> Option<&'a Json> {
    let name = reserved_word(name).unwrap_or(name);
    let fields = schema["properties"].as_object()?;
    fields.get(name).or_else(|| Some(fields.iter().find(|(field, _)| escape(field) == name)?.1))
}

/// The reserved word for which a field name such as `__namespace__` stands.
pub(crate) fn reserved_word(field: &str) -> Option<&str> {
    let word = field.strip_prefix("__")?.strip_suffix("__")?;
    RESERVED.split(' ').any(|reserved| reserved == word).then_some(word)
}

/// Whether a string has OpenAPI's format `duration`.
#[must_use]
pub fn is_duration(text: &str) -> bool {
    duration(text).is_some()
}

/// Parses a duration in Go's format, such as `-1.5h`, or else one with more units, such as `1d12h` or `3 weeks`.
fn duration(text: &str) -> Option<Value> {
    static GO: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^[-+]?(([0-9]+\.?[0-9]*|\.[0-9]+)(ns|us|µs|ms|s|m|h))+$").expect("a valid pattern")
    });
    static PART: LazyLock<Regex> = LazyLock::new(|| Regex::new("([0-9]+) *([A-Za-zµ]+)").expect("a valid pattern"));
    if matches!(text, "0" | "+0" | "-0") {
        return Some(Value::Duration(TimeDelta::zero()));
    }

    if GO.is_match(text)
        && let Ok(duration) = time::duration(Arc::new(text.to_owned()))
    {
        return Some(duration);
    }

    let mut sum = None;
    for part in PART.captures_iter(text) {
        let Some(unit) = duration_unit(&part[2].to_lowercase()) else { continue };
        let count: i64 = part[1].parse().ok()?;
        let length = TimeDelta::nanoseconds(unit.num_nanoseconds()?.checked_mul(count)?);
        sum = Some(length.checked_add(&sum.unwrap_or_default())?);
    }

    sum.map(Value::Duration)
}

fn duration_unit(word: &str) -> Option<TimeDelta> {
    let units = [
        ("ns", "nano", TimeDelta::nanoseconds(1)),
        ("us µs", "micro", TimeDelta::microseconds(1)),
        ("ms", "milli", TimeDelta::milliseconds(1)),
        ("s", "sec", TimeDelta::seconds(1)),
        ("m", "min", TimeDelta::minutes(1)),
        ("h hr", "hour", TimeDelta::hours(1)),
        ("d", "day", TimeDelta::days(1)),
        ("w wk", "week", TimeDelta::weeks(1)),
    ];
    let found = units.iter().find(|(short, stem, _)| short.split(' ').any(|it| it == word) || word.starts_with(stem));
    found.map(|(.., length)| *length)
}

/// Converts a value that `for_library` has returned. An empty optional value becomes null.
pub(crate) fn to_json(value: &Value) -> Result<Json, String> {
    if let Some(wrapped) = as_optional(value) {
        return wrapped.value().map_or(Ok(Json::Null), to_json);
    }

    match value {
        Value::Null => Ok(Json::Null),
        Value::Bool(value) => Ok((*value).into()),
        Value::Int(value) => Ok((*value).into()),
        Value::UInt(value) => Ok((*value).into()),
        Value::Float(value) => Ok((*value).into()),
        Value::String(text) => Ok(text.as_str().into()),
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(entries) => {
            let members = entries.map.iter().map(|(key, value)| match key {
                Key::String(name) => Ok((name.to_string(), to_json(value)?)),
                _ => Err(wrong_type(&key.into(), "a string as the key")),
            });
            members.collect::<Result<_, _>>().map(Json::Object)
        }
        _ => Err(wrong_type(value, "a value that JSON has")),
    }
}
