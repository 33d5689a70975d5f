//! The YAML tree of a Compose file. Each value remembers its source file, so its line number, base directory and
//! variables survive merging.

use std::{collections::BTreeMap, path::PathBuf, rc::Rc};

use crate::{
    load_context::ProjectVariables,
    model::{Located, UntypedValue},
    problem::{FileLocation, quoted},
};

/// How deep lists and maps may be nested, and how long a chain of `extends` or `include` may be.
pub(crate) const MAX_DEPTH: usize = 64;

/// The source file of a value.
#[derive(Debug)]
pub(crate) struct FileOrigin {
    pub location: FileLocation,
    /// The base directory for the file's relative paths.
    pub directory: PathBuf,
    pub variables: Rc<ProjectVariables>,
}

/// The YAML tags `!reset` and `!override`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MergeTag {
    Reset,
    Override,
}

#[derive(Debug, Clone)]
pub(crate) struct YamlNode {
    pub value: YamlValue,
    pub origin: Rc<FileOrigin>,
    /// For a value in a map, the line of its key.
    pub line: usize,
    pub tag: Option<MergeTag>,
    /// The first variable that was substituted into this value.
    pub variable: Option<Rc<str>>,
    /// The text before interpolation, if it had a `$`.
    pub written: Option<Rc<str>>,
}

pub(crate) type YamlMap = BTreeMap<String, YamlNode>;

#[derive(Debug, Clone, Default)]
pub(crate) enum YamlValue {
    #[default]
    Null,
    Text(String),
    /// An unquoted number. `is_respelled` is true if `text` differs from the source, such as `1.1` for `1.10`.
    Number {
        text: String,
        is_respelled: bool,
    },
    List(Vec<YamlNode>),
    Map(YamlMap),
}

impl YamlNode {
    pub fn new(origin: &Rc<FileOrigin>, line: usize, value: YamlValue) -> Self {
        Self { value, origin: origin.clone(), line, tag: None, variable: None, written: None }
    }

    /// Creates a node with a different value, but the same source line and variable.
    pub fn with(&self, value: YamlValue) -> Self {
        Self { variable: self.variable.clone(), ..Self::new(&self.origin, self.line, value) }
    }

    pub fn location(&self) -> FileLocation {
        self.origin.location.at_line(self.line)
    }

    pub fn is_null(&self) -> bool {
        matches!(self.value, YamlValue::Null)
    }

    pub fn text(&self) -> Option<&str> {
        match &self.value {
            YamlValue::Text(text) | YamlValue::Number { text, .. } => Some(text),
            _ => None,
        }
    }

    pub fn map(&self) -> Option<&YamlMap> {
        if let YamlValue::Map(map) = &self.value { Some(map) } else { None }
    }

    pub fn map_mut(&mut self) -> Option<&mut YamlMap> {
        if let YamlValue::Map(map) = &mut self.value { Some(map) } else { None }
    }

    pub fn get(&self, key: &str) -> Option<&Self> {
        self.map()?.get(key)
    }

    fn children(&self) -> impl Iterator<Item = &Self> {
        let items = if let YamlValue::List(items) = &self.value { items.as_slice() } else { &[] };
        items.iter().chain(self.map().into_iter().flat_map(BTreeMap::values))
    }

    /// The number of values, and the bytes of their keys and strings.
    pub fn size(&self) -> (usize, usize) {
        let key_bytes: usize = self.map().into_iter().flat_map(BTreeMap::keys).map(String::len).sum();
        let own = (1, key_bytes + self.text().map_or(0, str::len));
        self.children().map(Self::size).fold(own, |sum, size| (sum.0 + size.0, sum.1 + size.1))
    }

    /// The nesting depth of lists and maps.
    pub fn height(&self) -> usize {
        self.children().map(|child| child.height() + 1).max().unwrap_or(0)
    }

    fn has_variable(&self) -> bool {
        self.variable.is_some() || self.children().any(Self::has_variable)
    }

    /// Compares values, ignoring their locations.
    pub fn equals_ignoring_location(&self, other: &Self) -> bool {
        self.text() == other.text()
            && self.map().into_iter().flat_map(BTreeMap::keys).eq(other.map().into_iter().flat_map(BTreeMap::keys))
            && self.children().count() == other.children().count()
            && self.children().zip(other.children()).all(|(own, other)| own.equals_ignoring_location(other))
    }

    /// Formats the value for a message, without revealing the value of any variable.
    pub fn shown(&self) -> String {
        self.part_shown(self.text().unwrap_or_default())
    }

    /// Like `shown`, for a substring.
    pub fn part_shown(&self, part: &str) -> String {
        match (&self.value, &self.variable) {
            (YamlValue::Null, _) => "nothing".to_owned(),
            (YamlValue::List(_), _) => "a list".to_owned(),
            (YamlValue::Map(_), _) => "a map".to_owned(),
            (_, Some(variable)) => format!("a value with ${{{variable}}}"),
            (_, None) => quoted(part),
        }
    }

    /// Attaches this node's location to a value.
    pub fn located<T>(&self, value: T) -> Located<T> {
        Located { value, location: self.location(), from_variable: self.has_variable() }
    }

    pub fn to_untyped(&self) -> Located<UntypedValue> {
        self.located(match &self.value {
            YamlValue::Null => UntypedValue::Null,
            YamlValue::Text(text) | YamlValue::Number { text, .. } => UntypedValue::Text(text.clone()),
            YamlValue::List(items) => UntypedValue::List(items.iter().map(Self::to_untyped).collect()),
            YamlValue::Map(map) => {
                let mut entries: Vec<_> = map.iter().map(|(key, node)| (key.clone(), node.to_untyped())).collect();
                entries.sort_by_key(|(_, entry)| entry.location.clone());
                UntypedValue::Map(entries)
            }
        })
    }
}
