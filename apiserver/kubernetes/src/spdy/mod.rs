//! The server side of SPDY/3.1, without I/O. `kubectl port-forward` speaks this protocol, and so does `kubectl exec`
//! before version 1.30. No existing crate implements the server side.
//!
//! A connection has many streams, which the client opens. Kubernetes' clients use no flow control, so this module has
//! none. The frame format and `dictionary.bin` come from "SPDY Protocol - Draft 3.1" (chromium.org/spdy).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::{Decompress, FlushDecompress};

/// The preset dictionary of the zlib stream that compresses the headers.
const DICTIONARY: &[u8] = include_bytes!("dictionary.bin");
/// The beginning of a zlib stream with this dictionary: two bytes of flags, and the dictionary's checksum.
const ZLIB_HEAD: [u8; 6] = [0x78, 0xbb, 0xe3, 0xc6, 0xa7, 0xc2];
/// Size of the fixed header of each frame, in bytes. Its last three bytes hold the length of the payload.
const HEAD_BYTES: usize = 8;
/// Maximum size of a frame from the client. kubectl sends at most 32 KiB.
const MAX_FRAME_BYTES: usize = 1 << 20;
/// Maximum size of a stream's headers. kubectl sends less than 100 bytes.
const MAX_HEADER_BYTES: usize = 16 << 10;
/// The first two bytes of a control frame: the control bit (0x8000) and the version 3.
const CONTROL: u16 = 0x8003;
/// The flag of the last frame that one side sends on a stream.
const FIN: u8 = 1;

const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const HEADERS: u16 = 8;

/// A frame from the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// The client opens the stream with this id and these headers. The client then waits for [`Encoder::reply`].
    Open(u32, Headers),
    /// Data of a stream.
    Data {
        /// The id of the stream.
        stream: u32,
        /// The payload, which may be empty.
        bytes: Bytes,
        /// Whether the client sends nothing more on this stream.
        is_last: bool,
    },
    /// The client closes both directions of the stream with this id.
    Reset(u32),
    /// A ping with its id. The server replies with the same id, see [`ping`].
    Ping(u32),
}

/// The names and values of a stream's headers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Headers(Vec<(String, String)>);

impl Headers {
    /// The value of a header, whose name is matched without regard to case; empty if there is no such header.
    #[must_use]
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    }
}

/// The client violated the protocol. The connection cannot continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("SPDY: {0}")]
pub struct ProtocolError(&'static str);

const FRAME_TOO_SHORT: ProtocolError = ProtocolError("a frame is too short");

/// Parses the bytes from a client into frames.
#[derive(Default)]
pub struct Decoder {
    buffer: BytesMut,
    /// Decompresses the headers. The headers of all SPDY streams share one zlib stream. `None` before the first
    /// headers.
    inflater: Option<Decompress>,
}

impl Decoder {
    /// Adds bytes from the client.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next frame; `None` if more bytes are needed. Frames that a server may ignore are skipped.
    ///
    /// # Errors
    /// When the bytes are not valid SPDY, or exceed a size limit.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, ProtocolError> {
        while let Some(mut head) = self.buffer.get(..HEAD_BYTES) {
            let first = head.get_u32();
            let flags = head.get_u8();
            let length = head.get_uint(3) as usize;
            if length > MAX_FRAME_BYTES {
                return Err(ProtocolError("a frame is larger than 1 MiB"));
            }
            if self.buffer.len() < HEAD_BYTES + length {
                break;
            }

            let mut rest = self.buffer.split_to(HEAD_BYTES + length).freeze().slice(HEAD_BYTES..);
            let version = (first >> 16) as u16;
            let kind = first as u16;
            if version & 0x8000 == 0 {
                return Ok(Some(Frame::Data { stream: first, bytes: rest, is_last: flags & FIN != 0 }));
            }
            if version != CONTROL {
                return Err(ProtocolError("the version is not 3"));
            }

            let number = rest.try_get_u32().map_err(|_| FRAME_TOO_SHORT)?;
            match kind {
                // Skip the 6 bytes before the headers: the associated stream's id, the priority and the slot.
                SYN_STREAM => {
                    let compressed = rest.get(6..).ok_or(FRAME_TOO_SHORT)?;
                    return Ok(Some(Frame::Open(number, self.headers(compressed)?)));
                }
                RST_STREAM => return Ok(Some(Frame::Reset(number))),
                PING => return Ok(Some(Frame::Ping(number))),
                // These headers are not needed, but the inflater must see them, because later headers may refer to
                // them.
                SYN_REPLY | HEADERS => drop(self.headers(&rest)?),
                _ => {}
            }
        }

        Ok(None)
    }

    fn headers(&mut self, mut compressed: &[u8]) -> Result<Headers, ProtocolError> {
        let inflater = match &mut self.inflater {
            Some(inflater) => inflater,
            None => {
                compressed = compressed.get(ZLIB_HEAD.len()..).ok_or(FRAME_TOO_SHORT)?;
                // flate2 supports a preset dictionary only with a C library. Inflating the dictionary first has the
                // same effect.
                let inflater = self.inflater.insert(Decompress::new(false));
                inflate(inflater, &uncompressed_block(DICTIONARY))?;
                inflater
            }
        };

        let inflated = inflate(inflater, compressed)?;
        let mut unread = inflated.as_slice();
        let count = unread.try_get_u32().map_err(|_| FRAME_TOO_SHORT)?;

        let mut headers = Vec::new();
        for _ in 0..count {
            let name = read_string(&mut unread)?;
            let value = read_string(&mut unread)?;
            headers.push((name, value));
        }
        Ok(Headers(headers))
    }
}

