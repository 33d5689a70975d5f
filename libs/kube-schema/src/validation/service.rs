//! Validation of Services. The API server checks separately whether their addresses and ports are free.

use std::{collections::HashSet, net::Ipv4Addr};

use minipod_proto::{names, problem::Reason};
use serde_json::Value as Json;

use super::{
    field::Field,
    formats::{self, Cidr},
};
use crate::elements;

/// The maximum number of combinations of an external IP and a port in one Service. Each is a firewall rule on every
/// node.
const EXTERNAL_PORTS: usize = 4_096;
/// The maximum number of source ranges per Service. Every node loads them again when the number of endpoints changes.
const SOURCE_RANGES: usize = 4_096;
const ONLY_FOR_BALANCERS: &str = "may only be used when `type` is 'LoadBalancer'";

pub(super) fn service(old: &Json, object: &Field) {
    let spec = object.get("spec");
    let kind = spec.get("type");
    spec.get("selector").labels();
    ports(&spec);
    if kind.is("ExternalName") {
        for field in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
            spec.get(field).forbid("may not be set for ExternalName services");
        }
        let host = |name: &str| names::dns_subdomain(name.strip_suffix('.').unwrap_or(name));
        spec.get("externalName").require("want a host name").form(host);
    } else {
        cluster_ips(old, &spec);
        families(&spec);
    }

    external_ips(old, &spec);
    if kind.is("LoadBalancer") {
        balancer(old, &spec);
    } else {
        for field in ["loadBalancerClass", "loadBalancerSourceRanges", "allocateLoadBalancerNodePorts"] {
            spec.get(field).forbid(ONLY_FOR_BALANCERS);
        }
    }

    let policy = spec.get("externalTrafficPolicy");
    let has_external_ips = kind.is("ClusterIP") && spec.get("externalIPs").is_set();
    let is_external = has_external_ips || kind.is("NodePort") || kind.is("LoadBalancer");
    policy.check(is_external || !policy.is_set(), "may only be set for externally-accessible services");
    if let Some(port) = spec.given("healthCheckNodePort") {
        let is_used = kind.is("LoadBalancer") && policy.is("Local");
        port.check(is_used, "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'");
        port.port();
    }

    spec.get("sessionAffinityConfig.clientIP.timeoutSeconds").between(1..=86_400);
    spec.get("trafficDistribution").one_of(&["PreferClose", "PreferSameZone", "PreferSameNode"]);
}

fn ports(spec: &Field) {
    let ports = spec.get("ports");
    let kind = spec.get("type");
    if !kind.is("ExternalName") && !spec.get("clusterIP").is("None") {
        ports.require("want at least one port");
    }

    let mut port_names = HashSet::new();
    let mut numbers = HashSet::new();
    let mut node_ports = HashSet::new();
    for port in ports.items() {
        let name = port.get("name");
        if ports.count() > 1 {
            name.require("want a name for each of several ports");
        }
        if name.is_set() {
            name.form(names::dns_label);
            name.unique(&mut port_names, name.text());
        }

        let protocol = port.get("protocol").text();
        let number = port.get("port");
        number.port();
        port.unique(&mut numbers, (number.number(), protocol));
        let target = port.get("targetPort");

        // `targetPort` defaults to `port`, whose error has already been reported.
        if target.json != number.json {
            target.port();
        }

        port.get("appProtocol").form(names::qualified_name);
        let Some(node_port) = port.given("nodePort") else { continue };
        node_port.port();
        node_port.unique(&mut node_ports, (node_port.number(), protocol));
        if kind.is("ClusterIP") {
            node_port.forbid("may not be used when `type` is 'ClusterIP': remove it, or use the type NodePort");
        }
    }
}

fn cluster_ips(old: &Json, spec: &Field) {
    let address = spec.get("clusterIP");
    let list = spec.get("clusterIPs");
    let addresses = list.items();
    let Some(first) = addresses.first() else { return };
    if !address.is_set() {
        return list.invalid("must be empty when `clusterIP` is not specified");
    }

    list.check(first.json == address.json, "first value must match `clusterIP`");
    list.check(addresses.len() == 1, "want one address, because this cluster has no dual-stack services");
    let stored = address.in_object(old);
    let rule = "may not change once set: keep the address, or delete the Service and create it again";
    first.check(stored.is_null() || stored == address.json, rule);

    if first.is("None") {
        let kind = spec.get("type");
        first.check(kind.is("ClusterIP"), format_args!("may not be set to 'None' for {} services", kind.text()));
    } else {
        first.ip();
    }
}

fn families(spec: &Field) {
    let families = spec.get("ipFamilies");
    let policy = spec.get("ipFamilyPolicy");

    // The cluster allocates no IP for a headless Service without a selector.
    let may_use_any = spec.get("clusterIP").is("None") && !spec.get("selector").is_set();
    let mut seen = HashSet::new();
    for family in families.items() {
        family.one_of(&["IPv4", "IPv6"]);
        family.unique(&mut seen, family.text());
        family.check(may_use_any || !family.is("IPv6"), "not configured on this cluster: want IPv4");
    }

    if policy.is("SingleStack") && families.count() > 1 {
        policy.invalid("want PreferDualStack or RequireDualStack, because ipFamilies has several values");
    }
    if policy.is("RequireDualStack") && !may_use_any {
        policy.invalid("this cluster is not configured for dual-stack services: want SingleStack or PreferDualStack");
    }
}

/// Addresses already in the stored Service remain valid. Nodes ignore those that they cannot use.
fn external_ips(old: &Json, spec: &Field) {
    let addresses = spec.get("externalIPs");
    let stored: HashSet<&Json> = elements(addresses.in_object(old)).iter().collect();
    for address in addresses.items().iter().filter(|address| !stored.contains(address.json)) {
        let Some(ip) = address.ip() else { continue };
        match formats::unreachable(ip) {
            Some(why) => address.invalid(why),
            None => address.check(!ip.is_multicast() && ip != Ipv4Addr::BROADCAST, "want the address of one machine"),
        }
    }

    let ports = spec.get("ports");
    let count = addresses.count() * ports.count();
    let stored_count = elements(addresses.in_object(old)).len() * elements(ports.in_object(old)).len();
    if count > stored_count.max(EXTERNAL_PORTS) {
        let details = format!("{count} combinations with the ports: want at most {EXTERNAL_PORTS}");
        addresses.with_reason(Reason::TooMany, details);
    }
}

fn balancer(old: &Json, spec: &Field) {
    let class = spec.get("loadBalancerClass");
    class.form(names::qualified_name);
    if spec.get("type").in_object(old) == "LoadBalancer" {
        class.check(class.in_object(old) == class.json, "may not change once set, unless the type changes too");
    }

    let sources = spec.get("loadBalancerSourceRanges");
    for range in sources.items() {
        range.check(Cidr::parse(range.text().trim()).is_some(), Cidr::WANTED);
    }
    if sources.count() > SOURCE_RANGES {
        sources.with_reason(Reason::TooMany, format_args!("{} ranges: want at most {SOURCE_RANGES}", sources.count()));
    }
}
