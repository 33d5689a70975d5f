//! `scale`: sets the number of pods of a workload.

use clap::Args;
use minipod_proto::Kind;
use serde_json::json;

use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::objects;
use crate::targets::OneObjectArgs;

/// The kinds that have a number of replicas.
pub const SCALABLE: [Kind; 4] = [Kind::Deployment, Kind::StatefulSet, Kind::ReplicaSet, Kind::ReplicationController];

#[derive(Debug, Args)]
pub struct ScaleArgs {
    #[command(flatten)]
    pub workload: OneObjectArgs,
    /// The number of pods.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    pub replicas: i32,
}

/// Sets the number of replicas, and does not wait for the pods.
pub async fn run(connection: &Connection, options: &ScaleArgs) -> Result<(), CliError> {
    let (kind, workload) = options.workload.get(connection, &SCALABLE).await?;
    let patch = json!({"spec": {"replicas": options.replicas}}).to_string();
    connection.client.patch_object(kind, &connection.namespace, &workload.meta().name, &patch).await?;
    print(&format!("{} scaled\n", objects::name(&workload)))
}
