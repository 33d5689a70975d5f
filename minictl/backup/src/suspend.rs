//! `minictl backup suspend` and `backup resume`: pause and resume a backup plan's schedule.

use clap::Args;
use minictl_core::connection::Connection;
use minictl_core::console::print_escaped;
use minictl_core::error::CliError;
use minictl_core::objects;
use minipod_proto::Kind;
use minipod_proto::data_kinds::BackupPlan;
use minipod_proto::v1::Object;
use serde_json::json;

use crate::view;

#[derive(Debug, Args)]
pub struct PlanArgs {
    /// Name of the backup plan.
    plan: String,
    /// Select a ClusterBackupPlan instead of a BackupPlan in the namespace.
    #[arg(long)]
    cluster: bool,
}

#[derive(Debug, Args)]
pub struct ResumeArgs {
    #[command(flatten)]
    target: PlanArgs,
    /// Allow the hooks of a namespaced plan to run with your permissions.
    #[arg(long)]
    run_hooks: bool,
}

impl PlanArgs {
    fn kind(&self) -> Kind {
        if self.cluster { Kind::ClusterBackupPlan } else { Kind::BackupPlan }
    }

    async fn patch(&self, connection: &Connection, patch: serde_json::Value) -> Result<Object, CliError> {
        let namespace = connection.scope(self.cluster);
        Ok(connection.client.patch_object(self.kind(), namespace, &self.plan, &patch.to_string()).await?)
    }
}

/// Suspends a plan.
pub async fn suspend(connection: &Connection, options: &PlanArgs) -> Result<(), CliError> {
    let saved = options.patch(connection, json!({"spec": {"suspend": true}})).await?;
    print_escaped(&format!("{} suspended\n", objects::name(&saved)))
}

/// Resumes a plan. It then runs with this user's permissions, so a tenant's hooks must not silently gain administrator
/// permissions.
pub async fn resume(connection: &Connection, options: &ResumeArgs) -> Result<(), CliError> {
    let target = &options.target;
    let stored = connection.client.get_object(target.kind(), connection.scope(target.cluster), &target.plan).await?;
    let name = objects::name(&stored);
    let spec = BackupPlan::read(&stored).unwrap_or_default().spec;
    if !spec.suspend {
        return print_escaped(&format!("{name} is not suspended\n"));
    }
    if let Some(hooks) = view::hooks(&spec).filter(|_| !target.cluster && !options.run_hooks) {
        let message = format!("{name} has hooks, which would run with your permissions: {hooks}");
        return Err(CliError::failed(message, "add --run-hooks, or let the plan's team resume it"));
    }

    let unchanged = json!({"resourceVersion": stored.meta().resource_version});
    target.patch(connection, json!({"metadata": unchanged, "spec": {"suspend": null}})).await?;
    print_escaped(&format!("{name} resumed\n"))
}
