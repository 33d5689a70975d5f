//! `minictl volume move` and `volume promote`. Both create a VolumeMove that relocates a PVC:
//! one copies its data, the other fails over to its standby copy (a replica on another node).

use std::time::Duration;

use clap::Args;
use minipod_proto::data_kinds::{MoveSpec, Phase, Progress, VolumeMove, new_object};
use minipod_proto::v1::{ObjectMeta, PersistentVolumeClaim, Time};
use minipod_proto::volume_data::Role;
use minipod_proto::{Kind, Resource, claims};

use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::{print, print_escaped, print_warning};
use crate::error::CliError;
use crate::view::project_names::ProjectNames;
use crate::volumes::app_move;
use crate::volumes::operations::{self, TimeLimit};
use crate::volumes::view::volume_data::{standby_age, volume_damage};
use crate::{projects, targets};

#[derive(Debug, Args)]
pub struct MoveArgs {
    /// Name of the PersistentVolumeClaim.
    #[arg(required_unless_present = "app")]
    claim: Option<String>,
    /// Move the whole app in the namespace, such as a Compose project: all its PVCs, and its host paths. Needs --to.
    #[arg(long, conflicts_with = "claim")]
    app: bool,
    /// Destination node [default: a node that fits the pods].
    #[arg(long = "to", value_name = "NODE")]
    node: Option<String>,
    /// Maximum time to wait, such as 30s or 2m; 0 waits forever. The move continues after a timeout or Ctrl-C.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    timeout: Duration,
    /// Cancel the move in progress. The PVC stays on its current node.
    #[arg(long, conflicts_with = "node")]
    cancel: bool,
}

#[derive(Debug, Args)]
pub struct PromoteArgs {
    /// Name of the PersistentVolumeClaim.
    claim: String,
    /// Maximum time to wait, such as 30s or 2m; 0 waits forever.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    timeout: Duration,
}

/// Moves a PVC, and waits until its pods run again.
pub async fn move_claim(connection: &Connection, options: &MoveArgs) -> Result<(), CliError> {
    let node = options.node.as_deref().map(|word| targets::name_of(Kind::Node, word)).transpose()?;
    if let Some(node) = node {
        operations::check_node(connection, node).await?;
    }

    let Some(word) = &options.claim else {
        return match node {
            Some(node) => app_move::run(connection, node, options.timeout).await,
            None if options.cancel => app_move::cancel(connection).await,
            None => Err(CliError::usage("--app needs a destination", "add --to NODE")),
        };
    };

    let claim = operations::directory_claim(connection, word).await?;
    let name = claim.name();
    if options.cancel {
        return cancel(connection, name).await;
    }

    let Some(present) = claim.node() else {
        let message = format!("persistentvolumeclaim {name:?} has no node and no data yet");
        return Err(CliError::failed(message, "it gets the node of the first pod that uses it"));
    };

    if claim.is_lost() {
        let hint = format!("see the ways out: minictl why pvc/{name} -n {}", claim.namespace());
        return Err(CliError::failed(claims::lost(name, present), hint));
    }

    let spec = MoveSpec { claim: name.to_owned(), node: node.unwrap_or_default().to_owned(), ..MoveSpec::default() };
    let status = perform(connection, &spec, options.timeout).await?;

    let names = projects::read_names(connection, &[claim.namespace()]).await;
    print_escaped(&outcome(&claim, &status, &names))
}

/// The message for a successful move.
fn outcome(claim: &PersistentVolumeClaim, status: &Progress, names: &ProjectNames) -> String {
    let moved = names.data(claim.namespace(), claim.name());
    let subject = if moved.is_plain() { moved.label() } else { moved.subject() };

    let Progress { from_node, to_node, .. } = status;
    if from_node == to_node || from_node.is_empty() {
        return format!("{subject} is on node {to_node} already\n");
    }

    let others = names.list(claim.namespace(), status.claims.iter().filter(|name| *name != claim.name()));
    let others = if others.is_empty() { others } else { format!(", together with {others}") };
    format!("{subject} moved from {from_node} to {to_node}{others}{}\n", pause_clause(status))
}

/// The end of a move's message, which says how long its pods were stopped.
pub(super) fn pause_clause(status: &Progress) -> String {
    match status.pause_milliseconds {
        0 => String::new(),
        ms => format!("; its pods paused for {:.1} s", Duration::from_millis(ms).as_secs_f64()),
    }
}

