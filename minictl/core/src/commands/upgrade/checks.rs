//! The checks before an upgrade. They change nothing, and report everything that they find at once.

use futures_util::StreamExt;
use minipod_client::{Client, ClientError, Query};
use minipod_proto::v1::Pod;
use minipod_proto::v1::machine_request::Action;
use minipod_proto::{Kind, Resource, node_loss};
use minipod_release::{Version, space_to_unpack};

use super::plan::{self, Wave};
use super::source::Release;
use super::survey::{MAX_CALLS, Machine, Survey};
use super::{ScopeArgs, transfer};
use crate::console::{print_note, print_warning};
use crate::error::CliError;
use crate::view::text;
use crate::volumes::operations;

/// The most reasons that an error lists.
const MAX_BLOCKERS: usize = 20;

/// Fails if anything prevents the upgrade. Loads the archives that the machines need.
pub(super) async fn before_upgrade(
    client: &Client,
    survey: &Survey,
    release: &mut Release,
    scope: &ScopeArgs,
) -> Result<(), CliError> {
    let level = client.cluster_level().await?.level;
    let mut blockers = plan::absence_blockers(survey, scope.ignore_absent_nodes);
    blockers.extend(plan::release_blockers(&survey.machines, &release.checksums.release, level));

    let due: Vec<Machine> = plan::upgrade_waves(&survey.machines, release.version())
        .into_iter()
        .flatten()
        .map(|switch| switch.machine)
        .collect();
    if !due.is_empty() {
        blockers.extend(running_operations(client).await?);
    }
    blockers.extend(verify_on_machines(client, &due, release).await?);
    let action = format!("upgrade to {}", release.version());
    refuse(&action, &blockers)?;

    for machine in &due {
        if transfer::is_needed(machine, release) {
            release.load_archive(&machine.status.architecture).await?;
            blockers.extend(lack_of_space(machine, release));
        }
    }
    refuse(&action, &blockers)?;

    if let Some(machine) = due.iter().find(|machine| !machine.status.previous.is_empty()) {
        print_note!("this upgrade ends the way back to {}, even if it fails", machine.status.previous);
    }
    for machine in plan::needing_manual_upgrade(&survey.machines, release.version()) {
        print_warning!("{}", plan::manual_instruction(machine));
    }
    Ok(())
}

/// Fails unless the release, which the machines have by now, passes its preflight check on all of them.
pub(super) async fn after_upload(client: &Client, waves: &[Wave], release: &Release) -> Result<(), CliError> {
    let machines: Vec<Machine> = waves.iter().flatten().map(|switch| switch.machine.clone()).collect();
    refuse(&format!("upgrade to {}", release.version()), &verify_on_machines(client, &machines, release).await?)
}

/// Fails if there are blockers. `action` completes "cannot …".
pub(super) fn refuse(action: &str, blockers: &[String]) -> Result<(), CliError> {
    if blockers.is_empty() {
        return Ok(());
    }

    let mut message = format!("cannot {action}:");
    for blocker in blockers.iter().take(MAX_BLOCKERS) {
        message += &format!("\n  - {}", text::line(blocker));
    }
    if blockers.len() > MAX_BLOCKERS {
        message += &format!("\n  - and {} more", blockers.len() - MAX_BLOCKERS);
    }

    Err(CliError::failed(message, "nothing has changed"))
}

/// The volume moves and restores that a restart would interrupt.
pub(super) async fn running_operations(client: &Client) -> Result<Vec<String>, CliError> {
    let mut blockers = Vec::new();
    for kind in [Kind::VolumeMove, Kind::VolumeRestore] {
        for operation in client.list_objects(kind, &Query::all()).await?.items {
            if !operations::progress(&operation).phase.is_finished() {
                let meta = operation.meta();
                blockers.push(format!("{kind} {}/{} is running: wait for it, or delete it", meta.namespace, meta.name));
            }
        }
    }
    Ok(blockers)
}

/// Has each machine check the signature with its own keys, and run the release's preflight check if it has the release.
async fn verify_on_machines(client: &Client, machines: &[Machine], release: &Release) -> Result<Vec<String>, CliError> {
    let verify = Action::Verify(release.signed.clone());
    let calls = futures_util::stream::iter(machines).map(|machine| machine.call(client, &verify));
    let responses: Vec<_> = calls.buffered(MAX_CALLS).collect().await;

    let mut blockers = Vec::new();
    for (machine, response) in machines.iter().zip(responses) {
        match response {
            Ok(_) => {}
            Err(CliError::Client(ClientError::Refused { message, .. })) => {
                blockers.push(format!("{}: {message}", machine.name))
            }
            Err(error) => return Err(error),
        }
    }
    Ok(blockers)
}

fn lack_of_space(machine: &Machine, release: &Release) -> Option<String> {
    let needed = space_to_unpack(release.archive(&machine.status.architecture).len() as u64);
    let [free_mb, needed_mb] = [machine.status.free_bytes, needed].map(|bytes| bytes / 1_000_000);

    (machine.status.free_bytes < needed)
        .then(|| format!("{} has {free_mb} MB free in /opt/minipod, and needs {needed_mb} MB", machine.name))
}

/// Names what the restarts may interrupt.
pub(super) async fn warn_of_interruptions(client: &Client, survey: &Survey) -> Result<(), CliError> {
    if survey.machines.iter().filter(|machine| machine.has_server()).count() < 3 {
        print_note!("with fewer than three API servers, the API pauses while one restarts; pods keep running");
    }

    let pods = client.list::<Pod>(&Query::all()).await?.items;
    let movable = pods.iter().filter(|pod| node_loss::is_movable(pod) && !pod.spec().node_name.is_empty());
    let names: Vec<String> = movable.map(|pod| format!("{}/{}", pod.meta().namespace, pod.name())).collect();
    if !names.is_empty() {
        print_note!(
            "these pods have failover enabled, and restart if a release that hangs keeps their node out of contact: {}",
            plan::list(&names)
        );
    }
    Ok(())
}

/// Fails if machines remain that only the user can upgrade.
pub(super) fn require_manual_upgrades(survey: &Survey, version: &Version) -> Result<(), CliError> {
    let manual = plan::needing_manual_upgrade(&survey.machines, version);
    let names: Vec<String> = manual.map(|machine| machine.name.clone()).collect();
    if names.is_empty() {
        return Ok(());
    }

    let message = format!("these machines do not run {version} yet: {}", plan::list(&names));
    Err(CliError::failed(message, "upgrade them manually, as the warnings above describe"))
}
