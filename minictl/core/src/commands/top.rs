//! `top`: shows how much CPU and memory pods or nodes use now.

use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, Subcommand};
use minipod_proto::Kind;
use minipod_proto::v1::UsageRequest;

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print, print_json, print_json_line, print_stderr, print_warning};
use crate::containers::terminal;
use crate::error::CliError;
use crate::targets;
use crate::view::json;
use crate::view::usage::{self, Layout, Order};

/// The delay between measurements with `--watch`. A measurement itself takes half a second.
const REFRESH_INTERVAL: Duration = Duration::from_millis(1_500);

/// The subcommands of `minictl top`.
#[derive(Debug, Subcommand)]
pub enum TopCommand {
    /// Display pod usage: CPU over half a second, and working set memory.
    #[command(visible_aliases = ["pod", "po"])]
    Pods {
        /// Show only this pod.
        #[arg(conflicts_with_all = ["selector", "all_namespaces"])]
        pod: Option<String>,
        /// List pods across all namespaces.
        #[arg(short = 'A', long)]
        all_namespaces: bool,
        /// Show the usage of each container.
        #[arg(long)]
        containers: bool,
        /// The selector and the output.
        #[command(flatten)]
        options: TopArgs,
    },
    /// Display node usage, including processes outside pods, and as a percentage of the machine's capacity.
    #[command(visible_aliases = ["node", "no"])]
    Nodes {
        /// Show only this node.
        #[arg(conflicts_with = "selector")]
        node: Option<String>,
        /// The selector and the output.
        #[command(flatten)]
        options: TopArgs,
    },
}

/// The options that both subcommands of `minictl top` have.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Label selector, such as app=web.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Sort order. cpu and memory list the highest usage first.
    #[arg(long, value_enum, default_value = "name")]
    sort_by: Order,
    /// Refresh every two seconds, until Ctrl-C.
    #[arg(short, long)]
    watch: bool,
    /// Don't print headers.
    #[arg(long)]
    no_headers: bool,
    #[command(flatten)]
    output: JsonArgs,
}

/// Prints the table once, or repeatedly with `--watch`.
pub async fn run(connection: &Connection, command: &TopCommand) -> Result<(), CliError> {
    let (kind, namespace, name, options, layout) = match command {
        TopCommand::Pods { pod, all_namespaces, containers, options } => {
            let layout = Layout::Pods { has_namespaces: *all_namespaces, has_containers: *containers };
            let name = pod.as_deref().map(targets::pod_name).transpose()?;
            (Kind::Pod, connection.scope(*all_namespaces), name, options, layout)
        }
        TopCommand::Nodes { node, options } => (Kind::Node, "", node.as_deref(), options, Layout::Nodes),
    };

    let request = UsageRequest {
        namespace: namespace.to_owned(),
        name: name.unwrap_or_default().to_owned(),
        label_selector: options.selector.clone().unwrap_or_default(),
    };

    let is_redrawn = options.watch && std::io::stdout().is_terminal();
    loop {
        let report = connection.client.usage(kind, request.clone()).await?;
        let table = usage::table(&report, layout, options.sort_by);
        let mut shown = if table.is_empty() { String::new() } else { table.render(!options.no_headers) };
        if is_redrawn {
            shown = terminal::fit_to_screen(&shown);
        }

        if !options.output.is_json() {
            print(&shown)?;
        } else if options.watch {
            print_json_line(&json::usage::report(&report, layout, options.sort_by))?;
        } else {
            print_json(&json::usage::report(&report, layout, options.sort_by))?;
        }

        let unreachable: Vec<_> = report.nodes.iter().filter(|node| !node.problem.is_empty()).collect();
        if let Some(first) = unreachable.first() {
            let more = if unreachable.len() > 1 {
                format!(", and {} more nodes", unreachable.len() - 1)
            } else {
                String::new()
            };
            print_warning!("no figures of node {} ({}){more}", first.node, first.problem);
        } else if table.is_empty() {
            print_stderr!("{}", if kind == Kind::Pod { "no container runs in these pods" } else { "nothing found" });
        }

        if !options.watch {
            let all = report.nodes.len();
            return if all > 0 && unreachable.len() == all {
                Err(CliError::PartlyFailed { failed: all, all })
            } else {
                Ok(())
            };
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}
