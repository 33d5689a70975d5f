//! Decides when layers are read between two scrubs, because something has made them suspect. Does no I/O. All times are
//! measured since boot.

use std::collections::HashMap;

use crate::Digest;

const SECOND_MS: u64 = 1_000;
const HOUR_MS: u64 = 3_600 * SECOND_MS;
/// How much longer each interval is than the one before, while an app keeps failing for reasons of its own.
const INTERVAL_FACTOR: u64 = 4;
/// A layer starts with the shortest interval again after it has not been suspect for this long.
const FORGET_MS: u64 = 24 * HOUR_MS;

/// Why a layer is suspect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Suspicion {
    /// A container with this layer has failed.
    Failure,
    /// A new image has taken over the layer without unpacking it.
    Reuse,
}

impl Suspicion {
    /// The pods of a new image start first.
    fn delay_ms(self) -> u64 {
        match self {
            Self::Failure => 0,
            Self::Reuse => 60 * SECOND_MS,
        }
    }

    /// The interval after a check, if `previous_ms` was the one before it.
    fn next_interval_ms(self, previous_ms: u64) -> u64 {
        match self {
            Self::Failure => (previous_ms * INTERVAL_FACTOR).clamp(10 * SECOND_MS, 6 * HOUR_MS),
            Self::Reuse => 24 * HOUR_MS,
        }
    }
}

#[derive(Debug, Default)]
struct Schedule {
    /// When the layer is to be checked. `None` if it has not been suspect since its last check.
    due_ms: Option<u64>,
    checked_ms: u64,
    interval_ms: u64,
}

/// The layers that are suspect, or recently were.
#[derive(Debug, Default)]
pub struct SuspectLayers(HashMap<(Digest, Suspicion), Schedule>);

impl SuspectLayers {
    /// Schedules a check. One that comes too early is postponed, and not dropped.
    pub fn add(&mut self, layer: &Digest, suspicion: Suspicion, now_ms: u64) {
        self.0.retain(|_, schedule| schedule.due_ms.is_some() || now_ms < schedule.checked_ms + FORGET_MS);

        let schedule = self.0.entry((layer.clone(), suspicion)).or_default();
        let earliest_ms = schedule.checked_ms + schedule.interval_ms;
        schedule.due_ms.get_or_insert(earliest_ms.max(now_ms + suspicion.delay_ms()));
    }

    /// When the next check is due.
    #[must_use]
    pub fn next_due_ms(&self) -> Option<u64> {
        self.0.values().filter_map(|schedule| schedule.due_ms).min()
    }

    /// Returns the layers to check now.
    pub fn take_due(&mut self, now_ms: u64) -> Vec<Digest> {
        let mut due = Vec::new();
        for ((layer, suspicion), schedule) in &mut self.0 {
            if schedule.due_ms.take_if(|due_ms| *due_ms <= now_ms).is_some() {
                schedule.checked_ms = now_ms;
                schedule.interval_ms = suspicion.next_interval_ms(schedule.interval_ms);
                due.push(layer.clone());
            }
        }
        due
    }

    /// Resets the intervals of a layer whose check has found damage.
    pub fn reset(&mut self, layer: &Digest) {
        self.0.retain(|(other, _), _| other != layer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which a layer is checked, if it becomes suspect at the given ones.
    fn checks(suspicion: Suspicion, suspect_at: impl Fn(u64) -> bool, until_s: u64) -> Vec<u64> {
        let layer = Digest::of(b"layer");
        let mut suspects = SuspectLayers::default();
        let mut checks = Vec::new();
        for second in (0..until_s).step_by(10) {
            if suspect_at(second) {
                suspects.add(&layer, suspicion, second * SECOND_MS);
            }
            if !suspects.take_due(second * SECOND_MS).is_empty() {
                checks.push(second);
            }
        }
        checks
    }

    #[test]
    fn a_crash_loop_is_checked_at_once_and_then_ever_more_rarely() {
        assert_eq!(checks(Suspicion::Failure, |_| true, 60_000), [0, 10, 50, 210, 850, 3_410, 13_650, 35_250, 56_850]);
    }

    #[test]
    fn an_early_suspicion_is_postponed_and_an_old_one_forgotten() {
        let seconds = [0, 10, 20, 100_000, 100_010];
        let checks = checks(Suspicion::Failure, |second| seconds.contains(&second), 110_000);
        assert_eq!(checks, [0, 10, 50, 100_000, 100_010]);
    }

    #[test]
    fn a_reused_layer_is_checked_after_its_pods_have_started_and_once_a_day() {
        assert_eq!(checks(Suspicion::Reuse, |second| second % 600 == 0, 100_000), [60, 86_460]);
    }
}
