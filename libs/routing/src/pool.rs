//! The pool of virtual IPs (VIPs), which fail over between nodes, as configured in the ConfigMap [`CONFIG_MAP`].
//!
//! The administrator writes the keys [`POOL`], [`GATEWAY`], [`CLASSES`], [`API`] and [`SHARE`]. The API servers write
//! [`SINCE`], and one key for each address that is assigned to Services.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use ipnet::Ipv4Net;

/// The name of the ConfigMap, in [`crate::NAMESPACE`].
pub const CONFIG_MAP: &str = "minipod-addresses";
/// The key with the addresses for LoadBalancers, see [`parse_addresses`].
pub const POOL: &str = "pool";
/// The key with the address of the gateway, minipod's ingress proxy.
pub const GATEWAY: &str = "gateway";
/// The key with the gateway's additional addresses, for internal IngressClasses.
pub const CLASSES: &str = "classes";
/// The key that grants namespaces permission to share an address: comma-separated `ADDRESS=NAMESPACE` entries.
pub const SHARE: &str = "share";
/// The key with the API's address.
pub const API: &str = "api";
/// The key with the time when the cluster's pool was set up, in seconds since 1970.
pub const SINCE: &str = "pool-since";
/// Maximum number of addresses in a pool. All of them fit into one node heartbeat.
pub const MAX_ADDRESSES: usize = 256;
/// Maximum number of addresses in [`CLASSES`]. They must fit into that heartbeat too.
const MAX_OF_CLASSES: usize = 16;

/// The contents of the ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pool {
    /// The addresses for LoadBalancers, including retired ones and excluding those of the gateway and the API.
    pub addresses: BTreeSet<Ipv4Addr>,
    /// Assigned addresses that [`POOL`] no longer lists. Their Services keep them, so that a typo causes no outage.
    /// Only an empty [`POOL`] revokes all addresses.
    pub retired: BTreeSet<Ipv4Addr>,
    /// The gateway's address.
    pub gateway: Option<Ipv4Addr>,
    /// See [`CLASSES`].
    pub classes: BTreeSet<Ipv4Addr>,
    /// The namespaces that may share each address with each other, and with the gateway.
    pub grants: BTreeMap<Ipv4Addr, BTreeSet<String>>,
    /// The API's address.
    pub api: Option<Ipv4Addr>,
    /// See [`SINCE`]. A LoadBalancer that predates the pool stays on the nodes' own addresses.
    pub since_s: Option<i64>,
    /// The keys of those LoadBalancers, if an annotation of the ConfigMap lists them. The list then replaces the
    /// timestamp comparison.
    pub older: Option<BTreeSet<String>>,
    /// The assigned addresses, by Service key.
    pub given: BTreeMap<String, Ipv4Addr>,
    /// The errors in the ConfigMap.
    pub problems: Vec<String>,
}

impl Pool {
    /// Reads the data of the ConfigMap.
    #[must_use]
    pub fn read(data: &BTreeMap<String, String>) -> Pool {
        let mut pool = Pool::default();
        let mut addresses = Some(BTreeSet::new());
        for (key, value) in data {
            let value = value.trim();
            let read = match (key.as_str(), key.parse()) {
                (POOL, _) => parse_addresses(value).map(|all| addresses = Some(all)).inspect_err(|_| addresses = None),
                (GATEWAY, _) => parse_address(value).map(|address| pool.gateway = Some(address)),
                (API, _) => parse_address(value).map(|address| pool.api = Some(address)),
                (CLASSES, _) => parse_of_classes(value).map(|all| pool.classes = all),
                (SHARE, _) => pool.read_grants(value),
                (SINCE, _) => {
                    pool.since_s = value.parse().ok();
                    continue;
                }
                (_, Ok(address)) => {
                    pool.given.extend(entries(value).map(|service| (service.to_owned(), address)));
                    continue;
                }
                _ => Err(format!("this key is unknown: write {POOL}, {GATEWAY}, {CLASSES}, {API} or {SHARE}")),
            };
            pool.problems.extend(read.err().map(|problem| format!("{key}: {problem}")));
        }

        if let Some(address) = pool.gateway.take_if(|gateway| Some(*gateway) == pool.api) {
            pool.problems.push(format!("{GATEWAY}: found {address}: the API has this address, so choose another one"));
        }
        for address in [pool.gateway, pool.api].into_iter().flatten().filter(|address| pool.classes.remove(address)) {
            pool.problems.push(format!("{CLASSES}: found {address}: the gateway or the API has it, so choose another"));
        }

        let takes_all_back = addresses.as_ref().is_some_and(BTreeSet::is_empty);
        let mut given = std::mem::take(&mut pool.given);
        given.retain(|service, address| match pool.is_of_gateway(*address) {
            true => pool.is_granted(*address, service),
            false => !takes_all_back && pool.api != Some(*address),
        });
        pool.addresses = addresses.into_iter().flatten().filter(|address| !pool.contains(*address)).collect();
        pool.retired = given.values().copied().filter(|address| !pool.contains(*address)).collect();
        pool.addresses.extend(&pool.retired);
        Pool { given, ..pool }
    }

