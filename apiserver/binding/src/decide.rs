//! Decides which of a scheduler's proposed bindings the API server accepts. The resources that a pod would use
//! ([`Charge`]) must fit the node's resource [`Ledger`], the record of what is allocatable and in use. A *batch* is the
//! bindings of one transaction. No I/O: the caller passes in the state and writes the result.

use std::{collections::BTreeMap, sync::Arc};

use minipod_apiserver_cache::{
    entry::CachedObject,
    rules::{PodRules, batch_rules::BatchRules},
};
use minipod_apiserver_storage::ledger::{self, Charge, Ledger, NodeFitError};
use minipod_proto::{
    Resource, claims,
    v1::{BindResult, Pod, bind_batch_request::Item, bind_result::Code},
};

use super::claims::Claims;

/// The requirements of a pod. They do not depend on the node.
#[derive(Debug, Clone)]
pub struct PodRequirements {
    /// The pod's resource requests and host ports.
    pub charge: Charge,
    /// The pod's inter-pod rules, if it has any.
    pub pod_rules: Option<Arc<PodRules>>,
    /// The keys of the pod's PVCs, as `namespace/name`.
    pub claims: Vec<String>,
    /// Whether the pod has a volume of the type `nfs`, `csi` or `ephemeral`.
    pub has_own_storage: bool,
}

/// Builds a result without a node.
pub fn result(code: Code, message: impl Into<String>) -> BindResult {
    BindResult { code: code as i32, message: message.into(), ..BindResult::default() }
}

/// Checks whether a pod may be bound at all, and returns its requirements. `entry` is the pod's newest known state.
///
/// # Errors
/// The rejection to send to the scheduler, if the pod may not be bound.
pub fn check_pod(item: &Item, entry: Option<&CachedObject>) -> Result<PodRequirements, Box<BindResult>> {
    let refuse = |code, message: String| Err(Box::new(result(code, message)));
    let Some((entry, pod)) = entry.and_then(|entry| Some((entry, entry.object.as_pod()?))) else {
        return refuse(Code::PodGone, format!("pod {}/{} does not exist", item.namespace, item.pod));
    };

    let meta = entry.object.meta();
    if meta.uid != item.uid {
        return refuse(Code::PodGone, format!("pod {} is another one now, with the uid {}", entry.key, meta.uid));
    }

    if let Some(node) = pod.node_name() {
        let mut bound = result(Code::AlreadyBound, format!("pod {} is bound to {node}", entry.key));
        bound.node = node.to_owned();
        bound.revision = entry.revision;
        return Err(Box::new(bound));
    }

    if pod.is_terminating() {
        return refuse(Code::PodTerminating, format!("pod {} is being deleted", entry.key));
    }
    if pod.is_terminal() {
        return refuse(Code::PodChanged, format!("pod {} has ended: {}", entry.key, pod.phase()));
    }

    if item.revision != 0 && item.revision < entry.spec_revision {
        let decided = item.revision;
        let now = entry.spec_revision;
        return refuse(
            Code::PodChanged,
            format!("the spec of pod {} is of revision {now}, not of {decided}", entry.key),
        );
    }

    if let Some(gate) = pod.spec().scheduling_gates.first() {
        return refuse(Code::PodChanged, format!("pod {} waits for its scheduling gate {}", entry.key, gate.name));
    }

    requirements_of(pod, &entry.key)
}

/// Whether no later write can invalidate a rejection: a binding and a `deletionTimestamp` are never undone.
pub fn is_final(result: &BindResult) -> bool {
    matches!(result.code(), Code::AlreadyBound | Code::PodTerminating)
}

/// The requirements of a pod.
///
/// # Errors
/// The rejection to send to the scheduler, if the pod's requests or rules are invalid. Validation normally keeps such a
/// pod out of the datastore.
pub fn requirements_of(pod: &Pod, key: &str) -> Result<PodRequirements, Box<BindResult>> {
    let invalid = |message: String| Box::new(result(Code::PodChanged, message));
    let charge =
        ledger::charge(pod).map_err(|error| invalid(format!("the requests of pod {key} cannot be summed: {error}")))?;
    let pod_rules =
        PodRules::of(pod).map_err(|error| invalid(format!("the rules of pod {key} cannot be understood: {error}")))?;

    // A pod that sets `spec.nodeName` is bound at its creation, before it can own a PVC.
    let mut names = claims::all_of_pod(pod);
    names.retain(|name| pod.node_name().is_none() || !claims::is_ephemeral(pod, name));
    let claims = names.into_iter().map(|name| format!("{}/{name}", pod.namespace())).collect();

    Ok(PodRequirements { charge, pod_rules, claims, has_own_storage: minipod_volume_binding::has_own_storage(pod) })
}

