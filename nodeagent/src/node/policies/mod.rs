//! Caches the cluster's NetworkPolicies, and enforces them with nftables rules.
//!
//! The rules cover a pod from before it is connected to the bridge ([`NodePolicies::admit`]) until its sandbox is gone
//! ([`NodePolicies::release`]). Neither depends on what the API server knows about the pod's address or state.

mod file;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::mem;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use minipod_proto::Resource;
use minipod_proto::policies::Members;
use minipod_proto::v1::{NetworkRules, ObjectMeta, Pod};
use minipod_scrub::{Area, Pass, ScrubError, ScrubTarget};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use self::file::{SyncState, Writer};
use super::lock;
use super::network::NodeNetwork;
use super::problems::Subsystem;
use crate::net::{KnownPolicies, Network, PolicyRules};
use crate::node::saved_rules::{read_for_scrub, report_rewrite};
use crate::paths::Paths;

/// How often the agent checks that no other software has deleted the nftables rules, and retries after an error.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// The placeholder pod uid for the address, veth and cgroup of the gateway (the node's ingress proxy).
pub const GATEWAY_UID: &str = "gateway";

/// The pod that policies see in place of the node's gateway.
pub(super) fn gateway_pod() -> Pod {
    let key = minipod_routing::POD_LABEL_KEY;
    let value = minipod_routing::POD_LABEL_VALUE;
    let meta = ObjectMeta {
        namespace: minipod_routing::NAMESPACE.to_owned(),
        uid: GATEWAY_UID.to_owned(),
        labels: [(key.to_owned(), value.to_owned())].into(),
        ..ObjectMeta::default()
    };
    Pod { metadata: Some(meta), ..Pod::default() }
}

/// The NetworkPolicies of this node.
#[derive(Debug)]
pub struct NodePolicies {
    network: Arc<NodeNetwork>,
    /// Never locked while nft runs, so that a pod without a policy does not wait.
    state: Mutex<State>,
    /// Locked before `file`.
    rules: Mutex<PolicyRules>,
    /// Locked before `state`, and never while nft runs.
    file: Mutex<Writer>,
    changed: Notify,
}

#[derive(Debug)]
struct State {
    known: KnownPolicies,
    sync_state: SyncState,
    /// The pods that were on the node when the agent started, until the network is open and provides their addresses.
    adopted: Vec<Pod>,
    /// The records that are not written to the file yet.
    unsaved: Vec<u8>,
}

impl ScrubTarget for NodePolicies {
    fn area(&self) -> Area {
        Area::Records
    }

    fn scrub(&self, pass: &Pass) -> Result<(), ScrubError> {
        let mut file = lock(&self.file);
        let Some(path) = file.current_path() else { return Ok(()) };
        if file.verify(&read_for_scrub(&path, pass)?) {
            return Ok(());
        }

        drop(file);
        self.write_file(|_| ());
        report_rewrite(&path, lock(&self.file).current_path().is_some(), pass);
        Ok(())
    }
}

impl NodePolicies {
    /// Loads the saved policies without applying them. `adopted` lists the pods that are already on the node.
    #[must_use]
    pub fn load(network: Arc<NodeNetwork>, paths: &Paths, rules: PolicyRules, mut adopted: Vec<Pod>) -> Self {
        adopted.push(gateway_pod());
        let mut known = KnownPolicies::default();
        for pod in &adopted {
            known.update_pod(pod);
        }

        let sync_state = file::read(paths, &mut known);
        Self {
            network,
            state: Mutex::new(State { known, sync_state, adopted, unsaved: Vec::new() }),
            rules: Mutex::new(rules),
            file: Mutex::new(Writer::new(paths)),
            changed: Notify::new(),
        }
    }

