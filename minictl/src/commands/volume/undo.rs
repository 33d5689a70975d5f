//! `minictl volume undo`: creates a VolumeRestore that reverts PVCs to the data that their last restore overwrote.

use std::time::Duration;

use clap::Args;
use minipod_client::Query;
use minipod_proto::data_kinds::{Progress, RestoreSpec, RestoredClaim, VolumeRestore, new_object};
use minipod_proto::v1::ObjectMeta;
use minipod_proto::{Kind, Resource};

use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::print_escaped;
use crate::error::CliError;
use crate::operations::{self, TimeLimit};

#[derive(Debug, Args)]
pub struct UndoArgs {
    /// Name of the PersistentVolumeClaim.
    claim: String,
    /// Maximum time to wait, such as 30s or 2m; 0 waits forever. The undo continues after a timeout or Ctrl-C.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    timeout: Duration,
}

/// Undoes a restore, and waits until the pods run again.
pub async fn run(connection: &Connection, options: &UndoArgs) -> Result<(), CliError> {
    let limit = TimeLimit::from_now(options.timeout);
    let claim = operations::directory_claim(connection, &options.claim).await?;
    let undo = start(connection, claim.name()).await?;
    let ended = operations::follow(connection, Kind::VolumeRestore, &undo, limit).await?;
    let Progress { claims, message, .. } = operations::progress(&ended);
    print_escaped(&format!(
        "the restore of {} is undone: {message}\n\
         the undone data stays for a day, and the same command brings it back\n",
        claims.join(", ")
    ))
}

/// Starts an undo, unless one is already running for the PVC: a second one would revert the first.
async fn start(connection: &Connection, claim: &str) -> Result<ObjectMeta, CliError> {
    let namespace = &connection.namespace;
    let all = connection.client.list_objects(Kind::VolumeRestore, &Query::namespace(namespace)).await?.items;
    for VolumeRestore { metadata, spec, status } in all.iter().filter_map(VolumeRestore::read) {
        let mut claims = spec.claims.iter().map(|named| &named.name).chain(&status.claims);
        if !spec.undo || !claims.any(|name| name == claim) {
            continue;
        }
        if !status.phase.is_finished() {
            return Ok(metadata);
        }
        // Finished VolumeRestores count against a quota for a day.
        operations::delete(connection, Kind::VolumeRestore, &metadata).await?;
    }

    let claims = vec![RestoredClaim { name: claim.to_owned(), from: String::new() }];
    let meta = ObjectMeta { generate_name: "undo-".to_owned(), ..operations::named(namespace, "") };
    let object = new_object(Kind::VolumeRestore, &meta, &RestoreSpec { claims, undo: true, ..RestoreSpec::default() });
    Ok(connection.client.create_object(object, false).await?.meta().clone())
}
