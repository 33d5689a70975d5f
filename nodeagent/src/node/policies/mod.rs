//! Keeps the cluster's NetworkPolicies, and makes the node's packet rules follow them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_proto::v1::{NetworkRules, PodPolicy};
use prost::Message as _;
use tokio::sync::Notify;

use super::lock;
use super::network::NodeNetwork;
use crate::net::PolicyRules;
use crate::paths::Paths;
use crate::report::chain;

/// How often the agent checks that no other program has deleted the packet rules.
const REPAIR_EVERY: Duration = Duration::from_secs(30);

/// The NetworkPolicies of this node.
#[derive(Debug)]
pub struct NodePolicies {
    network: Arc<NodeNetwork>,
    paths: Paths,
    known: Mutex<BTreeMap<String, PodPolicy>>,
    rules: Mutex<PolicyRules>,
    problem: Mutex<Option<String>>,
    changed: Notify,
}

impl NodePolicies {
    /// Reads the copy on the disk, and changes nothing in the kernel yet.
    #[must_use]
    pub fn load(network: Arc<NodeNetwork>, paths: Paths, rules: PolicyRules) -> Self {
        let bytes = std::fs::read(paths.network_policies()).or_else(|_| std::fs::read(paths.network_rules()));
        let copy = bytes.ok().and_then(|bytes| NetworkRules::decode(&*bytes).ok()).unwrap_or_default();
        let known = Mutex::new(copy.policies.into_iter().map(|policy| (policy.key.clone(), policy)).collect());
        Self { network, paths, known, rules: Mutex::new(rules), problem: Mutex::default(), changed: Notify::new() }
    }

    /// Takes the policies out of a message of the API server.
    pub fn take_resolved(&self, message: &mut NetworkRules) {
        let mut known = lock(&self.known);
        if message.is_complete {
            known.clear();
        }
        for key in &message.removed_policies {
            known.remove(key);
        }
        known.extend(message.policies.drain(..).map(|policy| (policy.key.clone(), policy)));
        self.changed.notify_one();
    }

    /// Why the kernel does not have the present rules; `None` if it has them.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        lock(&self.problem).clone()
    }

    /// Makes the node follow each change, and repairs what others have changed. Never returns.
    pub async fn keep(self: &Arc<Self>) {
        loop {
            // Cancel safe: `Notify` keeps a wake-up.
            let _ = tokio::time::timeout(REPAIR_EVERY, self.changed.notified()).await;
            self.apply().await;
        }
    }

    /// Makes the node follow the present state.
    pub async fn apply(self: &Arc<Self>) {
        let Some(network) = self.network.now() else { return };
        let this = Arc::clone(self);
        let work = move || {
            let mut rules = lock(&this.rules);
            let policies: Vec<PodPolicy> = lock(&this.known).values().cloned().collect();
            *lock(&this.problem) = rules.apply(&network, &policies).err().map(|error| chain(&error));
            let copy = NetworkRules { policies, ..NetworkRules::default() };
            if let Err(error) = std::fs::write(this.paths.network_policies(), copy.encode_to_vec()) {
                tracing::warn!(%error, "the NetworkPolicies are not saved");
            }
        };
        // An error means that the agent is ending.
        let _ = tokio::task::spawn_blocking(work).await;
    }
}
