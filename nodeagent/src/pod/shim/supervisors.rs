//! Starts the supervisors of all pods. A supervisor (shim) is the process that runs one pod's containers. One "spare"
//! supervisor is started in advance, for the next pod.

use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_podshim::cleanup;
use minipod_podshim::program::Program;

use super::ShimError;
use super::spare::Spare;
use crate::manifest::Uid;
use crate::pod::step_permits::StepPermits;

/// The delay after a pod takes the spare supervisor, and the interval at which the agent then checks whether it may
/// start the next one.
const SPARE_DELAY: Duration = Duration::from_millis(100);

/// The data that the supervisors of all pods have in common, and the spare supervisor.
#[derive(Debug)]
pub struct Supervisors {
    pub(super) podshim: Program,
    pub(super) pause: PathBuf,
    pub(in crate::pod) cgroup_root: String,
    pub(super) spare: Spare,
}

impl Supervisors {
    /// `podshim` is the supervisor's binary. `pause` is the binary of the infra container, whose process holds the
    /// pod's namespaces. `cgroup_root` is the name of the cgroup that contains all pods.
    #[must_use]
    pub fn new(podshim: Program, pause: PathBuf, cgroup_root: String) -> Self {
        Self { podshim, pause, cgroup_root, spare: Spare::default() }
    }

    /// Kills the remaining processes of a pod whose supervisor died. Also removes the pod's cgroups, and the
    /// supervisor's files in the pod's run directory `dir`. Blocks.
    ///
    /// # Errors
    /// When something could not be removed. The caller can try again.
    pub fn clean_up(&self, uid: &Uid, dir: &Path) -> Result<(), ShimError> {
        Ok(cleanup::clean_up(dir, &self.cgroup_root, &uid.0)?)
    }

    /// Removes the pod's cgroups if any are left. Blocks.
    ///
    /// # Errors
    /// When a cgroup still contains a process.
    pub fn remove_cgroups(&self, uid: &Uid) -> Result<(), ShimError> {
        Ok(cleanup::remove_cgroups(&self.cgroup_root, &uid.0)?)
    }

    /// Keeps a spare supervisor ready, so that the next pod starts faster. `pods` is the directory with the run
    /// directories of all pods. Never returns.
    ///
    /// The agent starts a new spare only while it is not creating anything for any pod. Otherwise the spare would take
    /// CPU time from a pod that is starting. Terminating pods do not delay the spare, because termination can take
    /// minutes.
    pub async fn maintain_spare(&self, pods: &Path, steps: &StepPermits) {
        loop {
            if !steps.is_creating() {
                self.spare.fill(&self.podshim, pods).await;
                self.spare.wanted().await;
            }
            tokio::time::sleep(SPARE_DELAY).await;
        }
    }
}
