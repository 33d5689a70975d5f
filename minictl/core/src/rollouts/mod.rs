//! `minictl rollout`: manages the rollout of a Deployment, StatefulSet, DaemonSet or Sidecar (minipod's kind that
//! injects a sidecar container into pods).

pub mod guarded_undo;
mod revisions;
mod status;
pub mod tracking;
pub mod view;

use std::time::Duration;

use clap::{ArgAction, Subcommand};
use minipod_api_types::Deployment;
use minipod_proto::Kind;
use minipod_proto::sidecars::Sidecar;
use minipod_proto::v1::{MicroTime, Object, Time};
use serde_json::{Value as Json, json};

use crate::args::{JsonArgs, duration_or_unlimited};
use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::objects;
use crate::targets::OneObjectArgs;

/// The kinds that have rollouts.
pub const KINDS: [Kind; 5] =
    [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::Sidecar, Kind::ClusterSidecar];
/// The annotation in which users say why they have changed a template.
const CAUSE: &str = "kubernetes.io/change-cause";
const PAUSABLE: [Kind; 3] = [Kind::Deployment, Kind::Sidecar, Kind::ClusterSidecar];

/// The subcommands of `minictl rollout`.
#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Wait until all pods are updated and available, or the rollout fails.
    Status {
        /// The workload.
        #[command(flatten)]
        workload: OneObjectArgs,
        /// Watch the rollout until it is done; --watch=false only prints its status.
        #[arg(short, long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true,
            default_missing_value = "true", value_name = "BOOL")]
        watch: bool,
        /// Maximum time to wait, such as 30s or 2m; 0 waits forever.
        #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
        timeout: Duration,
        /// The output format.
        #[command(flatten)]
        output: JsonArgs,
    },
    /// List the revisions that `undo` can roll back to.
    History {
        /// The workload.
        #[command(flatten)]
        workload: OneObjectArgs,
        /// The output format.
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Roll back to a previous revision.
    Undo {
        /// The workload.
        #[command(flatten)]
        workload: OneObjectArgs,
        /// Revision from `rollout history` [default: the previous one; for a guarded Deployment or a Sidecar, the last
        /// earlier one that rolled out completely].
        #[arg(long, value_name = "N")]
        to_revision: Option<i64>,
    },
    /// Restart all pods with a new rollout. For a Sidecar, restart only the injected containers.
    Restart(OneObjectArgs),
    /// Pause the rollout of a Deployment or Sidecar, so that changes do not reach the pods.
    Pause(OneObjectArgs),
    /// Resume a paused rollout.
    Resume(OneObjectArgs),
}

/// Runs a subcommand.
pub async fn run(connection: &Connection, command: &RolloutCommand) -> Result<(), CliError> {
    match command {
        RolloutCommand::Status { workload, watch, timeout, output } => {
            status::run(connection, workload, *watch, *timeout, *output).await
        }
        RolloutCommand::History { workload, output } => revisions::history(connection, workload, *output).await,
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

/// The spec patch that triggers a restart of all pods.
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
