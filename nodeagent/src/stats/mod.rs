//! Measures the machine, its pods and their volumes for the kubelet's pages and the node's warnings. Nothing runs until
//! somebody asks.

mod background;
pub mod cgroup;
pub mod disks;
pub mod node;
pub mod open_files;
pub mod pods;
#[cfg(test)]
mod tests;
