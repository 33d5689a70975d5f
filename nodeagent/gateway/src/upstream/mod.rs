//! The way of a request to an endpoint, and of its answer back.

pub mod balancing;
pub mod connection;
pub mod download;
pub mod exchange;
pub mod ignored;
pub mod pool;
pub mod request_body;
pub mod stream;
pub mod upload;
pub mod wake;

/// The reason for which a body ends early.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;
