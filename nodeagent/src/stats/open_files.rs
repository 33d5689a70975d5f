//! Keeps cgroup files open between scrapes. Opening and closing such a file takes three times as long as reading it,
//! and a scrape reads a dozen for each pod.

use std::collections::HashMap;
use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::sync::{Mutex, PoisonError};

use nix::fcntl::{OFlag, openat};
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::stat::Mode;

/// Enough for 250 pods, and below the file descriptor count that `minictl check` flags. The kernel keeps a page of
/// memory for each file. Any additional files are reopened for each read.
const MAX_FILES: u64 = 3_072;
/// A file is closed after this time without a read. Prometheus' default is one scrape a minute.
const KEEP_MS: u64 = 90_000;

#[derive(Debug)]
struct OpenFile {
    file: File,
    read_at_ms: u64,
}

/// The open files, by path relative to the pods' parent cgroup. Times are on the boot clock.
#[derive(Debug)]
pub struct OpenFiles {
    limit: usize,
    files: Mutex<HashMap<String, OpenFile>>,
}

impl Default for OpenFiles {
    /// Uses at most a quarter of the process's file descriptor limit.
    fn default() -> Self {
        let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| (soft / 4).min(MAX_FILES));
        Self { limit: limit as usize, files: Mutex::default() }
    }
}

impl OpenFiles {
    /// Reads the start of a file below `root`, and returns the number of bytes.
    pub(super) fn read(&self, root: &OwnedFd, path: String, buffer: &mut [u8], now_ms: u64) -> Option<usize> {
        let mut files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(open) = files.get_mut(&path) {
            if let Ok(length) = open.file.read_at(buffer, 0) {
                open.read_at_ms = now_ms;
                return Some(length);
            }
            // The cgroup was removed. A new one may have its name.
            files.remove(&path);
        }

        let file = File::from(openat(root, path.as_str(), OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty()).ok()?);
        let length = file.read_at(buffer, 0).ok()?;
        if files.len() < self.limit {
            files.insert(path, OpenFile { file, read_at_ms: now_ms });
        }
        Some(length)
    }

    /// Closes the files of exited containers, and all files once scraping has stopped. Never blocks.
    pub fn close_unused(&self, now_ms: u64) {
        if let Ok(mut files) = self.files.try_lock() {
            files.retain(|_, open| now_ms < open.read_at_ms + KEEP_MS);
            files.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_podshim::cgroup::Cgroups;
    use minipod_podshim::protocol::Limits;

    use super::*;

    #[test]
    fn a_cached_file_tracks_its_cgroup_and_is_eventually_closed() {
        let root = Cgroups::detect().expect("cgroups").root(&format!("minipod-test-files-{}", std::process::id()));
        let pod = root.child("pod");
        let set = |limit| pod.create(&Limits { pids_limit: Some(limit), ..Limits::default() }).expect("needs root");
        set(1);
        let (_, dir) = root.directories().into_iter().find(|(_, dir)| dir.join("pids.max").exists()).expect("pids");
        let dir = OwnedFd::from(File::open(dir).expect("a directory"));
        let open = OpenFiles { limit: 1, ..OpenFiles::default() };
        let first_byte = |path: &str| {
            let mut buffer = [b'-'; 16];
            open.read(&dir, path.to_owned(), &mut buffer, 0);
            buffer[0]
        };
        let mut seen = vec![first_byte("pod/pids.max")];
        set(2);
        seen.push(first_byte("pod/pids.max"));
        pod.remove().expect("an open file does not keep its cgroup");
        set(3);
        seen.extend(["pod/pids.max", "pod/pids.current", "gone/pids.max"].map(first_byte));
        root.remove().expect("removed");
        assert_eq!(seen, b"1230-");

        for (now_ms, count) in [(KEEP_MS - 1, 1), (KEEP_MS, 0)] {
            open.close_unused(now_ms);
            assert_eq!(open.files.lock().expect("the files").len(), count);
        }
    }
}
