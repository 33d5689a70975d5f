//! The table of all cluster images (images from `minictl image load`, replicated across nodes), which the API server
//! streams to each node agent.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minipod_proto::v1::ClusterImageChanges;
use serde::{Deserialize, Serialize};

use crate::object::{ImageBlob, ImageVersion, named_versions, version_for};

/// One ClusterImage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageRow {
    /// The normalised name, such as `docker.io/library/web:1`.
    pub image: String,
    /// Oldest first.
    pub versions: Vec<ImageVersion>,
}

impl ImageRow {
    /// The row as a value of `ClusterImageChanges.rows`.
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// The version that the name resolves to on a node of this architecture.
    pub fn current(&self, architecture: &str) -> Option<&ImageVersion> {
        version_for(self.versions.iter().filter(|version| version.current), architecture)
    }
}

/// Cluster images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageTable {
    /// By the name of the ClusterImage.
    pub rows: BTreeMap<String, ImageRow>,
}

impl ImageTable {
    /// Applies one message from the API server. The table is complete after a message without `has_more`. A row that
    /// cannot be parsed keeps its previous content.
    pub fn apply(&mut self, changes: &ClusterImageChanges) {
        if changes.is_complete {
            self.rows.clear();
        }
        for name in &changes.removed_rows {
            self.rows.remove(name);
        }
        let rows = changes.rows.iter();
        self.rows.extend(rows.filter_map(|(name, json)| Some((name.clone(), serde_json::from_slice(json).ok()?))));
    }

    /// The version that a pod gets on a node of this architecture. `reference` is a name in any spelling,
    /// `NAME@DIGEST` with an id or a manifest's digest, or such a digest alone.
    pub fn find(&self, reference: &str, architecture: &str) -> Option<(&ImageRow, &ImageVersion)> {
        self.rows.values().find_map(|row| {
            Some((row, version_for(named_versions(&row.image, &row.versions, reference), architecture)?))
        })
    }

    /// The blobs that a node must not delete.
    pub fn kept_by(&self, node: &str) -> BTreeSet<ImageBlob> {
        self.blobs_of(|version| version.replica_holders().any(|holder| holder == node))
    }

    /// The blobs that the cluster expects a node to have. If the node lacks one, it calls `ImageBlobs.ReportLoss`.
    pub fn expected_on(&self, node: &str) -> BTreeSet<ImageBlob> {
        self.blobs_of(|version| version.nodes.iter().any(|holder| holder == node))
    }

    fn blobs_of(&self, is_wanted: impl Fn(&ImageVersion) -> bool) -> BTreeSet<ImageBlob> {
        let versions = self.rows.values().flat_map(|row| &row.versions);
        versions.filter(|version| is_wanted(version)).flat_map(ImageVersion::blobs).collect()
    }
}
