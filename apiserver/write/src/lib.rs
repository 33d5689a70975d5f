//! Checks and stores the writes that reach an API server.
//!
//! | module | what it does |
//! |---|---|
//! | [`chain`] | leads the writes of clients and controllers past webhooks, policies and quotas |
//! | [`registry`] | sets defaults, validates, and writes an object if it has not changed meanwhile |
//! | [`binding`] | gives pods their nodes, in one transaction with the nodes' ledgers |
//! | [`extensions`] | custom kinds, APIServices, webhooks and admission policies |
//! | [`pod_security`] | the rules of the Pod Security Standards |
//! | [`settings`] | the settings of the whole cluster |
//! | [`events`] | queues the events that the server records |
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
