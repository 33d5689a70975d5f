//! Expires deleted volumes, and erases them early when their disk is short. That may take minutes, so it happens on a
//! thread of its own.

use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use minipod_component_base::lock;

use super::{PREFIX, UNREPORTED, count_down, erase_while, paths_in};

const HOUR_MS: u64 = 3_600_000;

/// The periodic work on a node's deleted volumes.
#[derive(Debug)]
pub struct Janitor {
    claims: PathBuf,
    /// When the present hour of the retention began, on the monotonic clock.
    hour_began_ms: u64,
    counting: Option<JoinHandle<()>>,
    erasing: Option<JoinHandle<()>>,
}

impl Janitor {
    /// `claims` is the directory of the node's volumes.
    #[must_use]
    pub fn new(claims: PathBuf, now_ms: u64) -> Self {
        Self { claims, hour_began_ms: now_ms, counting: None, erasing: None }
    }

    /// Counts the retention down if an hour has passed. A longer pause, such as a suspend, counts as one hour.
    pub fn count_time(&mut self, now_ms: u64) {
        if now_ms.saturating_sub(self.hour_began_ms) >= HOUR_MS && !is_running(self.counting.as_ref()) {
            self.hour_began_ms = now_ms;
            let claims = self.claims.clone();
            self.counting = Some(std::thread::spawn(move || count_down(&claims)));
        }
    }

    /// Starts to erase deleted volumes if `is_short` holds for their directory. Returns whether space is being freed.
    pub fn relieve(&mut self, is_short: impl Fn(&Path) -> bool + Send + 'static) -> bool {
        if let Some(erasing) = self.erasing.take() {
            // After a pass that could not end the shortage, the caller gets its turn.
            self.erasing = (!erasing.is_finished()).then_some(erasing);
            return self.erasing.is_some();
        }

        if is_short(&self.claims) && self.has_volumes() {
            let claims = self.claims.clone();
            self.erasing = Some(std::thread::spawn(move || erase_while(&claims, || is_short(&claims))));
        }
        self.erasing.is_some()
    }

    fn has_volumes(&self) -> bool {
        paths_in(&self.claims)
            .any(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX)))
    }

    /// A message for each volume that was erased early since the last call.
    #[must_use]
    pub fn take_messages() -> Vec<String> {
        std::mem::take(&mut lock(&UNREPORTED))
    }

    #[cfg(test)]
    pub(super) fn wait(&mut self) {
        for thread in [self.counting.take(), self.erasing.take()].into_iter().flatten() {
            thread.join().expect("no panic");
        }
    }
}

fn is_running(thread: Option<&JoinHandle<()>>) -> bool {
    thread.is_some_and(|thread| !thread.is_finished())
}
