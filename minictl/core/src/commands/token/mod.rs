//! `minictl token`: manages the tokens that machines use to join the cluster.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use minipod_proto::v1::{CreateJoinTokenRequest, JoinTokenInfo, Time};
use serde::Serialize;

use crate::args::{self, JsonArgs};
use crate::connection::Connection;
use crate::console::{print, print_json_items, print_stderr, print_table_or, print_warning};
use crate::error::CliError;
use crate::view::age;
use crate::view::table::Table;

/// The subcommands of `minictl token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create and print a join token.
    Create(CreateTokenArgs),
    /// List join tokens, without their secrets.
    #[command(visible_alias = "ls")]
    List(JsonArgs),
    /// Revoke a join token. Machines that have already joined stay in the cluster.
    #[command(visible_alias = "rm", alias = "remove")]
    Delete {
        /// Token ID: the part before the dot.
        id: String,
    },
}

/// The arguments of `minictl token create`.
#[derive(Debug, Args)]
pub struct CreateTokenArgs {
    /// Component that will join with the token; machine means API server, scheduler and node together.
    #[arg(long = "for", value_enum, default_value_t = Daemon::Node, value_name = "DAEMON")]
    daemon: Daemon,
    /// Lifetime of the token, such as 1h or 7d.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = args::duration)]
    ttl: Duration,
    /// Number of machines that can join with the token.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    uses: i32,
}

/// The daemons that need credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Daemon {
    /// A node agent.
    Node,
    /// A scheduler.
    Scheduler,
    /// An API server.
    Apiserver,
    /// An API server, a scheduler and a node agent on one machine.
    Machine,
}

impl Daemon {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Daemon::Node => "node",
            Daemon::Scheduler => "scheduler",
            Daemon::Apiserver => "apiserver",
            Daemon::Machine => "machine",
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TokenJson<'a> {
    id: &'a str,
    daemon: &'a str,
    uses: i32,
    max_uses: i32,
    expires_at: Option<Time>,
}

impl<'a> TokenJson<'a> {
    fn of(token: &'a JoinTokenInfo) -> Self {
        Self { id: &token.id, daemon: &token.daemon, uses: token.used, max_uses: token.uses, expires_at: token.expires }
    }
}

/// Runs a subcommand of `token`.
pub async fn run(connection: &Connection, command: &TokenCommand) -> Result<(), CliError> {
    match command {
        TokenCommand::Create(options) => create(connection, options).await,
        TokenCommand::List(output) => {
            let tokens = connection.client.join_tokens().await?;
            if output.is_json() {
                return print_json_items(tokens.iter().map(TokenJson::of));
            }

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
    let program = match options.daemon {
        Daemon::Node => Some("minipod-nodeagent"),
        Daemon::Scheduler => Some("minipod-scheduler"),
        Daemon::Apiserver => Some("minipod-apiserver"),
        Daemon::Machine => None,
    };

    let request = CreateJoinTokenRequest {
        daemon: options.daemon.name().to_owned(),
        valid_seconds: args::seconds(options.ttl),
        uses: options.uses,
    };
    let token = connection.client.create_join_token(&request).await?.token;

    // Only the token goes to standard output, so that scripts can use it.
    print(&format!("{token}\n"))?;

    // A shell would treat the brackets of an IPv6 address as a glob.
    let word = if token.contains('[') { "'TOKEN'" } else { "TOKEN" };
    let by_hand = program.map(|program| format!(" (without systemd: {program} --join={word})")).unwrap_or_default();
    print_stderr!("on the new machine: minictl join {word}{by_hand}");
    if token.contains("@127.") {
        print_warning!(
            "other machines cannot use the API server's loopback address; run there: minictl init --address IP"
        );
    }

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
