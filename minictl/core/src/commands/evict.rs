//! `minictl evict`: evicts pods if their PodDisruptionBudgets currently allow it.

use clap::{ArgAction, Args};
use minipod_client::EvictOptions;

use crate::args::{dry_run, dry_run_note};
use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::targets;
use crate::view::text;

/// The arguments of `minictl evict`.
#[derive(Debug, Args)]
pub struct EvictArgs {
    /// Pods to evict.
    #[arg(required = true)]
    pub pods: Vec<String>,
    /// Seconds between SIGTERM and SIGKILL [default: the pod's grace period]. 0 removes the pod immediately, even if
    /// its node is unreachable.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(i64).range(0..))]
    pub grace_period: Option<i64>,
    /// Check the PodDisruptionBudgets without evicting.
    #[arg(long, value_parser = dry_run, value_name = "MODE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: bool,
}

/// Evicts pods one after the other. Does not wait until they are gone.
pub async fn run(connection: &Connection, options: &EvictArgs) -> Result<(), CliError> {
    for word in &options.pods {
        let name = targets::pod_name(word)?;
        let how =
            EvictOptions { grace_seconds: options.grace_period, dry_run: options.dry_run, ..EvictOptions::default() };
        connection.client.evict(&connection.namespace, name, &how).await?;
        let dry_run = dry_run_note(options.dry_run);
        print(&format!("pod {:?} evicted{dry_run}\n", text::line(name)))?;
    }
    Ok(())
}
