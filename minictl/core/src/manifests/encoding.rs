//! Decodes text files: UTF-8, and UTF-16 as PowerShell's `>` writes it.

use std::path::Path;

use minipod_compose_file::{DecodeTextError, decode_text};
use minipod_proto::manifest::Problem;

use crate::error::CliError;

/// Returns the text of a file without its byte order mark. Manifests and compose files use the same decoder.
///
/// # Errors
/// When some bytes are not text. The error reports the line of the first such byte.
pub fn decode(bytes: &[u8]) -> Result<String, Problem> {
    decode_text(bytes).map_err(|DecodeTextError { line, encoding }| {
        Problem::new("", format!("line {line}: found bytes that are not {encoding}, want text"))
    })
}

/// Reads a text file.
///
/// # Errors
/// When the file cannot be read, or is not text.
pub fn read(path: &Path) -> Result<String, CliError> {
    let bytes = std::fs::read(path).map_err(CliError::file("read", path))?;
    decode_named(&path.display().to_string(), &bytes)
}

/// Same as [`decode`], but the error mentions `source`: the file, or `standard input`.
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
    fn text_encodings_are_detected_by_byte_order_mark() {
        let text = "a: Zürich\r\nb: \u{1f600}\n";
        let utf16 = |order: fn(u16) -> [u8; 2]| -> Vec<u8> { text.encode_utf16().flat_map(order).collect() };
        let little = utf16(u16::to_le_bytes);
        let big = utf16(u16::to_be_bytes);
        for bytes in [
            text.as_bytes().to_vec(),
            [&b"\xef\xbb\xbf"[..], text.as_bytes()].concat(),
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
