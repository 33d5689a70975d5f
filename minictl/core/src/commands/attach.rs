//! `attach`: connects the user to the main process of a container.

use clap::Args;
use minipod_proto::v1::Pod;

use crate::connection::Connection;
use crate::containers::streams::{self, AttachOptions};
use crate::containers::{self, ContainerArgs};
use crate::error::CliError;
use crate::waking::WakeOptions;

/// The arguments of `minictl attach`.
#[derive(Debug, Args)]
pub struct AttachArgs {
    /// Pod name, or a workload or Service to pick a pod from, such as deploy/web.
    pub pod: String,
    #[command(flatten)]
    pub(crate) choice: ContainerArgs,
    /// Pass stdin to the container. Requires stdin: true in its spec.
    #[arg(short = 'i', long)]
    pub stdin: bool,
    /// Stdin is a TTY. Implied if the container's spec has tty: true.
    #[arg(short = 't', long)]
    pub tty: bool,
}

/// Connects to the input and output of the container's main process.
pub async fn run(connection: &Connection, options: &AttachArgs) -> Result<(), CliError> {
    let wake_options =
        WakeOptions { command: "attach", timeout: options.choice.pod_running_timeout, is_quiet: options.choice.quiet };
    let name = &wake_options.pod_name(connection, &options.pod).await?;
    let container = containers::choose(connection, (&connection.namespace, name), &options.choice).await?;
    let pod: Pod = connection.client.get(&connection.namespace, name).await?;
    let is_quiet = options.choice.quiet;
    let how = AttachOptions { stdin: options.stdin, tty: options.tty, from_start: false, is_quiet };
    streams::attach(connection, &pod, &container, how).await
}