/// Reads a length-prefixed string, and advances `bytes` past it.
fn read_string(bytes: &mut &[u8]) -> Result<String, ProtocolError> {
    let length = bytes.try_get_u32().map_err(|_| FRAME_TOO_SHORT)? as usize;
    let string = bytes.split_off(..length).ok_or(FRAME_TOO_SHORT)?;
    Ok(String::from_utf8_lossy(string).into_owned())
}

fn inflate(inflater: &mut Decompress, compressed: &[u8]) -> Result<Vec<u8>, ProtocolError> {
    let mut plain = Vec::with_capacity(MAX_HEADER_BYTES);
    inflater
        .decompress_vec(compressed, &mut plain, FlushDecompress::Sync)
        .map_err(|_| ProtocolError("headers cannot be decompressed"))?;

    if plain.len() < MAX_HEADER_BYTES { Ok(plain) } else { Err(ProtocolError("headers are larger than 16 KiB")) }
}

/// Wraps the bytes in a stored (uncompressed) block of a deflate stream (RFC 1951, section 3.2.4).
fn uncompressed_block(bytes: &[u8]) -> Vec<u8> {
    let length = bytes.len() as u16;
    [&[0][..], &length.to_le_bytes(), &(!length).to_le_bytes(), bytes].concat()
}

/// Builds the frames with compressed headers. They share one zlib stream, so they must be sent in the order in which
/// they were built.
#[derive(Default)]
pub struct Encoder {
    has_sent_headers: bool,
}

impl Encoder {
    /// The frame that accepts a stream. It has no headers.
    pub fn reply(&mut self, stream: u32) -> Bytes {
        let head = if std::mem::replace(&mut self.has_sent_headers, true) { &[][..] } else { &ZLIB_HEAD };

        // The four zero bytes are the number of headers. The empty block flushes the client's inflater.
        let no_headers = uncompressed_block(&[0; 4]);
        let flush = uncompressed_block(&[]);
        control(SYN_REPLY, &[&stream.to_be_bytes(), head, &no_headers, &flush].concat())
    }
}

/// Builds a data frame. `bytes` must be shorter than 16 MiB. `is_last` says that the server sends nothing more on this
/// stream.
#[must_use]
pub fn data(stream: u32, bytes: &[u8], is_last: bool) -> Bytes {
    frame(stream, if is_last { FIN } else { 0 }, bytes)
}

