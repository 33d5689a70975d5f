//! Decides which helpers the pods get from Sidecars and ClusterSidecars, and releases new revisions in steps.
//! `docs/design/sidecars.md` has the reasons.
//!
//! | file | what it decides |
//! |---|---|
//! | `history.rs` | which revision a written spec is |
//! | `selection.rs` | which pods a Sidecar selects, and the helpers of a new pod |
//! | [`versions`] | how the list of a pod's helpers changes |
//! | `member.rs` | how far one pod is |
//! | `release.rs` | which pods change next, and whether a release goes on, is complete or has failed |
//! | `summary.rs` | the counts and messages in the status |

mod history;
mod member;
mod release;
mod selection;
pub mod steps;
mod summary;
#[cfg(test)]
mod tests;
pub mod versions;

use minipod_proto::{
    Kind,
    helpers::Role,
    sidecars::{Phase, Sidecar},
    v1::{Object, Pod},
};

pub use self::{
    history::record_spec,
    member::{Setback, Setbacks},
    selection::{Injector, sort_by_precedence},
};
use self::{member::Member, release::Release, selection::Selection, versions::HelperChange};
use crate::{Context, ObjectRef, Plan, SharedObject, Task, View, Write, owner::Owner};

/// Pause between two looks at a pod that waits for something without a trigger, such as its node.
const RECHECK_S: i64 = 2;

/// The next step for a Sidecar.
#[derive(Debug, Default)]
pub struct SidecarPlan {
    /// The status and the events. They come first, so that no pod changes by a decision that is not stored.
    pub plan: Plan,
    /// Changes that are only tried. If admission blames the revision for one of them, no pod changes.
    pub trials: Vec<(ObjectRef, HelperChange)>,
    /// The changes of pods.
    pub changes: Vec<(ObjectRef, HelperChange)>,
}

/// Plans for the Sidecar with this key. If it is gone, the plan removes its helpers. `setbacks` has the changes that
/// could not be performed, and loses the entries that are out of date.
pub fn plan((kind, key): (Kind, &str), setbacks: &mut Setbacks, context: &Context) -> SidecarPlan {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    let source = format!("{kind}/{name}");
    let owner = context.view.get(kind, key).and_then(Owner::of).filter(|owner| !owner.is_deleted());
    let mut out = SidecarPlan::default();
    let mut selection = None;
    if let Some(owner) = owner {
        // The helpers of an object that this build cannot read stay as they are.
        let Some(mut sidecar) = owner.object.as_document().and_then(Sidecar::read) else { return out };
        // JSON has only whole seconds.
        sidecar.metadata.creation_timestamp = owner.meta().creation_timestamp;
        let selected = selection.insert(Selection::of(&sidecar)).pods(context.view);
        out = plan_release(&owner, sidecar, &selected, setbacks, context);
    } else {
        setbacks.clear();
    }
    for object in context.view.pods_with_helper(namespace, &source) {
        let Some(pod) = live_pod(&object) else { continue };
        let is_selected = selection.as_ref().is_some_and(|selection| selection.has(pod, context.view));
        if is_selected || pod.spec().helper_from(&source, Role::Current).is_none() {
            if versions::gone(pod, &source).next().is_some() {
                out.changes.push((ObjectRef::of(&object), HelperChange::DropGone { source: source.clone() }));
            }
        } else if member::node_obstacle(pod, context.view).is_some() {
            out.plan.wake_at(context.now.plus_seconds(RECHECK_S));
        } else {
            out.changes.push((ObjectRef::of(&object), HelperChange::Remove { source: source.clone() }));
        }
    }
    out
}

fn live_pod(object: &Object) -> Option<&Pod> {
    object.as_pod().filter(|pod| !pod.is_terminal() && !pod.is_terminating())
}

fn plan_release(
    owner: &Owner,
    sidecar: Sidecar,
    selected: &[SharedObject],
    setbacks: &mut Setbacks,
    context: &Context,
) -> SidecarPlan {
    let pods: Vec<&Pod> = selected.iter().filter_map(|object| live_pod(object)).collect();
    let members = Member::all(&sidecar, &pods, setbacks, context);
    let source = sidecar.source();
    let has_newest = |pod: &Pod| {
        let helper = pod.spec().helper_from(&source, Role::Current).filter(|helper| !helper.replaces_unready);
        helper.is_some_and(|it| it.revision == sidecar.status.revision && it.source_uid == sidecar.metadata.uid)
    };
    let ended: Vec<&Pod> =
        selected.iter().filter_map(|it| it.as_pod()).filter(|pod| pod.is_terminal() && has_newest(pod)).collect();
    let mut release = Release::decide(&sidecar, &members, &ended, context.now);
    summary::fill(&mut release.status, &sidecar, &members, context.now);
    let Release { status, mut plan, trials, changes, .. } = release;
    if status.waiting_pods > 0 || !setbacks.is_empty() {
        plan.wake_at(context.now.plus_seconds(RECHECK_S));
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
        plan.writes.push(Write::Status(owner.with(|json| json["status"] = serde_json::json!(status))));
    }
    SidecarPlan { plan, trials, changes }
}

/// The task of the Sidecar from which a pod in `namespace` has a helper.
pub fn task_of_source(source: &str, namespace: &str) -> Option<Task> {
    let (kind, name) = source.split_once('/')?;
    let kind = Kind::from_name(kind)?;
    Some(Task::Control(kind, if kind.namespaced() { format!("{namespace}/{name}") } else { name.to_owned() }))
}

/// The tasks after a namespace's labels have changed.
pub(crate) fn tasks_of_namespaces(view: &dyn View) -> impl Iterator<Item = Task> {
    view.list(Kind::ClusterSidecar, "").into_iter().map(|object| Task::Control(Kind::ClusterSidecar, object.key()))
}
