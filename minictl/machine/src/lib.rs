//! The part of minictl that administers the Linux machine on which it runs. It also runs the single-machine clusters of
//! `minictl demo`, `minictl up` and the end-to-end tests. The portable client is the crate `minictl`, which defines the
//! whole command line.
//!
//! ```text
//! commands   one module per command
//! preflight  checks the machine before its services start
//! services   runs the daemons as systemd services
//! local      starts and removes single-machine clusters
//! built_in   locates the bundled images and examples
//! ```
#![forbid(unsafe_code)]

mod built_in;
mod commands;
pub mod local;
mod preflight;
mod services;

use std::ffi::OsString;
use std::process::ExitCode;

use futures_util::future::LocalBoxFuture;
pub use minictl::cli::command;
use minictl::machine::Machine;
use minictl_backup::RecoverArgs;
use minictl_core::commands::machine::{MachineCommand, StoreRestoreArgs};
use minictl_core::error::CliError;

use crate::services::Service;

/// Runs minictl with all commands. `words` is the command line.
pub fn main(words: Vec<OsString>) -> ExitCode {
    // `up` and `demo` spawn minictl as a port forwarder. That command is internal, so it is hidden from clap.
    if words.get(1).is_some_and(|word| word == local::FORWARDER) {
        return local::forward(&words[2..]);
    }
    minictl::cli::main(words, &LinuxMachine)
}

async fn run(command: &MachineCommand) -> Result<(), CliError> {
    match command {
        MachineCommand::Init(options) => commands::init::run(options).await,
        MachineCommand::Join(options) => commands::join::run(options).await,
        MachineCommand::Preflight(options) => commands::preflight::run(options).await,
        MachineCommand::Uninstall(options) => commands::uninstall::run(options).await,
        MachineCommand::Up(options) => commands::up::run(options).await,
        MachineCommand::Down(options) => commands::down::run(options),
        MachineCommand::Demo(options) => commands::demo::run(options).await,
        MachineCommand::SwitchRelease(command) => commands::release::run(command).await,
    }
}

struct LinuxMachine;

impl Machine for LinuxMachine {
    fn run<'a>(&self, command: &'a MachineCommand) -> LocalBoxFuture<'a, Result<(), CliError>> {
        Box::pin(run(command))
    }

    fn recover<'a>(&self, options: &'a RecoverArgs) -> LocalBoxFuture<'a, Result<(), CliError>> {
        Box::pin(commands::recover::run(options))
    }

    fn restore_store(&self, options: &StoreRestoreArgs) -> Result<(), CliError> {
        commands::store_restore::run(options)
    }

    fn require_server_data(&self) -> Result<(), CliError> {
        Service::ApiServer.require_data()
    }

    fn local_cluster_names(&self) -> Vec<String> {
        let clusters = local::clusters().into_iter();
        clusters
            .map(|cluster| if cluster.name.is_empty() { cluster.number.to_string() } else { cluster.name })
            .collect()
    }
}
