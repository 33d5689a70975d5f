//! `autoscale`: creates a HorizontalPodAutoscaler for a workload.

use clap::Args;
use minipod_proto::Kind;
use serde_json::json;

use super::scale::SCALABLE;
use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::objects;
use crate::targets::OneObjectArgs;

/// The arguments of `minictl autoscale`.
#[derive(Debug, Args)]
pub struct AutoscaleArgs {
    #[command(flatten)]
    pub(crate) workload: OneObjectArgs,
    /// Minimum number of replicas.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub min: u32,
    /// Maximum number of replicas.
    #[arg(long, value_name = "N")]
    pub max: u32,
    /// Target average CPU utilization, as a percentage of the pods' requests.
    #[arg(long, value_name = "PERCENT", default_value_t = 80, value_parser = clap::value_parser!(i32).range(1..))]
    pub(crate) cpu_percent: i32,
}

/// Creates the autoscaler with the workload's name.
pub async fn run(connection: &Connection, options: &AutoscaleArgs) -> Result<(), CliError> {
    let (kind, workload) = options.workload.get(connection, &SCALABLE).await?;
    let name = &workload.meta().name;
    let target = json!({"type": "Utilization", "averageUtilization": options.cpu_percent});
    let scaler = objects::document(&json!({
        "kind": Kind::HorizontalPodAutoscaler.name(),
        "metadata": {"namespace": connection.namespace, "name": name},
        "spec": {
            "scaleTargetRef": {"apiVersion": kind.api_version(), "kind": kind.name(), "name": name},
            "minReplicas": options.min,
            "maxReplicas": options.max,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}],
        },
    }))?;
    print(&format!("{} created\n", objects::name(&connection.client.create_object(scaler, false).await?)))
}
