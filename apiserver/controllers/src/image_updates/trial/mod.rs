//! Runs the [trial](minipod_api_types::update_trial) of an automatic update that may change data. See
//! `docs/design/update-trials.md`.
//!
//! ```text
//!  Preparing ─▶ Stopping ─▶ Copying ─▶ Testing ─┬─────────────────────────────────────────┬─▶ Open
//!                                               └─▶ Discarding ─▶ Restoring ─▶ Resuming ──┘
//! ```
//!
//! | file | responsibility |
//! |---|---|
//! | `scope.rs` | which workloads and which data take part |
//! | `gate.rs` | which pods may start |
//! | `restore.rs` | returns the data |

mod gate;
mod restore;
mod scope;

pub(crate) use gate::gate_new_pods;
use minipod_api_types::{
    Deployment,
    image_updates::{ImageUpdate, UpdateRecord, UpdateStep},
    update_trial::{Trial, TrialPhase},
};
use minipod_decisions::closed_apps::{self, ClosedApp};
use minipod_proto::{
    Kind,
    guarded_rollouts::{GuardVerdict, RolloutPhase},
    policies::{TRIAL_LABEL, TRIAL_POLICY},
    templates,
    v1::{Object, ObjectMeta},
};
use scope::TrialNeed;
use serde_json::json;

use super::{
    backups,
    subject::{RolloutState, UpdateSubject},
};
use crate::{
    ControllerPlan, PlanContext, PlannedWrite, SharedObject,
    owner::{document, hash_for_name},
};

/// How long the app may be down before its new version starts.
const MAX_PAUSE_S: i64 = 900;
/// The time beyond the rollout's own deadline after which a test counts as stuck. The limit also keeps a datastore
/// snapshot from resuming a trial whose app has served since.
const TEST_MARGIN_S: i64 = 300;

/// What a trial means for the rollback of its Deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TrialEffect {
    /// The new version may have changed data, even without a volume of its own. No other version runs beside it.
    ForbidsRollback,
    /// The data is back.
    AllowsRollback,
}

impl TrialEffect {
    pub fn on(deployment: &ObjectMeta) -> Option<TrialEffect> {
        let record = UpdateRecord::of(deployment).ok()??;
        if let Some(update) = record.pending.filter(|update| update.step == UpdateStep::RollingOut) {
            let is_back = update.trial?.phase == TrialPhase::Resuming;
            return Some(if is_back { TrialEffect::AllowsRollback } else { TrialEffect::ForbidsRollback });
        }

        let failed = record.last_result.filter(|result| result.is_unresolved)?.update.trial?;
        (!failed.has_returned).then_some(TrialEffect::ForbidsRollback)
    }
}

