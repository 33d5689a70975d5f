//! The node agent's set of pods. Each pod has a worker, the task that starts, monitors and terminates it.
//!
//! If a new pod has the same name as one that is still terminating, it only gets its worker once the old pod is
//! removed. So two pods of the same name never run on the node at the same time.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Mutex};

use minipod_component_base::lock;
use minipod_proto::Resource;
use minipod_proto::references::{Reference, references};
use minipod_proto::v1::{Pod, PodGone};
use tokio::sync::watch;

use crate::manifest::{Uid, same_but_status};
use crate::pod::plan::model::Evicted;

/// The desired state of a pod. It is always replaced as a whole, and the worker sees only the newest value.
#[derive(Debug, Clone, PartialEq)]
pub struct Desired {
    /// The newest version of the pod.
    pub pod: Arc<Pod>,
    /// Whether the API server has sent the pod since this agent started. If not, `pod` comes from the agent's own
    /// files, and its status may be old.
    pub is_from_server: bool,
    /// Whether the API server has deleted the pod, so that the worker has to terminate it.
    pub is_deleted: bool,
    /// Set when the node evicts the pod.
    pub evicted: Option<Evicted>,
    /// Set when the machine shuts down: the time on the boot clock by which the pod's containers must have exited.
    pub shutdown_ms: Option<u64>,
}

impl Desired {
    /// A pod as the API server has sent it.
    #[must_use]
    pub fn from_server(pod: Arc<Pod>) -> Self {
        Self { pod, is_from_server: true, is_deleted: false, evicted: None, shutdown_ms: None }
    }

    /// Whether the API server has the pod and is not deleting it.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        !self.is_deleted && self.pod.metadata.as_ref().is_some_and(|meta| meta.deletion_timestamp.is_none())
    }

    fn is_evictable(&self) -> bool {
        self.evicted.is_none() && !self.is_deleted && !self.pod.is_terminal()
    }
}

/// Starts pod workers. When a worker exits, it has to call [`Pods::ended`].
pub trait Spawn: Send + Sync {
    /// Starts a worker for the pod.
    fn spawn(&self, uid: Uid, desired: watch::Receiver<Desired>);
}

/// The set of the node's pods.
pub struct Pods {
    spawn: Box<dyn Spawn>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// The pods that have a worker.
    live: BTreeMap<Uid, WorkerHandle>,
    /// Pods that wait for the removal of another pod with the same name.
    waiting: BTreeMap<Uid, Arc<Pod>>,
    /// Pods that are removed from the node, but that the API server has not deleted yet. Until then, the API server may
    /// send an old version of such a pod again, which must not start a new worker.
    ended: BTreeSet<Uid>,
    /// Whether the machine is shutting down, so that new pods must not start.
    is_shutting_down: bool,
}

struct WorkerHandle {
    /// The pod's `namespace/name`.
    key: String,
    /// The objects that the newest version of the pod refers to.
    references: Box<[Reference]>,
    desired: watch::Sender<Desired>,
}

impl WorkerHandle {
    /// Notifies the worker that its pod was deleted, unless it knows that already.
    fn mark_deleted(&self) {
        self.desired.send_if_modified(|desired| !std::mem::replace(&mut desired.is_deleted, true));
    }
}

impl Pods {
    /// An empty set.
    #[must_use]
    pub fn new(spawn: Box<dyn Spawn>) -> Self {
        Self { spawn, inner: Mutex::default() }
    }

    /// Applies a snapshot: the API server's complete list of this node's pods. Terminates the pods that are not in it.
    pub fn snapshot(&self, pods: Vec<Pod>) {
        let mut inner = lock(&self.inner);
        let wanted: HashSet<Uid> = pods.iter().filter_map(Uid::of).collect();
        inner.waiting.retain(|uid, _| wanted.contains(uid));
        inner.ended.retain(|uid| wanted.contains(uid));

        for (uid, live) in &inner.live {
            if !wanted.contains(uid) {
                live.mark_deleted();
            }
        }

        for pod in pods {
            self.put(&mut inner, pod);
        }
    }

    /// Adds a new pod or updates a known pod. Returns whether the pod already had a worker and has changed in more than
    /// its status, or in whether a resize is pending.
    pub fn upsert(&self, pod: Pod) -> bool {
        let mut inner = lock(&self.inner);
        let live = Uid::of(&pod).and_then(|uid| inner.live.get(&uid));
        let changed = live.is_some_and(|live| has_relevant_change(&live.desired.borrow().pod, &pod));

        self.put(&mut inner, pod);
        changed
    }

