//! Throttles controller writes that have no effect.
//!
//! A controller writes until the cluster reaches the desired state. If a mutating webhook changes every write, it never
//! does. Each task (the reconciliation of one object) therefore has a [`WriteThrottle`], which records the results of
//! the task's writes and delays those that loop. The task's other writes are not delayed.
//!
//! | loop | detected by | response |
//! |---|---|---|
//! | the controller would not recognize a new object | [`OwnershipCheck`] | later creations begin with a dry run |
//! | an update is undone | the stored object lacks the change | delays the same update |
//! | any other creation without progress | the same creation, with the same status | one object per back-off period |

mod edit;
mod ownership;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use edit::Edit;
use minipod_proto::{
    Kind,
    v1::{Object, Time},
};
pub use ownership::OwnershipCheck;

use crate::{ControllerPlan, PlanContext, PlannedWrite};

/// The reason of the warning event about writes that are held back.
pub const REASON: &str = "WritesHeldBack";

/// How many identical updates may be undone before the back-off starts.
const FREE_UPDATES: u32 = 3;
/// How many consecutive updates of one object may be undone before even a different update is delayed by a second.
const FREE_DIFFERENT_UPDATES: u32 = 20;
/// How many identical creations are allowed before the back-off starts. A drain may cause a few, if it deletes pods as
/// fast as they are created.
const FREE_CREATIONS: u32 = 20;
/// The back-off starts at one second, and doubles up to this. Each attempt renews the warning, which expires after an
/// hour.
const MAX_BACKOFF_S: i64 = 1_800;
/// The throttle forgets a write that is not repeated within this time after its back-off. This is longer than the
/// maximum retry delay, and shorter than the interval between a CronJob's Jobs.
const RETENTION_S: i64 = 40;

/// The result of a successful write.
#[derive(Debug)]
pub enum WriteEffect {
    /// An object was created.
    Created {
        /// Whether the object was stored with other names, owners, labels or annotations than the controller gave it.
        is_altered: bool,
        /// Whether the controller recognizes the stored object, see [`OwnershipCheck`].
        is_counted: bool,
    },
    /// An object was updated.
    Updated {
        /// The object's kind and key.
        target: (Kind, String),
        /// Identifies the change, if the stored object lacks a part of it.
        undone: Option<u64>,
    },
}

impl WriteEffect {
    /// The effect of a creation.
    #[must_use]
    pub fn of_creation(wanted: &Object, stored: &Object, ownership: &OwnershipCheck) -> WriteEffect {
        let is_counted = ownership.check(wanted, stored).is_ok();
        let wanted = wanted.meta();
        let stored = stored.meta();
        let is_kept = wanted.owner_references == stored.owner_references
            && wanted.labels.iter().all(|(name, value)| stored.labels.get(name) == Some(value))
            && wanted.annotations.iter().all(|(name, value)| stored.annotations.get(name) == Some(value));
        WriteEffect::Created { is_altered: !is_kept || !is_counted, is_counted }
    }

    /// The effect of an update that should have turned `old` into `wanted`.
    #[must_use]
    pub fn of_update(old: &Object, wanted: &Object, stored: &Object) -> WriteEffect {
        let edit = Edit::between(old, wanted);
        WriteEffect::Updated { target: target(wanted), undone: (!edit.is_in(stored)).then(|| edit.fingerprint()) }
    }

    /// The effect of a [`PlannedWrite::Scale`]. `stored` is the number of replicas after the write.
    #[must_use]
    pub fn of_scale(workload: &crate::ObjectRef, replicas: i32, stored: i32) -> WriteEffect {
        let undone = (stored != replicas).then(|| Edit::of_scale(replicas).fingerprint());
        WriteEffect::Updated { target: (workload.kind, workload.key.clone()), undone }
    }
}

/// How often a write was made, and when it was last made.
#[derive(Debug, Clone, Copy, Default)]
struct Repeats {
    count: u32,
    last: Time,
}

impl Repeats {
    fn add(&mut self, now: Time) {
        self.count = self.count.saturating_add(1);
        self.last = now;
    }

