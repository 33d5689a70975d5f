//! Infrastructure that all minipod daemons share.
//!
//! | modules | purpose |
//! |---|---|
//! | `telemetry`, `log_line`, `trace` | logging and tracing |
//! | `http`, `metrics`, `exposition` | `/healthz`, `/metrics` and the Prometheus text format |
//! | `shutdown`, `panics` | graceful shutdown, and aborting on a panic |
//! | `backoff`, `report` | retry delays and error formatting |
//! | `grpc`, `coalesce`, `window` | gRPC service traits and HTTP/2 tuning |
//! | `ip`, `unverified_tls` | host addresses, dual-stack listeners, and TLS to pods without verification |
//! | `memory`, `memory_limit`, `open_file_limit` | the allocator (Linux only), and the limits on memory and file descriptors |
//! | `clock`, `version` | clocks and the build version |
//! | `blocking_pipe` | async byte streams for blocking code |
//! | `process_activity` | telling a hung process from a busy one |
//! | `data_marker` | waiting for a data disk that is not mounted |
//!
//! [`lock`] locks a mutex and ignores poisoning.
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
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "an allocator is unsafe code")]
pub mod memory;
pub mod memory_limit;
pub mod metrics;
mod mutex;
pub mod open_file_limit;
pub mod panics;
pub mod process_activity;
pub mod report;
pub mod shutdown;
pub mod telemetry;
pub mod trace;
pub mod unverified_tls;
pub mod version;
pub mod window;

pub use mutex::lock;
