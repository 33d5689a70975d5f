//! Escapes control characters in names, messages and logs. On the user's terminal they could move the cursor, set the
//! title, or make the terminal enter text as if the user had typed it.

use std::borrow::Cow;

pub use minipod_columns::size;

/// Escapes every control character, for a single line or a table cell.
pub fn line(text: &str) -> Cow<'_, str> {
    clean(text, false)
}

/// Like [`line()`], but for multi-line text: keeps line breaks and tabs.
pub fn block(text: &str) -> Cow<'_, str> {
    clean(text, true)
}

/// Escapes the characters in serialized JSON that JSON allows, but that a terminal would act on. The value is the same.
pub(crate) fn json(serialized: &str) -> String {
    let mut escaped = String::with_capacity(serialized.len());
    for character in serialized.chars() {
        if character != '\n' && is_dangerous(character) {
            escaped += &format!("\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

fn clean(text: &str, lines: bool) -> Cow<'_, str> {
    let stays = |c: char| (lines && matches!(c, '\n' | '\t')) || !is_dangerous(c);
    if text.chars().all(stays) {
        return Cow::Borrowed(text);
    }

    let mut out = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if stays(c) {
            out.push(c);
        } else {
            out.extend(c.escape_default());
        }
    }

    Cow::Owned(out)
}

/// Whether a character is a control character (C0, DEL, C1) or changes the direction of text (Unicode's bidirectional
/// controls).
fn is_dangerous(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200e}' | '\u{200f}' | '\u{061c}')
}

/// Maximum length of a colour sequence in bytes, without the final `m`. The filter escapes the ESC of a longer
/// sequence.
const MAX_PARAMETERS: usize = 32;

/// Filters a log for a terminal. Colours (SGR, `ESC [ … m`), line breaks, tabs and carriage returns pass, and all other
/// control characters are escaped. The log may arrive in chunks of any size. Invalid UTF-8 passes unchanged.
#[derive(Debug, Default)]
pub(crate) struct LogFilter {
    /// The beginning of a sequence that the next chunk may complete.
    pending: Vec<u8>,
}

impl LogFilter {
    /// Filters the next chunk.
    pub fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut input = std::mem::take(&mut self.pending);
        input.extend_from_slice(chunk);
        let mut out = Vec::with_capacity(input.len());
        let mut rest = input.as_slice();
        while let Some((&byte, after)) = rest.split_first() {
            match (byte, after) {
                (0x1b, _) => match colour(rest) {
                    Colour::Complete(length) => {
                        out.extend(rest.iter().take(length));
                        rest = rest.get(length..).unwrap_or_default();
                        continue;
                    }
                    Colour::Incomplete => {
                        self.pending = rest.to_vec();
                        return out;
                    }
                    Colour::Other => out.extend(b"^["),
                },
                // C1 control characters in UTF-8: 0xc2 0x80 to 0xc2 0x9f. Terminals treat them like ESC sequences.
                (0xc2, []) => {
                    self.pending = rest.to_vec();
                    return out;
                }
                (0xc2, [second @ 0x80..=0x9f, ..]) => {
                    out.extend(format!("\\u{{{second:x}}}").bytes());
                    rest = after.get(1..).unwrap_or_default();
                    continue;
                }
                (b'\n' | b'\t' | b'\r', _) => out.push(byte),
                (0..0x20, _) => out.extend([b'^', byte + 0x40]),
                (0x7f, _) => out.extend(b"^?"),
                _ => out.push(byte),
            }
            rest = after;
        }

        out
    }

    /// Returns the bytes of an incomplete sequence at the end of the log.
    pub fn finish(&mut self) -> Vec<u8> {
        let pending = std::mem::take(&mut self.pending);
        match pending.split_first() {
            Some((0x1b, rest)) => b"^[".iter().chain(rest).copied().collect(),
            _ => pending,
        }
    }
}

enum Colour {
    /// A colour sequence with this number of bytes.
    Complete(usize),
    /// The beginning of a possible colour sequence.
    Incomplete,
    Other,
}

fn colour(text: &[u8]) -> Colour {
    match text.get(1) {
        None => return Colour::Incomplete,
        Some(b'[') => {}
        Some(_) => return Colour::Other,
    }

    for (index, byte) in text.iter().enumerate().skip(2) {
        match byte {
            b'm' => return Colour::Complete(index + 1),
            b'0'..=b'9' | b';' | b':' if index < MAX_PARAMETERS => {}
            _ => return Colour::Other,
        }
    }

    Colour::Incomplete
}

/// Adds the flag `-n` to a name, except for the default namespace.
pub(crate) fn in_namespace(name: &str, namespace: &str) -> String {
    match namespace {
        "" | "default" => name.to_owned(),
        _ => format!("{name} -n {namespace}"),
    }
}

/// Such as `1 file` or `2 files`.
pub fn counted(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Lists at most `limit` items, and counts the others: `a, b and 3 more`.
pub fn first_few(items: impl IntoIterator<Item = impl AsRef<str>>, limit: usize) -> String {
    let items = Vec::from_iter(items);
    let first = Vec::from_iter(items.iter().take(limit).map(|item| -> &str { item.as_ref() })).join(", ");

    if items.len() > limit { format!("{first} and {} more", items.len() - limit) } else { first }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_shown_escaped() {
        assert_eq!(line("plain ü 日本"), "plain ü 日本");
        assert_eq!(line("a\u{1b}[2Jb"), "a\\u{1b}[2Jb");
        assert_eq!(line("two\nlines\t"), "two\\nlines\\t");
        assert_eq!(block("two\nlines\t\r"), "two\nlines\t\\r");
        assert_eq!(line("x\u{9b}31m\u{202e}"), "x\\u{9b}31m\\u{202e}");
    }

    #[test]
    fn sizes() {
        for (bytes, text) in
            [(0, "0B"), (1023, "1023B"), (1536, "1.5KiB"), (5 << 20, "5.0MiB"), (u64::MAX, "16777215.9TiB")]
        {
            assert_eq!(size(bytes), text);
        }
    }

    fn filtered(chunks: &[&[u8]]) -> String {
        let mut filter = LogFilter::default();
        let mut out: Vec<u8> = chunks.iter().flat_map(|chunk| filter.push(chunk)).collect();
        out.extend(filter.finish());
        String::from_utf8(out).expect("tests use UTF-8")
    }

    #[test]
    fn logs_keep_their_colours_and_nothing_else() {
        for (log, shown) in [
            ("plain\r\n\tü\n", "plain\r\n\tü\n"),
            ("\x1b[1;31mred\x1b[0m", "\x1b[1;31mred\x1b[0m"),
            ("\x1b[2J\x1b]0;title\x07", "^[[2J^[]0;title^G"),
            ("\x1b[38:5:1mx", "\x1b[38:5:1mx"),
            ("a\u{9b}2Jb\x7f\x08", "a\\u{9b}2Jb^?^H"),
            ("\x1b", "^["),
            ("\x1b[31", "^[[31"),
        ] {
            assert_eq!(filtered(&[log.as_bytes()]), shown, "{log:?}");
            let bytes: Vec<&[u8]> = log.as_bytes().chunks(1).collect();
            assert_eq!(filtered(&bytes), shown, "{log:?} byte by byte");
        }

        let long = format!("\x1b[{}m", "1;".repeat(1000));
        assert!(filtered(&[long.as_bytes()]).starts_with("^[[1;"));
    }
}
