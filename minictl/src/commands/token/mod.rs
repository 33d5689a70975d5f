//! `token`: the tokens with which machines join the cluster.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use minipod_proto::v1::{CreateJoinTokenRequest, JoinTokenInfo, Time};

use crate::args;
use crate::connection::Connection;
use crate::console::{print, print_stderr, print_table_or};
use crate::error::CliError;
use crate::view::{age, table::Table};

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Make a token with which a machine joins the cluster, and print it.
    Create(CreateTokenArgs),
    /// List the tokens, without their secrets.
    #[command(alias = "ls")]
    List,
    /// Delete a token. Machines that have used it stay in the cluster.
    Delete {
        /// The token's id: the part before the dot.
        id: String,
    },
}

#[derive(Debug, Args)]
pub struct CreateTokenArgs {
    /// The daemon that will use the token.
    #[arg(long = "for", value_enum, default_value_t = Daemon::Node, value_name = "DAEMON")]
    daemon: Daemon,
    /// How long the token can be used, such as 1h or 7d.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = args::duration)]
    ttl: Duration,
    /// The number of machines that may use the token.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    uses: i32,
}

/// The daemons that need a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Daemon {
    Node,
    Scheduler,
    Apiserver,
}

/// Runs a subcommand of `token`.
pub async fn run(connection: &Connection, command: &TokenCommand) -> Result<(), CliError> {
    match command {
        TokenCommand::Create(options) => create(connection, options).await,
        TokenCommand::List => {
            let tokens = connection.client.join_tokens().await?;
            print_table_or(
                &table(&tokens, minipod_clock::now().into()),
                "there are no join tokens; make one: minictl token create",
            )
        }
        TokenCommand::Delete { id } => {
            connection.client.delete_join_token(id).await?;
            print(&format!("join token {:?} deleted\n", id.split('.').next().unwrap_or_default()))
        }
    }
}

async fn create(connection: &Connection, options: &CreateTokenArgs) -> Result<(), CliError> {
    let (daemon, program) = match options.daemon {
        Daemon::Node => ("node", "minipod-nodeagent"),
        Daemon::Scheduler => ("scheduler", "minipod-scheduler"),
        Daemon::Apiserver => ("apiserver", "minipod-apiserver"),
    };
    let request = CreateJoinTokenRequest {
        daemon: daemon.to_owned(),
        valid_seconds: args::seconds(options.ttl),
        uses: options.uses,
    };
    let created = connection.client.create_join_token(&request).await?;
    // Only the token goes to standard output, so that scripts can use it.
    print(&format!("{}\n", created.token))?;
    print_stderr!("on the new machine: minictl join TOKEN (without systemd: {program} --join=TOKEN)");
    Ok(())
}

fn table(tokens: &[JoinTokenInfo], now: Time) -> Table {
    let mut table = Table::new(&["ID", "FOR", "USED", "EXPIRES"]);
    for token in tokens {
        let left = token.expires.map_or(0, |expires| expires.unix_ms() - now.unix_ms());
        let expires = if left <= 0 { "expired".to_owned() } else { format!("in {}", age::human(left / 1_000)) };
        table.row([token.id.clone(), token.daemon.clone(), format!("{}/{}", token.used, token.uses), expires]);
    }
    table
}
