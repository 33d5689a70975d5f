//! Counts each finished pod of a Job exactly once, even if the pod is deleted or the controller stops in between.
//!
//! A new pod has the finalizer [`TRACKING`], so it cannot disappear. When the pod has finished, three reconcile passes
//! follow:
//!
//! 1. The Job's status lists the pod's uid in `uncountedTerminatedPods`.
//! 2. The finalizer is removed from the pod.
//! 3. The uid is removed from the list, and `succeeded` or `failed` is incremented, in one write.
//!
//! In an indexed Job, a pod that has succeeded skips the list, because `completedIndexes` has each index only once.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{PodFailureAction, PodReplacementPolicy};
use minipod_proto::{
    Kind, Phase, Resource,
    v1::{Object, Pod},
};
use serde_json::{Value as Json, json};

use super::{FAILURE, SUCCESS, StoredJob, completion, indexes};
use crate::{
    Conditions, ControllerPlan, MetadataChange, PlanContext, SharedObject,
    owner::{count, creation_order},
    pods,
};

/// The finalizer of a pod that is not counted yet.
pub const TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// The annotation and the label with a pod's index.
pub(crate) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// The annotation that says how many earlier pods of the same index have failed.
pub(super) const INDEX_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";

/// Counts the pods with one result: succeeded or failed. `listed` has the uids in `uncountedTerminatedPods`.
#[derive(Default)]
pub(super) struct Counter<'a> {
    counted: i64,
    listed: BTreeSet<&'a str>,
}

impl<'a> Counter<'a> {
    /// Reads the stored counter, and counts the listed pods whose finalizer has been removed.
    fn of(counted: i64, uncounted: &'a [String], tracked: &BTreeSet<&str>) -> Counter<'a> {
        let all = uncounted.iter().map(String::as_str);
        let (listed, free): (BTreeSet<&str>, BTreeSet<&str>) = all.partition(|uid| tracked.contains(uid));
        Counter { counted: counted + count(free), listed }
    }

    pub fn total(&self) -> i64 {
        self.counted + count(&self.listed)
    }
}

/// The state of a Job's pods.
#[derive(Default)]
pub(super) struct JobPodCounts<'a> {
    pub active: Vec<(&'a Object, &'a Pod)>,
    pub terminating: i64,
    succeeded: Counter<'a>,
    pub failed: Counter<'a>,
    is_indexed: bool,
    has_limit_per_index: bool,
    pub completed_indexes: BTreeSet<i64>,
    pub failed_indexes: BTreeSet<i64>,
    /// The number of failures of each index whose last pod has failed.
    pub index_failures: BTreeMap<i64, i64>,
    /// The message of a rule that fails the whole Job.
    pub fatal: Option<String>,
    /// Whether all pods are counted: none still has the finalizer.
    pub is_settled: bool,
}

pub(super) fn is_tracked(pod: &Object) -> bool {
    pod.meta().finalizers.iter().any(|name| name == TRACKING)
}

pub(super) fn annotation(pod: &Pod, name: &str) -> Option<i64> {
    pod.meta().annotations.get(name)?.parse::<u32>().ok().map(i64::from)
}

/// Whether a pod that is being deleted must stop before it counts as failed and is replaced.
pub(super) fn waits_for_stop(job: &StoredJob) -> bool {
    job.spec().pod_replacement_policy == PodReplacementPolicy::Failed
}

