//! Gives volume jobs access to the rest of the API server: node state, transactional PVC updates, events, and the names
//! of the locks that keep jobs apart.
//!
//! The jobs move, restore and back up PVCs, sync their *standby copies* (replicas on a second node), and *promote*
//! those to primary. `WriteChain` admits, validates and stores writes, and `Sessions` tracks the node agents' control
//! streams.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_api_types::update_trial::TrialPhase;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_image_replicas::ImageReplicas;
use minipod_apiserver_members::cluster_keys::KeyManager;
use minipod_apiserver_runtime::Runtime;
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, error::ApiError, injected_bugs, keys};
use minipod_apiserver_tunnels::{Tunnels, sessions::Sessions};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{MAX_WRITE_ATTEMPTS, Registry, UpdateDecision, encode},
};
use minipod_decisions::closed_apps::ClosedApp;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    node_loss::{MOVE_AFTER_GRACE, is_marked_silent},
    unwritable,
    v1::{Node, Object, ObjectMeta, PersistentVolumeClaim as Claim},
    volume_data::DataRecord,
    volume_work::{CopyName, Inspection},
};
use serde::Serialize;

use crate::{
    RecordedClaim,
    decide::{agenda::has_hanging_disk, author::author_of},
    job_error::{JobError, JobResult},
    jobs::{confirmations::Confirmations, named_locks::NamedLocks, node_task::NodeTask, slots::JobSlots},
};

/// Poll interval for state that only the cache or another job changes.
pub(crate) const POLL: Duration = Duration::from_millis(20);
/// How often to check that the nodes of a running copy are still reachable.
const NODE_POLL: Duration = Duration::from_millis(250);
/// Request categories for [`request_lock_name`].
pub(crate) const MOVE: &str = "move";
pub(crate) const PROMOTION: &str = "promotion";

/// The API server components that volume jobs share.
pub struct Cluster {
    pub(crate) chain: Arc<WriteChain>,
    pub(crate) tunnels: Arc<Tunnels>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) key_manager: Arc<KeyManager>,
    pub(crate) image_replicas: ImageReplicas,
    /// How long a node may go without a heartbeat.
    pub(crate) node_grace: Duration,
    pub(crate) slots: JobSlots,
    pub(crate) locks: NamedLocks,
    pub(crate) confirmations: Confirmations,
}

/// The state of a node and of its lease, with guards that make a transaction fail if either changes.
pub(crate) struct NodeState {
    pub node: Option<Node>,
    /// Whether the node's lease, which lets its pods with failover keep running without contact, has certainly expired.
    pub has_lease_ended: bool,
    pub guards: [Guard; 2],
}

impl Cluster {
    pub(crate) fn new(
        runtime: &Runtime,
        image_replicas: &ImageReplicas,
        key_manager: &Arc<KeyManager>,
    ) -> Arc<Cluster> {
        Arc::new(Cluster {
            chain: Arc::clone(&runtime.chain),
            tunnels: Arc::clone(&runtime.tunnels),
            sessions: Arc::clone(&runtime.sessions),
            key_manager: Arc::clone(key_manager),
            image_replicas: image_replicas.clone(),
            node_grace: runtime.node_grace,
            slots: JobSlots::default(),
            locks: NamedLocks::default(),
            confirmations: Confirmations::default(),
        })
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.chain.registry
    }

    pub(crate) fn cache(&self) -> &Cache {
        &self.chain.registry.cache
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.registry().now().unix_ms()
    }

    /// Fails if the PVC does not exist, or if its record is unreadable.
    pub(crate) fn claim(&self, namespace: &str, name: &str) -> JobResult<RecordedClaim> {
        let missing = || JobError::fail(format!("persistentvolumeclaim {name:?} not found"));

        Ok(RecordedClaim::read(&self.stored_claim(namespace, name).ok_or_else(missing)?)?)
    }

    /// A PVC whose record has not been read.
    pub(crate) fn stored_claim(&self, namespace: &str, name: &str) -> Option<Claim> {
        self.cache().get(Kind::PersistentVolumeClaim, &format!("{namespace}/{name}"))?.object.as_claim().cloned()
    }

    /// The user with whose permissions a plan or restore runs.
    pub(crate) fn author(&self, meta: &ObjectMeta) -> JobResult<User> {
        // A server that has just started may not have read the roles yet.
        self.chain.access.roles.refresh();
        author_of(self.cache(), meta)
    }

    pub(crate) fn node_state(&self, name: &str) -> NodeState {
        let entry = self.cache().get(Kind::Node, name);
        let lease = self.cache().lease_of(name);
        let has_lease_ended = match &lease {
            Some(lease) => lease.rest().is_zero(),
            // The datastore may have been restored from a snapshot that lacks the lease.
            None => {
                entry.is_none() || self.sessions.silence(name, Instant::now()) >= self.node_grace + MOVE_AFTER_GRACE
            }
        };

        let guards = [
            Guard::new(keys::node_lease(name), lease.map_or(0, |lease| lease.revision)),
            Guard::new(keys::object(Kind::Node, name), entry.as_ref().map_or(0, |entry| entry.revision)),
        ];
        NodeState { node: entry.and_then(|entry| entry.object.as_node().cloned()), has_lease_ended, guards }
    }

