//! Synthetic workloads (nodes and arriving jobs) for the scheduling simulator.

pub mod lublin;
mod mix;
mod two_node;

pub use mix::mix;
pub use two_node::two_node;
