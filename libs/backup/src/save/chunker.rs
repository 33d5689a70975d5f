//! Content-defined chunking: splits files so that an insertion changes only one chunk.
//!
//! The boundaries are part of the stored format. If they moved, the next backup would store each changed file in full.

use std::{
    cell::OnceCell,
    fs::File,
    io::{self, Read},
};

use minipod_tree_copy::read_padded;
use rustix::{fs::SeekFrom, io::Errno};

use super::rabin::{BLOCK_BYTES, Polynomial, Rabin, WINDOW_BYTES};
use crate::format::blob::MAX_CHUNK_BYTES;

const MIN_CHUNK_BYTES: usize = 512 << 10;

pub(crate) trait Source {
    /// Appends the next `count` bytes, or fewer at the end of the input.
    fn append(&mut self, buffer: &mut Vec<u8>, count: usize) -> io::Result<()>;

    /// Skips `length` bytes if they are all in a hole. The first `given` of them have already been returned.
    fn skip_hole(&mut self, _given: usize, _length: usize) -> io::Result<bool> {
        Ok(false)
    }
}

/// A source that wraps a reader and never reads past its first end of file.
pub(crate) struct Stream<R>(Option<R>);

impl<R> Stream<R> {
    pub(crate) fn new(reader: R) -> Stream<R> {
        Stream(Some(reader))
    }
}

impl<R: Read> Source for Stream<R> {
    fn append(&mut self, buffer: &mut Vec<u8>, count: usize) -> io::Result<()> {
        if let Some(reader) = &mut self.0
            && reader.take(count as u64).read_to_end(buffer)? < count
        {
            self.0 = None;
        }
        Ok(())
    }
}

/// A byte range of a file, zero-padded past its end: a spool file may end with a hole, and a running pod's file may
/// shrink.
pub(crate) struct Section<'a> {
    file: &'a File,
    position: u64,
    end: u64,
    /// The end of the last hole that was found.
    hole_end: u64,
}

impl Section<'_> {
    pub(crate) fn new(file: &File, offset: u64, size: u64) -> Section<'_> {
        Section { file, position: offset, end: offset + size, hole_end: 0 }
    }
}

impl Source for Section<'_> {
    fn append(&mut self, buffer: &mut Vec<u8>, count: usize) -> io::Result<()> {
        let start = buffer.len();
        let count = (self.end - self.position).min(count as u64);
        buffer.resize(start + count as usize, 0);
        read_padded(self.file, self.position, &mut buffer[start..])?;
        self.position += count;
        Ok(())
    }

    fn skip_hole(&mut self, given: usize, length: usize) -> io::Result<bool> {
        let start = self.position - given as u64;
        let end = start + length as u64;
        if end <= self.end && self.hole_end <= start {
            self.hole_end = match rustix::fs::seek(self.file, SeekFrom::Data(start)) {
                Err(Errno::NXIO) => self.end,
                found => found?.min(self.end),
            };
        }

        if end <= self.hole_end {
            self.position = end;
        }
        Ok(end <= self.hole_end)
    }
}

pub(crate) enum Chunk {
    Bytes(Vec<u8>),
    /// A hole of this many bytes.
    Zeros(usize),
}

pub(crate) struct Chunker {
    polynomial: Polynomial,
    /// Built lazily, because small files do not need the lookup tables.
    rabin: OnceCell<Box<Rabin>>,
    /// The bytes that were read beyond the last boundary.
    rest: Vec<u8>,
}

impl Chunker {
    pub(crate) fn new(polynomial: Polynomial) -> Chunker {
        Chunker { polynomial, rabin: OnceCell::new(), rest: Vec::new() }
    }

