//! `attach`: connects the user to the main process of a container.

use clap::Args;
use minipod_proto::v1::Pod;

use crate::connection::Connection;
use crate::containers::streams::{self, AttachOptions};
use crate::containers::{self, ContainerArgs};
use crate::error::CliError;
use crate::waking::WakeOptions;

#[derive(Debug, Args)]
pub struct AttachArgs {
    /// The pod, or a workload or Service whose best pod is meant, such as deploy/web.
    pub pod: String,
    #[command(flatten)]
    pub choice: ContainerArgs,
    /// Pass standard input on; the container's manifest needs stdin: true.
    #[arg(short = 'i', long)]
    pub stdin: bool,
    /// Expect a terminal. If the container's manifest has tty: true, its terminal is used even without this option.
    #[arg(short = 't', long)]
    pub tty: bool,
}

/// Connects to the input and output of the container's main process.
pub async fn run(connection: &Connection, options: &AttachArgs) -> Result<(), CliError> {
    let visit =
        WakeOptions { command: "attach", timeout: options.choice.pod_running_timeout, is_quiet: options.choice.quiet };
    let name = &visit.pod_name(connection, &options.pod).await?;
    let container = containers::choose(connection, (&connection.namespace, name), &options.choice).await?;
    let pod: Pod = connection.client.get(&connection.namespace, name).await?;
    let is_quiet = options.choice.quiet;
    let how = AttachOptions { stdin: options.stdin, tty: options.tty, from_start: false, is_quiet };
    streams::attach(connection, &pod, &container, how).await
}
