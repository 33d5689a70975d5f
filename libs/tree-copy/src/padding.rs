//! Reads from a file that may shrink meanwhile.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Fills the buffer, padding it with zeros if the file has shrunk.
pub fn read_padded(file: &File, mut offset: u64, mut buffer: &mut [u8]) -> io::Result<()> {
    while !buffer.is_empty() {
        match file.read_at(buffer, offset) {
            Ok(0) => break,
            Ok(length) => {
                offset += length as u64;
                buffer = &mut buffer[length..];
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }

    buffer.fill(0);
    Ok(())
}
