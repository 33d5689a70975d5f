//! Starts the supervisors of all pods. A supervisor is the process that runs one pod's containers. One "spare"
//! supervisor is started in advance, for the next pod.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use minipod_podshim::program::Program;

use super::{Launch, Spare};
use crate::manifest::Uid;
use crate::pod::step_permits::StepPermits;

/// Pause after a pod has taken the spare supervisor, and between two checks whether the agent may start the next one.
const SPARE_DELAY: Duration = Duration::from_millis(100);

/// The data that the supervisors of all pods have in common, and the spare supervisor.
#[derive(Debug)]
pub struct Supervisors {
    podshim: Arc<Program>,
    pause: PathBuf,
    cgroup_root: String,
    spare: Arc<Spare>,
}

impl Supervisors {
    /// `podshim` is the supervisor's program. `pause` is the program of the infra container, whose process holds the
    /// pod's namespaces. `cgroup_root` is the name of the cgroup that contains all pods.
    #[must_use]
    pub fn new(podshim: Program, pause: PathBuf, cgroup_root: String) -> Self {
        Self { podshim: Arc::new(podshim), pause, cgroup_root, spare: Arc::default() }
    }

    /// The data that the start of a pod's supervisor needs. `dir` is the pod's run directory.
    #[must_use]
    pub fn launch(&self, uid: &Uid, dir: PathBuf) -> Launch {
        Launch {
            podshim: self.podshim.clone(),
            pause: self.pause.clone(),
            dir,
            uid: uid.0.clone(),
            cgroup_root: self.cgroup_root.clone(),
            spare: self.spare.clone(),
        }
    }

    /// Keeps a spare supervisor ready, so that the next pod starts faster. `pods` is the directory with the run
    /// directories of all pods. Never returns.
    ///
    /// The agent starts a new spare only while it creates nothing for any pod. Otherwise the spare would take processor
    /// time from a pod that is starting. Pods that are ending do not delay the spare, because their end can take
    /// minutes.
    pub async fn keep_spare(&self, pods: &Path, steps: &StepPermits) {
        loop {
            if !steps.is_creating() {
                self.spare.fill(&self.podshim, pods).await;
                self.spare.wanted().await;
            }
            tokio::time::sleep(SPARE_DELAY).await;
        }
    }
}
