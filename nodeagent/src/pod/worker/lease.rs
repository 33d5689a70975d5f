//! Tracks the *lease* of a pod that fails over when its node is lost: the API server's permission to run until a
//! deadline. The worker (the pod's task) writes each new deadline into a file for the supervisor, the process that
//! kills the containers at that time. The worker also sets `observed.lease_until_ms`, so that no container is started
//! after the deadline.

use std::path::Path;

use minipod_podshim::deadline::Deadline;
use minipod_proto::node_loss;
use tokio::sync::watch;

use super::Worker;
use crate::pod::plan::model::{Shim, Step};
use crate::pod::plan::shutdown;

/// The newest deadline from the API server, while the pod needs a lease.
#[derive(Default)]
pub(super) struct Lease(Option<watch::Receiver<Deadline>>);

impl Lease {
    /// Waits for the next deadline. `None` if none will come. Cancel safe.
    pub(super) async fn renewed(&mut self) -> Option<()> {
        self.0.as_mut()?.changed().await.ok()
    }
}

impl Worker {
    /// Requests a lease while the pod can have processes, and saves each new deadline for the supervisor.
    pub(super) fn sync_lease(&mut self) {
        if self.is_ending() && self.observed.shim == Shim::Absent {
            self.lease.0 = None;
            return;
        }

        if self.lease.0.is_none() && !node_loss::is_movable(&self.pod) {
            return;
        }

        let dir = self.host.paths.pod(&self.uid).run;
        if shutdown::is_stopped(&self.spec, &self.observed) {
            return self.give_up_lease(&dir);
        }

        let deadlines = self.lease.0.get_or_insert_with(|| {
            let saved = Deadline::load(&dir);
            self.observed.lease_until_ms = Some(saved.term_at_ms);
            self.host.leases.register(&self.uid.0, saved)
        });

        let newest = *deadlines.borrow_and_update();
        let has_dir = self.observed.dir && !self.observed.in_flight.contains(&Step::RemovePodDir);

        if has_dir && self.observed.lease_until_ms != Some(newest.term_at_ms) {
            match newest.save(&dir) {
                Ok(()) => self.observed.lease_until_ms = Some(newest.term_at_ms),
                Err(error) => self.warn("keep the pod's deadline", &error),
            }
        }
    }

    /// Erases the saved deadline, because the API server will move the pod before that time. Otherwise the agent could,
    /// after its own restart, start the pod here without the API server's permission.
    fn give_up_lease(&mut self, dir: &Path) {
        self.lease.0 = None;
        if self.observed.lease_until_ms == Some(0) {
            return;
        }

        let erased = if self.observed.dir { Deadline::default().save(dir) } else { Ok(()) };
        match erased {
            Ok(()) => self.observed.lease_until_ms = Some(0),
            Err(error) => {
                self.observed.lease_until_ms = Some(Deadline::load(dir).term_at_ms);
                self.warn("erase the pod's deadline", &error);
            }
        }
    }
}
