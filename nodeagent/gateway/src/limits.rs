//! Size limits and timeouts of the gateway (the node's ingress proxy). As in hyper, a *head* is the request or status
//! line plus the headers.

use std::time::Duration;

/// The gateway's limits. A route can override the timeouts for its backend.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The maximum number of client connections, capped at half of the file descriptor limit. At the limit, new
    /// connections wait, and the gateway closes those that have been idle for `overload_idle`.
    pub connections: usize,
    /// The maximum size of a request or response head, in bytes. An HTTP/1 request is also limited to 100 headers.
    pub head_bytes: usize,
    /// The maximum number of concurrent requests per HTTP/2 connection.
    pub h2_streams: u32,
    /// How many unanswered requests an HTTP/2 connection may cancel within 10 seconds.
    pub h2_resets: u32,
    /// By how many bytes all HTTP/2 flow-control windows together may grow, for uploads that their endpoints are not
    /// reading.
    pub h2_spare_bytes: usize,
    /// How long the gateway keeps reading after an early response. A reset could discard the response before the client
    /// has read it.
    pub linger: Duration,
    /// The timeout for a client's TLS handshake.
    pub handshake: Duration,
    /// The timeout for a whole request head. For the first request it counts from the start of the connection.
    pub head: Duration,
    /// The keep-alive timeout of an idle client connection.
    pub idle: Duration,
    /// Replaces `idle`, `head` and `handshake` while the gateway has too many connections.
    pub overload_idle: Duration,
    /// How long a client may stall while sending its body or reading the response.
    pub stall: Duration,
    /// The connect timeout while another endpoint is left to try.
    pub connect: Duration,
    /// The connect timeout for the last endpoint. It allows for two lost packets.
    pub last_connect: Duration,
    /// How long an endpoint is avoided after a failed connection attempt.
    pub avoid: Duration,
    /// The timeout between two reads from a backend.
    pub read: Duration,
    /// The timeout between two writes to a backend.
    pub send: Duration,
    /// Replaces `read` for upgraded connections, gRPC calls and bodies of responses without a length.
    pub stream_idle: Duration,
    /// How long the gateway keeps an idle connection to an endpoint. The gateway must close it before the endpoint
    /// does: Gunicorn waits 2 seconds, Node.js and Apache 5.
    pub backend_idle: Duration,
    /// How long a request that must not wake an idle workload (see `upstream::ignored`) waits for the routing table to
    /// confirm that the pods which refuse it are frozen.
    pub sleep_confirmation: Duration,
    /// The maximum number of requests that wait for the next pod of one backend.
    pub gap_requests: usize,
    /// How long the gateway keeps serving open connections during shutdown.
    pub drain: Duration,
    /// Replaces `idle` during the drain. A request in this time gets its response with `Connection: close`.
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
            gap_requests: 2_048,
            drain: Duration::from_secs(600),
            drain_idle: Duration::from_secs(10),
        }
    }
}

/// The buffer size for one direction of a connection or stream.
pub(crate) const BUFFER_BYTES: usize = 128 << 10;
