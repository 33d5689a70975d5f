//! Adds a checksum to a stored protobuf message. It is a field that no message declares, so earlier releases skip it,
//! and their messages stay valid without it.

/// The encoded tag of field 2047, a `fixed32`.
const TAG: [u8; 2] = [0xfd, 0x7f];

/// Puts the CRC-32 of an encoded message before it.
#[must_use]
pub fn add(message: &[u8]) -> Vec<u8> {
    [&TAG[..], &crc32fast::hash(message).to_le_bytes(), message].concat()
}

/// Whether a stored message begins with a checksum.
#[must_use]
pub fn is_present(stored: &[u8]) -> bool {
    stored.starts_with(&TAG)
}

/// The message without its checksum. `None` if the checksum is wrong.
#[must_use]
pub fn verify(stored: &[u8]) -> Option<&[u8]> {
    let Some(rest) = stored.strip_prefix(&TAG) else { return Some(stored) };

    let (checksum, message) = rest.split_first_chunk()?;
    (u32::from_le_bytes(*checksum) == crc32fast::hash(message)).then_some(message)
}
