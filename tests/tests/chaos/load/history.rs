//! Watches pods and nodes during a chaos test. Checks that each binding is valid (invariant R of
//! `docs/development/chaos.md`), and that a failover pod, one that is replaced when its node is lost, never runs twice
//! (invariant S).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fastrand::Rng;
use minipod_client::Query;
use minipod_proto::v1::{Node, Pod};
use minipod_proto::{Resource, node_loss, resources};
use minipod_tests::kernel;

use super::{Load, Observation};
use crate::journal::lock;
use crate::pods::gang_of;
use crate::run::NODE_MILLICORES;

/// The history of the pods, as a watcher has seen it.
#[derive(Debug, Default)]
pub struct PodHistory {
    /// The node of each pod that was ever bound, by uid.
    pub nodes: BTreeMap<String, String>,
    /// The CPU request of each pod that currently occupies capacity on its node, by uid. No resize in these tests
    /// changes it.
    millicores: BTreeMap<String, i64>,
    /// The revision of each gang's binding; `None` if it was only seen in a list.
    gangs: BTreeMap<String, Option<i64>>,
    /// The uid of each failover pod, by name.
    failover_pods: BTreeMap<String, String>,
}

impl PodHistory {
    fn listed(&mut self, pods: &[Pod]) -> Result<(), String> {
        self.millicores.clear();
        let bound = pods.iter().filter(|pod| pod.node_name().is_some());
        self.gangs.extend(bound.filter_map(gang_of).map(|gang| (gang.to_owned(), None)));
        pods.iter().try_for_each(|pod| self.written(pod))
    }

    fn written(&mut self, pod: &Pod) -> Result<(), String> {
        let name = pod.name();
        let uid = pod.uid();
        let revision = pod.revision();
        let before = self.nodes.get(uid).cloned();
        if let Some(before) = before.as_ref().filter(|before| pod.node_name() != Some(before)) {
            return Err(format!("R: the pod {name} was bound to {before}, and to {:?} at {revision}", pod.node_name()));
        }

        let Some(node) = pod.node_name() else { return Ok(()) };
        self.nodes.insert(uid.to_owned(), node.to_owned());
        if let Some(gang) = gang_of(pod).filter(|_| before.is_none())
            && let Some(first) =
                self.gangs.entry(gang.to_owned()).or_insert(Some(revision)).filter(|at| *at != revision)
        {
            return Err(format!("R: the gang {gang} was bound in parts, at revisions {first} and {revision}"));
        }

        if pod.is_terminal() {
            self.millicores.remove(uid);
            return Ok(());
        }

        self.millicores.insert(uid.to_owned(), resources::pod_requests(pod.spec()).expect("valid").get("cpu"));
        let used: i64 = self.millicores.iter().filter(|(uid, _)| self.nodes[*uid] == node).map(|(_, cpu)| cpu).sum();
        if used > NODE_MILLICORES {
            return Err(format!(
                "R: the pods of {node} request {used}m of {NODE_MILLICORES}m CPU at revision {revision}"
            ));
        }

        Ok(())
    }

    /// If this pod replaces a failover pod, returns the old pod's uid.
    fn replaced_by(&mut self, pod: &Pod) -> Option<String> {
        node_loss::wish(pod)?;
        self.failover_pods.insert(pod.name().to_owned(), pod.uid().to_owned()).filter(|old| old != pod.uid())
    }
}

pub(super) async fn watch_pods(load: Arc<Load>, rng: Rng) {
    let take = |seen: Observation<Pod>| {
        let mut history = lock(&load.pods);
        match seen {
            Observation::List(pods, _) => {
                pods.iter().for_each(|pod| drop(history.replaced_by(pod)));
                load.report(history.listed(&pods));
            }
            Observation::Deleted(pod) => drop(history.millicores.remove(pod.uid())),
            Observation::Written(pod) => {
                // The replacement has the old pod's key in the datastore, so the watch may show no deletion.
                if let Some(old) = history.replaced_by(&pod) {
                    history.millicores.remove(&old);
                    load.journal.note(format_args!("the pod {} is replaced", pod.name()));
                    if let Some(process) = kernel::processes_in_cgroup(&old).first() {
                        let name = pod.name();
                        let command = &process.command;
                        load.journal.violated(format!("S: the pod {name} is replaced while it runs {command:?}"));
                    }
                }
                load.report(history.written(&pod));
            }
        }
    };
    load.follow(Query::all(), 20, rng, take).await;
}

pub(super) async fn watch_nodes(load: Arc<Load>, rng: Rng) {
    let mut not_ready = BTreeSet::new();
    let mut see = |node: &Node| {
        let name = node.name().to_owned();
        if node.is_ready() && not_ready.remove(&name) {
            load.journal.note(format_args!("{name} is ready"));
        } else if !node.is_ready() && not_ready.insert(name.clone()) {
            load.journal.note(format_args!("{name} is not ready"));
            lock(&load.unready_nodes).push(name);
        }
    };
    let take = |seen: Observation<Node>| match seen {
        Observation::List(nodes, _) => nodes.iter().for_each(&mut see),
        Observation::Written(node) => see(&node),
        Observation::Deleted(_) => {}
    };
    load.follow(Query::all(), 20, rng, take).await;
}

#[test]
fn invalid_bindings_are_detected() {
    use crate::pods::{GANG, Template};
    let bound = |name: &str, node: &str, cpu: u32, revision: i64| {
        let annotations = if name.starts_with('g') { format!("{GANG}: g") } else { String::new() };
        let resources = format!("requests: {{cpu: {cpu}}}");
        let mut pod = Template { annotations, resources, ..Template::new(name) }.bound_to(node).pod();
        (pod.meta_mut().uid, pod.meta_mut().resource_version) = (name.to_owned(), revision.to_string());
        pod
    };
    let after_two = |pod: Pod| {
        let mut history = PodHistory::default();
        [bound("p", "a", 3, 5), bound("g1", "b", 1, 6), pod].iter().try_for_each(|pod| history.written(pod))
    };
    assert_eq!(after_two(bound("g2", "a", 1, 6)), Ok(()));

    for (pod, part) in [
        (bound("p", "b", 3, 7), "was bound to a"),
        (bound("q", "a", 2, 7), "request 5000m"),
        (bound("g2", "b", 1, 7), "in parts"),
    ] {
        assert!(after_two(pod).is_err_and(|text| text.contains(part)), "{part}");
    }
}
