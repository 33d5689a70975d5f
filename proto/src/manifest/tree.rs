//! A manifest as a tree with line numbers, and the limits on the size of every input.

use serde_json::Value;

use crate::problem::Problem;

/// Maximum size of a manifest, which may have many objects.
pub const MAX_FILE_BYTES: usize = 64 << 20;
/// Maximum size of any other input, such as a patch or a configuration file. An API server accepts messages of up to 4
/// MiB, so such an object fits.
pub const MAX_BYTES: usize = 3 << 20;
/// Maximum depth of nesting. The deepest field of a pod is about 15 levels deep. serde_json reads at most 128 levels,
/// and an enclosing List or AdmissionReview, or `managedFields`, adds some to those of an object.
pub const MAX_DEPTH: usize = 100;
/// Maximum number of documents in one input.
pub const MAX_DOCUMENTS: usize = 100_000;

/// Maximum number of values in the input, including the copies that YAML aliases (`*name`) create. A value needs about
/// 80 bytes of memory.
pub(super) fn max_nodes(text: &str) -> usize {
    (text.len() / 4).max(500_000)
}

/// Maximum number of bytes that the input's YAML aliases may copy.
pub(super) fn max_copied_bytes(text: &str) -> usize {
    text.len().max(8 << 20)
}

/// A value with its line number.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Node {
    /// The 1-based line number; 0 if the value was not parsed from text.
    pub line: u32,
    pub tree: Tree,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Tree {
    Null,
    Bool(bool),
    /// A number, as text in JSON's notation.
    Number(String),
    Text(String),
    List(Vec<Node>),
    Map(Map),
}

/// Keys and values in source order. Duplicate keys are kept.
pub(crate) type Map = Vec<(Key, Node)>;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Key {
    pub line: u32,
    pub name: String,
}

/// The value of a key. If the key occurs several times, returns its first value.
pub(crate) fn get<'a>(map: &'a Map, name: &str) -> Option<&'a Node> {
    map.iter().find(|(key, _)| key.name == name).map(|(_, node)| node)
}

impl Node {
    /// Creates a tree from a JSON value. All line numbers are 0.
    ///
    /// # Errors
    /// The value is nested too deeply.
    pub(crate) fn from_value(value: Value, depth: usize) -> Result<Node, Problem> {
        if depth > MAX_DEPTH {
            return Err(too_deep(0));
        }

        let tree = match value {
            Value::Null => Tree::Null,
            Value::Bool(value) => Tree::Bool(value),
            Value::Number(number) => Tree::Number(number.to_string()),
            Value::String(text) => Tree::Text(text),
            Value::Array(items) => {
                let nodes = items.into_iter().map(|item| Node::from_value(item, depth + 1));
                Tree::List(nodes.collect::<Result<_, _>>()?)
            }
            Value::Object(map) => {
                let node = |(name, value)| Ok((Key { line: 0, name }, Node::from_value(value, depth + 1)?));
                Tree::Map(map.into_iter().map(node).collect::<Result<_, Problem>>()?)
            }
        };
        Ok(Node { line: 0, tree })
    }

    /// The JSON value, without line numbers.
    pub(super) fn to_value(&self) -> Value {
        match &self.tree {
            Tree::Null => Value::Null,
            Tree::Bool(value) => Value::Bool(*value),
            Tree::Number(text) => serde_json::from_str(text).unwrap_or_else(|_| Value::String(text.clone())),
            Tree::Text(text) => Value::String(text.clone()),
            Tree::List(items) => items.iter().map(Node::to_value).collect(),
            Tree::Map(map) => map.iter().map(|(key, node)| (key.name.clone(), node.to_value())).collect(),
        }
    }

    /// The line of the field with a path such as `spec.ports[0].name`, or, if that field is missing, the line of its
    /// nearest existing ancestor.
    pub(super) fn line_of(&self, path: &str) -> u32 {
        let mut node = self;
        let mut line = self.line;
        for step in path.split(['.', '[']).map(|step| step.trim_end_matches(']')) {
            let next = match &node.tree {
                Tree::Map(map) => map.iter().find(|(key, _)| key.name == step).map(|(key, next)| (next, key.line)),
                Tree::List(items) => {
                    step.parse().ok().and_then(|at: usize| items.get(at)).map(|next| (next, next.line))
                }
                _ => None,
            };
            let Some(next) = next else { break };
            (node, line) = next;
        }

        line
    }

    /// Depth of nesting: 1 for a scalar.
    pub(super) fn height(&self) -> usize {
        1 + match &self.tree {
            Tree::List(items) => items.iter().map(Node::height).max().unwrap_or(0),
            Tree::Map(map) => map.iter().map(|(_, node)| node.height()).max().unwrap_or(0),
            _ => 0,
        }
    }

    /// The size of this tree: the number of its values, and the total bytes of its strings, numbers and keys.
    pub(super) fn size(&self) -> (usize, usize) {
        let sum = |sizes: &mut dyn Iterator<Item = (usize, usize)>| {
            sizes.fold((1, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
        };
        match &self.tree {
            Tree::Text(text) | Tree::Number(text) => (1, text.len()),
            Tree::List(items) => sum(&mut items.iter().map(Node::size)),
            Tree::Map(map) => sum(&mut map.iter().map(|(key, node)| {
                let (nodes, bytes) = node.size();
                (nodes, bytes + key.name.len())
            })),
            Tree::Null | Tree::Bool(_) => (1, 0),
        }
    }
}

/// A problem at this line, without a field path.
pub(super) fn at(line: usize, message: impl Into<String>) -> Problem {
    Problem { line: u32::try_from(line).unwrap_or(u32::MAX), ..Problem::new("", message) }
}

pub(super) fn too_deep(line: usize) -> Problem {
    at(line, format!("nested more than {MAX_DEPTH} deep"))
}

pub(super) fn too_large(limit: usize) -> Problem {
    at(0, format!("larger than {} MiB, the most that one input may have", limit >> 20))
}

pub(super) fn too_many(line: usize, limit: usize) -> Problem {
    at(line, format!("more than {limit} values (aliases counted as what they stand for)"))
}