    /// When the back-off expires; `None` until the first `free` writes are used up.
    fn backoff_end(self, free: u32) -> Option<Time> {
        let doublings = self.count.checked_sub(free)?.min(16);
        Some(self.last.plus_seconds((1_i64 << doublings).min(MAX_BACKOFF_S)))
    }

    /// Whether the write still counts. It does not if the clock was set back, so that no back-off lasts too long.
    fn is_recent(self, free: u32, now: Time) -> bool {
        let end = self.backoff_end(free).unwrap_or(self.last).plus_seconds(RETENTION_S);
        (self.last.unix_ms()..end.unix_ms()).contains(&now.unix_ms())
    }
}

/// The consecutive updates of one object that were undone.
#[derive(Debug, Default)]
struct Undone {
    /// Identifies the change of the last update.
    fingerprint: u64,
    /// The updates with that change.
    same: Repeats,
    all: u32,
}

/// The recent writes of one task that had no effect.
#[derive(Debug, Default)]
pub struct WriteThrottle {
    updates: HashMap<(Kind, String), Undone>,
    /// The creations since the task last had nothing to write, by their fingerprints.
    creations: HashMap<u64, Repeats>,
    /// The fingerprint of the creations in the plan that is being executed.
    planned: Option<u64>,
    /// Whether the last creation was altered. Then the loop may run through other controllers or a node, and the task
    /// may have nothing to write in between.
    is_suspect: bool,
    needs_dry_run: bool,
    /// The warning, while creations are held back.
    refusal: Option<String>,
    /// Whether the user was warned since the last write.
    has_warned: bool,
}

