//! Stores the image versions that `compose pull` and `compose down` leave for the next `up`. Docker keeps them in its
//! local image store. Here they are in a ConfigMap with one key per workload, which exists only while it has any.
//!
//! The ConfigMap lacks the project's label, so that `up` and `down` do not remove it as obsolete.

use minictl_core::connection::Connection;
use minictl_core::console::print_warning;
use minictl_core::error::{CliError, if_found};
use minictl_core::volumes::operations;
use minictl_core::waiting;
use minipod_client::{ClientError, DeleteOptions, Query};
use minipod_proto::v1::{ConfigMap, Object};
use minipod_proto::{Kind, Resource};

use super::changes::is_workload;
use super::pins::{ProjectPins, SavedPins};

const NAME: &str = "minipod.compose-images";

/// Reads the running and the saved versions. A restricted role need not cover ReplicaSets or ConfigMaps.
pub async fn read<'a>(
    connection: &Connection,
    namespace: &str,
    stored: &'a [Object],
) -> Result<ProjectPins<'a>, CliError> {
    let client = &connection.client;
    let query = Query::namespace(namespace);
    let (sets, map) =
        tokio::join!(client.list_objects(Kind::ReplicaSet, &query), client.get::<ConfigMap>(namespace, NAME));

    let sets = match sets {
        Err(ClientError::Denied { .. }) => Vec::new(),
        listed => listed?.items,
    };
    let map = match map {
        Err(ClientError::Denied { .. } | ClientError::NotFound { .. }) => ConfigMap::default(),
        found => found?,
    };

    let mut saved = SavedPins::new();
    for (workload, json) in map.data {
        let pins = serde_json::from_str(&json).map_err(|error| {
            let message = format!("configmap/{NAME}: data[{workload}] is not a table of image digests: {error}");
            CliError::failed(message, format!("discard it: minictl delete configmap {NAME} -n {namespace}"))
        })?;
        saved.insert(workload, pins);
    }

    Ok(ProjectPins::new(stored, &sets, saved)?)
}

/// Saves the versions of the workloads among `removed`, so that they return with the same ones. A failure is only a
/// warning, because a full quota must not keep the services running.
pub async fn save_for_removal(connection: &Connection, namespace: &str, stored: &[Object], removed: &[&Object]) {
    if !removed.iter().any(|object| is_workload(object)) {
        return;
    }

    let save = async {
        let known = read(connection, namespace, stored).await?;
        update(connection, namespace, &known.saved_for_removal(removed)).await
    };
    if let Err(error) = save.await {
        print_warning!("the next `up` may start other versions of the images: {error}");
    }
}

/// Replaces the saved versions of these workloads. Empty pins remove an entry.
pub async fn update(connection: &Connection, namespace: &str, changes: &SavedPins) -> Result<(), CliError> {
    if changes.is_empty() {
        return Ok(());
    }
    waiting::retry_on_conflict(async || try_update(connection, namespace, changes).await).await
}

async fn try_update(connection: &Connection, namespace: &str, changes: &SavedPins) -> Result<(), CliError> {
    let client = &connection.client;
    let stored = if_found(client.get::<ConfigMap>(namespace, NAME).await)?;

    let mut data = stored.as_ref().map(|map| map.data.clone()).unwrap_or_default();
    for (workload, pins) in changes {
        if pins.is_empty() {
            data.remove(workload);
        } else {
            data.insert(workload.clone(), serde_json::json!(pins).to_string());
        }
    }

    match stored {
        Some(map) if data.is_empty() => {
            let only_this = DeleteOptions { uid: map.uid().to_owned(), ..DeleteOptions::default() };
            if_found(client.delete_object(Kind::ConfigMap, namespace, NAME, &only_this).await)?;
        }
        Some(map) if map.data != data => {
            client.update_object(ConfigMap { data, ..map }.into(), false).await?;
        }
        None if !data.is_empty() => {
            let metadata = Some(operations::named(namespace, NAME));
            client.create(ConfigMap { metadata, data, ..ConfigMap::default() }).await?;
        }
        _ => {}
    }

    Ok(())
}