/// Begins a trial if the update needs one. Returns whether the rollout may begin without a trial.
pub(super) fn begin(
    subject: &UpdateSubject,
    update: &mut ImageUpdate,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> bool {
    let policy = closed_apps::policy(&subject.meta().namespace, context.view);
    let is_taken = subject.sidecar.is_none() && policy.as_ref().is_some_and(|policy| !is_for(policy, subject, update));

    match (scope::assess(subject, context.view), policy, context.last_refusal) {
        _ if is_taken => plan.wake_at(context.now.plus_seconds(1)),
        (TrialNeed::Later, ..) => plan.wake_at(context.now.plus_seconds(1)),
        (TrialNeed::None, ..) => return true,
        (TrialNeed::Impossible(reason), ..) => update.no_return = reason,
        (TrialNeed::Now { .. }, None, Some(refusal)) => {
            update.no_return = format!("the app cannot be closed: {refusal}")
        }
        (TrialNeed::Now { .. }, None, None) => {
            plan.writes.push(PlannedWrite::Create(new_policy(subject, &update.id)));
            closed_apps::poll(context, plan);
        }
        (TrialNeed::Now { members, data }, Some(policy), _) => {
            let names = Vec::from_iter(members.iter().map(|member| member.name.as_str())).join(", ");
            plan.events.push(("ImageUpdateStopsApp", format!("stopping {names} for a last backup; clients wait")));

            let policy_uid = policy.meta().uid.clone();
            let spec_hash = spec_hash(subject);
            update.trial = Some(Trial { since: context.now, policy_uid, spec_hash, members, data, ..Trial::default() });
        }
    }

    !update.no_return.is_empty()
}

/// Ends [`TrialPhase::Copying`], once its backup is complete. Returns whether the rollout may begin.
pub(super) fn begin_test(trial: &mut Trial, context: &PlanContext) -> bool {
    let is_stopped = trial.phase == TrialPhase::Copying;
    if is_stopped {
        trial.enter(TrialPhase::Testing, context.now);
    }
    is_stopped
}

fn new_policy(subject: &UpdateSubject, update_id: &str) -> Object {
    let labels = [(TRIAL_LABEL.to_owned(), update_id.to_owned())].into();
    let metadata = ObjectMeta { name: TRIAL_POLICY.to_owned(), labels, ..subject.document.child_metadata() };

    let members = json!({"matchLabels": metadata.labels});
    let spec =
        json!({"podSelector": members, "policyTypes": ["Ingress"], "ingress": [{"from": [{"podSelector": members}]}]});
    document(Kind::NetworkPolicy, metadata, json!({"spec": spec}))
}

fn is_owned_by(policy: &Object, subject: &UpdateSubject) -> bool {
    policy.meta().controller().is_some_and(|owner| owner.uid == subject.meta().uid)
}

fn is_for(policy: &Object, subject: &UpdateSubject, update: &ImageUpdate) -> bool {
    is_owned_by(policy, subject) && policy.meta().labels.get(TRIAL_LABEL) == Some(&update.id)
}

fn spec_hash(subject: &UpdateSubject) -> String {
    hash_for_name(&subject.document.spec_json().to_string(), 10)
}

/// Opens the app once the stored record no longer relies on its being closed.
pub(super) fn remove_unused_policy(
    subject: &UpdateSubject,
    stored: &UpdateRecord,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) {
    let policy = closed_apps::policy(&subject.meta().namespace, context.view);
    let Some(policy) = policy.filter(|policy| is_owned_by(policy, subject)) else { return };

    let update = stored.pending.as_ref().filter(|update| is_for(&policy, subject, update));
    if stored.closed_trial().is_none() && update.is_none_or(|update| update.step != UpdateStep::BackingUp) {
        plan.delete(&policy);
    }
}

/// Takes a closed trial one step further. The backup's plan and [`begin_test`] are up to the caller.
///
/// # Errors
/// Why the update is given up before its rollout. A later interruption only opens the app.
pub(super) fn advance(
    subject: &UpdateSubject,
    update: &mut ImageUpdate,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> Result<(), String> {
    closed_apps::poll(context, plan);
    let app = ClosedApp::in_namespace(&subject.meta().namespace, context.view);
    let outcome = match &app {
        Some(app) => {
            let running = app.pods(context.view);
            TrialPlanner { subject, app, running: &running, context }.advance(update, plan)
        }
        None => Err(format!("networkpolicy/{TRIAL_POLICY} was deleted")),
    };

    let Err(reason) = outcome else { return Ok(()) };
    if update.step != UpdateStep::RollingOut {
        return Err(reason);
    }

    restore::cancel(subject, context, plan);
    update.no_return = reason;
    if let Some(trial) = &mut update.trial {
        trial.enter(TrialPhase::Open, context.now);
    }
    Ok(())
}

struct TrialPlanner<'a> {
    subject: &'a UpdateSubject,
    app: &'a ClosedApp,
    /// See [`ClosedApp::pods`].
    running: &'a [(&'a str, SharedObject)],
    context: &'a PlanContext<'a>,
}

