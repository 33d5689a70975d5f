//! The JSON of `minictl address list`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use minipod_proto::Resource;
use minipod_proto::v1::Node;
use minipod_routing::pool::Pool;
use serde::Serialize;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    items: Vec<Address<'a>>,
    /// The site whose nodes may own the addresses. `None`: every site.
    site: Option<&'a str>,
    pool_size: usize,
    pool_free: usize,
    /// The namespaces that may share each address.
    shared: &'a BTreeMap<Ipv4Addr, BTreeSet<String>>,
    /// Why nodes cannot own addresses, by node.
    node_errors: BTreeMap<&'a str, &'a str>,
}

#[derive(Serialize)]
struct Address<'a> {
    address: Ipv4Addr,
    purpose: Purpose,
    /// `NAMESPACE/NAME`.
    service: Option<&'a str>,
    /// The ready nodes that have the address: exactly one in a healthy cluster.
    owners: Vec<&'a str>,
}

#[derive(Serialize)]
enum Purpose {
    ApiServer,
    Gateway,
    IngressClass,
    Service,
}

pub fn report<'a>(pool: &'a Pool, site: Option<&'a str>, nodes: &'a [Node]) -> Report<'a> {
    let mut owners: BTreeMap<Ipv4Addr, Vec<&str>> = BTreeMap::new();
    let mut node_errors = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.is_ready()) {
        let Some(state) = &node.status().moving_addresses else { continue };
        for address in state.held.iter().filter_map(|address| address.parse().ok()) {
            owners.entry(address).or_default().push(node.name());
        }
        if !state.problem.is_empty() {
            node_errors.insert(node.name(), state.problem.as_str());
        }
    }

    let mut uses = Vec::new();
    uses.extend(pool.api.map(|address| (address, Purpose::ApiServer, None)));
    uses.extend(pool.gateway.map(|address| (address, Purpose::Gateway, None)));
    uses.extend(pool.classes.iter().map(|address| (*address, Purpose::IngressClass, None)));
    uses.extend(pool.given.iter().map(|(key, address)| (*address, Purpose::Service, Some(key.as_str()))));

    let mut items = Vec::new();
    for (address, purpose, service) in uses {
        items.push(Address { address, purpose, service, owners: owners.get(&address).cloned().unwrap_or_default() });
    }
    Report {
        items,
        site,
        pool_size: pool.addresses.len(),
        pool_free: pool.count_free(),
        shared: &pool.grants,
        node_errors,
    }
}
