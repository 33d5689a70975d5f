//! Collects validation errors, each with its field path, while walking a JSON value.
//!
//! Field names come from the request, so long ones are truncated. Messages have the form "found ...: want ...". Rules
//! that must match Kubernetes' wording use `validation/field.rs` for JSON, and `minipod_proto::validate` for typed
//! objects.

use std::fmt::{Display, Write as _};

use minipod_proto::problem::{MAX_PROBLEMS, Problem};
use serde_json::Value as Json;

/// Maximum length of one field name in a path.
const MAX_NAME_CHARS: usize = 100;

/// The path of the field being visited, and the errors found so far.
#[derive(Default)]
pub struct ProblemCollector {
    path: String,
    /// At most [`MAX_PROBLEMS`].
    pub problems: Vec<Problem>,
}

impl ProblemCollector {
    /// Calls `walk` with the field `name` appended to the current path.
    pub fn field<T>(&mut self, name: &str, walk: impl FnOnce(&mut ProblemCollector) -> T) -> T {
        let parent_bytes = self.path.len();
        if parent_bytes > 0 {
            self.path.push('.');
        }
        self.path.push_str(name.char_indices().nth(MAX_NAME_CHARS).map_or(name, |(end, _)| &name[..end]));

        let result = walk(self);
        self.path.truncate(parent_bytes);
        result
    }

    /// Calls `walk` with the list index `index` appended to the current path.
    pub fn element<T>(&mut self, index: usize, walk: impl FnOnce(&mut ProblemCollector) -> T) -> T {
        let parent_bytes = self.path.len();
        // Writing to a string cannot fail.
        let _ = write!(self.path, "[{index}]");

        let result = walk(self);
        self.path.truncate(parent_bytes);
        result
    }

    /// Whether the current field is inside the object's status.
    #[must_use]
    pub fn is_in_status(&self) -> bool {
        self.path.starts_with("status.")
    }

    /// Records an error for the current field.
    pub fn problem(&mut self, message: impl Into<String>) {
        self.record(|path| Problem::new(path, message));
    }

    /// Records the error that `build` returns for the current field's path.
    pub fn record(&mut self, build: impl FnOnce(&str) -> Problem) {
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(build(&self.path));
        }
    }

    /// Records that the current field has an invalid value. `wanted` describes a valid one.
    pub fn found(&mut self, value: &Json, wanted: impl Display) {
        let shown = match value {
            Json::Null => "nothing".to_owned(),
            Json::Array(list) => format!("a list of {}", list.len()),
            Json::Object(map) => format!("a map of {}", map.len()),
            plain => format!("{:.60}", plain.to_string()),
        };
        self.record(|path| Problem::found_unquoted(path, shown, format!("want {wanted}")));
    }

    /// Records that the field at `path`, relative to the current path, has an invalid value, unless `is_right` is true.
    pub fn expect(&mut self, is_right: bool, path: &str, value: &Json, wanted: impl Display) {
        if !is_right {
            self.field(path, |collector| collector.found(value, wanted));
        }
    }

    /// Records that the current field is unknown. Suggests a similar name from `known`, the valid fields of its object.
    pub fn unknown<'a>(&mut self, name: &str, known: impl Iterator<Item = &'a str> + Clone) {
        // The search for a similar name is slow, and a body may have many unknown fields. `record` skips it if the
        // error list is full.
        self.record(|path| match minipod_proto::problem::near(name, known) {
            Some(meant) => Problem::new(path, format!("unknown field, did you mean {meant}?")),
            None => Problem::new(path, "unknown field"),
        });
    }
}
