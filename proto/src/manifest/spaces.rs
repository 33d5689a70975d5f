//! Finds unusual space characters, such as the no-break space. They look like plain spaces, but YAML treats them as
//! letters. Text from web pages and word processors often contains them.

use std::borrow::Cow;

/// Names of the most frequent unusual spaces.
const NAMES: [(char, &str); 6] = [
    ('\u{a0}', "a no-break space"),
    ('\u{202f}', "a narrow no-break space"),
    ('\u{3000}', "an ideographic space"),
    ('\u{200b}', "a zero width space"),
    ('\u{2060}', "a word joiner"),
    ('\u{feff}', "a byte order mark"),
];

/// An unusual space in a string.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnusualSpace {
    /// The 1-based line number.
    pub line: usize,
    /// Error message that identifies the space and its position.
    pub message: String,
}

fn is_unusual_space(c: char) -> bool {
    NAMES.iter().any(|(space, _)| *space == c) || (c.is_whitespace() && !c.is_ascii() && c != '\u{85}')
}

/// Name and code point of the first unusual space in a string.
pub(super) fn name(text: &str) -> Option<String> {
    let space = text.chars().find(|c| is_unusual_space(*c))?;
    let name = NAMES.iter().find(|(known, _)| *known == space).map_or("an unusual space", |(_, name)| name);
    Some(format!("{name} (U+{:04X})", u32::from(space)))
}

/// Byte offset of the first unusual space at a position where YAML needs a plain space: before the text of the line,
/// after a list item's dash, or after a colon.
fn misplaced_offset(line: &str) -> Option<usize> {
    let mut is_before_text = true;
    let mut before = ' ';
    for (position, c) in line.char_indices() {
        if is_unusual_space(c) && (is_before_text || before == ':') {
            return Some(position);
        }
        // After a list item's dash the text of the line has not begun yet.
        is_before_text = is_before_text && (c == ' ' || c == '-');
        before = c;
    }

    None
}

/// The last unusual space that [`misplaced_offset`] finds in the first `last_line` lines.
pub(super) fn find(text: &str, last_line: usize) -> Option<UnusualSpace> {
    let lines = text.lines().take(last_line).enumerate();
    let (index, line, position) =
        lines.filter_map(|(index, line)| Some((index, line, misplaced_offset(line)?))).last()?;
    let (before, after) = line.split_at(position);
    let name = name(after)?;
    let location = match before.trim() {
        "" => "at the beginning of the line".to_owned(),
        before => format!("after {}", crate::problem::quoted(before)),
    };
    Some(UnusualSpace {
        line: index + 1,
        message: format!("found {name} {location}, which YAML takes for a letter: want a plain space"),
    })
}

/// Returns `text` with plain spaces instead of the unusual spaces in line number `line`, counted from 1.
pub(super) fn with_ascii_spaces(text: &str, line: usize) -> String {
    let mend = |(index, one): (usize, &str)| -> String {
        if index + 1 == line {
            one.chars().map(|c| if is_unusual_space(c) { ' ' } else { c }).collect()
        } else {
            one.to_owned()
        }
    };
    text.split_inclusive('\n').enumerate().map(mend).collect()
}

/// Removes byte order marks at the beginning of lines. Concatenated files can each bring one.
pub(super) fn without_byte_order_marks(text: &str) -> Cow<'_, str> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if text.contains("\n\u{feff}") { text.replace("\n\u{feff}", "\n").into() } else { text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unicode_spaces_are_detected_where_yaml_needs_ascii_spaces() {
        let found = |text: &str| find(text, 9).map(|found| (found.line, found.message));
        let assert_found = |text: &str, line: usize, part: &str| {
            let (position, message) = found(text).unwrap_or_else(|| panic!("nothing in {text:?}"));
            assert!(position == line && message.contains(part), "{text:?}: {position} {message}");
        };
        assert_found("a: b\napiVersion:\u{a0}v1\n", 2, "a no-break space (U+00A0) after \"apiVersion:\"");
        assert_found("a:\n\u{a0} b: c\n", 2, "at the beginning of the line");
        assert_found("a:\n  -\u{2003}b\n", 2, "an unusual space (U+2003) after \"-\"");

        for plain in ["a: b\u{a0}c", "a: b \u{a0}", "", "a-\u{a0}b: c"] {
            assert_eq!(found(plain), None, "{plain:?}");
        }

        assert_eq!(with_ascii_spaces("a:\u{a0}b\nc:\u{a0}d\n", 2), "a:\u{a0}b\nc: d\n");
        assert_eq!(without_byte_order_marks("\u{feff}a\n---\n\u{feff}b\u{feff}"), "a\n---\nb\u{feff}");
    }
}