impl WriteThrottle {
    /// Whether the throttle has no state and can be dropped.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.updates.is_empty() && self.creations.is_empty() && !self.needs_dry_run
    }

    /// Whether a dry run must show that the controller would recognize a new object, before the object is created.
    #[must_use]
    pub fn needs_dry_run(&self) -> bool {
        self.needs_dry_run
    }

    /// Why the previous plan could not create objects, for [`PlanContext::last_refusal`].
    #[must_use]
    pub fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }

    /// Removes the writes that must wait from a plan for `subject`. Adds a warning and the time of the next attempt.
    pub fn hold(&mut self, plan: &mut ControllerPlan, subject: &Object, context: &PlanContext) {
        self.updates.retain(|_, undone| undone.same.is_recent(FREE_UPDATES, context.now));
        self.creations.retain(|_, repeats| repeats.is_recent(FREE_CREATIONS, context.now));
        if plan.writes.is_empty() && !self.is_suspect {
            self.creations.clear();
        }

        let mut of_updates = Vec::new();
        if !self.updates.is_empty() {
            plan.writes.retain(|write| {
                let Some(hold) = self.delay_of_update(write, context) else { return true };
                of_updates.push(hold);
                false
            });
        }

        let of_creations = self.delay_creations(plan, subject, context);
        self.refusal = of_creations.as_ref().map(|hold| hold.message.clone());
        for hold in of_creations.into_iter().chain(of_updates) {
            // The events describe the removed writes, and an immediate requeue would expect their results.
            plan.events.clear();
            plan.again_at = plan.again_at.filter(|time| !context.is_past(*time));
            plan.wake_at(hold.until);
            if !std::mem::replace(&mut self.has_warned, true) {
                plan.warning = Some((REASON, hold.message));
            }
        }
    }

    /// Records the effects of the writes that [`WriteThrottle::hold`] has left in the plan.
    pub fn learn(&mut self, effects: Vec<WriteEffect>, now: Time) {
        let mut is_first_creation = true;
        for effect in effects {
            match effect {
                WriteEffect::Created { is_altered, is_counted } => {
                    if std::mem::take(&mut is_first_creation) {
                        self.is_suspect = false;
                        self.needs_dry_run = false;
                        self.has_warned = false;
                    }

                    self.is_suspect |= is_altered;
                    self.needs_dry_run |= !is_counted;
                    if let Some(fingerprint) = self.planned.take() {
                        self.creations.entry(fingerprint).or_default().add(now);
                    }
                }
                WriteEffect::Updated { target, undone: None } => drop(self.updates.remove(&target)),
                WriteEffect::Updated { target, undone: Some(fingerprint) } => {
                    let undone = self.updates.entry(target).or_default();
                    if undone.fingerprint != fingerprint {
                        *undone = Undone { fingerprint, same: Repeats::default(), all: undone.all };
                    }
                    undone.same.add(now);
                    undone.all = undone.all.saturating_add(1);
                    self.has_warned = false;
                }
            }
        }
    }

    fn delay_of_update(&self, write: &PlannedWrite, context: &PlanContext) -> Option<WriteDelay> {
        let (kind, key) = match write {
            PlannedWrite::Update(wanted) | PlannedWrite::Status(wanted) => target(wanted),
            PlannedWrite::Scale(workload, _) => (workload.kind, workload.key.clone()),
            _ => return None,
        };
        let old = context.view.get(kind, &key)?;
        let undone = self.updates.get(&(kind, key))?;
        let edit = match write {
            PlannedWrite::Update(wanted) | PlannedWrite::Status(wanted) => Edit::between(&old, wanted),
            PlannedWrite::Scale(_, replicas) => Edit::of_scale(*replicas),
            _ => return None,
        };
        let of_same = undone.same.backoff_end(FREE_UPDATES).filter(|_| edit.fingerprint() == undone.fingerprint);
        let of_any = (undone.all >= FREE_DIFFERENT_UPDATES).then(|| undone.same.last.plus_seconds(1));
        let until = of_same.or(of_any).filter(|until| !context.is_past(*until))?;
        let message = format!(
            "a mutating webhook or policy undoes each change of {kind} {} ({}), so the controller pauses ever longer \
             between its attempts: check the MutatingWebhookConfigurations and the MutatingAdmissionPolicies",
            old.meta().name,
            edit.fields(),
        );
        Some(WriteDelay { until, message })
    }

    fn delay_creations(
        &mut self,
        plan: &mut ControllerPlan,
        subject: &Object,
        context: &PlanContext,
    ) -> Option<WriteDelay> {
        self.planned = None;
        let first = plan.writes.iter().find_map(|write| match write {
            PlannedWrite::Create(object) => Some(object),
            _ => None,
        })?;
        let kind = target(first).0;
        let fingerprint = creation_fingerprint(first, subject);
        self.planned = Some(fingerprint);

        let until = self.creations.get(&fingerprint)?.backoff_end(FREE_CREATIONS)?;
        let mut allowed = context.is_past(until);
        plan.writes.retain(|write| !matches!(write, PlannedWrite::Create(_)) || std::mem::take(&mut allowed));
        if context.is_past(until) {
            plan.events.clear();
            // The remaining objects need a plan even if this creation triggers none.
            plan.wake_at(context.now.plus_seconds(1));
            return None;
        }

        let message = format!(
            "the controller creates {} again and again without progress, so it pauses ever longer between its \
             attempts: look for a mutating webhook or policy that changes them, or a program that deletes them",
            kind.plural(),
        );
        Some(WriteDelay { until, message })
    }
}

/// How long a write is delayed, and why.
struct WriteDelay {
    until: Time,
    message: String,
}

fn target(object: &Object) -> (Kind, String) {
    (object.kind_of().unwrap_or(Kind::Custom), object.key())
}

/// Two creations have the same fingerprint if the controller has made no progress in between. The name of the new
/// object does not count, because a controller chooses a free one.
fn creation_fingerprint(new: &Object, subject: &Object) -> u64 {
    let mut hasher = DefaultHasher::new();
    (new.kind_of(), &subject.meta().uid, subject.meta().generation).hash(&mut hasher);
    let mut status = subject.to_json()["status"].take();

    // A condition may report the back-off itself.
    if let Some(fields) = status.as_object_mut() {
        fields.shift_remove("conditions");
    }

    edit::hash_without_times(&status, &mut hasher);
    match new.kind_of() {
        // A status counts neither endpoints nor PVCs.
        Some(Kind::EndpointSlice) => new.as_document().map(|slice| &slice.content).hash(&mut hasher),
        Some(Kind::PersistentVolumeClaim) => new.meta().name.hash(&mut hasher),
        _ => {}
    }

    hasher.finish()
}
