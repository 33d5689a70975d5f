//! Keeps the reads, repairs and writes of the protected files in one directory apart.

use std::fs::{File, TryLockError};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use minipod_component_base::lock;

/// Directories share these locks by the hash of their path.
static LOCKS: [Mutex<()>; 64] = [const { Mutex::new(()) }; 64];

/// Any user who can read a directory can lock it, and must not be able to stop a daemon.
const OTHER_PROCESS_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// The lock of a directory. A thread may hold only one, and must then use the `_locked` methods of protected files.
#[derive(Debug)]
pub struct DirectoryLock {
    _directory: Option<File>,
    _guard: MutexGuard<'static, ()>,
}

impl DirectoryLock {
    /// Also excludes other processes, if the directory exists and its file system has locks. Keys and credentials need
    /// this, because several daemons and `minictl` use them.
    #[must_use]
    pub fn across_processes(dir: &Path) -> Self {
        let mut lock = Self::in_process(dir);
        let Ok(directory) = File::open(dir.join(".")) else { return lock };

        let started = Instant::now();
        while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) && started.elapsed() < OTHER_PROCESS_TIMEOUT
        {
            std::thread::sleep(RETRY_DELAY);
        }

        lock._directory = Some(directory);
        lock
    }

    pub(super) fn in_process(dir: &Path) -> Self {
        let mut hasher = DefaultHasher::new();
        dir.hash(&mut hasher);

        let index = usize::try_from(hasher.finish() % LOCKS.len() as u64).unwrap_or(0);
        Self { _directory: None, _guard: lock(&LOCKS[index]) }
    }
}
