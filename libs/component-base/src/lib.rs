//! Code that all of minipod's daemons share: logging and traces (`telemetry`, `log_line`, `trace`), the shutdown
//! (`shutdown`), `/healthz` and `/metrics` (`http`, `metrics`), delays between retries (`backoff`), connections for
//! many small calls (`coalesce`, `window`), the limit of open files (`open_file_limit`), the allocator
//! (`memory`), the machine's clocks (`clock`), panics (`panics`), the texts of errors (`report`), byte streams for
//! blocking code (`blocking_pipe`), the traits of gRPC services (`grpc`), and the program's version (`version`).
//! `data_marker` lets a daemon wait for a missing disk. `exposition` prints Prometheus' text format.
//! `ip` finds the machine's addresses, and listens at IPv4 and IPv6.
//! `unverified_tls` connects to pods whose certificates nobody can check. [`lock`] ignores a mutex's poison.
#![deny(unsafe_code)]

pub mod backoff;
pub mod blocking_pipe;
pub mod clock;
pub mod coalesce;
pub mod data_marker;
pub mod exposition;
pub mod grpc;
pub mod hash;
pub mod http;
pub mod ip;
pub mod log_line;
#[allow(unsafe_code, reason = "an allocator is unsafe code")]
pub mod memory;
pub mod metrics;
mod mutex;
pub mod open_file_limit;
pub mod panics;
pub mod report;
pub mod shutdown;
pub mod telemetry;
pub mod trace;
pub mod unverified_tls;
pub mod version;
pub mod window;

pub use mutex::lock;
