//! The fields of every object and their types. `build.rs` generates these tables from core.proto and documents.proto.

/// A JSON object with known fields.
#[derive(Debug)]
pub struct Message {
    /// Name in the .proto file, for example `PodSpec`.
    pub name: &'static str,
    /// The fields, in declaration order.
    pub fields: &'static [Field],
}

/// One field of a [`Message`].
#[derive(Debug)]
pub struct Field {
    /// JSON name.
    pub name: &'static str,
    /// How many values the field holds.
    pub cardinality: Cardinality,
    /// The type of each value.
    pub value: Value,
}

/// How many values a field holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cardinality {
    /// One value.
    One,
    /// A JSON array.
    List,
    /// A JSON object with arbitrary keys.
    Map,
}

/// The type of a value in JSON.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs)]
pub enum Value {
    String,
    Bool,
    Int32,
    Int64,
    /// Base64 text.
    Bytes,
    /// A string or a number.
    Quantity,
    /// An RFC 3339 timestamp.
    Time,
    /// An RFC 3339 timestamp with microseconds.
    MicroTime,
    IntOrString,
    Message(&'static Message),
}

include!(concat!(env!("OUT_DIR"), "/schema.rs"));

/// The message with this name, for example `PodSpec`.
pub fn message(name: &str) -> Option<&'static Message> {
    MESSAGES.iter().copied().find(|message| message.name == name)
}

impl Message {
    /// The field with that JSON name.
    pub fn field(&self, name: &str) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.name == name)
    }
}
