//! Freezes the pods that use a set of PersistentVolumeClaims, so that the volumes can be copied at one point in time.

use std::path::Path;
use std::time::{Duration, Instant};

use minipod_proto::claim_work::PAUSE_EXCEEDED;
use minipod_proto::error_reason::ErrorReason;
use tonic::Status;

use super::channel::failed;
use super::copies::ClaimCopies;
use crate::freezer::{Freezer, PauseError};

/// The parameters of a freeze.
pub(super) struct ClaimPause<'a> {
    pub claim_copies: &'a ClaimCopies,
    pub freezer: &'a Freezer,
    pub limit: Duration,
    /// Appended to the error message if the time limit is exceeded.
    pub advice: &'a str,
}

impl ClaimPause<'_> {
    /// Runs `work` while no process of any pod can change these directories. `work` is passed its deadline.
    pub fn run<T>(&self, dirs: &[&Path], work: impl FnOnce(Instant) -> Result<T, Status>) -> Result<T, Status> {
        let timed = |deadline| match work(deadline) {
            Err(_) if Instant::now() >= deadline => Err(self.error_status(PauseError::Exceeded)),
            result => result,
        };

        let before = self.users(dirs);
        let result = if before.is_empty() {
            timed(Instant::now() + self.limit)?
        } else {
            self.freezer.pause(&before, self.limit, timed).map_err(|error| self.error_status(error))??
        };

        if self.users(dirs).iter().any(|uid| !before.contains(uid)) {
            return Err(self.error_status(PauseError::Broken));
        }
        Ok(result)
    }

    fn users(&self, dirs: &[&Path]) -> Vec<String> {
        let mut uids: Vec<String> = dirs.iter().flat_map(|dir| self.claim_copies.users(dir)).collect();
        uids.sort();
        uids.dedup();
        uids
    }

    fn error_status(&self, error: PauseError) -> Status {
        match error {
            PauseError::Exceeded => {
                let message = format!("{PAUSE_EXCEEDED} {} s {}", self.limit.as_secs(), self.advice);
                ErrorReason::PauseExceeded.attach(Status::failed_precondition(message))
            }
            PauseError::Broken | PauseError::Busy => Status::unavailable(error.to_string()),
            PauseError::Watchdog(_) | PauseError::Freeze(_) => failed(error),
        }
    }
}
