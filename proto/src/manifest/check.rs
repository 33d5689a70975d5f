//! Checks a manifest's parse tree against the schema. Reports all problems at once, and builds the JSON value that
//! serde reads into the types.
//!
//! Unlike the checker of `minipod-kube-schema`, this one reads text that a person wrote: it tracks lines, quoting and
//! duplicate keys, and accepts only the fields that minipod supports.

use std::collections::HashMap;

use serde_json::Value as Json;

use super::{
    plain::resolve,
    spaces,
    tree::{Key, Map, Node, Tree},
};
use crate::{
    Kind, base64,
    problem::{Problem, Problems, near, quoted},
    quantity::Quantity,
    schema::{Cardinality, Field, Message, Value},
    unsupported,
    v1::{Object, Time},
};

/// The object types (protobuf messages) in which the checker looks for an unknown field. If one of them has the field,
/// the error can say where the field belongs.
const ELSEWHERE: [&str; 5] = ["PodSpec", "Container", "ObjectMeta", "PodSecurityContext", "SecurityContext"];
const TIME: &str = "a time such as 2026-01-31T12:00:00Z";

/// Collects validation errors while walking a tree.
#[derive(Default)]
pub(super) struct Checker {
    path: String,
    /// If the current object comes from a running cluster: the length of `path` at the root of this object.
    exported: Option<usize>,
    /// Whether the checker is inside a Secret's data. Error messages must not quote these values, because they end up
    /// in logs.
    is_secret: bool,
    /// Additional checks for the kinds whose fields this crate does not know. If this is set, the checker also accepts
    /// custom resources, see [`super::parse_all`].
    pub more_checks: Option<fn(&Object) -> Vec<Problem>>,
    pub problems: Problems,
}

impl Checker {
    pub(super) fn problem(&mut self, line: u32, message: String) {
        self.problems.push(Problem { line, ..Problem::new(self.path.clone(), message) });
    }

    /// Records a problem with a field below the current path.
    pub(super) fn problem_at(&mut self, field: &str, line: u32, message: String) {
        self.within(field, |checker| checker.problem(line, message));
    }

    /// Whether the walk is below the root of the document, as in the items of a list.
    pub(super) fn is_nested(&self) -> bool {
        !self.path.is_empty()
    }

    /// Calls `run` for an object that comes from a running cluster. In such an object, fields that only a server writes
    /// are dropped instead of rejected.
    pub(super) fn exported<T>(&mut self, run: impl FnOnce(&mut Checker) -> T) -> T {
        self.exported = Some(self.path.len());
        let result = run(self);
        self.exported = None;
        result
    }

    /// Whether an unknown field is dropped instead of rejected. In an exported object, that applies to fields that only
    /// a server writes, and so to every unknown field in the status. In any object, it applies to unsupported fields
    /// whose value has no effect.
    fn is_left_out(&self, message: &Message, key: &Key, value: &Node) -> bool {
        let within = self.exported.and_then(|start| self.path.get(start..));
        let is_status = within.is_some_and(|path| path.trim_start_matches('.').starts_with("status"));
        is_status
            || (within.is_some() && unsupported::is_of_server(message.name, &key.name))
            || unsupported::is_empty_unsupported_field(message.name, &key.name, value)
    }

    /// Calls `run` with `suffix` appended to the path.
    pub(super) fn within<T>(&mut self, suffix: &str, run: impl FnOnce(&mut Checker) -> T) -> T {
        let length = self.path.len();
        if !self.path.is_empty() && !suffix.starts_with('[') {
            self.path.push('.');
        }
        self.path.push_str(suffix);
        let result = run(self);
        self.path.truncate(length);
        result
    }

    /// The JSON value of an object of this kind. It is complete only if the checker has found no problems.
    pub(super) fn object(&mut self, kind: Kind, node: &Node) -> Json {
        match crate::schema::message(kind.name()) {
            Some(message) => self.message(message, node),
            None => self.open_object(node),
        }
    }

    /// The JSON value of an object of which this crate knows only the metadata.
    fn open_object(&mut self, node: &Node) -> Json {
        let Tree::Map(map) = &node.tree else { return self.wrong(node, "a map") };
        self.duplicates(map);
        let field = |(key, value): &(Key, Node)| {
            let meta =
                crate::schema::message("ObjectMeta").filter(|_| key.name == "metadata" && value.tree != Tree::Null);
            let json = self.within(&segment(key), |checker| match meta {
                Some(meta) => checker.message(meta, value),
                None => {
                    checker.nested_duplicates(value);
                    value.to_value()
                }
            });
            (key.name.clone(), json)
        };
        map.iter().map(field).collect()
    }

