//! `join`: adds this machine to a cluster. The token determines its role: a node, an API server, both, or a scheduler.
//! [`super::join_server`] has the steps for an API server.

use std::path::{Path, PathBuf};

use minictl_core::commands::machine::{Address, JoinArgs, MachineArgs, PublishPolicy, machine_name};
use minictl_core::console::{print, print_warning};
use minictl_core::error::CliError;
use minictl_core::network;
use minipod_client::daemon::{self, DaemonLogin};
use minipod_identity::join::JoinToken;
use minipod_proto::node_pages::KUBELET_PORT;
use minipod_proto::v1::{JoinResponse, JoiningMachine};
use minipod_store::members::host_and_port;

use super::join_server::{join_as_machine, join_as_server, refuse_other_cluster};
use super::membership::{self, TargetCluster};
use super::{join_publishing, join_renamed};
use crate::preflight::{self, JoinPlan, Plan, Purpose};
use crate::services::clients::{client_at, node_kubeconfig};
use crate::services::options::OptionsFile;
use crate::services::store_dir::StoreDir;
use crate::services::{DATA_DIR, Service, address, checks, clock};

const HOST_NAME: &str = "/proc/sys/kernel/hostname";

/// Queries the cluster for the token's role, and starts the matching service.
pub async fn run(options: &JoinArgs) -> Result<(), CliError> {
    let JoinArgs { machine, data_dir, skip_preflight, .. } = options;
    let token = &options.token()?;
    clock::require_set()?;
    let examined = daemon::examine(token).await?;
    let kubeconfig = match (examined.daemon.as_str(), data_dir) {
        (_, Some(dir)) => dir.join("node.conf"),
        ("scheduler", None) => scheduler_kubeconfig(&OptionsFile::read(Service::Scheduler)?),
        (_, None) => membership::agent_kubeconfig()?,
    };
    membership::protect(&kubeconfig, TargetCluster::Token(token), machine)?;

    match (examined.daemon.as_str(), data_dir) {
        ("node", _) if machine.address.as_ref().is_some_and(|address| address.name().is_some()) => {
            Err(CliError::usage(
                "--address: only an API server can have a DNS name, and the token is for a node",
                "leave it out; a node follows a change of its address by itself",
            ))
        }
        ("node", None) if Service::Agent.is_installed() => {
            let machine = join_publishing::choose(token, machine).await?;
            if !skip_preflight {
                check_node(token, &machine, &examined).await?;
            }
            report_paths(&join_as_node(token, &machine).await?).await
        }
        ("machine", None) => {
            let machine = join_publishing::choose(token, machine).await?;
            report_paths(&join_as_machine(token, &machine, &examined, *skip_preflight).await?).await
        }
        _ if machine.publish == Some(PublishPolicy::Requested) => Err(CliError::usage(
            "--publish: this command starts no service of a node",
            "leave it out; an agent has the flag --publish=requested",
        )),
        _ if machine.kubelet_port => Err(CliError::usage(
            "--kubelet-port: this command starts no service of a node",
            format!("leave it out; an agent opens the port with --kubelet-listen=0.0.0.0:{KUBELET_PORT}"),
        )),
        ("apiserver", None) => join_as_server(token, machine, &examined, None, *skip_preflight).await.map(drop),
        _ if machine.address.is_some() => Err(CliError::usage(
            "--address: this command starts no service of a node or of an API server",
            "leave it out; an agent takes its address with --node-ip",
        )),
        ("node", dir) => {
            let name = valid_name_or_host(machine.name.clone())?;
            if machine.publish.is_none() {
                join_publishing::warn(token, &name).await?;
            }

            let dir = dir.as_deref().unwrap_or(Path::new(DATA_DIR));
            let kubeconfig_path = dir.join("node.conf");
            join_renamed::join(&kubeconfig_path, dir, token, &name, daemon::this_machine()).await?;
            print(&format!(
                "node {name:?} has its credentials in {}; now start its agent: minipod-nodeagent\n",
                kubeconfig_path.display()
            ))
        }
        ("scheduler", None) => join_as_scheduler(token, *skip_preflight).await,
        (other, _) => {
            Err(CliError::usage(format!("the token is for {other:?}"), "--data-dir needs a token for a node"))
        }
    }
}

/// The preflight check of a machine that joins only as a node.
async fn check_node(token: &JoinToken, machine: &MachineArgs, examined: &JoinResponse) -> Result<(), CliError> {
    Service::Agent.require()?;
    if Service::ApiServer.state().is_started {
        refuse_other_cluster(token, &StoreDir::of(&OptionsFile::read(Service::ApiServer)?))?;
    }

    let options = agent_options(machine)?;
    let kubeconfig = node_kubeconfig(&options);
    let mut plan =
        Plan { purpose: Purpose::Setup, services: vec![(Service::Agent, options)], name_error: None, join: None };

    match node_name(machine) {
        Err(error) => plan.name_error = Some(error),
        // A renamed machine joins with another id. If the cluster refuses it, its former identity stays.
        Ok(name) if join_renamed::is_renaming(&kubeconfig, &name) => {}
        Ok(node_name) => {
            let joining = JoiningMachine { node_name, ..describe_machine(machine)? };
            plan.join = Some(JoinPlan { token, examined, joining, kubeconfig, is_first_member_join: false });
        }
    }
    preflight::require(plan).await
}

/// The agent's options, with the ports and the policy that `machine` selects. They are not saved yet.
pub fn agent_options(machine: &MachineArgs) -> Result<OptionsFile, CliError> {
    let mut options = OptionsFile::read(Service::Agent)?;
    if machine.kubelet_port {
        options.set("MINIPOD_KUBELET_LISTEN", &format!("0.0.0.0:{KUBELET_PORT}"));
    }
    if let Some(policy) = machine.publish {
        join_publishing::save(policy, &mut options);
    }
    Ok(options)
}

