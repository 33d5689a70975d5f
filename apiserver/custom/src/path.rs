//! Field paths in custom resources: those in validation errors, and those that a CustomResourceDefinition specifies.

use std::fmt;

use serde_json::Value as Json;

/// The path from an object's root to a value. It is formatted only if the value is invalid.
#[derive(Clone, Copy)]
pub enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Key(&'a Path<'a>, &'a str),
    Index(&'a Path<'a>, usize),
}

impl<'a> Path<'a> {
    pub fn field(&'a self, name: &'a str) -> Path<'a> {
        Path::Field(self, name)
    }

    pub fn key(&'a self, key: &'a str) -> Path<'a> {
        Path::Key(self, key)
    }

    pub fn index(&'a self, index: usize) -> Path<'a> {
        Path::Index(self, index)
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Root => Ok(()),
            Path::Field(Path::Root, name) => write!(f, "{name:.100}"),
            Path::Field(parent, name) => write!(f, "{parent}.{name:.100}"),
            Path::Key(parent, key) => write!(f, "{parent}[{key:.100}]"),
            Path::Index(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

impl From<Path<'_>> for String {
    fn from(path: Path<'_>) -> String {
        path.to_string()
    }
}

/// A field that a path such as `.spec.labels['a.b']` refers to.
pub struct Target<'a> {
    /// The path as shown in validation errors, such as `spec.labels[a.b]`.
    pub shown: String,
    pub schema: &'a Json,
}

/// Follows a path through a schema; `None` if the path is malformed, or the schema lacks the field.
pub fn resolve<'a>(schema: &'a Json, path: &str) -> Option<Target<'a>> {
    let mut target = Target { shown: String::new(), schema };
    let mut rest = path;
    while !rest.is_empty() {
        let (name, tail) = first_step(rest)?;
        rest = tail;
        if let Some(field) = target.schema["properties"].get(&name) {
            target.shown.push_str(if target.shown.is_empty() { "" } else { "." });
            target.shown.push_str(&name);
            target.schema = field;
        } else {
            target.shown.extend(["[", &name, "]"]);
            target.schema = target.schema.get("additionalProperties").filter(|others| others.is_object())?;
        }
    }

    Some(target)
}

/// Splits `.name` or `['name']` from a path.
fn first_step(path: &str) -> Option<(String, &str)> {
    if let Some(rest) = path.strip_prefix('.') {
        let (name, tail) = rest.split_at(rest.find(['.', '[', ']']).unwrap_or(rest.len()));
        return (!name.is_empty()).then(|| (name.to_owned(), tail));
    }

    let mut characters = path.strip_prefix("['")?.chars();
    let mut name = String::new();
    loop {
        match characters.next()? {
            '\'' => return Some((name, characters.as_str().strip_prefix(']')?)),
            '\\' => name.push(characters.next()?),
            other => name.push(other),
        }
    }
}
