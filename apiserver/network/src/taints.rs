//! Keeps new pods off the nodes whose pod network is cut off, with a `NoSchedule` taint. [`NetworkDiagnosis`] decides
//! which nodes these are.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue, writes::write_unless_changed};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_diagnosis::network::{NetworkDiagnosis, TAINT_VALUE, is_cut_off_taint, reports_failure};
use minipod_proto::{
    Kind, Resource,
    encryption::NETWORK_UNAVAILABLE_TAINT,
    v1::{Node, Taint, Time},
};

/// The reports by and about a node are outdated for this long after it has become ready.
const SETTLE_MS: i64 = 15_000;
/// How often to decide again while any node reports a failure. Changes of the other nodes matter too, but are frequent.
const RECHECK_EVERY: Duration = Duration::from_secs(3);

/// Reconciles all nodes in a single task, because the blame depends on all reports.
pub(crate) struct NetworkTaintController {
    pub registry: Arc<Registry>,
}

impl Controller for NetworkTaintController {
    type Key = ();

    const NAME: &'static str = "network_taints";

    fn watches(kind: Kind) -> bool {
        kind == Kind::Node
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<()>) {
        if change.after.is_some_and(|entry| is_involved_entry(entry)) {
            queue.push(());
        }
    }

    async fn reconcile(&self, (): &(), _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let entries = self.registry.cache.all(Kind::Node);
        let nodes: Vec<&Node> = entries.iter().filter_map(|entry| entry.object.as_node()).collect();
        for node in changed_nodes(&nodes, self.registry.now()) {
            if !write_unless_changed(&self.registry, node.into(), UpdateDecision::put).await? {
                return Ok(TaskOutcome::Outdated);
            }
        }

        let is_busy = nodes.iter().any(|node| is_involved(node));
        Ok(if is_busy { TaskOutcome::again_after(RECHECK_EVERY) } else { TaskOutcome::DONE })
    }
}

fn is_involved_entry(entry: &CachedObject) -> bool {
    entry.object.peek().as_node().is_some_and(is_involved)
}

fn is_involved(node: &Node) -> bool {
    reports_failure(node) || has_own_taint(node)
}

fn has_own_taint(node: &Node) -> bool {
    node.spec().taints.iter().any(is_cut_off_taint)
}

/// The nodes that lose or get the taint. Those that lose it come first, so that not all nodes have it in between.
fn changed_nodes(nodes: &[&Node], now: Time) -> Vec<Node> {
    let is_settled = |node: &&Node| {
        let ready_since = node.condition("Ready").and_then(|ready| ready.last_transition_time);
        // A time in the future comes from a wrong clock.
        !ready_since.is_some_and(|since| (0..SETTLE_MS).contains(&(now.unix_ms() - since.unix_ms())))
    };
    // A new taint needs settled reports, and a node that takes the pods instead. An existing one stays while that node
    // is drained or restarts, because its pods would move to the broken node.
    let settled = NetworkDiagnosis::new(nodes.iter().copied().filter(is_settled));
    let to_keep = NetworkDiagnosis::new(nodes.iter().copied()).cut_off_nodes();
    let to_add = if settled.has_open_node() { settled.cut_off_nodes() } else { BTreeSet::new() };

    let mut recovered = Vec::new();
    let mut tainted = Vec::new();
    for &node in nodes {
        // A node cannot have two taints with the same key and effect, and a user's has the same result.
        let is_equivalent = |taint: &Taint| taint.key == NETWORK_UNAVAILABLE_TAINT && taint.effect == "NoSchedule";
        let is_cut_off = to_keep.contains(node.name());
        if is_cut_off && to_add.contains(node.name()) && !node.spec().taints.iter().any(is_equivalent) {
            let mut node = node.clone();
            node.spec_mut().taints.push(Taint {
                key: NETWORK_UNAVAILABLE_TAINT.to_owned(),
                value: TAINT_VALUE.to_owned(),
                effect: "NoSchedule".to_owned(),
                time_added: Some(now),
            });
            tainted.push(node);
        } else if !is_cut_off && has_own_taint(node) {
            let mut node = node.clone();
            node.spec_mut().taints.retain(|taint| !is_cut_off_taint(taint));
            recovered.push(node);
        }
    }

    recovered.extend(tainted);
    recovered
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::PodPathFailure;

    use super::*;

    const NOW_S: i64 = 1_000;

    fn node(notation: &str) -> Node {
        let mut words = notation.split_whitespace();
        let mut node = Node::default();
        node.meta_mut().name = words.next().expect("a name").to_owned();

        let mut ready_since_s = 0;
        for word in words {
            match word {
                "broken" => {
                    let failure = PodPathFailure { lacks_own_pods: true, ..PodPathFailure::default() };
                    node.status_mut().warnings.get_or_insert_default().pod_path = Some(failure);
                }
                "cordoned" => node.spec_mut().unschedulable = true,
                "new" => ready_since_s = NOW_S - 1,
                "ahead" => ready_since_s = NOW_S + 1_000,
                value => node.spec_mut().taints.push(Taint {
                    key: NETWORK_UNAVAILABLE_TAINT.to_owned(),
                    value: value.to_owned(),
                    effect: "NoSchedule".to_owned(),
                    ..Taint::default()
                }),
            }
        }

        node.status_mut().set_condition("Ready", "True", "", "", Time::from_unix(ready_since_s, 0));
        node
    }

    #[test]
    fn the_taint_follows_the_failure_and_a_users_taint_stays() {
        for (cluster, want) in [
            ("a broken; b", "a:cut-off"),
            ("a broken ahead; b", "a:cut-off"),
            ("a broken new; b", ""),
            ("a broken cut-off; b", ""),
            ("a broken; b cordoned", ""),
            ("a broken cut-off; b cordoned", ""),
            ("a broken cut-off new; b new", ""),
            ("a broken cut-off", "a:"),
            ("a cut-off; b", "a:"),
            ("a broken; b cut-off", "b: a:cut-off"),
            ("a broken cut-off; b broken", "a:"),
            ("a broken mine; b", ""),
            ("a mine; b", ""),
        ] {
            let nodes: Vec<Node> = cluster.split(';').map(node).collect();
            let changed = changed_nodes(&Vec::from_iter(&nodes), Time::from_unix(NOW_S, 0));
            let described = changed.iter().map(|node| {
                let values: String = node.spec().taints.iter().map(|taint| taint.value.as_str()).collect();
                format!("{}:{values}", node.name())
            });
            assert_eq!(described.collect::<Vec<_>>().join(" "), want, "{cluster}");
        }
    }
}
