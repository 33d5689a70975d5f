//! Chooses the next batch of pods to update in a Sidecar rollout, within each workload's `maxUnavailable` and
//! PodDisruptionBudgets. A Sidecar object injects a sidecar container into the pods that it selects (the rollout's
//! `members`). A *handover* is the switch from the old sidecar version to the new one within a running pod.

use std::collections::{HashMap, HashSet};

use minipod_proto::{
    Resource,
    disruption::{Amount, is_on_trial},
    selector::LabelSelector,
    sidecars::{Handover, Revision, Sidecar},
};

use super::{
    history,
    selected_pod::{SelectedPod, UpdateState},
    versions::{BlockerReason, InjectionBlocker, SidecarChange},
};
use crate::{
    ObjectRef, PlanContext,
    rollout_analysis::{
        self as analysis, PodFinding, PriorHealth, ProbeResults, RolloutPacer, UpdateBlocker, UpdateSlot,
        seconds_to_fail,
    },
};

/// For this long, a new pod that is not ready counts against its workload's limit. An app that never gets ready must
/// not block a rollout.
const STARTING_S: i64 = 30;
/// The time allowed for a sidecar handover and a probe. A broken pod that needs longer does not keep other pods on the
/// bad revision.
const RECOVERY_S: i64 = 15;

/// The pods to update now.
#[derive(Debug, Default)]
pub(super) struct PodBatch {
    pub changes: Vec<(ObjectRef, SidecarChange)>,
    /// The uids of the workloads whose limits these changes count against. A pod without a workload counts as its own
    /// workload.
    pub workloads: HashSet<String>,
    /// The pods that a disruption budget blocks, by uid.
    pub budgeted: HashMap<String, InjectionBlocker>,
    /// Whether a pod waits for its turn or for a budget.
    pub has_waiting: bool,
}

pub(super) struct BatchChooser<'a> {
    pub sidecar: &'a Sidecar,
    pub members: &'a [SelectedPod<'a>],
    pub context: &'a PlanContext<'a>,
    /// The workloads in which another Sidecar is updating pods, while the cache does not show those updates yet.
    pub busy: &'a HashSet<String>,
}

/// Whether the change can take the pod out of its Services, through the state of the sidecar (`helper` in the API) or
/// the app's probes. Removing a newly added sidecar only restores the pod.
fn can_make_unready(member: &SelectedPod, wanted: Option<&Revision>) -> bool {
    let Some(wanted) = wanted.filter(|_| member.is_running()) else { return false };
    let spec = member.pod.spec();
    let others = spec.all_containers().filter(|it| spec.helper(&it.name).is_none_or(|injected| injected.required));
    wanted.template.required.unwrap_or(!member.joins_later())
        || member.current.is_some_and(|current| current.required)
        || seconds_to_fail(others) > 0
}

/// Whether a previously healthy pod has started to fail, apart from the brief downtime of its handover.
fn is_failing(member: &SelectedPod) -> bool {
    member.evidence.as_ref().filter(|it| it.before == PriorHealth::Healthy).is_some_and(|it| match it.state {
        analysis::UpdatedPodState::Up { probes, .. } => probes == ProbeResults::Failing,
        analysis::UpdatedPodState::Unready { .. } | analysis::UpdatedPodState::AppDown { .. } => {
            !is_on_trial(member.pod)
        }
        analysis::UpdatedPodState::Changing { .. } | analysis::UpdatedPodState::Settled(_) => false,
    })
}

/// Whether the pod is ready with only the new version running, and shows no sign of failure.
fn serves_well(member: &SelectedPod) -> bool {
    member.evidence.as_ref().is_some_and(|it| matches!(it.state, analysis::UpdatedPodState::Up { .. }))
        && !is_failing(member)
}

