//! What `minictl compose up` has found out about the cluster, the images and earlier runs. The translation depends on
//! these facts, but does not gather them.

use std::collections::BTreeSet;

use crate::{data_layout::DataLayout, image_facts::ImageFacts, network_facts::NetworkFacts, ports::ClusterPublishing};

/// The default describes a new project, with unknown images, in a cluster of the current release.
#[derive(Debug, Clone, Default)]
pub struct ClusterFacts {
    /// Where ports can be published.
    pub publishing: ClusterPublishing,
    /// Where the volumes and the mounted paths are.
    pub data: DataLayout,
    /// What the images declare.
    pub images: ImageFacts,
    /// The networks that the project shares with others.
    pub networks: NetworkFacts,
    /// The [features](minipod_proto::features) that a node or an API server lacks, because it runs an earlier release.
    pub missing_features: BTreeSet<String>,
    /// The workloads that keep the pod template and the Services that minictl 0.1.2 gave them, so that an upgrade
    /// restarts nothing. A workload leaves this set with its first change.
    pub legacy_workloads: BTreeSet<String>,
    /// The workloads that get new pods anyway. Only these stop referencing a PVC that no longer links them to others.
    pub replaced_workloads: BTreeSet<String>,
    /// The services whose running pods have variables in their spec. These move into a Secret with the next pods.
    pub services_with_plain_variables: BTreeSet<String>,
}

impl ClusterFacts {
    /// Whether a workload is in [`Self::legacy_workloads`].
    #[must_use]
    pub fn is_legacy(&self, workload: &str) -> bool {
        self.legacy_workloads.contains(workload)
    }

    /// Whether the whole cluster has a feature.
    #[must_use]
    pub fn supports(&self, feature: &str) -> bool {
        !self.missing_features.contains(feature)
    }
}
