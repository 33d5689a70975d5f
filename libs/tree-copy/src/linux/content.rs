//! Reads and writes sparse files.

use rustix::fs::{self, FallocateFlags, SeekFrom};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The unit of hashing and sending. The index of block hashes uses 29 bytes per block.
pub(crate) const BLOCK_BYTES: u64 = 64 << 10;
/// The minimum hole size on common file systems.
pub(crate) const PAGE_BYTES: usize = 4096;
pub(crate) static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

/// `bytes` is at most a block.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes == &ZEROS[..bytes.len()]
}

/// The first block from `number` on that may hold data.
pub(crate) fn next_data_block(file: &File, number: u64) -> io::Result<Option<u64>> {
    match fs::seek(file, SeekFrom::Data(number * BLOCK_BYTES)) {
        Ok(offset) => Ok(Some(offset / BLOCK_BYTES)),
        Err(Errno::NXIO) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// What the file currently contains where a block is written.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum ExistingContent {
    Hole,
    OldData,
}

/// Writes at most a block. Pages of zeros become holes. The caller sets the size of the file.
pub(crate) fn write_sparse(
    file: &File,
    mut offset: u64,
    mut data: &[u8],
    existing_content: ExistingContent,
) -> io::Result<()> {
    while !data.is_empty() {
        let is_hole = is_zero(&data[..data.len().min(PAGE_BYTES)]);
        let length = data.chunks(PAGE_BYTES).take_while(|page| is_zero(page) == is_hole).map(<[u8]>::len).sum();
        let (run, rest) = data.split_at(length);
        if !is_hole {
            file.write_all_at(run, offset)?;
        } else if existing_content == ExistingContent::OldData {
            match fs::fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length as u64) {
                Err(Errno::NOTSUP) => file.write_all_at(run, offset)?,
                other => other?,
            }
        }

        offset += length as u64;
        data = rest;
    }

    Ok(())
}
