//! The states of this node's pods, which their workers publish for other tasks.
//!
//! A worker is the agent's task for one pod. A supervisor (shim) is the process that runs the pod's containers, and
//! survives a restart of the agent. A run is one start of a container.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_component_base::lock;
use minipod_proto::injected_sidecars::Role;
use minipod_proto::v1::{ContainerRestartStart, Pod};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

use super::shim::Shim;
use super::stages::Stages;
use crate::image::Digest;
use crate::manifest::Uid;

/// How long a user's request waits until the agent knows the state of its pod. This equals the response timeout of the
/// pod's supervisor, from which the agent gets the state.
pub const STATE_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of a pod that other tasks can see.
#[derive(Debug, Clone, Default)]
pub struct PodState {
    /// The pod.
    pub pod: Arc<Pod>,
    /// The pod's supervisor, if the agent is connected to it.
    pub shim: Option<Shim>,
    /// The newest run of each container that has ever started.
    pub runs: BTreeMap<String, LatestRun>,
    /// Why a container waits, if one does.
    pub waiting: Option<String>,
    /// Whether the agent has determined the pod's state on this node. Before that, the other fields are incomplete.
    pub is_known: bool,
    /// Whether the pod is stopped for a node shutdown: it has no processes left, and its status report is queued for
    /// the API server.
    pub is_stopped: bool,
    /// Whether the pod has no process, and will never have one again.
    pub has_ended: bool,
    /// Ids of the images that the pod uses.
    pub images: BTreeSet<String>,
    /// The stages of the pod's first start.
    pub stages: Stages,
    /// Sends requests to the pod's worker. They are boxed, because a channel allocates space for 32 items.
    pub worker: Option<mpsc::Sender<Box<WorkerRequest>>>,
}

/// A request to a pod's worker.
#[derive(Debug)]
pub struct WorkerRequest {
    /// What the worker should do.
    pub action: WorkerAction,
    /// Receives the outcome, once the resulting pod status is queued for the API server.
    pub response: oneshot::Sender<Result<(), Status>>,
}

/// What other tasks can ask of a pod's worker.
#[derive(Debug)]
pub enum WorkerAction {
    /// Bring the pod's status up to date.
    Confirm {
        /// The probes that were due at this time on the boot clock must have a result.
        as_of_ms: u64,
    },
    /// Restart a container.
    Restart(ContainerRestartStart),
}

impl PodState {
    /// Whether the pod's volumes are known to be in place: a container runs, or waits for its restart.
    #[must_use]
    pub fn has_volumes(&self) -> bool {
        let is_ending = self.pod.is_terminal() || self.pod.is_terminating();
        self.shim.is_some() && self.runs.values().any(|run| run.running || !is_ending)
    }

    /// Resolves a user-facing container name to its name on the node. For an injected sidecar (a `helper` in the API)
    /// that is the versioned name of the current version, unless only the previous version has a run that `fits`.
    #[must_use]
    pub fn run_name<'a>(&'a self, name: &'a str, fits: fn(&LatestRun) -> bool) -> &'a str {
        let spec = self.pod.spec();
        let Some(current) = spec.helper(name) else { return name };
        let mut versions = [current].into_iter().chain(spec.helper_from(&current.source, Role::Predecessor));
        &versions.find(|version| self.runs.get(&version.run_name).is_some_and(fits)).unwrap_or(current).run_name
    }
}

/// A container's newest run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LatestRun {
    /// The run's number.
    pub attempt: u32,
    /// Whether the container's process is alive.
    pub running: bool,
    /// The number of the run that the container's status shows as its last state.
    pub previous: Option<u32>,
    /// The time at which the run has started.
    pub started_wall_ms: u64,
}

/// The states of all pods on this node.
#[derive(Debug, Default)]
pub struct PodStates {
    states: Mutex<BTreeMap<Uid, watch::Receiver<PodState>>>,
    /// Whether the API server has sent its first snapshot, the list of this node's pods.
    has_snapshot: AtomicBool,
    /// Whether pods have started from the boot record.
    has_booted_alone: AtomicBool,
}

impl PodStates {
    /// Makes a pod's state visible to other tasks.
    pub fn insert(&self, uid: &Uid, state: watch::Receiver<PodState>) {
        lock(&self.states).insert(uid.clone(), state);
    }

    /// Removes a pod's state, because the pod was removed.
    pub fn remove(&self, uid: &Uid) {
        lock(&self.states).remove(uid);
    }

    /// Records that a snapshot of the API server has arrived. Returns whether it is the first snapshot since the agent
    /// started.
    pub fn mark_snapshot_received(&self) -> bool {
        !self.has_snapshot.swap(true, Ordering::Relaxed)
    }

    /// Records that pods start from the [boot record](crate::boot_record).
    pub fn mark_alone(&self) {
        self.has_booted_alone.store(true, Ordering::Relaxed);
    }