    /// Checks that a node exists and is reachable.
    pub(crate) fn check_node(&self, name: &str) -> JobResult<()> {
        match self.cache().get(Kind::Node, name) {
            None => Err(JobError::wait(format!("node {name} does not exist"))),
            Some(entry) if entry.object.as_node().is_some_and(is_marked_silent) => {
                Err(JobError::wait(format!("node {name} is unreachable")))
            }
            Some(_) => Ok(()),
        }
    }

    /// As [`Cluster::check_node`], for a node that must store data.
    pub(crate) fn check_writable_node(&self, name: &str) -> JobResult<()> {
        self.check_node(name)?;

        let node = self.node_state(name).node.unwrap_or_default();
        unwritable::of_node(&node).map_or(Ok(()), |disk| Err(JobError::wait(format!("node {name} {disk}"))))
    }

    /// Runs `work`, and fails as soon as one of these nodes is lost. Their connections might take longer to break.
    pub(crate) async fn while_reachable<T>(
        &self,
        nodes: &[&str],
        work: impl Future<Output = JobResult<T>>,
    ) -> JobResult<T> {
        run_while(|| nodes.iter().try_for_each(|node| self.check_node(node)), work).await
    }

    /// As [`Cluster::while_reachable`], but also fails once the volumes' disk of one of these nodes hangs. A transfer
    /// has no timeout, and would keep the lock that a failover needs.
    pub(crate) async fn while_disks_respond<T>(
        &self,
        nodes: &[&str],
        work: impl Future<Output = JobResult<T>>,
    ) -> JobResult<T> {
        let check = || {
            nodes.iter().try_for_each(|node| self.check_disk_responds(node))?;
            nodes.iter().try_for_each(|node| self.check_node(node))
        };
        run_while(check, work).await
    }

    fn check_disk_responds(&self, node: &str) -> JobResult<()> {
        if has_hanging_disk(self.cache(), node) {
            return Err(JobError::wait(format!("the disk of node {node} hangs")));
        }

        Ok(())
    }

    /// As [`NodeTask::inspect`], unless the node is lost first.
    pub(crate) async fn inspect(&self, node: &str, copies: &[CopyName], measure_ms: u64) -> JobResult<Inspection> {
        self.while_reachable(&[node], NodeTask::inspect(&self.tunnels, node, copies, measure_ms)).await
    }

    /// As [`Cluster::change_claims`], but applies the same change to each PVC's replication and backup state.
    pub(crate) async fn change_records(
        &self,
        claims: &[RecordedClaim],
        change: impl Fn(&mut DataRecord),
    ) -> JobResult<()> {
        let change_claim = |_, claim: &mut Claim| Ok(claim.change_data(&change)?);
        self.change_claims(claims, &[], change_claim).await
    }

    /// The phase of the automatic update's trial that concerns one of these PVCs.
    pub(crate) fn trial_phase(&self, claims: &[RecordedClaim]) -> Option<TrialPhase> {
        let trial = ClosedApp::in_namespace(claims.first()?.namespace(), self.cache())?.trial;
        let is_concerned = trial.data.iter().any(|item| claims.iter().any(|claim| claim.name() == item.claim));
        is_concerned.then_some(trial.phase)
    }

    /// Fails if a PVC was deleted, or if its uid, node or epoch (directory generation) differs from `claims`. Writes
    /// nothing.
    pub(crate) async fn check_same_copies(&self, claims: &[RecordedClaim]) -> JobResult<()> {
        self.change_claims(claims, &[], |_, _| Ok(())).await
    }