/// Prints the node's connectivity to the other nodes. Never fails: the node has joined, and scripts rely on the exit
/// code for that.
async fn report_paths(node: &str) -> Result<(), CliError> {
    let reported: Result<(), CliError> = async {
        let client = client_at(&node_kubeconfig(&OptionsFile::read(Service::Agent)?), &[])?;
        network::report_paths(&client, node).await
    }
    .await;
    if let Err(error) = reported {
        print_warning!("the paths to the other nodes are not known: {}", error.message_with_causes());
    }
    Ok(())
}

/// The given name, or else the hostname.
pub fn name_or_host(name: Option<String>) -> Result<String, CliError> {
    let host = || std::fs::read_to_string(HOST_NAME).map_err(CliError::file("read", HOST_NAME));
    name.map_or_else(|| Ok(host()?.trim().to_lowercase()), Ok)
}

/// Like [`name_or_host`], but fails unless a node can have that name.
pub fn valid_name_or_host(name: Option<String>) -> Result<String, CliError> {
    let name = name_or_host(name)?;
    machine_name(&name).map_err(|problem| {
        CliError::usage(format!("this machine's name {name:?} cannot name a node: {problem}"), "choose one with --name")
    })
}

/// The name that this machine's node has or will get. Fails if `machine` contradicts the agent's flags.
pub fn node_name(machine: &MachineArgs) -> Result<String, CliError> {
    let options = OptionsFile::read(Service::Agent)?;
    if let Some((flag, wanted)) = options.flag("--node-ip").zip(machine.address.as_ref().and_then(Address::ip))
        && flag.parse() != Ok(wanted)
    {
        let message = format!("--address {wanted}: MINIPOD_FLAGS in /etc/minipod/nodeagent.env has --node-ip={flag}");
        return Err(CliError::usage(message, "remove one of the two addresses"));
    }

    if let Some((flag, wanted)) =
        options.flag("--name").zip(machine.name.clone()).filter(|(flag, wanted)| flag != wanted)
    {
        let message = format!("--name {wanted}: MINIPOD_FLAGS in /etc/minipod/nodeagent.env names the node {flag}");
        return Err(CliError::usage(message, "remove one of the two names"));
    }

    valid_name_or_host(machine.name.clone().or_else(|| options.node_name()))
}

/// The details by which the cluster recognizes this machine's node and datastore member.
pub fn describe_machine(machine: &MachineArgs) -> Result<JoiningMachine, CliError> {
    let server = OptionsFile::read(Service::ApiServer)?;
    let agent = OptionsFile::read(Service::Agent)?;
    let mut joining = daemon::this_machine();

    // Behind NAT, no interface has these addresses.
    joining.hosts.extend(address::chosen(machine.address.as_ref()).map(|address| address.to_string()));
    joining.hosts.extend(machine.address.as_ref().and_then(Address::name).map(str::to_owned));
    if let Some(advertised) = server.get(address::ADVERTISE) {
        joining.hosts.extend(host_and_port(&format!("https://{advertised}")).map(|(host, _)| host.to_owned()));
    }

    joining.peer_url = StoreDir::of(&server).member().unwrap_or_default().url;
    joining.node_machine = daemon::saved_machine_id(&node_kubeconfig(&agent)).unwrap_or_default();
    Ok(joining)
}

/// Obtains the node's credentials (its "login"), starts the node agent, and waits until the node is ready. Returns the
/// node's name.
pub async fn join_as_node(token: &JoinToken, machine: &MachineArgs) -> Result<String, CliError> {
    Service::Agent.require()?;
    let mut options = agent_options(machine)?;
    let name = node_name(machine)?;
    let kubeconfig_path = node_kubeconfig(&options);
    join_renamed::join(&kubeconfig_path, &options.agent_data_dir(), token, &name, describe_machine(machine)?).await?;

    // The node's certificate contains the name. So the name is saved, and stays the same when the host name changes.
    options.set("MINIPOD_NODE_NAME", &name);
    address::save(machine.address.as_ref())?;
    if let Some(address) = address::chosen(machine.address.as_ref()) {
        options.set("MINIPOD_NODE_IP", &address.to_string());
    }

    options.save()?;
    Service::Agent.start()?;
    checks::wait_until_healthy(Service::Agent).await?;
    print(&format!("node {name} is ready\n"))?;
    if let Some(policy) = machine.publish {
        join_publishing::warn_if_overridden(&client_at(&kubeconfig_path, &[])?, &name, policy).await;
    }
    Ok(name)
}

fn scheduler_kubeconfig(options: &OptionsFile) -> PathBuf {
    options.get("MINIPOD_KUBECONFIG").map_or_else(|| Path::new(DATA_DIR).join("scheduler.conf"), PathBuf::from)
}

async fn join_as_scheduler(token: &JoinToken, skip_preflight: bool) -> Result<(), CliError> {
    Service::Scheduler.require()?;
    let mut options = OptionsFile::read(Service::Scheduler)?;
    if !skip_preflight {
        let services = vec![(Service::Scheduler, options.clone())];
        preflight::require(Plan { purpose: Purpose::Setup, services, name_error: None, join: None }).await?;
    }

    let kubeconfig_path = scheduler_kubeconfig(&options);
    DaemonLogin::join(&kubeconfig_path, token, "").await?;
    options.set("MINIPOD_KUBECONFIG", &kubeconfig_path.to_string_lossy());
    options.save()?;
    Service::Scheduler.start()?;
    checks::wait_until_healthy(Service::Scheduler).await?;
    print("the scheduler has joined\n")
}
