//! JSON conversion for the fields of the generated types. A mistyped value does not fail the whole object: it is read
//! as its type's default and recorded as a [`ValueTypeError`].

use std::{collections::BTreeMap, fmt};

use minipod_proto::v1;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

/// The fields that a struct does not know. They are written back as they were read.
pub type OtherFields = BTreeMap<String, Json>;

/// A value that does not fit the type of its field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueTypeError {
    /// For example `spec.ports[0].port`.
    pub path: String,
    /// For example `an integer`.
    pub wanted: &'static str,
}

impl ValueTypeError {
    /// Whether the value is the one at `path`, or a part of it.
    #[must_use]
    pub fn is_within(&self, path: &str) -> bool {
        self.path.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    }
}

impl fmt::Display for ValueTypeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.path.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}want {}", self.path, self.wanted)
    }
}

/// The type of a field.
pub trait JsonField {
    /// Parses `json` into `self`, which must be empty.
    fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>);

    /// The JSON form; null for an absent value.
    fn write(&self) -> Json;
}

fn add_type_error(wanted: &'static str, type_errors: &mut Vec<ValueTypeError>) {
    type_errors.push(ValueTypeError { path: String::new(), wanted });
}

/// Reads a nested value, and prefixes the paths of its type errors with `step`.
fn read_part(part: &mut dyn JsonField, json: Json, step: fmt::Arguments, type_errors: &mut Vec<ValueTypeError>) {
    let known = type_errors.len();
    part.read(json, type_errors);
    for type_error in &mut type_errors[known..] {
        let dot = if type_error.path.is_empty() || type_error.path.starts_with('[') { "" } else { "." };
        type_error.path = format!("{step}{dot}{}", type_error.path);
    }
}

/// The fields of a JSON object. In Kubernetes' JSON, null means absent.
fn present_fields(json: Json, type_errors: &mut Vec<ValueTypeError>) -> Map<String, Json> {
    let Json::Object(mut fields) = json else {
        add_type_error("a map", type_errors);
        return Map::new();
    };
    fields.retain(|_, value| !value.is_null());
    fields
}

/// Reads the fields of a struct.
pub(crate) struct FieldReader<'a> {
    fields: Map<String, Json>,
    type_errors: &'a mut Vec<ValueTypeError>,
}

impl<'a> FieldReader<'a> {
    pub fn new(json: Json, type_errors: &'a mut Vec<ValueTypeError>) -> Self {
        FieldReader { fields: present_fields(json, type_errors), type_errors }
    }

    pub fn take(&mut self, name: &str, field: &mut dyn JsonField) {
        if let Some(json) = self.fields.swap_remove(name) {
            read_part(field, json, format_args!("{name}"), self.type_errors);
        }
    }

    pub fn take_required(&mut self, name: &str, field: &mut dyn JsonField) {
        let json = self.fields.swap_remove(name).unwrap_or_default();
        read_part(field, json, format_args!("{name}"), self.type_errors);
    }

    pub fn rest(self) -> OtherFields {
        self.fields.into_iter().collect()
    }
}

/// Writes the fields of a struct.
#[derive(Default)]
pub(crate) struct FieldWriter(Map<String, Json>);

impl FieldWriter {
    pub fn put(&mut self, name: &str, field: &dyn JsonField) {
        self.0.extend(Some(field.write()).filter(|json| !json.is_null()).map(|json| (name.to_owned(), json)));
    }

    pub fn put_unless_empty(&mut self, name: &str, field: &dyn JsonField) {
        let json = field.write();
        let is_empty = match &json {
            Json::Array(items) => items.is_empty(),
            Json::Object(fields) => fields.is_empty(),
            scalar => scalar.is_null() || *scalar == false || *scalar == 0 || *scalar == "",
        };
        self.0.extend((!is_empty).then(|| (name.to_owned(), json)));
    }

    pub fn finish(mut self, other_fields: &OtherFields) -> Json {
        self.0.extend(other_fields.clone());
        Json::Object(self.0)
    }
}

impl JsonField for String {
    fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {
        match json {
            Json::String(text) => *self = text,
            _ => add_type_error("text", type_errors),
        }
    }

    fn write(&self) -> Json {
        self.as_str().into()
    }
}

impl JsonField for bool {
    fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {
        json.as_bool().map_or_else(|| add_type_error("true or false", type_errors), |value| *self = value);
    }