impl<'a> JobPodCounts<'a> {
    /// Counts the pods, and plans to remove the finalizer from each pod whose result is stored in the Job's status.
    pub fn of(
        job: &'a StoredJob,
        owned: &'a [SharedObject],
        conditions: &Conditions,
        context: &PlanContext,
        plan: &mut ControllerPlan,
    ) -> Self {
        let spec = job.spec();
        let status = job.status();
        let tracked: BTreeSet<&str> = owned.iter().filter(|pod| is_tracked(pod)).map(|pod| &*pod.meta().uid).collect();
        let stored_completed = indexes::parse(&status.completed_indexes, spec.index_count());
        let stored_failed = indexes::parse(status.failed_indexes(), spec.index_count());
        let mut tally = JobPodCounts {
            active: pods::pods(owned).filter(|(_, pod)| pods::is_active(pod)).collect(),
            terminating: count(pods::pods(owned).filter(|(_, pod)| pods::is_stopping(pod))),
            succeeded: Counter::of(status.succeeded, &status.uncounted_terminated_pods().succeeded, &tracked),
            failed: Counter::of(status.failed, &status.uncounted_terminated_pods().failed, &tracked),
            is_indexed: spec.is_indexed(),
            has_limit_per_index: spec.backoff_limit_per_index.is_some(),
            completed_indexes: stored_completed.clone(),
            failed_indexes: stored_failed.clone(),
            is_settled: tracked.is_empty(),
            ..JobPodCounts::default()
        };

        let has_succeeded = conditions.is_true(SUCCESS.interim);
        let has_failed = conditions.is_true(FAILURE.interim);
        let index_of = |pod: &Pod| annotation(pod, INDEX).filter(|index| *index < spec.index_count());

        // The failure count orders the pods of an index even if the clock has jumped between them.
        let order = |object: &Object, pod: &Pod| (annotation(pod, INDEX_FAILURES), creation_order(object, context));
        let mut newest = BTreeMap::new();
        for (object, pod) in pods::pods(owned) {
            let known = newest.entry(index_of(pod)).or_default();
            *known = order(object, pod).max(*known);
        }

        for (object, pod) in pods::pods(owned).filter(|(pod, _)| is_tracked(pod)) {
            let index = index_of(pod);
            let is_listed = tally.failed.listed.contains(pod.uid());
            let is_failed = pod.phase() == Phase::Failed || (pod.is_terminating() && !waits_for_stop(job));
            let is_stored = if pod.phase() == Phase::Succeeded && !is_listed && tally.is_indexed {
                tally.completed_indexes.extend(index);
                index.is_none_or(|index| stored_completed.contains(&index))
            } else if pod.phase() == Phase::Succeeded && !is_listed {
                !tally.succeeded.listed.insert(pod.uid())
            } else if has_succeeded && !is_listed && !pod.is_terminal() {
                true
            } else if is_failed || is_listed || has_failed {
                let is_ignored = tally.note_failure(job, pod, index.filter(|_| !has_failed), context);
                // Keep the newest pod of an index. Only this pod has the failure count of its index, until its
                // replacement carries the count in an annotation.
                let is_needed = index.is_some_and(|index| {
                    let is_decided = stored_completed.contains(&index) || stored_failed.contains(&index);
                    let is_over = has_succeeded || has_failed || job.is_terminating() || is_decided;
                    tally.has_limit_per_index && !is_over && newest[&Some(index)] == order(object, pod)
                });
                !is_needed && (is_ignored || !tally.failed.listed.insert(pod.uid()))
            } else {
                false
            };
            if is_stored {
                plan.change(object, MetadataChange::RemoveFinalizer(TRACKING));
            }
        }

        tally.failed_indexes.retain(|index| !tally.completed_indexes.contains(index));
        tally
    }

    /// Applies the Job's `podFailurePolicy` and `backoffLimitPerIndex` to a failed pod. Returns true if the policy
    /// ignores the failure.
    fn note_failure(&mut self, job: &StoredJob, pod: &Pod, index: Option<i64>, context: &PlanContext) -> bool {
        let complete = context.view.get(Kind::Pod, &pod.key());
        let complete = complete.as_ref().and_then(|pod| pod.as_pod()).unwrap_or(pod);
        let (action, message) = completion::action(job.spec().pod_failure_policy(), complete);
        if action == PodFailureAction::FailJob {
            self.fatal.get_or_insert(message);
        }

        if let Some((index, limit)) = index.zip(job.spec().backoff_limit_per_index) {
            let failures = annotation(pod, INDEX_FAILURES).unwrap_or(0) + i64::from(action != PodFailureAction::Ignore);
            self.index_failures.entry(index).and_modify(|known| *known = failures.max(*known)).or_insert(failures);
            if action == PodFailureAction::FailIndex || failures > limit {
                self.failed_indexes.insert(index);
            }
        }

        action == PodFailureAction::Ignore
    }

    pub fn successes(&self) -> i64 {
        if self.is_indexed { count(&self.completed_indexes) } else { self.succeeded.total() }
    }

    /// The counts for the Job's status.
    pub fn status(&self) -> Json {
        json!({
            "succeeded": if self.is_indexed { self.successes() } else { self.succeeded.counted },
            "failed": self.failed.counted,
            "terminating": self.terminating,
            "completedIndexes": indexes::format(&self.completed_indexes),
            "failedIndexes": self.has_limit_per_index.then(|| indexes::format(&self.failed_indexes)),
            "uncountedTerminatedPods": {"succeeded": self.succeeded.listed, "failed": self.failed.listed},
        })
    }
}
