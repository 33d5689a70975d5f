//! `exec`: runs a command in a container.

use std::io::IsTerminal;

use clap::Args;
use minipod_proto::Resource;
use minipod_proto::v1::ExecStart;

use crate::connection::Connection;
use crate::console::print_stderr;
use crate::containers::{self, ContainerArgs, streams, terminal};
use crate::error::CliError;
use crate::manifests;
use crate::waking::WakeOptions;

/// The arguments of `minictl exec`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    /// Pod name, or a workload or Service to pick a pod from, such as deploy/web.
    #[arg(required_unless_present = "file")]
    pub pod: Option<String>,
    /// Use the pod in this manifest instead; - for stdin.
    #[arg(short, long = "filename", value_name = "FILE", conflicts_with = "pod")]
    pub file: Option<String>,
    #[command(flatten)]
    pub(crate) choice: ContainerArgs,
    /// Pass stdin to the container.
    #[arg(short = 'i', long)]
    pub stdin: bool,
    /// Allocate a TTY. Requires -i, and stdin must be a terminal.
    #[arg(short = 't', long)]
    pub tty: bool,
    /// Command without --, as in docker, podman and nomad. Everything after its first word is passed to it, including
    /// the -c of `sh -c`.
    #[arg(hide = true, value_name = "WORD", allow_hyphen_values = true)]
    pub plain: Vec<String>,
    /// Command and arguments, after --.
    #[arg(last = true, required_unless_present = "plain", value_name = "COMMAND")]
    pub command: Vec<String>,
}

/// Runs a command in a container. The output is not filtered, because interactive programs need control characters to
/// draw on the terminal.
pub async fn run(connection: &Connection, options: &ExecArgs) -> Result<(), CliError> {
    // clap mistakes an unknown option for the first word of the command, so this code has to reject it.
    if let Some(word) = options.plain.first().filter(|word| word.starts_with('-')) {
        let hint = "minictl exec --help has the options; a command that begins with a dash stands after --";
        return Err(CliError::usage(format!("unexpected argument {word:?}"), hint));
    }

    let wake_options =
        WakeOptions { command: "exec", timeout: options.choice.pod_running_timeout, is_quiet: options.choice.quiet };
    let (namespace, name) = match (&options.pod, &options.file) {
        (Some(pod), _) => (connection.namespace.clone(), wake_options.pod_name(connection, pod).await?),
        (None, file) => {
            let (namespace, name) = pod_of_file(connection, file.as_slice())?;
            wake_options.wake_pod(connection, &namespace, &name).await?;
            (namespace, name)
        }
    };

    let tty = options.tty && options.stdin && std::io::stdin().is_terminal();
    if options.tty && !tty && !options.choice.quiet {
        print_stderr!("no terminal for the command: that needs -i, and standard input to be one");
    }

    let start = ExecStart {
        container: containers::choose(connection, (&namespace, &name), &options.choice).await?,
        namespace,
        pod: name,
        command: options.plain.iter().chain(&options.command).cloned().collect(),
        stdin: options.stdin,
        tty,
        size: tty.then(terminal::size),
        custom: None,
    };
    streams::connect(connection.client.exec(start).await?).await
}

/// Namespace and name of the one pod in a manifest.
fn pod_of_file(connection: &Connection, files: &[String]) -> Result<(String, String), CliError> {
    let objects = manifests::read(connection, files, false)?;
    match objects.as_slice() {
        [object] if object.as_pod().is_some_and(|pod| !pod.name().is_empty()) => {
            Ok((object.meta().namespace.clone(), object.meta().name.clone()))
        }
        _ => Err(CliError::usage(
            format!("{} is not the manifest of one pod with a name", files.join(", ")),
            "name the pod instead: minictl exec POD -- COMMAND",
        )),
    }
}
