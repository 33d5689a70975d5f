//! The frames of the tree copy protocol and of index files: a one-byte tag, a four-byte length and the body. Numbers
//! are little-endian.
//!
//! Only one side writes at a time, so an unbuffered stream cannot deadlock:
//!
//! 1. The receiver sends `Hello`, its index as `Item` and `Hash`, and a response.
//! 2. In each pass, the sender sends `Item`, `Block` and `Remove` in walk order, then `EndLive` or `EndLast`. It also
//!    sends `Check` periodically. The receiver responds to `Check` and to the end of the pass.
//! 3. After a live pass, the sender may send `Pause` to end the stream and leave the copy incomplete.
//!
//! A response is `Done` or `Failure`. An `Item` is a directory entry. The tree may change during a *live* pass, but not
//! during the *last* one.

use super::content::BLOCK_BYTES;
use super::item::Item;
use crate::error::invalid;
use prost::Message;
use std::borrow::Cow;
use std::io::{self, Read, Write};

/// The version of this protocol.
pub(crate) const VERSION: u32 = 1;
/// An item has at most 1 MiB of extended attributes and two paths of 128 KB.
const BODY_BYTES: usize = 2 << 20;
/// Holds several blocks, so that a write to the stream is large.
pub(crate) const BUFFER_BYTES: usize = 256 << 10;

/// The first half of a block's BLAKE3 hash.
pub(crate) type BlockHash = [u8; 16];
/// A hash of everything that a copy preserves, except atimes.
pub(crate) type Digest = [u8; 32];

pub(crate) enum Frame<'a> {
    Hello {
        version: u32,
    },
    Item(Cow<'a, Item>),
    /// A block of the latest item that is not all zeros.
    Hash {
        number: u64,
        hash: BlockHash,
    },
    /// New content of a block of the latest item. Without data, the block is all zeros.
    Block {
        number: u64,
        data: Cow<'a, [u8]>,
    },
    Remove {
        path: Vec<u8>,
    },
    Check,
    EndLive,
    EndLast(Digest),
    Pause,
    Done,
    Failure {
        is_disk_full: bool,
        text: String,
    },
}

impl Frame<'_> {
    pub(crate) fn write(&self, output: &mut impl Write) -> io::Result<()> {
        let mut put = |tag: u8, head: &[u8], tail: &[u8]| {
            let [a, b, c, d] = ((head.len() + tail.len()) as u32).to_le_bytes();
            output.write_all(&[tag, a, b, c, d])?;
            output.write_all(head)?;
            output.write_all(tail)
        };

        match self {
            Frame::Hello { version } => put(1, &version.to_le_bytes(), &[]),
            Frame::Item(item) => put(2, &item.encode_to_vec(), &[]),
            Frame::Hash { number, hash } => put(3, &number.to_le_bytes(), hash),
            Frame::Block { number, data } => put(4, &number.to_le_bytes(), data),
            Frame::Remove { path } => put(5, path, &[]),
            Frame::Check => put(6, &[], &[]),
            Frame::EndLive => put(7, &[], &[]),
            Frame::EndLast(digest) => put(8, digest, &[]),
            Frame::Done => put(9, &[], &[]),
            Frame::Failure { is_disk_full, text } => put(10, &[u8::from(*is_disk_full)], text.as_bytes()),
            Frame::Pause => put(11, &[], &[]),
        }
    }

    pub(crate) fn read(input: &mut impl Read) -> io::Result<Frame<'static>> {
        Frame::read_untrusted(input).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "the stream ended before the copy did"),
            _ => error,
        })
    }

    fn read_untrusted(input: &mut impl Read) -> io::Result<Frame<'static>> {
        let [tag, length @ ..] = array::<5>(input)?;
        let length = u32::from_le_bytes(length) as usize;
        Ok(match (tag, length) {
            (1, 4) => Frame::Hello { version: u32::from_le_bytes(array(input)?) },
            (2, ..=BODY_BYTES) => {
                let item = Item::decode(&bytes(input, length)?[..]).map_err(|error| invalid(error.to_string()))?;
                Frame::Item(Cow::Owned(item))
            }
            (3, 24) => Frame::Hash { number: u64::from_le_bytes(array(input)?), hash: array(input)? },
            (4, 8..) if length - 8 <= BLOCK_BYTES as usize => {
                Frame::Block { number: u64::from_le_bytes(array(input)?), data: Cow::Owned(bytes(input, length - 8)?) }
            }
            (5, ..=BODY_BYTES) => Frame::Remove { path: bytes(input, length)? },
            (6, 0) => Frame::Check,
            (7, 0) => Frame::EndLive,
            (8, 32) => Frame::EndLast(array(input)?),
            (9, 0) => Frame::Done,
            (10, 1..=BODY_BYTES) => {
                let is_disk_full = array(input)? == [1];
                Frame::Failure { is_disk_full, text: String::from_utf8_lossy(&bytes(input, length - 1)?).into_owned() }
            }
            (11, 0) => Frame::Pause,
            _ => return Err(invalid(format!("no message has the tag {tag} and {length} bytes"))),
        })
    }
}

pub(crate) fn unexpected_frame() -> io::Error {
    invalid("a message is out of place")
}

fn array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut array = [0; N];
    input.read_exact(&mut array)?;
    Ok(array)
}

fn bytes(input: &mut impl Read, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}