    fn nested_duplicates(&mut self, node: &Node) {
        match &node.tree {
            Tree::Map(map) => {
                self.duplicates(map);
                map.iter()
                    .for_each(|(key, value)| self.within(&segment(key), |checker| checker.nested_duplicates(value)));
            }
            Tree::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.within(&format!("[{index}]"), |checker| checker.nested_duplicates(item));
                }
            }
            _ => {}
        }
    }

    /// Reports duplicate keys.
    pub(super) fn duplicates(&mut self, map: &Map) {
        let mut first: HashMap<&str, u32> = HashMap::with_capacity(map.len());
        for (key, _) in map {
            if let Some(line) = first.get(key.name.as_str()) {
                let also = if *line > 0 { format!(", first on line {line}") } else { String::new() };
                self.problem_at(&segment(key), key.line, format!("duplicate key{also}"));
            } else {
                first.insert(&key.name, key.line);
            }
        }
    }

    fn message(&mut self, message: &'static Message, node: &Node) -> Json {
        let Tree::Map(map) = &node.tree else { return self.wrong(node, "a map") };
        self.duplicates(map);
        let mut json = serde_json::Map::with_capacity(map.len());
        for (key, value) in map {
            let Some(field) = message.field(&key.name) else {
                if self.is_left_out(message, key, value) {
                    continue;
                }
                self.within(&segment(key), |checker| checker.unknown(message, key));
                continue;
            };

            // A field with the value null counts as absent.
            if value.tree == Tree::Null {
                continue;
            }

            self.within(field.name, |checker| {
                if let Some(why) = unsupported::refused(message.name, field.name, value) {
                    checker.problem(value.line, format!("known to Kubernetes, not supported by minipod: {why}"));
                }
                checker.is_secret = message.name == "Secret" && matches!(field.name, "data" | "stringData");
                let converted = checker.field(field, value);
                checker.is_secret = false;
                json.insert(field.name.to_owned(), converted);
            });
        }

        Json::Object(json)
    }

    fn unknown(&mut self, message: &Message, key: &Key) {
        if let Some(space) = spaces::name(&key.name) {
            return self.problem(key.line, format!("unknown field, its name has {space}: want plain spaces"));
        }

        let mut others = ELSEWHERE.into_iter().filter_map(crate::schema::message);
        let text = if let Some(why) = unsupported::why_not_in_schema(message.name, &key.name) {
            format!("known to Kubernetes, not supported by minipod: {why}")
        } else if let Some(meant) = near(&key.name, message.fields.iter().map(|field| field.name)) {
            format!("unknown field, did you mean {meant}?")
        } else if let Some(other) = others.find(|other| other.field(&key.name).is_some()) {
            format!("unknown field of {}, it belongs to {}", message.name, other.name)
        } else {
            format!("unknown field of {}", message.name)
        };
        self.problem(key.line, text);
    }

    fn field(&mut self, field: &Field, node: &Node) -> Json {
        match field.cardinality {
            Cardinality::One => self.one(field.value, node),
            Cardinality::List => {
                let Tree::List(items) = &node.tree else { return self.wrong(node, "a list") };
                let each = |(index, item): (usize, &Node)| match (&item.tree, field.value) {
                    // Kubernetes' API reads null as an empty string. In a manifest it is more likely a mistake.
                    (Tree::Null, Value::String) if self.exported.is_some() => Json::String(String::new()),
                    _ => self.within(&format!("[{index}]"), |checker| checker.one(field.value, item)),
                };
                Json::Array(items.iter().enumerate().map(each).collect())
            }
            Cardinality::Map => {
                let Tree::Map(map) = &node.tree else { return self.wrong(node, "a map") };
                self.duplicates(map);
                let each = |(key, item): &(Key, Node)| {
                    let value = match (&item.tree, field.value) {
                        // As in Kubernetes, a key without a value has the empty value.
                        (Tree::Null, Value::String | Value::Bytes) => Json::String(String::new()),
                        _ => self.within(&segment(key), |checker| checker.one(field.value, item)),
                    };
                    (key.name.clone(), value)
                };

                // Manifest templates leave a resource name without an amount if their variable is empty. Such an entry
                // counts as absent.
                let is_present =
                    |(_, item): &&(Key, Node)| !matches!(field.value, Value::Quantity) || item.tree != Tree::Null;
                Json::Object(map.iter().filter(is_present).map(each).collect())
            }
        }
    }

    fn one(&mut self, value: Value, node: &Node) -> Json {
        match value {
            Value::Message(message) => self.message(message, node),
            Value::String => self.text(node, "text"),
            Value::Bool => match &node.tree {
                Tree::Bool(value) => Json::Bool(*value),
                _ => self.wrong(node, "true or false"),
            },
            Value::Int32 => self.integer(node, i64::from(i32::MIN), i64::from(i32::MAX), "a 32 bit integer"),
            Value::Int64 => self.integer(node, i64::MIN, i64::MAX, "a 64 bit integer"),
            Value::IntOrString => match &node.tree {
                Tree::Text(text) => Json::String(text.clone()),
                _ => self.integer(node, i64::from(i32::MIN), i64::from(i32::MAX), "a 32 bit integer or text"),
            },
            Value::Bytes => self.parsed(node, "base64", "base64 with padding", |text| base64::decode(text).is_some()),
            Value::Time | Value::MicroTime => self.parsed(node, TIME, TIME, |text| text.parse::<Time>().is_ok()),
            Value::Quantity => self.quantity(node),
        }
    }

    fn quantity(&mut self, node: &Node) -> Json {
        let text = match &node.tree {
            Tree::Text(text) | Tree::Number(text) => text,
            _ => return self.wrong(node, "a quantity such as 100m, 1.5 or 64Mi"),
        };
        if let Err(error) = text.parse::<Quantity>() {
            self.problem(node.line, error.to_string());
        }
        Json::String(text.clone())
    }

    fn text(&mut self, node: &Node, wanted: &str) -> Json {
        match &node.tree {
            Tree::Text(text) => Json::String(text.clone()),
            _ => self.wrong(node, wanted),
        }
    }

    /// `wanted` describes the expected value if it is not a string, and `form` if it is a malformed string.
    fn parsed(&mut self, node: &Node, wanted: &str, form: &str, has_form: fn(&str) -> bool) -> Json {
        if let Tree::Text(text) = &node.tree
            && !has_form(text)
        {
            let found = if self.is_secret { type_name(&node.tree).to_owned() } else { quoted(text) };
            self.problem(node.line, format!("found {found}: want {form}"));
            return Json::Null;
        }
        self.text(node, wanted)
    }

    fn integer(&mut self, node: &Node, least: i64, most: i64, wanted: &str) -> Json {
        let Tree::Number(text) = &node.tree else { return self.wrong(node, wanted) };
        match text.parse::<i64>() {
            Ok(number) if (least..=most).contains(&number) => Json::from(number),
            _ => self.wrong(node, wanted),
        }
    }

    fn wrong(&mut self, node: &Node, wanted: &str) -> Json {
        let found = if self.is_secret { type_name(&node.tree).to_owned() } else { describe(&node.tree) };
        let mut text = format!("found {found}, want {wanted}");
        if wanted == "text"
            && let Tree::Bool(_) | Tree::Number(_) = &node.tree
        {
            text.push_str(": put it in quotes");
        }

        // Adds a hint if the text would have the right type without its quotes.
        if let Tree::Text(quoted) = &node.tree
            && let Some(plain) = resolve(quoted)
            && matches!(
                (&plain, wanted),
                (Tree::Bool(_), "true or false") | (Tree::Number(_), "a 32 bit integer" | "a 64 bit integer")
            )
        {
            text.push_str(": leave out the quotes");
        }

        self.problem(node.line, text);
        Json::Null
    }
}

/// Formats a key as a path segment, quoted and bracketed if it has unusual characters.
fn segment(key: &Key) -> String {
    let plain = !key.name.is_empty() && key.name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
    if plain { key.name.clone() } else { format!("[{}]", quoted(&key.name)) }
}

/// Describes a value for error messages.
pub(super) fn describe(tree: &Tree) -> String {
    match tree {
        Tree::Bool(value) => format!("the boolean {value}"),
        Tree::Number(text) => format!("the number {text}"),
        Tree::Text(text) => format!("the text {}", quoted(text)),
        Tree::Null | Tree::List(_) | Tree::Map(_) => type_name(tree).to_owned(),
    }
}

/// A value's type name, for error messages that must not show the value itself.
fn type_name(tree: &Tree) -> &'static str {
    match tree {
        Tree::Null => "nothing",
        Tree::Bool(_) => "a boolean",
        Tree::Number(_) => "a number",
        Tree::Text(_) => "a text",
        Tree::List(_) => "a list",
        Tree::Map(_) => "a map",
    }
}