    fn write(&self) -> Json {
        (*self).into()
    }
}

impl JsonField for i64 {
    fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {
        json.as_i64().map_or_else(|| add_type_error("an integer", type_errors), |value| *self = value);
    }

    fn write(&self) -> Json {
        (*self).into()
    }
}

impl JsonField for Json {
    fn read(&mut self, json: Json, _: &mut Vec<ValueTypeError>) {
        *self = json;
    }

    fn write(&self) -> Json {
        self.clone()
    }
}

/// A malformed time counts as absent and is not an error, so that a controller can replace it.
impl JsonField for Option<v1::Time> {
    fn read(&mut self, json: Json, _: &mut Vec<ValueTypeError>) {
        *self = json.as_str().and_then(|text| text.parse().ok());
    }

    fn write(&self) -> Json {
        json!(self)
    }
}

impl<T: JsonField + Default> JsonField for Option<T> {
    fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {
        self.insert(T::default()).read(json, type_errors);
    }

    fn write(&self) -> Json {
        self.as_ref().map_or(Json::Null, JsonField::write)
    }
}

/// A mistyped item stays in the list, because an empty list often means "all".
impl<T: JsonField + Default> JsonField for Vec<T> {
    fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {
        let Json::Array(items) = json else { return add_type_error("a list", type_errors) };
        self.reserve_exact(items.len());
        self.resize_with(items.len(), T::default);
        for (index, (item, json)) in self.iter_mut().zip(items).enumerate() {
            read_part(item, json, format_args!("[{index}]"), type_errors);
        }
    }

    fn write(&self) -> Json {
        self.iter().map(JsonField::write).collect()
    }
}

/// A key with null stays, with an empty value. A selector without it would match more pods.
impl<T: JsonField + Default> JsonField for BTreeMap<String, T> {
    fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {
        let Json::Object(fields) = json else { return add_type_error("a map", type_errors) };
        for (key, json) in fields {
            let mut value = T::default();
            if !json.is_null() {
                read_part(&mut value, json, format_args!("{key}"), type_errors);
            }
            self.insert(key, value);
        }
    }

    fn write(&self) -> Json {
        self.iter().map(|(key, value)| (key.clone(), value.write())).collect()
    }
}

/// A number, or a string such as the name of a port or `25%`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IntOrString {
    /// The number.
    Int(i64),
    /// The string.
    String(String),
}

impl Default for IntOrString {
    fn default() -> Self {
        IntOrString::Int(0)
    }
}

impl fmt::Display for IntOrString {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IntOrString::Int(number) => number.fmt(formatter),
            IntOrString::String(text) => text.fmt(formatter),
        }
    }
}

impl JsonField for IntOrString {
    fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {
        match (json.as_i64(), json) {
            (Some(number), _) => *self = IntOrString::Int(number),
            (_, Json::String(text)) => *self = IntOrString::String(text),
            _ => add_type_error("an integer or text", type_errors),
        }
    }

    fn write(&self) -> Json {
        match self {
            IntOrString::Int(number) => number.write(),
            IntOrString::String(text) => text.write(),
        }
    }
}

/// Removes the absent fields of a message. A label with null stays, with an empty value.
fn remove_nulls(json: &mut Json) {
    match json {
        Json::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            for (name, value) in fields {
                match value {
                    Json::Object(labels) if name == "matchLabels" => {
                        labels.values_mut().filter(|value| value.is_null()).for_each(|value| *value = "".into());
                    }
                    value => remove_nulls(value),
                }
            }
        }
        Json::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

fn read_message<T: DeserializeOwned>(
    message: &mut T,
    mut json: Json,
    wanted: &'static str,
    type_errors: &mut Vec<ValueTypeError>,
) {
    remove_nulls(&mut json);
    T::deserialize(&json).map_or_else(|_| add_type_error(wanted, type_errors), |read| *message = read);
}

/// The messages of minipod-proto are read completely or not at all.
macro_rules! messages {
    ($($name:ident)*) => {$(
        impl JsonField for v1::$name {
            fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {
                read_message(self, json, concat!("a ", stringify!($name)), type_errors);
            }

            fn write(&self) -> Json {
                json!(self)
            }
        }
    )*};
}

messages!(HostPathVolumeSource LabelSelector LocalObjectReference NfsVolumeSource NodeSelector ObjectReference Toleration);
