//! Reads the table of messages and fields that `build.rs` has written. The table is text and is read at its first use,
//! so that it costs no memory in a process that does not need it.

use std::collections::HashMap;
use std::sync::LazyLock;

static TABLE: &str = include_str!(concat!(env!("OUT_DIR"), "/table.txt"));
static TEXTS: &str = include_str!(concat!(env!("OUT_DIR"), "/texts.txt"));
static MESSAGES: LazyLock<HashMap<&str, Message>> = LazyLock::new(read);

/// Fields whose own fields stand directly in their parent in JSON. The .proto files do not say that.
const INLINE: [&str; 5] =
    ["ephemeralContainerCommon", "handler", "localObjectReference", "persistentVolumeSource", "volumeSource"];
/// Fields whose names in JSON are not those in the .proto files.
const RENAMED: [(&str, &str); 1] = [("uID", "uid")];

/// A JSON object with known fields.
#[derive(Debug)]
pub struct Message {
    /// The name with its package, such as `api.core.v1.Pod`.
    pub(crate) name: &'static str,
    pub(crate) fields: Vec<Field>,
    /// The position of the description in [`descriptions`].
    pub(crate) line: usize,
}

/// A field of a [`Message`].
#[derive(Debug)]
pub(crate) struct Field {
    /// The name in JSON.
    pub name: &'static str,
    /// The number in protobuf.
    pub number: u32,
    pub shape: Shape,
    /// The type of each value.
    pub value: Type,
    /// How a strategic merge patch changes the field: any of `merge` and `retainKeys`, separated by commas.
    pub patch_strategy: &'static str,
    /// The field by which a strategic merge patch finds an element of this list.
    pub merge_key: &'static str,
    /// `atomic`, `set` or `map`; empty if the field is no list.
    pub list_type: &'static str,
    /// The fields that identify an element of a list of the type `map`, separated by commas.
    pub list_keys: &'static str,
    /// The position of the description in [`descriptions`].
    pub line: usize,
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
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    /// Any JSON value. Protobuf has its text.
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
        // Options such as DeleteOptions belong to every group.
        Message::named(&format!("api.{package}.{version}.{kind}"))
            .or_else(|| Message::named(&format!("apimachinery.pkg.apis.meta.v1.{kind}")))
    }

    pub(crate) fn named(name: &str) -> Option<&'static Message> {
        MESSAGES.get(name)
    }

    /// The fields of the JSON object.
    pub(crate) fn json_fields(&'static self) -> Vec<&'static Field> {
        let fields = self.fields.iter();
        fields.flat_map(|field| field.inline().map_or_else(|| vec![field], Message::json_fields)).collect()
    }

    /// The field of the JSON object with this name.
    pub(crate) fn field(&'static self, name: &str) -> Option<&'static Field> {
        self.fields.iter().find_map(|field| match field.inline() {
            Some(inner) => inner.field(name),
            None => (field.name == name).then_some(field),
        })
    }
}

impl Field {
    /// The message of the field's values, if they are objects with known fields.
    pub fn message(&self) -> Option<&'static Message> {
        if let Type::Message(name) = self.value { Message::named(name) } else { None }
    }

    /// The field's message, if the fields of that message stand in the parent.
    pub fn inline(&self) -> Option<&'static Message> {
        INLINE.contains(&self.name).then(|| self.message()).flatten()
    }
}

/// The description of each line of the table, as the text of a JSON string.
pub(crate) fn descriptions() -> Vec<&'static str> {
    TEXTS.lines().collect()
}

fn read() -> HashMap<&'static str, Message> {
    let mut messages: Vec<Message> = Vec::new();
    for (line, text) in TABLE.lines().enumerate() {
        match (text.strip_prefix(' '), messages.last_mut()) {
            (Some(words), Some(message)) => message.fields.push(read_field(words, line)),
            _ => messages.push(Message { name: text, fields: Vec::new(), line }),
        }
    }
    messages.into_iter().map(|message| (message.name, message)).collect()
}

fn read_field(words: &'static str, line: usize) -> Field {
    let mut words = words.split(' ');
    let [name, number, shape, value, patch_strategy, merge_key, list_type, list_keys] =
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
        "Time" => Type::Time,
        "MicroTime" => Type::MicroTime,
        "Quantity" => Type::Quantity,
        "IntOrString" => Type::IntOrString,
        "FieldsV1" | "RawExtension" => Type::Json,
        "ExtraValue" | "Verbs" => Type::Strings,
        _ => Type::Message(value),
    };
    let number = number.parse().unwrap_or_default();
    Field { name, number, shape, value, patch_strategy, merge_key, list_type, list_keys, line }
}

#[cfg(test)]
mod tests {
    use minipod_proto::{Kind, schema};

    use super::*;

    /// Adds the fields of minipod's message that Kubernetes' message lacks.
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
            compare(schema::message(kind.name()).expect("a message"), theirs, &mut missing);
        }
        missing.sort();
        missing.dedup();
        // These fields came after Kubernetes 1.33.
        let newer = "Container.restartPolicyRules EnvVarSource.fileKeyRef EphemeralContainer.restartPolicyRules \
            NodeStatus.declaredFeatures PodSpec.hostnameOverride PodStatus.allocatedResources PodStatus.resources";
        assert_eq!(missing.join(" "), newer);
        assert_eq!(descriptions().len(), TABLE.lines().count());
    }
}
