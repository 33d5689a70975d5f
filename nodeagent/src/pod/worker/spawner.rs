//! Starts pod workers. A worker is the task that starts, monitors and terminates one pod.

use std::sync::{Arc, Weak};

use tokio::sync::watch;

use super::{Worker, WorkerExit};
use crate::manifest::Uid;
use crate::pod::host::PodHost;
use crate::pod::pods::{Desired, Pods, Spawn};

/// Starts pod workers.
pub struct WorkerSpawner {
    /// The agent components that workers use.
    pub host: Arc<PodHost>,
    /// The node's pods. The reference is weak because [`Pods`] owns this spawner, and a cycle would never be freed.
    pub pods: Weak<Pods>,
}

impl Spawn for WorkerSpawner {
    fn spawn(&self, uid: Uid, desired: watch::Receiver<Desired>) {
        let pods = self.pods.clone();
        // Created before the task runs, so that other tasks see the pod at once.
        let mut worker = Worker::new(self.host.clone(), uid.clone(), desired);
        tokio::spawn(async move {
            let end = worker.run().await;
            drop(worker);
            if let WorkerExit::PodRemoved { is_reported } = end
                && let Some(pods) = pods.upgrade()
            {
                pods.ended(&uid, is_reported);
            }
        });
    }
}
