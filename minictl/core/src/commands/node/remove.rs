//! `minictl node remove`: removes a machine from the cluster: its pods, its Node and its datastore member.

use std::time::Duration;

use clap::Args;
use minipod_client::{Client, DeleteOptions, Query};
use minipod_proto::v1::{Node, PersistentVolumeClaim};
use minipod_proto::{Kind, Resource};

use super::member::{Machine, find_member};
use crate::commands::cordon::NodesArgs;
use crate::commands::drain::volumes::AnchoredClaims;
use crate::commands::drain::{self, DrainArgs};
use crate::connection::Connection;
use crate::console::{print, print_note, print_stderr, print_warning};
use crate::error::CliError;
use crate::images::loaded;
use crate::members::{self, MemberDeparture};
use crate::targets;
use crate::view::text;

/// Interval at which minictl checks, during the drain, whether the node is still ready.
const READY_CHECK: Duration = Duration::from_secs(1);
/// How long a ready node may fail to respond before minictl drains it anyway. A dead one becomes NotReady sooner.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Name of the node or datastore member.
    node: String,
    /// Also evict pods with emptyDir volumes, whose data is deleted.
    #[arg(long)]
    delete_emptydir_data: bool,
    /// Also evict pods without a controller from a ready node. Nothing recreates them, unless their PVCs move.
    #[arg(long)]
    force: bool,
}

/// Removes the machine. After a failure, a rerun resumes the removal.
pub async fn run(connection: &Connection, options: &RemoveArgs) -> Result<(), CliError> {
    let client = &connection.client;
    let name = targets::name_of(Kind::Node, &options.node)?;
    let store = client.store_status().await?;

    // The members of an external etcd do not run inside the API servers.
    let all = if store.kind == "embedded" { store.members } else { Vec::new() };
    let nodes = if all.len() > 1 { client.list::<Node>(&Query::all()).await?.items } else { Vec::new() };
    let machines: Vec<Machine> = nodes.iter().map(Machine::of).collect();
    let member = match find_member(name, &machines, &all).map_err(|doubt| doubt.into_error(name))? {
        Some(member) if members::other_voters(&all, member).is_empty() => {
            print_note!("the API server on this machine stays, because it is the only one");
            None
        }
        found => found,
    };
    if let Some(member) = member {
        let hint = "nothing was changed; start the unreachable API servers, or remove them first";
        members::check_quorum_without(&all, member, MemberDeparture::Removed)
            .map_err(|why| CliError::usage(why, hint))?;
    }

    match client.get::<Node>("", name).await {
        Ok(node) => remove_node(connection, &node, options).await?,
        Err(error) if error.is_not_found() && member.is_some() => {}
        Err(error) => return Err(error.into()),
    }

    // The member comes last, because minictl may be connected to its API server.
    if let Some(member) = member {
        let mut servers: Vec<Client> = client.each().collect();
        for address in members::staying_servers(&all, member, client) {
            servers.push(connection.client_of_server(&address)?);
        }
        members::warn_if_two_voters(&members::remove(&servers, member).await?);
    }

    print_stderr!("if the machine still runs, remove minipod there: minictl uninstall");
    Ok(())
}

async fn remove_node(connection: &Connection, node: &Node, options: &RemoveArgs) -> Result<(), CliError> {
    let client = &connection.client;
    let name = node.name();
    let claims = client.list::<PersistentVolumeClaim>(&Query::all()).await?.items;
    let claims: Vec<String> = claims.iter().filter(|claim| claim.node() == Some(name)).map(Resource::key).collect();
    if !claims.is_empty() {
        print_warning!("these PVCs have their data on this machine: {}", claims.join(", "));
        print_stderr!(
            "A ready node sends the PVCs of its pods to other nodes now. Any other PVC becomes Lost, and its pods \
             wait until the machine returns. `minictl volume move` saves a PVC before the removal; `minictl volume \
             promote` and `minictl backup restore` bring it back afterwards"
        );
    }

    if node.is_ready() && is_alive(client, name).await {
        let anchored = AnchoredClaims::check_movable(connection, name).await?;
        let drain_options = DrainArgs {
            nodes: NodesArgs { nodes: vec![name.to_owned()], selector: None },
            delete_emptydir_data: options.delete_emptydir_data,
            force: options.force,
            timeout: Duration::MAX,
            ..DrainArgs::default()
        };

        // A machine that dies now will never terminate its pods.
        tokio::select! {
            drained = drain::run(connection, &drain_options) => {
                drained?;
                anchored.check_moved(connection).await?;
            }
            () = until_not_ready(client, name) => {}
        }
    } else {
        // A drain gives this warning too.
        loaded::warn_of_last_copies(client, &[name.to_owned()]).await;
    }

    let only_this = DeleteOptions { uid: node.uid().to_owned(), ..DeleteOptions::default() };
    client.delete::<Node>("", name, &only_this).await?;
    print(&format!("node/{} deleted\n", text::line(name)))
}

/// A node that has just died, or that exists only in a restored datastore, appears ready for a few seconds. It needs no
/// drain, and so none of the drain's flags.
async fn is_alive(client: &Client, name: &str) -> bool {
    tokio::select! {
        _ = tokio::time::timeout(RESPONSE_TIMEOUT, until_responding(client, name)) => {}
        () = until_not_ready(client, name) => {}
    }
    !is_not_ready(client, name).await
}

async fn is_not_ready(client: &Client, name: &str) -> bool {
    client.get::<Node>("", name).await.is_ok_and(|node| !node.is_ready())
}

/// Any request that the node's agent must answer will do. Returns at once if the API server refuses it.
async fn until_responding(client: &Client, name: &str) {
    while let Ok(listed) = client.list_images(vec![name.to_owned()]).await
        && listed.nodes.iter().any(|response| !response.error.is_empty())
    {
        tokio::time::sleep(READY_CHECK).await;
    }
}

async fn until_not_ready(client: &Client, name: &str) {
    while !is_not_ready(client, name).await {
        tokio::time::sleep(READY_CHECK).await;
    }
}
