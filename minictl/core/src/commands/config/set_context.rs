//! `config set-context`: creates or changes a context. A context is a named set of defaults for commands in minictl's
//! configuration file.

use clap::Args;
use minipod_client::{Client, Options};

use crate::connection::ConnectionArgs;
use crate::connection::config_file::{ConfigFile, Context};
use crate::console::print;
use crate::error::CliError;

#[derive(Debug, Args)]
pub struct SetContextArgs {
    /// Name of the context.
    #[arg(required_unless_present = "current")]
    name: Option<String>,
    /// Modify the current context.
    #[arg(long, conflicts_with = "name")]
    current: bool,
}

/// Stores `--server`, `--kubeconfig` and `--namespace` in the context. If no context is in use, this one becomes the
/// current context.
pub fn run(args: &ConnectionArgs, mut config: ConfigFile, options: &SetContextArgs) -> Result<(), CliError> {
    let name = match &options.name {
        Some(name) if !options.current => name.clone(),
        _ => config.current_name()?.to_owned(),
    };

    if let Some(server) = &args.server {
        // Validate the address now, so that a mistake does not surface only in the next command.
        Client::new(&Options::servers(server))?;
    }

    let is_new = !config.contexts.iter().any(|context| context.name == name);
    if is_new {
        config.contexts.push(Context { name: name.clone(), ..Context::default() });
    }

    if let Some(context) = config.contexts.iter_mut().find(|context| context.name == name) {
        if let Some(server) = &args.server {
            context.server.clone_from(server);
        }

        if let Some(kubeconfig) = &args.kubeconfig {
            // Stores an absolute path, because later commands may run in another directory.
            let path = std::fs::canonicalize(kubeconfig).map_err(CliError::file("read", kubeconfig))?;
            context.kubeconfig = path.display().to_string();
        }

        if let Some(namespace) = &args.namespace {
            context.namespace.clone_from(namespace);
        }
    }

    if config.current.is_empty() {
        config.current.clone_from(&name);
    }

    config.save(args.config.as_deref())?;
    print(&format!("context {name:?} {}\n", if is_new { "created" } else { "changed" }))
}
