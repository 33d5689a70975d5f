//! Reads and writes the [`ProjectRecord`] in its ConfigMap.
//!
//! The ConfigMap lacks the project's label, so that `up` and `down` do not remove it as obsolete. It exists only while
//! the record has a workload.

use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_warning};
use minictl_core::error::{CliError, if_found};
use minictl_core::volumes::operations;
use minictl_core::waiting;
use minipod_client::{ClientError, DeleteOptions};
use minipod_proto::v1::ConfigMap;
use minipod_proto::{Kind, Resource};

use super::format::ProjectRecord;

const NAME: &str = "minipod.compose-record";
const KEY: &str = "record.json";

/// `None` if the project has no record, or the user may not read it. An unreadable record is an error if the command
/// `depends_on_it`, and otherwise a warning.
pub async fn read(
    connection: &Connection,
    namespace: &str,
    depends_on_it: bool,
) -> Result<Option<ProjectRecord>, CliError> {
    let map = match connection.client.get::<ConfigMap>(namespace, NAME).await {
        Err(ClientError::Denied { .. } | ClientError::NotFound { .. }) => return Ok(None),
        found => found?,
    };
    let Some(text) = map.data.get(KEY) else { return Ok(None) };

    match parse(namespace, text) {
        Err(error) if !depends_on_it => {
            print_warning!("{error}");
            Ok(None)
        }
        parsed => parsed,
    }
}

fn parse(namespace: &str, text: &str) -> Result<Option<ProjectRecord>, CliError> {
    ProjectRecord::parse(text).map_err(|error| {
        CliError::failed(
            format!("the key {KEY} of configmap/{NAME}, which has the order of the services, is unreadable: {error}"),
            format!("discard it, and the next `up` writes it again: minictl delete configmap {NAME} -n {namespace}"),
        )
    })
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
    let parsed = if old_text.is_empty() { Some(ProjectRecord::default()) } else { parse(namespace, &old_text)? };
    let Some(mut record) = parsed else { return Ok(()) };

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
