//! The gRPC services of api.proto. They check requests and pass them to the parts of the server that carry them out.
#![forbid(unsafe_code)]

pub mod cluster_images;
pub mod cluster_keys;
mod daemon_certificates;
mod decode;
pub mod encoded;
pub mod encryption;
pub mod explaining;
mod frames;
pub mod gateway;
pub mod identities;
pub mod images;
pub mod inspections;
mod machine_names;
pub mod node_images;
pub mod node_pages;
pub mod node_volumes;
pub mod nodes;
pub mod objects;
pub mod pod_access;
pub mod retained_logs;
pub mod scheduling;
pub mod stores;
pub mod timelines;
pub mod usage;
pub mod versions;
pub mod withheld;
pub mod workloads;

pub use minipod_apiserver_cache::wire::REQUEST_LIMIT_BYTES;
