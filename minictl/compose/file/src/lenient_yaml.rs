//! Repairs invalid YAML that Docker Compose accepts. The usual case is a `]` that is not indented further than the key
//! of its list. The parser locates each error, and a repair changes neither values nor line numbers.

use std::borrow::Cow;

use saphyr_parser::{Parser, ScanError};

use crate::{load_context::LoadContext, problem::FileLocation};

/// Limits the number of repairs, because the parser restarts after each one.
const MAX_REPAIRS: usize = 500;
const MAX_INDENT: usize = 256;

/// Corrects the text to valid YAML. If that fails, returns the original text, whose first error is closest to the
/// missing bracket or quote.
pub(crate) fn strict_yaml<'t>(loading: &LoadContext, location: &FileLocation, text: &'t str) -> Cow<'t, str> {
    let deepest = text.lines().map(|line| line.len() - line.trim_start_matches([' ', '-']).len()).max();
    let indent = " ".repeat(deepest.unwrap_or(0).min(MAX_INDENT) + 2);
    let mut mended = Cow::Borrowed(text);
    for _ in 0..=MAX_REPAIRS {
        let Some(error) = first_error(&mended) else { return mended };
        let Some(insertions) = insertions(&mended, &error, &indent) else { break };
        if loading.charge(location, 0, mended.len() + insertions.len() * indent.len()).is_none() {
            break;
        }

        let mut next = String::new();
        let mut copied = 0;
        for (position, addition) in insertions {
            next.extend([&mended[copied..position], addition]);
            copied = position;
        }
        mended = Cow::Owned(next + &mended[copied..]);
    }

    Cow::Borrowed(text)
}

fn first_error(text: &str) -> Option<ScanError> {
    let mut parser = Parser::new_from_str(text);
    std::iter::from_fn(|| parser.next_event()).find_map(Result::err)
}

/// The strings to insert to repair an error, sorted by position.
fn insertions<'i>(text: &str, error: &ScanError, indent: &'i str) -> Option<Vec<(usize, &'i str)>> {
    let line_start: usize = text.split_inclusive('\n').take(error.marker().line().checked_sub(1)?).map(str::len).sum();
    let position = line_start + text[line_start..].char_indices().nth(error.marker().col())?.0;
    let insertions = match error.info() {
        "invalid indentation" | "invalid indentation in flow construct" => vec![(line_start, indent)],
        "invalid indentation in quoted scalar" => {
            let quoted = &text[position..position + quoted_length(&text[position..])?];
            quoted.match_indices('\n').map(|(offset, _)| (position + offset + 1, indent)).collect()
        }
        // A lone dash in a flow sequence, as in `[tar, -xf, -]`.
        "plain scalar cannot start with '-' followed by ,[]{}"
            if text[position..].starts_with('-') && text[..position].trim_end().ends_with(['[', ',']) =>
        {
            vec![(position, "'"), (position + 1, "'")]
        }
        _ => Vec::new(),
    };
    Some(insertions).filter(|insertions| !insertions.is_empty())
}

/// The length in bytes from a string's opening quote to its closing quote.
fn quoted_length(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().peekable();
    let (_, quote) = bytes.next().filter(|(_, byte)| b"\"'".contains(byte))?;
    loop {
        match (quote, bytes.next()?) {
            (b'"', (_, b'\\')) => drop(bytes.next()),
            (b'\'', (_, b'\'')) if bytes.next_if(|(_, next)| *next == b'\'').is_some() => {}
            (_, (position, byte)) if byte == quote => return Some(position),
            _ => {}
        }
    }
}
