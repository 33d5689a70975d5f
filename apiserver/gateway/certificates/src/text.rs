//! Formats untrusted text and timestamps for messages.

/// Reduces a string to one line of at most `limit` ASCII characters, plus an ellipsis if it was truncated. Other
/// characters could control a terminal.
pub(crate) fn printable(text: &str, limit: usize) -> String {
    let shown = |letter: char| if letter.is_ascii_graphic() { letter } else { ' ' };
    let mut letters = text.chars();
    let mut line: String = letters.by_ref().take(limit).map(shown).collect();
    if letters.next().is_some() {
        line.push_str("...");
    }
    line
}

/// Formats seconds since 1970 as RFC 3339.
pub(crate) fn time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
