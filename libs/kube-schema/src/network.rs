//! Validates Services, their endpoints, and NetworkPolicies.

use std::{collections::HashSet, net::IpAddr};

use minipod_proto::names;
use serde_json::Value as Json;

use crate::{Trail, elements, rules::selector, text};

fn is_port(number: &Json) -> bool {
    number.as_u64().is_some_and(|number| (1..=65_535).contains(&number))
}

/// The most combinations of an external IP and a port in one Service. Each is a rule on every node.
const EXTERNAL_PORTS: usize = 4_096;

/// Addresses that the stored spec `old` has already stay valid. Nodes ignore those that they cannot use.
fn external_ips(trail: &mut Trail, old: &Json, spec: &Json) {
    let stored: HashSet<&Json> = elements(&old["externalIPs"]).iter().collect();
    for (index, address) in elements(&spec["externalIPs"]).iter().enumerate() {
        let is_special = |ip: IpAddr| match ip.to_canonical() {
            IpAddr::V4(ip) => {
                ip.is_loopback() || ip.is_unspecified() || ip.is_link_local() || ip.is_multicast() || ip.is_broadcast()
            }
            IpAddr::V6(ip) => {
                ip.is_loopback() || ip.is_unspecified() || ip.is_unicast_link_local() || ip.is_multicast()
            }
        };
        trail.expect(
            stored.contains(address) || text(address).parse().is_ok_and(|ip| !is_special(ip)),
            &format!("externalIPs[{index}]"),
            address,
            "an IP address that other machines can use, and no loopback, link-local or multicast address",
        );
    }
    let count = |spec: &Json| elements(&spec["externalIPs"]).len() * elements(&spec["ports"]).len();
    if count(spec) > count(old).max(EXTERNAL_PORTS) {
        let problem = format!("found {} combinations with the ports: want at most {EXTERNAL_PORTS}", count(spec));
        trail.field("externalIPs", |trail| trail.problem(problem));
    }
}

/// `old` is the stored spec, or null for a new Service.
pub(crate) fn service(trail: &mut Trail, old: &Json, spec: &Json) {
    let (ports, name, kind) = (elements(&spec["ports"]), &spec["externalName"], text(&spec["type"]));
    let needs_ports = kind != "ExternalName" && spec["clusterIP"] != "None";
    trail.expect(!needs_ports || !ports.is_empty(), "ports", &spec["ports"], "at least one port");
    let is_name = names::dns_subdomain(text(name).trim_end_matches('.')).is_ok();
    trail.expect(kind != "ExternalName" || is_name, "externalName", name, "a host name in lower case");
    let needs_address = matches!(kind, "NodePort" | "LoadBalancer");
    trail.expect(
        !needs_address || spec["clusterIP"] != "None",
        "clusterIP",
        &spec["clusterIP"],
        "an address for this type",
    );
    // minipod does not filter clients by address. It refuses this field, because ignoring it would open the port to
    // everybody.
    let sources = &spec["loadBalancerSourceRanges"];
    let is_open = elements(sources).is_empty()
        || elements(sources).contains(&"0.0.0.0/0".into())
        || !spec["loadBalancerClass"].is_null();
    trail.expect(
        is_open,
        "loadBalancerSourceRanges",
        sources,
        "none, because minipod does not limit the clients of a LoadBalancer",
    );
    external_ips(trail, old, spec);
    let (mut names, mut numbers) = (HashSet::new(), HashSet::new());
    for (index, port) in ports.iter().enumerate() {
        let (name, target) = (&port["name"], &port["targetPort"]);
        let is_named =
            (ports.len() == 1 && name.is_null()) || (names::dns_label(text(name)).is_ok() && names.insert(name));
        trail.expect(is_named, &format!("ports[{index}].name"), name, "a DNS label that no other port has");
        for field in ["port", "nodePort"].into_iter().filter(|field| *field == "port" || !port[field].is_null()) {
            let is_own = is_port(&port[field]) && numbers.insert((field, &port[field], &port["protocol"]));
            trail.expect(
                is_own,
                &format!("ports[{index}].{field}"),
                &port[field],
                "1 to 65535, and not that of another port",
            );
        }
        let is_target = *target == port["port"] || is_port(target) || names::port_name(text(target)).is_ok();
        trail.expect(
            is_target,
            &format!("ports[{index}].targetPort"),
            target,
            "1 to 65535, or the name of a container's port",
        );
    }
}

