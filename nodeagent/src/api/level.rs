//! Remembers the cluster's level, which decides the formats that the node may write, because the agent starts without
//! an API server. See docs/design/levels.md.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_release::levels::{FIRST_LEVEL, LevelError, Levels, parse_level};
use minipod_scrub::protected::ProtectedFile;

#[derive(Debug)]
struct State {
    level: i32,
    /// The level on disk; `None` if the file is unreadable.
    saved: Option<i32>,
}

/// The cluster's level, as far as this node knows.
#[derive(Debug)]
pub struct KnownLevel {
    supported: Levels,
    /// Absent at the first level.
    file: ProtectedFile,
    state: Mutex<State>,
}

impl KnownLevel {
    /// Reads the level that an earlier run of the agent has saved.
    #[must_use]
    pub fn load(path: PathBuf, supported: Levels) -> Self {
        let file = ProtectedFile::new(path)
            .validated_by(|bytes| parse_level(bytes).is_some())
            .with_remedy("the agent writes it again when it reaches an API server: check with `minictl get nodes`");

        let saved = match file.read() {
            Ok(bytes) => parse_level(&bytes),
            Err(error) if error.kind() == ErrorKind::NotFound => Some(FIRST_LEVEL),
            Err(error) => {
                tracing::warn!(%error, "the cluster's level is unknown until the agent reaches an API server");
                None
            }
        };

        let level = saved.unwrap_or(supported.lowest);
        Self { supported, file, state: Mutex::new(State { level, saved }) }
    }

    /// The level.
    #[must_use]
    pub fn get(&self) -> i32 {
        lock(&self.state).level
    }

    /// Why this agent must change nothing; `None` if it supports the level.
    #[must_use]
    pub fn conflict(&self) -> Option<LevelError> {
        self.supported.check(self.get()).err()
    }

    /// Records the level that an API server has sent.
    pub fn record(&self, level: i32) {
        let mut state = lock(&self.state);
        let is_new = std::mem::replace(&mut state.level, level) != level;

        // An unsupported level is not saved: the node's files keep their formats, so this agent may start on them.
        if let Err(error) = self.supported.check(level) {
            if is_new {
                tracing::error!(%error, "the agent changes nothing and takes no new pods; its pods run on");
            }
        } else if state.saved != Some(level) {
            match self.save(level) {
                Ok(()) => state.saved = Some(level),
                Err(error) => tracing::warn!(%error, "the cluster's level is not kept for the next start"),
            }
        }
    }

    fn save(&self, level: i32) -> std::io::Result<()> {
        if level == FIRST_LEVEL { self.file.remove() } else { self.file.write(format!("{level}\n").as_bytes()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_supported_level_above_the_first_is_saved() {
        let dir = tempfile::tempdir().expect("a directory");
        let load = |lowest, highest| KnownLevel::load(dir.path().join("level"), Levels { lowest, highest });
        let has_files = || std::fs::read_dir(dir.path()).expect("listed").next().is_some();

        let known = load(1, 2);
        known.record(1);
        assert!(!has_files());
        assert!(matches!(load(2, 3).conflict(), Some(LevelError::TooNew { .. })));

        known.record(2);
        assert_eq!((load(1, 2).get(), load(2, 3).conflict()), (2, None));
        assert!(matches!(load(1, 1).conflict(), Some(LevelError::TooOld { .. })));

        known.record(3);
        assert!(known.conflict().is_some());
        assert_eq!(load(1, 2).get(), 2);

        // A snapshot was restored.
        known.record(1);
        assert_eq!((known.conflict(), load(1, 1).conflict()), (None, None));
    }
}
