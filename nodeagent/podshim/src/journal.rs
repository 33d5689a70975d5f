//! Persists the events and state of the pod supervisor (shim), so that the node agent can read them if the supervisor
//! dies. An event says, for example, that a container has started or exited. Each event is saved before it is sent, and
//! kept until the agent acknowledges its sequence number. The state is saved after every change.
//!
//! The files are not flushed to disk. If the supervisor dies, everything written is still there. If the machine fails,
//! the pod dies anyway.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use minipod_fs::replace::replace_by_exchange;
use minipod_podshim::protocol::{Event, EventKind, State, files, put_frame};
use prost::Message as _;

/// The maximum number of unacknowledged events. At this limit, the supervisor starts no more containers until the agent
/// acknowledges some. Each run of a container causes two events: its start and its exit.
const MAX_PENDING: usize = 1024;

/// When the event file is larger than this and all its events are acknowledged, the supervisor starts a new file.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// The events that the agent has not acknowledged yet.
#[derive(Debug)]
pub struct Journal {
    dir: PathBuf,
    file: File,
    file_bytes: u64,
    pending: VecDeque<Event>,
    last: u64,
    acknowledged: u64,
}

impl Journal {
    /// Creates an empty journal.
    pub fn begin(dir: &Path) -> io::Result<Self> {
        let file = fresh_file(dir)?;
        Ok(Self { dir: dir.to_owned(), file, file_bytes: 0, pending: VecDeque::new(), last: 0, acknowledged: 0 })
    }

    /// Saves an event and adds it to the queue for the agent. If saving fails, the event is still sent: the saved copy
    /// is needed only if the supervisor dies before the agent has the event.
    pub fn append(&mut self, kind: EventKind) {
        self.last += 1;
        let event = Event { sequence: self.last, kind: Some(kind) };
        let mut bytes = Vec::new();
        let framed = put_frame(&event, &mut bytes).is_ok();
        self.file_bytes += bytes.len() as u64;
        if framed && let Err(error) = self.file.write_all(&bytes) {
            log_error!("write event {} to {}: {error}", self.last, self.dir.join(files::EVENTS).display());
        }
        self.pending.push_back(event);
    }

    /// Marks all events up to this sequence number as acknowledged, and removes them from the queue.
    pub fn acknowledge(&mut self, sequence: u64) {
        self.acknowledged = self.acknowledged.max(sequence.min(self.last));
        while self.pending.front().is_some_and(|event| event.sequence <= self.acknowledged) {
            self.pending.pop_front();
        }

        if self.pending.is_empty() && self.file_bytes > MAX_FILE_BYTES {
            match fresh_file(&self.dir) {
                Ok(file) => (self.file, self.file_bytes) = (file, 0),
                Err(error) => log_error!("begin {} anew: {error}", self.dir.join(files::EVENTS).display()),
            }
        }
    }

    /// The first unacknowledged event with a higher sequence number than `sequence`.
    pub fn after(&self, sequence: u64) -> Option<&Event> {
        self.pending.iter().find(|event| event.sequence > sequence)
    }

    /// Whether the queue is below its limit, so that another container may start.
    pub fn has_capacity(&self) -> bool {
        self.pending.len() < MAX_PENDING
    }

    /// The sequence numbers of the newest event and of the newest acknowledged event.
    pub fn positions(&self) -> (u64, u64) {
        (self.last, self.acknowledged)
    }
}

fn fresh_file(dir: &Path) -> io::Result<File> {
    let path = dir.join(files::EVENTS);
    minipod_fs::ignore_absence(std::fs::remove_file(&path))?;
    OpenOptions::new().create(true).append(true).open(path)
}

/// Saves the supervisor's state.
pub fn write_state(dir: &Path, state: &State) {
    let path = dir.join(files::STATE);
    if let Err(error) = replace_by_exchange(&path, &dir.join(files::NEW_STATE), &state.encode_to_vec()) {
        log_error!("write {}: {error}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use minipod_podshim::cleanup::{saved_events, saved_state};
    use minipod_podshim::protocol::SandboxEnded;

    #[test]
    fn events_are_kept_until_they_are_acknowledged() {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut journal = Journal::begin(dir.path()).expect("begin");
        for sandbox in 1..=3 {
            journal.append(EventKind::SandboxEnded(SandboxEnded { sandbox, message: String::new() }));
        }

        assert_eq!(saved_events(dir.path()).len(), 3);
        journal.acknowledge(2);
        assert_eq!(journal.after(0).map(|event| event.sequence), Some(3));
        assert_eq!(journal.after(3), None);

        journal.acknowledge(99);
        assert_eq!(journal.positions(), (3, 3), "what did not happen cannot be acknowledged");
        write_state(dir.path(), &State { acknowledged: 3, ..State::default() });
        assert!(saved_events(dir.path()).is_empty());

        journal.append(EventKind::SandboxEnded(SandboxEnded { sandbox: 4, message: String::new() }));
        assert_eq!(journal.after(3).map(|event| event.sequence), Some(4));
        assert_eq!(saved_events(dir.path()).len(), 1);
    }

    #[test]
    fn the_file_is_bounded_and_the_state_never_missing() {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut journal = Journal::begin(dir.path()).expect("begin");
        for sequence in 1..=2000 {
            let message = "x".repeat(100);
            journal.append(EventKind::SandboxEnded(SandboxEnded { sandbox: 1, message }));
            journal.acknowledge(sequence);
            let size = std::fs::metadata(dir.path().join(files::EVENTS)).expect("events").len();
            assert!(size <= MAX_FILE_BYTES + 200, "{size}");
        }

        for sandbox in 1..=2 {
            write_state(dir.path(), &State { sandbox, ..State::default() });
            assert_eq!(saved_state(dir.path()).map(|state| state.sandbox), Some(sandbox));
        }
    }
}
