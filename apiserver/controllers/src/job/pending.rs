//! Creates the pods for a Job's remaining work, and deletes surplus pods.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::PodFailureAction;
use minipod_proto::{
    Kind, Phase, Resource,
    v1::{EnvVar, EnvVarSource, Object, ObjectFieldSelector, Pod, Time},
};

use super::{
    StoredJob,
    count::{INDEX, INDEX_FAILURES, JobPodCounts, TRACKING, annotation, is_tracked, waits_for_stop},
};
use crate::{
    ControllerPlan, MetadataChange, PlanContext, SharedObject,
    owner::{count, count_to_usize, creation_order, hash_for_name, name_with_suffix},
    pods::{self, BURST},
};

/// The back-off after the first failure. It doubles with each failure, as in Kubernetes.
const INITIAL_BACKOFF_S: i64 = 10;
const MAX_BACKOFF_S: i64 = 600;
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

pub(super) fn adjust(
    job: &StoredJob,
    owned: &[SharedObject],
    tally: &JobPodCounts,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) {
    let spec = job.spec();
    let parallelism = if spec.suspend() { 0 } else { spec.parallelism() };
    let active = count(&tally.active);
    let wanted = parallelism.min(match spec.completions {
        Some(completions) => completions - tally.successes(),
        // Without `completions`, the pods share a work queue. The first success means that the queue is empty.
        None if tally.successes() > 0 => active,
        None => parallelism,
    });
    let surplus = surplus(job, tally, wanted);
    if !surplus.is_empty() {
        // Remove the finalizer, so that the surplus pods do not count as failed.
        surplus.iter().for_each(|pod| plan.change(pod, MetadataChange::RemoveFinalizer(TRACKING)));
        return plan.delete_pods(surplus, "the job needs fewer pods");
    }

    let capacity = count_to_usize(wanted - active - if waits_for_stop(job) { tally.terminating } else { 0 }).min(BURST);
    if capacity == 0 {
        return;
    }

    let Some(mut model) = pods::from_template(job, job.template(), plan) else { return };
    model.meta_mut().finalizers.push(TRACKING.to_owned());
    let has_limit_per_index = spec.backoff_limit_per_index.is_some();
    if !has_limit_per_index && is_backing_off(failures_in_a_row(owned, context), context, plan) {
        return;
    }

    let is_free = |name: &String| context.view.get(Kind::Pod, &job.key_of(name)).is_none();
    // The names are derived from the Job's state. So if two controllers briefly run together, both try to create the
    // same pod, and no duplicate arises.
    let seed = &name_seed(job, tally);
    let names = |index: Option<i64>, first: i64| {
        let index = index.map(|index| format!("{index}-")).unwrap_or_default();
        let end = move |serial: i64| format!("{index}{}", hash_for_name(&format!("{serial} {index}{seed}"), 5));
        (first..i64::MAX).map(move |serial| name_with_suffix(job.name(), &end(serial), 63)).filter(is_free)
    };

    let mut new = Vec::new();
    if !spec.is_indexed() {
        new.extend(names(None, tally.successes()).take(capacity).map(|name| named(&model, name)));
    } else {
        let occupies = |pod: &Pod| !pod.is_terminal() && (!pod.is_terminating() || waits_for_stop(job));
        let busy: BTreeSet<i64> =
            pods::pods(owned).filter(|(_, pod)| occupies(pod)).filter_map(|(_, pod)| annotation(pod, INDEX)).collect();
        let tracked = pods::pods(owned).filter(|(pod, _)| is_tracked(pod));
        let last_ends: BTreeMap<Option<i64>, &Pod> = tracked.map(|(_, pod)| (annotation(pod, INDEX), pod)).collect();
        let is_open = |index: &i64| {
            [&busy, &tally.completed_indexes, &tally.failed_indexes].iter().all(|set| !set.contains(index))
        };

        for index in (0..spec.index_count()).filter(is_open).take(capacity) {
            let failures = tally.index_failures.get(&index).copied().unwrap_or(0);
            if !is_backing_off(last_ends.get(&Some(index)).map(|pod| (failures, ended(pod, context))), context, plan) {
                let pod = names(Some(index), 0).next().map(|name| named(&model, name));
                new.extend(pod.map(|pod| with_index(pod, job, index, has_limit_per_index.then_some(failures))));
            }
        }
    }

    plan.create_pods(new.into_iter().map(Object::from), "the job has work left");
}

