//! *Retained logs*: the node keeps the log tails of deleted pods for a while, so that users can still read them. See
//! docs/design/node.md. In the API, a deleted pod is a `RetainedPod` and a retained container run is a `RetainedRun`.
//!
//! A pod's *origin* is its namespace's uid and its owning workloads, as sent by the API server. Its *checkpoint* is a
//! record saved beside its logs while it exists, in case it is deleted while the node is down.
//!
//! [`RetainedLogs`] has no task or timer: callers pass in the time. All its methods block, except
//! [`RetainedLogs::update_origins`], [`RetainedLogs::forget_origin`] and [`RetainedLogs::pause`]. None of them fails a
//! pod's start or teardown: a log that cannot be retained is simply lost.

mod eviction;
mod files;
mod index;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, Once};

use minipod_clock::Timers;
use minipod_component_base::lock;
use minipod_proto::v1::{
    FindRetainedPodsRequest, LogsRequest, PodOrigins, RetainedPod, RetainedPodList, Time, pod_origins::Origin,
};

use eviction::PodUsage;
use index::{Index, IndexedPod};

/// All runs of a pod together retain at most this many times [`RetentionLimits::run_bytes`]. This bounds the work of a
/// pod's teardown.
const MAX_FULL_RUNS_PER_POD: u64 = 8;
/// One pod uses at most [`RetentionLimits::bytes`] divided by this, so that several pods always fit.
const POD_SHARE_DIVISOR: u64 = 4;
/// [`RetainedLogs::leftovers`] allows this much time for the next [`RetainedLogs::prune`] to delete expired logs.
const PRUNE_GRACE_SECONDS: i64 = 3_600;

/// Limits on a node's retained logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetentionLimits {
    /// The retention period after a pod's deletion. 0 disables retention.
    pub seconds: i64,
    /// Total disk space for all pods.
    pub bytes: u64,
    /// Number of pods.
    pub pods: u64,
    /// Size of the retained tail of one run's log.
    pub run_bytes: u64,
}

/// The logs that a node retains for deleted pods.
#[derive(Debug)]
pub struct RetainedLogs {
    dir: PathBuf,
    limits: RetentionLimits,
    /// Never held during file I/O, because the task that serves the node agent's control stream to the API server takes
    /// this lock.
    state: Mutex<RetentionState>,
    /// Held while a checkpoint is written, because the agent works on a pod's containers concurrently.
    checkpoint_lock: Mutex<()>,
    /// Loads the records from before the agent's restart. Pod teardown does not wait for this.
    loading: Once,
    /// Until loading is done: the pods whose logs this process has copied. Loading skips their directories.
    copied_early: Mutex<Option<HashSet<String>>>,
}

#[derive(Debug, Default)]
struct RetentionState {
    pods: Index,
    /// For the pods that exist, by uid.
    origins: BTreeMap<String, Origin>,
    /// The uids of all namespaces. `None` until an API server has sent them.
    namespaces: Option<HashSet<String>>,
    is_paused: bool,
}

impl RetentionState {
    fn is_namespace_deleted(&self, uid: &str) -> bool {
        self.namespaces.as_ref().is_some_and(|all| !all.contains(uid))
    }

    /// Removes the pods that must be evicted to meet `limit`, and returns their uids. `amount_of` returns how much of
    /// the limit a pod uses.
    fn take_excess(&mut self, limit: u64, amount_of: fn(IndexedPod) -> u64) -> Vec<String> {
        if self.pods.iter().map(amount_of).sum::<u64>() <= limit {
            return Vec::new();
        }

        let shares = self.pods.iter().map(|pod| PodUsage {
            has_failed: pod.has_failed,
            namespace_uid: pod.namespace_uid,
            workload: pod.workload,
            amount: amount_of(pod),
        });
        let evicted = eviction::excess(&shares.collect::<Vec<_>>(), limit);
        self.pods.remove(&evicted.into_iter().collect())
    }

