//! `join`: makes this machine a part of a cluster. The token says which part: a node, an API server or a scheduler.

use std::path::{Path, PathBuf};

use clap::Args;
use minipod_client::Client;
use minipod_client::daemon::{self, DaemonLogin};
use minipod_identity::cluster_keys::AUTHORITY_CERTIFICATE;
use minipod_identity::join::JoinToken;
use minipod_identity::tls::fingerprint;
use minipod_proto::Kind;
use minipod_proto::node_pages::KUBELET_PORT;
use minipod_proto::v1::Node;

use crate::connection::{self, ConnectionArgs};
use crate::console::print;
use crate::error::CliError;
use crate::members;
use crate::services::options::OptionsFile;
use crate::services::store_dir::StoreDir;
use crate::services::{DATA_DIR, Service, clock};

const HOST_NAME: &str = "/proc/sys/kernel/hostname";

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// The token that `minictl token create` has printed.
    token: JoinToken,
    #[command(flatten)]
    machine: MachineArgs,
    /// Only write a node's login into this --data-dir of its agent, and start no service.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// The options that `join` and `init` have in common.
#[derive(Debug, Args)]
pub struct MachineArgs {
    /// The name of the node or of the store's member [default: the host name].
    #[arg(long, value_name = "NAME", value_parser = machine_name)]
    pub name: Option<String>,
    /// Let the node's service serve the kubelet's metrics at port 10250, for monitoring that asks nodes directly.
    #[arg(long)]
    pub kubelet_port: bool,
}

/// Parses the name of a node.
pub fn machine_name(text: &str) -> Result<String, String> {
    Kind::Node.check_name(text).map(|()| text.to_owned()).map_err(|problem| problem.to_string())
}

/// Asks the cluster what the token is for, and starts that service.
pub async fn run(options: &JoinArgs) -> Result<(), CliError> {
    let JoinArgs { token, machine, data_dir } = options;
    clock::require_set()?;
    let examined = daemon::examine(token).await?;
    match (examined.daemon.as_str(), data_dir) {
        ("node", None) if Service::Agent.is_installed() => join_as_node(token, machine).await.map(drop),
        _ if machine.kubelet_port => Err(CliError::usage(
            "--kubelet-port: this command starts no service of a node",
            format!("leave it out; an agent opens the port with --kubelet-listen=0.0.0.0:{KUBELET_PORT}"),
        )),
        ("node", dir) => {
            let (name, login) = (
                valid_name_or_host(machine.name.clone())?,
                dir.as_deref().unwrap_or(Path::new(DATA_DIR)).join("node.conf"),
            );
            DaemonLogin::join(&login, token, &name).await?;
            print(&format!(
                "node {name:?} has its login in {}; now start its agent: minipod-nodeagent\n",
                login.display()
            ))
        }
        ("apiserver", None) => join_as_server(token, machine, examined.no_member_reason).await,
        ("scheduler", None) => join_as_scheduler(token).await,
        (other, _) => {
            Err(CliError::usage(format!("the token is for {other:?}"), "--data-dir needs a token for a node"))
        }
    }
}

fn name_or_host(name: Option<String>) -> Result<String, CliError> {
    let host = || std::fs::read_to_string(HOST_NAME).map_err(CliError::file("read", HOST_NAME));
    name.map_or_else(|| Ok(host()?.trim().to_lowercase()), Ok)
}

fn valid_name_or_host(name: Option<String>) -> Result<String, CliError> {
    let name = name_or_host(name)?;
    machine_name(&name).map_err(|problem| {
        CliError::usage(format!("this machine's name {name:?} cannot name a node: {problem}"), "choose one with --name")
    })
}

/// The name that this machine's node has or will get.
pub fn node_name(machine: &MachineArgs) -> Result<String, CliError> {
    let options = OptionsFile::read(Service::Agent)?;
    let of_flags = options.flag("--name");
    if let Some((flag, wanted)) = of_flags.as_ref().zip(machine.name.as_ref()).filter(|(flag, wanted)| flag != wanted) {
        let message = format!("--name {wanted}: MINIPOD_FLAGS in /etc/minipod/nodeagent.env names the node {flag}");
        return Err(CliError::usage(message, "remove one of the two names"));
    }
    valid_name_or_host(machine.name.clone().or(of_flags).or_else(|| options.get("MINIPOD_NODE_NAME")))
}

/// The file with the login of this machine's agent.
pub fn node_login(options: &OptionsFile) -> PathBuf {
    options.flag("--kubeconfig").map_or_else(|| options.agent_data_dir().join("node.conf"), PathBuf::from)
}

/// A client of this machine's API server alone. `login` is its `admin.conf`, which names that server first.
pub fn own_server(login: &Path) -> Result<Client, CliError> {
    let all = client_at(login, &[])?;
    let first = all.each().next();
    Ok(first.unwrap_or(all))
}

/// As [`client_of`], for the API servers at `addresses`, `HOST:PORT` each, if there are any.
pub fn client_at(login: &Path, addresses: &[String]) -> Result<Client, CliError> {
    let urls: Vec<String> = addresses.iter().map(|address| format!("https://{address}")).collect();
    let args = ConnectionArgs {
        kubeconfig: Some(login.to_owned()),
        server: Some(urls.join(",")),
        ..ConnectionArgs::default()
    };
    Ok(connection::open(&args)?.client)
}

