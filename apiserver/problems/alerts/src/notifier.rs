//! The state machine with which one API server delivers alerts to one alert target (`AlarmTarget`).
//!
//! Only one API server, the target's *sender*, stores and sends alerts. It stores a message's alerts before sending,
//! and marks them as announced afterwards, so a new sender loses no message and repeats at most one. Each server
//! periodically writes a *summary* record to the datastore, which serves as its liveness heartbeat. Alerts
//! are about *problems*, the cluster's lasting bad states.
//!
//! A server that cannot reach the datastore cannot know whether it is the sender. It alerts only about that outage.

use std::{collections::BTreeMap, time::Duration};

use minipod_proto::alerts::{
    AlarmTarget, AlarmTargetSpec, AlarmTargetStatus, Alert, AlertFormat, DEFAULT_GROUP_SECONDS,
    DEFAULT_HEARTBEAT_SECONDS,
};

use crate::{
    AlertMessage, DeliveryFailure, Moment, REMINDER_INTERVAL, TargetProblems,
    findings::{CRITICAL, STORE_DOWN},
    tracker::AlertTracker,
};

/// The longest wait between steps. No notification arrives for a new Secret, a datastore outage or the sender's exit.
const LONGEST_WAIT: Duration = Duration::from_secs(5);
/// The longest wait after a failed delivery, in units of `groupSeconds`.
const RETRY_UNITS: u32 = 30;
/// The longest `Retry-After` that is honoured.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);
/// A server alerts about a datastore outage after this many units of `groupSeconds`. An election or a restart takes
/// less.
const OUTAGE_UNITS: u32 = 6;
/// No server can write its summary into a full datastore. The sender then counts as alive for this long.
const FULL_STORE_SENDER_GRACE: Duration = Duration::from_secs(600);

/// The inputs for one step.
#[derive(Clone, Copy)]
pub struct NotifierInputs<'a> {
    /// The current time.
    pub now: Moment,
    /// The target, as the cache has it.
    pub target: &'a AlarmTarget,
    /// The problems.
    pub findings: &'a TargetProblems,
    /// The revision of the target's Secret, or why the Secret is unusable.
    pub secret: Result<i64, &'a str>,
    /// Whether the cache has lost its connection to the datastore.
    pub lacks_store: bool,
    /// How the disk of this server's datastore has failed. No election ends that outage, so it is reported at once.
    pub disk_failure: Option<&'a str>,
    /// Whether the datastore rejects new objects.
    pub is_store_full: bool,
    /// The time since the target's recorded sender last wrote its summary; `None` if it has none.
    pub sender_heartbeat_age: Option<Duration>,
    /// The same for this server. The servers of a cluster without nodes write no summaries.
    pub own_heartbeat_age: Option<Duration>,
}

/// The next action.
#[derive(Debug, Clone, PartialEq)]
pub enum NotifierStep {
    /// Wait this long, or until the list of problems or the target changes.
    Wait(Duration),
    /// Read the target from the datastore. If [`Notifier::may_replace`] allows it, store this status unless it is there
    /// already. Then call [`Notifier::saved`].
    Save(AlarmTargetStatus),
    /// Send the message, and call [`Notifier::delivered`].
    Send(AlertMessage),
}

/// The result of [`NotifierStep::Save`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaveOutcome {
    /// The status was stored.
    Stored,
    /// Another server has written the status, or the target is gone.
    Overtaken,
    /// The read succeeded but the write failed, as in a full datastore.
    Unwritten,
    /// The read failed.
    Unreachable,
}

/// The back-off after failed deliveries.
#[derive(Debug, Default)]
struct Retry {
    failures: u32,
    not_before: Duration,
}

/// The step whose result the notifier awaits, or that follows from the last result.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Saving {
        status: AlarmTargetStatus,
        then_sends: bool,
    },
    Confirmed,
    Sending {
        begun: Duration,
    },
    SendingOutage,
}

/// The state of one API server for one target.
#[derive(Debug)]
pub struct Notifier {
    id: String,
    /// The server's address, for the datastore outage alert.
    address: String,
    /// A sender counts as gone when it has written nothing for this long.
    grace: Duration,
    reminder_interval: Duration,
    stage: Stage,
    /// The status that this server last read or wrote.
    stored: AlarmTargetStatus,
    /// The current delivery results. The current alerts are in `tracker`.
    status: AlarmTargetStatus,
    tracker: AlertTracker,
    /// The spec and the Secret's revision at the last step. A change resets the back-off after a failure.
    settings: (AlarmTargetSpec, Option<i64>),
    /// A change of the target's annotations resets the back-off too. `minictl alerts test` makes one after a success.
    annotations: BTreeMap<String, String>,
    retry: Retry,
    /// This server does not take over from another sender before this time.
    defers_until: Duration,
    /// Whether this server's own summary was older than `grace` at the last step, as in a full datastore.
    was_summary_stale: bool,
    /// Changes are not saved before this time, so that a flood of problems needs few writes.
    next_save: Duration,
    next_heartbeat: Duration,
    is_unreachable: bool,
    lacks_store_since: Option<Moment>,
    outage: AlertTracker,
}