pub(crate) fn endpoints(trail: &mut Trail, endpoints: &Json) {
    for (index, subset) in elements(&endpoints["subsets"]).iter().enumerate() {
        for list in ["addresses", "notReadyAddresses"] {
            for (number, address) in elements(&subset[list]).iter().enumerate() {
                endpoint_address(trail, &format!("subsets[{index}].{list}[{number}].ip"), &address["ip"]);
            }
        }
    }
}

pub(crate) fn endpoint_slice(trail: &mut Trail, slice: &Json) {
    if slice["addressType"] == "FQDN" {
        return;
    }
    for (index, endpoint) in elements(&slice["endpoints"]).iter().enumerate() {
        for (number, address) in elements(&endpoint["addresses"]).iter().enumerate() {
            endpoint_address(trail, &format!("endpoints[{index}].addresses[{number}]"), address);
        }
    }
}

/// A link-local address would lead to a service of the client's own node, such as its nameserver.
fn endpoint_address(trail: &mut Trail, path: &str, address: &Json) {
    let is_usable = text(address).parse::<IpAddr>().is_ok_and(|ip| match ip.to_canonical() {
        IpAddr::V4(ip) => !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_unicast_link_local(),
    });
    trail.expect(is_usable, path, address, "an IP address that is not link-local");
}

pub(crate) fn policy(trail: &mut Trail, spec: &Json) {
    selectors(trail, spec);
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        // Each rule may need a list of all pods on each node.
        let count = elements(&spec[direction]).len();
        if count > 250 {
            trail.field(direction, |trail| trail.problem(format!("has {count} rules, want at most 250")));
        }
        for (index, rule) in elements(&spec[direction]).iter().enumerate() {
            for (number, one) in elements(&rule[peers]).iter().enumerate() {
                trail.field(&format!("{direction}[{index}].{peers}[{number}]"), |trail| peer(trail, one));
            }
            for (number, one) in elements(&rule["ports"]).iter().enumerate() {
                let (first, last) = (&one["port"], &one["endPort"]);
                let path = format!("{direction}[{index}].ports[{number}]");
                let is_first = first.is_null() || is_port(first) || names::port_name(text(first)).is_ok();
                trail.expect(is_first, &format!("{path}.port"), first, "1 to 65535, or the name of a container's port");
                let is_last = last.is_null() || (is_port(first) && is_port(last) && last.as_u64() >= first.as_u64());
                trail.expect(is_last, &format!("{path}.endPort"), last, "a number from `port` to 65535");
            }
        }
    }
}

fn selectors(trail: &mut Trail, parent: &Json) {
    for name in ["podSelector", "namespaceSelector"].into_iter().filter(|name| !parent[name].is_null()) {
        selector(&parent[name]).err().into_iter().for_each(|why| trail.field(name, |trail| trail.problem(why)));
    }
}

fn peer(trail: &mut Trail, peer: &Json) {
    selectors(trail, peer);
    let block = &peer["ipBlock"];
    if block.is_null() == (peer["podSelector"].is_null() && peer["namespaceSelector"].is_null()) {
        trail.problem("want either ipBlock or selectors");
    }
    for range in block.get("cidr").into_iter().chain(elements(&block["except"])) {
        let parsed =
            text(range).split_once('/').and_then(|(ip, bits)| ip.parse::<IpAddr>().ok().zip(bits.parse::<u8>().ok()));
        let is_range = parsed.is_some_and(|(ip, bits)| bits <= if ip.is_ipv4() { 32 } else { 128 });
        trail.expect(is_range, "ipBlock", range, "a range such as 192.0.2.0/24");
    }
}
