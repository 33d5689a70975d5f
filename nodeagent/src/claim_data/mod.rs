//! Performs the API server's [`Work`] on the data of claims. The API server decides everything. The agent only refuses
//! work that would harm a directory that a pod has. All functions block, and each work has a thread of its own.
//!
//! | file | what it does |
//! |---|---|
//! | `link.rs` | the connection to the API server |
//! | `places.rs` | the names of a claim's copies; seals, retires and deletes them |
//! | `transfer.rs` | sends and receives plain directories |
//! | `standby.rs` | sends and receives snapshots, and promotes them |
//! | `idle.rs` | checks, without writing, that a standby copy is still current |
//! | `verify.rs` | reads a standby copy from the disk to find damage |
//! | `pause.rs` | freezes the pods of claims for a limited time |
//! | `backup.rs` | saves and restores |

mod backup;
mod idle;
pub mod link;
mod pause;
mod places;
mod standby;
#[cfg(test)]
mod standby_tests;
mod transfer;
mod verify;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use minipod_proto::claim_work::{CopyName, Report, Work};
use tonic::Status;

use self::idle::Confirmations;
use self::link::Link;
use self::places::Places;
use crate::freezer::Freezer;
use crate::paths::Paths;
use crate::pod::state::PodStates;

/// A work waits this long for an earlier one on the same claim. A work whose server is gone ends within 9 s.
const TURN_TIMEOUT: Duration = Duration::from_secs(12);

/// The parts of the agent that the work needs.
#[derive(Debug)]
pub struct ClaimData {
    node: String,
    places: Places,
    freezer: Freezer,
    /// The uids of the claims whose copies a work changes now.
    busy: Mutex<HashSet<String>>,
    freed: Condvar,
    confirmations: Confirmations,
}

/// The right to change a claim's copies.
struct Turn<'a> {
    data: &'a ClaimData,
    uid: String,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.data.busy.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.uid);
        self.data.freed.notify_all();
    }
}

impl ClaimData {
    /// `node` is this node's name.
    #[must_use]
    pub fn new(node: String, paths: Paths, pods: Arc<PodStates>, freezer: Freezer) -> Self {
        Self {
            node,
            places: Places { paths, pods },
            freezer,
            busy: Mutex::default(),
            freed: Condvar::new(),
            confirmations: Confirmations::default(),
        }
    }

    /// Does a work.
    ///
    /// # Errors
    /// UNAVAILABLE if a later attempt may succeed. Any other code ends the user's operation.
    pub fn perform(&self, work: Work, link: Link) -> Result<(), Status> {
        let places = &self.places;
        match work {
            Work::Inspect { claims, measure_ms } => {
                link.report(&Report::Inspected(places.inspect(&claims, Duration::from_millis(measure_ms))?))
            }
            Work::Send { claim } => transfer::send(places, &claim, link),
            Work::Receive { claim } => self.in_partial_turn(&claim, || transfer::receive(places, &claim, link)),
            Work::Snapshot { claims, recorded } => {
                let _turns = claims.iter().map(|claim| self.turn(claim)).collect::<Result<Vec<_>, _>>()?;
                link.report(&Report::Snapshots(vec![standby::snapshot(places, &self.freezer, &claims, recorded)?]))
            }
            Work::SendSnapshot { claim, snapshot, bases } => standby::send(places, &claim, snapshot, &bases, link),
            Work::ReceiveSnapshot { claim, snapshot, recorded } => {
                self.in_turn(&claim, || standby::receive(places, &claim, snapshot, recorded, link))
            }
            Work::CompareSnapshot { claim, snapshot } => {
                let is_unchanged = self.in_turn(&claim, || idle::compare(&places.existing(&claim)?, snapshot))?;
                link.report(&Report::Compared { is_unchanged })
            }
            Work::CheckStandby { claim, snapshot, current_at_ms } => {
                if let Some(time_ms) = current_at_ms {
                    self.in_turn(&claim, || self.confirmations.confirm(places, &claim, snapshot, time_ms))?;
                }
                link.report(&Report::Standby(self.confirmations.state(&places.standby_disk(&claim)?, snapshot)))
            }
            Work::VerifyStandby { claim } => {
                let disk = places.standby_disk(&claim)?;
                link.report(&Report::Verified { is_intact: verify::is_intact(&disk, &link.stop)? })
            }
            Work::Promote { claim, snapshot, next_epoch } => {
                link.report(&sealed(self.in_turn(&claim, || standby::promote(places, &claim, snapshot, next_epoch))?))
            }
            Work::Backup { claims, backup, password, max_pause_ms } => {
                let max_pause = Duration::from_millis(max_pause_ms);
                let job = backup::Job { places, freezer: &self.freezer, node: &self.node, name: backup, max_pause };
                job.save(&claims, &password, link)
            }
            Work::Restore { claim, snapshot, source, password } => {
                let from = backup::Origin { snapshot, source, password };
                self.in_partial_turn(&claim, || backup::restore(places, &claim, &from, link))
            }
            Work::ServeDirectory { path } => backup::serve_directory(path.as_ref(), link),
            Work::Retire { claim } => link.report(&sealed(self.in_turn(&claim, || places.retire(&claim))?)),
            Work::Remove { claim, role, present_epoch } => {
                self.in_partial_turn(&claim, || self.in_turn(&claim, || places.remove(&claim, role, present_epoch)))
            }
            Work::Grow { claim } => self.in_turn(&claim, || standby::grow(places, &claim)),
            Work::Revive { claim, epochs, next_epoch } => {
                link.report(&sealed(self.in_turn(&claim, || places.revive(&claim, &epochs, next_epoch))?))
            }
            Work::ProvideImage(_) => Err(Status::invalid_argument("an image is no copy of a claim")),
        }
    }

    fn in_turn<T>(&self, claim: &CopyName, work: impl FnOnce() -> Result<T, Status>) -> Result<T, Status> {
        let _turn = self.turn(claim)?;
        work()
    }

    /// The partial copy has a turn of its own, so that a long restore stops neither snapshots nor a promotion.
    fn in_partial_turn<T>(&self, claim: &CopyName, work: impl FnOnce() -> Result<T, Status>) -> Result<T, Status> {
        self.in_turn(&CopyName { uid: format!("partial-{}", claim.uid), ..claim.clone() }, work)
    }

    fn turn(&self, claim: &CopyName) -> Result<Turn<'_>, Status> {
        let busy = self.busy.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.freed.wait_timeout_while(busy, TURN_TIMEOUT, |busy| busy.contains(&claim.uid));
        let (mut busy, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if !busy.insert(claim.uid.clone()) {
            return Err(Status::unavailable(format!("an earlier work on claim {} has not ended yet", claim.name)));
        }
        Ok(Turn { data: self, uid: claim.uid.clone() })
    }
}

fn sealed(path: PathBuf) -> Report {
    Report::Sealed { path: path.to_string_lossy().into_owned() }
}
