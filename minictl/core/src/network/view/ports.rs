//! The ports that the cluster opens on its machines: the table and the JSON of `minictl network ports`, and the
//! summaries in other commands.

use std::collections::BTreeSet;

use minipod_proto::Kind;
use minipod_proto::v1::open_port::Scope;
use minipod_proto::v1::{OpenPort, OpenPortList};
use serde::Serialize;

use crate::view::table::Table;

/// Who can reach the port's address. `None` for a DNS name, and for a value of a later release.
pub fn scope(port: &OpenPort) -> Option<&'static str> {
    match port.scope() {
        Scope::Public => Some("public"),
        Scope::Private => Some("private"),
        Scope::Loopback => Some("loopback"),
        Scope::Unspecified => None,
    }
}

/// The port as in `5432/TCP`. A pod in the host network can listen on `any` port.
pub fn number(port: &OpenPort) -> String {
    if port.port == 0 { "any".to_owned() } else { format!("{}/{}", port.port, port.protocol) }
}

/// The owner as in `service shop/db`, or the name of a daemon.
pub fn owner(port: &OpenPort) -> String {
    format!("{} {}", port.owner_kind.to_lowercase(), port.owner).trim().to_owned()
}

/// Whether the host firewall applies, as in `bypasses ufw`.
pub fn firewall(port: &OpenPort) -> String {
    match (port.host_firewall_applies, port.host_firewall.as_str()) {
        (true, "") => "applies".to_owned(),
        (true, name) => format!("{name} applies"),
        (false, "") => "bypassed".to_owned(),
        (false, name) => format!("{name} bypassed"),
    }
}

/// The clients that may connect.
pub fn clients(port: &OpenPort) -> String {
    match (port.has_source_ranges, port.source_ranges.is_empty()) {
        (false, _) => "all".to_owned(),
        (true, true) => "none".to_owned(),
        (true, false) => port.source_ranges.join(","),
    }
}

pub(crate) fn table(ports: &[OpenPort]) -> Table {
    let mut table = Table::new(&["NODE", "ADDRESS", "SCOPE", "PORT", "VIA", "OWNER", "HOST FIREWALL", "CLIENTS"]);
    for port in ports {
        let node = if port.node.is_empty() { "<none>" } else { &port.node };
        table.row([
            node.to_owned(),
            port.address.clone(),
            scope(port).unwrap_or("<unknown>").to_owned(),
            number(port),
            port.via.clone(),
            owner(port),
            firewall(port),
            clients(port),
        ]);
    }
    table
}

/// The table for a machine that has not joined yet.
pub fn preview_table(ports: &[OpenPort]) -> Table {
    let mut table = Table::new(&["ADDRESS", "PORT", "VIA", "OWNER", "HOST FIREWALL", "CLIENTS"]);
    for port in ports {
        let address = if port.address.is_empty() { "all" } else { &port.address };
        table.row([address.to_owned(), number(port), port.via.clone(), owner(port), firewall(port), clients(port)]);
    }
    table
}

fn is_public_service_port(port: &OpenPort) -> bool {
    port.scope() == Scope::Public && port.owner_kind == Kind::Service.name()
}

/// Says how many ports of Services are open at public addresses, if any are. A port on several nodes counts once.
pub(crate) fn public_summary(list: &OpenPortList) -> Option<String> {
    let public = list.ports.iter().filter(|port| is_public_service_port(port));
    let distinct: BTreeSet<_> = public.map(|port| (&port.owner, &port.protocol, port.port)).collect();
    let ports = match distinct.len() {
        0 => return None,
        1 => "1 Service port is".to_owned(),
        count => format!("{count} Service ports are"),
    };

    let bound = if list.omitted > 0 { "at least " } else { "" };
    Some(format!("{bound}{ports} open at public addresses; see: minictl network ports --public"))
}

/// The commands that close public ports of Services. Empty if there is none that they would close.
pub(crate) fn restriction_hint(ports: &[OpenPort]) -> String {
    let can_restrict =
        |port: &&OpenPort| matches!(port.via.as_str(), "LoadBalancer" | "NodePort") && !port.node.is_empty();
    let Some(port) = ports.iter().filter(can_restrict).find(|port| is_public_service_port(port)) else {
        return String::new();
    };

    let (namespace, name) = port.owner.split_once('/').unwrap_or_default();
    format!(
        "To keep a Service off public nodes:\n  \
         minictl annotate service {name} -n {namespace} --overwrite minipod.dev/publish-on=minipod.dev/public=false\n\
         To let a node publish only the Services that ask for it:\n  \
         minictl label node {} --overwrite minipod.dev/publish=requested",
        port.node
    )
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report<'a> {
    items: Vec<PortReport<'a>>,
    omitted_count: u32,
    warnings: &'a [String],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PortReport<'a> {
    node: Option<&'a str>,
    site: Option<&'a str>,
    address: &'a str,
    scope: Option<&'static str>,
    protocol: &'a str,
    /// `None`: any port of a pod in the host network.
    port: Option<u32>,
    via: &'a str,
    owner_kind: Option<&'a str>,
    owner: Option<&'a str>,
    host_firewall_applies: bool,
    host_firewall: Option<&'a str>,
    /// `None`: all clients may connect.
    source_ranges: Option<&'a [String]>,
}

pub(crate) fn report(list: &OpenPortList) -> Report<'_> {
    Report {
        items: list.ports.iter().map(port_report).collect(),
        omitted_count: list.omitted,
        warnings: &list.warnings,
    }
}

fn port_report(port: &OpenPort) -> PortReport<'_> {
    PortReport {
        node: unless_empty(&port.node),
        site: unless_empty(&port.site),
        address: &port.address,
        scope: scope(port),
        protocol: &port.protocol,
        port: (port.port != 0).then_some(port.port),
        via: &port.via,
        owner_kind: unless_empty(&port.owner_kind),
        owner: unless_empty(&port.owner),
        host_firewall_applies: port.host_firewall_applies,
        host_firewall: unless_empty(&port.host_firewall),
        source_ranges: port.has_source_ranges.then_some(port.source_ranges.as_slice()),
    }
}

fn unless_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(node: &str, scope: Scope, owner_kind: &str, number: u32) -> OpenPort {
        OpenPort {
            node: node.into(),
            scope: scope.into(),
            owner_kind: owner_kind.into(),
            port: number,
            ..OpenPort::default()
        }
    }

    #[test]
    fn the_summary_counts_each_public_service_port_once() {
        let others = [port("a", Scope::Private, "Service", 1), port("a", Scope::Public, "", 2)];
        let [on_a, on_b] = ["a", "b"].map(|node| port(node, Scope::Public, "Service", 3));
        let second = port("a", Scope::Public, "Service", 4);

        for (public, omitted, want) in [
            (vec![], 0, None),
            (vec![on_a.clone(), on_b], 0, Some("1 Service port is")),
            (vec![on_a, second], 7, Some("at least 2 Service ports are")),
        ] {
            let list = OpenPortList { ports: [&others[..], &public].concat(), omitted, warnings: Vec::new() };
            let want =
                want.map(|start| format!("{start} open at public addresses; see: minictl network ports --public"));
            assert_eq!(public_summary(&list), want);
        }
    }
}