    /// Extracts the policies from an API server message. [`NodePolicies::run`] applies them.
    pub fn update(&self, message: &mut NetworkRules) {
        let Some(changes) = message.policy_changes.take() else { return };
        let own =
            NetworkRules { policy_changes: Some(changes), is_complete: message.is_complete, ..NetworkRules::default() };

        let mut state = self.state();
        if own.is_complete {
            state.sync_state = SyncState::Complete;
        }

        state.known.apply_message(own.clone());
        let record = file::record(own, &state.known);
        state.unsaved.extend(record);

        // If a follow-up message is expected, this change is applied together with it.
        if !state.known.awaits_pods() {
            self.changed.notify_one();
        }
    }

    /// Waits until all policies are saved. Call it before the agent accepts a pod from an API server. Otherwise an
    /// agent that restarts without an API server could find the pod, and start it without its policy.
    pub async fn save(self: &Arc<Self>) {
        // The order matters, because a writer takes the records while holding the file's lock.
        let is_taken = self.state().unsaved.is_empty();
        if is_taken && self.file.try_lock().is_ok() {
            return;
        }
        let this = Arc::clone(self);
        // An error means that the agent is shutting down.
        let _ = tokio::task::spawn_blocking(move || this.write_file(|_| ())).await;
    }

    /// Whether the node has all policies, from an API server or from its file.
    #[must_use]
    pub fn are_known(&self) -> bool {
        self.state().sync_state == SyncState::Complete
    }

    /// Records the API server's list of all pods of this node.
    pub fn apply_pod_snapshot(&self, pods: &[Pod]) {
        let uids: HashSet<&str> = pods.iter().map(Pod::uid).chain([GATEWAY_UID]).collect();
        self.state().known.mark_deleted(|uid| !uids.contains(uid));
        pods.iter().for_each(|pod| self.update_pod(pod));
    }

    /// Records a new or changed pod of this node.
    pub fn update_pod(&self, pod: &Pod) {
        let mut state = self.state();
        if state.known.update_pod(pod) && !state.known.awaits_pods() {
            self.changed.notify_one();
        }
    }

    /// Records that the API server has removed a pod.
    pub fn mark_deleted(&self, uid: &str) {
        self.state().known.mark_deleted(|known| known == uid);
    }

    /// The clients whose traffic does not wake idle workloads. They arrive with the policies, as named address groups.
    #[must_use]
    pub fn named_groups(&self) -> BTreeMap<String, Members> {
        self.state().known.named_groups()
    }

    /// The addresses that a new pod must not get, because rules still list them for other pods.
    #[must_use]
    pub fn listed_addresses(&self, network: &Network) -> BTreeSet<Ipv4Addr> {
        let range = network.ranges().0;
        self.state().known.peers_in(range)
    }

    /// Call this before a pod is connected to the bridge. If a policy selects the pod, it blocks until the rules are
    /// loaded.
    ///
    /// # Errors
    /// The reason why the pod has to wait.
    pub fn admit(&self, network: &Network, pod: &Pod, address: Ipv4Addr) -> Result<(), String> {
        let mut state = self.state();
        let is_new = state.known.address(pod.uid()) != Some(address);
        if is_new && state.sync_state == SyncState::Lost {
            return Err("the node has lost its copy of the NetworkPolicies, and waits for an API server".to_owned());
        }
        if !state.known.assign_address(pod, address) {
            return Ok(());
        }

        drop(state);
        if is_new {
            // The pod is not connected yet, so this needs no order with other changes of the rules.
            let stale = lock(&self.rules).forget_connections(BTreeSet::from([address]));
            stale.delete();
        }
        self.reconcile(network)
            .map_err(|error| format!("load the firewall rules of the pod's NetworkPolicies: {error}"))
    }

    /// Call this when the pod's sandbox is gone, before its address is freed.
    pub fn release(&self, uid: &str) {
        let mut state = self.state();
        state.known.release(uid);
        if !state.known.awaits_pods() {
            self.changed.notify_one();
        }
    }

