//! Stores the [`DataRecord`] of a project in a ConfigMap.
//!
//! The ConfigMap lacks the project's label, so that `up` and `down` do not remove it as obsolete.

use minictl_core::connection::Connection;
use minictl_core::error::CliError;
use minictl_core::volumes::operations;
use minipod_client::ClientError;
use minipod_compose::data_layout::{DataRecord, ProjectTree};
use minipod_proto::v1::ConfigMap;

const NAME: &str = DataRecord::CONFIG_MAP;
const KEY: &str = DataRecord::KEY;

/// The ConfigMap as it was last seen. Saving fails if it has changed since.
#[derive(Clone)]
pub struct RecordStore {
    namespace: String,
    map: Option<ConfigMap>,
    /// A restricted role need not cover ConfigMaps.
    pub is_denied: bool,
}

impl RecordStore {
    pub async fn open(connection: &Connection, namespace: &str) -> Result<RecordStore, CliError> {
        let mut store = RecordStore { namespace: namespace.to_owned(), map: None, is_denied: false };

        match connection.client.get::<ConfigMap>(namespace, NAME).await {
            Ok(map) => store.map = Some(map),
            Err(ClientError::NotFound { .. }) => {}
            Err(ClientError::Denied { .. }) => store.is_denied = true,
            Err(error) => return Err(error.into()),
        }

        Ok(store)
    }

    pub fn record(&self) -> Result<Option<DataRecord>, CliError> {
        let Some(json) = self.map.as_ref().and_then(|map| map.data.get(KEY)) else { return Ok(None) };

        serde_json::from_str(json).map(Some).map_err(|error| {
            CliError::failed(
                format!("configmap/{NAME} in the namespace {} does not say where the data is: {error}", self.namespace),
                "nothing was changed. Use the release of minictl that wrote it, or restore it from a backup",
            )
        })
    }

    /// A user who may not write ConfigMaps can do without a record, as long as each directory has its own PVC.
    pub async fn save(&mut self, connection: &Connection, record: &DataRecord) -> Result<(), CliError> {
        let json = serde_json::to_string(record)
            .map_err(|error| CliError::failed(format!("cannot record the mounts: {error}"), "use paths in UTF-8"))?;
        if self.map.as_ref().and_then(|map| map.data.get(KEY)) == Some(&json) {
            return Ok(());
        }

        let client = &connection.client;
        let data = [(KEY.to_owned(), json)].into();
        let saved = if let Some(map) = self.map.clone() {
            client.update(ConfigMap { data, ..map }).await
        } else {
            let metadata = Some(operations::named(&self.namespace, NAME));
            client.create(ConfigMap { metadata, data, ..ConfigMap::default() }).await
        };

        match saved {
            Ok(map) => self.map = Some(map),
            Err(ClientError::Denied { .. }) if matches!(record.tree, None | Some(ProjectTree::Claims)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
