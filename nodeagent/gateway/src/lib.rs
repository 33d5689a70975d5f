//! The gateway: minipod's reverse proxy for Ingresses and the Gateway API. It serves the routing table of
//! [`minipod_routing`], which the node agent writes to a file. [`run`] needs only its sockets and that file's
//! directory, so its process can drop all other access.
//!
//! The calling thread accepts connections, reloads the table and serves the agent's control socket. Each worker thread
//! has its own runtime and upstream connections, so a request never moves between threads.
//!
//! | module | purpose |
//! |---|---|
//! | `threads` | [`run`]: starts the threads, and drains on shutdown |
//! | `accept` | accepts connections, and assigns them to workers |
//! | `downstream` | client connections: the PROXY protocol, TLS, HTTP/1, HTTP/2 and tunnels |
//! | `request` | the request pipeline |
//! | `lookup` | finds the route for a request, and the listener for a TLS connection |
//! | `access` | source ranges, rate and concurrency limits, basic and external authentication |
//! | `upstream` | load balancing, connection pools, retries, and waiting for a backend that is asleep or between two pods |
//! | `message` | pure functions on hosts, paths and headers |
//! | `response`, `interim` | response bodies, locally generated responses, and 1xx responses |
//! | `worker` | per-thread and shared state |
//! | `client` | the state and the deadline of a client connection |
//! | `table`, `table_watcher` | the compiled routing table, and reloading it |
//! | `report` | metrics, access logs and the control socket |
//! | `tls` | server and client TLS configuration |
//! | `limits` | [`Limits`]: size limits and timeouts |
//! | `timer`, `socket`, `weak_map` | utilities: a cheap timer, a stream with or without TLS, and values shared by name |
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
