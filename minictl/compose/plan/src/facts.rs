//! What `minictl compose up` has found out about the cluster, the images and earlier runs. The translation depends on
//! these facts, but does not gather them.

use std::collections::BTreeSet;

use crate::{
    data_layout::DataLayout, image_facts::ImageFacts, network_facts::NetworkFacts, ports::ClusterPublishing,
    real_files::SnapshotFacts,
};

/// The default describes a new project with unknown images.
#[derive(Debug, Clone, Default)]
pub struct ClusterFacts {
    /// Where ports can be published.
    pub publishing: ClusterPublishing,
    /// Where the volumes and the mounted paths are.
    pub data: DataLayout,
    /// The snapshots of the real files.
    pub snapshots: SnapshotFacts,
    /// What the images declare.
    pub images: ImageFacts,
    /// The networks that the project shares with others.
    pub networks: NetworkFacts,
    /// The workloads that get new pods anyway. Only these stop referencing a PVC that no longer links them to others.
    pub replaced_workloads: BTreeSet<String>,
    /// The workloads whose unfinished or failed rollout may have changed data that their last good revision mounts.
    pub workloads_with_unproven_data: BTreeSet<String>,
    /// The services whose running pods have variables in their spec. These move into a Secret with the next pods.
    pub services_with_plain_variables: BTreeSet<String>,
}