/// The string from which the names of new pods are derived. It changes when a pod has to be replaced, because a client
/// may wait for the old name to disappear. An ignored failure changes no count, but it changes the Job's status.
fn name_seed(job: &StoredJob, tally: &JobPodCounts) -> String {
    let meta = job.meta();
    let ignores_failures =
        job.spec().pod_failure_policy().rules.iter().any(|rule| rule.action == PodFailureAction::Ignore);
    let version = if ignores_failures { meta.resource_version.as_str() } else { "" };
    format!("{} {} {} {version}", meta.uid, meta.generation, tally.failed.total())
}

/// The active pods to delete: those with an invalid or duplicate index, and those beyond the `wanted` number.
fn surplus<'a>(job: &StoredJob, tally: &JobPodCounts<'a>, wanted: i64) -> Vec<&'a Object> {
    let mut active = tally.active.clone();
    let mut seen = BTreeSet::new();
    pods::sort_for_deletion(&mut active);
    let mut is_right = |pod: &Pod| {
        !job.spec().is_indexed()
            || annotation(pod, INDEX).is_some_and(|index| index < job.spec().index_count() && seen.insert(index))
    };
    let (right, wrong): (Vec<_>, Vec<_>) = active.into_iter().rev().partition(|(_, pod)| is_right(pod));
    wrong.into_iter().chain(right.into_iter().skip(count_to_usize(wanted))).map(|(pod, _)| pod).take(BURST).collect()
}

/// The time at which a pod's last container exited, or else the pod's creation time.
fn ended(pod: &Pod, context: &PlanContext) -> Time {
    let complete = context.view.get(Kind::Pod, &pod.key());
    let status = complete.as_ref().and_then(|pod| pod.as_pod()).unwrap_or(pod).status();
    let containers = status.container_statuses.iter().chain(&status.init_container_statuses);
    let ends = containers.filter_map(|container| container.state.as_ref()?.terminated.as_ref()?.finished_at);
    // The node's clock may be ahead. Ignore times that would delay the Job by more than the initial back-off.
    let ends = ends.filter(|end| context.is_past(end.plus_seconds(-INITIAL_BACKOFF_S)));
    ends.chain(pod.meta().creation_timestamp).max_by_key(Time::unix_ms).unwrap_or_default()
}

/// The number of failed pods that were created after the newest succeeded pod, and the end time of the newest failed
/// pod. `None` if there are no such pods.
fn failures_in_a_row(owned: &[SharedObject], context: &PlanContext) -> Option<(i64, Time)> {
    let with = |phase: Phase| pods::pods(owned).filter(move |(_, pod)| pod.phase() == phase);
    let since = with(Phase::Succeeded).map(|(pod, _)| creation_order(pod, context)).max();
    let failed: Vec<_> = with(Phase::Failed).filter(|(pod, _)| Some(creation_order(pod, context)) > since).collect();
    let (_, last) = failed.iter().max_by_key(|(pod, _)| creation_order(pod, context))?;
    Some((count(&failed), ended(last, context)))
}

/// Whether the back-off after failures is still running. If so, requeues the Job for when it expires. `failures` has
/// their number and the time of the last one.
fn is_backing_off(failures: Option<(i64, Time)>, context: &PlanContext, plan: &mut ControllerPlan) -> bool {
    let failures = failures.filter(|(count, last)| *count > 0 && !context.is_ahead(*last));
    let due =
        failures.map(|(count, last)| last.plus_seconds((INITIAL_BACKOFF_S << (count - 1).min(10)).min(MAX_BACKOFF_S)));
    due.is_some_and(|due| !context.is_due_or_requeue(due, plan))
}

fn named(model: &Pod, name: String) -> Pod {
    let mut pod = model.clone();
    pod.meta_mut().name = name;
    pod
}

fn with_index(mut pod: Pod, job: &StoredJob, index: i64, failures: Option<i64>) -> Pod {
    let meta = pod.meta_mut();
    meta.labels.insert(INDEX.to_owned(), index.to_string());
    meta.annotations.insert(INDEX.to_owned(), index.to_string());
    meta.annotations.extend(failures.map(|failures| (INDEX_FAILURES.to_owned(), failures.to_string())));
    let field = ObjectFieldSelector { field_path: format!("metadata.labels['{INDEX}']"), ..Default::default() };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    let variable = EnvVar { name: INDEX_VARIABLE.to_owned(), value_from: Some(Box::new(source)), ..EnvVar::default() };
    let spec = pod.spec_mut();
    spec.hostname = name_with_suffix(job.name(), &index.to_string(), 63);
    for container in spec.containers.iter_mut().chain(&mut spec.init_containers) {
        if container.env.iter().all(|other| other.name != INDEX_VARIABLE) {
            container.env.push(variable.clone());
        }
    }

    pod
}
