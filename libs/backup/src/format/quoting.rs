//! Escapes file names as restic does: like the contents of a Go string literal, so that JSON can hold any bytes.

pub(crate) fn quote(name: &[u8]) -> String {
    let mut text = String::with_capacity(name.len());
    for part in name.utf8_chunks() {
        for character in part.valid().chars() {
            match character {
                '\\' | '"' | '\n' => text.extend(character.escape_default()),
                _ => text.push(character),
            }
        }
        text.extend(part.invalid().escape_ascii().map(char::from));
    }

    text
}

pub(crate) fn unquote(mut text: &str) -> Option<Vec<u8>> {
    let mut name = Vec::with_capacity(text.len());
    while let Some((plain, escape)) = text.split_once('\\') {
        name.extend_from_slice(plain.as_bytes());
        let (letter, rest) = escape.split_at_checked(1)?;
        let (digits, rest) = rest.split_at_checked("xuU".find(letter).map_or(0, |position| 2 << position))?;
        let number = u32::from_str_radix(digits, 16).ok();
        match letter {
            "x" => name.push(number? as u8),
            "u" | "U" => name.extend_from_slice(char::from_u32(number?)?.encode_utf8(&mut [0; 4]).as_bytes()),
            "\\" | "\"" => name.extend_from_slice(letter.as_bytes()),
            // The control characters from 7 to 13.
            _ => name.push(7 + "abtnvfr".find(letter)? as u8),
        }
        text = rest;
    }

    name.extend_from_slice(text.as_bytes());
    Some(name)
}
