//! Decompresses zstd streams (RFC 8878): a stream is a sequence of frames. *Skippable* frames contain metadata, which
//! the decoder ignores.

use std::io::{self, BufRead, ErrorKind, Read};

use zstd::stream::raw::{self, DParameter, Operation};

const FRAME_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The last three bytes of a skippable frame's magic number. The first byte is `50` to `5f`.
const SKIPPABLE_MAGIC: [u8; 3] = [0x2a, 0x4d, 0x18];
/// The base-2 logarithm of the largest accepted window, 64 MiB. The window is the earlier output that the decoder has
/// to keep in memory. Tools that build images use at most 32 MiB.
const MAX_WINDOW_LOG: u32 = 26;

/// Whether `head` begins with the magic number of a zstd frame, so that a [`Decoder`] can read it.
pub(super) fn is_begin(head: &[u8]) -> bool {
    head.starts_with(&FRAME_MAGIC) || matches!(head, [0x50..=0x5f, rest @ ..] if rest.starts_with(&SKIPPABLE_MAGIC))
}

/// A reader that returns the decompressed content. Unlike the reader of the `zstd` crate, it reports corrupt input as
/// [`ErrorKind::InvalidData`], so that callers can tell a bad layer from a failed disk or connection.
pub(super) struct Decoder<R> {
    inner: R,
    context: raw::Decoder<'static>,
    is_between_frames: bool,
}

impl<R: BufRead> Decoder<R> {
    pub(super) fn new(inner: R) -> io::Result<Self> {
        let mut context = raw::Decoder::new()?;
        context.set_parameter(DParameter::WindowLogMax(MAX_WINDOW_LOG))?;
        Ok(Self { inner, context, is_between_frames: true })
    }

    pub(super) fn get_ref(&self) -> &R {
        &self.inner
    }

    pub(super) fn into_inner(self) -> R {
        self.inner
    }
}

impl<R: BufRead> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }

        loop {
            let input = self.inner.fill_buf()?;
            let is_at_end = input.is_empty();
            if is_at_end && self.is_between_frames {
                return Ok(0);
            }

            let status = self.context.run_on_buffers(input, buffer).map_err(malformed)?;
            self.inner.consume(status.bytes_read);
            self.is_between_frames = status.remaining == 0;

            if status.bytes_written > 0 {
                return Ok(status.bytes_written);
            }
            if is_at_end && !self.is_between_frames {
                return Err(io::Error::new(ErrorKind::InvalidData, "the zstd stream is truncated"));
            }
        }
    }
}

fn malformed(error: io::Error) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    /// Feeds the decoder one byte at a time, so that every header is split between reads.
    fn decode(stream: &[u8]) -> Result<Vec<u8>, ErrorKind> {
        let mut decoder = Decoder::new(BufReader::with_capacity(1, stream)).expect("a decoder");
        let mut content = Vec::new();
        decoder.read_to_end(&mut content).map_err(|error| error.kind())?;
        Ok(content)
    }

    #[test]
    fn concatenated_frames_decode_and_every_truncation_is_invalid() {
        let content = b"layer content ".repeat(20_000);
        let frame = zstd::encode_all(content.as_slice(), 1).expect("compressed");
        assert!(decode(&frame.repeat(2)) == Ok(content.repeat(2)));

        for length in 1..frame.len() {
            assert_eq!(decode(&frame[..length]).err(), Some(ErrorKind::InvalidData), "cut after {length} bytes");
        }
    }

    #[test]
    fn a_window_above_64_mib_is_rejected() {
        // A frame header with a window descriptor, and a last block that holds one raw byte.
        let frame = |window_log: u8| [&FRAME_MAGIC[..], &[0, (window_log - 10) << 3], &[9, 0, 0, b'x']].concat();

        assert_eq!(decode(&frame(26)), Ok(b"x".to_vec()));
        assert_eq!(decode(&frame(27)), Err(ErrorKind::InvalidData));
    }
}
