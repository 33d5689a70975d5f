//! `rollout`: follows and steers the update of a Deployment, a StatefulSet, a DaemonSet or a Sidecar.

mod revisions;
mod status;

use std::time::Duration;

use clap::{ArgAction, Subcommand};
use minipod_api_types::Deployment;
use minipod_proto::Kind;
use minipod_proto::sidecars::Sidecar;
use minipod_proto::v1::{MicroTime, Object, Time};
use serde_json::{Value as Json, json};

use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::objects;
use crate::targets::OneObjectArgs;

/// The kinds that have updates.
pub const KINDS: [Kind; 5] =
    [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::Sidecar, Kind::ClusterSidecar];
const PAUSABLE: [Kind; 3] = [Kind::Deployment, Kind::Sidecar, Kind::ClusterSidecar];

#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Wait until all pods have the present template and are available, or until the update has failed.
    Status {
        #[command(flatten)]
        workload: OneObjectArgs,
        /// Wait; with --watch=false, only show the state.
        #[arg(short, long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true,
            default_missing_value = "true", value_name = "BOOL")]
        watch: bool,
        /// How long to wait at most, such as 30s or 2m; 0: without end.
        #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
        timeout: Duration,
    },
    /// List the templates that `undo` can go back to.
    History(OneObjectArgs),
    /// Go back to an earlier template.
    Undo {
        #[command(flatten)]
        workload: OneObjectArgs,
        /// A number from `rollout history` [default: the one before the present; for a Sidecar, the last one
        /// before it whose release was complete].
        #[arg(long, value_name = "N")]
        to_revision: Option<i64>,
    },
    /// Replace all pods, as an update would. For a Sidecar, replace only its helpers.
    Restart(OneObjectArgs),
    /// Keep changes of a Deployment's template, or of a Sidecar, from the pods.
    Pause(OneObjectArgs),
    /// End a pause.
    Resume(OneObjectArgs),
}

/// Runs a subcommand.
pub async fn run(connection: &Connection, command: &RolloutCommand) -> Result<(), CliError> {
    match command {
        RolloutCommand::Status { workload, watch, timeout } => {
            status::run(connection, workload, *watch, *timeout).await
        }
        RolloutCommand::History(workload) => revisions::history(connection, workload).await,
        RolloutCommand::Undo { workload, to_revision } => revisions::undo(connection, workload, *to_revision).await,
        RolloutCommand::Restart(workload) => restart(connection, workload).await,
        RolloutCommand::Pause(workload) => {
            patch_spec(connection, workload.get(connection, &PAUSABLE).await?, json!({"paused": true}), "paused").await
        }
        RolloutCommand::Resume(workload) => {
            patch_spec(connection, workload.get(connection, &PAUSABLE).await?, json!({"paused": null}), "resumed").await
        }
    }
}

async fn restart(connection: &Connection, workload: &OneObjectArgs) -> Result<(), CliError> {
    let (kind, object) = workload.get(connection, &KINDS).await?;
    check_not_paused(&object)?;
    patch_spec(connection, (kind, object), restart_patch(kind), "restarted").await
}

/// The patch of a spec that replaces all pods.
pub fn restart_patch(kind: Kind) -> Json {
    // The time has microseconds, so that two restarts within one second still give different templates.
    let now = MicroTime::from(Time::from(minipod_clock::now()));
    match kind {
        Kind::Sidecar | Kind::ClusterSidecar => json!({"restartedAt": now}),
        _ => json!({"template": {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": now}}}}),
    }
}

async fn patch_spec(
    connection: &Connection,
    (kind, object): (Kind, Object),
    patch: Json,
    done: &str,
) -> Result<(), CliError> {
    let meta = object.meta();
    connection.client.patch_object(kind, &meta.namespace, &meta.name, &json!({"spec": patch}).to_string()).await?;
    print(&format!("{} {done}\n", objects::name(&object)))
}

fn check_not_paused(object: &Object) -> Result<(), CliError> {
    let name = objects::name(object);
    let is_paused = match object.kind_of() {
        Some(Kind::Deployment) => Deployment::of(object).spec.paused,
        _ => object.as_document().and_then(Sidecar::read).is_some_and(|sidecar| sidecar.spec.paused),
    };
    match is_paused {
        true => Err(CliError::usage(format!("{name} is paused"), format!("first: minictl rollout resume {name}"))),
        false => Ok(()),
    }
}
