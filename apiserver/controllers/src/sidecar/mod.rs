//! The Sidecar controller: rolls out revisions of Sidecars and ClusterSidecars, the objects that inject a sidecar
//! container into selected pods, in steps. Identifiers from the API call an injected sidecar a `helper` and a rollout a
//! `release`. A revision is *verified* once a pod has run it successfully.
//!
//! The rules for a single pod are in [`minipod_decisions::sidecar`]. See `docs/design/sidecars.md` for the rationale.
//!
//! | file | what it determines |
//! |---|---|
//! | `selected_pod.rs` | the update state of one pod |
//! | `observe.rs` | what a pod's status shows about the health of its revision |
//! | `templates.rs` | whether workloads without pods could start with a revision |
//! | `batch.rs` | which pods to update next |
//! | `rollout.rs` | whether a rollout continues, is complete or has failed |
//! | `summary.rs` | the counts and messages in the status |

mod batch;
mod memory;
mod observe;
mod rollout;
mod selected_pod;
mod summary;
mod templates;
#[cfg(test)]
mod tests;

use std::collections::HashSet;

use minipod_decisions::sidecar::{TemplateTrial, history, selection, steps, versions};
use minipod_proto::{
    Kind, Resource,
    injected_sidecars::Role,
    sidecars::{Phase, Sidecar},
    v1::{Object, Pod},
};

use self::{
    batch::BatchChooser,
    observe::Observer,
    rollout::RolloutPlanner,
    selected_pod::{RECHECK_S, SelectedPod},
    selection::Selection,
    versions::SidecarChange,
};
pub use self::{memory::RolloutMemory, selected_pod::FailedUpdates, templates::TemplateResults};
use crate::{
    ControllerPlan, ControllerTask, ObjectRef, PlanContext, PlannedWrite, SharedObject, owner::StoredDocument,
};

/// How often to recheck the workloads while no pod has verified a revision. Their changes trigger no reconcile pass.
const RECHECK_TEMPLATES_S: i64 = 5;

/// The next step for a Sidecar.
#[derive(Debug, Default)]
pub struct SidecarPlan {
    /// The status and the events. They are written first, so that no pod is updated before the decision is stored.
    pub plan: ControllerPlan,
    /// Changes to dry-run first. If admission rejects one because of the revision, no pod is updated.
    pub trials: Vec<(ObjectRef, SidecarChange)>,
    /// The pod updates.
    pub changes: Vec<(ObjectRef, SidecarChange)>,
    /// The uids of the workloads in which no other Sidecar may choose pods until the view shows `changes`.
    pub workloads: HashSet<String>,
    /// Templates to dry-run through admission. The caller records the results in [`RolloutMemory::templates`].
    pub templates: Vec<TemplateTrial>,
}

/// Plans for the Sidecar with this key. If it is gone, the plan removes its injected sidecars. `busy` has the
/// [`SidecarPlan::workloads`] of the plans that are being executed.
pub fn plan(
    (kind, key): (Kind, &str),
    memory: &mut RolloutMemory,
    busy: &HashSet<String>,
    context: &PlanContext,
) -> SidecarPlan {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    let source = format!("{kind}/{name}");
    let owner = context.view.get(kind, key).and_then(StoredDocument::of).filter(|owner| !owner.is_terminating());
    let mut out = SidecarPlan::default();
    let mut selection = None;

    if let Some(owner) = owner {
        // If this build cannot read the object, leave its injected sidecars as they are.
        let Some(mut sidecar) = owner.object.as_document().and_then(Sidecar::read) else { return out };
        // JSON timestamps have a resolution of one second.
        sidecar.metadata.creation_timestamp = owner.meta().creation_timestamp;
        let selected = selection.insert(Selection::of(&sidecar)).pods(context.view);
        out = plan_rollout(&owner, sidecar, &selected, memory, busy, context);
    } else {
        *memory = RolloutMemory::default();
    }

    for object in context.view.pods_with_injected_sidecar(namespace, &source) {
        let Some(pod) = live_pod(&object) else { continue };
        let is_selected = selection.as_ref().is_some_and(|selection| selection.has(pod, context.view));
        if is_selected || pod.spec().helper_from(&source, Role::Current).is_none() {
            if versions::droppable(pod, &source).next().is_some() {
                out.changes.push((ObjectRef::of(&object), SidecarChange::DropTerminated { source: source.clone() }));
            }
        } else if selected_pod::node_blocker(pod, context.view).is_some() {
            out.plan.wake_at(context.now.plus_seconds(RECHECK_S));
        } else {
            out.changes.push((ObjectRef::of(&object), SidecarChange::Remove { source: source.clone() }));
        }
    }

    out
}

