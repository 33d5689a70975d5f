//! Tracks the NetworkPolicies and the node's pods, and decides which policy selects which pod.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::net::Ipv4Addr;

use minipod_proto::policies::{Member, Members, NamedPort, PolicySet};
use minipod_proto::v1::{NetworkRules, Pod, SelectingPolicy};

use super::PolicyPlan;
use super::bridge_filter::BridgeFilter;
use super::ipv6::Ipv6Policies;
use super::table::{Direction, Selected, Table};
use crate::Cidr;

/// The most policies that keep their rules after their last pod. Each costs a new connection one lookup.
pub(super) const MAX_UNUSED_POLICIES: usize = 32;

/// The directions in which a pod is limited to the connections that a rule allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Isolation {
    /// Connections to the pod.
    pub ingress: bool,
    /// Connections from the pod.
    pub egress: bool,
}

impl Isolation {
    fn or(self, other: Self) -> Self {
        Self { ingress: self.ingress || other.ingress, egress: self.egress || other.egress }
    }
}

/// A pod of this node. It is known while the API server has it or while it has an address.
#[derive(Debug, Default)]
struct LocalPod {
    /// Empty if the agent has lost the pod's spec.
    namespace: String,
    labels: BTreeMap<String, String>,
    ports: Vec<NamedPort>,
    address: Option<Ipv4Addr>,
    /// Whether the API server has removed the pod. Its processes may still run.
    is_deleted: bool,
    /// The isolation from policies that were deleted. Only a deleted pod retains it.
    retained_isolation: Isolation,
}

/// The policies of the cluster, and the pods of this node.
#[derive(Debug, Default)]
pub struct KnownPolicies {
    selecting: PolicySet,
    /// By uid.
    pods: BTreeMap<String, LocalPod>,
    awaits_pods: bool,
    freed: BTreeSet<Ipv4Addr>,
    /// The keys of the policies in the last plan, in the order of their rules.
    planned: Vec<String>,
}

impl KnownPolicies {
    /// Applies the policies in a message from the API server.
    pub fn apply_message(&mut self, message: NetworkRules) {
        let Some(changes) = message.policy_changes else { return };

        // A policy's deletion may arrive before that of its pods. So all pods stay isolated until it is known which of
        // them were deleted.
        if changes.is_complete || !changes.removed_policies.is_empty() {
            self.awaits_pods = true;
            for pod in self.pods.values_mut().filter(|pod| pod.address.is_some()) {
                pod.retained_isolation = isolation(&self.selecting, pod);
            }
        }

        if changes.has_sent_pods {
            self.awaits_pods = false;
            for pod in self.pods.values_mut().filter(|pod| !pod.is_deleted) {
                pod.retained_isolation = Isolation::default();
            }
        }

        self.freed.extend(changes.freed_addresses.iter().copied().map(Ipv4Addr::from_bits));
        self.selecting.apply(changes);
    }

    /// Whether a follow-up message is expected, which lifts the isolation left by deleted policies.
    #[must_use]
    pub fn awaits_pods(&self) -> bool {
        self.awaits_pods
    }

    /// The message with all policies.
    #[must_use]
    pub fn complete(&self) -> NetworkRules {
        NetworkRules { policy_changes: Some(self.selecting.complete()), is_complete: true, ..NetworkRules::default() }
    }

    /// The isolation that pods have from deleted policies, by uid.
    pub fn retained_isolation(&self) -> impl Iterator<Item = (&str, Isolation)> {
        self.pods
            .iter()
            .map(|(uid, pod)| (uid.as_str(), pod.retained_isolation))
            .filter(|(_, retained_isolation)| *retained_isolation != Isolation::default())
    }

    /// Restores what [`KnownPolicies::retained_isolation`] returned before the agent restarted.
    pub fn restore(&mut self, retained_isolation: &BTreeMap<String, Isolation>) {
        self.awaits_pods = false;
        for (uid, pod) in &mut self.pods {
            pod.retained_isolation = retained_isolation.get(uid).copied().unwrap_or_default();
        }
    }

    /// Records the latest state of a pod. Returns whether the rules may have to change.
    pub fn update_pod(&mut self, pod: &Pod) -> bool {
        let Some(meta) = &pod.metadata else { return false };
        let known = self.pods.entry(meta.uid.clone()).or_default();
        known.is_deleted = false;

        // The ports change with the pod's injected sidecars.
        let ports = NamedPort::all_of(pod.spec());
        if known.namespace == meta.namespace && known.labels == meta.labels && known.ports == ports {
            return false;
        }

        known.namespace.clone_from(&meta.namespace);
        known.labels.clone_from(&meta.labels);
        known.ports = ports;
        known.address.is_some()
    }

    /// Records that the API server has removed the pods with certain uids.
    pub fn mark_deleted(&mut self, is_deleted: impl Fn(&str) -> bool) {
        self.pods.retain(|uid, pod| {
            pod.is_deleted |= is_deleted(uid);
            !pod.is_deleted || pod.address.is_some()
        });
    }

    /// The address of a pod.
    #[must_use]
    pub fn address(&self, uid: &str) -> Option<Ipv4Addr> {
        self.pods.get(uid)?.address
    }