    /// Removes the pods that `is_selected` picks, and returns their uids.
    fn take_where(&mut self, is_selected: impl Fn(&Self, IndexedPod) -> bool) -> Vec<String> {
        let selected = self.pods.iter().enumerate().filter(|(_, pod)| is_selected(self, *pod));
        let positions = selected.map(|(position, _)| position).collect();
        self.pods.remove(&positions)
    }

    fn take_beyond(&mut self, limits: &RetentionLimits) -> Vec<String> {
        let mut evicted = self.take_excess(limits.pods, |_| 1);
        evicted.extend(self.take_excess(limits.bytes, |pod| pod.disk_bytes));
        evicted
    }
}

impl RetainedLogs {
    /// Does no I/O. `dir` is created when the first pod's logs are retained.
    #[must_use]
    pub fn new(dir: PathBuf, limits: RetentionLimits) -> Self {
        let loading = Once::new();
        let copied_early = Mutex::new(Some(HashSet::new()));
        Self { dir, limits, state: Mutex::default(), checkpoint_lock: Mutex::default(), loading, copied_early }
    }

    /// Applies an update from the API server. Returns whether a namespace may have been deleted, in which case
    /// [`Self::prune`] is due.
    pub fn update_origins(&self, message: PodOrigins) -> bool {
        let PodOrigins { pods, all_namespaces, gone_namespaces } = message;
        let is_due = !all_namespaces.is_empty() || !gone_namespaces.is_empty();
        let state = &mut *lock(&self.state);
        if !all_namespaces.is_empty() {
            (state.namespaces, state.origins) = (Some(all_namespaces.into_iter().collect()), BTreeMap::new());
        }

        if let Some(namespaces) = &mut state.namespaces {
            namespaces.extend(pods.iter().map(|origin| origin.namespace_uid.clone()));
            for uid in &gone_namespaces {
                namespaces.remove(uid);
            }
        }

        state.origins.extend(pods.into_iter().map(|origin| (origin.pod_uid.clone(), origin)));
        is_due
    }

    /// Call this when the API server has removed the pod's object. The pod's checkpoint still has its origin.
    pub fn forget_origin(&self, uid: &str) {
        lock(&self.state).origins.remove(uid);
    }

    /// Pauses or resumes retention. While it is paused, no additional logs are retained.
    pub fn pause(&self, is_paused: bool) {
        lock(&self.state).is_paused = is_paused;
    }

    /// Deletes the retained logs of a pod that starts on the node. Restoring the datastore can bring a deleted pod
    /// back.
    pub fn forget_logs(&self, uid: &str) {
        if files::is_path_component(uid) && self.dir.join(uid).exists() {
            lock(&self.state).take_where(|_, retained| retained.uid == uid);
            self.remove_files(uid);
        }
    }

    /// Writes the checkpoint of an existing pod beside its logs. `pod` is as for [`Self::keep`].
    pub fn save_checkpoint(&self, pod_logs: &Path, pod: RetainedPod) {
        if self.limits.seconds == 0 || !files::is_path_component(&pod.uid) {
            return;
        }

        let _guard = lock(&self.checkpoint_lock);
        let checkpoint = files::read_checkpoint(pod_logs);
        if let Some(pod) = self.with_origin(pod, checkpoint.as_ref()).filter(|pod| Some(pod) != checkpoint.as_ref())
            && let Err(error) = files::write_checkpoint(pod_logs, &pod)
        {
            tracing::debug!(pod = pod.name, %error, "a pod's logs have no note");
        }
    }

    /// Whether the pod has no checkpoint yet, although its origin is known.
    #[must_use]
    pub fn needs_checkpoint(&self, pod_logs: &Path, uid: &str) -> bool {
        let has_origin = lock(&self.state).origins.contains_key(uid);
        has_origin && pod_logs.exists() && files::read_checkpoint(pod_logs).is_none()
    }

