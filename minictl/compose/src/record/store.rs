//! Reads and writes the [`ProjectRecord`] in its ConfigMap.
//!
//! The ConfigMap lacks the project's label, so that `up` and `down` do not remove it as obsolete. It exists only while
//! the record has a workload.

use minipod_client::{ClientError, DeleteOptions};
use minipod_proto::v1::ConfigMap;
use minipod_proto::{Kind, Resource};

use super::format::{ProjectRecord, is_from_later_release};
use crate::connection::Connection;
use crate::console::print_note;
use crate::error::{CliError, if_found};
use crate::{operations, waiting};

const NAME: &str = "minipod.compose-record";
const KEY: &str = "record.json";

/// `None` if the project has no readable record, or the user may not read it.
pub async fn read(connection: &Connection, namespace: &str) -> Result<Option<ProjectRecord>, CliError> {
    match connection.client.get::<ConfigMap>(namespace, NAME).await {
        Ok(map) => Ok(map.data.get(KEY).and_then(|text| ProjectRecord::parse(text))),
        Err(ClientError::Denied { .. } | ClientError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Changes the record, and writes it if it then differs. The services run without it, so a restricted role or a full
/// quota causes only a note.
pub async fn update(connection: &Connection, namespace: &str, change: impl Fn(&mut ProjectRecord)) {
    let written = waiting::retry_on_conflict(async || try_update(connection, namespace, &change).await).await;
    if let Err(error) = written {
        print_note!(
            "the project's record is not updated, so `down` needs the Compose files to keep the order: {error}"
        );
    }
}

async fn try_update(
    connection: &Connection,
    namespace: &str,
    change: &impl Fn(&mut ProjectRecord),
) -> Result<(), CliError> {
    let client = &connection.client;
    let stored = if_found(client.get::<ConfigMap>(namespace, NAME).await)?;
    let old_text = stored.as_ref().and_then(|map| map.data.get(KEY)).cloned().unwrap_or_default();
    if is_from_later_release(&old_text) {
        return Ok(());
    }

    let mut record = ProjectRecord::parse(&old_text).unwrap_or_default();
    change(&mut record);
    let text = record.to_text();

    match stored {
        Some(map) if record.workloads.is_empty() => {
            let only_this = DeleteOptions {
                uid: map.uid().to_owned(),
                resource_version: map.meta().resource_version.clone(),
                ..DeleteOptions::default()
            };
            if_found(client.delete_object(Kind::ConfigMap, namespace, NAME, &only_this).await)?;
        }
        Some(mut map) if text != old_text => {
            map.data.insert(KEY.to_owned(), text);
            client.update_object(map.into(), false).await?;
        }
        None if !record.workloads.is_empty() => {
            let metadata = Some(operations::named(namespace, NAME));
            let data = [(KEY.to_owned(), text)].into();
            client.create(ConfigMap { metadata, data, ..ConfigMap::default() }).await?;
        }
        _ => {}
    }

    Ok(())
}