    /// Gives a pod its address. Returns whether a policy selects it.
    pub fn assign_address(&mut self, pod: &Pod, address: Ipv4Addr) -> bool {
        let Some(meta) = &pod.metadata else { return false };
        // The caller's copy of a known pod may be older.
        if !self.pods.contains_key(&meta.uid) {
            self.update_pod(pod);
            self.pods.entry(meta.uid.clone()).or_default().is_deleted = true;
        }
        let known = self.pods.entry(meta.uid.clone()).or_default();
        known.address = Some(address);

        let mut policies = self.selecting.in_namespace(&known.namespace);
        isolation(&self.selecting, known) != Isolation::default()
            || policies.any(|policy| policy.message.is_for_trial() && policy.selects(&known.labels))
    }

    /// Releases the address of a pod whose last process has exited.
    pub fn release(&mut self, uid: &str) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        pod.address = None;
        pod.retained_isolation = Isolation::default();
        if pod.is_deleted {
            self.pods.remove(uid);
        }
    }

    /// The addresses of a range that rules list as peers. A new pod must not get one, or it would inherit the access of
    /// the pod that had the address.
    #[must_use]
    pub fn peers_in(&self, range: Cidr) -> BTreeSet<Ipv4Addr> {
        self.selecting.listed_between(range.base, range.last())
    }

    /// The members of the named address groups, which list the clients whose traffic does not wake idle workloads.
    #[must_use]
    pub fn named_groups(&self) -> BTreeMap<String, Members> {
        self.selecting.named_groups()
    }

    /// Leaves the policies that select no pod out of the next plan. Call it when a plan could not be loaded, because
    /// one of them may be the cause.
    pub fn drop_unused(&mut self) {
        self.planned.clear();
    }

    /// The policies that need rules, each with the pods that it selects. A policy of the last plan keeps its rules and
    /// their position, so that its next pod only adds set elements.
    fn policies_to_load(&self) -> Vec<(&SelectingPolicy, Vec<Selected<'_>>)> {
        let positions: BTreeMap<&str, usize> = self.planned.iter().map(String::as_str).zip(0..).collect();
        let mut by_namespace: BTreeMap<&str, Vec<(&LocalPod, Ipv4Addr)>> = BTreeMap::new();
        for (namespace, _) in self.planned.iter().filter_map(|key| key.split_once('/')) {
            by_namespace.entry(namespace).or_default();
        }
        for pod in self.pods.values() {
            let Some(address) = pod.address else { continue };
            by_namespace.entry(&pod.namespace).or_default().push((pod, address));
        }

        let mut policies = Vec::new();
        for (namespace, pods) in by_namespace {
            for policy in self.selecting.in_namespace(namespace) {
                let selected: Vec<Selected> = pods
                    .iter()
                    .filter(|(pod, _)| policy.selects(&pod.labels))
                    .map(|(pod, address)| Selected { address: *address, ports: &pod.ports })
                    .collect();
                if !selected.is_empty() || positions.contains_key(policy.message.key.as_str()) {
                    policies.push((&policy.message, selected));
                }
            }
        }

        if policies.iter().filter(|(_, pods)| pods.is_empty()).count() > MAX_UNUSED_POLICIES {
            policies.retain(|(_, pods)| !pods.is_empty());
        }
        policies.sort_by_key(|(policy, _)| positions.get(policy.key.as_str()).copied().unwrap_or(usize::MAX));
        policies
    }

    /// The rules for a node with this pod CIDR.
    pub fn plan(&mut self, range: Cidr) -> PolicyPlan {
        let mut table = Table::default();
        for pod in self.pods.values() {
            let Some(address) = pod.address else { continue };
            table.isolate(address, isolation(&self.selecting, pod));
            if pod.labels.contains_key(minipod_proto::network_names::ISOLATED_LABEL) {
                table.confine(address);
            }
        }

        let mut ipv6 = Ipv6Policies::default();
        let mut planned = Vec::new();
        for (policy, pods) in self.policies_to_load() {
            if policy.is_for_trial() {
                table.close(policy, &pods, &self.selecting);
            } else {
                table.allow(Direction::Ingress, policy, &pods, &self.selecting);
                table.allow(Direction::Egress, policy, &pods, &self.selecting);
                ipv6.allow(policy, &pods);
            }
            planned.push(policy.key.clone());
        }
        self.planned = planned;

        // A forged packet may harm a pod of any node.
        let has_policies = !(table.is_empty() && self.selecting.is_empty());
        let bridge_filter = has_policies.then(|| BridgeFilter {
            range,
            no_ingress: table.isolated(Direction::Ingress),
            no_egress: table.isolated(Direction::Egress),
        });
        ipv6.isolated =
            table.isolated(Direction::Egress).iter().map(|member| Member::unpack(*member).address).collect();
        PolicyPlan { table, bridge_filter, freed: mem::take(&mut self.freed), ipv6 }
    }
}

fn isolation(set: &PolicySet, pod: &LocalPod) -> Isolation {
    if pod.namespace.is_empty() {
        // Any policy may select this pod.
        return pod.retained_isolation.or(Isolation { ingress: !set.is_empty(), egress: !set.is_empty() });
    }
    let selecting =
        set.in_namespace(&pod.namespace).filter(|policy| !policy.message.is_for_trial() && policy.selects(&pod.labels));
    selecting.fold(pod.retained_isolation, |sum, policy| {
        sum.or(Isolation { ingress: policy.message.isolates_ingress, egress: policy.message.isolates_egress })
    })
}
