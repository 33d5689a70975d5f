//! Formats an error and its causes as one line.

use std::error::Error;

/// Maximum length of an error's text, in bytes. An error may quote megabytes of text from an image or a registry. But
/// the text goes into statuses, events and gRPC trailers. A receiver rejects trailers of more than 16 KiB in total, and
/// their percent-encoding can triple the text's length.
const MAX_BYTES: usize = 2048;

/// Joins an error and its sources with `: `. Skips a source if the text already ends with it, and truncates an overlong
/// result.
#[must_use]
pub fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }

    if text.len() > MAX_BYTES {
        let more = format!("… ({} bytes in all)", text.len());
        text.truncate(text.floor_char_boundary(MAX_BYTES - more.len()));
        text.push_str(&more);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("read {0}")]
    struct Named(String, #[source] std::io::Error);

    #[test]
    fn error_causes_are_included_and_their_length_is_bounded() {
        let error = |name: &str| Named(name.to_owned(), std::io::Error::other("broken"));
        assert_eq!(chain(&error("x")), "read x: broken");
        let text = chain(&error(&"ä".repeat(3 << 20)));
        assert!(text.len() <= MAX_BYTES && text.starts_with("read ä"), "{} bytes", text.len());
        assert!(text.ends_with("… (6291469 bytes in all)"));
    }
}
