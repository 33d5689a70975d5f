//! The tables of `minictl top`. Column titles and units match kubectl's.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use minipod_proto::v1::{Amounts, UsageReport};

use super::table::Table;

/// The order of the lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Order {
    /// By name.
    Name,
    /// By CPU usage.
    Cpu,
    /// By memory usage.
    Memory,
}

/// What each line of the table shows: a node, a pod or a container.
#[derive(Debug, Clone, Copy)]
pub enum Layout {
    /// Each line shows a node.
    Nodes,
    /// Each line shows a pod, or one container of a pod.
    Pods {
        /// Whether the first column has the namespace.
        has_namespaces: bool,
        /// Whether each container has its own line.
        has_containers: bool,
    },
}

/// The cells of a line, and the resource usage by which the line is sorted. The usage is `None` for a node that has not
/// responded.
type Line = (Vec<String>, Option<Amounts>);

/// The table of a report.
pub fn table(report: &UsageReport, layout: Layout, order: Order) -> Table {
    let (titles, mut lines) = match layout {
        Layout::Nodes => (vec!["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"], node_lines(report)),
        Layout::Pods { has_namespaces, has_containers } => {
            let names = [has_namespaces.then_some("NAMESPACE"), has_containers.then_some("POD"), Some("NAME")];
            let titles = names.into_iter().flatten().chain(["CPU(cores)", "MEMORY(bytes)"]).collect();
            (titles, pod_lines(report, has_namespaces, has_containers))
        }
    };
    lines.sort_by(|one, other| one.0.cmp(&other.0));
    match order {
        Order::Name => {}
        Order::Cpu => lines.sort_by_key(|(_, used)| Reverse(used.map(|used| used.cpu_micros))),
        Order::Memory => lines.sort_by_key(|(_, used)| Reverse(used.map(|used| used.memory_bytes))),
    }

    let mut table = Table::new(&titles);
    lines.into_iter().for_each(|(cells, _)| table.row(cells));
    table
}

fn node_lines(report: &UsageReport) -> Vec<Line> {
    let percent = |part: u64, all: u64| format!("{}%", part.saturating_mul(100).checked_div(all).unwrap_or(0));
    let lines = report.nodes.iter().map(|node| {
        let figures = match node.used.zip(node.capacity) {
            Some((used, all)) => [
                cpu(used),
                percent(used.cpu_micros, all.cpu_micros),
                memory(used),
                percent(used.memory_bytes, all.memory_bytes),
            ],
            None => ["<unknown>"; 4].map(str::to_owned),
        };
        (std::iter::once(node.node.clone()).chain(figures).collect(), node.used)
    });
    lines.collect()
}

fn pod_lines(report: &UsageReport, has_namespaces: bool, has_containers: bool) -> Vec<Line> {
    let mut sums: BTreeMap<Vec<&String>, Amounts> = BTreeMap::new();
    for one in report.nodes.iter().flat_map(|node| &node.containers) {
        let names =
            [has_namespaces.then_some(&one.namespace), Some(&one.pod), has_containers.then_some(&one.container)];
        let sum = sums.entry(names.into_iter().flatten().collect()).or_default();
        let used = one.used.unwrap_or_default();
        sum.cpu_micros = sum.cpu_micros.saturating_add(used.cpu_micros);
        sum.memory_bytes = sum.memory_bytes.saturating_add(used.memory_bytes);
    }

    let line = |(names, used): (Vec<&String>, Amounts)| {
        (names.into_iter().cloned().chain([cpu(used), memory(used)]).collect(), Some(used))
    };
    sums.into_iter().map(line).collect()
}

/// The CPU usage in millicores. This function and `memory` round up, so that 0 means no usage at all.
fn cpu(used: Amounts) -> String {
    format!("{}m", used.cpu_micros.div_ceil(1_000))
}

fn memory(used: Amounts) -> String {
    format!("{}Mi", used.memory_bytes.div_ceil(1 << 20))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{ContainerUsage, NodeUsage};

    use super::*;

    fn amounts(milli: u64, mebibytes: u64) -> Option<Amounts> {
        Some(Amounts { cpu_micros: milli * 1_000, memory_bytes: mebibytes << 20 })
    }

    #[test]
    fn lines_are_summed_and_sorted() {
        let container = |pod: &str, container: &str, used| ContainerUsage {
            namespace: "ns".into(),
            pod: pod.into(),
            container: container.into(),
            used,
            cpu_counter: None,
        };
        let containers = vec![
            container("b", "x", amounts(9, 1)),
            container("b", "y", amounts(2, 1)),
            container("a", "x", amounts(10, 30)),
        ];

        let used = amounts(500, 256);
        let capacity = amounts(2_000, 512);
        let nodes = vec![
            NodeUsage { node: "two".into(), used, capacity, containers, ..NodeUsage::default() },
            NodeUsage { node: "one".into(), problem: "silent".into(), ..NodeUsage::default() },
        ];

        let pods = |is_detailed| Layout::Pods { has_namespaces: is_detailed, has_containers: is_detailed };
        for (layout, order, expected) in [
            (pods(false), Order::Name, "a 10m 30Mi b 11m 2Mi"),
            (pods(false), Order::Cpu, "b 11m 2Mi a 10m 30Mi"),
            (pods(false), Order::Memory, "a 10m 30Mi b 11m 2Mi"),
            (pods(true), Order::Cpu, "ns a x 10m 30Mi ns b x 9m 1Mi ns b y 2m 1Mi"),
            (Layout::Nodes, Order::Cpu, "two 500m 25% 256Mi 50% one <unknown> <unknown> <unknown> <unknown>"),
        ] {
            let shown = table(&UsageReport { nodes: nodes.clone() }, layout, order).render(false);
            assert_eq!(shown.split_whitespace().collect::<Vec<_>>().join(" "), expected, "{layout:?} {order:?}");
        }
    }
}
