//! Tracks the alerts (`Alarm` in the API) of one alert target: which are firing or resolved, and when the next message
//! is due. Each alert is about a *problem*, a lasting bad state in the cluster.
//!
//! The alerts are stored in the target's status. The timers exist only in memory, so they restart when another API
//! server takes over sending. All delays are multiples of the target's `groupSeconds`, which this file calls the
//! *unit*.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use minipod_proto::alarms::Alarm;

use crate::{Moment, TargetProblems};

/// An alert is resolved once its problem has been absent from the list for this many units.
const RESOLVE_UNITS: u32 = 6;
/// A problem that returns within this many units after being resolved is *flapping*. It must then be absent for as
/// long.
const FLAP_UNITS: u32 = 180;
/// The units between two messages about one kind of problem, after one, two and more such messages.
const BACKOFF_UNITS: [u32; 5] = [3, 9, 27, 81, 90];
/// A message counts towards the back-off for this many units.
const BACKOFF_WINDOW_UNITS: u32 = 360;
/// The maximum number of individual alerts per problem kind. One *overflow* alert (with `further` set) covers the rest.
/// The limit is per kind, so that a thousand crashing pods cannot hide a lost node.
pub(crate) const MAX_INDIVIDUAL_ALERTS: usize = 30;
/// The maximum number of ids in an overflow alert. Problems beyond that are announced once there is space.
const MAX_OVERFLOW_IDS: usize = 2_000;

#[derive(Debug, Default)]
pub(crate) struct AlertTracker {
    pub alarms: Vec<Alarm>,
    /// By id: since when a problem has been absent from a list that is known to be complete.
    absent: HashMap<String, Moment>,
    /// By id: when an individual alert was resolved. An entry stays for [`FLAP_UNITS`].
    ended: HashMap<String, Duration>,
    /// By id: the latest description of an individual alert. A changed cause alone is not worth a write.
    newest: HashMap<String, Alarm>,
    /// By kind: since when there have been unsent changes.
    changes: BTreeMap<String, Duration>,
    /// The kinds in the messages of the last [`BACKOFF_WINDOW_UNITS`], the oldest first.
    notified: Vec<(String, Duration)>,
}

impl AlertTracker {
    pub fn new(alarms: Vec<Alarm>) -> AlertTracker {
        AlertTracker { alarms, ..AlertTracker::default() }
    }

    /// Forgets for how long problems have been absent, because the list was not watched meanwhile.
    pub fn reset_absence_timers(&mut self) {
        self.absent.clear();
    }

    /// Fires and resolves alerts.
    pub fn observe(&mut self, findings: &TargetProblems, now: Moment, unit: Duration) {
        let age = |then: Duration| now.running.saturating_sub(then);
        self.ended.retain(|_, at| age(*at) < unit * FLAP_UNITS);
        self.notified.retain(|(_, at)| age(*at) < unit * BACKOFF_WINDOW_UNITS);
        self.begin(findings, now);
        self.end(findings, now, unit, false);
        self.note_newest(findings);
        let kinds = self.alarms.iter().filter(|alert| alert.is_news()).map(|alert| &alert.kind);
        self.changes =
            kinds.map(|kind| (kind.clone(), self.changes.get(kind).copied().unwrap_or(now.running))).collect();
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
        self.take_newest();
    }

    /// Gives each alert its latest description from the problem list.
    pub fn take_newest(&mut self) {
        for alert in &mut self.alarms {
            if !alert.further.is_empty() {
                alert.cause = overflow_cause(alert.further.len());
            } else if let Some(newest) = self.newest.get(&alert.id) {
                (alert.cause, alert.command) = (newest.cause.clone(), newest.command.clone());
                // A webhook identifies an alert by its labels, and the severity is one of them.
                if !alert.announced {
                    alert.severity.clone_from(&newest.severity);
                }
            }
        }
    }

    /// Silently drops the alerts that `keeps` rejects.
    pub fn retain(&mut self, keeps: impl Fn(&Alarm) -> bool) {
        self.alarms.retain(keeps);
        self.changes.retain(|kind, _| self.alarms.iter().any(|alert| alert.kind == *kind && alert.is_news()));
    }

    fn begin(&mut self, findings: &TargetProblems, now: Moment) {
        let open = self.alarms.iter().filter(|alert| alert.ended_at.is_none());
        let mut known: HashSet<&String> = open.flat_map(|alert| alert.further.iter().chain([&alert.id])).collect();
        let new: Vec<&Alarm> = findings.wanted.iter().filter(|alert| known.insert(&alert.id)).collect();
        for alert in new {
            if let Some(ended) = self.alarms.iter_mut().find(|known| known.id == alert.id) {
                // The resolution may have been delivered without being recorded, so announce the alert again.
                (ended.ended_at, ended.announced, ended.flapping) = (None, false, true);
                continue;
            }

            let named = self.alarms.iter().filter(|known| known.kind == alert.kind && !known.id.is_empty()).count();
            if named < MAX_INDIVIDUAL_ALERTS {
                let since = alert.since.or(Some(now.wall));
                let flapping = self.ended.contains_key(&alert.id);
                self.alarms.push(Alarm { since, flapping, ..alert.clone() });
            } else {
                self.add_overflow(alert, now);
            }
        }
    }

    fn add_overflow(&mut self, alert: &Alarm, now: Moment) {
        let found = self.alarms.iter().position(|known| known.kind == alert.kind && known.id.is_empty());
        let index = found.unwrap_or_else(|| {
            self.alarms.push(Alarm {
                kind: alert.kind.clone(),
                severity: alert.severity.clone(),
                object: "further objects".to_owned(),
                since: alert.since.or(Some(now.wall)),
                command: crate::format::LIST_COMMAND.to_owned(),
                ..Alarm::default()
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
    }

    /// When the next message is due. `None` if there is nothing to send.
    pub fn due(&self, unit: Duration) -> Option<Duration> {
        let of_kind = |(kind, since): (&String, &Duration)| {
            let last = self.notified.iter().filter(|(notified, _)| notified == kind).enumerate().last();
            let backoff_end =
                last.map(|(index, (_, at))| *at + unit * BACKOFF_UNITS[index.min(BACKOFF_UNITS.len() - 1)]);
            (*since + unit).max(backoff_end.unwrap_or_default())
        };
        self.changes.iter().map(of_kind).min()
    }

    /// Whether a problem is absent but its alert is not resolved yet.
    pub fn has_pending_resolution(&self) -> bool {
        !self.absent.is_empty()
    }

    /// Records that the receiver accepted a message with all alerts.
    pub fn mark_notified(&mut self, now: Duration) {
        self.notified.extend(std::mem::take(&mut self.changes).into_keys().map(|kind| (kind, now)));
        self.alarms.retain(|alert| alert.ended_at.is_none());
        self.alarms.iter_mut().for_each(|alert| alert.announced = true);
    }
}

fn overflow_cause(count: usize) -> String {
    let least = if count == MAX_OVERFLOW_IDS { "at least " } else { "" };
    format!("the number of further problems of this kind is {least}{count}")
}
