//! Replaces the HTTP/2 request headers on the device plugin registration socket.
//!
//! Most plugins send the socket's path as `:authority`, which the `h2` crate rejects. The socket has only one method,
//! so every request gets the same valid headers, and the original ones need no decoding. RFC 9113 describes the frames.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink};

const REGISTER: &str = "/v1beta1.Registration/Register";
const PREFACE_BYTES: u64 = 24;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Copies the client's side of an HTTP/2 connection, replacing the headers. Returns an error when the connection
/// closes.
pub(super) async fn replace(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    copy(&mut (&mut from).take(PREFACE_BYTES), &mut to).await?;
    loop {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [high, middle, low, kind, flags, stream @ ..] = head;
        let mut payload = (&mut from).take(u32::from_be_bytes([0, high, middle, low]).into());
        if kind == HEADERS {
            to.write_all(&fixed_frame(flags, stream)).await?;
        }

        if kind == HEADERS || kind == CONTINUATION {
            copy(&mut payload, &mut sink()).await?;
        } else {
            to.write_all(&head).await?;
            copy(&mut payload, &mut to).await?;
        }
    }
}

fn fixed_frame(flags: u8, stream: [u8; 4]) -> Vec<u8> {
    let mut block = Vec::new();
    for field in [[":method", "POST"], [":scheme", "http"], [":path", REGISTER], ["content-type", "application/grpc"]] {
        // A literal field without indexing (RFC 7541, 6.2.2). All lengths fit into seven bits.
        block.push(0);
        for text in field {
            block.push(text.len() as u8);
            block.extend(text.bytes());
        }
    }

    [&[0, 0, block.len() as u8, HEADERS, flags & END_STREAM | END_HEADERS][..], &stream, &block].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_header_frames_are_rewritten_wherever_the_stream_is_truncated() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut sent = vec![b'P'; 24];
            let mut wanted = sent.clone();
            for stream in 0..8 {
                let length = random.u16(..600);
                let [middle, low] = length.to_be_bytes();
                let mut frame = vec![0, middle, low, random.u8(..10), random.u8(..), 0, 0, 0, stream];
                frame.extend((0..length).map(|_| random.u8(..)));
                sent.extend(&frame);
                match frame[3] {
                    HEADERS => wanted.extend(fixed_frame(frame[4], [0, 0, 0, stream])),
                    CONTINUATION => {}
                    _ => wanted.extend(frame),
                }
            }

            for end in [sent.len(), random.usize(..sent.len())] {
                let mut got = Vec::new();
                replace(&sent[..end], &mut got).await.expect_err("the end");
                assert!(if end == sent.len() { got == wanted } else { wanted.starts_with(&got) }, "seed {seed}");
            }
        }
    }
}