/// Converts a ledger's fit error into the result for the scheduler.
pub fn refused(node: &str, refusal: NodeFitError) -> BindResult {
    match refusal {
        NodeFitError::Gone => result(Code::NodeGone, format!("node {node} does not exist")),
        NodeFitError::Unschedulable(why) => {
            result(Code::NodeUnschedulable, format!("node {node} takes no pods: {why}"))
        }
        NodeFitError::NoFit(short) => result(Code::NoFit, format!("{node}: {short}")),
    }
}

/// The decision on a batch.
#[derive(Debug, Default)]
pub struct BatchDecision {
    /// Batch positions of the accepted proposals.
    pub granted: Vec<usize>,
    /// Batch positions of the rejected proposals, each with the reason.
    pub refused: Vec<(usize, BindResult)>,
    /// The updated ledgers of the nodes that receive pods.
    pub ledgers: BTreeMap<String, Ledger>,
}

impl BatchDecision {
    /// Whether an inter-pod rule rejected any proposal.
    pub fn has_inter_pod_rule_rejection(&self) -> bool {
        self.refused.iter().any(|(_, result)| result.code() == Code::RuleBroken)
    }
}

/// Evaluates the proposals in order, and accepts each one that still fits.
///
/// - `ledger_of` returns a node's last known ledger.
/// - `batch_rules` holds the inter-pod rules, such as anti-affinity; `None` if none applies to the batch.
/// - `claims` tracks which nodes hold the data of the pods' PVCs.
/// - With `all_or_none`, one rejected proposal rejects the whole batch.
pub fn plan<'a, 'l>(
    proposals: impl IntoIterator<Item = (&'a str, &'a Charge)>,
    ledger_of: impl Fn(&str) -> Option<&'l Ledger>,
    (mut batch_rules, claims): (Option<BatchRules>, &mut Claims),
    all_or_none: bool,
) -> BatchDecision {
    let mut plan = BatchDecision::default();
    for (position, (node, charge)) in proposals.into_iter().enumerate() {
        let ledger = plan.ledgers.get(node).or_else(|| ledger_of(node));
        if let Err(refusal) = check_proposal(position, node, charge, ledger, claims, batch_rules.as_ref()) {
            plan.refused.push((position, *refusal));
            continue;
        }

        if let Some(batch_rules) = &mut batch_rules {
            batch_rules.place(position, node);
        }
        claims.place(position, node);

        if let Some(ledger) = plan.ledgers.get_mut(node) {
            ledger.take(charge);
        } else if let Some(ledger) = ledger_of(node) {
            let mut ledger = ledger.clone();
            ledger.take(charge);
            plan.ledgers.insert(node.to_owned(), ledger);
        }

        plan.granted.push(position);
    }

    if all_or_none && !plan.refused.is_empty() {
        let others = std::mem::take(&mut plan.granted);
        plan.ledgers.clear();
        plan.refused.extend(others.into_iter().map(|position| (position, gang_refusal())));
    }
    plan
}

/// Checks one proposal against the node's ledger, the pod's PVCs and the inter-pod rules, in that order.
fn check_proposal(
    position: usize,
    node: &str,
    charge: &Charge,
    ledger: Option<&Ledger>,
    claims: &Claims,
    batch_rules: Option<&BatchRules>,
) -> Result<(), Box<BindResult>> {
    let ledger = ledger.ok_or_else(|| refused(node, NodeFitError::Gone))?;
    ledger.admits(charge).map_err(|error| refused(node, error))?;

    claims.admits(position, node).map_err(|why| result(Code::NoFit, format!("{node}: {why}")))?;

    if let Some(batch_rules) = batch_rules {
        batch_rules.admits(position, node).map_err(|why| result(Code::RuleBroken, format!("{node}: {why}")))?;
    }

    Ok(())
}

/// The result of a pod that fails only because another pod of its all-or-none batch (a gang) cannot be bound.
pub fn gang_refusal() -> BindResult {
    result(Code::Gang, "another pod of the batch could not be bound")
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
