//! The limits of a gateway.

use std::time::Duration;

/// The limits of a gateway. A route can replace the times for its backend.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The open connections of clients; at most half of the files that the process may open. At the limit, new
    /// connections wait, and the gateway closes those that have had no request for `overload_idle`.
    pub connections: usize,
    /// The bytes of the head of a request or of an answer. A request over HTTP/1 also has at most 100 headers.
    pub head_bytes: usize,
    /// The concurrent requests of one HTTP/2 connection.
    pub h2_streams: u32,
    /// The requests that one HTTP/2 connection may cancel before their answers, in 10 seconds.
    pub h2_resets: u32,
    /// The bytes by which the windows of all HTTP/2 connections may grow, for uploads that their endpoints do not take.
    pub h2_spare_bytes: usize,
    /// The time for which the gateway reads on after an early answer. A reset could destroy the answer before the
    /// client has read it.
    pub linger: Duration,
    /// The time for a client's TLS handshake.
    pub handshake: Duration,
    /// The time for the whole head of a request. For the first request it counts from the start of the connection.
    pub head: Duration,
    /// The time for which a client's connection stays open without a request.
    pub idle: Duration,
    /// Replaces `idle`, `head` and `handshake` while the gateway has too many connections.
    pub overload_idle: Duration,
    /// The time for which a client may send nothing of its body, or take nothing of the answer.
    pub stall: Duration,
    /// The time in which an endpoint must accept a connection, while another endpoint is left to try.
    pub connect: Duration,
    /// The time in which the last endpoint must accept a connection. It allows for two lost packets.
    pub last_connect: Duration,
    /// The time for which the gateway prefers other endpoints to one that has not accepted a connection.
    pub avoid: Duration,
    /// The time for which a backend may send nothing.
    pub read: Duration,
    /// The time for which a backend may take nothing of a request.
    pub send: Duration,
    /// Replaces `read` for upgraded connections, gRPC calls and bodies of answers without a length.
    pub stream_idle: Duration,
    /// The time for which the gateway keeps an unused connection to an endpoint. The gateway must close it before the
    /// endpoint does: Gunicorn waits 2 seconds, Node.js and Apache 5.
    pub backend_idle: Duration,
    /// The wait of an ignored request for a table that says that the refusing pods are frozen.
    pub sleep_confirmation: Duration,
    /// The time for which a gateway that ends serves its open connections.
    pub drain: Duration,
    /// Replaces `idle` during the drain. A request in this time gets its answer with `Connection: close`.
    pub drain_idle: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections: 30_000,
            head_bytes: 64 << 10,
            h2_streams: 128,
            h2_resets: 500,
            h2_spare_bytes: 256 << 20,
            linger: Duration::from_secs(2),
            handshake: Duration::from_secs(10),
            head: Duration::from_secs(30),
            idle: Duration::from_secs(75),
            overload_idle: Duration::from_secs(2),
            stall: Duration::from_secs(60),
            connect: Duration::from_secs(1),
            last_connect: Duration::from_secs(5),
            avoid: Duration::from_secs(5),
            read: Duration::from_secs(60),
            send: Duration::from_secs(60),
            stream_idle: Duration::from_secs(3_600),
            backend_idle: Duration::from_millis(1_500),
            sleep_confirmation: Duration::from_secs(5),
            drain: Duration::from_secs(600),
            drain_idle: Duration::from_secs(10),
        }
    }
}

/// The bytes that the gateway buffers for one direction of one connection or stream.
pub(crate) const BUFFER_BYTES: usize = 128 << 10;
