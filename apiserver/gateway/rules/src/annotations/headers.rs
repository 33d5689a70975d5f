//! Validates the HTTP headers that an Ingress sets through an annotation or a ConfigMap.

use std::collections::BTreeMap;

use minipod_routing::route::{HeaderEdit, LITERAL_DOLLAR};

use super::reader::{Parsed, checked};
use crate::text::{self, quoted};

/// No Ingress may replace these headers, because they frame the message or belong to the connection.
const FRAMING: [&str; 8] =
    ["connection", "content-length", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

/// The maximum number of headers in one annotation or ConfigMap. For each request, the ingress proxy compares each with
/// all others.
const HEADERS: usize = 100;
/// The size limit for the names and values in one ConfigMap. They are read for every Ingress that references it, in
/// each computation.
const MAP_BYTES: usize = 16 << 10;

pub(super) fn check_count(count: usize) -> Parsed<()> {
    if count > HEADERS { Err(format!("at most {HEADERS} headers")) } else { Ok(()) }
}

/// Reads the data of a ConfigMap.
pub(crate) fn of_map(
    data: &BTreeMap<String, String>,
    edit: fn(&str, &str) -> Parsed<HeaderEdit>,
) -> Parsed<Vec<HeaderEdit>> {
    check_count(data.len())?;
    if data.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAP_BYTES {
        return Err(format!("at most {} KiB", MAP_BYTES >> 10));
    }
    data.iter().map(|(name, value)| edit(name, value)).collect()
}

/// Validates a header name, and returns it in lower case.
pub(super) fn name(text: &str) -> Parsed<String> {
    let name = text.trim().to_ascii_lowercase();
    let wanted = format!("the name of a header that an Ingress may set instead of {}", quoted(text));
    checked(&name, text::is_token(&name) && !name.contains('*') && !FRAMING.contains(&name.as_str()), &wanted)
}

/// Validates a header value, which may contain variables.
pub(super) fn value(text: &str) -> Parsed<String> {
    let value = text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    let is_valid = text::is_header_value(&value) && text::has_known_variables(&text::with_names(&value, ["-"; 3]));
    checked(&value, is_valid, &format!("a value of at most 4096 bytes of ASCII, {}", text::known_variables()))
}

/// Replaces a header. An empty value removes it.
pub(crate) fn set(header: &str, text: &str) -> Parsed<HeaderEdit> {
    let header = name(header)?;
    Ok(if text.trim().is_empty() { HeaderEdit::Remove(header) } else { HeaderEdit::Set(header, value(text.trim())?) })
}

/// As [`set`], for a value without variables.
pub(crate) fn set_text(header: &str, text: &str) -> Parsed<HeaderEdit> {
    set(header, &text.replace('$', LITERAL_DOLLAR))
}

/// Reads one `NAME: VALUE` from each line.
pub(super) fn lines(text: &str) -> Parsed<Vec<HeaderEdit>> {
    let edit = |line: &str| match line.split_once(':') {
        Some((header, text)) => set_text(header, text),
        None => Err(format!("NAME: VALUE instead of {}", quoted(line))),
    };
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    check_count(lines.clone().count())?;
    lines.map(edit).collect()
}

/// `NAMESPACE/NAME` of a ConfigMap with headers. ConfigMaps in other namespaces must stay unreadable.
pub(super) fn config_map(text: &str, namespace: &str) -> Parsed<String> {
    text::own_key(text, namespace).ok_or_else(|| "the name of a ConfigMap in the Ingress's namespace".to_owned())
}
