//! The format of a second copy: a line with the CRC-32 of the content, and then the content.

const MAGIC: &str = "minipod-copy";

/// The bytes of the copy of `content`.
pub(super) fn encode(content: &[u8]) -> Vec<u8> {
    [header(content).as_bytes(), content].concat()
}

/// The content in a copy. `None` if the copy is damaged.
pub(super) fn decode(copy: &[u8]) -> Option<&[u8]> {
    let (first_line, content) = copy.split_at(copy.iter().position(|byte| *byte == b'\n')? + 1);
    (first_line == header(content).as_bytes()).then_some(content)
}

/// Whether a damaged copy shows that `content` is wrong too: it has neither the recorded checksum nor the copy's bytes.
pub(super) fn contradicts(copy: &[u8], content: &[u8]) -> bool {
    let Some(end) = copy.iter().position(|byte| *byte == b'\n') else { return false };
    let (first_line, rest) = copy.split_at(end + 1);

    // Damage that has changed the length of the first line says nothing about the content.
    let expected = header(content);
    let is_header = first_line.starts_with(MAGIC.as_bytes()) && first_line.len() == header(rest).len();
    is_header && first_line != expected.as_bytes() && rest != content
}

fn header(content: &[u8]) -> String {
    format!("{MAGIC} bytes={} crc32={:08x}\n", content.len(), crc32fast::hash(content))
}