    /// Terminates a pod that the API server has deleted.
    pub fn remove(&self, deleted: &PodGone) {
        let Some(uid) = Uid::parse(&deleted.uid) else { return };

        let mut inner = lock(&self.inner);
        inner.ended.remove(&uid);
        inner.waiting.remove(&uid);
        if let Some(live) = inner.live.get(&uid) {
            live.mark_deleted();
        }
    }

    /// Starts a worker for a pod that the agent has found on the node at startup. The next snapshot of the API server
    /// decides whether the pod stays.
    pub fn adopt(&self, uid: Uid, desired: Desired) {
        let mut inner = lock(&self.inner);
        if !inner.live.contains_key(&uid) {
            self.start_worker(&mut inner, uid, desired);
        }
    }

    /// Called when a worker has exited and nothing of its pod is left. `is_reported` says whether the worker has
    /// reported this to the API server.
    ///
    /// The pod gets a new worker in two cases. Either the API server still wants the pod, and the old worker has only
    /// removed the pod's unusable files. Or the API server still needs a report that nothing of the pod is left.
    ///
    /// Otherwise a pod of the same name can start, if one is waiting.
    pub fn ended(&self, uid: &Uid, is_reported: bool) {
        let mut inner = lock(&self.inner);
        let Some(ended) = inner.live.remove(uid) else { return };
        let desired = ended.desired.borrow().clone();
        if !desired.is_deleted {
            if desired.is_wanted() || !is_reported {
                self.start_worker(&mut inner, uid.clone(), desired);
                return;
            }

            inner.ended.insert(uid.clone());
        }

        let next = inner.waiting.iter().find(|(_, pod)| pod.key() == ended.key).map(|(uid, _)| uid.clone());
        if let Some(next) = next
            && let Some(pod) = inner.waiting.remove(&next)
        {
            self.start_worker(&mut inner, next, Desired::from_server(pod));
        }
    }

    /// Call this when the API server has rejected the report that nothing of the pod is left. If the API server then
    /// sends the pod again, the pod gets a new worker.
    pub fn on_removal_report_rejected(&self, uid: &Uid) {
        lock(&self.inner).ended.remove(uid);
    }

    /// Evicts the pod: it fails with this message.
    pub fn evict(&self, uid: &Uid, message: &str, grace_ms: u64) {
        if let Some(live) = lock(&self.inner).live.get(uid) {
            live.desired.send_if_modified(|desired| {
                let is_new = desired.evicted.is_none();
                desired.evicted.get_or_insert_with(|| Evicted { message: message.to_owned(), grace_ms });
                is_new
            });
        }
    }

    /// Instructs the selected pods to stop by `deadline_ms` on the boot clock, because the machine is shutting down.
    /// Returns their uids. A pod keeps the deadline of an earlier call. Pods that arrive from now on do not start.
    pub fn shut_down(&self, deadline_ms: u64, selects: impl Fn(&Pod) -> bool) -> Vec<Uid> {
        let mut inner = lock(&self.inner);
        inner.is_shutting_down = true;

        let mut selected = Vec::new();
        for (uid, live) in &inner.live {
            if selects(&live.desired.borrow().pod) {
                live.desired.send_modify(|desired| desired.shutdown_ms = desired.shutdown_ms.or(Some(deadline_ms)));
                selected.push(uid.clone());
            }
        }

        selected
    }

    /// Pods that can be evicted to free resources. This includes pods that are being deleted but have not terminated
    /// yet.
    #[must_use]
    pub fn evictable(&self) -> Vec<(Uid, Arc<Pod>)> {
        let inner = lock(&self.inner);
        inner
            .live
            .iter()
            .map(|(uid, live)| (uid, live.desired.borrow().clone()))
            .filter(|(_, desired)| desired.is_evictable())
            .map(|(uid, desired)| (uid.clone(), desired.pod))
            .collect()
    }

    /// The newest version of the pod, if it has a worker.
    #[must_use]
    pub fn get(&self, uid: &Uid) -> Option<Arc<Pod>> {
        lock(&self.inner).live.get(uid).map(|live| live.desired.borrow().pod.clone())
    }

    /// Whether a pod with a worker refers to this ConfigMap, Secret or PVC. A new pod's objects arrive before the pod.
    #[must_use]
    pub fn is_referred_to(&self, namespace: &str, reference: &Reference) -> bool {
        let inner = lock(&self.inner);
        let mut users = inner.live.values().filter(|live| live.references.contains(reference));
        users.any(|live| live.desired.borrow().pod.namespace() == namespace)
    }

    /// Uids of the pods that have a worker, and of those that wait for the removal of another pod with the same name.
    #[must_use]
    pub fn uids(&self) -> Vec<Uid> {
        let inner = lock(&self.inner);
        inner.live.keys().chain(inner.waiting.keys()).cloned().collect()
    }

