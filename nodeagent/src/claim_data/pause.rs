//! Freezes the pods of some claims, so that the claims can be copied as of one instant.

use std::path::Path;
use std::time::{Duration, Instant};

use minipod_proto::claim_work::PAUSE_EXCEEDED;
use tonic::Status;

use super::link::failed;
use super::places::Places;
use crate::freezer::{Freezer, PauseError};

/// The terms of a freeze.
pub(super) struct ClaimPause<'a> {
    pub places: &'a Places,
    pub freezer: &'a Freezer,
    pub limit: Duration,
    /// The end of the error's message if the limit is exceeded.
    pub advice: &'a str,
}

impl ClaimPause<'_> {
    /// Does `work` while no process of any pod can change these directories. `work` gets its deadline.
    pub fn run<T>(&self, dirs: &[&Path], work: impl FnOnce(Instant) -> Result<T, Status>) -> Result<T, Status> {
        let timed = |deadline| match work(deadline) {
            Err(_) if Instant::now() >= deadline => Err(self.refusal(PauseError::Exceeded)),
            result => result,
        };

        let before = self.users(dirs);
        let result = if before.is_empty() {
            timed(Instant::now() + self.limit)?
        } else {
            self.freezer.pause(&before, self.limit, timed).map_err(|error| self.refusal(error))??
        };

        if self.users(dirs).iter().any(|uid| !before.contains(uid)) {
            return Err(self.refusal(PauseError::Broken));
        }
        Ok(result)
    }

    fn users(&self, dirs: &[&Path]) -> Vec<String> {
        let mut uids: Vec<String> = dirs.iter().flat_map(|dir| self.places.users(dir)).collect();
        uids.sort();
        uids.dedup();
        uids
    }

    fn refusal(&self, error: PauseError) -> Status {
        match error {
            PauseError::Exceeded => {
                Status::failed_precondition(format!("{PAUSE_EXCEEDED} {} s {}", self.limit.as_secs(), self.advice))
            }
            PauseError::Broken | PauseError::Busy => Status::unavailable(error.to_string()),
            PauseError::Guard(_) | PauseError::Freeze(_) => failed(error),
        }
    }
}
