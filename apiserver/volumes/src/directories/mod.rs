//! Tracks the node-local data directories of bound PVCs. A PVC records that its directory
//! exists, so that no agent creates a second, empty one. It becomes `Lost` when its node is deleted or lacks the
//! directory, and `Bound` again when a node of that name has it.
//!
//! Only the API server that a node is connected to queries it. Every server handles the PVCs of deleted and unreachable
//! nodes. This file schedules the checks, `check` runs them, and `decide` has the rules. `newer` finds directories that
//! a restored datastore does not know about, and `orphans` those of earlier PVCs with the name of a new one.
//! `survey` lists all copies on a node with their owners.

mod check;
mod decide;
mod newer;
mod orphans;
pub(crate) mod survey;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_nodes::duplicates::AGENT;
use minipod_apiserver_runtime::{Controller, ObjectChange, Runtime, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::{
    Tunnels,
    sessions::{SessionLocation, Sessions},
};
use minipod_apiserver_write::chain::WriteChain;
use minipod_component_base::lock;
use minipod_proto::{Kind, Resource, claims::Directory, node_loss::is_marked_silent, v1::PersistentVolumeClaim};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::check::NodeAvailability;

/// Changes within this window are batched into one check of their node.
const DEBOUNCE: Duration = Duration::from_millis(500);
/// How often to check a node that lacks a directory. Only polling detects that it is back.
const UNSETTLED_INTERVAL: Duration = Duration::from_secs(3);
/// How often to check other nodes, to detect a directory that was removed while the agent was running.
const SETTLED_INTERVAL: Duration = Duration::from_secs(300);
/// How many nodes are queried concurrently. Each query costs a TLS connection.
const CONCURRENT_CHECKS: usize = 32;

/// Reconciles one node at a time. `sessions` tracks the connected node agents, and `tunnels` sends requests to them.
pub(crate) struct DirectoryController {
    chain: Arc<WriteChain>,
    tunnels: Arc<Tunnels>,
    sessions: Arc<Sessions>,
    /// The nodes whose agents have just connected to this server. [`Controller::signals`] takes the receiver.
    begun_sessions: Mutex<Option<mpsc::Receiver<String>>>,
    /// The nodes that may have more than their PVCs' current directories. Only these are searched for a new PVC.
    nodes_with_copies: Mutex<BTreeSet<String>>,
}

impl DirectoryController {
    pub fn new(runtime: &Runtime, begun_sessions: mpsc::Receiver<String>) -> DirectoryController {
        DirectoryController {
            chain: Arc::clone(&runtime.chain),
            tunnels: Arc::clone(&runtime.tunnels),
            sessions: Arc::clone(&runtime.sessions),
            begun_sessions: Mutex::new(Some(begun_sessions)),
            nodes_with_copies: Mutex::default(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum DirectoryTask {
    /// Checks the PVCs on this node.
    Check(String),
    /// Searches this node for newer copies of any PVC.
    Search(String),
    /// Searches this node for the data of earlier PVCs.
    Orphans(String),
}

/// The parts of a Node object that matter here.
#[derive(PartialEq, Eq)]
struct NodeState {
    /// Changes with every start of an agent, and so with every new disk.
    agent: Option<String>,
    is_unreachable: bool,
    has_agent: bool,
}

impl NodeState {
    fn of(entry: Option<&Arc<CachedObject>>) -> Option<NodeState> {
        let object = entry?.object.peek();
        let node = object.as_node()?;
        Some(NodeState {
            agent: node.meta().annotations.get(AGENT).cloned(),
            is_unreachable: is_marked_silent(node),
            has_agent: node.has_agent(),
        })
    }
}

impl Controller for DirectoryController {
    type Key = DirectoryTask;

    const NAME: &'static str = "claim_directories";

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::PersistentVolumeClaim | Kind::Node)
    }

    fn signals(&self) -> BoxStream<'_, DirectoryTask> {
        let nodes = stream::iter(lock(&self.begun_sessions).take()).flat_map(ReceiverStream::new);
        let tasks = [DirectoryTask::Check, DirectoryTask::Search, DirectoryTask::Orphans];
        nodes.flat_map(move |node| stream::iter(tasks.map(|task| task(node.clone())))).boxed()
    }

    fn max_running(&self) -> usize {
        CONCURRENT_CHECKS
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<DirectoryTask>) {
        if change.kind == Kind::Node {
            let has_claims = !self.chain.registry.cache.claims_on(&change.last.key).is_empty();
            if has_claims && NodeState::of(change.before) != NodeState::of(change.after) {
                queue.push_after(DirectoryTask::Check(change.last.key.clone()), DEBOUNCE);
            }
            if change.after.is_none() && lock(&self.nodes_with_copies).contains(&change.last.key) {
                queue.push_after(DirectoryTask::Orphans(change.last.key.clone()), DEBOUNCE);
            }
            return;
        }

        self.queue_orphan_searches(change, queue);
        let [before, after] = [change.before, change.after].map(|state| state?.object.as_claim());
        if let Some(node) = after.and_then(PersistentVolumeClaim::node)
            && !before.zip(after).is_some_and(has_only_new_copies)
        {
            queue.push_after(DirectoryTask::Check(node.to_owned()), DEBOUNCE);
        }
    }

    async fn reconcile(&self, task: &DirectoryTask, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let (DirectoryTask::Check(node) | DirectoryTask::Search(node) | DirectoryTask::Orphans(node)) = task;
        let cache = &self.chain.registry.cache;
        let facts = NodeState::of(cache.get(Kind::Node, node).as_ref());
        let is_here = self.sessions.locate(node) == SessionLocation::Here;
        if matches!(task, DirectoryTask::Orphans(_)) {
            return match facts {
                None => self.forget_orphans(node).await,
                Some(facts) if is_here && facts.has_agent => self.search_orphans(node).await,
                Some(_) => Ok(TaskOutcome::DONE),
            };
        }
        if matches!(task, DirectoryTask::Search(_)) {
            if is_here && facts.is_some_and(|facts| facts.has_agent) {
                self.search_newer_copies(node).await?;
            }
            return Ok(TaskOutcome::DONE);
        }

        let claims = cache.claims_on(node);
        let reach = match facts {
            _ if claims.is_empty() => return Ok(TaskOutcome::DONE),
            None => NodeAvailability::Gone,
            Some(facts) if facts.is_unreachable => NodeAvailability::CannotTell,
            Some(_) if !is_here => return Ok(TaskOutcome::DONE),
            Some(facts) if facts.has_agent => NodeAvailability::Ask,
            Some(_) => NodeAvailability::CannotTell,
        };
        let is_settled = self.check(node, reach, &claims).await?;
        Ok(TaskOutcome::again_after(if is_settled { SETTLED_INTERVAL } else { UNSETTLED_INTERVAL }))
    }
}

/// The record of a standby copy (the replica on a second node) changes every few seconds, and is irrelevant here.
fn has_only_new_copies((before, after): (&PersistentVolumeClaim, &PersistentVolumeClaim)) -> bool {
    matches!(after.directory(), Directory::At(_))
        && (before.node(), before.directory(), &before.status) == (after.node(), after.directory(), &after.status)
        && before.data().is_ok()
        && before.data() != after.data()
}
