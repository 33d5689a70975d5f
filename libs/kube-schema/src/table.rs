//! Reads the build script's table of Kubernetes messages and their fields. The table is text and is parsed at its first
//! use, so that it costs no memory in a process that does not need it. Each field's `facts` (whether it is required,
//! its default and its allowed values) come from `facts.txt`.

use std::collections::HashMap;
use std::sync::{LazyLock, OnceLock};

use minipod_proto::{Kind, pod_defaults};

use crate::facts::{FACTS, FieldFacts, name_in_facts, read_facts};
use crate::json_names::{INLINE, RENAMED};

static TABLE: &str = include_str!(concat!(env!("OUT_DIR"), "/table.txt"));
static TEXTS: &str = include_str!(concat!(env!("OUT_DIR"), "/texts.txt"));
/// Sorted by name.
static MESSAGES: LazyLock<Vec<Message>> = LazyLock::new(read);

/// The message name of `metadata`.
pub(crate) const OBJECT_META: &str = "apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// The type of a Kubernetes object or of a part of one: a protobuf message, or in JSON an object with known fields.
#[derive(Debug)]
pub struct Message {
    /// The name with its package, such as `api.core.v1.Pod`.
    pub(crate) name: &'static str,
    /// The fields in protobuf.
    pub(crate) fields: Vec<Field>,
    /// The fields in JSON: like `fields`, but with those in `INLINE` flattened. Only these have `facts` set.
    pub(crate) members: Vec<Field>,
    /// Whether server-side apply replaces the object as a whole.
    pub(crate) is_atomic: bool,
    /// The position of the description in [`descriptions`].
    pub(crate) line: usize,
}

/// A field of a [`Message`].
#[derive(Debug, Clone)]
pub struct Field {
    /// The name in JSON.
    pub(crate) name: &'static str,
    /// The number in protobuf.
    pub(crate) number: u32,
    pub(crate) shape: Shape,
    /// The type of each value.
    pub(crate) value: Type,
    /// The position of [`Field::message`] in `MESSAGES`.
    message_index: Option<u16>,
    /// How a strategic merge patch changes the field: any of `merge` and `retainKeys`, separated by commas.
    pub(crate) patch_strategy: &'static str,
    /// The field by which a strategic merge patch identifies an element of this list.
    pub(crate) merge_key: &'static str,
    /// `atomic`, `set` or `map`; empty if the field is not a list.
    pub(crate) list_type: &'static str,
    /// The comma-separated fields that identify an element if `list_type` is `map`.
    pub(crate) list_keys: &'static str,
    /// Whether server-side apply replaces this map as a whole.
    pub(crate) is_atomic: bool,
    pub(crate) facts: FieldFacts,
    /// The position of the description in [`descriptions`].
    pub(crate) line: usize,
}

/// How many values a field holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    One,
    List,
    Map,
}

/// The type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    String,
    /// Base64 in JSON.
    Bytes,
    Bool,
    Int32,
    Int64,
    Double,
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    /// Any JSON value. In protobuf it is stored as JSON text.
    Json,
    /// A list of strings, which protobuf wraps in a message.
    Strings,
    /// The message of this name.
    Message(&'static str),
}

impl Message {
    /// The message of a kind, such as `v1` and `Pod`.
    #[must_use]
    pub fn of_kind(api_version: &str, kind: &str) -> Option<&'static Message> {
        let (group, version) = api_version.split_once('/').unwrap_or(("core", api_version));
        let package = group.split('.').next().unwrap_or_default();
        let family = match package {
            "apiextensions" => "apiextensions_apiserver.pkg.apis",
            "apiregistration" => "kube_aggregator.pkg.apis",
            _ => "api",
        };

