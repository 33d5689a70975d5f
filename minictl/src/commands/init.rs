//! `init`: creates a cluster, with this machine as its first machine.

use clap::Args;
use minipod_client::daemon::JoinError;
use minipod_identity::join::{JoinToken, TokenError};
use minipod_proto::v1::CreateJoinTokenRequest;

use super::join::{MachineArgs, admin_login, client_of, join_as_node, node_login};
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::services::Service;
use crate::services::options::OptionsFile;

/// Lifetime of the join token with which this machine's own node joins, in seconds.
const TOKEN_SECONDS: i64 = 600;

const NEXT_STEPS: &str = "\
minictl run web --image=nginx   # a first pod
minictl token create            # prints the TOKEN for `minictl join TOKEN` on another machine
";

#[derive(Debug, Args)]
pub struct InitArgs {
    #[command(flatten)]
    machine: MachineArgs,
    /// Start only the API server and the scheduler, and run no pods on this machine.
    #[arg(long)]
    no_node: bool,
}

/// Starts the services. On a machine that has the cluster's data already, it starts that cluster again.
pub async fn run(options: &InitArgs) -> Result<(), CliError> {
    Service::ApiServer.require()?;
    let mut server_options = OptionsFile::read(Service::ApiServer)?;
    let login = admin_login(&server_options);
    if node_login(&OptionsFile::read(Service::Agent)?).exists() && !login.exists() {
        return Err(CliError::usage(
            "this machine is a node of a cluster already",
            "to add an API server to that cluster: minictl join TOKEN; to leave it: minictl uninstall",
        ));
    }
    if let Some(name) = &options.machine.name {
        server_options.set("MINIPOD_NAME", name);
        server_options.save()?;
    }
    Service::ApiServer.start()?;
    let connect = async || {
        let client = client_of(&login)?;
        client.who_am_i().await.map_err(|error| error.to_string())?;
        Ok(client)
    };
    let client = Service::ApiServer.wait(connect).await?;
    Service::Scheduler.start()?;
    print(&format!("the API server runs at {}; its administrator's login is {}\n", client.servers(), login.display()))?;
    if !options.no_node {
        let request = CreateJoinTokenRequest { valid_seconds: TOKEN_SECONDS, ..CreateJoinTokenRequest::default() };
        let token = client.create_join_token(&request).await?.token;
        let token: JoinToken = token.parse().map_err(|error: TokenError| JoinError::Refused(error.to_string()))?;
        join_as_node(&token, &options.machine).await?;
        client.delete_join_token(&token.bootstrap.id).await?;
    }
    print_stderr!("next:");
    print(NEXT_STEPS)
}
