//! Keeps the desired number of pods for a ReplicaSet or a ReplicationController.

use std::cmp::Reverse;

use minipod_api_types::{ReplicaSetStatus, SpecAndStatus, WorkloadFields, template};
use minipod_proto::{Kind, Resource, guarded_rollouts::READY_LIMIT, v1::Object};

use crate::{
    Conditions, ControllerPlan, PlanContext, SharedObject, kept_files, one_writer,
    owner::{count, count_to_usize, creation_order},
    pod_pool::PodPool,
    pods::{self, BURST, counts_as_ready, is_active, is_available},
    sleep::{self, SleepEffect},
    sources::{CopiesOfSet, pin_existing_pods, reconcile_pins},
    workload::{ReconciledObject, with_conditions},
};

/// How many terminated pods are kept, so that users can see why they failed.
const ENDED_PODS_KEPT: usize = 20;

pub(crate) fn plan<T: SpecAndStatus>(set: &ReconciledObject<T>, context: &PlanContext, plan: &mut ControllerPlan) {
    let Some(WorkloadFields { replicas: stated, min_ready_seconds: min_ready_s, .. }) = set.workload_fields() else {
        return;
    };
    let Some(owned) = set.adopt_children((context.view, Kind::Pod), |_| true, plan) else { return };
    let mut active: Vec<_> = pods::pods(&owned).filter(|(_, pod)| is_active(pod)).collect();
    let present = count(&active);
    let order = SleepEffect::of_replica_set(set, context.view);
    let replicas = if order.is_stopped { 0 } else { stated };
    let wanted = if set.is_terminating() { present } else { replicas };

    let mut conditions = Conditions::of(set.status_json(), context.now, None);
    match context.last_refusal {
        Some(refusal) if present < wanted => conditions.set("ReplicaFailure", "True", "FailedCreate", refusal),
        _ => conditions.remove("ReplicaFailure"),
    }
    let labels = template::labels(set.template());
    let has_all_labels = |pod: &Object| labels.iter().all(|(name, value)| pod.meta().labels.get(name) == Some(value));
    let terminating = pods::pods(&owned).filter(|(_, pod)| pods::is_stopping(pod));
    // A ReplicationController has the same status, except for `terminatingReplicas`.
    let mut status = ReplicaSetStatus {
        replicas: present,
        fully_labeled_replicas: count(active.iter().filter(|(pod, _)| has_all_labels(pod))),
        ready_replicas: count(active.iter().filter(|(_, pod)| counts_as_ready(pod))),
        available_replicas: count(active.iter().filter(|(_, pod)| is_available(pod, min_ready_s, context, plan))),
        terminating_replicas: (set.kind == Kind::ReplicaSet).then(|| count(terminating)),
        observed_generation: set.meta().generation,
        ..ReplicaSetStatus::default()
    };
    if order.is_stopped {
        let ready = if order.cannot_wake { 0 } else { stated };
        (status.replicas, status.fully_labeled_replicas) = (stated, stated);
        (status.ready_replicas, status.available_replicas) = (ready, ready);
    }
    if let Some(limit) = set.meta().annotations.get(READY_LIMIT).and_then(|text| text.parse::<u32>().ok()) {
        status.ready_replicas = status.ready_replicas.min(limit.into());
        status.available_replicas = status.available_replicas.min(limit.into());
    }
    set.set_status(with_conditions(&status, conditions), plan);

    order.mark_all(&owned, plan);
    let why = if order.is_stopped {
        "the deployment sleeps".to_owned()
    } else {
        format!("{wanted} are wanted, and there were {present}")
    };
    let copies = CopiesOfSet::of(set, context.view);
    let pins = reconcile_pins(set, context.view, plan);
    let pool = if order.is_stopped { None } else { PodPool::of(set, context) };
    let may_create = present < wanted && !copies.has_pending_copy() && !sleep::awaits_predecessor(&owned);
    if may_create && !pods::waits_after_failures(&owned, context, plan) {
        if let Some(pins) = &pins
            && let Some(mut pod) = copies.new_pod(pins, context.view, plan)
        {
            kept_files::keep_on_recorded_nodes(&mut pod, set, context.view);
            let missing = count_to_usize(wanted - present).min(BURST);
            let missing = pool.as_ref().map_or(missing, |pool| pool.take_over(missing, &pod, plan));
            let allowed = one_writer::limit_creation(&mut pod, missing, set, context, plan).min(missing);
            plan.create_pods(std::iter::repeat_n(Object::from(order.mark(pod)), allowed), &why);
        }
    } else if present > wanted {
        let surplus = pool.as_ref().map_or(present - wanted, |pool| pool.limit_deletion(present - wanted, plan));
        pods::sort_for_deletion(&mut active);
        plan.delete_pods(active.iter().map(|(pod, _)| *pod).take(count_to_usize(surplus).min(BURST)), &why);
    } else {
        copies.replace_affected_pods(&owned, context.view, plan);
    }
    // Create the ConfigMap and Secret snapshots (kept for rollback) after the pods, because if a plan's first creation
    // is rejected, the others are skipped.
    copies.provide(&owned, plan);
    forget_old_failures(&owned, context, plan);
    kept_files::note_nodes(set, &owned, wanted, plan);
    if let Some(pins) = &pins {
        pin_existing_pods(set, &owned, pins, plan);
    }
    // Admission may refuse every update of a pod, and a refused update cancels the plan's deletions.
    if present <= wanted {
        one_writer::release_volumes(set, &owned, context.view, plan);
    }
}