    /// Updates PVCs in one transaction, and waits for the cache. Fails if a PVC's uid, node or epoch differs from
    /// `claims`, if its record has become unreadable, or if a guarded key has changed.
    pub(crate) async fn change_claims(
        &self,
        claims: &[RecordedClaim],
        guards: &[Guard],
        change: impl Fn(usize, &mut Claim) -> JobResult<()>,
    ) -> JobResult<()> {
        let kind = Kind::PersistentVolumeClaim;
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let mut all_guards = guards.to_vec();
            let mut writes = Vec::new();
            for (position, seen) in claims.iter().enumerate() {
                let key = seen.key();
                let entry = self.cache().get(kind, &key);
                let stored = entry.as_ref().and_then(|entry| entry.object.as_claim());
                let is_same_copy = stored.map(Claim::copy_id).transpose()? == Some(seen.copy_name().id());
                let stored = stored.filter(|stored| is_same_copy && stored.node() == seen.node());
                let Some((entry, stored)) = entry.as_ref().zip(stored) else {
                    return Err(JobError::wait(format!("persistentvolumeclaim {:?} has changed", seen.name())));
                };

                let mut next = stored.clone();
                change(position, &mut next)?;
                all_guards.push(Guard::new(keys::object(kind, &key), entry.revision));
                if next != *stored {
                    writes.push(KeyWrite::Put(keys::object(kind, &key), encode(kind, &key, &next.into())?));
                }
            }

            if writes.is_empty() {
                return Ok(());
            }

            match self.registry().storage.txn(all_guards, writes).await.map_err(ApiError::from)? {
                CommitOutcome::Done { revision } => return Ok(self.cache().wait_for_revision(revision).await?),
                CommitOutcome::Conflict { present } => {
                    let revisions = present.iter().map(|item| item.as_ref().map_or(0, |item| item.revision));
                    if guards.iter().zip(revisions).any(|(guard, revision)| guard.revision != revision) {
                        return Err(JobError::wait("the PVC's node has changed".to_owned()));
                    }
                    self.registry().catch_up().await?;
                }
            }
        }

        Err(JobError::wait("others keep changing the PVCs".to_owned()))
    }

    /// Replaces an object's status, unless the object was deleted. Waits until the cache reflects the change.
    pub(crate) async fn write_status(&self, kind: Kind, meta: &ObjectMeta, status: &impl Serialize) -> JobResult<()> {
        let status = serde_json::json!(status);
        let key = keys::object_key(kind, &meta.namespace, &meta.name)?;
        let written = self.registry().modify_without_admission(kind, &key, |stored: &Object| {
            let mut next = stored.clone();
            if let Some(document) = next.as_document_mut().filter(|it| it.meta().uid == meta.uid) {
                minipod_apiserver_kinds::set_status(document, status.clone());
            }
            Ok(if next == *stored { UpdateDecision::Keep } else { UpdateDecision::put(next) })
        });
        match written.await {
            Ok(written) => Ok(self.cache().wait_for_revision(written.revision).await?),
            Err(ApiError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn normal(&self, kind: Kind, meta: &ObjectMeta, reason: &str, message: String) {
        self.chain.recorder.of_controlled(kind, meta, ("Normal", reason, message));
    }

    pub(crate) fn warn(&self, kind: Kind, meta: &ObjectMeta, reason: &str, message: String) {
        self.chain.recorder.of_controlled(kind, meta, ("Warning", reason, message));
    }
}

/// The uids also serve as lock names. A standby sync round holds these locks, as does a promotion (which needs no
/// others), and a move or restore from locking pods out of the PVCs (`Hold`) until its commit.
pub(crate) fn uids(claims: &[RecordedClaim]) -> Vec<String> {
    claims.iter().map(|claim| claim.uid().to_owned()).collect()
}

/// The locks that a move or restore holds for a whole attempt. No other job deletes partial or replaced copies
/// meanwhile.
pub(crate) fn change_lock_names(claims: &[RecordedClaim]) -> Vec<String> {
    claims.iter().map(|claim| format!("change {}", claim.uid())).collect()
}

/// The lock that the first request of a category holds across all its attempts, so that the requests queued behind it
/// cost nothing.
pub(crate) fn request_lock_name(category: &str, namespace: &str, claim: &str) -> String {
    format!("{category} of {namespace}/{claim}")
}

/// The locks that a backup holds while it reads PVCs. A move or restore holds them during its cutover, unless its pods
/// terminate slowly.
pub(crate) fn backup_lock_names(claims: &[RecordedClaim]) -> Vec<String> {
    claims.iter().map(|claim| format!("read {}", claim.uid())).collect()
}

/// Pauses a job at this step for as long as a chaos test requests it. See [`injected_bugs::steps_dir`].
pub(crate) async fn pause_at_failpoint(step: &str, subject: &str) {
    let Some(dir) = injected_bugs::steps_dir() else { return };
    let file = Path::new(&dir).join(format!("{step}.{subject}"));
    if file.exists() {
        // The test finds the leading API server by its process id.
        let _ = std::fs::write(file.with_added_extension("reached"), std::process::id().to_string());
    }
    while file.exists() {
        tokio::time::sleep(POLL).await;
    }
}

/// Runs a blocking call into the backup library.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, minipod_backup::Error> + Send + 'static,
) -> JobResult<T> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(|_| JobError::wait("the API server is ending".to_owned()))??)
}

/// Runs `work`, and fails as soon as `check` does.
async fn run_while<T>(check: impl Fn() -> JobResult<()>, work: impl Future<Output = JobResult<T>>) -> JobResult<T> {
    let failure = async {
        loop {
            check()?;
            tokio::time::sleep(NODE_POLL).await;
        }
    };

    // Jobs can be cancelled at any point.
    tokio::select! {
        biased;
        failed = failure => failed,
        done = Box::pin(work) => done,
    }
}
