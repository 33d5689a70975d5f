//! Decides whether and when a failed guarded rollout is tried again: if its cause can pass, or if the pods of the last
//! good (*stable*) revision fail too. Automatic image updates have stricter rules.

use minipod_api_types::{
    Deployment,
    image_updates::UpdateRecord,
    rollout_sources::{SourceName, SourceTable},
};
use minipod_proto::{
    Kind,
    guarded_rollouts::{CONDITION, FailureKind, GuardVerdict, MAX_RETRIES, RolloutPhase},
    v1::Time,
};

use super::{
    observe::{ObservedPod, PodStage},
    phases::PhaseInputs,
    record::{RolloutRecord, timer_start},
};
use crate::{ControllerPlan, SharedObject, pods, rollout_analysis::ALLOWED_STARTUP_EXITS};

/// The delay before each retry.
const BACK_OFF_S: [i64; MAX_RETRIES as usize] = [10, 60, 300];

/// Whether a failure may still be retried. One whose kind is unknown stays.
pub(super) fn has_retries_left(verdict: &GuardVerdict) -> bool {
    verdict.cause_kind.is_some() && verdict.retries < MAX_RETRIES
}

impl PhaseInputs<'_> {
    /// Schedules, cancels or begins the next retry.
    pub(super) fn plan_retry(&self, record: &mut RolloutRecord, plan: &mut ControllerPlan) {
        let scheduled_ms = record.verdict.retry_at_ms.take();
        if !has_retries_left(&record.verdict) || !self.is_worth_retrying(record, scheduled_ms.is_some(), plan) {
            return;
        }

        let delay_s = BACK_OFF_S[record.verdict.retries as usize].max(record.progress.retry_after_s.into());
        // A stored time may come from a clock that was ahead.
        let latest_ms = self.context.now.plus_seconds(delay_s).unix_ms();
        let due_ms = scheduled_ms.unwrap_or(latest_ms).min(latest_ms);

        if !self.context.is_due_or_requeue(Time::from_unix_ms(due_ms), plan) {
            record.verdict.retry_at_ms = Some(due_ms);
        } else if self.is_worth_retrying(record, false, plan) {
            record.retry(self.context.now);
        }
    }

    /// Whether the failed rollout is an automatic image update that gets no further attempt. It gets one only if its
    /// failure says nothing about the image, and if it needed no backup: the old pods have kept writing since.
    pub(super) fn is_abandoned_update(&self, verdict: &GuardVerdict) -> bool {
        let updates = match UpdateRecord::of(self.deployment.meta()) {
            Ok(Some(updates)) => updates,
            Ok(None) => return false,
            // It may be such an update.
            Err(_) => return true,
        };
        let Some((set, _)) = self.find(&verdict.set) else { return false };
        let Some(update) = updates.unfinished_update_to(&set.pins) else { return false };

        !update.backups.is_empty() || !verdict.cause_kind.is_some_and(FailureKind::is_transient)
    }

    /// A retry that `is_scheduled` stays so until it is due, because a crashing pod is ready now and then.
    fn is_worth_retrying(&self, record: &RolloutRecord, is_scheduled: bool, plan: &mut ControllerPlan) -> bool {
        if self.deployment.spec().paused || self.replicas() == 0 || self.is_abandoned_update(&record.verdict) {
            return false;
        }

        let progress = &record.progress;
        match record.verdict.phase {
            RolloutPhase::Watching | RolloutPhase::Released | RolloutPhase::GoingBack => false,
            // Pods that exist keep trying by themselves.
            RolloutPhase::Held | RolloutPhase::Failed => progress.needs_pull && progress.is_transient,
            // If neither revision could start, the last retry is saved for the moment when the stable one does.
            RolloutPhase::Waiting => !progress.could_not_start || record.verdict.retries + 1 < MAX_RETRIES,
            RolloutPhase::RolledBack => progress.is_transient || is_scheduled || self.is_stable_failing(record, plan),
        }
    }

    /// Whether a pod of the stable revision keeps crashing or misses its deadline, or all have lost their readiness.
    fn is_stable_failing(&self, record: &RolloutRecord, plan: &mut ControllerPlan) -> bool {
        let Some((set, counts)) = self.find(&record.verdict.stable) else { return false };
        if counts.ready >= set.spec().replicas {
            return false;
        }

        let deadline_s = self.deployment.spec().progress_deadline_seconds();
        let owned = self.pods_of(set.name(), record);
        pods::pods(&owned)
            .filter(|(_, pod)| !pods::is_ready(pod))
            .filter_map(|(_, pod)| ObservedPod::of(pod, ALLOWED_STARTUP_EXITS, self.context))
            .any(|seen| match seen.stage {
                PodStage::Crashed => true,
                PodStage::NoLongerReady if counts.ready == 0 => true,
                PodStage::Ended | PodStage::Unschedulable | PodStage::AwaitsUpload => false,
                _ => {
                    let deadline = timer_start(seen.since_ms, self.context).plus_seconds(deadline_s);
                    self.context.is_due_or_requeue(deadline, plan)
                }
            })
    }

    /// Whether a failure of the current attempt can pass by itself. That includes an app that fails while another
    /// Deployment rolls out the same change, such as a client whose database is restarting with their new password.
    pub(super) fn is_transient(&self, kind: FailureKind, record: &RolloutRecord) -> bool {
        if !matches!(kind, FailureKind::Crashed | FailureKind::NotReady) {
            return kind.is_transient();
        }

        // The old pods fail too, but may be back before the rollback is complete.
        if self.find(&record.verdict.stable).is_some_and(|(set, counts)| set.spec().replicas > 0 && counts.ready == 0) {
            return true;
        }

        let stable = self.copies_of(&record.verdict.stable);
        let mut changed = self.copies_of(&record.verdict.set);
        changed.0.retain(|source, suffix| stable.0.get(source) != Some(&*suffix));
        if changed.0.is_empty() {
            return false;
        }

        let deployments = self.context.view.list(Kind::Deployment, &self.deployment.meta().namespace);
        deployments
            .iter()
            .filter(|other| other.meta().name != self.deployment.name())
            .flat_map(|other| self.sources_rolled_out_since(other, record.progress.since_ms))
            .any(|source| changed.0.contains_key(&source))
    }

    fn copies_of(&self, set: &str) -> SourceTable {
        let stored = self.context.view.get(Kind::ReplicaSet, &self.deployment.key_of(set));
        stored.map(|set| SourceTable::copies_of(set.meta())).unwrap_or_default()
    }

    /// The ConfigMaps and Secrets of a guarded Deployment whose rollout is running, or has succeeded since this time.
    fn sources_rolled_out_since(&self, deployment: &SharedObject, since_ms: i64) -> Vec<SourceName> {
        let Ok(Some(verdict)) = GuardVerdict::of(deployment.meta()) else { return Vec::new() };
        let finished = deployment.content::<Deployment>().and_then(|content| {
            content.status.conditions.iter().find(|condition| condition.r#type == CONDITION)?.last_transition_time
        });

        let overlaps = match verdict.phase {
            RolloutPhase::Watching => true,
            RolloutPhase::Released => finished.is_some_and(|time| time.seconds >= since_ms / 1000),
            _ => false,
        };
        if overlaps { self.copies_of(&verdict.set).0.into_keys().collect() } else { Vec::new() }
    }
}