fn forget_old_failures(owned: &[SharedObject], context: &PlanContext, plan: &mut ControllerPlan) {
    let mut ended: Vec<_> = pods::pods(owned).filter(|(_, pod)| pod.is_terminal() && !pod.is_terminating()).collect();
    ended.sort_by_key(|(object, pod)| (Reverse(creation_order(object, context)), pod.name()));
    ended.iter().skip(ENDED_PODS_KEPT).for_each(|(pod, _)| plan.delete(pod));
}

#[cfg(test)]
mod tests {
    use minipod_api_types::revision_record::PINS;
    use minipod_proto::{Kind, manifest};
    use serde_json::json;

    use crate::{
        ControllerTask, PlanContext, PlannedWrite,
        fake::{Cluster, Objects, TEMPLATE, digest_of},
    };

    fn cluster(replicas: u32) -> Cluster {
        Cluster::with(&format!("kind: ReplicaSet\nmetadata: {{name: a}}\nspec: {{replicas: {replicas}, {TEMPLATE}}}"))
    }

    #[test]
    fn scale_down_deletes_the_least_valuable_pods_first() {
        let mut cluster = cluster(5);
        for (pod, node) in [("a-1", "x"), ("a-2", "x"), ("a-3", "y"), ("a-4", "z")] {
            cluster.pass(1).patch(&format!("Pod {pod}"), &format!("spec: {{nodeName: {node}}}"));
            cluster.set_phase(pod, if pod == "a-4" { "Running" } else { "Ready" });
        }
        for (replicas, left) in [(4, "a-1 a-2 a-3 a-4"), (3, "a-1 a-2 a-3"), (2, "a-1 a-3"), (1, "a-1")] {
            assert_eq!(cluster.patch("ReplicaSet a", &format!("spec: {{replicas: {replicas}}}")).names("Pod"), left);
        }
    }

    #[test]
    fn pods_that_fail_at_once_are_replaced_ever_more_slowly() {
        let mut cluster = cluster(1);
        for _ in 0..300 {
            cluster.set_phase("", "Failed").pass(1);
        }
        assert!((12..=21).contains(&cluster.all("Pod").len()), "{}", cluster.names("Pod"));
    }

    #[test]
    fn scale_down_does_not_depend_on_pinning_the_pods() {
        let cluster = cluster(2);
        let PlanContext { view, now, .. } = cluster.context();
        let pins = json!({"old": {"digest": digest_of("old")}}).to_string();
        let task = ControllerTask::Control(Kind::ReplicaSet, "default/a".to_owned());

        for (replicas, expected_changes) in [(2, 2), (1, 0)] {
            let patch = json!({"metadata": {"annotations": {PINS: pins}}, "spec": {"replicas": replicas}});
            let set = manifest::merge_patch(&view.list(Kind::ReplicaSet, "")[0], patch.to_string().as_bytes()).unwrap();
            let mut objects = Objects([((Kind::ReplicaSet, set.key()), set.into())].into());
            objects.0.extend(view.list(Kind::Pod, "").into_iter().map(|pod| ((Kind::Pod, pod.key()), pod)));

            let writes = crate::plan(&task, &PlanContext::new(&objects, now)).writes;
            let changes = writes.iter().filter(|write| matches!(write, PlannedWrite::Change(..)));
            assert_eq!(changes.count(), expected_changes, "{writes:?}");
        }
    }

    #[test]
    fn a_deleted_namespace_gets_no_new_pods() {
        let namespace =
            "kind: Namespace\nmetadata: {name: default, finalizers: [a/b], deletionTimestamp: '2026-01-01T00:00:00Z'}";
        let set = format!("kind: ReplicaSet\nmetadata: {{name: a}}\nspec: {{{TEMPLATE}}}");
        assert_eq!(Cluster::with(&format!("{namespace}\n---\n{set}")).pass(60).names("Pod"), "");
    }
}
