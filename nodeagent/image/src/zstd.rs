//! Decompresses zstd streams (RFC 8878): a stream is a sequence of frames. *Skippable* frames contain metadata, which
//! the decoder ignores.

use std::io::{self, BufRead, ErrorKind, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

const FRAME_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The last three bytes of a skippable frame's magic number. The first byte is `50` to `5f`.
const SKIPPABLE_MAGIC: [u8; 3] = [0x2a, 0x4d, 0x18];
/// The largest window of a frame: the earlier output that the decoder has to keep in memory. Tools that build images
/// use at most 32 MiB.
const MAX_WINDOW_BYTES: u64 = 64 << 20;

/// Whether `head` begins with the magic number of a zstd frame, so that a [`Decoder`] can read it.
pub(super) fn is_begin(head: &[u8]) -> bool {
    head.starts_with(&FRAME_MAGIC) || matches!(head, [0x50..=0x5f, rest @ ..] if rest.starts_with(&SKIPPABLE_MAGIC))
}

/// A reader that returns the decompressed content.
pub(super) struct Decoder<R> {
    inner: R,
    frame: FrameDecoder,
}

impl<R: BufRead> Decoder<R> {
    pub(super) fn new(inner: R) -> Self {
        let mut frame = FrameDecoder::new();
        frame.set_max_window_size(MAX_WINDOW_BYTES);
        Self { inner, frame }
    }

    pub(super) fn get_ref(&self) -> &R {
        &self.inner
    }

    pub(super) fn into_inner(self) -> R {
        self.inner
    }

    fn next_frame(&mut self) -> io::Result<()> {
        match self.frame.reset(&mut self.inner) {
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                let skipped = io::copy(&mut self.inner.by_ref().take(length.into()), &mut io::sink())?;
                if skipped < length.into() { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
            }
            result => result.map_err(malformed),
        }
    }
}

impl<R: BufRead> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.frame.is_finished() {
                // Decodes one block at a time. Even a tiny block can decompress to 128 KiB, but not to more.
                self.frame.decode_blocks(&mut self.inner, BlockDecodingStrategy::UptoBlocks(1)).map_err(malformed)?;
            } else if self.inner.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                self.next_frame()?;
            }
        }

        self.frame.read(buffer)
    }
}

fn malformed(error: FrameDecoderError) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}
