//! Decodes text files: UTF-8, and UTF-16 as PowerShell's `>` writes it.

use std::path::Path;

use minipod_proto::manifest::Problem;

use crate::error::CliError;

/// The byte order mark (U+FEFF) in UTF-8.
const MARK: &[u8] = b"\xef\xbb\xbf";

/// Returns the text of a file without its byte order mark. A file without the mark counts as UTF-16 if exactly one of
/// its first two bytes is zero.
///
/// # Errors
/// When some bytes are not text. The error names the line of the first such byte.
pub fn decode(bytes: &[u8]) -> Result<String, Problem> {
    let (is_little_endian, units) = match bytes {
        [0xff, 0xfe, rest @ ..] => (true, rest),
        [0xfe, 0xff, rest @ ..] => (false, rest),
        [first, 0, ..] if *first != 0 => (true, bytes),
        [0, second, ..] if *second != 0 => (false, bytes),
        _ => return utf8(bytes.strip_prefix(MARK).unwrap_or(bytes)).map(str::to_owned),
    };
    let order = if is_little_endian { u16::from_le_bytes } else { u16::from_be_bytes };
    // An odd number of bytes means that the file was cut. The last byte becomes 0xd800, which is an unpaired surrogate,
    // so the decoder reports it.
    let units = units.chunks(2).map(|pair| <[u8; 2]>::try_from(pair).map_or(0xd800, order));
    let mut text = String::with_capacity(bytes.len() / 2);
    for letter in char::decode_utf16(units) {
        text.push(letter.map_err(|_| not_text(text.bytes(), "UTF-16"))?);
    }
    Ok(text)
}

fn utf8(bytes: &[u8]) -> Result<&str, Problem> {
    std::str::from_utf8(bytes).map_err(|error| not_text(bytes.iter().copied().take(error.valid_up_to()), "UTF-8"))
}

fn not_text(before: impl Iterator<Item = u8>, form: &str) -> Problem {
    let line = before.filter(|byte| *byte == b'\n').count() + 1;
    Problem::new("", format!("line {line}: found bytes that are not {form}, want text"))
}

/// Reads a text file.
///
/// # Errors
/// When the file cannot be read, or is not text.
pub fn read(path: &Path) -> Result<String, CliError> {
    let bytes = std::fs::read(path).map_err(CliError::file("read", path))?;
    decode_named(&path.display().to_string(), &bytes)
}

/// Same as [`decode`], but the error names `source`: the file, or `standard input`.
///
/// # Errors
/// When the bytes are not text.
pub fn decode_named(source: &str, bytes: &[u8]) -> Result<String, CliError> {
    decode(bytes).map_err(|problem| CliError::Manifest { source_name: source.to_owned(), problems: problem.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_by_their_marks() {
        let text = "a: Zürich\r\nb: \u{1f600}\n";
        let utf16 = |order: fn(u16) -> [u8; 2]| -> Vec<u8> { text.encode_utf16().flat_map(order).collect() };
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        for bytes in [
            text.as_bytes().to_vec(),
            [MARK, text.as_bytes()].concat(),
            [&b"\xff\xfe"[..], &little].concat(),
            [&b"\xfe\xff"[..], &big].concat(),
            little.clone(),
            big,
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:x?}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
        for (bytes, says) in [
            (b"a: b\nc: \xe4\n".to_vec(), "line 2: found bytes that are not UTF-8"),
            (little[..5].to_vec(), "line 1: found bytes that are not UTF-16"),
        ] {
            assert!(decode(&bytes).is_err_and(|problem| problem.message.starts_with(says)), "{bytes:x?}");
        }
    }
}