    /// An invalid entry does not revoke the other grants.
    fn read_grants(&mut self, text: &str) -> Result<(), String> {
        let is_name =
            |name: &str| !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        let mut result = Ok(());
        for entry in entries(text) {
            match entry.split_once('=').map(|(address, name)| (parse_address(address), name.trim())) {
                Some((Ok(address), name)) if is_name(name) => {
                    self.grants.entry(address).or_default().insert(name.to_owned());
                }
                _ => result = Err(format!("found \"{entry:.90}\": write ADDRESS=NAMESPACE, such as 192.168.1.198=git")),
            }
        }

        result
    }

    /// Whether the administrator has configured this address for any purpose.
    #[must_use]
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        self.addresses.contains(&address) || self.is_of_gateway(address) || self.api == Some(address)
    }

    /// Whether the gateway has this address, for public or internal hosts.
    #[must_use]
    pub fn is_of_gateway(&self, address: Ipv4Addr) -> bool {
        self.gateway == Some(address) || self.classes.contains(&address)
    }

    /// Whether [`SHARE`] grants this address to the given Service's namespace.
    #[must_use]
    pub fn is_granted(&self, address: Ipv4Addr, service: &str) -> bool {
        let namespace = service.split('/').next().unwrap_or_default();
        self.grants.get(&address).is_some_and(|namespaces| namespaces.contains(namespace))
    }

    /// The address of the Service with this key.
    #[must_use]
    pub fn address_of(&self, service: &str) -> Option<Ipv4Addr> {
        self.given.get(service).copied()
    }

    /// The number of unassigned addresses.
    #[must_use]
    pub fn count_free(&self) -> usize {
        self.addresses.difference(&self.given.values().copied().collect()).count()
    }
}

fn entries(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty())
}

fn parse_of_classes(text: &str) -> Result<BTreeSet<Ipv4Addr>, String> {
    let all = parse_addresses(text)?;
    match all.len() {
        ..=MAX_OF_CLASSES => Ok(all),
        count => Err(format!("found {count} addresses: write at most {MAX_OF_CLASSES}")),
    }
}

/// Parses one address that is valid for a host.
///
/// # Errors
/// A message with the input and the expected format.
pub fn parse_address(text: &str) -> Result<Ipv4Addr, String> {
    let shown: String = text.chars().take(50).collect();
    let address: Ipv4Addr =
        text.trim().parse().map_err(|_| format!("found {shown:?}: write an IPv4 address, such as 192.168.1.200"))?;
    if matches!(address.octets(), [0 | 127 | 224.., ..] | [169, 254, ..]) {
        return Err(format!("found {address}: write a free address of the nodes' network"));
    }
    Ok(address)
}