    /// Number of pods that have a worker.
    #[must_use]
    pub fn count(&self) -> usize {
        lock(&self.inner).live.len()
    }

    /// Whether the pod has a worker, or waits for the removal of another pod with the same name.
    #[must_use]
    pub fn has(&self, uid: &Uid) -> bool {
        let inner = lock(&self.inner);
        inner.live.contains_key(uid) || inner.waiting.contains_key(uid)
    }

    fn put(&self, inner: &mut Inner, mut pod: Pod) {
        let Some(uid) = Uid::of(&pod) else {
            tracing::error!(pod = pod.key(), "the API server sent a pod without a usable uid");
            return;
        };

        pod.shrink_to_fit();
        let pod = Arc::new(pod);
        if let Some(live) = inner.live.get_mut(&uid) {
            live.references = references(&pod).into_iter().collect();
            live.desired.send_if_modified(|desired| {
                let newer = Desired { pod, is_from_server: true, is_deleted: false, ..desired.clone() };
                let changed = *desired != newer;
                *desired = newer;
                changed
            });
            return;
        }

        if pod.is_terminating() && inner.ended.contains(&uid) {
            return;
        }

        let key = pod.key();
        if inner.live.values().any(|live| live.key == key) {
            inner.waiting.insert(uid, pod);
            return;
        }

        self.start_worker(inner, uid, Desired::from_server(pod));
    }

    fn start_worker(&self, inner: &mut Inner, uid: Uid, mut desired: Desired) {
        if inner.is_shutting_down {
            desired.shutdown_ms.get_or_insert(0);
        }

        let key = desired.pod.key();
        let references = references(&desired.pod).into_iter().collect();
        let (sender, receiver) = watch::channel(desired);

        inner.live.insert(uid.clone(), WorkerHandle { key, references, desired: sender });
        self.spawn.spawn(uid, receiver);
    }
}

