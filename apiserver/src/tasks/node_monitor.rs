//! Detects unreachable nodes, like Kubernetes' node lifecycle controller: sets their Ready condition to `Unknown`,
//! taints them, and marks their pods as not ready. [`super::lost_nodes`] then moves pods to other nodes.
//!
//! Heartbeats are not written to the datastore. Each API server tracks them for the nodes that have a *session* (agent
//! stream) with it, and every few seconds writes one key with those nodes' names: its *summary*. When another server's
//! cache receives that write, it counts as a heartbeat of these nodes, timed by that server's own clock.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_members::Members;
use minipod_apiserver_nodes::outage::{self, CONNECTED_MESSAGE, CONNECTED_REASON};
use minipod_apiserver_problems::LocalFailures;
use minipod_apiserver_storage::{Guard, KeyWrite, error::ApiError, keys};
use minipod_apiserver_tunnels::sessions::{CloseReason, SessionLocation, Sessions};
use minipod_apiserver_write::{
    events::Recorder,
    registry::{Registry, UpdateDecision, delete::ORPHAN_GRACE},
};
use minipod_clock::Timers;
use minipod_component_base::shutdown::Shutdown;
use minipod_proto::{
    Kind,
    node_loss::{self, NODE_NOT_READY, is_marked_silent},
    v1::{Node, Object, Pod},
};

use super::lost_nodes::LostPodRemover;

/// Another server's summary is deleted when it has not been renewed for this many write intervals.
const SUMMARY_INTERVALS: u32 = 20;

/// The cleanup after deleted nodes iterates over all nodes several times. So the interval between two cleanups is this
/// time multiplied by the number of nodes. That bounds the cleanup's share of the CPU in a cluster of any size.
const CLEANUP_INTERVAL_PER_NODE: Duration = Duration::from_millis(2);

/// The longest delay after a failed attempt to write a summary.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Watches the nodes, and writes this server's summary.
pub(crate) struct NodeMonitor {
    pub registry: Arc<Registry>,
    pub sessions: Arc<Sessions>,
    pub members: Members,
    pub recorder: Recorder,
    pub own_failures: Arc<LocalFailures>,
    /// How long a node may miss heartbeats.
    pub grace: Duration,
}

impl NodeMonitor {
    /// Runs until the shutdown.
    pub async fn run(self, shutdown: Shutdown) {
        // The two loops run concurrently, because it can take long to mark many nodes and their pods. If this server
        // wrote no summary in the meantime, the other servers would consider its nodes unreachable.
        tokio::join!(self.watch_nodes(&shutdown), self.publish_summaries(&shutdown));
        // Deletes this server's summary, so that the others do not look for nodes here.
        let deletion = KeyWrite::Delete(keys::replica(&self.sessions.identity().id));
        if let Err(error) = self.registry.storage.txn(Vec::new(), vec![deletion]).await {
            tracing::debug!(%error, "the summary of sessions stays behind");
        }
    }

    /// Writes this server's summary regularly, until the shutdown.
    async fn publish_summaries(&self, shutdown: &Shutdown) {
        let every = (self.grace / 3).clamp(Duration::from_millis(100), Duration::from_secs(5));
        loop {
            // While the datastore watch is down, a write would fail too.
            let outcome = match self.registry.cache.unhealthy_reason() {
                None => self.write_summary(every).await,
                Some(trouble) => Err(ApiError::Unavailable(trouble)),
            };
            if let Err(error) = &outcome {
                tracing::debug!(%error, "the summary of sessions is not written");
            }

            // Cancel safe: a sleep.
            tokio::select! {
                () = tokio::time::sleep(if outcome.is_ok() { every } else { every.min(MAX_RETRY_DELAY) }) => {}
                () = shutdown.requested() => return,
            }
        }
    }

