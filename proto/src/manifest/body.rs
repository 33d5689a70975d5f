//! Parses a YAML request body as Kubernetes' API server does, which is less strict than manifest parsing.

use std::collections::HashSet;

use serde_json::Value as Json;

use super::{
    json, spaces,
    tree::{self, MAX_BYTES, Node, Tree},
    yaml,
};
use crate::problem::{MAX_PROBLEMS, Problems};

/// The content of a request's body.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Body {
    /// The parsed value. For a duplicate key, the last occurrence wins.
    pub json: Json,
    /// The duplicate keys, at most [`MAX_PROBLEMS`].
    pub duplicates: Vec<DuplicateKey>,
}

/// A key that occurs more than once in its map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DuplicateKey {
    /// The path of the field, such as `spec.replicas`.
    pub path: String,
    /// The key.
    pub name: String,
    /// The 1-based line number; 0 if unknown.
    pub line: u32,
}

/// Parses the first YAML document. Empty input gives null.
///
/// # Errors
/// A syntax error, a control character, or an exceeded limit.
pub fn parse_body(text: &str) -> Result<Body, Problems> {
    if text.len() > MAX_BYTES {
        return Err(tree::too_large(MAX_BYTES).into());
    }

    let is_forbidden = |c: char| c.is_control() && !matches!(c, '\t' | '\r' | '\n' | '\u{85}');
    if let Some(index) = text.lines().position(|line| line.contains(is_forbidden)) {
        return Err(tree::at(index + 1, "control characters are not allowed: write them as escapes").into());
    }

    let text = spaces::without_byte_order_marks(text);
    let node = match json::read(&text) {
        Ok(node) => Some(node),
        Err(_) => yaml::read_request(&text)?.into_iter().next(),
    };

    let mut body = Body::default();
    if let Some(node) = node {
        find_duplicates(&node, &mut String::new(), &mut body.duplicates);
        body.json = node.to_value();
    }
    Ok(body)
}

fn find_duplicates(node: &Node, path: &mut String, found: &mut Vec<DuplicateKey>) {
    let length = path.len();
    match &node.tree {
        Tree::List(items) => {
            for (index, item) in items.iter().enumerate() {
                path.push_str(&format!("[{index}]"));
                find_duplicates(item, path, found);
                path.truncate(length);
            }
        }
        Tree::Map(map) => {
            let mut seen = HashSet::new();
            for (key, value) in map {
                let name = format!("{:.100}", key.name);
                path.extend([if length == 0 { "" } else { "." }, &name]);
                if !seen.insert(&key.name) && found.len() < MAX_PROBLEMS {
                    found.push(DuplicateKey { path: path.clone(), name, line: key.line });
                }
                find_duplicates(value, path, found);
                path.truncate(length);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_body_is_read_as_kubernetes_reads_it() {
        for (text, want) in [
            ("{1: a, 0x10: b, true: c, 1.50: d}", Some(json!({"1": "a", "16": "b", "true": "c", "1.5": "d"}))),
            ("a: b\n---\nc: d", Some(json!({"a": "b"}))),
            ("a: [y, N, 'y']", Some(json!({"a": [true, false, "y"]}))),
            ("a: !!binary aGk=", Some(json!({"a": "hi"}))),
            ("a: '\u{7f}'", None),
            ("~: a", None),
        ] {
            assert_eq!(parse_body(text).ok().map(|body| body.json), want, "{text}");
        }

        let body = parse_body("a:\n- b: 1\n  b: 2").expect("YAML");
        assert_eq!(body.json, json!({"a": [{"b": 2}]}));
        assert_eq!(body.duplicates, [DuplicateKey { path: "a[0].b".into(), name: "b".into(), line: 3 }]);
    }
}
