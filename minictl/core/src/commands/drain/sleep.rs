//! Before `minictl drain`, wakes the sleeping (scaled-to-zero) workloads that have data on the drained nodes, because
//! `drain` moves the PVCs of the pods that it evicts.

use std::collections::BTreeSet;
use std::time::Duration;

use minipod_client::{ClientError, Query};
use minipod_proto::sleep::{Sleeping, WakeMessage};
use minipod_proto::v1::{PersistentVolumeClaim, Pod};
use minipod_proto::{Resource, claims, templates};
use serde_json::json;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::console::{print_escaped, print_warning};
use crate::error::CliError;
use crate::sleep_workloads::{self, SleepWorkload};
use crate::waking::{self, AwaitedPods};

/// How long the pods of all woken workloads may take to become ready before the drain continues without them. The first
/// workload must stay awake for this long.
const WAKE_TIMEOUT: Duration = Duration::from_secs(60);
const PURPOSE: &str = "a drain";

/// Call this before cordoning, which would stop the pods from being scheduled where their data is. Skips workloads that
/// the user may not list or wake.
pub async fn wake_owners_of_claims(
    connection: &Connection,
    nodes: &[String],
    is_dry_run: bool,
) -> Result<(), CliError> {
    let Ok(mut claims) = connection.client.list::<PersistentVolumeClaim>(&Query::all()).await.map(|it| it.items) else {
        return Ok(());
    };
    claims.retain(|claim| !claim.is_lost() && nodes.iter().any(|node| claim.node() == Some(node)));
    if claims.is_empty() {
        return Ok(());
    }

    let keys: BTreeSet<(&str, &str)> = claims.iter().map(|claim| (claim.namespace(), claim.name())).collect();
    let has_data = |pod: &Pod| claims::of_pod(pod).into_iter().any(|name| keys.contains(&(pod.namespace(), name)));
    let mut owners = sleep_workloads::all(connection, "").await;
    owners.retain(|it| it.can_stop() && it.replicas > 0 && templates::pods_of(&it.object).iter().any(has_data));
    if !owners.iter().any(SleepWorkload::lacks_pods) {
        return Ok(());
    }

    let mut woken = Vec::new();
    for owner in owners {
        // A workload that is awake gets the wake request too. Otherwise it could scale to zero while the others start.
        if (is_dry_run || wake(connection, &owner).await?) && owner.lacks_pods() {
            let verb = if is_dry_run { "would wake" } else { "wakes" };
            print_escaped(&format!("{} {verb}, so that its PVCs move\n", owner.argument()))?;
            woken.extend((!is_dry_run).then_some(owner));
        }
    }

    let begun = Instant::now();
    for owner in woken {
        let left = WAKE_TIMEOUT.saturating_sub(begun.elapsed());
        if let Err(error) = waking::until_awake(connection, &owner, AwaitedPods::All, left).await {
            print_warning!("{}", error.message_with_causes());
        }
    }

    Ok(())
}

/// Returns whether the workload wakes.
async fn wake(connection: &Connection, owner: &SleepWorkload) -> Result<bool, CliError> {
    let result = match waking::request(connection, owner, WAKE_TIMEOUT, PURPOSE).await {
        Err(ClientError::Denied { .. }) => wake_by_status(connection, owner).await,
        result => result,
    };
    match result {
        Ok(()) => Ok(true),
        Err(ClientError::NotFound { .. }) => Ok(false),
        Err(error @ ClientError::Denied { .. }) => {
            print_warning!("{} sleeps on, so only its PVCs with moveOnDrain move: {error}", owner.argument());
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// Fallback for a role that may only patch the status.
async fn wake_by_status(
    connection: &Connection,
    SleepWorkload { kind, object, .. }: &SleepWorkload,
) -> Result<(), ClientError> {
    let meta = object.meta();
    let message = WakeMessage { by: PURPOSE }.encode();
    let conditions =
        Sleeping::conditions_after_wake(&object.to_json()["status"], &message, minipod_clock::now().into());
    let Some(conditions) = conditions else { return Ok(()) };
    let patch = json!({"status": {"conditions": conditions}}).to_string();
    connection.client.patch_status(*kind, &meta.namespace, &meta.name, &patch).await.map(drop)
}
