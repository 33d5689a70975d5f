//! The format of a second copy: a line with the CRC-32 of the content, and then the content.

/// The bytes of the copy of `content`.
pub(super) fn encode(content: &[u8]) -> Vec<u8> {
    [header(content).as_bytes(), content].concat()
}

/// The content in a copy. `None` if the copy is damaged.
pub(super) fn decode(copy: &[u8]) -> Option<&[u8]> {
    let (first_line, content) = copy.split_at(copy.iter().position(|byte| *byte == b'\n')? + 1);
    (first_line == header(content).as_bytes()).then_some(content)
}

fn header(content: &[u8]) -> String {
    format!("minipod-copy bytes={} crc32={:08x}\n", content.len(), crc32fast::hash(content))
}