/// Parses addresses and ranges, such as `192.0.2.7, 192.0.2.10-192.0.2.20, 192.0.2.64/28`. Newlines also separate
/// entries.
///
/// # Errors
/// A message with the input and the expected format.
pub fn parse_addresses(text: &str) -> Result<BTreeSet<Ipv4Addr>, String> {
    let mut all = BTreeSet::new();
    for part in entries(text) {
        let (first, last) = match (part.split_once('-'), part.parse::<Ipv4Net>()) {
            (Some((first, last)), _) => (parse_address(first)?, parse_address(last)?),
            (None, Ok(range)) => (parse_address(&range.network().to_string())?, range.broadcast()),
            (None, Err(_)) => parse_address(part).map(|address| (address, address))?,
        };
        if first > last {
            return Err(format!("found {first}-{last}: write the lower address first"));
        }

        all.extend((first..=last).take(MAX_ADDRESSES + 1));
        if all.len() > MAX_ADDRESSES {
            return Err(format!("found {first}-{last}: a pool has at most {MAX_ADDRESSES} addresses"));
        }
    }

    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_or_refused_with_the_value() {
        for (text, want) in [
            ("", Ok(0)),
            ("192.0.2.7, 192.0.2.10 - 192.0.2.20\r\n192.0.2.16/28,", Ok(23)),
            ("192.0.2.0/24", Ok(256)),
            ("10.0.0.0/8", Err("at most 256")),
            ("192.0.2.20-192.0.2.10", Err("lower address first")),
            ("192.0.2.10-20", Err("found \"20\"")),
            ("2001:db8::1", Err("write an IPv4 address")),
            ("127.0.0.0/30", Err("found 127.0.0.0")),
        ] {
            match (parse_addresses(text), want) {
                (Ok(all), Ok(count)) => assert_eq!(all.len(), count, "{text}"),
                (Err(problem), Err(part)) => assert!(problem.contains(part), "{problem}"),
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }

    #[test]
    fn each_accepted_text_reads_like_the_list_of_its_addresses() {
        let fragments = ["192.0.2.1", "192.0.2.250", "192.0.3.4", "0.0.0.0", "-", "-", ",", ",", "/30", "/0", " ", "ä"];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..5_000 {
            let text: String = (0..random.usize(..6)).map(|_| fragments[random.usize(..fragments.len())]).collect();
            let Ok(all) = parse_addresses(&text) else { continue };
            let list: Vec<String> = all.iter().map(ToString::to_string).collect();
            assert_eq!(parse_addresses(&list.join(",")), Ok(all), "{text}");
        }
    }

    #[test]
    fn a_typing_error_takes_no_address_from_a_service() {
        let read = |pool: &str, api: &str| {
            let data = [(POOL, pool), (API, api), (GATEWAY, "192.0.2.1"), ("192.0.2.2", "n/a"), ("192.0.2.9", "n/b")];
            let pool = Pool::read(&data.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
            (pool.addresses.len(), pool.given.into_keys().collect::<Vec<_>>().join(" "), pool.problems.len())
        };
        assert_eq!(read("192.0.2.1-192.0.2.4", "192.0.2.100"), (4, "n/a n/b".to_owned(), 0));
        assert_eq!(read("192.0.2.1-192.0.2.4", "192.0.2.2"), (3, "n/b".to_owned(), 0));
        assert_eq!(read("192.0.2.1-192.0.2.4", "192.0.2.1"), (4, "n/a n/b".to_owned(), 1));
        assert_eq!(read("", "192.0.2.100"), (0, String::new(), 0));
        assert_eq!(read("192.0.2.1-", "192.0.2.100"), (2, "n/a n/b".to_owned(), 1));
    }

    #[test]
    fn only_a_valid_grant_keeps_a_service_at_the_gateway_address() {
        let fragments = ["192.0.2.1=git", "192.0.2.2=git", "192.0.2.1=web", "192.0.2.1", "192.0.2.1=", "=git", "ä"];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..500 {
            let chosen: Vec<usize> = (0..random.usize(..4)).map(|_| random.usize(..fragments.len())).collect();
            let text = chosen.iter().map(|at| fragments[*at]).collect::<Vec<_>>().join(", ");
            let data = [(CLASSES, "192.0.2.1"), (SHARE, text.as_str()), ("192.0.2.1", "dns/a,git/ssh")];
            let pool = Pool::read(&data.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
            assert_eq!(pool.given.len(), usize::from(chosen.contains(&0)), "{text}");
            assert_eq!(pool.problems.is_empty(), chosen.iter().all(|at| *at < 3), "{text}");
        }
    }
}
