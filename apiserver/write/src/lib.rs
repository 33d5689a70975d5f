//! The write chain.
#![forbid(unsafe_code)]

pub mod binding;
pub mod chain;
pub mod events;
pub mod extensions;
pub mod pod_security;
pub mod registry;
pub mod settings;
#[cfg(test)]
#[path = "../../tests/support/test_rng.rs"]
#[allow(dead_code, reason = "other tests share the file, and use more of it")]
mod test_rng;
