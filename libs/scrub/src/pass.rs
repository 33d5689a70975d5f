//! One reading of an area: how a target reads its files, and records what it finds.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use minipod_component_base::lock;
use rustix::fs::{Mode, OFlags};

use crate::area::Area;
use crate::reader::DiskReader;
use crate::throttle::{BYTES_PER_SECOND, Throttle};

/// What opening a file costs of the read budget. Small files are limited by seeks, and not by their size.
const FILE_COST_BYTES: u64 = 32 << 10;

/// Why a target could not be checked. Damage is a [`Finding`], and no error.
pub type ScrubError = Box<dyn std::error::Error + Send + Sync>;

/// Files that their owner can verify and repair. Several targets may share an area.
pub trait ScrubTarget: Send + Sync {
    /// The area that the files belong to.
    fn area(&self) -> Area;

    /// Verifies all files, and repairs what it can. Unrepaired damage must be recorded in every pass, or it counts as
    /// resolved.
    ///
    /// This runs on a thread of its own, where `tokio::runtime::Handle::current().block_on` works. Reads may sleep, so
    /// hold no lock across them that others wait for. The process may exit at any point.
    ///
    /// # Errors
    /// When some files could not be checked.
    fn scrub(&self, pass: &Pass) -> Result<(), ScrubError>;
}

/// A damaged file or directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Its path.
    pub path: PathBuf,
    /// What is wrong, as a clause that follows the path, such as "is empty" or "of image web:1 has changed".
    pub damage: String,
    /// Whether it was repaired.
    pub outcome: Outcome,
}

/// What became of a damaged file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It is intact again.
    Repaired {
        /// Where the good copy came from, to follow "repaired from", such as "memory".
        source: String,
    },
    /// No good copy was available.
    Unrepaired {
        /// What the user can do, with a command in backticks.
        remedy: String,
    },
}

/// Reads files from the disk, and collects findings.
#[derive(Debug)]
pub struct Pass {
    /// `None`: no rate limit.
    throttle: Option<Arc<Throttle>>,
    read_bytes: AtomicU64,
    findings: Mutex<Vec<Finding>>,
}

impl Pass {
    /// A pass without a rate limit, for checks that something is waiting for.
    #[must_use]
    pub fn unlimited() -> Self {
        Self { throttle: None, read_bytes: AtomicU64::new(0), findings: Mutex::default() }
    }

    pub(crate) fn limited_by(throttle: Arc<Throttle>) -> Self {
        Self { throttle: Some(throttle), ..Self::unlimited() }
    }

    /// Opens a file for reading from the disk.
    ///
    /// # Errors
    /// When it cannot be opened. [`crate::is_damage`] tells whether that is the file's fault.
    pub fn open(&self, path: &Path) -> io::Result<DiskReader<'_>> {
        // Without NONBLOCK, a FIFO in the file's place would block forever.
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let file = rustix::fs::open(path, flags, Mode::empty())?;
        Ok(self.reader(file.into()))
    }

    /// Like [`Self::open`], for a file that the caller has opened only for this. Its status flags change.
    #[must_use]
    pub fn reader(&self, file: File) -> DiskReader<'_> {
        self.wait_for(FILE_COST_BYTES);
        DiskReader::new(file, move |bytes| self.account(bytes))
    }

    /// Reads a whole file from the disk.
    ///
    /// # Errors
    /// As [`Self::open`], or when a read fails.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        self.open(path)?.read_to_end(&mut content)?;
        Ok(content)
    }

    /// Counts bytes that were read in another way, and sleeps as the rate limit requires.
    pub fn account(&self, bytes: u64) {
        self.count(bytes);
        self.wait_for(bytes);
    }

    /// Counts bytes that another process has read at [`Self::rate_limit`].
    pub fn count(&self, bytes: u64) {
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The present limit in bytes per second. It is lifted while a user waits for the result.
    #[must_use]
    pub fn rate_limit(&self) -> Option<u64> {
        let is_limited = self.throttle.as_ref().is_some_and(|throttle| !throttle.is_lifted());
        is_limited.then_some(BYTES_PER_SECOND)
    }

    /// Records damage that has been repaired. See [`Finding`] and [`Outcome`] for the wording.
    pub fn repaired(&self, path: &Path, damage: impl Into<String>, source: impl Into<String>) {
        self.record(path, damage.into(), Outcome::Repaired { source: source.into() });
    }

    /// Records damage that remains.
    pub fn unrepaired(&self, path: &Path, damage: impl Into<String>, remedy: impl Into<String>) {
        self.record(path, damage.into(), Outcome::Unrepaired { remedy: remedy.into() });
    }

    /// The findings so far.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        lock(&self.findings).clone()
    }

    /// The bytes read so far.
    #[must_use]
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Ordering::Relaxed)
    }

    fn record(&self, path: &Path, damage: String, outcome: Outcome) {
        let shown = path.display();
        match &outcome {
            Outcome::Repaired { source } => tracing::warn!(path = %shown, damage, source, "repaired a damaged file"),
            Outcome::Unrepaired { remedy } => tracing::error!(path = %shown, damage, remedy, "a file is damaged"),
        }

        lock(&self.findings).push(Finding { path: path.to_owned(), damage, outcome });
    }

    fn wait_for(&self, bytes: u64) {
        if let Some(throttle) = &self.throttle {
            std::thread::sleep(throttle.delay_after(bytes, Instant::now()));
        }
    }
}
