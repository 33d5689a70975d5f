//! `minictl scale`: sets a workload's replica count.

use clap::Args;
use minipod_client::HttpRequest;
use minipod_proto::Kind;
use minipod_proto::v1::CanIRequest;
use serde_json::json;

use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::objects;
use crate::resources::HttpResource;
use crate::targets::OneObjectArgs;

/// The kinds that have a replica count.
pub(crate) const SCALABLE: [Kind; 4] =
    [Kind::Deployment, Kind::StatefulSet, Kind::ReplicaSet, Kind::ReplicationController];

/// The arguments of `minictl scale`.
#[derive(Debug, Args)]
pub struct ScaleArgs {
    #[command(flatten)]
    pub(crate) workload: OneObjectArgs,
    /// Desired number of replicas.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    pub replicas: i32,
}

/// Sets the replica count, without waiting for the pods.
pub async fn run(connection: &Connection, options: &ScaleArgs) -> Result<(), CliError> {
    let (kind, workload) = options.workload.get(connection, &SCALABLE).await?;
    let patch = json!({"spec": {"replicas": options.replicas}}).to_string();
    let name = &workload.meta().name;
    if may_use_scale(connection, kind, name).await? {
        let resource = HttpResource::of(kind);
        let path = resource.path_with_suffix(&connection.namespace, name, "/scale", &[("fieldManager", "minictl")]);
        let request = HttpRequest { method: "PATCH", path, media_type: "application/merge-patch+json", body: patch };
        resource.send(connection, "scale", name, &request).await?;
    } else {
        // A role that allows patching the workload does not have to list the `scale` subresource too.
        connection.client.patch_object(kind, &connection.namespace, name, &patch).await?;
    }

    print(&format!("{} scaled\n", objects::name(&workload)))
}

/// Whether the user may patch the `scale` subresource, which is what RBAC, webhook and policy rules refer to.
async fn may_use_scale(connection: &Connection, kind: Kind, name: &str) -> Result<bool, CliError> {
    let request = CanIRequest {
        verb: "patch".into(),
        group: kind.group().into(),
        resource: kind.plural().into(),
        subresource: "scale".into(),
        namespace: connection.namespace.clone(),
        name: name.into(),
        ..CanIRequest::default()
    };
    Ok(connection.client.can_i(&request).await?.allowed)
}