impl Notifier {
    /// `id` is the id of this API server's process.
    #[must_use]
    pub fn new(id: &str, address: &str, grace: Duration, target: &AlarmTarget, now: Moment) -> Notifier {
        let mut notifier = Notifier {
            id: id.to_owned(),
            address: address.to_owned(),
            grace,
            reminder_interval: REMINDER_INTERVAL,
            stage: Stage::Idle,
            stored: AlarmTargetStatus::default(),
            status: AlarmTargetStatus::default(),
            tracker: AlertTracker::default(),
            settings: (target.spec.clone(), None),
            annotations: target.metadata.annotations.clone(),
            retry: Retry::default(),
            defers_until: Duration::ZERO,
            was_summary_stale: false,
            next_save: Duration::ZERO,
            next_heartbeat: Duration::ZERO,
            is_unreachable: false,
            lacks_store_since: None,
            outage: AlertTracker::default(),
        };
        notifier.adopt(&target.status, now);
        notifier
    }

    /// Replaces [`REMINDER_INTERVAL`], for a server with shortened problem thresholds.
    #[must_use]
    pub fn with_reminder_interval(self, reminder_interval: Duration) -> Notifier {
        Notifier { reminder_interval, ..self }
    }

    /// Resumes the [datastore outage alert](Notifier::outage) that an earlier process of this server left.
    #[must_use]
    pub fn with_outage(self, alerts: Vec<Alert>) -> Notifier {
        Notifier { outage: AlertTracker::new(alerts), ..self }
    }

    /// This server's datastore outage alert, until its resolution is delivered. Persist it outside the datastore.
    #[must_use]
    pub fn outage(&self) -> &[Alert] {
        &self.outage.alarms
    }

    /// Whether this server may write over a stored status. If the status names this server, the in-memory state is
    /// newer.
    #[must_use]
    pub fn may_replace(&self, status: &AlarmTargetStatus) -> bool {
        status.sender == self.id || *status == self.stored
    }

    fn adopt(&mut self, status: &AlarmTargetStatus, now: Moment) {
        self.stored = status.clone();
        self.status = status.clone();
        self.tracker = AlertTracker::new(std::mem::take(&mut self.status.alarms));
        self.defers_until = now.running + self.grace;
    }

    fn unit(&self) -> Duration {
        Duration::from_secs(self.settings.0.group_seconds.unwrap_or(DEFAULT_GROUP_SECONDS).max(1).into())
    }

    /// The ping interval of a heartbeat target; `None` for a target that receives alerts.
    fn heartbeat(&self) -> Option<Duration> {
        let spec = &self.settings.0;
        let seconds = spec.heartbeat_seconds.unwrap_or(DEFAULT_HEARTBEAT_SECONDS).max(1);
        (spec.format == AlertFormat::Heartbeat).then_some(Duration::from_secs(seconds.into()))
    }

