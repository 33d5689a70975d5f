//! The DaemonSet controller: keeps one pod on each node that its template allows. Each pod gets a node affinity for its
//! node, and the scheduler binds it.

use std::collections::BTreeMap;

use minipod_api_types::{DaemonSet, DaemonSetStatus, UpdateStrategyType};
use minipod_proto::{
    Kind, Resource,
    scheduling::{self, FIELD_NODE_NAME, NO_EXECUTE, NO_SCHEDULE},
    v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Object, Pod, PodSpec, Toleration},
};
use serde_json::json;

use crate::{
    ControllerPlan, PlanContext,
    owner::{count, count_to_usize, created_ms},
    pods::{self, BURST, is_available, is_ready},
    revisions::{LABEL, Revisions},
    workload::ReconciledObject,
};

/// The pods of one node, oldest first.
type Pods<'a> = Vec<(&'a Object, &'a Pod)>;

/// A node that should have a pod.
struct TargetNode<'a> {
    node: &'a str,
    /// The node's pod with the current template, and whether that pod is available.
    new: Option<(&'a Object, bool)>,
    /// The node's pod with an outdated template, and whether that pod is available.
    old: Option<(&'a Object, bool)>,
    /// Whether the node has a terminated or terminating pod.
    is_clearing: bool,
}

pub(crate) fn plan(set: &ReconciledObject<DaemonSet>, context: &PlanContext, plan: &mut ControllerPlan) {
    let Some(owned) = set.adopt_children((context.view, Kind::Pod), |_| true, plan) else { return };
    let Some(revisions) = Revisions::of(set, context, plan) else { return };
    let Some(mut model) = pods::from_template(set, set.template(), plan) else { return };
    model.meta_mut().labels.insert(LABEL.to_owned(), revisions.newest().to_owned());
    add_default_tolerations(model.spec_mut());

    let mut by_node: BTreeMap<&str, Pods> = BTreeMap::new();
    pods::pods(&owned).for_each(|pod| by_node.entry(node_of(pod.1)).or_default().push(pod));
    let nodes = context.view.list(Kind::Node, "");
    let mut targets = Vec::new();
    let mut unwanted = Vec::new();
    let mut misplaced = 0;
    let mut ready = 0;
    for node in nodes.iter().filter_map(|node| node.as_node()) {
        let mut pods = by_node.remove(node.name()).unwrap_or_default();
        pods.sort_by_key(|(pod, _)| created_ms(pod));
        if !allows(node, model.spec(), &[NO_SCHEDULE, NO_EXECUTE]) {
            misplaced += i64::from(!pods.is_empty());
            unwanted.extend(pods.iter().map(|(pod, _)| *pod).filter(|_| !allows(node, model.spec(), &[NO_EXECUTE])));
            continue;
        }

        ready += i64::from(pods.iter().any(|(_, pod)| pods::is_active(pod) && is_ready(pod)));
        let mut target = TargetNode { node: node.name(), new: None, old: None, is_clearing: false };
        for (object, pod) in pods {
            let is_new = pod.meta().labels.get(LABEL) == model.meta().labels.get(LABEL);
            match if is_new { &mut target.new } else { &mut target.old } {
                _ if !pods::is_active(pod) => target.is_clearing = true,
                Some(_) => unwanted.push(object),
                free => *free = Some((object, is_available(pod, set.spec().min_ready_seconds, context, plan))),
            }
        }
        targets.push(target);
    }
    // The remaining pods belong to nodes that are gone.
    unwanted.extend(by_node.into_values().flatten().map(|(pod, _)| pod));

    let available = count(targets.iter().filter(|target| target.is_available()));
    let scheduled = targets.iter().filter(|target| target.new.or(target.old).is_some() || target.is_clearing);
    let status = DaemonSetStatus {
        observed_generation: set.meta().generation,
        desired_number_scheduled: count(&targets),
        current_number_scheduled: count(scheduled),
        updated_number_scheduled: count(targets.iter().filter(|target| target.new.is_some() && target.old.is_none())),
        number_misscheduled: misplaced,
        number_ready: ready,
        number_available: available,
        number_unavailable: count(&targets) - available,
        ..DaemonSetStatus::default()
    };
    set.set_status(json!(status), plan);
    if set.is_terminating() {
        return;
    }
    revisions.trim(set.spec().revision_history_limit(), &owned, "", plan);
    pods::delete_terminated_pods(&owned, context, plan);
    plan.delete_pods(unwanted, "the node needs no such pod");
    let (surged, outdated) = update(set, &targets);
    plan.delete_pods(outdated, "the template has changed");
    let empty = targets.iter().filter(|target| target.new.or(target.old).is_none() && !target.is_clearing);
    let new = empty.map(|target| target.node).chain(surged).take(BURST).map(|node| for_node(&model, node));
    plan.create_pods(new, "a node had none of the present template");
}

impl TargetNode<'_> {
    fn is_available(&self) -> bool {
        self.new.into_iter().chain(self.old).any(|(_, is_available)| is_available)
    }
}

