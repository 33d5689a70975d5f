//! `minictl address`: configures the cluster's virtual IPs (VIPs), which fail over between nodes, and shows which node
//! owns each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use clap::{Args, Subcommand};
use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::publishing::{self, SITE_LABEL};
use minipod_proto::v1::{ConfigMap, Node};
use minipod_routing::NAMESPACE;
use minipod_routing::pool::{self, Pool};
use minipod_routing::table::Range;

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print, print_json, print_note, print_stderr, print_warning};
use crate::error::{CliError, if_found};
use crate::network::view::address_json;
use crate::network::view::publication::short_list;
use crate::view::table::Table;
use crate::view::text;
use crate::volumes::operations;
use crate::waiting;

/// The value that removes a setting.
const NONE: &str = "none";

/// The subcommands of `minictl address`.
#[derive(Debug, Subcommand)]
pub enum AddressCommand {
    /// List the virtual IPs and the node that owns each.
    #[command(visible_alias = "ls")]
    List(JsonArgs),
    /// Configure virtual IPs from unused addresses on the node network. The value 'none' removes a setting.
    Set(SetArgs),
}

/// The arguments of `minictl address set`.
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
    /// Site (local network) whose nodes may own the virtual IPs. `minictl why node/NAME` shows a node's site.
    #[arg(long, value_name = "NAME")]
    site: Option<String>,
}

/// Runs a subcommand.
pub async fn run(connection: &Connection, command: &AddressCommand) -> Result<(), CliError> {
    let client = &connection.client;
    let nodes = client.list::<Node>(&Query::all()).await?.items;
    match command {
        AddressCommand::List(output) => list(&stored(client).await?.unwrap_or_default(), &nodes, *output),
        AddressCommand::Set(options) => set(client, options, &nodes).await,
    }
}

/// Reads the cluster's VIP configuration.
pub async fn read_pool(client: &Client) -> Result<Pool, ClientError> {
    Ok(stored(client).await?.map(|stored| Pool::read(&stored.data)).unwrap_or_default())
}

/// The site in which the VIPs stay.
fn site_of(stored: &ConfigMap) -> Option<&str> {
    stored.meta().annotations.get(SITE_LABEL).map(String::as_str).filter(|site| !site.is_empty())
}

async fn stored(client: &Client) -> Result<Option<ConfigMap>, ClientError> {
    if_found(client.get(NAMESPACE, pool::CONFIG_MAP).await)
}