impl BatchChooser<'_> {
    /// Chooses all unready pods, and up to `count` others. The others must be running, unless `takes_pending` is true.
    pub fn choose(&self, mut count: usize, takes_pending: bool) -> PodBatch {
        let BatchChooser { sidecar, members, context, .. } = *self;
        let rollout = &sidecar.spec.rollout;
        let wanted = history::wanted(sidecar);
        let mut choice = PodBatch::default();
        let mut due: Vec<&SelectedPod> = members.iter().filter(|member| member.may_change(context.now)).collect();
        due.retain(|member| takes_pending || member.is_running() || member.is_unready());
        if due.is_empty() {
            return choice;
        }

        let is_rollout = wanted.is_some_and(|wanted| wanted.number != sidecar.status.stable_revision);
        let labels = rollout.first.as_ref().filter(|_| is_rollout).and_then(|it| LabelSelector::from_message(it).ok());
        let is_first = |member: &SelectedPod| labels.as_ref().is_some_and(|it| it.matches(&member.pod.meta().labels));
        due.sort_by_cached_key(|member| {
            let tried_at = if let UpdateState::UpdateFailed(failed_update) = &member.state {
                failed_update.at.unix_ms()
            } else {
                0
            };
            let unstable = member.current.filter(|current| current.revision != sidecar.status.stable_revision);
            // A slow-acting failure shows first in the pod that was updated first.
            let changed_at = unstable.and_then(|current| current.since).map_or(i64::MAX, |since| since.seconds);
            // An old pod is the most likely one to outlast the step.
            let created_at = member.pod.meta().creation_timestamp.map(|time| time.seconds);
            let urgency = (!member.is_unready(), tried_at, !member.is_running(), !is_first(member));
            (urgency, !member.is_on_trial(), !is_failing(member), changed_at, created_at)
        });

        let limit = rollout.max_unavailable.as_ref().and_then(|limit| Amount::read(limit).ok());
        let slots = members.iter().filter_map(|it| Some((it.serving_workload()?, self.update_slot(it, is_rollout))));
        let mut pace = RolloutPacer::new(context.view, limit, slots);
        let goes_back_with_gap = !is_rollout && sidecar.spec.handover == Handover::Restart;
        let recovering = members.iter().filter(|member| goes_back_with_gap && self.recovers(member));
        let recovering: HashSet<&str> = recovering.filter_map(SelectedPod::serving_workload).collect();
        let mut awaits_first = false;

        for member in due {
            if let Some(stable) = self.revision_to_recover_with(member).filter(|_| is_rollout) {
                if member.current.is_some_and(|current| current.revision != stable.number) {
                    choice.changes.push(member.change_to(sidecar, Some(stable), true));
                }
                continue;
            }

            let counts = !member.is_unready();
            if counts && (count == 0 || (awaits_first && !is_first(member))) {
                continue;
            }

            let pod = member.pod;
            let workload = member.serving_workload();
            let is_paced = can_make_unready(member, wanted) && (workload.is_some() || pace.has_budget(pod));
            let turn = match (member.is_on_trial(), is_on_trial(pod) || self.busy.contains(pod.uid())) {
                // With two new sidecars at once, a failure could not be attributed to either.
                (false, true) if is_rollout => Err(UpdateBlocker::WorkloadLimit),
                // Restarting its sidecar would add downtime while other pods are still recovering.
                (true, _) if is_paced && serves_well(member) && workload.is_some_and(|it| recovering.contains(it)) => {
                    Err(UpdateBlocker::WorkloadLimit)
                }
                (_, false) if is_paced => pace.take(pod, workload),
                _ => Ok(()),
            };
            choice.has_waiting |= turn.is_err();

            match turn {
                Ok(()) => {
                    count -= usize::from(counts);
                    choice.workloads.extend(is_paced.then(|| workload.unwrap_or(pod.uid()).to_owned()));
                    choice.changes.push(member.change_to(sidecar, wanted, is_paced));
                }
                Err(UpdateBlocker::WorkloadLimit) => awaits_first |= is_first(member),
                Err(UpdateBlocker::Budget(message)) => {
                    choice.budgeted.insert(pod.uid().to_owned(), BlockerReason::DisruptionBudget.because(message));
                }
            }
        }

        choice
    }

    /// A pod that the previous rollout broke must recover before it gets the next revision. Otherwise it would count as
    /// already unhealthy, and could not reveal that the next one is bad too.
    fn revision_to_recover_with(&self, member: &SelectedPod) -> Option<&Revision> {
        let Sidecar { spec, status, .. } = self.sidecar;
        let is_back = member.current.is_some_and(|current| current.revision == status.stable_revision);
        let suffers = member.current.is_some_and(|current| current.on_trial && !current.replaces_unready)
            && (is_back || member.is_unready() || is_failing(member))
            && matches!(member.finding(self.sidecar, self.context.now), Some(PodFinding::Pending(_)));
        status.find(status.stable_revision).filter(|stable| suffers && stable.released && spec.rollout.auto_rollback)
    }

    /// Whether a pod is down and is about to be rolled back, or has just started to.
    fn recovers(&self, member: &SelectedPod) -> bool {
        let since = member.current.filter(|it| it.on_trial && !it.replaces_unready).and_then(|it| it.since);
        match member.state {
            UpdateState::Outdated => member.is_unready(),
            UpdateState::Updated => {
                since.is_some_and(|since| (self.context.now.seconds - since.seconds).abs() < RECOVERY_S)
            }
            _ => false,
        }
    }

    fn update_slot(&self, member: &SelectedPod, is_rollout: bool) -> UpdateSlot {
        let pod = member.pod;
        let now = self.context.now;
        let is_recent = pod.meta().creation_timestamp.is_some_and(|at| (now.seconds - at.seconds).abs() < STARTING_S);
        let is_open = || matches!(member.finding(self.sidecar, now), Some(PodFinding::Pending(_)));
        if member.serving_workload().is_some_and(|workload| self.busy.contains(workload))
            || (is_rollout && member.is_verifying_revision() && is_failing(member) && is_open())
        {
            UpdateSlot::Blocking
        } else if (member.is_reachable && is_on_trial(pod)) || (is_recent && !pod.condition_true("Ready")) {
            UpdateSlot::Taken
        } else {
            UpdateSlot::Free
        }
    }
}
