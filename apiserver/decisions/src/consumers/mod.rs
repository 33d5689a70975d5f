//! Answers "who uses this?". The users of a thing are real pods, and the *stand-ins* of stopped workloads: the pods
//! that these will get when they wake.
//!
//! [`minipod_proto::templates`] makes a stand-in from its workload alone. This module adds the parts that come from
//! other objects: the helpers, and the former template below a StatefulSet's partition.

mod claims;
mod images;
mod pods;

pub use claims::{ClaimUsers, idle_templates, node_of, stopped_holder};
pub use images::{named_among, needed_among};
pub use pods::{first_pod_of, placeholder_pods, pods_of, workloads_with_sleep};