/// Whether more than the status has changed, or a resize has started or stopped being pending.
fn has_relevant_change(old: &Pod, new: &Pod) -> bool {
    let is_resize_pending = |pod: &Pod| minipod_proto::resize::pending(pod).is_some();
    !same_but_status(old, new) || is_resize_pending(old) != is_resize_pending(new)
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{ObjectMeta, Time};

    use super::*;

    type Spawned = Arc<Mutex<Vec<(String, watch::Receiver<Desired>)>>>;

    struct Recorder(Spawned);

    impl Spawn for Recorder {
        fn spawn(&self, uid: Uid, desired: watch::Receiver<Desired>) {
            self.0.lock().expect("lock").push((uid.0, desired));
        }
    }

    fn pod(name: &str, uid: &str) -> Pod {
        let meta = ObjectMeta { name: name.into(), namespace: "d".into(), uid: uid.into(), ..ObjectMeta::default() };
        Pod { metadata: Some(meta), ..Pod::default() }
    }

    fn pods() -> (Pods, Spawned) {
        let spawned = Spawned::default();
        (Pods::new(Box::new(Recorder(spawned.clone()))), spawned)
    }

    fn uids(spawned: &Spawned) -> Vec<String> {
        spawned.lock().expect("lock").iter().map(|(uid, _)| uid.clone()).collect()
    }

    #[test]
    fn pods_missing_from_the_snapshot_are_terminated() {
        let (pods, spawned) = pods();
        pods.snapshot(vec![pod("a", "1"), pod("b", "2")]);
        pods.snapshot(vec![pod("b", "2")]);
        let deleted: Vec<bool> =
            spawned.lock().expect("lock").iter().map(|(_, desired)| desired.borrow().is_deleted).collect();
        assert_eq!((uids(&spawned), deleted), (vec!["1".into(), "2".into()], vec![true, false]));
    }

    #[test]
    fn references_come_from_the_newest_pod_version() {
        let (pods, _) = pods();
        let with_secret = |name: &str| {
            let mut pod = pod("a", "1");
            pod.spec_mut().image_pull_secrets.push(minipod_proto::v1::LocalObjectReference { name: name.into() });
            pod
        };

        let is_used = |namespace: &str, name: &str| pods.is_referred_to(namespace, &Reference::Secret(name.into()));
        pods.upsert(with_secret("old"));
        assert!(is_used("d", "old") && !is_used("d", "new") && !is_used("other", "old"));

        pods.upsert(with_secret("new"));
        assert!(is_used("d", "new") && !is_used("d", "old"));
    }

    #[test]
    fn a_pod_waits_for_the_removal_of_an_older_pod_with_the_same_name() {
        let (pods, spawned) = pods();
        pods.upsert(pod("a", "1"));
        pods.snapshot(vec![pod("a", "2")]);
        assert_eq!(uids(&spawned), ["1"]);
        assert!(spawned.lock().expect("lock")[0].1.borrow().is_deleted);
        pods.ended(&Uid("1".into()), true);
        assert_eq!(uids(&spawned), ["1", "2"]);
        assert_eq!(pods.count(), 1);
    }

    #[test]
    fn a_waiting_pod_that_is_deleted_never_starts() {
        let (pods, spawned) = pods();
        pods.upsert(pod("a", "1"));
        pods.upsert(pod("a", "2"));
        for uid in ["2", "1"] {
            pods.remove(&PodGone { uid: uid.into(), ..PodGone::default() });
        }
        pods.ended(&Uid("1".into()), true);
        assert_eq!(uids(&spawned), ["1"]);
    }

    #[test]
    fn a_cleaned_up_pod_starts_from_scratch_when_it_is_desired_again() {
        let (pods, spawned) = pods();
        let found = Desired {
            pod: Arc::new(pod("1", "1")),
            is_from_server: false,
            is_deleted: true,
            evicted: None,
            shutdown_ms: None,
        };
        pods.adopt(Uid("1".into()), found);
        pods.snapshot(vec![pod("a", "1")]);
        pods.ended(&Uid("1".into()), false);
        assert_eq!(uids(&spawned), ["1", "1"]);
    }

    #[test]
    fn stale_updates_of_a_removed_pod_start_no_worker() {
        let (pods, spawned) = pods();
        let uid = Uid("1".into());
        let mut ending = pod("a", "1");
        ending.metadata.get_or_insert_default().deletion_timestamp = Some(Time::default());
        let resend = || {
            pods.upsert(ending.clone());
            pods.snapshot(vec![ending.clone()]);
            uids(&spawned).len()
        };
        assert_eq!(resend(), 1);

        pods.ended(&uid, true);
        assert_eq!(resend(), 1, "it has heard of the end, or will");
        pods.on_removal_report_rejected(&uid);
        assert_eq!(resend(), 2, "it has not taken that");

        pods.ended(&uid, false);
        assert_eq!(resend(), 3, "nobody has told it");
        pods.ended(&uid, true);
        pods.remove(&PodGone { uid: "1".into(), ..PodGone::default() });
        assert_eq!(resend(), 4, "a store was restored from before the end");
    }

    #[test]
    fn a_terminating_pod_can_still_be_evicted() {
        let (pods, _spawned) = pods();
        let mut ending = pod("a", "1");
        ending.metadata.get_or_insert_default().deletion_timestamp = Some(Time::default());
        pods.snapshot(vec![ending, pod("b", "2"), pod("c", "3")]);
        pods.evict(&Uid("2".into()), "", 0);
        pods.remove(&PodGone { uid: "3".into(), ..PodGone::default() });
        let left: Vec<String> = pods.evictable().into_iter().map(|(uid, _)| uid.0).collect();
        assert_eq!(left, ["1"]);
    }

    #[test]
    fn a_repeated_upsert_wakes_no_worker() {
        let (pods, spawned) = pods();
        pods.upsert(pod("a", "1"));
        pods.upsert(pod("a", "1"));
        assert!(!spawned.lock().expect("lock")[0].1.has_changed().expect("sender lives"));
        pods.upsert(pod("../b", "not/a/uid"));
        assert_eq!(pods.count(), 1);
    }

    #[test]
    fn an_echoed_status_is_not_a_pod_change() {
        let (pods, _) = pods();
        let mut one = pod("a", "1");
        assert!(!pods.upsert(one.clone()), "it has nothing yet that could follow");

        one.metadata.get_or_insert_default().resource_version = "2".into();
        one.status_mut().phase = "Running".into();
        assert!(!pods.upsert(one.clone()));

        one.metadata.get_or_insert_default().labels = [("app".to_owned(), "x".to_owned())].into();
        assert!(pods.upsert(one.clone()));
        one.spec_mut().active_deadline_seconds = Some(5);
        assert!(pods.upsert(one));
    }

    #[test]
    fn the_first_snapshot_confirms_an_adopted_pod() {
        let (pods, spawned) = pods();
        let found = Desired {
            pod: Arc::new(pod("a", "1")),
            is_from_server: false,
            is_deleted: false,
            evicted: None,
            shutdown_ms: None,
        };
        pods.adopt(Uid("1".into()), found);

        let desired = spawned.lock().expect("lock")[0].1.clone();
        assert!(!desired.borrow().is_from_server);
        pods.snapshot(vec![pod("a", "1")]);
        assert!(
            desired.borrow().is_from_server && desired.has_changed().expect("sender lives"),
            "the same pod, and still news"
        );
    }
}
