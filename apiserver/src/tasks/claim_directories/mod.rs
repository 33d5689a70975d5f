//! Follows the directories of bound volume claims. A claim records that it has a directory, so that no agent makes a
//! second, empty one. It becomes `Lost` when its node is gone or lacks the directory, and `Bound` again when a node of
//! that name has it.
//!
//! Only the API server that holds a node's session asks the node. Every API server looks after the claims of deleted
//! and silent nodes. This file says when a node is checked, `check` does it, and `decide` has the rules. `newer` finds
//! the directories that a restored store does not know.

mod check;
mod decide;
mod newer;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_cache::{Delivery, Filter, entry::CachedObject};
use minipod_apiserver_nodes::copies::AGENT;
use minipod_apiserver_tunnels::sessions::{SessionLocation, Sessions};
use minipod_proto::{
    Kind, Resource,
    claims::Directory,
    features,
    node_loss::is_marked_silent,
    v1::{Node, watch_event::Type},
};
use tokio::{task::JoinSet, time::MissedTickBehavior};

pub use self::check::Checker;
use self::check::Reach;

/// The task looks this often for changes of the nodes that have claims. A watch would wake it for every other node too.
const TICK: Duration = Duration::from_millis(500);
/// Pause between two checks of a node that lacks a directory, or whose last check has failed.
const UNSETTLED_PAUSE: Duration = Duration::from_secs(3);
/// Pause between two checks of any other node. They find a directory that somebody has removed under a running agent.
const SETTLED_PAUSE: Duration = Duration::from_secs(300);
/// Maximum number of nodes that are checked at the same time. Each check costs a TLS connection.
const CONCURRENT_CHECKS: usize = 32;

/// The facts about a Node object that matter here.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeFacts {
    /// Changes with every start of an agent, and so with every new disk.
    agent: Option<String>,
    is_silent: bool,
    lists_directories: bool,
}

impl NodeFacts {
    fn of(node: &Node) -> NodeFacts {
        let declared = &node.status().declared_features;
        NodeFacts {
            agent: node.meta().annotations.get(AGENT).cloned(),
            is_silent: is_marked_silent(node),
            lists_directories: declared.iter().any(|feature| feature == features::CLAIM_DIRECTORIES),
        }
    }
}

/// A node that has claims.
#[derive(Default)]
struct Home {
    /// By `namespace/name`.
    claims: BTreeMap<String, Arc<CachedObject>>,
    /// The revision of the Node object that `facts` is from; 0 if there is none.
    node_revision: i64,
    facts: Option<NodeFacts>,
    /// `None` while the node is the task of another API server.
    reach: Option<Reach>,
    /// Whether a claim or the node has changed since the last check began.
    has_changed: bool,
    /// The time of the next check without a change. `None` before the first check, and during a check.
    due: Option<Instant>,
    is_being_checked: bool,
}

impl Home {
    /// Takes the present state of the node.
    fn observe(&mut self, node: Option<&CachedObject>, has_session_here: bool) {
        let revision = node.map_or(0, |entry| entry.revision);
        if std::mem::replace(&mut self.node_revision, revision) != revision {
            let facts = node.and_then(|entry| entry.object.as_node()).map(NodeFacts::of);
            self.has_changed |= facts != self.facts;
            self.facts = facts;
        }
        let reach = match &self.facts {
            None => Some(Reach::Gone),
            Some(facts) if facts.is_silent => Some(Reach::CannotTell),
            Some(_) if !has_session_here => None,
            Some(facts) if facts.lists_directories => Some(Reach::Ask),
            Some(_) => Some(Reach::CannotTell),
        };
        self.has_changed |= reach != self.reach;
        self.reach = reach;
    }

    fn is_due(&self, now: Instant) -> bool {
        !self.is_being_checked && (self.has_changed || self.due.is_some_and(|due| due <= now))
    }
}