/// Builds a ping frame. An odd `number` answers the client's ping with that id. An even `number` starts a ping from the
/// server.
#[must_use]
pub fn ping(number: u32) -> Bytes {
    control(PING, &number.to_be_bytes())
}

fn control(kind: u16, rest: &[u8]) -> Bytes {
    frame(u32::from(CONTROL) << 16 | u32::from(kind), 0, rest)
}

fn frame(first: u32, flags: u8, rest: &[u8]) -> Bytes {
    let mut frame = Vec::with_capacity(HEAD_BYTES + rest.len());
    frame.put_u32(first);
    frame.put_u8(flags);
    frame.put_uint(rest.len() as u64, 3);
    frame.put_slice(rest);
    frame.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two blocks of headers, as zlib compresses them with the dictionary: `streamtype: error` and `port: 80`, and then
    /// `streamtype: data` and `port: 80`.
    const COMPRESSED: [&[u8]; 2] = [
        &[
            120, 187, 227, 198, 167, 194, 2, 229, 14, 112, 58, 43, 41, 74, 77, 204, 133, 22, 37, 172, 169, 160, 128,
            134, 20, 203, 69, 160, 36, 204, 100, 97, 0, 0, 0, 0, 255, 255,
        ],
        &[194, 170, 16, 84, 230, 36, 162, 170, 3, 0, 0, 0, 255, 255],
    ];

    fn open(stream: u32, compressed: &[u8]) -> Bytes {
        control(SYN_STREAM, &[&stream.to_be_bytes()[..], &[0; 6], compressed].concat())
    }

    fn conversation() -> Vec<u8> {
        let settings = control(4, &[0; 4]);
        let reset = control(RST_STREAM, &[0, 0, 0, 3, 0, 0, 0, 5]);
        [open(1, COMPRESSED[0]), settings, open(3, COMPRESSED[1]), data(3, b"text", true), ping(7), reset].concat()
    }

    fn decode(bytes: &[u8], mut chunk_size: impl FnMut() -> usize) -> Result<Vec<Frame>, ProtocolError> {
        let mut decoder = Decoder::default();
        let mut frames = Vec::new();
        let mut rest = bytes;
        while let Some(some) = rest.split_off(..chunk_size().min(rest.len())).filter(|some| !some.is_empty()) {
            decoder.push(some);
            while let Some(frame) = decoder.next_frame()? {
                frames.push(frame);
            }
        }

        Ok(frames)
    }

    #[test]
    fn frames_are_found_however_the_bytes_arrive() {
        let headers = |kind: &str| Headers(vec![("streamtype".into(), kind.into()), ("port".into(), "80".into())]);
        let text = Frame::Data { stream: 3, bytes: "text".into(), is_last: true };
        let want =
            [Frame::Open(1, headers("error")), Frame::Open(3, headers("data")), text, Frame::Ping(7), Frame::Reset(3)];
        let mut random = fastrand::Rng::with_seed(21);
        for _ in 0..100 {
            assert_eq!(decode(&conversation(), || random.usize(1..40)).as_deref(), Ok(&want[..]));
        }
    }

    #[test]
    fn changed_bytes_give_frames_or_an_error() {
        let mut random = fastrand::Rng::with_seed(21);
        let outcomes = (0..2_000).map(|_| {
            let mut bytes = conversation();
            let at = random.usize(..bytes.len());
            bytes[at] = random.u8(..);
            decode(&bytes, || 1_000)
        });
        assert!((200..1_800).contains(&outcomes.filter(Result::is_err).count()));
    }

    #[test]
    fn limits_hold() {
        let many = [&ZLIB_HEAD[..], &uncompressed_block(&[0; MAX_HEADER_BYTES + 1])].concat();
        assert_eq!(decode(&open(1, &many), || usize::MAX), Err(ProtocolError("headers are larger than 16 KiB")));
        assert_eq!(decode(&[0, 0, 0, 1, 0, 0xff, 0, 0], || 8), Err(ProtocolError("a frame is larger than 1 MiB")));
    }
}