    async fn write_summary(&self, interval: Duration) -> Result<(), ApiError> {
        let NodeMonitor { registry, sessions, members, .. } = self;
        let ours = sessions.identity();
        let nodes = sessions.nodes();
        let replicas = registry.cache.replicas();
        let mut writes = Vec::new();

        // A lone server without nodes writes nothing, so that an idle datastore stays idle.
        let is_alone = replicas.keys().all(|id| *id == ours.id);
        let had_nodes = replicas.get(&ours.id).is_some_and(|seen| !seen.nodes.is_empty());

        // An unchanged summary only tells other servers that this one is alive, and every write wears an SD card. Check
        // the member list too: a starting server writes no summary until it has migrated the datastore, and takes a
        // cluster whose summaries do not change for a stopped one.
        let is_stored = replicas.get(&ours.id).is_some_and(|seen| *seen.nodes == *nodes);
        if is_alone && is_stored && members.is_only_member().await {
            return Ok(());
        }

        // Raising the cluster's level needs the summaries of all servers. The others write theirs when they see ours.
        let may_raise_level = ours.levels.highest > registry.cache.level().level;
        if !nodes.is_empty() || had_nodes || !is_alone || may_raise_level {
            let summary = self.own_failures.add_to(ours.summary(nodes), registry.now());
            writes.push(KeyWrite::Put(keys::replica(&ours.id), summary.to_stored()));
        }

        let old = replicas
            .into_iter()
            .filter(|(id, seen)| *id != ours.id && seen.at.elapsed() > interval * SUMMARY_INTERVALS);
        writes.extend(old.map(|(id, _)| KeyWrite::Delete(keys::replica(&id))));
        if writes.is_empty() {
            return Ok(());
        }

        writes.truncate(registry.storage.max_ops());
        registry.storage.txn(Vec::new(), writes).await?;
        Ok(())
    }

    /// Marks unreachable nodes, and removes pods from lost and deleted nodes, until the shutdown.
    async fn watch_nodes(&self, shutdown: &Shutdown) {
        let registry = &self.registry;
        let sessions = &self.sessions;
        let grace = self.grace;
        let every = (grace / 8).clamp(Duration::from_millis(50), Duration::from_secs(1));
        let mut tick = tokio::time::interval(every);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        let mut remover = LostPodRemover::new(self);
        // When the datastore watch failed; `None` while it works.
        let mut broken_since = None::<Instant>;
        let mut last_cleanup = Instant::now();
        loop {
            let waiting = Instant::now();
            // Cancel safe: a tick that is not consumed comes again.
            tokio::select! {
                _ = tick.tick() => {}
                () = shutdown.requested() => return,
            }

            // Reading the clock regularly detects jumps for all of the server's timers.
            let _ = Timers::now();

            // While the datastore watch is down, this server misses the heartbeats that other servers receive.
            if registry.cache.unhealthy_reason().is_some() {
                if broken_since.get_or_insert_with(Instant::now).elapsed() > grace / 2 {
                    // This makes agents and watchers connect to another API server, which may still reach the
                    // datastore.
                    sessions.close_all_sessions(CloseReason::NoStore);
                    registry.cache.disconnect_watchers();
                }
                continue;
            }

            // After a watch outage or a process pause, the heartbeat times are stale and would make healthy nodes look
            // unreachable.
            if broken_since.take().is_some() || waiting.elapsed() > every + grace / 2 {
                sessions.reset_contacts();
            }

            for gone in sessions.broadcast_servers() {
                let own = &sessions.identity().secure;
                let message = format!("the API server at {gone} has stopped or is unreachable, as seen from {own}");
                tracing::warn!(server = gone, "another API server has stopped or is unreachable");
                self.recorder.of_cluster(("Warning", "APIServerGone", message));
            }

            let cache = &registry.cache;
            let mut nodes = Vec::new();
            if last_cleanup.elapsed()
                < CLEANUP_INTERVAL_PER_NODE * u32::try_from(cache.count(Kind::Node)).unwrap_or(u32::MAX)
            {
                // Between two cleanups, only the nodes that have missed a heartbeat are checked.
                let quiet = sessions.nodes_without_recent_contact(grace / 3, Instant::now());
                nodes.extend(quiet.iter().filter_map(|name| cache.get(Kind::Node, name)));
            } else {
                (last_cleanup, nodes) = (Instant::now(), cache.all(Kind::Node));
                if let Err(error) = self.forget_deleted().await.and(remover.empty_deleted().await) {
                    tracing::warn!(%error, "what a deleted node has left cannot be removed yet");
                }
            }

            if let Err(error) = self.mark_unreachable(&nodes).await {
                tracing::warn!(%error, "an unreachable node cannot be marked yet");
            }
            if let Err(error) = remover.evict_from_lost_nodes().await {
                tracing::warn!(%error, "a pod cannot be taken from its node yet");
            }
        }
    }

