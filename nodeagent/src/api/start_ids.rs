//! Gives each start of the node agent a random id, and saves the ids of previous starts. A cloned machine has the same
//! machine ids as the original, but their start ids diverge. This lets the API server distinguish a restarted agent
//! from an agent on a clone.

use std::io;
use std::path::Path;

use minipod_fs::replace::Fsync;
use minipod_scrub::protected::ProtectedFile;

/// The maximum number of previous starts whose ids are saved. An API server that was unreachable, or whose datastore
/// was restored, may know only an old id.
const MAX_FORMER_STARTS: usize = 16;
/// Each read returns a new random UUID (random(4)).
const UUID_FILE: &str = "/proc/sys/kernel/random/uuid";

/// The ids of the current and previous starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartIds {
    /// The id of this start. Empty if the kernel's random UUID cannot be read.
    pub current: String,
    /// The ids of previous starts, newest first.
    pub former: Vec<String>,
}

impl StartIds {
    /// Generates the id of this start, and saves it in `file` for the next start.
    #[must_use]
    pub fn begin(file: &Path) -> Self {
        let former = parse(&String::from_utf8_lossy(&protected(file).read().unwrap_or_default()));
        let current = match std::fs::read_to_string(UUID_FILE) {
            Ok(id) => id.trim().to_owned(),
            Err(error) => {
                tracing::warn!(file = UUID_FILE, %error, "the API server cannot tell this machine from a copy of it");
                return Self::default();
            }
        };
        let starts = Self { current, former };

        match starts.write(file) {
            Ok(()) => starts,
            Err(error) => {
                tracing::warn!(file = %file.display(), %error, "the id of this start is not kept: the former one is used again");
                let mut former = starts.former;
                // Reuses the last saved id. The next start could not list an unsaved id among its previous ids, so the
                // API server would mistake that agent for an agent on a cloned machine.
                let current = if former.is_empty() { starts.current } else { former.remove(0) };
                Self { current, former }
            }
        }
    }

    fn write(&self, file: &Path) -> io::Result<()> {
        let all: String = std::iter::once(&self.current).chain(&self.former).map(|id| format!("{id}\n")).collect();
        protected(file).write(all.as_bytes())
    }
}

fn protected(file: &Path) -> ProtectedFile {
    ProtectedFile::new(file).with_fsync(Fsync::Nothing).editable()
}

fn parse(text: &str) -> Vec<String> {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).take(MAX_FORMER_STARTS).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_start_records_the_previous_start_ids() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("starts");
        let first = StartIds::begin(&file);
        assert!(!first.current.is_empty() && first.former.is_empty());
        let second = StartIds::begin(&file);
        assert_eq!(second.former, [first.current]);
        for _ in 0..2 * MAX_FORMER_STARTS {
            let _ = StartIds::begin(&file);
        }
        let last = StartIds::begin(&file);
        assert!(last.former.len() == MAX_FORMER_STARTS && !last.former.contains(&last.current));

        // The directory of this file does not exist, so the id cannot be saved.
        let nowhere = dir.path().join("no/such/directory");
        assert!(!StartIds::begin(&nowhere).current.is_empty());
    }
}
