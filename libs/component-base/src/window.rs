//! The flow control window of an HTTP/2 connection.

/// The window of a connection that carries users' streams, for all streams together. It is so large that in practice a
/// stream is limited only by its own window.
///
/// When a client stops reading a stream, the stream's own window fills and the server stops sending on this stream.
/// Other streams must continue. With a connection window of only a few stream windows, a few paused readers would stop
/// all others on the connection, and a client that reads several streams in turn would wait forever.
///
/// There is a second reason for a large window. The h2 crate closes a connection with all its streams
/// (`ENHANCE_YOUR_CALM`) when it holds too many small unread messages. Its budget for them is `window / 2`, and a
/// message below 256 bytes costs `256 - length`. A log of short lines in an open pager has tens of thousands of such
/// messages.
pub const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
