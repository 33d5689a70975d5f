//! The gRPC services of api.proto. They check requests and pass them to the parts of the server that carry them out.

pub mod cluster_keys;
pub mod encoded;
pub mod explaining;
mod frames;
pub mod identities;
pub mod images;
pub mod inspections;
pub mod nodes;
pub mod objects;
pub mod pod_access;
pub mod scheduling;
pub mod stores;
pub mod timelines;
pub mod usage;
pub mod versions;
pub mod withheld;

pub use crate::wire::REQUEST_LIMIT_BYTES;
pub mod writes;
