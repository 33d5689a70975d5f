//! The JSON of `minictl top`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use minipod_proto::v1::{Amounts, NodeUsage, UsageReport};
use serde::Serialize;

use crate::view::usage::{Layout, Order};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    items: Vec<Item<'a>>,
    /// Why nodes did not respond, by node.
    node_errors: BTreeMap<&'a str, &'a str>,
}

/// A node, a pod or a container.
#[derive(Default, Serialize)]
struct Item<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    name: &'a str,
    usage: Option<Resources>,
    #[serde(skip_serializing_if = "Option::is_none")]
    capacity: Option<Resources>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    containers: Vec<Item<'a>>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
struct Resources {
    cpu_millicores: u64,
    memory_bytes: u64,
}

impl From<Amounts> for Resources {
    fn from(amounts: Amounts) -> Self {
        Self { cpu_millicores: amounts.cpu_micros.div_ceil(1_000), memory_bytes: amounts.memory_bytes }
    }
}

pub fn report(usage: &UsageReport, layout: Layout, order: Order) -> Report<'_> {
    let mut items: Vec<Item<'_>> = match layout {
        Layout::Nodes => usage.nodes.iter().map(node).collect(),
        Layout::Pods { .. } => pods(usage),
    };
    items.sort_by_key(|item| (item.namespace, item.name));
    match order {
        Order::Name => {}
        Order::Cpu => items.sort_by_key(|item| Reverse(item.usage.map(|used| used.cpu_millicores))),
        Order::Memory => items.sort_by_key(|item| Reverse(item.usage.map(|used| used.memory_bytes))),
    }

    let unreachable = usage.nodes.iter().filter(|node| !node.problem.is_empty());
    Report { items, node_errors: unreachable.map(|node| (node.node.as_str(), node.problem.as_str())).collect() }
}

fn node(node: &NodeUsage) -> Item<'_> {
    Item {
        name: &node.node,
        usage: node.used.map(Into::into),
        capacity: node.capacity.map(Into::into),
        ..Item::default()
    }
}

fn pods(usage: &UsageReport) -> Vec<Item<'_>> {
    let mut pods: BTreeMap<(&str, &str), (Amounts, Vec<Item<'_>>)> = BTreeMap::new();
    for container in usage.nodes.iter().flat_map(|node| &node.containers) {
        let (sum, containers) = pods.entry((container.namespace.as_str(), container.pod.as_str())).or_default();
        let used = container.used.unwrap_or_default();
        sum.cpu_micros = sum.cpu_micros.saturating_add(used.cpu_micros);
        sum.memory_bytes = sum.memory_bytes.saturating_add(used.memory_bytes);
        containers.push(Item { name: &container.container, usage: Some(used.into()), ..Item::default() });
    }

    pods.into_iter()
        .map(|((namespace, name), (sum, containers))| Item {
            namespace: Some(namespace),
            name,
            usage: Some(sum.into()),
            capacity: None,
            containers,
        })
        .collect()
}
