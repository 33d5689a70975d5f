//! Where a Service is *published*: the nodes and addresses at which its LoadBalancer ports and node ports are open. The
//! API server, the agent and `minictl` share these rules.
//!
//! By default, that is every address of every node. A Service narrows it with two annotations, and a node can be set
//! to publish only the Services that ask for it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use crate::{
    Resource,
    problem::{Problem, near},
    selector::LabelSelector,
    v1::{Node, ObjectMeta},
};

/// The Service annotation that chooses the nodes: a label selector, or [`ALL_NODES`].
pub const NODES_ANNOTATION: &str = "minipod.dev/publish-on";
/// The Service annotation that chooses one IPv4 address of a node, or 127.0.0.1.
pub const ADDRESS_ANNOTATION: &str = "minipod.dev/publish-at";
/// The value of [`NODES_ANNOTATION`] that selects every node.
pub const ALL_NODES: &str = "*";

/// The node label with which an administrator corrects the node's *site*: the local network that it is in.
pub const SITE_LABEL: &str = "minipod.dev/site";
/// The node label with which an administrator says whether the internet reaches the node: `true` or `false`.
pub const PUBLIC_LABEL: &str = "minipod.dev/public";
/// The node label that says which Services the node publishes: [`POLICY_ALL`], the default, or [`POLICY_REQUESTED`].
pub const POLICY_LABEL: &str = "minipod.dev/publish";
/// The node also publishes the Services that do not choose their nodes or their address.
pub const POLICY_ALL: &str = "all";
/// The node publishes only the Services that select it or name one of its addresses.
pub const POLICY_REQUESTED: &str = "requested";
/// The node closes even its `hostPort`s. No administrator can set this value: the API server sends it to the nodes while
/// the cluster is closed after a restore.
pub const POLICY_CLOSED: &str = "closed";

/// The cluster level from which published ports obey the host firewall, and restrictions hold at all of them.
pub const CLOSED_LEVEL: i32 = 2;
/// The address that a pod sees for a client outside the cluster that has come through another node. It is in no private
/// range, so nothing trusts it, and RFC 7526 has retired it, so no real client has it.
pub const OUTSIDE_CLIENT: Ipv4Addr = Ipv4Addr::new(192, 88, 99, 99);

/// The type of the condition of a Service that answers on no node.
pub const NOT_PUBLISHED: &str = "NotPublished";
/// Maximum number of entries in `NodeNetwork.machineAddresses`.
pub const MAX_MACHINE_ADDRESSES: usize = 32;

/// A node's labels, by key.
pub type Labels = BTreeMap<String, String>;

/// Where a Service asks to be published.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Publication {
    /// The nodes that it selects.
    pub nodes: Option<LabelSelector>,
    /// The only address at which those nodes publish it.
    pub address: Option<Ipv4Addr>,
}

impl Publication {
    /// Whether a Service has one of the annotations, valid or not.
    #[must_use]
    pub fn is_chosen_by(service: &ObjectMeta) -> bool {
        [NODES_ANNOTATION, ADDRESS_ANNOTATION].iter().any(|key| service.annotations.contains_key(*key))
    }

    /// The annotations and labels that were meant to restrict a Service, but have no effect, each with advice.
    #[must_use]
    pub fn mistakes_in(service: &ObjectMeta) -> Vec<String> {
        let keys = [NODES_ANNOTATION, ADDRESS_ANNOTATION];
        let others = service.annotations.keys().filter(|key| !keys.contains(&key.as_str()));
        let misspelt = others.filter_map(|key| {
            let is_own = key.starts_with("minipod.dev/publish").then_some(NODES_ANNOTATION);
            let meant = near(key, keys.into_iter()).or(is_own)?;
            Some(format!("metadata.annotations[{key}] is unknown: did you mean {meant}?"))
        });

        let labels = keys.into_iter().filter(|key| service.labels.contains_key(*key));
        misspelt.chain(labels.map(|key| format!("metadata.labels[{key}] is no label: make it an annotation"))).collect()
    }

