//! Tracks the alerts of one alert target: which are firing or resolved, and when the next message
//! is due. Each alert is about a *problem*, a lasting bad state in the cluster.
//!
//! The alerts are stored in the target's status. The timers exist only in memory, so they restart when another API
//! server takes over sending. All delays are multiples of the target's `groupSeconds`, which this file calls the
//! *unit*.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    time::Duration,
};

use minipod_proto::alerts::Alert;

use crate::{
    Moment, TargetProblems,
    findings::{CRITICAL, INFO, WARNING},
    relapses::{PeakCount, Relapses},
    reminders::Reminders,
};

/// An alert is resolved once its problem has been absent from the list for this many units.
const RESOLVE_UNITS: u32 = 6;
/// A problem that returns within this many units after being resolved is *flapping*. It must then be absent for as
/// long.
const FLAP_UNITS: u32 = 180;
/// The units between two messages about one [`Topic`], after one, two and more such messages.
const BACKOFF_UNITS: [u32; 5] = [3, 9, 27, 81, 90];
/// A message counts towards the back-off for this many units.
const BACKOFF_WINDOW_UNITS: u32 = 360;
/// The maximum number of individual alerts per problem kind. One *overflow* alert (with `further` set) covers the rest.
/// The limit is per kind, so that a thousand crashing pods cannot hide a lost node.
pub(crate) const MAX_INDIVIDUAL_ALERTS: usize = 30;
/// The maximum number of ids in an overflow alert. Problems beyond that are announced once there is space.
const MAX_OVERFLOW_IDS: usize = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Warning,
    Critical,
    /// Escalations and reminders. They are rare for each alert, and so need no back-off.
    Immediate,
}

/// The changes that share a back-off.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Topic {
    kind: String,
    lane: Lane,
}

#[derive(Debug, Default)]
pub(crate) struct AlertTracker {
    pub alarms: Vec<Alert>,
    /// By id: since when a problem has been absent from a list that is known to be complete.
    absent: HashMap<String, Moment>,
    /// By id: when an individual alert was resolved. An entry stays for [`FLAP_UNITS`].
    ended: HashMap<String, Duration>,
    /// By id: the latest description of an individual alert. A changed cause alone is not worth a write.
    newest: HashMap<String, Alert>,
    /// The ids of the listed problems that are critical and not silenced.
    critical: HashSet<String>,
    relapses: Relapses,
    /// By id, for the alerts about routes.
    failing_rules: HashMap<String, PeakCount>,
    reminders: Reminders,
    /// Since when there have been unsent changes.
    changes: BTreeMap<Topic, Duration>,
    /// The topics of the messages of the last [`BACKOFF_WINDOW_UNITS`], the oldest first.
    notified: Vec<(Topic, Duration)>,
}

impl AlertTracker {
    pub fn new(alarms: Vec<Alert>) -> AlertTracker {
        AlertTracker { alarms, ..AlertTracker::default() }
    }

    /// Forgets for how long problems have been absent, because the list was not watched meanwhile.
    pub fn reset_absence_timers(&mut self) {
        self.absent.clear();
    }

    /// Fires and resolves alerts.
    pub fn observe(&mut self, findings: &TargetProblems, now: Moment, unit: Duration, reminder_interval: Duration) {
        let age = |then: Duration| now.running.saturating_sub(then);
        self.ended.retain(|_, at| age(*at) < unit * FLAP_UNITS);
        self.notified.retain(|(_, at)| age(*at) < unit * BACKOFF_WINDOW_UNITS);

        let critical = findings.wanted.iter().filter(|alert| alert.severity == CRITICAL);
        self.critical = critical.map(|alert| alert.id.clone()).collect();
        self.begin(findings, now);
        self.end(findings, now, unit, false);
        self.note_newest(findings);
        self.apply_silences(findings);
        self.repeat_relapses(now, unit);
        self.repeat_for_further_rules(findings, now, unit);
        self.remind(now, reminder_interval);

        let mut changes = BTreeMap::new();
        for topic in self.topics() {
            let since = self.changes.get(&topic).copied().unwrap_or(now.running);
            changes.insert(topic, since);
        }
        self.changes = changes;
    }

