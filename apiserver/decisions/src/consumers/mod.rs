//! Finds the consumers of PersistentVolumeClaims and images. These are real pods, and the *placeholders* of sleeping
//! workloads (scaled to zero while idle): the pods that these will create when they wake.
//!
//! [`minipod_proto::templates`] builds a placeholder from its workload alone. This module adds the parts that come from
//! other objects: the injected sidecars, and the former template below a StatefulSet's partition.

mod claims;
mod images;
mod pods;

pub use claims::{ClaimUsers, idle_templates, node_of, stopped_holder};
pub(crate) use images::lookup_key;
pub use images::{ImageConsumers, ImageUsage};
pub use pods::{first_pod_of, placeholder_pods, pods_of, workloads_with_sleep};