    /// Reads a Service's annotations.
    ///
    /// # Errors
    /// One problem for each invalid annotation. Such a Service is published nowhere.
    pub fn of(service: &ObjectMeta) -> Result<Self, Vec<Problem>> {
        let value = |key: &str| service.annotations.get(key).map(String::as_str);
        Self::parse(value(NODES_ANNOTATION), value(ADDRESS_ANNOTATION))
    }

    /// Parses the values of [`NODES_ANNOTATION`] and [`ADDRESS_ANNOTATION`].
    ///
    /// # Errors
    /// One problem for each invalid value.
    pub fn parse(nodes: Option<&str>, address: Option<&str>) -> Result<Self, Vec<Problem>> {
        match (nodes.map(parse_nodes).transpose(), address.map(parse_address).transpose()) {
            (Ok(nodes), Ok(address)) => Ok(Self { nodes, address }),
            (nodes, address) => Err(nodes.err().into_iter().chain(address.err()).collect()),
        }
    }

    /// Whether the Service is published only at 127.0.0.1.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.address.is_some_and(|address| address.is_loopback())
    }

    /// Whether a node with these [`labels`] publishes the Service. If the Service names an address, the node must also
    /// have it.
    #[must_use]
    pub fn selects(&self, node: &Labels) -> bool {
        match &self.nodes {
            Some(selector) => selector.matches(node),
            None => self.address.is_some() || !publishes_only_requested(node),
        }
    }

    /// Whether this node publishes the Service.
    #[must_use]
    pub fn is_on(&self, node: &Node) -> bool {
        let has_address = |address: Ipv4Addr| address.is_loopback() || ipv4_addresses(node).contains(&address);
        let is_selected = match self.nodes {
            Some(_) => self.selects(&labels(node)),
            None => self.selects(&node.meta().labels),
        };
        is_selected && self.address.is_none_or(has_address)
    }
}

fn parse_nodes(value: &str) -> Result<LabelSelector, Problem> {
    if value.trim() == ALL_NODES {
        return Ok(LabelSelector::default());
    }

    let wanted = format!("want a node selector such as {PUBLIC_LABEL}=false, or {ALL_NODES} for all nodes");
    let field = format!("metadata.annotations[{NODES_ANNOTATION}]");
    match LabelSelector::parse(value) {
        // An empty variable in a template must not publish a Service everywhere.
        Ok(selector) if selector.is_everything() => Err(Problem::found(field, value, wanted)),
        Ok(selector) => Ok(selector),
        Err(error) => Err(Problem::found(field, value, format!("{wanted} ({error})"))),
    }
}

fn parse_address(value: &str) -> Result<Ipv4Addr, Problem> {
    let is_usable = |address: &Ipv4Addr| {
        let is_special = address.is_unspecified() || address.is_multicast() || address.is_broadcast();
        *address == Ipv4Addr::LOCALHOST || !(is_special || address.is_loopback() || address.is_link_local())
    };

    value.trim().parse().ok().filter(is_usable).ok_or_else(|| {
        let field = format!("metadata.annotations[{ADDRESS_ANNOTATION}]");
        Problem::found(field, value, "want 127.0.0.1, or one IPv4 address of a node such as 192.168.1.5")
    })
}

/// Whether a node publishes only the Services that ask for it. An unknown value of the label counts as a restriction.
#[must_use]
pub fn publishes_only_requested(node: &Labels) -> bool {
    node.get(POLICY_LABEL).is_some_and(|policy| policy != POLICY_ALL)
}

/// Whether a pod asks for its `hostPort`s to be open on a node that publishes only on request.
#[must_use]
pub fn pod_requests_ports(pod: &ObjectMeta) -> bool {
    pod.annotations.get(NODES_ANNOTATION).is_some_and(|nodes| nodes.trim() == ALL_NODES)
}