/// Follows the directories of all claims.
pub async fn run(checker: Checker, sessions: Arc<Sessions>) {
    let checker = Arc::new(checker);
    tokio::join!(follow(Arc::clone(&checker), Arc::clone(&sessions)), newer::run(&checker, &sessions));
}

async fn follow(checker: Arc<Checker>, sessions: Arc<Sessions>) {
    let cache = &checker.registry.cache;
    let Ok(filter) = Filter::everything(Kind::PersistentVolumeClaim) else { return };
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        // The watch begins with all claims. If it is cut, this loop begins again.
        let Ok(mut changes) = cache.subscribe(Kind::PersistentVolumeClaim, filter.clone(), 0) else {
            ticks.tick().await;
            continue;
        };
        let mut homes: HashMap<String, Home> = HashMap::new();
        let mut checks = JoinSet::new();
        loop {
            // All arms are cancel safe. Without bound claims, the task does not poll.
            tokio::select! {
                deliveries = changes.next() => {
                    let Ok(deliveries) = deliveries else { break };
                    for delivery in deliveries {
                        take_claim(&mut homes, delivery);
                    }
                }
                Some(done) = checks.join_next() => {
                    let Ok((node, pause)) = done else { break };
                    if let Some(home) = homes.get_mut(&node) {
                        home.is_being_checked = false;
                        home.due = Some(Instant::now() + pause);
                    }
                }
                _ = ticks.tick(), if !homes.is_empty() => start_checks(&checker, &sessions, &mut homes, &mut checks),
            }
        }
    }
}

/// Records the change of a claim.
fn take_claim(homes: &mut HashMap<String, Home>, delivery: Delivery) {
    let Some(entry) = delivery.entry else { return };
    let Some((claim, node)) = entry.object.as_claim().and_then(|claim| Some((claim, claim.node()?))) else { return };
    let before = homes.get_mut(node).and_then(|home| home.claims.remove(&entry.key));
    if before.is_none() && claim.data().epoch > 0 {
        for former in homes.values_mut() {
            former.claims.remove(&entry.key);
        }
    }
    if delivery.kind != Type::Deleted {
        // The record of a standby copy changes every few seconds, and says nothing about the directory.
        let is_same = before.as_ref().and_then(|it| it.object.as_claim()).is_some_and(|before| {
            before.data() != claim.data() && before.directory() == claim.directory() && before.status == claim.status
        });
        let home = homes.entry(node.to_owned()).or_default();
        home.has_changed |= !is_same || !matches!(claim.directory(), Directory::At(_));
        home.claims.insert(entry.key.clone(), Arc::clone(&entry));
    }
}

/// Starts the checks that are due. Each check ends with the name of its node and the pause until the next one.
fn start_checks(
    checker: &Arc<Checker>,
    sessions: &Sessions,
    homes: &mut HashMap<String, Home>,
    checks: &mut JoinSet<(String, Duration)>,
) {
    homes.retain(|_, home| home.is_being_checked || !home.claims.is_empty());
    let now = Instant::now();
    for (node, home) in homes {
        let has_session_here = sessions.locate(node) == SessionLocation::Here;
        home.observe(checker.registry.cache.get(Kind::Node, node).as_deref(), has_session_here);
        let Some(reach) = home.reach.filter(|_| home.is_due(now) && checks.len() < CONCURRENT_CHECKS) else { continue };
        home.has_changed = false;
        home.due = None;
        home.is_being_checked = true;
        let checker = Arc::clone(checker);
        let node = node.clone();
        let claims: Vec<Arc<CachedObject>> = home.claims.values().cloned().collect();
        checks.spawn(async move {
            let is_settled = checker.check(&node, reach, &claims).await.unwrap_or_else(|error| {
                tracing::debug!(node, %error, "the claims of a node are checked again soon");
                false
            });
            (node, if is_settled { SETTLED_PAUSE } else { UNSETTLED_PAUSE })
        });
    }
}