    /// The topics with unsent changes.
    fn topics(&self) -> BTreeSet<Topic> {
        let topic = |alert: &Alert| Some(Topic { lane: self.lane(alert)?, kind: alert.kind.clone() });
        self.alarms.iter().filter_map(topic).collect()
    }

    /// `None` if the receiver knows the alert's current state.
    fn lane(&self, alert: &Alert) -> Option<Lane> {
        let has_risen = has_risen(alert, &self.critical);
        if alert.reminder_due || alert.escalated_at.is_some() || (has_risen && was_delivered(alert)) {
            Some(Lane::Immediate)
        } else if !alert.is_news() {
            None
        } else if has_risen || alert.severity == CRITICAL {
            Some(Lane::Critical)
        } else {
            Some(Lane::Warning)
        }
    }

    /// Withdraws the unsent changes of silenced problems, and repeats an alert when its silence ends.
    fn apply_silences(&mut self, findings: &TargetProblems) {
        let is_silenced = |alert: &Alert| {
            let ids = problem_ids(alert);
            !ids.is_empty() && ids.iter().all(|id| findings.silenced.contains(id))
        };
        self.alarms.retain(|alert| was_delivered(alert) || !is_silenced(alert));

        let wanted: HashSet<&String> = findings.wanted.iter().map(|alert| &alert.id).collect();
        for alert in &mut self.alarms {
            if is_silenced(alert) {
                if alert.escalated_at.take().is_some() {
                    WARNING.clone_into(&mut alert.severity);
                }
                alert.silenced = true;
                alert.announced = true;
                alert.reminder_due = false;
                alert.ended_at = None;
            } else if problem_ids(alert).iter().any(|id| wanted.contains(id)) {
                alert.reminder_due |= std::mem::take(&mut alert.silenced);
            } else if findings.is_certain {
                alert.reminder_due = false;
            }
        }
    }

    /// Repeats a critical alert whose problem was a warning for a while, and is critical again.
    fn repeat_relapses(&mut self, now: Moment, unit: Duration) {
        let mut before = std::mem::take(&mut self.relapses);
        for alert in self.alarms.iter_mut().filter(|alert| alert.announced && alert.severity == CRITICAL) {
            let Some(newest) = self.newest.get(&alert.id) else { continue };
            let mut relapse = before.remove(&alert.id).unwrap_or_default();
            if self.critical.contains(&alert.id) {
                alert.reminder_due |= relapse.rise(now.running, unit * RESOLVE_UNITS, unit * FLAP_UNITS);
            } else if newest.severity != CRITICAL {
                relapse.ease(now.running);
            }
            self.relapses.insert(alert.id.clone(), relapse);
        }
    }

    /// Repeats the alert about a route when more of its rules fail, so that a dead rule hides no outage.
    fn repeat_for_further_rules(&mut self, findings: &TargetProblems, now: Moment, unit: Duration) {
        let mut before = std::mem::take(&mut self.failing_rules);
        for alert in &mut self.alarms {
            let mut peak = before.remove(&alert.id);
            if let Some(&count) = findings.failing_rules.get(&alert.id) {
                let peak = peak.get_or_insert(PeakCount::new(count, now.running));
                alert.reminder_due |= peak.observe(count, now.running, unit * FLAP_UNITS) && alert.announced;
            }
            self.failing_rules.extend(peak.map(|peak| (alert.id.clone(), peak)));
        }
    }

    /// One reminder covers all critical alerts, so that a target gets at most one per interval.
    fn remind(&mut self, now: Moment, interval: Duration) {
        let critical = &self.critical;
        let needs_reminder = |alert: &Alert| alert.announced && is_critical(alert, critical);
        let mut is_due = false;
        for alert in self.alarms.iter().filter(|alert| alert.severity == CRITICAL && needs_reminder(alert)) {
            is_due |= self.reminders.is_due(alert, now, interval);
        }

        if is_due {
            for alert in &mut self.alarms {
                alert.reminder_due |= needs_reminder(alert);
            }
        }
    }

    fn note_newest(&mut self, findings: &TargetProblems) {
        let named: HashSet<&String> = self.alarms.iter().map(|alert| &alert.id).collect();
        self.newest.retain(|id, _| named.contains(id));
        let listed = findings.wanted.iter().chain(&findings.below_threshold).filter(|alert| named.contains(&alert.id));
        self.newest.extend(listed.map(|alert| (alert.id.clone(), alert.clone())));
    }