        // Kinds such as DeleteOptions exist in every API group, and are defined once in `meta.v1`.
        Message::named(&format!("{family}.{package}.{version}.{kind}"))
            .or_else(|| Message::named(&format!("apimachinery.pkg.apis.meta.v1.{kind}")))
    }

    /// The message of one of the kinds that minipod knows; `None` for custom resources.
    #[must_use]
    pub fn of(kind: Kind) -> Option<&'static Message> {
        static BY_KIND: [OnceLock<Option<&Message>>; Kind::COUNT] = [const { OnceLock::new() }; Kind::COUNT];

        *BY_KIND[kind as usize].get_or_init(|| Message::of_kind(kind.api_version(), kind.name()))
    }

    pub(crate) fn named(name: &str) -> Option<&'static Message> {
        position(&MESSAGES, name).map(|index| &MESSAGES[index])
    }

    /// The name without its package, such as `Pod`.
    pub(crate) fn short_name(&self) -> &'static str {
        self.name.rsplit('.').next().unwrap_or_default()
    }

    /// The field of the JSON object with this name.
    pub(crate) fn field(&'static self, name: &str) -> Option<&'static Field> {
        self.members.iter().find(|field| field.name == name)
    }
}

impl Field {
    /// The message of the field's values, if they are objects with known fields. `None` also for the schema in a
    /// CustomResourceDefinition, because that schema is validated separately.
    pub(crate) fn message(&self) -> Option<&'static Message> {
        self.message_index.map(|index| &MESSAGES[usize::from(index)])
    }

    /// The name of the field's message, if JSON flattens that message into the parent (see `INLINE`).
    pub(crate) fn inline(&self) -> Option<&'static str> {
        match self.value {
            Type::Message(name) if INLINE.contains(&self.name) => Some(name),
            _ => None,
        }
    }

    /// Calls `visit` with each value in the JSON of this field.
    pub(crate) fn each_value(&self, json: &mut serde_json::Value, mut visit: impl FnMut(&mut serde_json::Value)) {
        match (self.shape, json) {
            (Shape::One, one) => visit(one),
            (Shape::List, serde_json::Value::Array(list)) => list.iter_mut().for_each(visit),
            (Shape::Map, serde_json::Value::Object(map)) => map.values_mut().for_each(visit),
            _ => {}
        }
    }
}

/// The description for each line of the table, encoded as a JSON string.
pub(crate) fn descriptions() -> Vec<&'static str> {
    TEXTS.lines().collect()
}

fn position(sorted: &[Message], name: &str) -> Option<usize> {
    sorted.binary_search_by_key(&name, |message| message.name).ok()
}

fn read() -> Vec<Message> {
    let mut messages: Vec<Message> = Vec::new();
    for (line, text) in TABLE.lines().enumerate() {
        match (text.strip_prefix(' '), messages.last_mut()) {
            (Some(words), Some(message)) => message.fields.push(read_field(words, line)),
            _ => {
                let (name, marker) = text.split_once(' ').unwrap_or((text, ""));
                let is_atomic = marker == "atomic";
                messages.push(Message { name, fields: Vec::new(), members: Vec::new(), is_atomic, line });
            }
        }
    }

    messages.sort_unstable_by_key(|message| message.name);
    link_fields(&mut messages);

    let facts: HashMap<(&str, &str), FieldFacts> = FACTS.lines().map(read_facts).collect();
    for index in 0..messages.len() {
        let name = messages[index].name;
        let mut members = members(&messages, name);
        let short = name_in_facts(name);
        members.iter_mut().for_each(|field| field.facts = facts.get(&(short, field.name)).copied().unwrap_or_default());
        messages[index].members = members;
    }

    // Templates take these defaults from the same table as Pods. A test compares that table with `facts.txt`.
    for shared in pod_defaults::ALL {
        if let Some(index) = position(&messages, &format!("api.core.v1.{}", shared.message))
            && let Some(field) = messages[index].members.iter_mut().find(|field| field.name == shared.field)
        {
            field.facts.default = shared.json;
        }
    }

    messages
}

/// Resolves the message of each field once, so that a walk through an object looks up no names.
fn link_fields(sorted: &mut [Message]) {
    let names: Vec<&str> = sorted.iter().map(|message| message.name).collect();

    for field in sorted.iter_mut().flat_map(|message| &mut message.fields) {
        if let Type::Message(name) = field.value
            && !name.contains("JSONSchemaProps")
            && let Ok(index) = names.binary_search(&name)
        {
            field.message_index = Some(u16::try_from(index).expect("the table has far fewer messages"));
        }
    }
}