/// Promotes a PVC's standby copy, and waits until its pods run again.
pub async fn promote(connection: &Connection, options: &PromoteArgs) -> Result<(), CliError> {
    let claim = operations::directory_claim(connection, &options.claim).await?;
    let name = claim.name();
    let Some(mut standby) = claim.data()?.standby else {
        let hint = format!("see its copies and backups: minictl why pvc/{name} -n {}", claim.namespace());
        return Err(CliError::failed(format!("persistentvolumeclaim {name:?} has no standby copy"), hint));
    };
    let requested_at = minipod_clock::now().into();
    let spec = MoveSpec { claim: name.to_owned(), promote: true, ..MoveSpec::default() };
    let status = perform(connection, &spec, options.timeout).await?;

    let promoted = operations::directory_claim(connection, name).await?;
    if let Some(damage) = volume_damage(&promoted, &promoted.data()?) {
        print_warning!("{damage}");
    }

    // A damaged volume that could still send its last writes is replaced, and not set aside.
    let former_epoch = claim.data()?.epoch;
    if promoted.data()?.spares.iter().any(|spare| spare.epoch == former_epoch && spare.role == Role::Replaced) {
        return print_escaped(&format!("PVC {name} promoted on node {}; no write is missing\n", status.to_node));
    }

    // An idle volume's standby copy is more current than the time recorded on the PVC.
    if let Some(time) = status.data_time {
        standby.time = time.into();
    }
    let age = standby_age(&standby, requested_at);

    print_escaped(&format!(
        "PVC {name} promoted on node {}; the writes since {} ({age} before the promotion) are missing\n",
        status.to_node,
        Time::from_unix_ms(standby.time_ms()),
    ))
}

pub(super) async fn perform(connection: &Connection, spec: &MoveSpec, timeout: Duration) -> Result<Progress, CliError> {
    let limit = TimeLimit::from_now(timeout);
    let mut running = operations::start_move(connection, &connection.namespace, spec).await?;
    if spec.promote && !running.spec.promote {
        running = promote_beside_move(connection, spec).await?;
    }

    if !fulfils(&running, spec) {
        let name = &running.metadata.name;
        let aim = match &running.spec {
            MoveSpec { promote: true, .. } => "promotes the standby copy".to_owned(),
            MoveSpec { whole_app: true, node, .. } => format!("moves the whole app to node {node}"),
            MoveSpec { node, .. } if node.is_empty() => "moves the PVC to a node of its own choice".to_owned(),
            MoveSpec { node, .. } => format!("moves the PVC to node {node}"),
        };
        let message = format!("volumemove/{name} is not finished, and has another aim: it {aim}");
        let cancel = format!("minictl volume move {} --cancel -n {}", running.spec.claim, connection.namespace);
        return Err(CliError::failed(message, format!("wait for its end, or stop it: {cancel}")));
    }

    Ok(operations::progress(&operations::follow(connection, Kind::VolumeMove, &running.metadata, limit).await?))
}

/// Promotes despite a pending move, which may wait for the lost node indefinitely and occupies the promotion's usual
/// name.
async fn promote_beside_move(connection: &Connection, spec: &MoveSpec) -> Result<VolumeMove, CliError> {
    let moves = operations::moves_of(connection, &connection.namespace, &spec.claim).await?;
    if let Some(promotion) = moves.into_iter().find(|running| running.spec.promote) {
        return Ok(promotion);
    }
    let meta = ObjectMeta { generate_name: "promote-".to_owned(), ..operations::named(&connection.namespace, "") };
    let created = connection.client.create_object(new_object(Kind::VolumeMove, &meta, spec), false).await?;
    Ok(VolumeMove { metadata: created.meta().clone(), spec: spec.clone(), status: Progress::default() })
}

/// Whether a running move does what `wanted` asks for.
fn fulfils(running: &VolumeMove, wanted: &MoveSpec) -> bool {
    let has_claim = running.spec.claim == wanted.claim || running.status.claims.contains(&wanted.claim);
    let has_node = wanted.node.is_empty() || [&running.spec.node, &running.status.to_node].contains(&&wanted.node);
    has_claim && has_node && running.spec.promote == wanted.promote && (running.spec.whole_app || !wanted.whole_app)
}

pub(super) async fn cancel(connection: &Connection, claim: &str) -> Result<(), CliError> {
    let moves = operations::moves_of(connection, &connection.namespace, claim).await?;
    if moves.is_empty() {
        return print(&format!("PVC {claim} has no running move\n"));
    }

    for running in moves {
        if running.status.phase == Phase::Starting {
            let Progress { from_node, to_node, .. } = running.status;
            let hint =
                format!("move it back: minictl volume move {claim} --to {from_node} -n {}", connection.namespace);
            return Err(CliError::failed(format!("the data of PVC {claim} is on node {to_node} already"), hint));
        }
        operations::delete(connection, Kind::VolumeMove, &running.metadata).await?;
        print_escaped(&format!("volumemove/{} cancelled\n", running.metadata.name))?;
    }

    Ok(())
}