/// Whether a node should get the label [`POLICY_REQUESTED`]: it is public, nobody has chosen its policy, and one of the
/// cluster's `nodes` is private. It would otherwise offer the apps of a private network to the internet.
pub fn needs_requested_policy<'a>(node: &Node, nodes: impl IntoIterator<Item = &'a Node>) -> bool {
    let is_private =
        |other: &Node| other.name() != node.name() && !is_public(other) && !ipv4_addresses(other).is_empty();

    !node.meta().labels.contains_key(POLICY_LABEL) && is_public(node) && nodes.into_iter().any(is_private)
}

/// The shell command that opens a port in a firewall, which has the name that nodes report. `None` for no firewall.
#[must_use]
pub fn firewall_command(firewall: &str, protocol: &str, port: impl std::fmt::Display) -> Option<String> {
    let protocol = protocol.to_lowercase();
    Some(match firewall {
        "" => return None,
        "ufw" => format!("ufw allow {port}/{protocol}"),
        "firewalld" => format!("firewall-cmd --permanent --add-port={port}/{protocol} && firewall-cmd --reload"),
        "iptables" => format!("iptables -I INPUT -p {protocol} --dport {port} -j ACCEPT"),
        _ => format!("nft insert rule inet filter input {protocol} dport {port} accept"),
    })
}

/// The labels by which Services select a node: its own, and the detected values of [`SITE_LABEL`] and
/// [`PUBLIC_LABEL`] where an administrator has set none.
#[must_use]
pub fn labels(node: &Node) -> Labels {
    let mut labels = node.meta().labels.clone();
    labels.insert(PUBLIC_LABEL.to_owned(), is_public(node).to_string());
    if let Some(site) = site(node) {
        labels.insert(SITE_LABEL.to_owned(), site.to_owned());
    }
    labels
}

/// The node's site; `None` if it is not known.
#[must_use]
pub fn site(node: &Node) -> Option<&str> {
    let detected = node.network().map(|network| &network.detected_site);
    let site = node.meta().labels.get(SITE_LABEL).or(detected)?;
    (!site.is_empty()).then_some(site)
}

/// Whether the internet reaches the node's published ports. [`PUBLIC_LABEL`] decides if it is set. Otherwise a node is
/// public if it has a public IPv4 address, even as a virtual IP. IPv6 does not count, because Services have only IPv4.
#[must_use]
pub fn is_public(node: &Node) -> bool {
    match node.meta().labels.get(PUBLIC_LABEL) {
        Some(value) => value != "false",
        None => {
            let held = node.status().moving_addresses.iter().flat_map(|virtual_ips| &virtual_ips.held);
            let mut all = ipv4_addresses(node).into_iter().chain(held.filter_map(|address| address.parse().ok()));
            all.any(|address| is_public_address(address.into()))
        }
    }
}

/// The known IPv4 addresses at which the node's machine can be reached, without loopback addresses. Those in
/// `status.addresses` come first; they may belong to a router that forwards them.
#[must_use]
pub fn ipv4_addresses(node: &Node) -> Vec<Ipv4Addr> {
    let listed = node.status().addresses.iter().map(|listed| &listed.address);
    let own = node.network().into_iter().flat_map(|network| network.addresses.iter().chain(&network.machine_addresses));

    let mut addresses = Vec::new();
    for address in listed.chain(own).filter_map(|address| address.parse::<Ipv4Addr>().ok()) {
        if !address.is_loopback() && !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    addresses
}

/// Whether an address is outside the ranges for private networks (RFC 1918, RFC 4193), carrier-grade NAT and VPNs
/// (RFC 6598), single links and loopback.
#[must_use]
pub fn is_public_address(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(ip) => {
            let is_shared = matches!(ip.octets(), [100, 64..=127, _, _]);
            let is_reserved = ip.octets()[0] >= 224 || ip.is_unspecified();
            !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared || is_reserved)
        }
        IpAddr::V6(ip) => {
            let is_special = ip.is_loopback() || ip.is_unspecified() || ip.is_multicast();
            !(is_special || ip.is_unique_local() || ip.is_unicast_link_local())
        }
    }
}