fn members(messages: &[Message], name: &str) -> Vec<Field> {
    let fields = position(messages, name).into_iter().flat_map(|index| &messages[index].fields);
    fields
        .flat_map(|field| field.inline().map_or_else(|| vec![field.clone()], |inner| members(messages, inner)))
        .collect()
}

fn read_field(words: &'static str, line: usize) -> Field {
    let mut words = words.split(' ');
    let [name, number, shape, value, patch_strategy, merge_key, list_type, list_keys, map_type] =
        std::array::from_fn(|_| words.next().unwrap_or_default());
    let name = RENAMED.iter().find(|(old, _)| *old == name).map_or(name, |(_, new)| new);
    let shape = match shape {
        "list" => Shape::List,
        "map" => Shape::Map,
        _ => Shape::One,
    };

    let value = match value.rsplit('.').next().unwrap_or_default() {
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "bool" => Type::Bool,
        "int32" => Type::Int32,
        "int64" => Type::Int64,
        "double" => Type::Double,
        "Time" => Type::Time,
        "MicroTime" => Type::MicroTime,
        "Quantity" => Type::Quantity,
        "IntOrString" => Type::IntOrString,
        "FieldsV1" | "RawExtension" | "JSON" => Type::Json,
        "ExtraValue" | "Verbs" => Type::Strings,
        _ => Type::Message(value),
    };

    let number = number.parse().unwrap_or_default();
    let is_atomic = map_type == "atomic";
    let facts = FieldFacts::default();
    Field {
        name,
        number,
        shape,
        value,
        message_index: None,
        patch_strategy,
        merge_key,
        list_type,
        list_keys,
        is_atomic,
        facts,
        line,
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::schema;

    use super::*;

    #[test]
    fn the_defaults_of_pods_are_those_of_kubernetes() {
        let facts: HashMap<(&str, &str), FieldFacts> = FACTS.lines().map(read_facts).collect();
        for shared in pod_defaults::ALL {
            let message = format!("core.v1.{}", shared.message);
            assert_eq!(facts[&(message.as_str(), shared.field)].default, shared.json, "{shared:?}");
        }
    }

    /// Appends to `missing` the fields of minipod's message that Kubernetes' message lacks.
    fn compare(ours: &schema::Message, theirs: &'static Message, missing: &mut Vec<String>) {
        for field in ours.fields.iter().filter(|field| !["apiVersion", "kind"].contains(&field.name)) {
            match (theirs.field(field.name), field.value) {
                (None, _) => missing.push(format!("{}.{}", ours.name, field.name)),
                (Some(found), schema::Value::Message(inner)) => {
                    found.message().into_iter().for_each(|message| compare(inner, message, missing));
                }
                (Some(_), _) => {}
            }
        }
    }

    #[test]
    fn the_fields_of_minipod_have_the_same_names_here() {
        let mut missing = Vec::new();
        for kind in Kind::ALL {
            let theirs = Message::of_kind(kind.api_version(), kind.name()).expect("a kind of Kubernetes");
            schema::message(kind.name()).into_iter().for_each(|ours| compare(ours, theirs, &mut missing));
            let has_status = theirs.field("status").is_some();
            assert!(!kind.is_document() || has_status == kind.has_status(), "the mark Status of {kind}");
        }

        missing.sort();
        missing.dedup();
        assert_eq!(missing.join(" "), "");
        assert_eq!(descriptions().len(), TABLE.lines().count());
        assert!(MESSAGES.is_sorted_by(|earlier, later| earlier.name < later.name), "no name occurs twice");
    }

    #[test]
    fn every_fact_is_about_a_field_of_the_table() {
        for ((name, field), _) in FACTS.lines().map(read_facts) {
            let message = MESSAGES.iter().find(|message| message.name.ends_with(&format!(".{name}")));
            assert!(message.and_then(|message| message.field(field)).is_some(), "{name} {field}");
        }
    }
}
