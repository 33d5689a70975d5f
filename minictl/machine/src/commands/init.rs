//! `minictl init`: creates a new cluster on this machine.

use std::path::Path;

use minictl_core::commands::machine::{Address, InitArgs, MachineArgs};
use minictl_core::commands::{store, upgrade};
use minictl_core::console::{print, print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::network::{self, EncryptOutcome};
use minipod_client::daemon::JoinError;
use minipod_client::{Client, Query};
use minipod_identity::join::{JoinToken, TokenError};
use minipod_installation::Installation;
use minipod_proto::Resource;
use minipod_proto::encryption::EncryptionChoice;
use minipod_proto::v1::{CreateJoinTokenRequest, Node};

use super::join::{agent_options, join_as_node, node_name};
use super::membership::{self, TargetCluster};
use super::store_restore;
use crate::preflight::{self, Plan, Purpose};
use crate::services::clients::own_server;
use crate::services::options::OptionsFile;
use crate::services::store_dir::StoreDir;
use crate::services::{Service, address, checks, clock, dns_name, new_cluster};

/// Lifetime of the join token with which this machine's own node joins, in seconds.
const TOKEN_SECONDS: i64 = 600;

const RUN_STEP: &str = "minictl run web --image=nginx   # a first pod\n";
const JOIN_STEP: &str =
    "minictl token create            # prints the TOKEN for `minictl join TOKEN` on another machine\n";

const STEPS_AFTER_A_MOVE: &str = "\
minictl token create                   # for `minictl join TOKEN` on a node; its pods continue to run
minictl token create --for=apiserver   # for `minictl join TOKEN` on another API server
minictl node remove NAME               # for a machine that is gone for good
";

/// Starts the system services. If the machine already has a cluster's data, restarts that cluster, even at a new
/// address.
pub async fn run(options: &InitArgs) -> Result<(), CliError> {
    Service::ApiServer.require()?;
    if options.restore.is_none() {
        [Service::ApiServer, Service::Agent].into_iter().try_for_each(Service::require_data)?;
    }
    if !options.skip_preflight {
        preflight::require(preflight_plan(options)?).await?;
    }

    // These apply even with --skip-preflight.
    clock::require_set()?;
    if !options.no_node {
        node_name(&options.machine)?;
    }

    let mut server_options = OptionsFile::read(Service::ApiServer)?;
    let kubeconfig_path = StoreDir::of(&server_options).admin_kubeconfig();
    check_membership(options, &kubeconfig_path)?;

    let address_before = own_server(&kubeconfig_path).ok().map(|client| client.servers());
    address::listen_on_ipv6_if_new(&mut server_options);
    if let Some(snapshot) = &options.restore {
        restore(snapshot, &mut server_options)?;
        // A progress journal left by an earlier `backup recover` does not apply to this datastore. Most machines have
        // none.
        let _ = std::fs::remove_dir_all(StoreDir::of(&server_options).recovery());
    }

    if options.no_encryption {
        new_cluster::clear_encryption_pending()?;
    } else if StoreDir::of(&server_options).is_unused() && server_options.get("MINIPOD_APISERVER_JOIN").is_none() {
        new_cluster::mark_encryption_pending()?;
    }

    let client = start_server(&mut server_options, &options.machine).await.inspect_err(|_| remind_of_encryption())?;
    Service::Scheduler.start().inspect_err(|_| remind_of_encryption())?;
    checks::wait_until_healthy(Service::Scheduler).await.inspect_err(|_| remind_of_encryption())?;
    print(&format!(
        "the API server runs at {}; its administrator's kubeconfig is {}\n",
        client.servers(),
        kubeconfig_path.display()
    ))?;
    if client.servers().starts_with("https://127.") {
        print_warning!(
            "other machines cannot join, because the API server has a loopback address. On a machine without a \
             default route, run: minictl init --address IP"
        );
    }

    if options.no_encryption && !client.encryption_stage().await?.sends_encrypted() {
        network::record_choice(&client, EncryptionChoice::Off).await?;
    }
    if !options.no_node {
        join_own_node(&client, &options.machine).await.inspect_err(|_| remind_of_encryption())?;
    }

    let own_keys = Installation::of_this_machine().keys();
    upgrade::keys::set_first_keys(&client, &own_keys).await.inspect_err(|_| remind_of_encryption())?;

    if new_cluster::is_encryption_pending() {
        encrypt_new_cluster(&client).await.inspect_err(|_| remind_of_encryption())?;
    } else if !options.no_encryption {
        network::warn_if_unencrypted(&client).await;
    }

    let has_moved = address_before.is_some_and(|before| before != client.servers());
    let is_named = options.machine.address.as_ref().and_then(Address::name).is_some();
    if has_moved && is_named && options.restore.is_none() {
        print_stderr!("nodes that reach the former address learn the name by themselves; all others must join again");
        return Ok(());
    }
    if options.restore.is_some() || has_moved {
        print_stderr!("machines that do not know this address must join again, and so must all other API servers:");
        print(STEPS_AFTER_A_MOVE)?;
        if options.restore.is_some() {
            store::print_how_to_reopen();
        }
        return Ok(());
    }

    print_stderr!("next:");
    if !options.no_node {
        print(RUN_STEP)?;
    }
    print(JOIN_STEP)
}

/// Fails if this machine is a node of another cluster than the one that `init` would start.
fn check_membership(options: &InitArgs, admin_kubeconfig: &Path) -> Result<(), CliError> {
    let node_kubeconfig = membership::agent_kubeconfig()?;
    let is_new_cluster = options.restore.is_none() && !admin_kubeconfig.exists();
    if is_new_cluster && node_kubeconfig.exists() && !options.machine.leave_cluster {
        return Err(CliError::usage(
            "this machine is a node of a cluster already",
            "to add an API server to that cluster: minictl join TOKEN; to leave it: minictl uninstall",
        ));
    }
    if options.no_node {
        return Ok(());
    }

    let target = match &options.restore {
        Some(snapshot) => TargetCluster::Snapshot(snapshot),
        None => TargetCluster::Kubeconfig(admin_kubeconfig),
    };
    membership::protect(&node_kubeconfig, target, &options.machine)
}

fn preflight_plan(options: &InitArgs) -> Result<Plan<'static>, CliError> {
    let mut server_options = OptionsFile::read(Service::ApiServer)?;
    address::listen_on_ipv6_if_new(&mut server_options);
    if let Some(name) = &options.machine.name {
        server_options.set("MINIPOD_NAME", name);
    }

    let services =
        vec![(Service::ApiServer, server_options), (Service::Scheduler, OptionsFile::read(Service::Scheduler)?)];
    let mut plan = Plan { purpose: Purpose::Setup, services, name_error: None, join: None };
    if !options.no_node {
        plan.services.push((Service::Agent, agent_options(&options.machine)?));
        plan.name_error = node_name(&options.machine).err();
    }
    Ok(plan)
}

