//! Estimates the memory that a body takes when it is parsed. That depends on the number of its values more than on its
//! size: each `{},` takes hundreds of bytes, in several copies.

/// The memory for one value, in all its copies.
pub(super) const VALUE_BYTES: usize = 600;
/// The copies of a body's text that a write makes.
const TEXT_COPIES: usize = 12;

fn is_separator(byte: u8) -> bool {
    matches!(byte, b',' | b'\n' | b'[' | b'{')
}

/// The memory for handling these bytes, whatever their encoding. Text with many separators is overrated.
pub(super) fn work_bytes(encoded: &[u8]) -> usize {
    encoded.len() * TEXT_COPIES + encoded.iter().filter(|byte| is_separator(**byte)).count() * VALUE_BYTES
}

/// The approximate number of values in JSON or YAML.
pub(super) fn count(text: &[u8]) -> usize {
    let mut values = 0;
    let mut is_in_string = false;
    // A line break after a comma, or after an opening bracket, begins no further value.
    let mut follows_separator = false;

    let mut bytes = text.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if is_in_string => drop(bytes.next()),
            // No JSON string has a line break, so a stray quote in YAML hides only the rest of its line.
            b'\n' => {
                values += usize::from(!follows_separator);
                is_in_string = false;
            }
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            _ => values += usize::from(is_separator(byte)),
        }
        follows_separator = is_separator(byte);
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_structure_counts() {
        for (text, values) in [
            (r#"{"a":1,"b":[2,3]}"#, 4),
            (r#"{"dashboard":"{\"a\":[1,2,3,4,5]}"}"#, 1),
            (r#"{"a":"\\","b":2}"#, 2),
            ("{\n  \"a\": 1,\n  \"b\": 2\n}", 3),
            ("a: 5\"\nb:\n- 1\n- 2\n", 4),
        ] {
            assert_eq!(count(text.as_bytes()), values, "{text}");
        }
    }
}