    /// Notifies the agents of deleted nodes, and drops those nodes' heartbeat times and sessions. A session's record is
    /// kept while any server has that session.
    async fn forget_deleted(&self) -> Result<(), ApiError> {
        let NodeMonitor { registry, sessions, .. } = self;
        sessions.close_revoked();
        sessions.forget(|name| registry.cache.has(Kind::Node, name));
        sessions.notify_deleted(|name| !registry.cache.has(Kind::Node, name), ORPHAN_GRACE);
        for (node, revision) in registry.cache.orphaned_sessions() {
            let is_held = registry.cache.has_replica(|seen| seen.nodes.contains(&node));
            if is_held || sessions.locate(&node) == SessionLocation::Here {
                continue;
            }
            let key = keys::session(&node);
            // The precondition protects the record of a session that has started meanwhile.
            registry.storage.txn(vec![Guard::new(key.clone(), revision)], vec![KeyWrite::Delete(key)]).await?;
        }

        Ok(())
    }

    async fn mark_unreachable(&self, nodes: &[Arc<CachedObject>]) -> Result<(), ApiError> {
        let registry = &self.registry;
        let sessions = &self.sessions;
        let grace = self.grace;
        let now = Instant::now();
        for entry in registry.cache.evicting_nodes() {
            // Another server may have marked the node because it learned of a heartbeat too late. The agent does not
            // correct the mark, because its session continues and it reports only changes.
            if sessions.silence(&entry.key, now) < grace
                && entry.object.as_node().is_some_and(|node| self.has_outdated_mark(&entry.key, node))
            {
                self.unmark_node(&entry.key).await?;
            }
        }

        for entry in nodes {
            // The common case: the node is reachable.
            if sessions.silence(&entry.key, now) < grace {
                continue;
            }

            // If the agent connects to any server meanwhile, marking the node must fail. So create this precondition
            // before the final heartbeat check.
            let session_revision = registry.cache.session_of(&entry.key).map_or(0, |seen| seen.revision);
            let no_new_session = Guard::new(keys::session(&entry.key), session_revision);
            if sessions.silence(&entry.key, now) < grace {
                continue;
            }
            if entry.object.as_node().is_some_and(lacks_mark) {
                self.mark_node(&entry.key, &no_new_session).await?;
            }

            // This also runs if the node is marked already, because the server that marked it may have stopped before
            // it marked the pods.
            self.mark_pods(&entry.key, &no_new_session).await?;
        }

        Ok(())
    }

    async fn mark_node(&self, name: &str, no_new_session: &Guard) -> Result<(), ApiError> {
        let registry = &self.registry;
        let sessions = &self.sessions;
        let grace = self.grace;
        let message = format!("the node has not been heard from for more than {} s", grace.as_secs_f64());
        let mut is_marked = false;
        let written = registry.modify_without_admission_while(Kind::Node, name, Some(no_new_session), |object| {
            // The agent may have sent a message while this server waited for the datastore.
            let unresponsive = |node: &&Node| lacks_mark(node) && sessions.silence(name, Instant::now()) >= grace;
            let unresponsive = object.as_node().filter(unresponsive);
            is_marked = unresponsive.is_some();
            Ok(unresponsive.map_or(UpdateDecision::Keep, |node| {
                let mut node = node.clone();
                // A node that is not ready for another reason keeps that reason.
                if may_be_used(&node) {
                    node.status_mut().set_condition("Ready", "Unknown", "NodeSilent", &message, registry.now());
                }
                node_loss::set_unreachable(&mut node, registry.now());
                UpdateDecision::put(node)
            }))
        });

        match written.await {
            // If another API server has marked the node first, that server records the event.
            Ok(written) if is_marked => {
                tracing::warn!(node = name, "the node is unreachable: not ready");
                self.recorder.of_node(written.object.meta(), ("Warning", "NodeSilent", message.clone()));
            }
            Ok(_) | Err(ApiError::NotFound { .. } | ApiError::Overtaken(_)) => {}
            Err(error) => return Err(error),
        }

        Ok(())
    }