    /// Updates the alerts for a message that may have been delayed by the back-off or by its receiver.
    pub fn refresh(&mut self, findings: &TargetProblems, now: Moment, unit: Duration, has_failed: bool) {
        let is_old = |since: &Duration| now.running.saturating_sub(*since) >= unit * RESOLVE_UNITS;
        self.end(findings, now, unit, has_failed || self.changes.values().any(is_old));

        for alert in self.alarms.iter_mut().filter(|alert| has_risen(alert, &self.critical)) {
            alert.escalated_at = was_delivered(alert).then_some(now.wall);
            alert.announced = false;
            CRITICAL.clone_into(&mut alert.severity);
        }
        self.take_newest();
    }

    /// Gives each alert its latest description from the problem list. A resolution keeps the one that its receiver
    /// knows, because the last cause of a problem is often only a trace of its recovery.
    pub fn take_newest(&mut self) {
        for alert in &mut self.alarms {
            let resolves_known_alert = alert.ended_at.is_some() && was_delivered(alert);
            if !alert.further.is_empty() {
                alert.cause = overflow_cause(alert.further.len());
            } else if !resolves_known_alert && let Some(newest) = self.newest.get(&alert.id) {
                alert.cause.clone_from(&newest.cause);
                alert.remedy.clone_from(&newest.remedy);
                alert.command.clone_from(&newest.command);
                // A webhook identifies an alert by its labels, and the severity is one of them.
                if !was_delivered(alert) {
                    alert.severity.clone_from(&newest.severity);
                }
            }
        }
    }

    /// Silently drops the alerts that `keeps` rejects.
    pub fn retain(&mut self, keeps: impl Fn(&Alert) -> bool) {
        for dropped in self.alarms.extract_if(.., |alert| !keeps(alert)) {
            self.reminders.forget(&dropped);
        }

        let topics = self.topics();
        self.changes.retain(|topic, _| topics.contains(topic));
    }

    /// Whether a problem can get an individual alert. Warnings do not use up the space of critical problems.
    fn has_space_for(&self, alert: &Alert) -> bool {
        let named = || self.alarms.iter().filter(|known| known.kind == alert.kind && !known.id.is_empty());
        if alert.severity == CRITICAL {
            named().filter(|known| known.severity == CRITICAL).count() < MAX_INDIVIDUAL_ALERTS
                && named().count() < 2 * MAX_INDIVIDUAL_ALERTS
        } else {
            named().count() < MAX_INDIVIDUAL_ALERTS
        }
    }

    /// Takes the problems that have become critical out of overflow warnings, so that they fire individually. If no
    /// other problem would remain, the overflow alert itself becomes critical.
    fn release_critical_overflow(&mut self) {
        for alert in self.alarms.iter_mut().filter(|alert| alert.severity != CRITICAL) {
            if alert.further.iter().any(|id| !self.critical.contains(id)) {
                alert.further.retain(|id| !self.critical.contains(id));
            }
        }
    }

    fn begin(&mut self, findings: &TargetProblems, now: Moment) {
        self.release_critical_overflow();

        let open = self.alarms.iter().filter(|alert| alert.ended_at.is_none());
        let mut known: HashSet<&String> = open.flat_map(problem_ids).collect();
        let new: Vec<&Alert> = findings.wanted.iter().filter(|alert| known.insert(&alert.id)).collect();
        for alert in new {
            if let Some(ended) = self.alarms.iter_mut().find(|known| known.id == alert.id) {
                // The resolution may have been delivered without being recorded, so announce the alert again.
                (ended.ended_at, ended.announced, ended.flapping) = (None, false, true);
                continue;
            }

            if self.has_space_for(alert) {
                let since = alert.since.or(Some(now.wall));
                let flapping = self.ended.contains_key(&alert.id);
                self.alarms.push(Alert { since, flapping, ..alert.clone() });
            } else {
                self.add_overflow(alert, now);
            }
        }
    }

