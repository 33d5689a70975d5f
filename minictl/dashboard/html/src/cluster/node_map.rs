//! The dashboard's node map: a box with the pods of each node, and one for unscheduled pods.

use std::collections::BTreeMap;

use maud::{Html, html};

use super::FilteredCluster;
use super::tiles::{self, TileLimits};
use crate::text::{self, counted, natural_order, shell_safe_name};
use crate::widgets::{bar, command, health_counts, more_to_search, node_link, part, section, state, state_of};
use crate::{Health, NodeBox, NodeGauge, PageRoute, PodTile, ViewPart};

/// With more nodes than this, unhealthy nodes have priority for a box.
const MAX_BOXES: usize = 12;
/// The maximum number of remaining nodes in the collapsed list.
const MAX_LISTED: usize = 100;
const MULTI_NODE_LIMITS: TileLimits = TileLimits { named: 4, single: 48, stacks: 9 };
const SINGLE_NODE_LIMITS: TileLimits = TileLimits { named: 50, single: 500, stacks: 100 };

/// A node with its pods.
#[derive(Default)]
struct NodeWithPods<'a> {
    name: &'a str,
    /// `None` if the node is deleted, or could not be read.
    facts: Option<&'a NodeBox>,
    pods: Vec<&'a PodTile>,
}

impl NodeWithPods<'_> {
    fn health(&self) -> Health {
        self.facts.map_or(Health::Neutral, |facts| facts.state.health)
    }

    fn worst_pod(&self) -> Health {
        self.pods.iter().map(|pod| pod.state.health).min().unwrap_or_default()
    }
}

pub(super) fn nodes(filtered: &FilteredCluster) -> Html {
    let view = filtered.view;
    let (waiting, nodes) = by_node(filtered);
    let (boxes, rest) = nodes.split_at(nodes.len().min(MAX_BOXES));
    let of_pods = boxes.iter().filter(|node| node.facts.is_some_and(|facts| facts.is_use_of_pods));
    let of_pods = Vec::from_iter(of_pods.map(|node| node.name));
    let is_of_machine = |facts: &NodeBox| !facts.is_use_of_pods && facts.memory_bytes.used.is_some();
    let are_all_of_pods = !of_pods.is_empty() && !boxes.iter().any(|node| node.facts.is_some_and(is_of_machine));
    let body = html! {
        @if view.nodes.shown().is_some_and(Vec::is_empty) {
            p.absent { "The cluster has no node yet. This command prints the line that adds a machine: "
                (command("minictl token create")) }
        } @else if view.nodes.shown().is_some() && nodes.is_empty() {
            p.absent { @if filtered.node.is_some() { "The cluster has no such node." } @else { "No pod has a node." } }
        }
        @if !matches!(view.nodes, ViewPart::NotAllowed) { (part(&view.nodes, "the nodes", |_| html! {})) }
        (part(&view.pods, "the pods", |_| html! {}))
        div.picture id="picture" {
            @for node in boxes { (node_box(node, nodes.len() == 1, view.pods.shown().is_some())) }
        }
        @if !waiting.is_empty() {
            div.card.node.waiting id="waiting" {
                div.title { h3 { "Without a node" } span.quiet { (counted(waiting.len(), "pod")) } }
                (tiles::pods(&waiting, TileLimits { single: 0, ..MULTI_NODE_LIMITS }, true))
            }
        }
        @if !rest.is_empty() { (remaining_nodes(rest)) }
        @if matches!(view.nodes, ViewPart::NotAllowed) {
            p.note.absent.locked { "You may not read the nodes, so the boxes show only your pods." }
        }
        @if !filtered.pods.is_empty() {
            p.note.legend {
                span { "A tile is a pod. Its size shows the memory that it requests or uses." }
                @if are_all_of_pods {
                    " " span { "A bar for CPU or memory shows the use of the pods, not of the machine." }
                } @else if !of_pods.is_empty() {
                    " " span {
                        "The CPU and memory bars of " (of_pods.join(", "))
                        " show the use of the pods, not of the machine."
                    }
                }
                @if boxes.iter().any(|node| node.facts.is_some_and(has_request_marker)) {
                    " " span { "The mark on a bar shows how much the pods request." }
                }
            }
        }
    };

    let same_command = match filtered.node {
        _ if filtered.namespace.is_some() || matches!(view.nodes, ViewPart::NotAllowed) => {
            format!("minictl get pods -o wide {}", filtered.namespace_flag())
        }
        Some(node) => format!("minictl describe node {}", shell_safe_name(node)),
        None if are_all_of_pods => "minictl top pods -A".to_owned(),
        None => "minictl top nodes".to_owned(),
    };
    section("nodes", if filtered.node.is_some() { "Pods" } else { "Nodes" }, &same_command, body)
}