impl TrialPlanner<'_> {
    /// An error ends the trial.
    fn advance(&self, update: &mut ImageUpdate, plan: &mut ControllerPlan) -> Result<(), String> {
        let Some(trial) = &mut update.trial else { return Ok(()) };
        let now = self.context.now;

        // Half-restored data is of no use to anybody, so a restore is completed whatever happens.
        if trial.phase != TrialPhase::Restoring {
            self.check_undisturbed(&self.subject.meta().namespace)?;
        }

        match trial.phase {
            TrialPhase::Preparing if backups::awaits_stop(self.subject, &update.id, self.context.view) => {
                trial.enter(TrialPhase::Stopping, now);
            }
            TrialPhase::Stopping if self.stop_pods(plan) => trial.enter(TrialPhase::Copying, now),
            TrialPhase::Testing => self.judge(trial)?,
            TrialPhase::Discarding if self.stop_pods(plan) => {
                self.check_undisturbed("")?;
                trial.enter(TrialPhase::Restoring, now);
            }
            TrialPhase::Restoring => {
                let backup = update.backups.first().ok_or("the update has no backup")?;
                if restore::advance(self.subject, trial, backup, self.context, plan) {
                    trial.has_returned = true;
                    trial.enter(TrialPhase::Resuming, now);
                }
            }
            TrialPhase::Resuming if self.are_all_ready() || self.has_lasted(gate::START_ORDER_S) => {
                trial.enter(TrialPhase::Open, now);
            }
            _ => {}
        }

        Ok(())
    }

    /// Fails if anything but the members may have written to the data, or if the user has taken over. It looks at the
    /// pods of `namespace`, which is empty for all.
    fn check_undisturbed(&self, namespace: &str) -> Result<(), String> {
        let ClosedApp { trial, .. } = self.app;
        let view = self.context.view;
        let own_namespace = &self.subject.meta().namespace;

        let verdict = self.verdict();
        let is_early = trial.phase.has_old_pods() || trial.phase == TrialPhase::Copying;
        if spec_hash(self.subject) != trial.spec_hash || (is_early && verdict.phase == RolloutPhase::Watching) {
            return Err("the Deployment has changed meanwhile".to_owned());
        }
        if closed_apps::policy(own_namespace, view).is_some_and(|policy| policy.meta().generation > 1) {
            return Err(format!("networkpolicy/{TRIAL_POLICY} was edited"));
        }
        if self.has_lasted(self.time_limit_s()) {
            return Err(format!("this step has timed out: {}", trial.phase.activity()));
        }

        if !trial.phase.has_old_pods()
            && let Some((_, pod)) = self.running.iter().find(|(_, pod)| !self.app.has_started(pod.meta()))
        {
            return Err(format!("pod {} may have admitted clients", pod.meta().name));
        }
        if trial.has_returned {
            return Ok(());
        }

        for item in &trial.data {
            let claim = scope::stored_claim(own_namespace, &item.claim, view);
            if claim.as_ref().and_then(scope::version_of).as_ref() != Some(&item.version) {
                return Err(format!("PVC {} was moved, restored or replaced meanwhile", item.claim));
            }
        }

        let listed = view.list(Kind::Pod, namespace);
        scope::other_user(&listed, own_namespace, &trial.members, &trial.data, view).map_or(Ok(()), Err)
    }

    fn time_limit_s(&self) -> i64 {
        match self.subject.document.object.content::<Deployment>() {
            Some(deployment) if self.app.trial.phase == TrialPhase::Testing => {
                deployment.spec.progress_deadline_seconds() + TEST_MARGIN_S
            }
            _ => MAX_PAUSE_S,
        }
    }

    /// Whether the present phase has taken this long, as far as the clock tells.
    fn has_lasted(&self, seconds: i64) -> bool {
        let since = self.app.trial.since;
        self.context.is_ahead(since) || self.context.is_past(since.plus_seconds(seconds))
    }

    fn verdict(&self) -> GuardVerdict {
        GuardVerdict::of(self.subject.meta()).ok().flatten().unwrap_or_default()
    }

    /// Stops each member once those that need it have stopped. Returns whether no pod is left.
    fn stop_pods(&self, plan: &mut ControllerPlan) -> bool {
        let members = self.running.iter().filter_map(|(uid, _)| self.app.trial.member(uid));
        let needed = Vec::from_iter(members.flat_map(|member| &member.needs).map(String::as_str));

        let unneeded = self.running.iter().filter(|(uid, _)| !needed.contains(uid));
        plan.delete_pods(unneeded.map(|(_, pod)| &**pod), "the app stops for an automatic update");
        self.running.is_empty()
    }

    /// Admits the clients, or begins the way back.
    fn judge(&self, trial: &mut Trial) -> Result<(), String> {
        const ADMITTED: &str = "the new version was healthy at first, and has had clients";
        let verdict = self.verdict();

        match (&self.subject.state, verdict.phase) {
            (RolloutState::Failed { .. }, RolloutPhase::Held) => trial.enter(TrialPhase::Discarding, self.context.now),
            (RolloutState::Failed { .. }, RolloutPhase::Failed) => {
                return Err(format!("the old version cannot return: {}", verdict.no_way_back));
            }
            // The rollout has gone back by itself, so the new version has not started.
            (RolloutState::Failed { .. }, _) => {
                trial.has_returned = true;
                trial.enter(TrialPhase::Resuming, self.context.now);
            }
            (RolloutState::Succeeded, _) => return Err(ADMITTED.to_owned()),
            (RolloutState::InProgress, RolloutPhase::Watching) if self.has_probe() && self.are_all_ready() => {
                return Err(ADMITTED.to_owned());
            }
            (RolloutState::InProgress, _) => {}
        }

        Ok(())
    }

    /// Without a probe, only the rollout's observation period shows that the new version is healthy.
    fn has_probe(&self) -> bool {
        let pod = templates::pod_of(&self.subject.document.object).unwrap_or_default();
        let containers = &pod.spec().containers;
        containers.iter().any(|container| container.readiness_probe.is_some() || container.startup_probe.is_some())
    }

    fn are_all_ready(&self) -> bool {
        self.app.trial.members.iter().all(|member| gate::is_ready(&member.uid, self.running))
    }
}
