//! `minictl volume move --app`: moves all PVCs and host paths of a namespace to one node. One VolumeMove covers what
//! the app has on one node, and the API server carries it out.

use std::collections::BTreeMap;
use std::time::Duration;

use minipod_client::{ClientError, Query};
use minipod_compose::data_layout::{DataRecord, is_system_path};
use minipod_proto::data_kinds::{MoveSpec, VolumeMove};
use minipod_proto::v1::{ConfigMap, PersistentVolumeClaim};
use minipod_proto::{Kind, Resource, templates};
use minipod_volume_binding::anchor::moves_with_app;

use crate::connection::Connection;
use crate::console::{print_escaped, print_note, print_warning};
use crate::error::CliError;
use crate::volumes::change::{self, pause_clause};

/// Moves the app, and waits until its pods run again. A rerun continues with what is not on `target` yet.
pub async fn run(connection: &Connection, target: &str, timeout: Duration) -> Result<(), CliError> {
    let namespace = &connection.namespace;

    // Such a move may have committed, and be waiting for its pods.
    let running = running_moves(connection).await?;
    for earlier in &running {
        move_from_node_of(connection, &earlier.spec.claim, target, timeout).await?;
    }

    let mut claims = connection.client.list::<PersistentVolumeClaim>(&Query::namespace(namespace)).await?.items;
    claims.retain(moves_with_app);
    if claims.is_empty() {
        return Err(CliError::failed(
            format!("namespace {namespace} has no volumes or host paths on any node"),
            "choose the app with -n. Pods without data need no move: `minictl drain` replaces them",
        ));
    }

    let elsewhere = one_claim_of_each_node(&claims, target);
    if elsewhere.is_empty() && running.is_empty() {
        return print_escaped(&format!("app {namespace} is on node {target} already\n"));
    }
    if !elsewhere.is_empty() {
        warn_of_unmounted_paths(connection, &claims).await;
    }
    for claim in elsewhere {
        move_from_node_of(connection, claim, target, timeout).await?;
    }
    Ok(())
}

/// Names the paths of Compose services that do not exist now, for example in an inactive profile. The API server finds
/// only those of workloads and PVCs.
async fn warn_of_unmounted_paths(connection: &Connection, claims: &[PersistentVolumeClaim]) {
    let Connection { client, namespace, .. } = connection;
    let Ok(stored) = client.get::<ConfigMap>(namespace, DataRecord::CONFIG_MAP).await else { return };
    let Some(Ok(record)) = stored.data.get(DataRecord::KEY).map(|json| serde_json::from_str::<DataRecord>(json)) else {
        return;
    };

    let mut moving: Vec<String> =
        claims.iter().filter_map(|claim| claim.host_paths().ok()?).flat_map(|paths| paths.absolute()).collect();
    for kind in [Kind::Deployment, Kind::Job] {
        let Ok(workloads) = client.list_objects(kind, &Query::namespace(namespace)).await else { return };
        for pod in workloads.items.iter().filter_map(templates::first_pod_of) {
            moving.extend(pod.spec().volumes.iter().filter_map(|volume| Some(volume.host_path.as_ref()?.path.clone())));
        }
    }

    for mount in &record.mounts {
        let Some(path) = mount.place.host_path().filter(|path| !is_system_path(path)) else { continue };
        if !moving.iter().any(|outer| path.starts_with(outer)) {
            print_warning!(
                "{} is not copied, because no service mounts it now. If the service {} needs it again, copy it first",
                path.display(),
                mount.service
            );
        }
    }
}

/// The name of the first PVC on each node but `target`.
fn one_claim_of_each_node<'a>(claims: &'a [PersistentVolumeClaim], target: &str) -> Vec<&'a str> {
    let mut by_node = BTreeMap::new();
    for claim in claims.iter().filter(|claim| claim.node() != Some(target)) {
        by_node.entry(claim.node()).or_insert(claim.name());
    }

    by_node.into_values().collect()
}

async fn move_from_node_of(
    connection: &Connection,
    claim: &str,
    target: &str,
    timeout: Duration,
) -> Result<(), CliError> {
    let spec = MoveSpec { claim: claim.to_owned(), node: target.to_owned(), whole_app: true, promote: false };
    let status = change::perform(connection, &spec, timeout).await?;

    print_note!("{}", status.message);
    let namespace = &connection.namespace;
    print_escaped(&format!("app {namespace} moved from {} to {target}{}\n", status.from_node, pause_clause(&status)))
}

/// Cancels the app's moves. Its data stays where it is.
pub async fn cancel(connection: &Connection) -> Result<(), CliError> {
    let running = running_moves(connection).await?;
    if running.is_empty() {
        return print_escaped(&format!("app {} has no running move\n", connection.namespace));
    }

    for earlier in running {
        change::cancel(connection, &earlier.spec.claim).await?;
    }
    Ok(())
}

async fn running_moves(connection: &Connection) -> Result<Vec<VolumeMove>, ClientError> {
    let all = connection.client.list_objects(Kind::VolumeMove, &Query::namespace(&connection.namespace)).await?.items;
    let moves = all.iter().filter_map(VolumeMove::read);

    Ok(moves.filter(|found| found.spec.whole_app && !found.status.phase.is_finished()).collect())
}