/// The unscheduled pods, and the nodes in display order.
fn by_node<'a>(filtered: &FilteredCluster<'a>) -> (Vec<&'a PodTile>, Vec<NodeWithPods<'a>>) {
    let mut by_name = BTreeMap::<&str, NodeWithPods>::new();
    for pod in &filtered.pods {
        by_name.entry(&pod.node).or_default().pods.push(pod);
    }

    let waiting = by_name.remove("").unwrap_or_default().pods;
    for node in filtered.view.nodes.shown().into_iter().flatten() {
        if !filtered.is_filtered() || filtered.node == Some(&node.name) || by_name.contains_key(node.name.as_str()) {
            by_name.entry(&node.name).or_default().facts = Some(node);
        }
    }

    let mut nodes: Vec<_> = by_name.into_iter().map(|(name, node)| NodeWithPods { name, ..node }).collect();
    nodes.sort_by_key(|node| natural_order(node.name));
    if nodes.len() > MAX_BOXES {
        nodes.sort_by_cached_key(|node| (node.health().min(node.worst_pod()).urgency(), node.health().urgency()));
    }
    (waiting, nodes)
}

fn node_box(node: &NodeWithPods, is_alone: bool, are_pods_known: bool) -> Html {
    let limits = match node.health() {
        _ if is_alone => SINGLE_NODE_LIMITS,
        // The pods of an unreachable node all have the same problem, so their names would add nothing.
        Health::Failing => TileLimits { named: 0, ..MULTI_NODE_LIMITS },
        _ => MULTI_NODE_LIMITS,
    };
    html! {
        div.card.node.(node.health().class()) data-key=(node.name) {
            div.title {
                h3 title=(node.name) { (node_link(node.name)) }
                @if are_pods_known { span.quiet { (counted(node.pods.len(), "pod")) } }
                @if let Some(facts) = node.facts { (state_of(&facts.state)) }
            }
            @if let Some(facts) = node.facts {
                div.gauges {
                    (gauge("CPU", facts.cpu_millis, text::cpu))
                    (gauge("Memory", facts.memory_bytes, text::memory))
                    (gauge("Disk", facts.disk_bytes, text::memory))
                }
            }
            (tiles::pods(&node.pods, limits, false))
        }
    }
}

/// Where to mark the resource requests on the bar. A marker at zero would look like a rendering glitch.
fn request_marker(gauge: NodeGauge) -> Option<u64> {
    gauge.requested.filter(|requested| *requested > 0)
}

fn has_request_marker(node: &NodeBox) -> bool {
    request_marker(node.cpu_millis).or(request_marker(node.memory_bytes)).is_some()
}

fn gauge(title: &str, gauge: NodeGauge, amount: fn(u64) -> String) -> Html {
    let NodeGauge { capacity, requested, used } = gauge;
    let requests = requested.map(|requested| format!("The pods request {}.", amount(requested)));
    html! {
        @if capacity > 0 {
            div.gauge title=[requests.as_ref()] {
                p {
                    span.quiet { (title) } " "
                    span {
                        @if let Some(used) = used {
                            strong { (text::format_percentage(used, capacity)) }
                        } @else {
                            span aria-hidden="true" { "?" } span.unseen { "an unknown part" }
                        }
                        span.quiet { " of " (amount(capacity)) }
                    }
                    @if let Some(requests) = &requests { span.unseen { ". " (requests) } }
                }
                (bar(used, request_marker(gauge), capacity))
            }
        }
    }
}

fn remaining_nodes(nodes: &[NodeWithPods]) -> Html {
    let pods = || nodes.iter().flat_map(|node| &node.pods);
    html! {
        details.card.further id="more-nodes" {
            summary {
                strong { (counted(nodes.len(), "more node")) } " "
                (health_counts(nodes.iter().map(NodeWithPods::health))) " "
                strong { "with " (counted(pods().count(), "pod")) } " "
                (health_counts(pods().map(|pod| pod.state.health)))
            }
            ul {
                @for node in nodes.iter().take(MAX_LISTED) {
                    @let unhealthy =
                        node.pods.iter().map(|pod| pod.state.health).filter(|health| health.is_unhealthy());
                    li data-key=(node.name) {
                        a href=(PageRoute::Node(node.name.to_owned()).href()) title=(node.name) {
                            (state(node.health(), node.name))
                            @if let Some(facts) = node.facts { span.unseen { ", " (text::truncate_message(&facts.state.text)) } }
                            " "
                            small { (health_counts(unhealthy)) (counted(node.pods.len(), "pod")) }
                        }
                    }
                }
            }
            (more_to_search(nodes.len(), MAX_LISTED, "node"))
        }
    }
}
