//! The kinds of stored data, and when each is due for a pass.

use std::time::Duration;

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);
/// The interval after a pass that failed or left damage unrepaired. A good copy may be reachable by then.
const RETRY_INTERVAL: Duration = Duration::from_mins(10);
/// An area rests at least this many times as long as its pass took, so that a large one does not keep the disk busy.
const REST_FACTOR: u32 = 20;

/// A kind of stored data that is scrubbed as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Area {
    /// Keys, certificates and kubeconfigs.
    Keys,
    /// Small files with a daemon's own state.
    Records,
    /// The log and the internal snapshots of the embedded datastore.
    Datastore,
    /// The scheduled snapshots of the datastore.
    Snapshots,
    /// Image layers, blobs and their records.
    Images,
    /// Volumes that have a standby copy, and those copies.
    StandbyCopies,
}

impl Area {
    /// The name in the API and in stored reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Records => "records",
            Self::Datastore => "datastore",
            Self::Snapshots => "snapshots",
            Self::Images => "images",
            Self::StandbyCopies => "standby-copies",
        }
    }

    /// The usual time between passes. It is short where the good copy is in memory, which the next restart loses.
    fn interval(self) -> Duration {
        match self {
            Self::Keys | Self::Records => 5 * MINUTE,
            Self::Datastore => 60 * MINUTE,
            Self::Snapshots => DAY,
            Self::Images | Self::StandbyCopies => 7 * DAY,
        }
    }

    /// Whether the time of the last pass is worth a write. The other areas are scrubbed after every start.
    pub(crate) fn is_rarely_scrubbed(self) -> bool {
        self.interval() >= DAY
    }

    /// The time from the daemon's start to its first pass. `clean_pass_age` is `None` if the last pass was not clean,
    /// is unknown, or lies in the future. No pass competes with the pods that start after a boot.
    pub(crate) fn first_delay(self, clean_pass_age: Option<Duration>) -> Duration {
        if !self.is_rarely_scrubbed() {
            return MINUTE;
        }

        let remaining = clean_pass_age.map_or(Duration::ZERO, |age| self.interval().saturating_sub(age));
        remaining.max(RETRY_INTERVAL)
    }

    /// The time from the end of a pass to the next one.
    pub(crate) fn next_delay(self, pass_duration: Duration, was_clean: bool) -> Duration {
        let interval = if was_clean { self.interval() } else { self.interval().min(RETRY_INTERVAL) };
        interval.max(pass_duration * REST_FACTOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_neither_repeats_nor_postpones_a_weekly_pass() {
        assert_eq!(Area::Images.first_delay(Some(2 * DAY)), 5 * DAY);
        assert_eq!(Area::Images.first_delay(Some(400 * DAY)), RETRY_INTERVAL);
        assert_eq!(Area::Images.first_delay(None), RETRY_INTERVAL);
        assert_eq!(Area::Datastore.first_delay(Some(Duration::ZERO)), MINUTE);
    }

    #[test]
    fn damage_is_checked_again_soon_unless_the_pass_is_long() {
        assert_eq!(Area::Images.next_delay(Duration::ZERO, true), 7 * DAY);
        assert_eq!(Area::Images.next_delay(Duration::ZERO, false), RETRY_INTERVAL);
        assert_eq!(Area::Images.next_delay(30 * MINUTE, false), 600 * MINUTE);
        assert_eq!(Area::Keys.next_delay(Duration::ZERO, false), 5 * MINUTE);
    }
}
