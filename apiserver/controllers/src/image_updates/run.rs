//! Takes a scheduled run of automatic image updates as far as the request for a rollout.

use minipod_api_types::image_updates::{
    ImageUpdate, SCHEDULE, TIME_ZONE, TimedMessage, UpdateRecord, UpdateSettings, UpdateStep,
};
use minipod_proto::v1::Time;

use super::{
    UpdateError, backups,
    candidates::{self, Assessment},
    queries::{ImageQueries, MAX_BACKOFF_S},
    schedule,
    subject::{RolloutState, UpdateSubject},
    trial,
};
use crate::{ControllerPlan, PlanContext};

/// A run must choose its digests within this time, because the schedule says when a restart is acceptable.
const START_WINDOW_S: i64 = 3_600;
/// Its pulls and backups must be complete within this time.
const PREPARATION_WINDOW_S: i64 = 6 * 3_600;
/// How often to check whether an obstacle is gone. Changes to other objects trigger no reconcile pass.
const RECHECK_OBSTACLE_S: i64 = 30;
/// Messages quote registries, and the record must stay small.
const MAX_MESSAGE_CHARS: usize = 500;
pub(super) const BLOCKED: &str = "ImageUpdateBlocked";

/// Plans one reconcile pass of an object whose update is not rolling out.
pub(super) struct RunPlanner<'a> {
    pub subject: &'a UpdateSubject,
    pub settings: &'a UpdateSettings,
    pub context: &'a PlanContext<'a>,
    pub record: &'a mut UpdateRecord,
    pub plan: &'a mut ControllerPlan,
}

