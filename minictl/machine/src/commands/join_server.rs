//! `minictl join` with a token for an API server, or for a machine that is both an API server and a node. Each API
//! server embeds one *member* of the replicated datastore. `DaemonLogin` manages a daemon's credentials.

use std::net::{IpAddr, ToSocketAddrs};

use minictl_core::commands::machine::{Address, MachineArgs};
use minictl_core::console::{print, print_warning};
use minictl_core::error::CliError;
use minictl_core::members;
use minipod_client::Client;
use minipod_client::daemon::{self, DaemonLogin};
use minipod_component_base::ip;
use minipod_identity::cluster_keys::CA_CERTIFICATE;
use minipod_identity::join::JoinToken;
use minipod_identity::tls::fingerprint;
use minipod_proto::v1::{JoinResponse, JoiningMachine, StoreMember};
use minipod_store::members::host_and_port;

use super::init::join_own_node;
use super::join::{agent_options, describe_machine, name_or_host, node_name};
use crate::preflight::{self, JoinPlan, Plan, Purpose};
use crate::services::address::{self, ADVERTISE};
use crate::services::clients::{client_at, node_kubeconfig, own_server};
use crate::services::options::OptionsFile;
use crate::services::store_dir::{MemberRecord, StoreDir};
use crate::services::{Service, checks, dns_name, new_cluster};

/// If one of these environment variables is set, the administrator has chosen the API server's address.
const ADDRESS_VARIABLES: [&str; 4] = [ADVERTISE, "MINIPOD_SECURE_LISTEN", "MINIPOD_PEER_LISTEN", "MINIPOD_PEERS"];

/// Joins as an API server, and then as a node of that server. Returns the node's name.
pub async fn join_as_machine(
    token: &JoinToken,
    machine: &MachineArgs,
    examined: &JoinResponse,
    skip_preflight: bool,
) -> Result<String, CliError> {
    Service::Agent.require()?;
    // `node remove` looks up the node and the member by a single name, so each defaults to the other's name.
    let of_server = OptionsFile::read(Service::ApiServer)?.get("MINIPOD_NAME");
    let of_node = OptionsFile::read(Service::Agent)?.node_name();
    let node = MachineArgs { name: machine.name.clone().or(of_node).or(of_server.clone()), ..machine.clone() };
    let node_name = node_name(&node)?;
    let name = machine.name.clone().or(of_server).or_else(|| Some(node_name.clone()));
    let client =
        join_as_server(token, &MachineArgs { name, ..machine.clone() }, examined, Some(node_name), skip_preflight)
            .await?;

    // After its member restarts, the datastore may need a moment to elect a leader.
    Service::ApiServer.wait(async || client.join_tokens().await.map_err(|error| error.to_string())).await?;
    join_own_node(&client, &node).await
}