/// The next step of an update. Returns the nodes that get a new pod beside their old one, and the old pods to delete.
fn update<'a>(set: &ReconciledObject<DaemonSet>, targets: &[TargetNode<'a>]) -> (Vec<&'a str>, Vec<&'a Object>) {
    let strategy = &set.spec().update_strategy;
    let is_rolling = strategy.r#type != UpdateStrategyType::OnDelete;
    let max_surge = strategy.rolling_update().max_surge().rounded_up(count(targets));
    let max_unavailable = strategy.rolling_update().max_unavailable().rounded_up(count(targets));
    let mut surged = Vec::new();
    let mut outdated = Vec::new();
    let surges = is_rolling && max_surge > 0;
    let mut budget = count_to_usize(match surges {
        true => max_surge - count(targets.iter().filter(|target| target.new.and(target.old).is_some())),
        false => max_unavailable.max(1) - count(targets.iter().filter(|target| !target.is_available())),
    });

    for target in targets {
        let Some((old, is_old_available)) = target.old else { continue };
        match target.new {
            Some((_, is_new_available)) if is_new_available || !is_old_available || !surges => outdated.push(old),
            Some(_) => {}
            None if !is_rolling || (is_old_available && budget == 0) => {}
            None => {
                budget -= usize::from(is_old_available);
                if surges { surged.push(target.node) } else { outdated.push(old) }
            }
        }
    }

    (surged, outdated)
}

/// Adds tolerations, so that the pods also run on nodes that are cordoned, not ready, unreachable or under pressure.
fn add_default_tolerations(spec: &mut PodSpec) {
    let for_all = [
        ("not-ready", NO_EXECUTE),
        ("unreachable", NO_EXECUTE),
        ("disk-pressure", NO_SCHEDULE),
        ("memory-pressure", NO_SCHEDULE),
        ("pid-pressure", NO_SCHEDULE),
        ("unschedulable", NO_SCHEDULE),
    ];

    for (name, effect) in for_all.into_iter().chain(spec.host_network.then_some(("network-unavailable", NO_SCHEDULE))) {
        let key = format!("node.kubernetes.io/{name}");
        let operator = "Exists".to_owned();
        let effect = effect.to_owned();
        spec.tolerations.retain(|other| (&other.key, &other.effect) != (&key, &effect));
        spec.tolerations.push(Toleration { key, operator, effect, ..Toleration::default() });
    }
}

/// Whether the pod matches the node, and tolerates its taints with these effects.
fn allows(node: &Node, spec: &PodSpec, effects: &[&str]) -> bool {
    let mut taints = node.spec().taints.iter().filter(|taint| effects.contains(&taint.effect.as_str()));
    (spec.node_name.is_empty() || spec.node_name == node.name())
        && scheduling::node_matches(spec, &node.meta().labels, node.name())
        && taints.all(|taint| scheduling::tolerates(&spec.tolerations, taint))
}

fn for_node(model: &Pod, node: &str) -> Object {
    let name =
        NodeSelectorRequirement { key: FIELD_NODE_NAME.into(), operator: "In".into(), values: vec![node.into()] };
    let term = NodeSelectorTerm { match_fields: vec![name], ..NodeSelectorTerm::default() };
    let mut pod = model.clone();
    let affinity = pod.spec_mut().affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution =
        Some(NodeSelector { node_selector_terms: vec![term] });
    pod.into()
}

/// The node that a pod is bound to, or else the node that its affinity names.
pub(crate) fn node_of(pod: &Pod) -> &str {
    let wanted = || {
        let term = scheduling::required_node_affinity(pod.spec())?.node_selector_terms.first()?;
        Some(term.match_fields.first()?.values.first()?.as_str())
    };
    pod.node_name().or_else(wanted).unwrap_or_default()
}
