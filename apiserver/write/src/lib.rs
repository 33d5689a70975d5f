//! The API server's write path: admits creates, updates and deletes, and commits them to the datastore. Start reading
//! at `WriteChain::create` in `chain/create.rs`.
//!
//! | module | what it does |
//! |---|---|
//! | [`request`], [`resource`] | describe a write |
//! | [`chain`] | the write chain, which runs every write through the same admission steps |
//! | [`admission`] | the built-in steps that look at other objects, such as quotas |
//! | [`registry`] | stores an object if it has not changed meanwhile |
//! | [`extensions`] | custom kinds, webhooks and admission policies |
//! | [`pod_security`] | the rules of the Pod Security Standards |
//! | [`settings`] | the settings of the whole cluster |
//! | [`events`] | queues the events that the server records |
//! | `previous_release` | the markers without which the previous release ignores an object |
#![forbid(unsafe_code)]

mod admission;
pub mod chain;
pub mod events;
pub mod extensions;
pub mod pod_security;
mod previous_release;
pub mod registry;
pub mod request;
pub mod resource;
pub mod settings;

pub use admission::{editors, ingress_class::built_in_ingress_class, levels};
