//! Pod utilities that several controllers share: building pods from templates, readiness, deletion order and back-off.

use std::{cmp::Reverse, collections::HashMap};

use minipod_api_types::{EndpointPort, IntOrString, ServicePort};
use minipod_kube_schema::defaults;
use minipod_proto::{
    Kind, Phase, Resource,
    container_exits::has_completed,
    in_place,
    v1::{Object, ObjectMeta, Pod, Time},
};
use serde_json::{Value as Json, json};

use crate::{
    ControllerPlan, PlanContext, SharedObject,
    owner::{StoredDocument, created_ms},
};

/// Maximum number of pods that one plan (the writes of one reconcile pass) creates or deletes. The next plan does the
/// rest.
pub const BURST: usize = 500;

/// The pods among these objects.
pub fn pods(objects: &[SharedObject]) -> impl Iterator<Item = (&Object, &Pod)> {
    objects.iter().filter_map(|object| Some((&**object, object.as_pod()?)))
}

/// A new pod of `owner`, without a name. If the template cannot be read, this plans a warning and returns `None`.
pub fn from_template(owner: &StoredDocument, template: &Json, plan: &mut ControllerPlan) -> Option<Pod> {
    let mut pod = match minipod_proto::manifest::from_value(Kind::Pod, template.clone()) {
        Ok(object) => Pod::try_from(object).ok()?,
        Err(problems) => {
            plan.warning = Some(("FailedCreate", format!("cannot read spec.template: {problems}")));
            return None;
        }
    };
    let template_meta = std::mem::replace(pod.meta_mut(), owner.child_metadata());
    let meta = pod.meta_mut();
    (meta.labels, meta.annotations, meta.finalizers) =
        (template_meta.labels, template_meta.annotations, template_meta.finalizers);

    // This annotation lets the node freeze an idle pod. It must come from the workload's own sleep settings, never from
    // the template.
    meta.annotations.remove(minipod_proto::sleep::OF_POD);
    meta.generate_name = format!("{}-", owner.name());
    Some(pod)
}

/// A template with the current defaults, and without unset fields. Two templates have the same meaning if these forms
/// are equal, even if another version or Kubernetes has written one of them.
pub fn normalized_template(template: &Json) -> Json {
    let mut content = json!({"template": template});
    defaults::apply_to_json(Kind::PodTemplate, &mut ObjectMeta::default(), &mut content);
    content
}

/// Resolves a Service port to its target port in this pod; `None` for a named port that the pod lacks.
pub fn resolve_target_port(port: &ServicePort, pod: &Pod) -> Option<EndpointPort> {
    let number = match port.target_port.as_ref()? {
        IntOrString::Int(number) => *number,
        IntOrString::String(name) => {
            let mut declared = pod.serving_ports();
            declared.find(|own| own.name == *name && own.protocol == port.protocol.as_str())?.container_port.into()
        }
    };
    Some(EndpointPort {
        name: port.name.clone(),
        port: Some(number),
        protocol: port.protocol.clone(),
        app_protocol: port.app_protocol.clone(),
        ..EndpointPort::default()
    })
}

/// Whether a pod has neither terminated nor been deleted.
pub fn is_active(pod: &Pod) -> bool {
    !pod.is_terminal() && !pod.is_terminating()
}

/// Whether a pod is deleted, and may still have processes.
pub fn is_stopping(pod: &Pod) -> bool {
    pod.is_terminating() && !pod.is_terminal()
}

/// Whether the condition `Ready` is true.
pub fn is_ready(pod: &Pod) -> bool {
    pod.condition_true("Ready")
}

/// Whether a pod counts among its workload's ready replicas: it serves, or its containers have done their work. It
/// does not while it still runs the containers of its previous revision.
pub fn counts_as_ready(pod: &Pod) -> bool {
    !in_place::is_pending(pod) && (is_ready(pod) || has_completed(pod))
}

fn ready_since(pod: &Pod) -> Option<Time> {
    pod.condition("Ready").filter(|_| is_ready(pod)).map(|ready| ready.last_transition_time.unwrap_or_default())
}

