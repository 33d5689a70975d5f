//! Chooses the Rust type for each protobuf message and field. `facts` is minipod-kube-schema's field metadata table,
//! which has defaults and enum values (`words`).

use std::collections::{BTreeMap, HashMap};

use crate::choices::{AS_JSON, ENUMS, KINDS, OF_PROTO, ONLY_FIELDS, REQUIRED, SAME_TYPE, TYPE_NAMES};
use crate::definitions::{Definition, Failure, FieldDefinition};
use crate::facts::{FieldFacts, name_in_facts, read_facts};
use crate::json_names::{INLINE, RENAMED};

/// The types by their Rust names.
#[derive(Default)]
pub struct Model {
    pub structs: BTreeMap<String, Struct>,
    pub enums: BTreeMap<&'static str, Enum>,
}

pub struct Struct {
    /// The name of the message, such as `core.v1.Service`.
    pub message: String,
    pub is_kind: bool,
    pub members: Vec<Member>,
}

pub struct Member {
    /// The name in JSON.
    pub name: String,
    /// The Rust type, without the `Option`.
    pub value: String,
    pub is_optional: bool,
    /// Whether 0, false or an empty value is written too.
    pub keeps_zero: bool,
    pub is_needed: bool,
}

#[derive(PartialEq)]
pub struct Enum {
    pub words: Vec<String>,
    /// The default value for an absent field; empty if there is none.
    pub default: String,
}

struct Builder<'a> {
    messages: HashMap<&'a str, &'a Definition>,
    facts: HashMap<(&'a str, &'a str), FieldFacts>,
    model: Model,
}

impl Model {
    pub fn of(definitions: &[Definition], facts: &'static str) -> Result<Model, Failure> {
        let messages = definitions.iter().map(|message| (name_in_facts(&message.name), message)).collect();
        let mut builder = Builder { messages, facts: facts.lines().map(read_facts).collect(), model: Model::default() };
        for kind in KINDS.split_whitespace() {
            builder.add_struct(kind)?;
        }
        match ENUMS.iter().find(|(name, ..)| !builder.model.enums.contains_key(name)) {
            Some((name, ..)) => Err(format!("no field has the enum {name}").into()),
            None => Ok(builder.model),
        }
    }
}

impl Builder<'_> {
    /// Returns the name of the struct.
    fn add_struct(&mut self, message: &str) -> Result<String, Failure> {
        let message = look_up(&SAME_TYPE, message).unwrap_or(message);
        let name = look_up(&TYPE_NAMES, message).unwrap_or(last_part(message)).to_owned();
        match self.model.structs.get(&name) {
            Some(known) if known.message == message => return Ok(name),
            Some(known) => return Err(format!("{} and {message} need two names: see TYPE_NAMES", known.message).into()),
            None => {}
        }

        let is_kind = KINDS.split_whitespace().any(|kind| kind == message);
        let mut members = Vec::new();
        self.add_members(message, message, &name, &mut members)?;
        self.model.structs.insert(name.clone(), Struct { message: message.to_owned(), is_kind, members });
        Ok(name)
    }

    /// Adds the fields of `source`, which is `owner` or a message that JSON flattens into it.
    fn add_members(&mut self, source: &str, owner: &str, name: &str, members: &mut Vec<Member>) -> Result<(), Failure> {
        let definition = *self.messages.get(source).ok_or_else(|| format!("there is no message {source}"))?;
        let only = look_up(&ONLY_FIELDS, last_part(source));
        for field in &definition.fields {
            // Only message type names contain dots.
            if INLINE.contains(&field.name.as_str()) && field.value.contains('.') {
                self.add_members(name_in_facts(&field.value), owner, name, members)?;
            } else if field.name != "metadata" && only.is_none_or(|only| only.split(' ').any(|kept| kept == field.name))
            {
                members.push(self.member(field, owner, name)?);
            }
        }

        Ok(())
    }

    fn member(&mut self, field: &FieldDefinition, owner: &str, owner_name: &str) -> Result<Member, Failure> {
        let name = look_up(&RENAMED, &field.name).unwrap_or(field.name.as_str());
        let path = format!("{owner_name}.{name}");
        let facts = self.facts.get(&(owner, name)).copied().unwrap_or_default();
        let is_needed = REQUIRED.split_whitespace().any(|needed| needed == path);

        // In Go, such a field is a pointer: 0, false or the empty string differs from an unset field.
        let is_pointer = facts.keeps_zero && !["0", "false", "\"\""].contains(&facts.default) && !is_needed;
        let shape = field.shape;
        let value = field.value.as_str();
        let message = name_in_facts(value);
        let (single, is_optional) = match last_part(value) {
            "string" if let Some(name) = self.add_enum(&path, facts)? => (name.to_owned(), false),
            "string" | "bytes" => ("String".to_owned(), is_pointer),
            "bool" => ("bool".to_owned(), is_pointer),
            "int32" | "int64" => ("i64".to_owned(), is_pointer),
            "Quantity" => ("String".to_owned(), true),
            "Time" => ("v1::Time".to_owned(), true),
            "IntOrString" => ("IntOrString".to_owned(), true),
            _ if AS_JSON.contains(&message) => ("Json".to_owned(), false),
            _ if let Some(name) = look_up(&OF_PROTO, message) => (format!("v1::{name}"), facts.default != "{}"),
            _ => (self.add_struct(message)?, facts.default != "{}"),
        };
        let (value, is_optional, keeps_zero) = match shape {
            "list" => (format!("Vec<{single}>"), false, false),
            "map" => (format!("BTreeMap<String, {single}>"), false, false),
            _ => (single, is_optional, is_optional || facts.keeps_zero || facts.default == "{}"),
        };
        Ok(Member { name: name.to_owned(), value, is_optional, keeps_zero, is_needed })
    }

    /// The name of a field's enum, if it has one.
    fn add_enum(&mut self, path: &str, facts: FieldFacts) -> Result<Option<&'static str>, Failure> {
        let found = ENUMS.iter().find(|(_, fields, _)| fields.split_whitespace().any(|field| field == path));
        let Some(&(name, _, given)) = found else { return Ok(None) };
        let words = if given.is_empty() { facts.allowed } else { given };
        let new =
            Enum { words: words.split(',').map(str::to_owned).collect(), default: facts.default.replace('"', "") };
        if words.is_empty() || self.model.enums.get(name).is_some_and(|known| *known != new) {
            return Err(format!("{path} has no words, or other words or another default than the enum {name}").into());
        }

        self.model.enums.insert(name, new);
        Ok(Some(name))
    }
}

fn look_up(table: &[(&str, &'static str)], key: &str) -> Option<&'static str> {
    table.iter().find(|(name, _)| *name == key).map(|(_, value)| *value)
}

fn last_part(message: &str) -> &str {
    message.rsplit('.').next().unwrap_or_default()
}
