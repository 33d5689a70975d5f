//! Prints objects as JSON and YAML, with the fields in the order in which Kubernetes declares them.

use std::fmt::Write as _;

use serde_json::Value;

use super::{plain::resolve, tree::Tree};
use crate::v1::Object;

fn value(object: &Object) -> Value {
    let mut object = object.clone();
    object.set_type();
    object.to_json()
}

/// The object as JSON, indented, with apiVersion and kind and a newline at the end.
pub fn to_json(object: &Object) -> String {
    format!("{:#}\n", value(object))
}

/// The object as one YAML document, with apiVersion and kind. [`super::parse`] reads it back to the same object.
pub fn to_yaml(object: &Object) -> String {
    value_to_yaml(value(object))
}

/// Any JSON value as one YAML document.
pub fn value_to_yaml(value: Value) -> String {
    let mut text = String::new();
    match value {
        Value::Object(map) if !map.is_empty() => print_map(&mut text, map, 0),
        other => print_scalar(&mut text, &other, 0),
    }
    text
}

fn indent(out: &mut String, depth: usize) {
    (0..depth).for_each(|_| out.push_str("  "));
}

/// Prints the lines of a map. The caller has already indented the first line.
fn print_map(out: &mut String, map: serde_json::Map<String, Value>, depth: usize) {
    for (index, (key, value)) in map.into_iter().enumerate() {
        if index > 0 {
            indent(out, depth);
        }

        out.push_str(&key_text(&key));
        out.push(':');
        match value {
            Value::Object(map) if !map.is_empty() => {
                out.push('\n');
                indent(out, depth + 1);
                print_map(out, map, depth + 1);
            }
            Value::Array(items) if !items.is_empty() => {
                out.push('\n');
                print_list(out, items, depth);
            }
            other => {
                out.push(' ');
                print_scalar(out, &other, depth + 1);
            }
        }
    }
}

/// Prints the lines of a list. Its dashes align with the first letter of the key, as in kubectl's output.
fn print_list(out: &mut String, items: Vec<Value>, depth: usize) {
    for item in items {
        indent(out, depth);
        out.push_str("- ");
        match item {
            Value::Object(map) if !map.is_empty() => print_map(out, map, depth + 1),
            Value::Array(items) if !items.is_empty() => {
                // No Kubernetes object has a list in a list. If another value has one, it is printed in flow style.
                let _ = writeln!(out, "{}", Value::Array(items));
            }
            other => print_scalar(out, &other, depth + 1),
        }
    }
}

/// Prints a scalar or an empty collection, and ends the line. `depth`: the indentation of a literal block's lines.
fn print_scalar(out: &mut String, value: &Value, depth: usize) {
    match value {
        Value::String(text) if is_plain(text) => out.push_str(text),
        Value::String(text) if is_literal(text) => print_literal_block(out, text, depth),
        Value::String(text) => out.push_str(&double_quoted(text)),
        // Numbers, booleans, null and empty collections look the same as in JSON.
        other => out.push_str(&other.to_string()),
    }
    out.push('\n');
}

fn key_text(key: &str) -> String {
    if is_plain(key) { key.to_owned() } else { double_quoted(key) }
}

/// Whether a string can go unquoted, both for minipod's parser and for stricter or older ones.
fn is_plain(text: &str) -> bool {
    let is_safe_first = |c: char| c.is_ascii_alphanumeric() || matches!(c, '/' | '_');
    let is_safe = |c: char| {
        c.is_ascii_alphanumeric() || matches!(c, '/' | '_' | '.' | '-' | ' ' | ':' | '@' | '+' | '=' | '$' | '(' | ')')
    };

    // Some YAML parsers do not read these as strings: dates, times, base-60 numbers (`12:30`), exponents and octals.
    let like_a_number = text.starts_with(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| {
            c.is_ascii_hexdigit() || matches!(c, '_' | '.' | ':' | '+' | '-' | 'x' | 'X' | 'o' | 'O' | ' ' | 'T' | 'Z')
        });
    text.starts_with(is_safe_first)
        && text.chars().all(is_safe)
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && text.len() <= 200
        && !like_a_number
        && !matches!(text, "y" | "Y" | "n" | "N")
        && matches!(resolve(text), Some(Tree::Text(_)))
}

/// Whether a multi-line string can be a literal block (`|`), which a parser reads back to the same text.
fn is_literal(text: &str) -> bool {
    let body = text.strip_suffix('\n').unwrap_or(text);
    let printable = |c: char| {
        matches!(c, '\n' | '\t' | ' '..='~')
            || (c > '\u{a0}' && !matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'))
    };
    body.contains('\n')
        && !body.starts_with([' ', '\t', '\n'])
        && !body.ends_with(['\n', ' ', '\t'])
        && text.chars().all(printable)
        // A parser could mistake a line of spaces and tabs for indentation.
        && !body.split('\n').any(|line| !line.is_empty() && line.trim_matches([' ', '\t']).is_empty())
}

fn print_literal_block(out: &mut String, text: &str, depth: usize) {
    let (head, body) = match text.strip_suffix('\n') {
        Some(body) => ("|", body),
        None => ("|-", text),
    };

    out.push_str(head);
    for line in body.split('\n') {
        out.push('\n');
        if !line.is_empty() {
            indent(out, depth);
            out.push_str(line);
        }
    }
}

/// The text in double quotes. Characters that are not printable are escaped.
fn double_quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\t' => out.push_str("\\t"),
            '\r' => out.push_str("\\r"),
            ' '..='~' => out.push(c),
            // Control characters, and the no-break space, which looks like a plain space.
            c if c <= '\u{a0}' => {
                let _ = write!(out, "\\x{:02x}", c as u32);
            }
            '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                let _ = write!(out, "\\u{:04x}", c as u32);
            }
            c => out.push(c),
        }
    }

    out.push('"');
    out
}
