//! `rollout`: follows and steers the update of a Deployment, a StatefulSet or a DaemonSet.

mod revisions;

use std::time::{Duration, SystemTime};

use clap::{ArgAction, Subcommand};
use minipod_proto::Kind;
use minipod_proto::v1::{Object, Time};
use serde_json::{Value as Json, json};

use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::{print, print_progress};
use crate::error::CliError;
use crate::targets::OneObjectArgs;
use crate::view::progress::{self, Progress};
use crate::{objects, waiting};

const KINDS: [Kind; 3] = [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet];

#[derive(Debug, Subcommand)]
pub enum RolloutCommand {
    /// Wait until all pods have the present template and are available.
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
        /// A number from `rollout history` [default: the one before the present].
        #[arg(long, value_name = "N")]
        to_revision: Option<i64>,
    },
    /// Replace all pods, as an update would.
    Restart(OneObjectArgs),
    /// Keep changes of a Deployment's template from its pods.
    Pause(OneObjectArgs),
    /// End a pause.
    Resume(OneObjectArgs),
}

/// Runs a subcommand.
pub async fn run(connection: &Connection, command: &RolloutCommand) -> Result<(), CliError> {
    let (workload, kinds, patch, done) = match command {
        RolloutCommand::Status { workload, watch, timeout } => {
            return status(connection, workload, *watch, *timeout).await;
        }
        RolloutCommand::History(workload) => return revisions::history(connection, workload).await,
        RolloutCommand::Undo { workload, to_revision } => {
            return revisions::undo(connection, workload, *to_revision).await;
        }
        RolloutCommand::Pause(workload) => (workload, &KINDS[..1], json!({"paused": true}), "paused"),
        RolloutCommand::Resume(workload) => (workload, &KINDS[..1], json!({"paused": null}), "resumed"),
        RolloutCommand::Restart(workload) => {
            // The time has microseconds, so that two restarts within one second still give different templates.
            let now = minipod_proto::v1::MicroTime::from(Time::from(SystemTime::now()));
            let annotations = json!({"kubectl.kubernetes.io/restartedAt": now});
            (workload, &KINDS[..], json!({"template": {"metadata": {"annotations": annotations}}}), "restarted")
        }
    };
    let (kind, object) = workload.get(connection, kinds).await?;
    if patch.get("template").is_some() {
        check_not_paused(&object, &object.to_json())?;
    }
    connection
        .client
        .patch_object(kind, &connection.namespace, &object.meta().name, &json!({"spec": patch}).to_string())
        .await?;
    print(&format!("{} {done}\n", objects::name(&object)))
}

fn check_not_paused(object: &Object, json: &Json) -> Result<(), CliError> {
    let name = objects::name(object);
    match json["spec"]["paused"] == true {
        true => Err(CliError::usage(format!("{name} is paused"), format!("first: minictl rollout resume {name}"))),
        false => Ok(()),
    }
}

async fn status(
    connection: &Connection,
    workload: &OneObjectArgs,
    waits: bool,
    timeout: Duration,
) -> Result<(), CliError> {
    let (kind, object) = workload.get(connection, &KINDS).await?;
    let (name, mut last) = (objects::name(&object), String::new());
    let failed = |why: &str| CliError::usage(format!("{name} {why}"), format!("see: minictl why {name}"));
    let check = |now: Option<&Object>| match now.map(|now| progress::of(kind, &now.to_json())) {
        None => Some(Err(CliError::usage(format!("{name} was deleted"), "see: minictl events"))),
        Some(Progress::Stuck(why)) => Some(Err(failed(&why))),
        Some(Progress::Done) => Some(print(&format!("{name} successfully rolled out\n"))),
        Some(Progress::Going(state)) => {
            if state != last {
                print_progress!("{name}: {state}");
                last = state;
            }
            (!waits).then_some(Ok(()))
        }
    };
    let waited = waiting::until(connection, kind, (&connection.namespace, &object.meta().name), check);
    match tokio::time::timeout_at(waiting::deadline(timeout), waited).await {
        Ok(result) => result?,
        Err(_) => Err(failed(&format!("is not rolled out after {} s: {last}", timeout.as_secs()))),
    }
}