fn live_pod(object: &Object) -> Option<&Pod> {
    object.as_pod().filter(|pod| !pod.is_terminal() && !pod.is_terminating())
}

fn plan_rollout(
    owner: &StoredDocument,
    sidecar: Sidecar,
    selected: &[SharedObject],
    memory: &mut RolloutMemory,
    busy: &HashSet<String>,
    context: &PlanContext,
) -> SidecarPlan {
    let pods: Vec<&Pod> = selected.iter().filter_map(|object| live_pod(object)).collect();
    let mut members = SelectedPod::all(&sidecar, &pods, &mut memory.failed_updates, context);
    let is_unproved = history::unverified(&sidecar.status).is_some();
    let ended = ended_pods(&sidecar, selected, &mut memory.evicted);
    let has_success = ended.iter().any(|pod| pod.phase() == minipod_proto::Phase::Succeeded);
    let failing_jobs = observe::failing_jobs(&sidecar, selected, context.view);
    let observer = Observer { sidecar: &sidecar, context, has_success, failing_jobs };
    let ended: Vec<_> = ended.into_iter().filter_map(|pod| observer.of_ended(pod)).collect();
    let is_at_rest = !is_unproved
        && matches!(sidecar.status.phase, Phase::Complete | Phase::RolledBack)
        && sidecar.status.observed_generation == sidecar.metadata.generation;

    let mut known = std::mem::take(&mut memory.observations);
    for member in members.iter_mut().filter(|member| !is_at_rest || member.is_on_trial()) {
        if let Some((evidence, seen)) = observer.of_member(member, known.remove(member.pod.uid())) {
            memory.observations.insert(member.pod.uid().to_owned(), seen);
            member.evidence = Some(evidence);
        }
    }

    let template_checks = memory.templates.template_checks(&sidecar, &members, context);
    let chooser = BatchChooser { sidecar: &sidecar, members: &members, context, busy };
    let RolloutPlanner { mut status, mut plan, trials, choice, .. } =
        RolloutPlanner::decide(&chooser, &observer, &ended, &template_checks);
    summary::fill(&mut status, &sidecar, &members, &choice, &template_checks, context.now);
    if status.waiting_pods > 0 || choice.has_waiting || !memory.failed_updates.is_empty() {
        plan.wake_at(context.now.plus_seconds(RECHECK_S));
    } else if is_unproved {
        plan.wake_at(context.now.plus_seconds(RECHECK_TEMPLATES_S));
    }

    let before = &sidecar.status;
    if status.phase != before.phase || before.message.is_empty() {
        let message = status.message.clone();
        match status.phase {
            Phase::Progressing => plan.events.push(("Releasing", message)),
            Phase::Paused => plan.events.push(("Paused", message)),
            Phase::Complete => plan.events.push(("Released", message)),
            Phase::RolledBack => plan.events.push(("RolledBack", message)),
            Phase::RollingBack | Phase::Failed => plan.warning = Some(("ReleaseFailed", message)),
        }
    }

    if status != *before {
        plan.writes.push(PlannedWrite::Status(owner.edited_copy(|json| json["status"] = serde_json::json!(status))));
    }
    SidecarPlan { plan, trials, changes: choice.changes, workloads: choice.workloads, templates: template_checks.due }
}

/// The pods that terminated with a revision that is still being evaluated. Removes all others from `evicted`.
fn ended_pods<'a>(sidecar: &Sidecar, selected: &'a [SharedObject], evicted: &'a mut Vec<SharedObject>) -> Vec<&'a Pod> {
    let source = sidecar.source();
    let under_evaluation = history::unverified(&sidecar.status).map(|revision| revision.number);
    let counts = |pod: &Pod| {
        let injected = pod.spec().helper_from(&source, Role::Current).filter(|_| pod.is_terminal());
        injected.is_some_and(|it| Some(it.revision) == under_evaluation && it.source_uid == sidecar.metadata.uid)
    };
    evicted.retain(|object| object.as_pod().is_some_and(counts));

    let mut uids = HashSet::new();
    let pods = selected.iter().chain(evicted.iter()).filter_map(|object| object.as_pod());
    pods.filter(|pod| counts(pod) && uids.insert(pod.uid().to_owned())).collect()
}

/// The task for the Sidecar that injected a container into a pod in `namespace`.
pub fn task_of_source(source: &str, namespace: &str) -> Option<ControllerTask> {
    let (kind, name) = source.split_once('/')?;
    let kind = Kind::from_name(kind)?;
    Some(ControllerTask::Control(kind, if kind.namespaced() { format!("{namespace}/{name}") } else { name.to_owned() }))
}