/// Starts an API server and a scheduler, and waits until the server's datastore member is a voting member. Returns a
/// client for that server. `examined` is the cluster's response about the token. `node_name` is the node that will join
/// afterwards. If another machine already uses either name, nothing is changed.
pub async fn join_as_server(
    token: &JoinToken,
    machine: &MachineArgs,
    examined: &JoinResponse,
    node_name: Option<String>,
    skip_preflight: bool,
) -> Result<Client, CliError> {
    Service::ApiServer.require()?;
    let mut options = OptionsFile::read(Service::ApiServer)?;
    let is_embedded = options.has_embedded_store();
    let is_new_member = is_embedded && options.get("MINIPOD_PEERS").is_none();
    if is_new_member && !examined.no_member_reason.is_empty() {
        return Err(CliError::usage(
            &examined.no_member_reason,
            "set that variable in /etc/minipod/apiserver.env, and join again",
        ));
    }
    address::listen_on_ipv6_if_new(&mut options);
    let dir = StoreDir::of(&options);
    let kubeconfig_path = dir.admin_kubeconfig();
    refuse_other_cluster(token, &dir)?;
    let name = name_or_host(machine.name.clone().or_else(|| options.get("MINIPOD_NAME")))?;
    if let Some(host) = machine.address.as_ref().and_then(Address::name) {
        dns_name::advertise(&mut options, host);
    }
    if let Some(address) = server_address(token, machine, examined, &options)? {
        address::advertise(&mut options, address);
    }

    let joining = JoiningMachine {
        member_name: if is_new_member { name.clone() } else { String::new() },
        node_name: node_name.unwrap_or_default(),
        ..describe_machine(machine)?
    };
    if !joining.node_machine.is_empty() {
        options.set("MINIPOD_NODE_KUBECONFIG", &node_kubeconfig(&OptionsFile::read(Service::Agent)?).to_string_lossy());
    }
    if !skip_preflight {
        let is_first_member_join = is_new_member && !kubeconfig_path.exists();
        let kubeconfig = dir.join_kubeconfig();
        let join = JoinPlan { token, examined, joining: joining.clone(), kubeconfig, is_first_member_join };
        check_server(join, options.clone(), &name, machine).await?;
    }
    // A taken name must stop the join even if the preflight check could not ask, or was skipped.
    daemon::check_names(&dir.join_kubeconfig(), token, joining).await?;

    // A token that this machine has used may not let it join a second time.
    let is_new_token = options.get("MINIPOD_APISERVER_JOIN") != Some(token.to_string());
    if is_new_member && is_new_token && kubeconfig_path.exists() {
        retire_former_member(token, &dir).await?;
    }
    if is_new_member && let Some(advertised) = options.get(ADVERTISE) {
        give_up_join_at_other_address(token, &dir, &advertised).await?;
    }
    new_cluster::clear_encryption_pending()?;
    address::save(machine.address.as_ref())?;
    options.set("MINIPOD_APISERVER_JOIN", &token.to_string());
    options.set("MINIPOD_NAME", &name);
    options.save()?;
    Service::ApiServer.start()?;
    let voters_with_own = async || {
        let own = own_server(&kubeconfig_path).map_err(|error| error.message_with_causes())?;
        let mut voters = own.store_status().await.map_err(|error| error.to_string())?.members;
        voters.retain(|member| !member.is_learner);
        match own_member(&voters, dir.member(), &name) {
            Some(member) => Ok((own, member.name.clone(), voters)),
            None if is_embedded => Err(format!("member {name} of the datastore does not vote yet")),
            None => Ok((own, name.clone(), voters)),
        }
    };
    let (client, member_name, voters) = Service::ApiServer.wait(voters_with_own).await?;
    Service::Scheduler.start()?;
    checks::wait_until_healthy(Service::Scheduler).await?;
    if member_name != name && dir.member().is_some() {
        print_warning!(
            "this machine's member of the datastore keeps the name {member_name}, with which it first joined"
        );
    }
    print(&format!("API server {name} has joined; its datastore has {} members\n", voters.len()))?;
    if is_embedded {
        members::warn_if_two_voters(&voters);
    }
    Ok(client)
}

/// The preflight check of a machine that joins as the API server `name`, and possibly as a node.
async fn check_server(
    join: JoinPlan<'_>,
    mut options: OptionsFile,
    name: &str,
    machine: &MachineArgs,
) -> Result<(), CliError> {
    options.set("MINIPOD_APISERVER_JOIN", &join.token.to_string());
    options.set("MINIPOD_NAME", name);

    let mut services =
        vec![(Service::ApiServer, options), (Service::Scheduler, OptionsFile::read(Service::Scheduler)?)];
    if !join.joining.node_name.is_empty() {
        services.push((Service::Agent, agent_options(machine)?));
    }
    preflight::require(Plan { purpose: Purpose::Setup, services, name_error: None, join: Some(join) }).await
}

/// Fails if the datastore in `dir` belongs to another cluster than the token.
pub fn refuse_other_cluster(token: &JoinToken, dir: &StoreDir) -> Result<(), CliError> {
    let own_ca = std::fs::read_to_string(dir.admin_kubeconfig().with_file_name(CA_CERTIFICATE));
    if own_ca.is_ok_and(|own| fingerprint(&own).ok() != Some(token.authority)) {
        let message = "this machine has the API server of another cluster";
        let hint = format!(
            "if you do not need that cluster, delete its datastore, which has no volumes: systemctl stop \
             minipod-apiserver; rm -r {}",
            dir.0.display()
        );
        return Err(CliError::usage(message, hint));
    }
    Ok(())
}

/// This machine's member. One that has joined is identified by its URL, because another member may have the same name.
fn own_member<'a>(voters: &'a [StoreMember], record: Option<MemberRecord>, name: &str) -> Option<&'a StoreMember> {
    match record {
        Some(record) => voters.iter().find(|member| member.peer_urls.contains(&record.url)),
        None => voters.iter().find(|member| member.name == name),
    }
}

/// The address that the new API server must advertise. `None` if its options or its default route already provide one.
fn server_address(
    token: &JoinToken,
    machine: &MachineArgs,
    examined: &JoinResponse,
    options: &OptionsFile,
) -> Result<Option<IpAddr>, CliError> {
    // A token's first address is the one by which the API servers know its issuer.
    let first = token.servers.first().map_or("", String::as_str);
    let targets: Vec<IpAddr> = first.to_socket_addrs().into_iter().flatten().map(|target| target.ip()).collect();
    let sources: Vec<IpAddr> = targets.iter().copied().filter_map(ip::address_towards).collect();
    if sources.is_empty() && !targets.is_empty() {
        return Err(CliError::usage(
            format!("API servers must reach each other directly, and this machine has no route to {first}"),
            "all API servers need addresses of one IP family; a node may use the other: minictl token create",
        ));
    }

    let chosen = address::chosen(machine.address.as_ref());
    if chosen.is_some() || ADDRESS_VARIABLES.iter().any(|name| options.get(name).is_some()) {
        return Ok(chosen);
    }

    if let Some(seen) = examined.seen_address.parse::<IpAddr>().ok().filter(|seen| !ip::is_own(*seen)) {
        let message = format!("this machine is behind NAT: the cluster sees it at {seen}, which it does not have");
        let hint = format!(
            "API servers must reach each other directly: if {seen} leads to this machine, add --address {seen}; if \
             not, let it join only as a node"
        );
        if examined.daemon == "machine" {
            return Err(CliError::usage(message, hint));
        }

        // A network may apply NAT in one direction only.
        print_warning!("{message}; {hint}");
    }

    Ok(in_place_of_default(ip::default_addresses().first().copied(), &sources))
}

