//! Checks of the users' text that ends in headers, in messages and in the keys of rows.

use std::fmt::Write;

use minipod_routing::{route::VARIABLES, table::Range};

/// The characters of a value that a message shows.
const SHOWN: usize = 100;
/// The longest value of a header that an annotation may set.
const HEADER_BYTES: usize = 4_096;

/// The text in quotes, with its control characters escaped, and cut if it is long.
pub(crate) fn quoted(text: &str) -> String {
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// The words for a host in a message.
pub(crate) fn describe_host(host: &str) -> String {
    if host.is_empty() { "the requests for all other hosts".to_owned() } else { format!("the host {host}") }
}

/// Whether the text is a DNS name in lower case. The names of most objects have this form too.
pub(crate) fn is_name(text: &str) -> bool {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    text.len() <= 253 && text.split('.').all(is_label)
}

/// Whether the text is the host of a site: a name, a wildcard, or empty.
pub(crate) fn is_host(text: &str) -> bool {
    text.is_empty() || (text.len() <= 253 && is_name(text.strip_prefix("*.").unwrap_or(text)))
}

/// Whether a host stands for many names.
pub(crate) fn is_broad(host: &str) -> bool {
    host.is_empty() || host.starts_with('*')
}

/// The wildcard that covers a single name.
pub(crate) fn wildcard_of(host: &str) -> Option<String> {
    host.split_once('.').filter(|_| !is_broad(host)).map(|(_, parent)| format!("*.{parent}"))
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

/// Whether the text can be a part of a URL, and has no other variables than [`VARIABLES`].
pub(crate) fn is_url_text(text: &str) -> bool {
    let is_variable = |(start, _): (usize, &str)| {
        let rest = VARIABLES.iter().find_map(|name| text[start..].strip_prefix(name));
        rest.is_some_and(|rest| !rest.starts_with(|next: char| next.is_ascii_alphanumeric() || next == '_'))
    };
    is_header_value(text) && !text.contains([' ', '"', '<', '>', '\\']) && text.match_indices('$').all(is_variable)
}

/// Percent-encodes the characters that are not visible ASCII, and those of `further`.
pub(crate) fn percent_encoded(text: &str, further: &[u8]) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_graphic() && !further.contains(&byte) {
            encoded.push(byte.into());
        } else {
            // A write into a String cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

/// The items of a list with commas or line breaks between them.
pub(crate) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty())
}

/// Reads a list of address ranges. The error says what would be right.
pub(crate) fn ranges(text: &str) -> Result<Vec<Range>, String> {
    let wanted = |item| format!("an address or a range such as 192.0.2.0/24 instead of {}", quoted(item));
    items(text).map(|item| Range::try_from(item.to_owned()).map_err(|_| wanted(item))).collect()
}