    fn add_overflow(&mut self, alert: &Alert, now: Moment) {
        let found = self.alarms.iter().position(|known| known.kind == alert.kind && known.id.is_empty());
        let index = found.unwrap_or_else(|| {
            self.alarms.push(Alert {
                kind: alert.kind.clone(),
                severity: alert.severity.clone(),
                object: "further objects".to_owned(),
                since: alert.since.or(Some(now.wall)),
                command: crate::format::LIST_COMMAND.to_owned(),
                ..Alert::default()
            });
            self.alarms.len() - 1
        });
        let rest = &mut self.alarms[index];
        if rest.further.len() < MAX_OVERFLOW_IDS {
            rest.further.push(alert.id.clone());
            (rest.announced, rest.ended_at) = (false, None);
            rest.cause = overflow_cause(rest.further.len());
        }
    }

    /// Resolves alerts. A message that `is_late` must not announce a problem as firing that has left the list, so such
    /// an alert is resolved immediately.
    fn end(&mut self, findings: &TargetProblems, now: Moment, unit: Duration, is_late: bool) {
        let before = std::mem::take(&mut self.absent);
        if !findings.is_certain {
            return;
        }

        for alert in self.alarms.iter_mut().filter(|alert| alert.ended_at.is_none()) {
            let hold = match alert.flapping {
                true => unit * FLAP_UNITS,
                false if is_late && !alert.announced => Duration::ZERO,
                false => unit * RESOLVE_UNITS,
            };
            let mut end_of = |id: &String| {
                let since = (!findings.lasting.contains(id)).then(|| before.get(id).copied().unwrap_or(now))?;
                let has_ended = now.running.saturating_sub(since.running) >= hold;
                self.absent.extend((!has_ended).then(|| (id.clone(), since)));
                has_ended.then_some(since.wall)
            };

            if alert.id.is_empty() {
                alert.further.retain(|id| end_of(id).is_none());
                alert.ended_at = alert.further.is_empty().then_some(now.wall);
            } else {
                alert.ended_at = end_of(&alert.id);
                self.ended.extend(alert.ended_at.map(|_| (alert.id.clone(), now.running)));
            }
        }

        if !findings.resolves_notices {
            self.retain(|alert| !(alert.severity == INFO && alert.announced && alert.ended_at.is_some()));
        }
    }

    /// When the next message is due. `None` if there is nothing to send.
    pub fn due(&self, unit: Duration) -> Option<Duration> {
        self.changes.iter().map(|(topic, since)| (*since + unit).max(self.backoff_end(topic, unit))).min()
    }

    fn backoff_end(&self, topic: &Topic, unit: Duration) -> Duration {
        let last = self.notified.iter().filter(|(notified, _)| notified == topic).enumerate().last();
        last.map_or(Duration::ZERO, |(index, (_, at))| *at + unit * BACKOFF_UNITS[index.min(BACKOFF_UNITS.len() - 1)])
    }

    /// Whether a problem is absent but its alert is not resolved yet.
    pub fn has_pending_resolution(&self) -> bool {
        !self.absent.is_empty()
    }

    /// Records that the receiver accepted a message with all alerts.
    pub fn mark_notified(&mut self, now: Moment) {
        let limited = std::mem::take(&mut self.changes).into_keys().filter(|topic| topic.lane != Lane::Immediate);
        self.notified.extend(limited.map(|topic| (topic, now.running)));

        for alert in self.alarms.iter_mut().filter(|alert| alert.is_news()) {
            self.reminders.record_delivery(alert, now);
            alert.announced = true;
            alert.reminder_due = false;
            alert.escalated_at = None;
            alert.notified_at = Some(now.wall);
        }
        self.alarms.retain(|alert| alert.ended_at.is_none());
    }
}

/// The ids of the problems that an alert stands for.
fn problem_ids(alert: &Alert) -> &[String] {
    if alert.id.is_empty() { &alert.further } else { std::slice::from_ref(&alert.id) }
}

/// Whether the receiver has this alert open, even if a change is still unsent.
fn was_delivered(alert: &Alert) -> bool {
    alert.announced || alert.notified_at.is_some() || alert.escalated_at.is_some()
}

fn is_critical(alert: &Alert, critical: &HashSet<String>) -> bool {
    problem_ids(alert).iter().any(|id| critical.contains(id))
}

fn has_risen(alert: &Alert, critical: &HashSet<String>) -> bool {
    alert.severity != CRITICAL && is_critical(alert, critical)
}

fn overflow_cause(count: usize) -> String {
    let least = if count == MAX_OVERFLOW_IDS { "at least " } else { "" };
    format!("the number of further problems of this kind is {least}{count}")
}