    /// Whether the pods are those of the boot record, and no API server has responded since. They then start with what
    /// the node has, because the internet may be down too.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.has_booted_alone.load(Ordering::Relaxed) && !self.has_snapshot()
    }

    /// Whether the agent has learned since its start which pods the node should have.
    #[must_use]
    pub fn has_snapshot(&self) -> bool {
        self.has_snapshot.load(Ordering::Relaxed)
    }

    /// The current state of a pod.
    #[must_use]
    pub fn get(&self, uid: &Uid) -> Option<PodState> {
        lock(&self.states).get(uid).map(|state| state.borrow().clone())
    }

    /// The current states of all pods, ordered by uid.
    #[must_use]
    pub fn all(&self) -> BTreeMap<Uid, PodState> {
        lock(&self.states).iter().map(|(uid, state)| (uid.clone(), state.borrow().clone())).collect()
    }

    /// The first result of `describe` for a pod other than `own`.
    pub fn find_other<T>(&self, own: &Uid, describe: impl Fn(&PodState) -> Option<T>) -> Option<T> {
        lock(&self.states).iter().filter(|(uid, _)| *uid != own).find_map(|(_, state)| describe(&state.borrow()))
    }

    /// Waits until the agent knows the state of a pod, and returns it. After an agent restart this takes until the
    /// pod's supervisor has responded. If that takes too long, returns the incomplete state, with `is_known: false`.
    /// `None` if the pod is not on this node.
    pub async fn get_when_known(&self, uid: &Uid) -> Option<PodState> {
        let mut state = lock(&self.states).get(uid).cloned()?;
        if !state.borrow().is_known {
            tracing::debug!(%uid, "a request waits until the pod's supervisor has answered");
            // An error means that the worker and its pod are gone. After a timeout the caller sees `is_known: false`.
            let _ = tokio::time::timeout(STATE_TIMEOUT, state.wait_for(|state| state.is_known)).await;
        }
        Some(state.borrow().clone())
    }

    /// Waits until the pod starts terminating or is removed.
    pub async fn ending(&self, uid: &Uid) {
        let state = lock(&self.states).get(uid).cloned();
        let Some(mut state) = state else { return };
        // An error means that the worker and its pod are gone.
        let _ = state.wait_for(|state| state.is_stopped || state.pod.is_terminal() || state.pod.is_terminating()).await;
    }

    /// Waits until this run of the container, or the whole pod, has terminated.
    pub fn wait_for_run_exit(
        &self,
        uid: &Uid,
        container: &str,
        attempt: u32,
    ) -> impl Future<Output = ()> + Send + use<> {
        let state = lock(&self.states).get(uid).cloned();
        let container = container.to_owned();
        async move {
            let has_run_ended = |state: &PodState| {
                state
                    .runs
                    .get(&container)
                    .is_none_or(|run| run.attempt > attempt || (run.attempt == attempt && !run.running))
            };
            if let Some(mut state) = state {
                // An error means that the worker and its pod are gone.
                let _ = state.wait_for(has_run_ended).await;
            }
        }
    }

    /// Waits for the run that succeeds a version of an injected sidecar, and returns its container name and number.
    /// Runs in `seen` are skipped. `None` if the version is still current, or if the sidecar or its pod terminates.
    pub async fn next_sidecar_run(
        &self,
        uid: &Uid,
        (source, run_name): (&str, &str),
        seen: &BTreeSet<(String, u32)>,
    ) -> Option<(String, u32)> {
        let current = |state: &PodState| {
            let sidecar = state.pod.spec().helper_from(source, Role::Current).filter(|_| !state.pod.is_terminal())?;
            Some(sidecar.run_name.clone())
        };
        let next = |state: &PodState| {
            let name = current(state)?;
            let attempt = state.runs.get(&name)?.attempt;
            Some((name, attempt)).filter(|run| !seen.contains(run))
        };

        let mut state = lock(&self.states).get(uid).cloned()?;
        current(&state.borrow()).filter(|name| name != run_name)?;
        let found = state.wait_for(|state| current(state).is_none() || next(state).is_some()).await.ok()?;
        next(&found)
    }

    /// The images that the node's pods use. A pod uses its images until it is finished, even if its containers have
    /// exited.
    ///
    /// `None` while the agent does not know this for all pods. After its start, the agent has to wait until each pod's
    /// supervisor has responded. After a reboot, it also has to wait for the API server's list.
    #[must_use]
    pub fn images_in_use(&self) -> Option<HashSet<Digest>> {
        let states = lock(&self.states);
        if (states.is_empty() && !self.has_snapshot()) || self.is_alone() {
            return None;
        }
        if !states.values().all(|state| state.borrow().is_known) {
            return None;
        }
        let ids = states.values().flat_map(|state| state.borrow().images.clone());
        Some(ids.filter_map(|id| Digest::parse(&id)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn images_in_use_are_known_only_once_all_pod_states_are_known() {
        let states = PodStates::default();
        let image = |number: u8| Digest::from_hash(&[number; 32]);
        let state = |is_known, number| PodState {
            waiting: None,
            pod: Arc::default(),
            shim: None,
            runs: BTreeMap::new(),
            is_known,
            is_stopped: false,
            has_ended: false,
            images: [image(number).as_str().to_owned()].into(),
            stages: Stages::default(),
            worker: None,
        };

        assert_eq!(states.images_in_use(), None, "the API server may know of some");
        states.has_snapshot.store(true, Ordering::Relaxed);
        assert_eq!(states.images_in_use(), Some(HashSet::new()));

        states.has_snapshot.store(false, Ordering::Relaxed);
        let (_first, receiver) = watch::channel(state(true, 1));
        states.insert(&Uid("first".into()), receiver);
        assert_eq!(states.images_in_use(), Some(HashSet::from([image(1)])));

        let (second, receiver) = watch::channel(state(false, 2));
        states.insert(&Uid("second".into()), receiver);
        assert_eq!(states.images_in_use(), None, "nobody has looked at the second yet");

        second.send_replace(state(true, 2));
        assert_eq!(states.images_in_use(), Some(HashSet::from([image(1), image(2)])));
    }
}
