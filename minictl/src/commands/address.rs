//! `minictl address`: configures the cluster's virtual IPs (VIPs), which fail over between nodes, and shows which node
//! owns each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use clap::{Args, Subcommand};
use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::v1::{ConfigMap, Node};
use minipod_routing::NAMESPACE;
use minipod_routing::pool::{self, Pool};
use minipod_routing::table::Range;

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print, print_json, print_stderr, print_warning};
use crate::error::{CliError, if_found};
use crate::view::json;
use crate::view::table::Table;
use crate::view::text;
use crate::{operations, waiting};

/// The value that removes a setting.
const NONE: &str = "none";

#[derive(Debug, Subcommand)]
pub enum AddressCommand {
    /// List the virtual IPs and the node that owns each.
    #[command(visible_alias = "ls")]
    List(JsonArgs),
    /// Configure virtual IPs from unused addresses on the node network. The value 'none' removes a setting.
    Set(SetArgs),
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct SetArgs {
    /// Address pool for LoadBalancer Services: comma-separated addresses and ranges.
    #[arg(long, value_name = "ADDRESSES")]
    pool: Option<String>,
    /// Virtual IP of the gateway, which serves Ingresses.
    #[arg(long, value_name = "ADDRESS")]
    gateway: Option<String>,
    /// Virtual IP of the API servers.
    #[arg(long, value_name = "ADDRESS")]
    api: Option<String>,
    /// Additional gateway IPs, for IngressClasses that list them in the minipod.dev/addresses annotation.
    #[arg(long, value_name = "ADDRESSES")]
    classes: Option<String>,
    /// Namespaces whose LoadBalancer Services may share an IP with each other and with the gateway. Specify all pairs,
    /// comma-separated.
    #[arg(long, value_name = "ADDRESS=NAMESPACE")]
    share: Option<String>,
}

/// Runs a subcommand.
pub async fn run(connection: &Connection, command: &AddressCommand) -> Result<(), CliError> {
    let client = &connection.client;
    let nodes = client.list::<Node>(&Query::all()).await?.items;
    match command {
        AddressCommand::List(output) => list(&read_pool(client).await?, &nodes, *output),
        AddressCommand::Set(options) => set(client, options, &nodes).await,
    }
}

/// Reads the cluster's VIP configuration.
pub async fn read_pool(client: &Client) -> Result<Pool, ClientError> {
    Ok(stored(client).await?.map(|stored| Pool::read(&stored.data)).unwrap_or_default())
}

async fn stored(client: &Client) -> Result<Option<ConfigMap>, ClientError> {
    if_found(client.get(NAMESPACE, pool::CONFIG_MAP).await)
}

fn list(pool: &Pool, nodes: &[Node], output: JsonArgs) -> Result<(), CliError> {
    for problem in &pool.problems {
        print_warning!("{problem}");
    }

    if output.is_json() {
        return print_json(&json::addresses::report(pool, nodes));
    }

    let mut table = Table::new(&["ADDRESS", "FOR", "HOLDER"]);
    let named = [(pool.api, "api", "a ready API server"), (pool.gateway, "gateway", "a gateway")];
    let of_classes = pool.classes.iter().map(|address| (Some(*address), "internal sites", "a gateway"));
    for (address, user, need) in named.into_iter().chain(of_classes) {
        if let Some(address) = address {
            table.row([address.to_string(), user.to_owned(), holder(address, need, nodes)]);
        }
    }

    for (address, key) in pool.given.iter().map(|(key, address)| (address, key)).collect::<BTreeSet<_>>() {
        let user = format!("service {}", text::line(key));
        table.row([address.to_string(), user, holder(*address, "a way to the Service's pods", nodes)]);
    }
    if !table.is_empty() {
        print(&table.render(true))?;
    }
    for (address, namespaces) in &pool.grants {
        print_stderr!("these namespaces may share {address}: {}", Vec::from_iter(namespaces.clone()).join(", "));
    }

    match pool.addresses.len() {
        0 if table.is_empty() => print_stderr!("the cluster has no virtual IPs: see minictl address set --help"),
        0 => {}
        all => print_stderr!("{} of the pool's {all} addresses are free", pool.count_free()),
    }
    Ok(())
}

/// The node that owns a VIP, or why none does. `need` describes what a node requires to own it.
fn holder(address: Ipv4Addr, need: &str, nodes: &[Node]) -> String {
    let address = address.to_string();
    let states = nodes.iter().filter_map(|node| Some((node, node.status().moving_addresses.as_deref()?)));
    let holders = states.clone().filter(|(node, state)| node.is_ready() && state.held.contains(&address));
    let mut near = states.clone().filter(|(_, state)| !state.outside.contains(&address)).peekable();
    match holders.map(|(node, _)| node.name()).collect::<Vec<_>>()[..] {
        [] if states.count() == 0 => "<none>: no node takes part yet".to_owned(),
        [] if near.peek().is_none() => "<none>: the address lies in no network of the nodes".to_owned(),
        [] => match near.find(|(_, state)| !state.problem.is_empty()) {
            Some((node, state)) => format!("<none>: node {}: {}", node.name(), text::line(&state.problem)),
            None => format!("<none>: no ready node of that network has {need}, or the election goes on"),
        },
        [one] => one.to_owned(),
        ref several => {
            format!("{}: these nodes do not hear each other; check their links and UDP port 7658", several.join(", "))
        }
    }
}

async fn set(client: &Client, options: &SetArgs, nodes: &[Node]) -> Result<(), CliError> {
    // The API servers write the same ConfigMap.
    let write = async || {
        let old = stored(client).await?;
        let mut new = old.clone().unwrap_or_default();
        new.metadata.get_or_insert_with(|| operations::named(NAMESPACE, pool::CONFIG_MAP));
        change(&mut new.data, options, nodes)
            .map_err(|problem| CliError::usage(text::line(&problem), "see: minictl address set --help"))?;
        let written = if old.is_some() { client.update(new).await? } else { client.create(new).await? };
        Ok((Pool::read(&old.unwrap_or_default().data).given, Pool::read(&written.data)))
    };
    let (given, Pool { given: kept, retired, .. }) = waiting::retry_on_conflict(write).await?;
    for (key, address) in given.iter().filter(|(key, _)| !kept.contains_key(*key)) {
        print_warning!("service {key} loses its address {address}");
    }
    for (key, address) in kept.iter().filter(|(_, address)| retired.contains(address)) {
        print_warning!("service {key} keeps {address}, which is outside of the pool now");
    }

    print("the addresses are set; minictl address list shows which node holds each\n")
}

/// Applies the flags to the ConfigMap's data. The error says which value is invalid.
fn change(data: &mut BTreeMap<String, String>, options: &SetArgs, nodes: &[Node]) -> Result<(), String> {
    for (key, value) in [
        (pool::POOL, &options.pool),
        (pool::GATEWAY, &options.gateway),
        (pool::API, &options.api),
        (pool::CLASSES, &options.classes),
        (pool::SHARE, &options.share),
    ] {
        match value.as_deref() {
            Some(NONE) => drop(data.remove(key)),
            Some(value) => drop(data.insert(key.to_owned(), value.to_owned())),
            None => {}
        }
    }

    let pool = Pool::read(data);
    if let Some(problem) = pool.problems.first() {
        return Err(problem.clone());
    }

    if let Some(address) =
        pool.grants.keys().find(|it| options.share.is_some() && (!pool.contains(**it) || pool.api == Some(**it)))
    {
        return Err(format!("share: found {address}: name an address of the pool or of the gateway"));
    }

    for node in nodes {
        let mut own = node.status().addresses.iter().filter_map(|address| address.address.parse().ok());
        if let Some(address) = own.find(|address| pool.contains(*address)) {
            return Err(format!("found {address}: node {} has this address, so name only free ones", node.name()));
        }
        let pods = Range::try_from(node.spec().pod_cidr.clone()).ok();
        let mut named = pool.addresses.iter().chain(&pool.classes).copied().chain(pool.gateway).chain(pool.api);
        if let Some(address) = named.find(|address| pods.is_some_and(|pods| pods.0.contains(&IpAddr::V4(*address)))) {
            return Err(format!("found {address}: it is for pods, so name an address of the nodes' own network"));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{NodeMovingAddresses, Time};

    use super::*;

    #[test]
    fn the_list_explains_why_a_vip_does_not_have_exactly_one_owner() {
        let node = |(index, state): (usize, &str)| {
            let list = |name| Vec::from_iter((state == name).then(|| "192.0.2.1".to_owned()));
            let problem = if state == "broken" { state.to_owned() } else { String::new() };
            let mut node = Node::default();
            node.meta_mut().name = format!("n{index}");
            node.status_mut().set_condition("Ready", "True", "", "", Time::default());
            let state = NodeMovingAddresses { held: list("holds"), outside: list("outside"), problem };
            node.status_mut().moving_addresses = Some(Box::new(state));
            node
        };

        for (states, want) in [
            ("waits holds", "n1"),
            ("holds holds", "n0, n1: these nodes do not hear each other"),
            ("outside outside", "<none>: the address lies in no network"),
            ("outside broken", "<none>: node n1: broken"),
            ("outside waits", "<none>: no ready node of that network has a gateway"),
        ] {
            let nodes: Vec<Node> = states.split(' ').enumerate().map(node).collect();
            let found = holder(Ipv4Addr::new(192, 0, 2, 1), "a gateway", &nodes);
            assert!(found.starts_with(want), "{states}: {found}");
        }
    }
}