    /// Whether a reachable node is still marked unreachable, and this server should clear that.
    fn has_outdated_mark(&self, name: &str, node: &Node) -> bool {
        let is_marked = is_marked_silent(node) || node_loss::unreachable(node).is_some();
        is_marked && self.sessions.locate(name) == SessionLocation::Here
    }

    /// Clears the unreachable condition and taint of a node whose agent is connected.
    async fn unmark_node(&self, name: &str) -> Result<(), ApiError> {
        let registry = &self.registry;
        let mut silent_seconds = None;
        let written = registry.modify_without_admission(Kind::Node, name, |object| {
            let marked = object.as_node().filter(|node| self.has_outdated_mark(name, node));
            silent_seconds = marked.and_then(|node| outage::unreachable_seconds(node, registry.now()));
            Ok(marked.map_or(UpdateDecision::Keep, |node| {
                let mut node = node.clone();
                if is_marked_silent(&node) {
                    node.status_mut().set_condition(
                        "Ready",
                        "True",
                        CONNECTED_REASON,
                        CONNECTED_MESSAGE,
                        registry.now(),
                    );
                }
                node_loss::clear_unreachable(&mut node);
                UpdateDecision::put(node)
            }))
        });
        match written.await {
            Ok(written) => outage::record_reconnect(&self.recorder, written.object.meta(), silent_seconds),
            Err(ApiError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }

        Ok(())
    }

    /// Marks the pods of an unreachable node as not ready. Their node and phase do not change.
    async fn mark_pods(&self, node: &str, no_new_session: &Guard) -> Result<(), ApiError> {
        let NodeMonitor { registry, sessions, .. } = self;
        for entry in registry.cache.pods_of(node) {
            let needs_mark =
                |pod: &Pod| !pod.is_terminal() && pod.condition("Ready").is_none_or(|ready| ready.status != "False");
            if !entry.object.as_pod().is_some_and(needs_mark) {
                continue;
            }

            let marked = registry.modify_without_admission_while(
                Kind::Pod,
                &entry.key,
                Some(no_new_session),
                |object: &Object| {
                    let Some(pod) = object.as_pod().filter(|pod| !pod.is_terminal()) else {
                        return Ok(UpdateDecision::Keep);
                    };
                    if sessions.silence(node, Instant::now()) < self.grace {
                        return Ok(UpdateDecision::Keep);
                    }
                    let mut pod = pod.clone();
                    let message = format!("node {node} is unreachable");
                    let changed = pod.set_condition("Ready", "False", NODE_NOT_READY, &message, registry.now());
                    Ok(if changed { UpdateDecision::put(pod) } else { UpdateDecision::Keep })
                },
            );
            match marked.await {
                Ok(_) | Err(ApiError::NotFound { .. } | ApiError::Overtaken(_)) => {}
                Err(error) => return Err(error),
            }
        }

        Ok(())
    }
}

/// Whether an unreachable node still needs its condition or its taint.
fn lacks_mark(node: &Node) -> bool {
    may_be_used(node) || node_loss::unreachable(node).is_none()
}

/// Whether the node is ready, or has no Ready condition yet.
fn may_be_used(node: &Node) -> bool {
    node.condition("Ready").is_none_or(|ready| ready.status == "True")
}