fn list(stored: &ConfigMap, nodes: &[Node], output: JsonArgs) -> Result<(), CliError> {
    let pool = &Pool::read(&stored.data);
    let site = site_of(stored);
    for problem in &pool.problems {
        print_warning!("{problem}");
    }

    if output.is_json() {
        return print_json(&address_json::report(pool, site, nodes));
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

    match site {
        Some(site) if nodes.iter().all(|node| publishing::site(node) != Some(site)) => {
            print_warning!("the virtual IPs stay in site {site}, which has no node: see minictl address set --help");
        }
        Some(site) => print_stderr!("the virtual IPs stay in site {}", text::line(site)),
        None => {
            let owners = nodes.iter().filter(|node| node.is_ready() && holds_any(node));
            let sites: BTreeSet<&str> = owners.filter_map(publishing::site).collect();
            if !sites.is_empty() {
                print_stderr!("any site may hold the virtual IPs; they are in {}", text::line(&short_list(sites)));
            }
        }
    }

    match pool.addresses.len() {
        0 if table.is_empty() => print_stderr!("the cluster has no virtual IPs: see minictl address set --help"),
        0 => {}
        all => print_stderr!("{} of the pool's {all} addresses are free", pool.count_free()),
    }
    Ok(())
}

fn holds_any(node: &Node) -> bool {
    node.status().moving_addresses.as_ref().is_some_and(|state| !state.held.is_empty())
}

/// The node that owns a VIP, or why none does. `need` describes what a node requires to own it.
fn holder(address: Ipv4Addr, need: &str, nodes: &[Node]) -> String {
    let address = address.to_string();
    let states = nodes.iter().filter_map(|node| Some((node, node.status().moving_addresses.as_deref()?)));
    let holders = states.clone().filter(|(node, state)| node.is_ready() && state.held.contains(&address));
    let mut near = states.clone().filter(|(_, state)| !state.outside.contains(&address)).peekable();
    let sites: BTreeSet<&str> = holders.clone().filter_map(|(node, _)| publishing::site(node)).collect();
    match holders.map(|(node, _)| node.name()).collect::<Vec<_>>()[..] {
        [] if states.count() == 0 => "<none>: no node takes part yet".to_owned(),
        [] if near.peek().is_none() => "<none>: the address lies in no network of the nodes".to_owned(),
        [] => match near.find(|(_, state)| !state.problem.is_empty()) {
            Some((node, state)) => format!("<none>: node {}: {}", node.name(), text::line(&state.problem)),
            None => format!("<none>: no ready node of that network has {need}, or the election goes on"),
        },
        [one] => one.to_owned(),
        ref several if sites.len() > 1 => format!(
            "{}: these nodes are in different sites ({}); choose one: minictl address set --site NAME",
            several.join(", "),
            text::line(&short_list(sites))
        ),
        ref several => {
            format!("{}: these nodes do not hear each other; check their links and UDP port 7658", several.join(", "))
        }
    }
}

async fn set(client: &Client, options: &SetArgs, nodes: &[Node]) -> Result<(), CliError> {
    if let Some(site) = options.site.as_deref().filter(|site| *site != NONE) {
        check_site(site, nodes)
            .map_err(|problem| CliError::usage(text::line(&problem), "see: minictl why node/NAME"))?;
    }

    // The API servers write the same ConfigMap.
    let write = async || {
        let old = stored(client).await?;
        let mut new = old.clone().unwrap_or_default();
        new.metadata.get_or_insert_with(|| operations::named(NAMESPACE, pool::CONFIG_MAP));
        change(&mut new.data, options, nodes)
            .map_err(|problem| CliError::usage(text::line(&problem), "see: minictl address set --help"))?;
        match options.site.as_deref() {
            Some(NONE) => drop(new.meta_mut().annotations.remove(SITE_LABEL)),
            Some(site) => drop(new.meta_mut().annotations.insert(SITE_LABEL.to_owned(), site.to_owned())),
            None => {}
        }

        let written = if old.is_some() { client.update(new).await? } else { client.create(new).await? };
        Ok((Pool::read(&old.unwrap_or_default().data).given, written))
    };
    let (given, written): (_, ConfigMap) = waiting::retry_on_conflict(write).await?;

    let pool = Pool::read(&written.data);
    let sites = sites_near(&pool, nodes);
    if site_of(&written).is_none() && sites.len() > 1 {
        print_warning!(
            "nodes of several sites are in the network of these addresses: {}. If they are separate networks, choose \
             one: minictl address set --site NAME",
            short_list(sites)
        );
    }
    if options.pool.is_some() && !pool.addresses.is_empty() && nodes.iter().any(publishing::is_public) {
        print_note!(
            "new LoadBalancers answer only at their pool address. The annotation {} keeps one on the nodes' addresses",
            publishing::NODES_ANNOTATION
        );
    }

    let Pool { given: kept, retired, .. } = pool;
    for (key, address) in given.iter().filter(|(key, _)| !kept.contains_key(*key)) {
        print_warning!("service {key} loses its address {address}");
    }
    for (key, address) in kept.iter().filter(|(_, address)| retired.contains(address)) {
        print_warning!("service {key} keeps {address}, which is outside of the pool now");
    }

    print("the addresses are set; minictl address list shows which node holds each\n")
}

/// Checks that a site exists, and that the API server can tell its nodes from all others.
fn check_site(site: &str, nodes: &[Node]) -> Result<(), String> {
    let sites: BTreeSet<&str> = nodes.iter().filter_map(publishing::site).collect();
    if !sites.contains(site) {
        let wanted =
            if sites.is_empty() { format!("a value of the node label {SITE_LABEL}") } else { short_list(sites) };
        return Err(format!("site: found {site:?}: no node is in it, so want {wanted}"));
    }

    let has_agent = |node: &&Node| node.status().node_info.is_some();
    let unknown: Vec<&str> =
        nodes.iter().filter(has_agent).filter(|node| publishing::site(node).is_none()).map(Node::name).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    Err(format!(
        "site: the site of these nodes is unknown: {}. Upgrade their agents, or give them the label {SITE_LABEL}",
        short_list(unknown)
    ))
}

/// The sites whose nodes are probably in the network of a VIP. Nodes do not report their prefixes, so this assumes /24.
fn sites_near<'a>(pool: &Pool, nodes: &'a [Node]) -> BTreeSet<&'a str> {
    let network = |address: Ipv4Addr| address.to_bits() >> 8;
    let all = pool.addresses.iter().chain(&pool.classes).copied().chain(pool.gateway).chain(pool.api);
    let networks: BTreeSet<u32> = all.map(network).collect();

    let is_near =
        |node: &&Node| publishing::ipv4_addresses(node).into_iter().any(|own| networks.contains(&network(own)));
    nodes.iter().filter(is_near).filter_map(publishing::site).collect()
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
        let node = |(index, word): (usize, &str)| {
            let (state, site) = word.split_once('@').unwrap_or((word, "home"));
            let list = |name| Vec::from_iter((state == name).then(|| "192.0.2.1".to_owned()));
            let problem = if state == "broken" { state.to_owned() } else { String::new() };
            let mut node = Node::default();
            node.meta_mut().name = format!("n{index}");
            node.meta_mut().labels.insert(SITE_LABEL.to_owned(), site.to_owned());
            node.status_mut().set_condition("Ready", "True", "", "", Time::default());
            let state = NodeMovingAddresses { held: list("holds"), outside: list("outside"), problem };
            node.status_mut().moving_addresses = Some(Box::new(state));
            node
        };

        for (states, want) in [
            ("waits holds", "n1"),
            ("holds holds", "n0, n1: these nodes do not hear each other"),
            ("holds holds@cabin", "n0, n1: these nodes are in different sites (cabin, home); choose one"),
            ("outside outside", "<none>: the address lies in no network"),
            ("outside broken", "<none>: node n1: broken"),
            ("outside waits", "<none>: no ready node of that network has a gateway"),
        ] {
            let nodes: Vec<Node> = states.split(' ').enumerate().map(node).collect();
            let found = holder(Ipv4Addr::new(192, 0, 2, 1), "a gateway", &nodes);
            assert!(found.starts_with(want), "{states}: {found}");
        }
    }

    #[test]
    fn a_site_needs_a_node_and_all_sites_must_be_known() {
        let with_agent = |name: &str, address: &str, labels: &str| {
            let mut node = crate::network::view::publication::tests::node(name, address, labels);
            node.status_mut().node_info = Some(Default::default());
            node
        };
        let nodes = [
            with_agent("a", "192.168.1.5", "minipod.dev/site=home"),
            with_agent("b", "192.168.1.9", "minipod.dev/site=cabin"),
            with_agent("c", "203.0.113.5", "minipod.dev/site=cloud"),
            with_agent("old", "192.168.1.6", ""),
        ];

        assert_eq!(check_site("home", &nodes[..3]), Ok(()));
        assert!(check_site("hom", &nodes[..3]).is_err_and(|problem| problem.ends_with("want cabin, cloud, home")));
        assert!(check_site("home", &nodes).is_err_and(|problem| problem.contains("is unknown: old.")));

        let pool = Pool { gateway: Some(Ipv4Addr::new(192, 168, 1, 200)), ..Pool::default() };
        assert_eq!(short_list(sites_near(&pool, &nodes)), "cabin, home");
    }
}
