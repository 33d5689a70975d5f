//! Keeps each log record on one line, so that user input cannot forge records or control a terminal.

use std::fmt::Write as _;
use std::io;

/// Replaces line breaks, other control characters and bidi controls with JSON escapes, so JSON output stays valid.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut line = String::with_capacity(text.len() + 1);
    for letter in text.chars() {
        if letter == '\n' {
            line.push_str("\\n");
        } else if letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            let _ = write!(line, "\\u{:04x}", u32::from(letter));
        } else {
            line.push(letter);
        }
    }

    line
}

/// Expects one complete record per write, and forwards it as a single line.
pub(crate) struct OneLine<W>(pub W);

impl<W: io::Write> io::Write for OneLine<W> {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(record.strip_suffix(b"\n").unwrap_or(record));
        self.0.write_all((escape(&text) + "\n").as_bytes())?;
        Ok(record.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