impl RunPlanner<'_> {
    pub fn advance(&mut self) {
        self.correct_times();
        self.note_obstacle();
        let Some(due_at) = self.record.due_at else { return };
        if !self.context.is_due_or_requeue(due_at, self.plan) {
            return self.poll();
        }

        match self.run(due_at) {
            Ok(()) => {}
            Err(UpdateError::Blocked(message)) => self.fail_run(&message),
            Err(UpdateError::Transient { message, retry_after_s }) => self.back_off(&message, retry_after_s),
        }
    }

    /// Schedules the first run, and drops the times that a clock which was ahead has stored.
    fn correct_times(&mut self) {
        let now = self.context.now;
        let next = schedule::next_run(self.settings, self.subject.meta(), now);
        let latest_s = next.unwrap_or_default().seconds + schedule::MAX_OFFSET_S;
        if self.record.due_at.is_none_or(|due_at| due_at.seconds > latest_s) {
            self.record.due_at = next;
        }

        if self.record.due_at.is_none_or(|due_at| !self.context.is_past(due_at)) {
            self.record.pending = None;
        }
        self.record.backoff.take_if(|backoff| backoff.time.seconds > now.seconds + MAX_BACKOFF_S);
    }

    /// Reports what would block every run as soon as it is known, and not only when a tag has moved.
    fn note_obstacle(&mut self) {
        if self.subject.state == RolloutState::InProgress {
            return;
        }
        let Err(UpdateError::Blocked(message)) = self.check_configuration() else {
            self.record.obstacle = None;
            return;
        };

        let obstacle = timed(&message, self.context.now);
        if self.record.obstacle.as_ref().is_none_or(|known| known.message != obstacle.message) {
            self.record.obstacle = Some(obstacle);
            self.plan.warning = Some((BLOCKED, message));
        }
        self.plan.wake_at(self.context.now.plus_seconds(RECHECK_OBSTACLE_S));
    }

    fn check_configuration(&self) -> Result<(), UpdateError> {
        let view = self.context.view;
        let obstacle = match self.subject.state {
            _ if self.subject.idle_reason.is_some() => return Ok(()),
            _ if self.record.due_at.is_none() => format!("{SCHEDULE} and {TIME_ZONE} give no future time"),
            // The failed rollout is a problem of its own.
            RolloutState::Failed { allows_updates: false, .. } => return Ok(()),
            _ if self.subject.registry_images(view).is_empty() => {
                "none of its images is pinned from a registry's tag; loaded images and digests are not updated"
                    .to_owned()
            }
            _ => return backups::wanted_plans(self.subject, &self.settings.destination, self.record, view).map(drop),
        };
        Err(UpdateError::Blocked(obstacle))
    }

    /// Looks for new digests between runs, to start counting their age. An unchanged tag costs no write.
    fn poll(&mut self) {
        if self.settings.min_age_s == 0 || self.subject.idle_reason.is_some() || self.record.obstacle.is_some() {
            return;
        }

        let period = schedule::poll_period(self.settings, self.subject.meta(), self.context.now);
        self.plan.wake_at(Time::from_unix(period.end, 0));
        let has_run = self.record.last_run.as_ref().is_some_and(|run| period.contains(&run.time.seconds));
        let is_backing_off = self.record.backoff.as_ref().is_some_and(|backoff| backoff.time.seconds > period.start);
        if has_run || is_backing_off {
            return;
        }

        // The negative attempt keeps a run from reusing this response. The run reports any lasting failure.
        if let Err(UpdateError::Transient { message, retry_after_s }) = self.assess_tags(-period.start) {
            self.back_off(&message, retry_after_s);
        }
    }

    fn assess_tags(&mut self, attempt: i64) -> Result<Option<Assessment>, UpdateError> {
        let resolved = ImageQueries::new(self.subject, attempt, self.context).resolve(self.plan)?;
        let min_age_s = self.settings.min_age_s;
        Ok(resolved.map(|resolved| candidates::assess(resolved, self.subject, min_age_s, self.record, self.context)))
    }

    fn run(&mut self, due_at: Time) -> Result<(), UpdateError> {
        if let Some(reason) = self.reason_to_skip() {
            self.end_run(&format!("skipped, because {reason}"));
            return Ok(());
        }

        // The user has rolled out something else meanwhile, which may have changed the images or the data.
        self.record.pending.take_if(|update| update.base != self.subject.base);

        let window_s = if self.record.pending.is_some() { PREPARATION_WINDOW_S } else { START_WINDOW_S };
        if self.context.is_due_or_requeue(due_at.plus_seconds(window_s), self.plan) {
            let cause = self.cause_of_delay(due_at);
            return Err(UpdateError::Blocked(format!("the run of {due_at} has timed out: {cause}")));
        }

        let retry_at = self.record.backoff.as_ref().map_or(due_at, |backoff| backoff.time);
        if self.subject.state == RolloutState::InProgress || !self.context.is_due_or_requeue(retry_at, self.plan) {
            return Ok(());
        }

        let attempt = due_at.seconds.max(retry_at.seconds);
        match &self.record.pending {
            None => self.begin_update(attempt),
            Some(update) if update.step == UpdateStep::Pulling => self.pull(update.clone(), attempt),
            Some(_) => self.back_up(),
        }
    }

    fn reason_to_skip(&self) -> Option<&'static str> {
        match self.subject.state {
            RolloutState::Failed { allows_updates: false, .. } => Some("a failed rollout needs a fix or an undo"),
            _ if self.record.obstacle.is_some() => Some("updates were blocked"),
            _ => self.subject.idle_reason,
        }
    }

    fn cause_of_delay(&self, due_at: Time) -> &str {
        let backoff = self.record.backoff.as_ref().filter(|backoff| backoff.time.seconds > due_at.seconds);
        match (backoff, &self.record.pending) {
            _ if self.subject.state == RolloutState::InProgress => "another rollout is unfinished",
            (Some(backoff), _) => &backoff.message,
            (None, None) => "no API server was running",
            (None, Some(update)) if update.step == UpdateStep::Pulling => "the pull is unfinished",
            (None, Some(_)) => "the backup is unfinished",
        }
    }

    fn begin_update(&mut self, attempt: i64) -> Result<(), UpdateError> {
        let Some(Assessment { changes, notes, is_starved }) = self.assess_tags(attempt)? else { return Ok(()) };
        self.record.backoff = None;

        if !changes.is_empty() {
            let id = format!("{}-{}", self.context.now.seconds, self.subject.meta().resource_version);
            let update = ImageUpdate { id, base: self.subject.base.clone(), changes, ..ImageUpdate::default() };
            self.plan.events.push(("ImageUpdateFound", format!("preparing to update {}", update.summary())));
            self.record.pending = Some(update);
        } else if is_starved {
            self.fail_run(&notes.join("; "));
        } else if notes.is_empty() {
            self.end_run("the images are up to date");
        } else {
            self.end_run(&notes.join("; "));
        }

        Ok(())
    }

    /// Moves on to the backup once the nodes have the images, unless only their digests are new.
    fn pull(&mut self, update: ImageUpdate, attempt: i64) -> Result<(), UpdateError> {
        let queries = ImageQueries::new(self.subject, attempt, self.context);
        let Some(pulled) = queries.pull(&update.changes, self.plan)? else { return Ok(()) };
        let Some(replaced_ids) = queries.replaced_ids(&pulled, self.plan) else { return Ok(()) };

        self.record.backoff = None;
        for id in &replaced_ids {
            candidates::remember(self.record, id);
        }

        let Assessment { changes, notes, .. } = candidates::assess_content(pulled, self.record, self.context.view);
        if changes.is_empty() {
            self.end_run(&notes.join("; "));
        } else {
            self.record.pending = Some(ImageUpdate { step: UpdateStep::BackingUp, changes, ..update });
        }

        Ok(())
    }

    /// Moves on to the rollout once all volumes that are writable at that moment have their backup.
    fn back_up(&mut self) -> Result<(), UpdateError> {
        let wanted = backups::wanted_plans(self.subject, &self.settings.destination, self.record, self.context.view)?;
        let Some(backups) = backups::make(&wanted, self.context, self.plan)? else { return Ok(()) };

        let Some(update) = &mut self.record.pending else { return Ok(()) };
        update.backups = backups;
        let may_roll_out = match &mut update.trial {
            Some(trial) => trial::begin_test(trial, self.context),
            None => trial::begin(self.subject, update, self.context, self.plan),
        };
        if !may_roll_out {
            return Ok(());
        }

        let Some(update) = self.record.pending.take() else { return Ok(()) };
        for change in &update.changes {
            self.record.candidates.remove(&change.reference);
            candidates::remember(self.record, &change.from);
            for key in change.to.keys() {
                candidates::remember(self.record, key);
            }
        }

        self.plan.events.push(("ImageUpdateStarted", format!("updating {}", update.summary())));
        self.record.pending = Some(ImageUpdate { step: UpdateStep::RollingOut, ..update });

        // The problem of an earlier failure ends, so that a new one gets an alert of its own.
        if let Some(earlier) = &mut self.record.last_result {
            earlier.is_unresolved = false;
        }
        self.record.last_run = None;
        self.record.last_run_failed = false;
        Ok(())
    }

    fn back_off(&mut self, message: &str, seconds: i64) {
        self.record.backoff = Some(timed(message, self.context.now.plus_seconds(seconds)));
    }

    fn end_run(&mut self, message: &str) {
        self.record.pending = None;
        self.record.last_run = Some(timed(message, self.context.now));
        self.record.last_run_failed = false;
        self.record.due_at = schedule::next_run(self.settings, self.subject.meta(), self.context.now);
    }

    fn fail_run(&mut self, message: &str) {
        self.end_run(message);
        self.record.last_run_failed = true;
        self.plan.warning = Some((BLOCKED, message.to_owned()));
    }
}

fn timed(message: &str, time: Time) -> TimedMessage {
    TimedMessage { time, message: message.chars().take(MAX_MESSAGE_CHARS).collect() }
}