    /// Decides the next step.
    pub fn next(&mut self, inputs: &NotifierInputs<'_>) -> NotifierStep {
        let NotifierInputs { now, target, findings, .. } = *inputs;
        // The message must have exactly the stored alerts, so nothing is observed between the two steps.
        if let Stage::Confirmed = std::mem::take(&mut self.stage) {
            self.stage = Stage::Sending { begun: now.running };
            return NotifierStep::Send(AlertMessage::of_problems(target, &self.tracker.alarms, findings));
        }

        if !self.may_replace(&target.status) {
            self.adopt(&target.status, now);
        } else if target.status.sender == self.id && self.stored.sender != self.id {
            // A write that seemed to fail has made this server the sender.
            self.stored = target.status.clone();
        }

        let annotations = &target.metadata.annotations;
        if self.settings.0 != target.spec || self.settings.1 != inputs.secret.ok() || self.annotations != *annotations {
            self.annotations.clone_from(annotations);
            self.settings = (target.spec.clone(), inputs.secret.ok());
            (self.retry, self.next_heartbeat) = (Retry::default(), now.running);
        }

        let outage_due = self.follow_outage(inputs);
        if outage_due.is_some_and(|due| due <= now.running) {
            self.stage = Stage::SendingOutage;
            self.outage.take_newest();
            return NotifierStep::Send(AlertMessage::standalone(target, self.outage.alarms.clone()));
        }

        self.follow_own_summary(inputs);
        let is_sender = self.lacks_store_since.is_none() && !self.has_other_sender(inputs);
        let send_at = if is_sender { self.follow_problems(inputs) } else { None };
        if !is_sender {
            self.tracker.reset_absence_timers();
        }

        let then_sends = send_at.is_some_and(|at| at <= now.running);
        if then_sends {
            self.tracker.refresh(findings, now, self.unit(), self.status.failing_since.is_some());
        }

        let status = self.wanted_status(inputs, is_sender);
        let save_at = ((status != self.stored || self.is_unreachable) && !inputs.lacks_store).then_some(self.next_save);
        if then_sends || save_at.is_some_and(|at| at <= now.running) {
            self.stage = Stage::Saving { status: status.clone(), then_sends };
            return NotifierStep::Save(status);
        }

        let has_timer = self.tracker.has_pending_resolution()
            || self.outage.has_pending_resolution()
            || self.lacks_store_since.is_some();
        let longest = if has_timer { LONGEST_WAIT.min(self.unit()) } else { LONGEST_WAIT };
        let times = [outage_due, send_at, save_at].into_iter().flatten();
        NotifierStep::Wait(times.map(|at| at.saturating_sub(now.running)).fold(longest, Duration::min))
    }

    fn wanted_status(&self, inputs: &NotifierInputs<'_>, is_sender: bool) -> AlarmTargetStatus {
        if !is_sender && self.stored.sender != self.id {
            return self.stored.clone();
        }
        let sender = self.stored.sender.clone();
        let alarms = self.tracker.alarms.clone();
        let sender_level = inputs.target.spec.format.level();
        let status = AlarmTargetStatus { sender, sender_level, alarms, ..self.status.clone() };
        // Without summaries, the servers would keep taking over an idle target from each other.
        let claims =
            status != self.stored || inputs.own_heartbeat_age.is_some() || self.tracker.due(self.unit()).is_some();
        if claims { AlarmTargetStatus { sender: self.id.clone(), ..status } } else { status }
    }

    /// When summaries can be written again, the sender's may come after this server's. Only the sender knows what it
    /// has sent in the meantime, so it gets time to show that it is alive.
    fn follow_own_summary(&mut self, inputs: &NotifierInputs<'_>) {
        let is_stale = inputs.own_heartbeat_age.is_some_and(|age| age > self.grace);
        if self.was_summary_stale && !is_stale {
            self.defers_until = inputs.now.running + self.grace;
        }
        self.was_summary_stale = is_stale;
    }

    fn has_other_sender(&self, inputs: &NotifierInputs<'_>) -> bool {
        // The format has changed, and the recorded sender's level may be too low for it.
        if self.stored.sender_level < inputs.target.spec.format.level() {
            return false;
        }

        let sender = &self.stored.sender;
        let lags = |age: Duration| age.saturating_sub(inputs.own_heartbeat_age.unwrap_or_default()) > self.grace;
        let is_alive =
            inputs.sender_heartbeat_age.is_some_and(|age| age < FULL_STORE_SENDER_GRACE.max(self.grace) && !lags(age));
        !sender.is_empty() && *sender != self.id && (is_alive || inputs.now.running < self.defers_until)
    }

    /// Returns when the next message about a datastore outage is due.
    fn follow_outage(&mut self, inputs: &NotifierInputs<'_>) -> Option<Duration> {
        let now = inputs.now;
        let unit = self.unit();
        let lacks_store = inputs.lacks_store || self.is_unreachable;
        self.lacks_store_since = lacks_store.then(|| self.lacks_store_since.unwrap_or(now));
        if lacks_store {
            // The sender needs a moment after the datastore recovers to write its summary.
            self.defers_until = now.running + self.grace;
        }
        if self.heartbeat().is_some() || !inputs.target.spec.namespaces.is_empty() {
            self.outage = AlertTracker::default();
            return None;
        }

        let is_certain = !self.outage.alarms.is_empty() || inputs.disk_failure.is_some();
        let lasts = |since: &Moment| is_certain || now.running.saturating_sub(since.running) >= unit * OUTAGE_UNITS;
        let alert = self.lacks_store_since.filter(lasts).map(|since| {
            let listed = inputs.findings.wanted.iter().find(|alert| alert.kind == STORE_DOWN);
            let (cause, command) = match listed {
                Some(listed) => (listed.cause.as_str(), listed.command.as_str()),
                None => (
                    "this API server cannot reach the datastore, or the datastore has no quorum",
                    "minictl store status",
                ),
            };
            Alert {
                id: STORE_DOWN.to_owned(),
                kind: STORE_DOWN.to_owned(),
                severity: CRITICAL.to_owned(),
                object: format!("apiserver/{}", self.address),
                since: Some(since.wall),
                cause: inputs.disk_failure.unwrap_or(cause).to_owned(),
                command: command.to_owned(),
                ..Alert::default()
            }
        });
        self.outage.observe(
            &TargetProblems::of(alert, inputs.findings.is_outage_silenced),
            now,
            unit,
            self.reminder_interval,
        );
        self.outage.due(unit).filter(|_| inputs.secret.is_ok()).map(|due| due.max(self.retry.not_before))
    }