    /// Fills in the pod's origin. `None` if no API server has sent the uid of its namespace, in which case nobody could
    /// read the logs.
    fn with_origin(&self, mut pod: RetainedPod, checkpoint: Option<&RetainedPod>) -> Option<RetainedPod> {
        let origin = lock(&self.state).origins.get(&pod.uid).cloned();
        let checkpoint = checkpoint.filter(|checkpoint| checkpoint.uid == pod.uid);
        let of_origin = origin.as_ref().map(|origin| &origin.namespace_uid);
        pod.namespace_uid = checkpoint.map(|checkpoint| &checkpoint.namespace_uid).or(of_origin)?.clone();
        let top = origin.map(|origin| origin.workload).filter(|top| !top.is_empty() && !pod.workloads.contains(top));
        pod.workloads.splice(..0, top);

        // The owners may have been deleted before the pod.
        if let Some(checkpoint) = checkpoint.filter(|checkpoint| checkpoint.workloads.len() > pod.workloads.len()) {
            pod.workloads.clone_from(&checkpoint.workloads);
        }
        Some(pod)
    }

    /// Copies the tails of the logs in `pod_logs`, which the caller then removes. Idempotent.
    ///
    /// `pod` is what the agent knows: the pod's direct controller as its workload, and every container with at least
    /// `last.run_name` (its name on the node, which is versioned for an injected sidecar). If `pod` is `None`, the
    /// checkpoint is used.
    pub fn keep(&self, pod_logs: &Path, pod: Option<RetainedPod>, now_ms: i64) {
        if self.limits.seconds == 0 || lock(&self.state).is_paused {
            return;
        }

        let checkpoint = files::read_checkpoint(pod_logs);
        let Some(mut pod) =
            pod.or_else(|| checkpoint.clone()).and_then(|pod| self.with_origin(pod, checkpoint.as_ref()))
        else {
            return;
        };

        let dir = self.dir.join(&pod.uid);
        let is_unwanted =
            !files::is_path_component(&pod.uid) || lock(&self.state).is_namespace_deleted(&pod.namespace_uid);
        if is_unwanted || files::read_record(&dir).is_some() {
            return;
        }
        if let Some(uids) = &mut *lock(&self.copied_early) {
            uids.insert(pod.uid.clone());
        }

        pod.removed_at = Some(Time::from_unix_ms(now_ms));
        files::complete(&mut pod, pod_logs);
        let RetentionLimits { bytes, run_bytes, .. } = self.limits;
        let pod_bytes = run_bytes.saturating_mul(MAX_FULL_RUNS_PER_POD).min(bytes / POD_SHARE_DIVISOR);
        match files::copy(&mut pod, pod_logs, &dir, (run_bytes, pod_bytes)) {
            Ok(true) => self.change(|state| {
                state.take_where(|_, retained| retained.uid == pod.uid);
                state.pods.add(&pod);
                state.take_beyond(&self.limits)
            }),
            Ok(false) => {}
            Err(error) => {
                tracing::info!(namespace = pod.namespace, pod = pod.name, %error, "the logs of a pod are not kept");
                self.remove_files(&pod.uid);
            }
        }
    }

    /// Deletes expired logs, and those of deleted namespaces. `timers` is the current wall clock reading.
    pub fn prune(&self, timers: Timers) {
        self.load(timers);
        let is_over = |state: &RetentionState, pod: IndexedPod| {
            timers.has_ended(pod.removed_ms, self.limits.seconds) || state.is_namespace_deleted(pod.namespace_uid)
        };
        self.change(|state| state.take_where(is_over));
    }

    /// Deletes all logs. Returns whether there were any.
    pub fn evict_all(&self, timers: Timers) -> bool {
        self.load(timers);
        let mut pods = 0;
        self.change(|state| {
            let evicted = state.take_where(|_, _| true);
            pods = evicted.len();
            evicted
        });
        if pods > 0 {
            tracing::info!(pods, "the node has given up the kept logs of pods");
        }

        pods > 0
    }

