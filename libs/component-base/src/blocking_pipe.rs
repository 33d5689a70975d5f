//! Lets a thread with blocking code read and write the byte streams of async tasks.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use tokio::sync::mpsc;

/// Reads chunks from a channel. An empty chunk marks EOF. If the channel closes before that, the read fails, so that a
/// truncated stream is never mistaken for a complete one.
#[derive(Debug)]
pub struct Reader {
    chunks: mpsc::Receiver<Bytes>,
    rest: Bytes,
    has_ended: bool,
}

/// Sends each write to a channel, in chunks of a limited size.
#[derive(Debug)]
pub struct Writer<T> {
    /// The channel.
    pub messages: mpsc::Sender<T>,
    /// Wraps a chunk in a message.
    pub wrap: fn(Bytes) -> T,
    /// The maximum size of a chunk.
    pub chunk_bytes: usize,
}

/// The error for a channel whose other end is gone.
#[must_use]
pub fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection has ended early")
}

impl Reader {
    /// Reads from `chunks`.
    #[must_use]
    pub fn new(chunks: mpsc::Receiver<Bytes>) -> Reader {
        Reader { chunks, rest: Bytes::new(), has_ended: false }
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() && !self.has_ended {
            self.rest = self.chunks.blocking_recv().ok_or_else(closed)?;
            self.has_ended = self.rest.is_empty();
        }
        let count = self.rest.len().min(buffer.len());
        self.rest.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl<T> Clone for Writer<T> {
    fn clone(&self) -> Self {
        Writer { messages: self.messages.clone(), ..*self }
    }
}

impl<T> Write for Writer<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(self.chunk_bytes)];
        if !chunk.is_empty() {
            self.messages.blocking_send((self.wrap)(Bytes::copy_from_slice(chunk))).map_err(|_| closed())?;
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_end_marker_counts_as_eof() {
        for is_marked in [true, false] {
            let (messages, chunks) = mpsc::channel(4);
            let mut writer = Writer { messages, wrap: std::convert::identity, chunk_bytes: 3 };
            writer.write_all(b"four").expect("written");
            if is_marked {
                writer.messages.try_send(Bytes::new()).expect("sent");
            }
            drop(writer);
            let read = io::read_to_string(Reader::new(chunks));
            assert_eq!(read.ok().as_deref(), is_marked.then_some("four"));
        }
    }
}