    /// Returns when the next message or heartbeat is due.
    fn follow_problems(&mut self, inputs: &NotifierInputs<'_>) -> Option<Duration> {
        let now = inputs.now;
        let unit = self.unit();
        let namespaces = &inputs.target.spec.namespaces;
        let due = if self.heartbeat().is_some() {
            self.tracker = AlertTracker::default();
            (!inputs.is_store_full).then_some(self.next_heartbeat)
        } else {
            self.tracker.observe(inputs.findings, now, unit, self.reminder_interval);
            // The list may still contain the datastore outage, which this server has already reported.
            let has_reported_outage = !self.outage.alarms.is_empty();
            let is_repeated = |alert: &Alert| has_reported_outage && alert.kind == STORE_DOWN && !alert.announced;
            let is_covered =
                |alert: &Alert| namespaces.is_empty() || alert.id.is_empty() || namespaces.contains(&alert.namespace);
            self.tracker.retain(|alert| is_covered(alert) && !is_repeated(alert));
            self.tracker.due(unit)
        };
        match inputs.secret {
            Err(fault) => self.note_failure(fault, now),
            Ok(_) if due.is_none() => self.clear_failure(),
            Ok(_) => {}
        }

        due.filter(|_| inputs.secret.is_ok()).map(|due| due.max(self.retry.not_before))
    }

    fn note_failure(&mut self, reason: &str, now: Moment) {
        self.status.failing_since.get_or_insert(now.wall);
        reason.clone_into(&mut self.status.failure);
    }

    fn clear_failure(&mut self) {
        (self.status.failing_since, self.status.failure) = (None, String::new());
    }

    /// Records the result of [`NotifierStep::Save`].
    pub fn saved(&mut self, outcome: SaveOutcome, now: Moment) {
        let Stage::Saving { status, then_sends } = std::mem::take(&mut self.stage) else { return };
        self.is_unreachable = outcome == SaveOutcome::Unreachable;
        self.next_save = now.running + self.unit();
        match outcome {
            SaveOutcome::Stored => self.stored = status,
            // A full datastore must not silence alerts. The in-memory state then prevents repeats.
            SaveOutcome::Unwritten => {}
            SaveOutcome::Overtaken | SaveOutcome::Unreachable => {
                // The cache may need a moment to show the other server's write.
                self.retry.not_before = self.retry.not_before.max(now.running + Duration::from_secs(1));
                return;
            }
        }

        if then_sends {
            self.stage = Stage::Confirmed;
        }
    }

    /// Records the result of [`NotifierStep::Send`].
    pub fn delivered(&mut self, failure: Option<&DeliveryFailure>, now: Moment) {
        let unit = self.unit();
        let heartbeat = self.heartbeat();
        self.retry = failure.map_or_else(Retry::default, |failure| {
            let delay = unit * 2_u32.saturating_pow(self.retry.failures).min(RETRY_UNITS);
            let delay = delay.min(heartbeat.unwrap_or(delay)).max(failure.retry_after.min(MAX_RETRY_AFTER));
            Retry { failures: self.retry.failures.saturating_add(1), not_before: now.running + delay }
        });

        match (std::mem::take(&mut self.stage), failure) {
            (Stage::SendingOutage, None) => self.outage.mark_notified(now),
            (Stage::Sending { .. }, Some(failure)) => self.note_failure(&failure.reason, now),
            (Stage::Sending { begun }, None) => {
                // A heartbeat that keeps working changes nothing, to avoid datastore writes.
                if heartbeat.is_none() || self.status.failing_since.is_some() || self.status.delivered_at.is_none() {
                    self.status.delivered_at = Some(now.wall);
                }
                self.clear_failure();
                self.tracker.mark_notified(now);
                self.next_heartbeat = begun + heartbeat.unwrap_or_default();
            }
            _ => {}
        }

        self.next_save = now.running;
    }
}