/// The address to use instead of the default route's, if the machine has no default route or the cluster uses the other
/// IP family. `sources` are the machine's source addresses for reaching the cluster.
fn in_place_of_default(default: Option<IpAddr>, sources: &[IpAddr]) -> Option<IpAddr> {
    let fits = default.is_some_and(|default| sources.iter().any(|source| source.is_ipv4() == default.is_ipv4()));
    sources.iter().copied().find(|source| !fits && !source.is_loopback())
}

/// Retires the old member if this machine's datastore no longer works with the token's cluster: the address has
/// changed, the data is damaged, the member was removed, or the cluster was restored elsewhere.
async fn retire_former_member(token: &JoinToken, dir: &StoreDir) -> Result<(), CliError> {
    let kubeconfig_path = dir.admin_kubeconfig();
    let cluster = client_at(&kubeconfig_path, &token.servers)?;
    match dir.member() {
        // The server resumes the join when it starts.
        Some(record) if !record.join_at.is_empty() => return Ok(()),
        Some(record) => {
            let all = cluster.store_status().await?.members;
            match all.iter().find(|member| member.peer_urls.contains(&record.url)) {
                Some(own) if members::is_responsive(own) => return Ok(()),
                Some(own) => {
                    members::remove(&cluster.each().collect::<Vec<_>>(), own).await?;
                }
                None => {}
            }
        }
        None if cluster.servers().split(',').next() == Some(own_server(&kubeconfig_path)?.servers().as_str()) => {
            return Ok(());
        }
        None => {}
    }

    Service::ApiServer.stop()?;
    // If the token's issuer was this machine's own server under another address, its datastore must be kept.
    if let Err(error) = daemon::examine(token).await {
        Service::ApiServer.start()?;
        return Err(error.into());
    }

    dir.set_aside(true)
}

/// Cancels an earlier join that is pending at an address other than `advertised`. The datastore adds only one member at
/// a time, so it would block all others.
async fn give_up_join_at_other_address(token: &JoinToken, dir: &StoreDir, advertised: &str) -> Result<(), CliError> {
    let Some(record) = dir.member().filter(|record| !record.join_at.is_empty()) else { return Ok(()) };
    let wanted = format!("https://{advertised}");
    let hosts = host_and_port(&record.url).zip(host_and_port(&wanted));
    if hosts.is_none_or(|((before, _), (now, _))| before == now) {
        return Ok(());
    }

    // A server that never joined the datastore has not written an admin kubeconfig.
    DaemonLogin::join(&dir.join_kubeconfig(), token, "").await?;
    let cluster = client_at(&dir.join_kubeconfig(), &[])?;
    let all = cluster.store_status().await?.members;
    let own = all.iter().find(|member| member.peer_urls.contains(&record.url));
    if own.is_some_and(|own| !own.is_learner) {
        return Ok(());
    }

    Service::ApiServer.stop()?;
    if let Some(own) = own {
        let named = StoreMember { name: members::name_of(&all, own.id), ..own.clone() };
        members::remove(&cluster.each().collect::<Vec<_>>(), &named).await?;
    }
    dir.set_aside_to_join_again()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_api_server_takes_an_address_that_the_others_can_reach() {
        for (default, sources, named) in [
            ("192.0.2.2", "10.0.0.2", ""),
            ("192.0.2.2", "2001:db8::2 192.0.2.2", ""),
            ("2001:db8::2", "2001:db8::2", ""),
            ("192.0.2.2", "2001:db8::2", "2001:db8::2"),
            ("2001:db8::2", "10.0.0.2", "10.0.0.2"),
            ("", "10.0.0.2", "10.0.0.2"),
            ("", "127.0.0.1", ""),
            ("", "", ""),
        ] {
            let addresses: Vec<IpAddr> = sources.split_whitespace().map(|text| text.parse().expect(text)).collect();
            assert_eq!(
                in_place_of_default(default.parse().ok(), &addresses),
                named.parse().ok(),
                "{default} {sources}"
            );
        }
    }
}