/// Enables network encryption in a new cluster. Fails if this machine's node does not support it.
async fn encrypt_new_cluster(client: &Client) -> Result<(), CliError> {
    // If there are other nodes, the cluster is already in use: it predates this machine, or `init` failed long ago.
    let own_node_name = OptionsFile::read(Service::Agent)?.node_name();
    if client.list::<Node>(&Query::all()).await?.items.iter().any(|node| Some(node.name()) != own_node_name.as_deref())
    {
        network::warn_if_unencrypted(client).await;
    } else if let EncryptOutcome::Unencrypted(why) = network::turn_on(client).await? {
        let failure = format!("the network between the nodes cannot be encrypted: {why}");
        return Err(CliError::failed(failure, "add no machine yet, because the pods' traffic would be readable"));
    }
    new_cluster::clear_encryption_pending()
}

/// Call it when `init` fails. The services may recover by themselves, and the cluster would then stay unencrypted.
fn remind_of_encryption() {
    if new_cluster::is_encryption_pending() {
        print_stderr!("run `minictl init` again to encrypt the new cluster's network, or add --no-encryption");
    }
}

/// Starts the API server, and waits until it responds.
pub async fn start_server(server_options: &mut OptionsFile, machine: &MachineArgs) -> Result<Client, CliError> {
    let kubeconfig_path = StoreDir::of(server_options).admin_kubeconfig();
    if let Some(name) = &machine.name {
        server_options.set("MINIPOD_NAME", name);
    }

    address::save(machine.address.as_ref())?;
    if let Some(name) = machine.address.as_ref().and_then(Address::name) {
        dns_name::advertise(server_options, name);
    } else if let Some(address) = address::chosen(machine.address.as_ref()) {
        address::advertise(server_options, address);
    }

    server_options.save()?;
    Service::ApiServer.start()?;
    let connect = async || {
        let client = own_server(&kubeconfig_path).map_err(|error| error.message_with_causes())?;
        client.who_am_i().await.map_err(|error| error.to_string())?;
        // A server with a new address may have rewritten the file just before responding.
        own_server(&kubeconfig_path).map_err(|error| error.message_with_causes())
    };
    Service::ApiServer.wait(connect).await
}

/// Makes this machine a node of its own cluster. Returns the node's name.
pub async fn join_own_node(client: &Client, machine: &MachineArgs) -> Result<String, CliError> {
    let request = CreateJoinTokenRequest { valid_seconds: TOKEN_SECONDS, ..CreateJoinTokenRequest::default() };
    let token = client.create_join_token(&request).await?.token;
    let token: JoinToken = token.parse().map_err(|error: TokenError| JoinError::Refused(error.to_string()))?;
    let name = join_as_node(&token, machine).await?;
    client.delete_join_token(&token.bootstrap.id).await?;
    Ok(name)
}

/// Stops the API server and restores its datastore from a snapshot.
pub fn restore(snapshot: &Path, server_options: &mut OptionsFile) -> Result<(), CliError> {
    if !server_options.has_embedded_store() || server_options.get("MINIPOD_PEERS").is_some() {
        return Err(CliError::usage(
            "--restore: /etc/minipod/apiserver.env names an etcd or a fixed list of members",
            "remove MINIPOD_STORE or MINIPOD_PEERS there, or restore each member: minictl store restore --help",
        ));
    }

    // A corrupt snapshot must not take down a working server.
    minipod_store::admin::verify_snapshot(snapshot)?;
    store::keys::verify(snapshot)?;
    Service::ApiServer.stop()?;
    new_cluster::clear_encryption_pending()?;
    let dir = StoreDir::of(server_options);
    dir.set_aside(store::keys::has_keys(snapshot))?;
    store_restore::restore_single_member(snapshot, &dir.0)?;
    server_options.remove("MINIPOD_APISERVER_JOIN");
    server_options.save()
}
