//! Describes the structure of a value for server-side apply, for Kubernetes' kinds and for custom resources alike.

use serde_json::Value as Json;

use crate::{
    elements,
    table::{Field, Message, OBJECT_META, Shape},
    text,
};

/// The schema of one value.
#[derive(Debug, Clone, Copy)]
pub enum Schema<'a> {
    /// Nothing is known. Maps are merged by their keys, and lists are replaced.
    Any,
    /// The value is replaced as a whole.
    Atomic,
    /// An object in one of Kubernetes' kinds.
    Message(&'static Message),
    /// A list or a map in one of Kubernetes' kinds.
    Collection(&'static Field),
    /// A whole custom resource with this OpenAPI schema.
    Resource(&'a Json),
    /// A value in a custom resource.
    OpenApi(&'a Json),
}

/// How the elements of a list are identified.
pub(crate) enum Elements<'a> {
    /// The elements have no identity: the list is replaced as a whole.
    Atomic,
    ByValue,
    /// By the values of these fields.
    ByKeys(Vec<&'a str>),
}

impl<'a> Schema<'a> {
    fn of_values(field: &'static Field) -> Schema<'a> {
        field.message().map_or(Schema::Atomic, Schema::Message)
    }

    /// The schema of a member of this object, and whether the member is a named field (`true`) or an entry of a map
    /// (`false`).
    pub(crate) fn member(self, name: &str) -> (Schema<'a>, bool) {
        match self {
            Schema::Message(message) => match message.field(name) {
                Some(field) if field.is_atomic => (Schema::Atomic, true),
                Some(field) if field.shape == Shape::One => (Schema::of_values(field), true),
                Some(field) => (Schema::Collection(field), true),
                None => (Schema::Any, true),
            },
            Schema::Collection(field) => (Schema::of_values(field), false),
            Schema::Resource(_) if name == "metadata" => {
                (Message::named(OBJECT_META).map_or(Schema::Any, Schema::Message), true)
            }
            Schema::Resource(schema) | Schema::OpenApi(schema) => match schema["properties"].get(name) {
                Some(member) => (Schema::OpenApi(member), true),
                None => (Schema::OpenApi(&schema["additionalProperties"]), false),
            },
            Schema::Any | Schema::Atomic => (Schema::Any, false),
        }
    }

    /// Whether this object is replaced as a whole.
    pub(crate) fn is_atomic(self) -> bool {
        match self {
            Schema::Atomic => true,
            Schema::Message(message) => message.is_atomic,
            Schema::OpenApi(schema) => schema["x-kubernetes-map-type"] == "atomic",
            Schema::Any | Schema::Collection(_) | Schema::Resource(_) => false,
        }
    }

    /// How the elements of this list are identified, and the schema of an element.
    pub(crate) fn elements(self) -> (Elements<'a>, Schema<'a>) {
        let (kind, keys, element) = match self {
            Schema::Collection(field) => {
                (field.list_type, field.list_keys.split(',').collect(), Schema::of_values(field))
            }
            Schema::OpenApi(schema) => {
                let keys = elements(&schema["x-kubernetes-list-map-keys"]).iter().map(text).collect();
                (text(&schema["x-kubernetes-list-type"]), keys, Schema::OpenApi(&schema["items"]))
            }
            _ => return (Elements::Atomic, Schema::Atomic),
        };
        match kind {
            "map" => (Elements::ByKeys(keys), element),
            "set" => (Elements::ByValue, Schema::Atomic),
            _ => (Elements::Atomic, Schema::Atomic),
        }
    }

    /// The default of a member of this object.
    pub(crate) fn default_of(self, name: &str) -> Option<Json> {
        match self {
            Schema::Message(message) => serde_json::from_str(message.field(name)?.facts.default).ok(),
            Schema::OpenApi(schema) => schema["properties"][name].get("default").cloned(),
            _ => None,
        }
    }
}
