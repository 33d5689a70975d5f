//! `minictl volume discard`: erases the old copies of a PVC, or a deleted volume.

use clap::Args;
use minipod_proto::Resource;
use minipod_proto::v1::VolumeDirectory;

use super::deleted::{self, VolumeName};
use crate::connection::Connection;
use crate::console::print_escaped;
use crate::error::CliError;
use crate::volumes::operations;
use crate::volumes::view::orphans::deleted_argument;

#[derive(Debug, Args)]
pub struct DiscardArgs {
    /// Name of the PersistentVolumeClaim, which may be deleted, or CLAIM@ID from `minictl volume orphans`.
    claim: String,
}

pub async fn run(connection: &Connection, options: &DiscardArgs) -> Result<(), CliError> {
    let name = VolumeName::parse(&options.claim)?;
    if name.id.is_some() || deleted::find_claim(connection, name.claim).await?.is_none() {
        return erase(connection, name.choose(&deleted::list(connection).await?)?).await;
    }

    let claim = operations::directory_claim(connection, name.claim).await?;
    let name = claim.name();
    let has_earlier_epochs = claim.data()?.epoch > 0;
    let nodes = connection.client.discard_copies(&connection.namespace, name).await?;

    // The deleted volumes of earlier PVCs with this name stay.
    let mut overwritten = if has_earlier_epochs { deleted::list(connection).await? } else { Vec::new() };
    overwritten.retain(|volume| volume.uid == claim.uid());
    for volume in &overwritten {
        erase(connection, volume).await?;
    }

    if !nodes.is_empty() {
        let nodes = nodes.join(", ");
        print_escaped(&format!("the old copies of PVC {name} are discarded; these nodes delete them: {nodes}\n"))?;
    } else if overwritten.is_empty() {
        print_escaped(&format!("PVC {name} has no copy that was replaced or set aside\n"))?;
    }
    Ok(())
}

async fn erase(connection: &Connection, volume: &VolumeDirectory) -> Result<(), CliError> {
    connection.client.remove_volume_directory(&volume.node, &volume.path, &connection.namespace).await?;
    print_escaped(&format!("the deleted volume {} is erased from node {}\n", deleted_argument(volume), volume.node))
}
