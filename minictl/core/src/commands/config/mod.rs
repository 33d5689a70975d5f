//! `config`: shows and changes the contexts of the configuration file. A context is a named set of defaults for
//! commands: API server, credentials and namespace.

mod set_context;

use clap::Subcommand;
use serde::Serialize;

use crate::args::JsonArgs;
use crate::connection::ConnectionArgs;
use crate::connection::config_file::{ConfigFile, Context};
use crate::console::{print, print_json, print_json_items};
use crate::error::CliError;
use crate::view::table::Table;
use set_context::SetContextArgs;

/// The subcommands of `minictl config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Print the configuration file.
    View(JsonArgs),
    /// Print the current context.
    CurrentContext(JsonArgs),
    /// List the contexts.
    GetContexts(JsonArgs),
    /// Set the current context.
    UseContext {
        /// Name of the context.
        name: String,
    },
    /// Create or update a context from --server, --kubeconfig and --namespace.
    SetContext(SetContextArgs),
    /// Delete a context.
    DeleteContext {
        /// Name of the context.
        name: String,
    },
}

#[derive(Serialize)]
struct CurrentContextJson<'a> {
    name: &'a str,
}

#[derive(Serialize)]
struct ContextJson<'a> {
    #[serde(flatten)]
    context: &'a Context,
    current: bool,
}

/// Runs a `config` subcommand. None of them calls an API server.
pub fn run(args: &ConnectionArgs, command: &ConfigCommand) -> Result<(), CliError> {
    let path = args.config.as_deref();
    let mut config = ConfigFile::load(path)?;
    match command {
        ConfigCommand::View(output) if output.is_json() => print_json(&config),
        ConfigCommand::View(_) => print(&config.to_yaml()),
        ConfigCommand::CurrentContext(output) if output.is_json() => {
            print_json(&CurrentContextJson { name: config.current_name()? })
        }
        ConfigCommand::CurrentContext(_) => print(&format!("{}\n", config.current_name()?)),
        ConfigCommand::GetContexts(output) if output.is_json() => {
            let contexts = config.contexts.iter();
            print_json_items(contexts.map(|context| ContextJson { context, current: context.name == config.current }))
        }
        ConfigCommand::GetContexts(_) => print(&table(&config)),
        ConfigCommand::UseContext { name } => {
            config.context(name)?;
            config.current.clone_from(name);
            config.save(path)?;
            print(&format!("context {name:?} is in use\n"))
        }
        ConfigCommand::SetContext(options) => set_context::run(args, config, options),
        ConfigCommand::DeleteContext { name } => {
            config.context(name)?;
            config.contexts.retain(|context| context.name != *name);
            if config.current == *name {
                config.current.clear();
            }
            config.save(path)?;
            print(&format!("context {name:?} deleted\n"))
        }
    }
}

fn table(config: &ConfigFile) -> String {
    let mut table = Table::new(&["CURRENT", "NAME", "SERVER", "NAMESPACE"]);
    for context in &config.contexts {
        let current = if context.name == config.current { "*" } else { "" };
        table.row([current, &context.name, &context.server, &context.namespace].map(str::to_owned));
    }
    table.render(true)
}