/// Gets the node's login, starts the agent, and waits until the node is ready. Returns the node's name.
pub async fn join_as_node(token: &JoinToken, machine: &MachineArgs) -> Result<String, CliError> {
    Service::Agent.require()?;
    let mut options = OptionsFile::read(Service::Agent)?;
    let name = node_name(machine)?;
    let login = node_login(&options);
    DaemonLogin::join(&login, token, &name).await?;
    // The node's certificate contains the name. So the name is saved, and stays the same when the host name changes.
    options.set("MINIPOD_NODE_NAME", &name);
    if machine.kubelet_port {
        options.set("MINIPOD_KUBELET_LISTEN", &format!("0.0.0.0:{KUBELET_PORT}"));
    }
    options.save()?;
    Service::Agent.start()?;
    let is_ready = async || {
        let client = client_at(&login, &[]).map_err(|error| error.sentence())?;
        let node: Node = client.get("", &name).await.map_err(|error| error.to_string())?;
        let why = node.condition("Ready").map_or("it has not reported yet", |ready| &ready.message);
        if node.is_ready() { Ok(()) } else { Err(format!("node {name} is not ready: {why}")) }
    };
    Service::Agent.wait(is_ready).await?;
    print(&format!("node {name} is ready\n"))?;
    Ok(name)
}

/// Starts an API server and a scheduler, and waits until the server's member of the store is a voting member.
/// `no_member_reason` says why the cluster's store accepts no new members, and is empty if it accepts them.
async fn join_as_server(token: &JoinToken, machine: &MachineArgs, no_member_reason: String) -> Result<(), CliError> {
    Service::ApiServer.require()?;
    let mut options = OptionsFile::read(Service::ApiServer)?;
    let is_embedded = options.has_embedded_store();
    let is_new_member = is_embedded && options.get("MINIPOD_PEERS").is_none();
    if is_new_member && !no_member_reason.is_empty() {
        return Err(CliError::usage(
            no_member_reason,
            "set that variable in /etc/minipod/apiserver.env, and join again",
        ));
    }
    let dir = StoreDir::of(&options);
    let login = dir.admin_login();
    let own_authority = std::fs::read_to_string(login.with_file_name(AUTHORITY_CERTIFICATE));
    if own_authority.is_ok_and(|own| fingerprint(&own).ok() != Some(token.authority)) {
        let message = "this machine has the API server of another cluster";
        let hint = format!(
            "if you do not need that cluster, delete its store, which has no volumes: systemctl stop \
             minipod-apiserver; rm -r {}",
            dir.0.display()
        );
        return Err(CliError::usage(message, hint));
    }
    let name = name_or_host(machine.name.clone().or_else(|| options.get("MINIPOD_NAME")))?;
    // A token that this machine has used may not let it join a second time.
    let is_new_token = options.get("MINIPOD_APISERVER_JOIN") != Some(token.to_string());
    if is_new_member && is_new_token && login.exists() {
        retire_former_member(token, &dir).await?;
    }
    options.set("MINIPOD_APISERVER_JOIN", &token.to_string());
    options.set("MINIPOD_NAME", &name);
    options.save()?;
    Service::ApiServer.start()?;
    let voters_with_own = async || {
        let own = own_server(&login).map_err(|error| error.sentence())?;
        let mut voters = own.store_status().await.map_err(|error| error.to_string())?.members;
        voters.retain(|member| !member.is_learner);
        let has_vote = !is_embedded || voters.iter().any(|member| member.name == name);
        if has_vote { Ok(voters) } else { Err(format!("member {name} of the store does not vote yet")) }
    };
    let voters = Service::ApiServer.wait(voters_with_own).await?;
    Service::Scheduler.start()?;
    print(&format!("API server {name} has joined; its store has {} members\n", voters.len()))?;
    if is_embedded {
        members::warn_of_two(&voters);
    }
    Ok(())
}

/// Makes room for a new member if this machine's store no longer works with the token's cluster: the address has
/// changed, the data is damaged, the member was removed, or the cluster was restored elsewhere.
async fn retire_former_member(token: &JoinToken, dir: &StoreDir) -> Result<(), CliError> {
    let login = dir.admin_login();
    let cluster = client_at(&login, &token.servers)?;
    match dir.member() {
        // The server continues to join when it starts.
        Some(record) if !record.join_at.is_empty() => return Ok(()),
        Some(record) => {
            let all = cluster.store_status().await?.members;
            match all.iter().find(|member| member.peer_urls.contains(&record.url)) {
                Some(own) if members::answers(own) => return Ok(()),
                Some(own) => {
                    members::remove(&cluster.each().collect::<Vec<_>>(), own).await?;
                }
                None => {}
            }
        }
        None if own_server(&login)?.servers() == cluster.servers() => return Ok(()),
        None => {}
    }
    Service::ApiServer.stop()?;
    // If the token's server was this machine's under another address, its store must stay.
    if let Err(error) = daemon::examine(token).await {
        Service::ApiServer.start()?;
        return Err(error.into());
    }
    dir.set_aside(true)
}

async fn join_as_scheduler(token: &JoinToken) -> Result<(), CliError> {
    Service::Scheduler.require()?;
    let mut options = OptionsFile::read(Service::Scheduler)?;
    let login = options.get("MINIPOD_KUBECONFIG").unwrap_or_else(|| format!("{DATA_DIR}/scheduler.conf"));
    DaemonLogin::join(Path::new(&login), token, "").await?;
    options.set("MINIPOD_KUBECONFIG", &login);
    options.save()?;
    Service::Scheduler.start()?;
    print("the scheduler has joined\n")
}
