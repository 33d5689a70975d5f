//! Measures the machine, its pods and their volumes for the kubelet-compatible endpoints and the node's disk space
//! warnings. All measurements are on demand.

mod background;
pub mod cgroup;
pub mod disks;
pub mod node;
pub mod open_files;
pub mod pods;
#[cfg(test)]
mod tests;
