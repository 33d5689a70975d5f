//! Decodes text files: UTF-8, and UTF-16 as PowerShell's `>` writes it.

/// The byte order mark (U+FEFF) in UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The input is not valid in its text encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecodeTextError {
    /// The 1-based line of the first invalid byte.
    pub line: usize,
    /// `UTF-8` or `UTF-16`.
    pub encoding: &'static str,
}

/// Returns the text of a file without its byte order mark. A file without the mark counts as UTF-16 if exactly one of
/// its first two bytes is zero.
///
/// # Errors
/// When the bytes are invalid in the detected encoding.
pub fn decode_text(bytes: &[u8]) -> Result<String, DecodeTextError> {
    let (is_little_endian, units) = match bytes {
        [0xff, 0xfe, rest @ ..] => (true, rest),
        [0xfe, 0xff, rest @ ..] => (false, rest),
        [first, 0, ..] if *first != 0 => (true, bytes),
        [0, second, ..] if *second != 0 => (false, bytes),
        _ => return utf8(bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes)).map(str::to_owned),
    };

    let order = if is_little_endian { u16::from_le_bytes } else { u16::from_be_bytes };
    // An odd number of bytes means that the file was truncated. The last byte becomes 0xd800, which is an unpaired
    // surrogate, so the decoder reports it.
    let units = units.chunks(2).map(|pair| <[u8; 2]>::try_from(pair).map_or(0xd800, order));
    let mut text = String::with_capacity(bytes.len() / 2);
    for character in char::decode_utf16(units) {
        text.push(character.map_err(|_| not_text(text.bytes(), "UTF-16"))?);
    }

    Ok(text)
}

fn utf8(bytes: &[u8]) -> Result<&str, DecodeTextError> {
    std::str::from_utf8(bytes).map_err(|error| not_text(bytes.iter().copied().take(error.valid_up_to()), "UTF-8"))
}

fn not_text(before: impl Iterator<Item = u8>, encoding: &'static str) -> DecodeTextError {
    DecodeTextError { line: before.filter(|byte| *byte == b'\n').count() + 1, encoding }
}

/// Normalizes line endings to LF, and removes the byte order marks that concatenated files have at line starts.
pub(crate) fn normalize_lines(text: &str) -> String {
    let text = if text.contains('\n') { text.replace("\r\n", "\n") } else { text.replace('\r', "\n") };
    text.trim_start_matches('\u{feff}').replace("\n\u{feff}", "\n")
}

/// Finds the first unusual space character, such as a no-break space pasted from a web page, where YAML requires an
/// ASCII space: in indentation, or after a dash or colon. Also returns its line number.
pub(crate) fn misplaced_space(text: &str) -> Option<(usize, char)> {
    text.lines().zip(1..).find_map(|(line, number)| {
        let after_colon = line.split_once(':').and_then(|(_, value)| value.chars().next());
        let first = line.trim_start_matches([' ', '-']).chars().next();
        let is_unusual =
            |character: &char| (character.is_whitespace() && !character.is_ascii()) || *character == '\u{200b}';
        Some((number, first.into_iter().chain(after_colon).find(is_unusual)?))
    })
}
