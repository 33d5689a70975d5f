//! Marks a local cluster's data as saved (`minictl up --keep-data`): the data then survives the cluster's removal and a
//! reboot. The marker is the file `saved.json` in the cluster's data directory. This file also reserves the cluster's
//! number (its slot), because the addresses of the stored nodes and pods contain that number.

use std::fs;

use minictl_core::files::write_private;
use serde::{Deserialize, Serialize};

use super::error::LocalError;
use super::servers::ServerAddresses;
use super::slot::saved_file;

/// The settings that `minictl up` saves for the next start of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SavedCluster {
    /// The cluster's name.
    pub(super) name: String,
    /// The flags with which the cluster was created, see [`super::Options::shape`].
    pub(super) shape: String,
    /// The API servers. The datastore members know each other by these addresses.
    pub(super) servers: Vec<ServerAddresses>,
}

impl SavedCluster {
    /// Reads the saved settings of the cluster with this number. `None` if the file is missing or unreadable.
    pub(super) fn read(number: u8) -> Option<SavedCluster> {
        serde_json::from_slice(&fs::read(saved_file(number)).ok()?).ok()
    }

    pub(super) fn write(&self, number: u8) -> Result<(), LocalError> {
        let path = saved_file(number);
        let content = serde_json::to_vec(self).map_err(|error| LocalError::file("write", &path)(error.into()))?;
        Ok(write_private(&path, &content)?)
    }
}
