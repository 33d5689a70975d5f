//! The gateway: a reverse proxy that serves the table of [`minipod_routing`]. [`run`] needs only its sockets and the
//! table's directory, so its process can give up all else.
//!
//! The calling thread accepts connections, follows the table and answers the agent. Each worker thread has a runtime
//! and connections to endpoints of its own, so a request never changes its thread.
//!
//! | module | what it has |
//! |---|---|
//! | `threads` | [`run`]: the threads and the drain |
//! | `accept` | the listening sockets, and the choice of a worker |
//! | `front` | a client's connection: the PROXY protocol, TLS, HTTP/1 and HTTP/2, tunnels |
//! | `request` | the steps of one request |
//! | `lookup` | the route for a request, and the listener for a TLS connection |
//! | `guards` | source ranges, limits, basic and external authentication |
//! | `back` | the choice of an endpoint, kept connections, both bodies, the wait for a sleeping backend |
//! | `message` | pure functions on hosts, paths and headers |
//! | `answer`, `interim` | the body of an answer, the gateway's own answers, and interim answers |
//! | `worker` | the state of one thread, and the state that all threads share |
//! | `client` | the state of a client's connection, and the time at which it ends |
//! | `table`, `follow` | the compiled table, and its file |
//! | `report` | counters, access logs and the control socket |
//! | `tls` | the settings of TLS in both directions |
//! | `limits`, `alarm`, `socket` | [`Limits`], a cheap timer, and a stream with or without TLS |
//! | `named` | a helper for state that threads share |
#![forbid(unsafe_code)]

mod accept;
mod access;
mod client;
mod downstream;
mod interim;
mod limits;
mod lookup;
mod message;
mod report;
mod request;
mod response;
mod socket;
mod table;
mod table_watcher;
mod threads;
mod timer;
mod tls;
mod upstream;
mod weak_map;
mod worker;

pub use accept::InnerSockets;
pub use limits::Limits;
pub use threads::{Config, run};
pub use tls::Connectors;
pub use worker::Tracer;