/// The problems of a node's [`PUBLIC_LABEL`] and [`POLICY_LABEL`], and of the label for its boot record.
#[must_use]
pub fn label_problems(node: &Labels) -> Vec<Problem> {
    let mut problems = Vec::from_iter(crate::boot_record::label_problem(node));
    for (key, allowed) in [(PUBLIC_LABEL, ["true", "false"]), (POLICY_LABEL, [POLICY_ALL, POLICY_REQUESTED])] {
        if let Some(value) = node.get(key).filter(|value| !allowed.contains(&value.as_str())) {
            let wanted = format!("want {}", allowed.join(" or "));
            problems.push(Problem::found(format!("metadata.labels[{key}]"), value, wanted));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{NodeAddress, NodeNetwork};

    /// `addresses` begins with the InternalIP. `labels` are `KEY=VALUE` words.
    fn node(addresses: &str, labels: &str) -> Node {
        let mut addresses = addresses.split(' ').map(str::to_owned);
        let mut node = Node::default();
        let address = addresses.next().expect("an address");
        node.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address }];
        let network =
            NodeNetwork { machine_addresses: addresses.collect(), detected_site: "lan-1".into(), ..Default::default() };
        node.status_mut().network = Some(Box::new(network));

        for (key, value) in labels.split_whitespace().filter_map(|label| label.split_once('=')) {
            node.meta_mut().labels.insert(key.to_owned(), value.to_owned());
        }
        node
    }

    #[test]
    fn a_node_is_public_by_any_ipv4_address_unless_its_label_says_otherwise() {
        for (addresses, labels, want) in [
            ("192.168.1.5", "", false),
            ("100.101.1.2 172.17.0.1 2001:db8::5", "", false),
            ("203.0.113.5", "", true),
            ("10.0.0.5 203.0.113.5", "", true),
            ("203.0.113.5", "minipod.dev/public=false", false),
            ("10.0.0.5", "minipod.dev/public=true", true),
        ] {
            assert_eq!(is_public(&node(addresses, labels)), want, "{addresses} {labels}");
        }
    }

    #[test]
    fn a_node_is_public_while_it_holds_a_public_virtual_ip() {
        let mut node = node("10.0.0.5", "");
        node.status_mut().moving_addresses.get_or_insert_default().held = vec!["203.0.113.9".into()];
        assert!(is_public(&node));
    }

    #[test]
    fn a_service_is_published_where_it_and_the_node_agree() {
        let nodes = [
            ("home", node("192.168.1.5 100.64.0.5", "minipod.dev/site=home")),
            ("open", node("203.0.113.1", "")),
            ("closed", node("203.0.113.2", "minipod.dev/publish=requested")),
        ];

        for (selector, address, want) in [
            (None, None, "home open"),
            (Some("*"), None, "home open closed"),
            (Some("minipod.dev/public=false"), None, "home"),
            (Some("minipod.dev/public=true"), None, "open closed"),
            (Some("minipod.dev/site=home"), None, "home"),
            (Some("minipod.dev/site=lan-1"), None, "open closed"),
            (None, Some("127.0.0.1"), "home open closed"),
            (None, Some("100.64.0.5"), "home"),
            (None, Some("203.0.113.2"), "closed"),
            (None, Some("203.0.113.9"), ""),
            (Some("minipod.dev/public=false"), Some("203.0.113.2"), ""),
        ] {
            let publication = Publication::parse(selector, address).expect("valid annotations");
            let found = nodes.iter().filter(|(_, node)| publication.is_on(node)).map(|(name, _)| *name);
            assert_eq!(found.collect::<Vec<_>>().join(" "), want, "{selector:?} {address:?}");
        }
    }

    #[test]
    fn invalid_annotations_are_reported_together() {
        for selector in ["", " ", "a in (", "=x"] {
            for address in
                ["", "0.0.0.0", "127.0.0.2", "::1", "localhost", "10.0.0.0/8", "224.0.0.1", "10.0.0.1,10.0.0.2"]
            {
                let problems = Publication::parse(Some(selector), Some(address)).expect_err("invalid annotations");
                assert_eq!(problems.len(), 2, "{selector:?} {address:?}");
            }
        }
    }
}
