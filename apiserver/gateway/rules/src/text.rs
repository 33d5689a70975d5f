//! Validates user input that ends up in headers, messages and routing table keys.

use std::fmt::Write;

use minipod_routing::{route::VARIABLES, table::Range};

/// How many characters of a value a message shows.
const SHOWN: usize = 100;
/// The maximum length of a header value that an annotation may set.
const HEADER_BYTES: usize = 4_096;

/// The text in quotes, with its control characters escaped, and truncated if it is long.
pub(crate) fn quoted(text: &str) -> String {
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// Describes a host for a message.
pub(crate) fn describe_host(host: &str) -> String {
    if host.is_empty() { "the requests for all other hosts".to_owned() } else { format!("the host {host}") }
}

/// Whether the text is a DNS name in lower case. The names of most objects have this form too.
pub(crate) fn is_name(text: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    text.len() <= 253 && text.split('.').all(is_label)
}

/// Whether the text is a valid virtual host: a DNS name, a wildcard, or empty.
pub(crate) fn is_host(text: &str) -> bool {
    text.is_empty() || (text.len() <= 253 && is_name(text.strip_prefix("*.").unwrap_or(text)))
}

/// Whether a host matches many names.
pub(crate) fn is_wildcard_or_catch_all(host: &str) -> bool {
    host.is_empty() || host.starts_with('*')
}

/// The wildcard that covers a single name.
pub(crate) fn wildcard_of(host: &str) -> Option<String> {
    host.split_once('.').filter(|_| !is_wildcard_or_catch_all(host)).map(|(_, parent)| format!("*.{parent}"))
}

/// Whether the text is a `token` of RFC 9110, such as the name of a header, a method or a cookie.
pub(crate) fn is_token(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    (1..=256).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Whether the text can be the value of a header.
pub(crate) fn is_header_value(text: &str) -> bool {
    (1..=HEADER_BYTES).contains(&text.len()) && text.bytes().all(|byte| matches!(byte, b' '..=b'~'))
}

/// Whether the text is a name or an IPv4 address, with or without a port.
pub(crate) fn is_authority(text: &str) -> bool {
    let (name, port) = text.split_once(':').unwrap_or((text, "80"));
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0);
    is_port && is_name(&name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase().replace('_', "-"))
}

/// Whether the text can be part of a URL, and uses only [`VARIABLES`].
pub(crate) fn is_url_text(text: &str) -> bool {
    is_header_value(text) && !text.contains([' ', '"', '<', '>', '\\']) && has_known_variables(text)
}

/// Whether the text uses no variables other than [`VARIABLES`].
pub(crate) fn has_known_variables(text: &str) -> bool {
    let goes_on = |rest: &str| rest.starts_with(|next: char| next.is_ascii_alphanumeric() || next == '_');
    text.match_indices('$').all(|(start, _)| {
        VARIABLES
            .iter()
            .any(|name| text[start..].strip_prefix(name).is_some_and(|it| name.ends_with('}') || !goes_on(it)))
    })
}

/// The suffix of an error message about a value with variables.
pub(crate) fn known_variables() -> String {
    format!("with no other variables than {}", VARIABLES.join(" "))
}

/// Substitutes ingress-nginx's variables for a backend's namespace, Service and port.
pub(crate) fn with_names(text: &str, [namespace, service, port]: [&str; 3]) -> String {
    text.replace("$namespace", namespace).replace("$service_name", service).replace("$service_port", port)
}

/// `NAMESPACE/NAME` for a name with or without that namespace.
pub(crate) fn own_key(text: &str, namespace: &str) -> Option<String> {
    let name = text.strip_prefix(namespace).and_then(|rest| rest.strip_prefix('/')).unwrap_or(text);
    is_name(name).then(|| format!("{namespace}/{name}"))
}

/// Whether a list contains a namespace, or `*`.
pub(crate) fn lists_namespace(list: &str, namespace: &str) -> bool {
    items(list).any(|item| item == "*" || item == namespace)
}

/// A value's size in a routing table row, in bytes.
pub(crate) fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// Percent-encodes the characters that are not visible ASCII, and those of `additional`.
pub(crate) fn percent_encoded(text: &str, additional: &[u8]) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_graphic() && !additional.contains(&byte) {
            encoded.push(byte.into());
        } else {
            // A write into a String cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
    }

    encoded
}

/// The items of a list separated by commas or line breaks.
pub(crate) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty())
}

/// Reads a list of address ranges. The error describes a valid value.
pub(crate) fn ranges(text: &str) -> Result<Vec<Range>, String> {
    let wanted = |item| format!("an address or a range such as 192.0.2.0/24 instead of {}", quoted(item));
    items(text).map(|item| Range::try_from(item.to_owned()).map_err(|_| wanted(item))).collect()
}