/// Whether a pod has been ready for `min_ready_s`, or has completed. If the pod is ready but not yet for long enough,
/// this requests a new plan for the time when it becomes available.
pub fn is_available(pod: &Pod, min_ready_s: i64, context: &PlanContext, plan: &mut ControllerPlan) -> bool {
    if in_place::is_pending(pod) {
        return false;
    }

    let Some(ready) = ready_since(pod) else { return has_completed(pod) };
    // That time is from the node's clock. If it is far ahead, the pod's creation is the last time that is known.
    let since = [ready].into_iter().chain(pod.meta().creation_timestamp).find(|time| !context.is_ahead(*time));
    let due = since.unwrap_or(Time::from_unix_ms(context.steady_since_ms)).plus_seconds(min_ready_s);
    min_ready_s == 0 || context.is_due_or_requeue(due, plan)
}

/// Sorts pods in the order in which they should be deleted: the least valuable pod comes first.
pub fn sort_for_deletion(pods: &mut [(&Object, &Pod)]) {
    let mut on_node: HashMap<Option<&str>, usize> = HashMap::new();
    // Rank the pods of each node. The second pod of a node is deleted before the first pod of any node, so that the
    // remaining pods stay spread over the nodes.
    pods.sort_by_key(|(object, pod)| (!is_ready(pod), ready_since(pod).map(|time| time.unix_ms()), created_ms(object)));
    let ranks: HashMap<&str, usize> = pods
        .iter()
        .map(|(_, pod)| (pod.uid(), *on_node.entry(pod.node_name()).and_modify(|rank| *rank += 1).or_default()))
        .collect();
    pods.sort_by_cached_key(|(object, pod)| {
        let cost = pod.meta().annotations.get("controller.kubernetes.io/pod-deletion-cost");
        let cost: i32 = cost.and_then(|cost| cost.parse().ok()).unwrap_or(0);
        let newer = Reverse((ranks[pod.uid()], ready_since(pod).map(|time| time.unix_ms()), created_ms(object)));
        (pod.node_name().is_some(), pod.phase() == Phase::Running, is_ready(pod), cost, newer)
    });
}

/// Whether pod creation must back off because recent pods have terminated. If so, this requests a new plan for the end
/// of the back-off. Without it, a node that rejects pods immediately would get thousands of them. The delay doubles
/// with each terminated pod that was created in the last five minutes.
pub fn waits_after_failures(owned: &[SharedObject], context: &PlanContext, plan: &mut ControllerPlan) -> bool {
    const RECENT_MS: i64 = 5 * 60_000;
    const MAX_BACKOFF_MS: i64 = 30_000;
    let now_ms = context.now.unix_ms();
    let ended = pods(owned).filter(|(_, pod)| pod.is_terminal() && !pod.is_terminating());
    let recent: Vec<i64> =
        ended.map(|(pod, _)| created_ms(pod)).filter(|ms| (now_ms - RECENT_MS..=now_ms).contains(ms)).collect();
    let Some(last_ms) = recent.iter().max() else { return false };
    let due = Time::from_unix_ms(last_ms + (50 << recent.len().min(10)).min(MAX_BACKOFF_MS));
    !context.is_due_or_requeue(due, plan)
}

/// Deletes the pods that have terminated, so that new pods can replace them. Each pod stays until it is a few seconds
/// old, which limits the rate of replacements if all new pods fail too.
pub fn delete_terminated_pods(owned: &[SharedObject], context: &PlanContext, plan: &mut ControllerPlan) {
    const LEAST_AGE_S: i64 = 3;
    let mut old_enough = Vec::new();
    for (object, _) in pods(owned).filter(|(_, pod)| pod.is_terminal() && !pod.is_terminating()) {
        let due = Time::from_unix_ms(created_ms(object)).plus_seconds(LEAST_AGE_S);
        if context.is_ahead(due) || context.is_due_or_requeue(due, plan) {
            old_enough.push(object);
        }
    }
    plan.delete_pods(old_enough, "an ended pod makes room for a new one");
}
