//! Remembers how far the datastore's history has come, so that an API server can tell the node when its datastore has
//! gone back in time.
//!
//! An outdated or lost record never raises a false alarm: it only proves less. So the record is saved rarely.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use minipod_component_base::lock;
use minipod_proto::v1::HistoryPosition;
use minipod_scrub::protected::ProtectedFile;
use prost::Message;

/// How often the position is saved while nothing depends on it.
const ROUTINE_INTERVAL: Duration = Duration::from_mins(30);
/// In the long run, important positions are saved this often.
const IMPORTANT_INTERVAL: Duration = Duration::from_mins(5);
/// This many important positions in a row are saved without waiting.
const IMPORTANT_BURST: u32 = 10;
/// Twice as many as a datastore remembers.
const MAX_RESTORES: usize = 16;

/// How soon a position should be on the disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// It has only advanced.
    #[default]
    Routine,
    /// It covers a new pod, or is the first or last of a session.
    Important,
    /// The saved position has become wrong.
    Immediate,
}

/// Limits how often the record is written.
#[derive(Debug)]
struct WriteBudget {
    written_at: Instant,
    /// When the writes so far are paid for, at one per [`IMPORTANT_INTERVAL`].
    paid_at: Instant,
}

impl WriteBudget {
    fn new(now: Instant) -> Self {
        Self { written_at: now, paid_at: now }
    }

    /// Returns whether a write is allowed, and counts it if so.
    fn spend(&mut self, urgency: Urgency, now: Instant) -> bool {
        let is_allowed = match urgency {
            Urgency::Routine => now >= self.written_at + ROUTINE_INTERVAL,
            Urgency::Important => self.paid_at < now + IMPORTANT_INTERVAL * IMPORTANT_BURST,
            Urgency::Immediate => true,
        };

        if is_allowed {
            self.written_at = now;
            self.paid_at = self.paid_at.max(now) + IMPORTANT_INTERVAL;
        }
        is_allowed
    }
}

#[derive(Debug)]
struct State {
    position: Option<HistoryPosition>,
    /// `None` if the position is saved.
    unsaved: Option<Urgency>,
    budget: WriteBudget,
}

/// The newest position in the datastore's history that this node has seen.
#[derive(Debug)]
pub struct SeenHistory {
    file: ProtectedFile,
    state: Mutex<State>,
    /// Whether the last write has failed. The lock keeps the writes in order.
    has_failed: Mutex<bool>,
}

fn parse(bytes: &[u8]) -> Option<HistoryPosition> {
    HistoryPosition::decode(bytes).ok().filter(|position| !position.cluster_id.is_empty())
}

impl SeenHistory {
    /// Reads the position that an earlier run of the agent has saved.
    #[must_use]
    pub fn load(path: PathBuf) -> Self {
        let file = ProtectedFile::new(path)
            .validated_by(|bytes| parse(bytes).is_some())
            .with_remedy("the agent writes it again when it reaches an API server: check with `minictl get nodes`");

        let position = match file.read() {
            Ok(bytes) => parse(&bytes),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(%error, "the node cannot tell whether the datastore has gone back since the last start");
                None
            }
        };

        let state = State { position, unsaved: None, budget: WriteBudget::new(Instant::now()) };
        Self { file, state: Mutex::new(state), has_failed: Mutex::default() }
    }

    /// The position, if an API server has sent one.
    #[must_use]
    pub fn position(&self) -> Option<HistoryPosition> {
        lock(&self.state).position.clone()
    }

    /// Replaces the position by one of a datastore that the node follows.
    pub fn record(&self, mut position: Option<HistoryPosition>, urgency: Urgency) {
        let mut state = lock(&self.state);

        // A datastore that goes back before a restore shows an earlier restore as its latest, which must not look new.
        if let (Some(position), Some(earlier)) = (&mut position, state.position.take()) {
            let mut restores = earlier.restores;
            restores.retain(|restore| !position.restores.contains(restore));
            restores.append(&mut position.restores);
            position.restores = restores.split_off(restores.len().saturating_sub(MAX_RESTORES));
        }

        state.position = position;
        state.unsaved = state.unsaved.max(Some(urgency));
    }

    /// Records a position from a session. Its messages may overtake each other.
    pub fn advance(&self, position: HistoryPosition) {
        if self.position().is_none_or(|known| known.revision < position.revision) {
            self.record(Some(position), Urgency::Routine);
        }
    }

    /// Raises the urgency of an unsaved position.
    pub fn hasten(&self, urgency: Urgency) {
        let mut state = lock(&self.state);
        state.unsaved = state.unsaved.map(|before| before.max(urgency));
    }

    /// Whether the caller should now call [`Self::save`].
    #[must_use]
    pub fn take_due_write(&self, now: Instant) -> bool {
        let mut state = lock(&self.state);
        state.unsaved.is_some_and(|urgency| state.budget.spend(urgency, now))
    }

    /// Writes the position, unless it is saved. Blocks.
    pub fn save(&self) {
        let mut has_failed = lock(&self.has_failed);
        if lock(&self.state).unsaved.take().is_none() {
            return;
        }

        let written = match self.position() {
            Some(position) => self.file.write(&position.encode_to_vec()),
            None => self.file.remove(),
        };

        let had_failed = std::mem::replace(&mut *has_failed, written.is_err());
        if let Err(error) = written {
            if !had_failed {
                tracing::warn!(%error, "the position in the datastore's history is not kept for the next start");
            }

            let mut state = lock(&self.state);
            state.unsaved = state.unsaved.max(Some(Urgency::Important));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(revision: i64, restores: &[u64]) -> Option<HistoryPosition> {
        Some(HistoryPosition { cluster_id: "a".into(), timeline: 7, revision, time_ms: 1, restores: restores.to_vec() })
    }

    #[test]
    fn a_day_of_changes_costs_few_writes() {
        for (urgency, expected) in [(Urgency::Routine, 47), (Urgency::Important, 298)] {
            let start = Instant::now();
            let mut budget = WriteBudget::new(start);
            let heartbeats = (0..86_400).step_by(3).map(|second| start + Duration::from_secs(second));

            assert_eq!(heartbeats.filter(|now| budget.spend(urgency, *now)).count(), expected, "{urgency:?}");
        }
    }

    #[test]
    fn a_damaged_record_gives_the_saved_position_or_none() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("position");
        let history = SeenHistory::load(path.clone());
        history.record(position(5, &[1]), Urgency::Routine);
        history.record(position(9, &[2]), Urgency::Routine);
        history.save();
        let saved = std::fs::read(&path).expect("saved");

        for bit in 0..saved.len() * 8 {
            let mut damaged = saved.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, damaged).expect("written");
            assert_eq!(SeenHistory::load(path.clone()).position(), position(9, &[1, 2]), "bit {bit}");
        }

        let lost = dir.path().join("lost");
        std::fs::write(&lost, "").expect("written");
        assert_eq!(SeenHistory::load(lost).position(), None);
    }
}