    /// Applies each change, and repairs rules that other software has modified. Never returns.
    pub async fn run(self: &Arc<Self>) {
        let mut check_at = Instant::now() + CHECK_EVERY;
        loop {
            // Both arms are cancel safe: `Notify` stores a permit.
            let checks = tokio::select! {
                _ = timeout_at(check_at, self.changed.notified()) => Instant::now() >= check_at,
                () = self.network.rules_lost() => true,
            };
            if checks {
                check_at = Instant::now() + CHECK_EVERY;
            }
            self.reconcile_in_background(checks).await;
        }
    }

    /// Applies the current policies.
    pub async fn apply(self: &Arc<Self>) {
        self.reconcile_in_background(false).await;
    }

    async fn reconcile_in_background(self: &Arc<Self>, checks: bool) {
        let Some(network) = self.network.now() else { return self.save().await };
        let this = Arc::clone(self);
        let work = move || {
            if checks {
                lock(&this.rules).check();
            }
            this.reconcile(&network)
        };

        // `reconcile` has recorded its own error. Any other error means that the agent is shutting down.
        let _ = tokio::task::spawn_blocking(work).await;
    }

    fn reconcile(&self, network: &Network) -> Result<(), String> {
        let range = network.ranges().0;
        let mut rules = lock(&self.rules);

        // Write the file first, so that it is never older than the kernel's rules.
        let Some(plan) = self.write_file(|known| known.plan(range)) else {
            // While the policies are unknown, it is best to keep the kernel's existing rules.
            return Ok(());
        };

        network.set_ipv6_policies(&plan);
        let applied = rules.apply(plan);
        let outcome = applied.as_ref().map(|_| ()).map_err(ToString::to_string);
        if outcome.is_err() {
            self.state().known.drop_unused();
        }

        self.network.problems.record(Subsystem::Policies, outcome.clone());
        drop(rules);

        if let Ok(stale) = applied {
            stale.delete();
        }
        outcome
    }

    /// Writes the current state to the file, and returns the result of `derive` for that same state. `None` if the
    /// agent does not know the policies.
    fn write_file<T>(&self, derive: impl FnOnce(&mut KnownPolicies) -> T) -> Option<T> {
        let mut file = lock(&self.file);
        let mut state = self.state();
        if state.sync_state != SyncState::Complete {
            return None;
        }

        let write = file.prepare(mem::take(&mut state.unsaved), &state.known);
        let derived = derive(&mut state.known);
        drop(state);
        file.write(&write);
        Some(derived)
    }

    /// Locks the state. The adopted pods have their addresses if the network is open.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = lock(&self.state);
        if !state.adopted.is_empty()
            && let Some(network) = self.network.now()
        {
            for pod in mem::take(&mut state.adopted) {
                if let Some(address) = network.address(pod.uid()) {
                    state.known.assign_address(&pod, address);
                }
            }
        }

        state
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{PolicyChanges, SelectingPolicy};

    use super::*;
    use crate::node::network::tests::config_of_test;

    #[tokio::test]
    async fn saved_policies_survive_an_agent_restart_even_if_no_rule_was_created() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(dir.path(), dir.path());
        let network = Arc::new(NodeNetwork::new(config_of_test(dir.path()), paths.pod_cidr()));
        let load = || Arc::new(NodePolicies::load(network.clone(), &paths, PolicyRules::new("mptest0"), Vec::new()));
        let first = load();

        for (key, is_complete) in [("n/a", true), ("n/b", false)] {
            let policies = vec![SelectingPolicy { key: key.to_owned(), ..SelectingPolicy::default() }];
            let policy_changes = Some(PolicyChanges { policies, is_complete, ..PolicyChanges::default() });
            first.update(&mut NetworkRules { policy_changes, is_complete, ..NetworkRules::default() });
            first.save().await;
            let wanted = first.state().known.complete();
            assert_eq!(load().state().known.complete(), wanted, "{key}");
        }
    }
}