    /// The pods of the namespace with this uid that the request selects.
    #[must_use]
    pub fn find(&self, namespace_uid: &str, request: &FindRetainedPodsRequest, timers: Timers) -> RetainedPodList {
        self.load(timers);
        let pods = lock(&self.state)
            .pods
            .iter()
            .filter(|pod| pod.namespace_uid == namespace_uid && (request.pod.is_empty() || pod.name == request.pod))
            .map(IndexedPod::decoded)
            .filter(|pod| request.selects(pod))
            .collect();
        let mut list = RetainedPodList { pods, ..RetainedPodList::default() };
        list.shorten();
        list
    }

    /// The path of a retained log, for [`crate::read_log`]. An empty log has no file.
    ///
    /// # Errors
    /// The reason why there is no such log. The user was authorized for the pod name in the request, so a pod with
    /// another name or namespace counts as missing.
    pub fn log_file(&self, namespace_uid: &str, uid: &str, request: &LogsRequest) -> Result<PathBuf, String> {
        let dir = self.dir.join(uid);
        let pod = files::is_path_component(uid).then(|| files::read_record(&dir)).flatten();
        let pod = pod.filter(|pod| pod.namespace_uid == namespace_uid && pod.name == request.pod);
        let pod = pod.ok_or("its node keeps no logs of it (any more)")?;
        let Some(container) = pod.container(&request.container) else {
            let names: Vec<&str> = pod.containers.iter().map(|container| container.name.as_str()).collect();
            return Err(format!("no log of container {:?} is kept, only of {}", request.container, names.join(", ")));
        };
        container.run(request.previous).ok_or_else(|| format!("container {:?} has no previous run", container.name))?;
        Ok(files::log_path(&dir, &container.name, request.previous))
    }

    /// The directories that should not exist, for `minictl check`. The name of each is a pod's uid.
    #[must_use]
    pub fn leftovers(&self, timers: Timers) -> Vec<PathBuf> {
        self.load(timers);
        let mut dirs: HashSet<PathBuf> = self.directories().collect();
        let seconds = self.limits.seconds.saturating_add(PRUNE_GRACE_SECONDS);
        for pod in lock(&self.state).pods.iter().filter(|pod| !timers.has_ended(pod.removed_ms, seconds)) {
            dirs.remove(&self.dir.join(pod.uid));
        }
        dirs.into_iter().collect()
    }

    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(&self.dir).into_iter().flatten().flatten().map(|entry| entry.path())
    }

    fn load(&self, timers: Timers) {
        self.loading.call_once(|| {
            let mut earlier = Index::default();
            for dir in self.directories() {
                let record = files::read_record(&dir);
                let uid = dir.file_name().unwrap_or_default().to_string_lossy();
                let copied_early = lock(&self.copied_early);
                match record {
                    _ if copied_early.as_ref().is_some_and(|uids| uids.contains(&*uid)) => {}
                    Some(pod) => earlier.add(&pod),
                    None => self.remove_files(&uid),
                }
            }

            *lock(&self.copied_early) = None;
            // A timestamp in the future comes from a clock that was ahead, and counts as the oldest.
            let mut sorted: Vec<IndexedPod> = earlier.iter().collect();
            sorted.sort_by_key(|pod| (!timers.is_ahead(pod.removed_ms), pod.removed_ms));
            self.change(|state| {
                let all: Vec<IndexedPod> = sorted.into_iter().chain(state.pods.iter()).collect();
                state.pods = Index::of(&all);
                state.take_beyond(&self.limits)
            });
        });
    }

    /// Updates the state, and then deletes the files of the pods whose uids `take_evicted` returns.
    fn change(&self, take_evicted: impl FnOnce(&mut RetentionState) -> Vec<String>) {
        let evicted = take_evicted(&mut lock(&self.state));
        for uid in evicted {
            self.remove_files(&uid);
        }
    }

    fn remove_files(&self, uid: &str) {
        if let Err(error) = files::remove(&self.dir.join(uid)) {
            tracing::warn!(uid, %error, "the kept logs of a pod stay");
        }
    }
}
