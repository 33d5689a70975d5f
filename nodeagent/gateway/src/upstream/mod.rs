//! The upstream side of the ingress proxy: sends a request to a backend's endpoint, and streams the response back.

pub mod balancing;
pub mod connection;
pub mod download;
pub mod exchange;
pub mod gap;
pub mod ignored;
pub mod pool;
pub mod request_body;
pub mod stream;
pub mod upload;
pub mod wake;

/// Why a body was cut short.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;
