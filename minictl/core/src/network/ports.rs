//! `minictl network ports`: lists the ports that the cluster opens on its machines.

use clap::Args;
use minipod_client::Client;
use minipod_proto::v1::ListOpenPortsRequest;

use crate::args::JsonArgs;
use crate::console::{print_json, print_stderr, print_table_or, print_warning};
use crate::error::CliError;
use crate::network::view::ports;
use crate::view::text;

#[derive(Debug, Args)]
pub struct PortsArgs {
    /// List only the ports at public addresses.
    #[arg(long)]
    public: bool,
    /// List only the ports of this node.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    output: JsonArgs,
}

pub async fn run(client: &Client, options: &PortsArgs) -> Result<(), CliError> {
    let request = ListOpenPortsRequest { node: options.node.clone().unwrap_or_default(), only_public: options.public };
    let list = client.open_ports(&request).await?;
    if options.output.is_json() {
        return print_json(&ports::report(&list));
    }

    let if_empty = if options.public { "No port is open at a public address." } else { "No port is open." };
    print_table_or(&ports::table(&list.ports), if_empty)?;

    if list.omitted > 0 {
        print_warning!("the list is too long, and lacks {} ports; narrow it with --public or --node", list.omitted);
    }
    for warning in &list.warnings {
        print_warning!("{warning}");
    }

    let hint = ports::restriction_hint(&list.ports);
    if !hint.is_empty() {
        print_stderr!("{}", text::block(&hint));
    }
    Ok(())
}