    /// Returns the next chunk. After `None`, the chunker can be reused for another source.
    pub(crate) fn next(&mut self, source: &mut dyn Source) -> io::Result<Option<Chunk>> {
        let mut bytes = std::mem::take(&mut self.rest);
        // A run of zeros has a boundary after every minimum-size chunk, so merging sixteen of them moves no later
        // boundary.
        for length in [MAX_CHUNK_BYTES, MIN_CHUNK_BYTES] {
            if source.skip_hole(bytes.len(), length)? {
                return Ok(Some(Chunk::Zeros(length)));
            }
        }

        let count = MIN_CHUNK_BYTES + WINDOW_BYTES - bytes.len();
        source.append(&mut bytes, count)?;
        if bytes.len() > MIN_CHUNK_BYTES {
            let boundary = self.read_to_boundary(source, &mut bytes)?;
            self.rest = bytes.split_off(boundary);
        }

        Ok((!bytes.is_empty()).then_some(Chunk::Bytes(bytes)))
    }

    fn read_to_boundary(&self, source: &mut dyn Source, bytes: &mut Vec<u8>) -> io::Result<usize> {
        let rabin = self.rabin.get_or_init(|| Box::new(Rabin::new(self.polynomial)));
        // The first hash windows skip the last byte of a minimum-size chunk. Other boundaries would share no blobs with
        // the stored backups.
        let first = [&[0], &bytes[MIN_CHUNK_BYTES - WINDOW_BYTES..MIN_CHUNK_BYTES - 1], &bytes[MIN_CHUNK_BYTES..]];
        if let Some(position) = rabin.find_boundary(&first.concat()) {
            return Ok(MIN_CHUNK_BYTES + position);
        }

        loop {
            let searched = bytes.len();
            source.append(bytes, BLOCK_BYTES.min(MAX_CHUNK_BYTES - searched))?;
            if bytes.len() == searched {
                return Ok(searched);
            }
            if let Some(position) = rabin.find_boundary(&bytes[searched - WINDOW_BYTES..]) {
                return Ok(searched + position);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rustic_cdc::{Rabin64, RollingHash64};

    use super::*;

    /// The length of the first chunk, according to the library that earlier releases used.
    fn first_length(content: &[u8], rabin: &mut Rabin64) -> usize {
        let mut length = MIN_CHUNK_BYTES.min(content.len());
        rabin.reset_and_prefill_window(&mut content[length.saturating_sub(64)..].iter().copied());
        while length < MAX_CHUNK_BYTES.min(content.len()) && rabin.hash.trailing_zeros() < 20 {
            rabin.slide(content[length]);
            length += 1;
        }
        length
    }

    #[test]
    fn chunk_boundaries_match_earlier_releases() {
        let polynomial = 0x3d_a335_8b4d_c173;
        let mut chunker = Chunker::new(Polynomial(polynomial));
        let mut rabin = Rabin64::new_with_polynom(6, &polynomial);
        let mut check = |mut rest: &[u8], case: &str| {
            let mut source = Stream::new(rest);
            while let Some(Chunk::Bytes(chunk)) = chunker.next(&mut source).unwrap() {
                assert_eq!(chunk.len(), first_length(rest, &mut rabin), "{case}");
                rest = rest.strip_prefix(&chunk[..]).expect(case);
            }
            assert!(rest.is_empty(), "{case}");
        };

        let mut noise = vec![0; 12 << 20];
        fastrand::Rng::with_seed(1).fill(&mut noise);
        check(&noise, "noise");
        check(&vec![1; 9 << 20], "no border");

        // A window of zeros is a boundary. Put one near the first window, and near the ends of the lanes and blocks
        // into which `rabin.rs` divides its search.
        for around in [0, 64, 64 + BLOCK_BYTES / 4, 64 + BLOCK_BYTES] {
            for end in MIN_CHUNK_BYTES + around - 2..MIN_CHUNK_BYTES + around + 3 {
                let mut content = noise[..700_000].to_vec();
                content[end - 64..end].fill(0);
                check(&content, &format!("zeros up to {end}"));
                check(&noise[..end], &format!("{end} bytes"));
            }
        }
    }
}
