//! Schedules pods that use PVCs. minipod's built-in volumes are node-local directories, so a
//! pod must run on the node that has its data. It stays pending while one of its PVCs is missing, lost, unbound, being
//! deleted, or in exclusive use by another pod.
//!
//! The planner, which chooses nodes, knows nothing about PVCs. This module therefore hands it a modified pod: with a
//! node affinity for the node that has the data, or with a scheduling gate until the PVC is available. The planner also
//! gets the names of PVCs that have no node yet, because members of a pod group (gang) that share one must run on the
//! same node. Such a pod also prefers the nodes that will not store the backups of these PVCs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use minipod_client::cache::Delta;
use minipod_component_base::hash::fnv1a;
use minipod_proto::v1::{
    LabelSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolumeClaim, Pod, PodAffinityTerm,
    PodSchedulingGate, PreferredSchedulingTerm,
};
use minipod_proto::{Resource, claims, scheduling, templates};
use minipod_volume_binding::host_claims;

use crate::plan::requirements::{DATA_NODES, VOLUME_CONFLICTS, VolumeConflicts};
use crate::volumes::{self, VolumeConstraints, Volumes};

/// All PVCs, and the pods that use them.
#[derive(Debug, Default)]
pub struct Claims {
    /// Where each PVC's data is, by `namespace/name`.
    locations: BTreeMap<String, DataLocation>,
    /// For each PVC, the bound pods that use it and have not terminated. The outer key is the PVC's `namespace/name`,
    /// the inner key is the pod's uid, and the value is the pod's name.
    users: BTreeMap<String, BTreeMap<String, String>>,
    /// The PVCs of each pod in `users`, by the pod's uid. The last state of a deleted pod may lack its volumes.
    claims_of_users: HashMap<String, Vec<String>>,
    /// The pending pods with PVCs, by uid.
    pods: HashMap<String, Waiting>,
    pub(crate) volumes: Volumes,
}

/// The node that has a PVC's data.
#[derive(Debug, Clone, PartialEq, Eq)]
enum DataLocation {
    /// No node has data yet. The data will be on the node of the first pod that is bound with the PVC. These nodes are
    /// to store its backups.
    Undecided(Vec<String>),
    /// The data is on this node.
    Node(String),
    /// The data was on this node, but the node has been deleted or lacks the data.
    Lost(String),
    /// The PVC is being deleted, so no new pod may use it.
    Deleting,
    /// The PVC is locked while its data is moved or restored. The string is the message for users.
    Locked(String),
    /// The PVC is backed by a PersistentVolume, not a node-local directory. [`Volumes`] knows which nodes can use it.
    Volume,
}

/// A pending pod that uses PVCs.
#[derive(Debug)]
struct Waiting {
    pod: Arc<Pod>,
    /// A user-facing message that says why one of the pod's PVCs is unavailable; empty if all are available.
    claim_problem: String,
    /// A user-facing message that lists the nodes that hold the pod's volume data; empty if there are none yet.
    location: String,
    constraints: VolumeConstraints,
}

/// A pod as it is passed to the planner.
#[derive(Debug)]
pub struct PlannerPod<'a> {
    /// The pod, with the node affinity and the scheduling gate that its PVCs require.
    pub pod: Cow<'a, Pod>,
    /// Why one of the pod's PVCs is unavailable, unless that has already been reported.
    pub claim_problem: Option<String>,
    /// Names of the pod's PVCs that have no data on any node yet.
    pub undecided: Vec<String>,
    /// Whether the planner treated the pod as bound while its volumes were being provisioned, and must now undo that.
    pub ends_reservation: bool,
}

impl DataLocation {
    fn of(claim: &PersistentVolumeClaim) -> DataLocation {
        if claim.meta().deletion_timestamp.is_some() {
            return DataLocation::Deleting;
        }

        // An unreadable record may hold a lock.
        let data = match claim.data() {
            Ok(data) => data,
            Err(error) => return DataLocation::Locked(error.to_string()),
        };
        if let Some(why) = data.why_held(claim.name()) {
            return DataLocation::Locked(why);
        }

        match claim.node() {
            Some(node) if claim.is_lost() => DataLocation::Lost(node.to_owned()),
            Some(node) => DataLocation::Node(node.to_owned()),
            None if claim.is_directory() => DataLocation::Undecided(data.backup_nodes),
            None => DataLocation::Volume,
        }
    }
}

/// Whether a pod must go through [`Claims::for_planner`].
pub(crate) fn has_storage(pod: &Pod) -> bool {
    !claims::of_pod(pod).is_empty() || minipod_volume_binding::has_own_storage(pod)
}

impl Claims {
    /// Applies a PVC change. If its data location has changed, returns the waiting pods that use the PVC.
    pub fn apply(&mut self, delta: Delta<PersistentVolumeClaim>) -> Vec<Arc<Pod>> {
        self.volumes.apply_claim(&delta);
        let (claim, location) = match delta {
            Delta::Added(claim) | Delta::Modified { new: claim, .. } => {
                let location = DataLocation::of(&claim);
                (claim, Some(location))
            }
            Delta::Deleted(claim) => (claim, None),
            Delta::Synced { .. } => return Vec::new(),
        };

        let key = claim.key();
        let before = match location.clone() {
            Some(location) => self.locations.insert(key.clone(), location),
            None => self.locations.remove(&key),
        };
        let is_same = before == location && location != Some(DataLocation::Volume);
        if is_same { Vec::new() } else { self.pods_waiting_for(&[key]) }
    }

    /// Records whether a changed or deleted (`is_deleted`) pod uses its PVCs. If the pod has just acquired or released
    /// a `ReadWriteOncePod` or `hostPath` PVC, returns the pods that wait for that PVC.
    pub fn record_user(&mut self, pod: &Pod, is_deleted: bool) -> Vec<Arc<Pod>> {
        let is_user = pod.node_name().is_some() && !pod.is_terminal() && !is_deleted;
        let keys = self.claims_of_users.remove(pod.uid()).unwrap_or_else(|| keys(pod));
        if is_user && !keys.is_empty() {
            self.claims_of_users.insert(pod.uid().to_owned(), keys.clone());
        }
        if !self.pods.contains_key(pod.uid()) {
            self.volumes.set_claim_usage(pod.uid(), pod.node_name().filter(|_| is_user), &keys);
        }

        let mut changed = Vec::new();
        for key in keys {
            let users = self.users.entry(key.clone()).or_default();
            let has_changed = match is_user {
                true => users.insert(pod.uid().to_owned(), pod.name().to_owned()).is_none(),
                false => users.remove(pod.uid()).is_some(),
            };

            if users.is_empty() {
                self.users.remove(&key);
            }
            if has_changed && (self.volumes.is_for_one_pod(&key) || self.volumes.path_without_node(&key).is_some()) {
                changed.push(key);
            }
        }

        if changed.is_empty() { Vec::new() } else { self.pods_waiting_for(&changed) }
    }

    /// Whether [`Claims::outdated`] may find a pod.
    pub(crate) fn may_be_outdated(&self) -> bool {
        self.volumes.has_changed && !self.pods.is_empty()
    }

    /// The pending pods whose volume constraints have changed: the allowed nodes, or the reason for waiting.
    pub(crate) fn outdated(&mut self) -> Vec<Arc<Pod>> {
        self.volumes.has_changed = false;
        let outdated =
            self.pods.values().filter(|it| it.constraints != self.volumes.constraints(&it.pod, &keys(&it.pod)));
        outdated.map(|waiting| Arc::clone(&waiting.pod)).collect()
    }

    /// Whether this pending pod keeps resources reserved on a node while its volumes are provisioned.
    pub(crate) fn may_reserve(&self, uid: &str) -> bool {
        self.pods.get(uid).is_some_and(|waiting| volumes::may_reserve(&waiting.pod))
    }

    /// The pods without a node that use one of these PVCs.
    fn pods_waiting_for(&self, claims: &[String]) -> Vec<Arc<Pod>> {
        let uses_any = |pod: &Pod| keys(pod).iter().any(|key| claims.contains(key));
        self.pods.values().filter(|waiting| uses_any(&waiting.pod)).map(|waiting| Arc::clone(&waiting.pod)).collect()
    }

    /// The reason why the `ReadWriteOncePod` PVC `key` is unavailable. `None` if no pod uses the PVC, or if several
    /// pods may use it.
    fn in_use_reason(&self, key: &str, name: &str) -> Option<String> {
        let user = self.users.get(key).filter(|_| self.volumes.is_for_one_pod(key))?.values().next()?;
        Some(claims::taken(name, user))
    }

    /// Keeps the pods of a `hostPath` volume on one node, until a host claim does. Returns the node, if one of them is
    /// bound.
    fn keep_with_other_users(&self, pod: &mut Pod, key: &str) -> Option<&str> {
        let path = self.volumes.path_without_node(key)?;
        if host_claims::referenced_by(pod).is_some() || host_claims::is_shared_by(pod, &path) {
            return None;
        }

        let users = self.users.get(key).into_iter().flat_map(BTreeMap::keys);
        let nodes = BTreeSet::from_iter(users.filter_map(|uid| self.volumes.node_of(uid)));
        if nodes.is_empty() {
            join_first_pods(pod, key);
        }

        let node =
            nodes.first().copied().filter(|node| nodes.len() == 1 && !host_claims::names_other_node(pod, node))?;
        require_node(pod, node);
        Some(node)
    }

    /// The nodes that should not get the data of the new PVC `key`. A StatefulSet's replicas still spread: the nodes of
    /// the other replicas' PVCs are no better than those with the backups.
    fn nodes_to_avoid(&self, pod: &Pod, key: &str, backup_nodes: &[String]) -> Vec<String> {
        let mut nodes = backup_nodes.to_vec();
        if nodes.is_empty() || !pod.meta().labels.contains_key(templates::POD_INDEX) {
            return nodes;
        }

        let stem = key.trim_end_matches(|letter: char| letter.is_ascii_digit());
        let siblings = self.locations.range(stem.to_owned()..).take_while(|(other, _)| other.starts_with(stem));
        for (_, location) in siblings {
            if let DataLocation::Node(node) = location {
                nodes.push(node.clone());
            }
        }

        nodes
    }

    /// Returns the pod with the node affinity or the scheduling gate that its PVCs require. If the pod has PVCs and no
    /// node, also records it as waiting.
    pub fn for_planner<'a>(&mut self, pod: &'a Arc<Pod>) -> PlannerPod<'a> {
        if !has_storage(pod) || pod.node_name().is_some() || pod.is_terminal() {
            self.forget(pod.uid());
            return PlannerPod {
                pod: Cow::Borrowed(pod),
                claim_problem: None,
                undecided: Vec::new(),
                ends_reservation: false,
            };
        }

        let constraints = self.volumes.constraints(pod, &keys(pod));
        self.volumes.set_claim_usage(pod.uid(), constraints.reservation.as_deref(), &keys(pod));
        let mut modified = Pod::clone(pod);
        let mut claim_problem = String::new();
        let mut in_use_problem = None;
        let mut locations_text = Vec::new();
        let mut open = Vec::new();
        let mut avoided = BTreeSet::new();

        for name in &claims::all_of_pod(pod) {
            let key = format!("{}/{name}", pod.namespace());
            let location = self.locations.get(&key);
            if matches!(location, Some(DataLocation::Undecided(_) | DataLocation::Node(_) | DataLocation::Volume))
                && let Some(reason) = self.in_use_reason(&key, name)
            {
                // A PVC that is missing or being deleted takes precedence over this reason.
                in_use_problem.get_or_insert(reason);
                continue;
            }

            let problem = match location {
                Some(DataLocation::Undecided(backup_nodes)) => {
                    avoided.extend(self.nodes_to_avoid(pod, &key, backup_nodes));
                    open.push(name.to_owned());
                    continue;
                }
                Some(DataLocation::Node(node)) => {
                    require_node(&mut modified, node);
                    locations_text.push(data_location(name, node));
                    continue;
                }
                Some(DataLocation::Deleting) => format!("persistentvolumeclaim {name:?} is being deleted"),
                Some(DataLocation::Locked(why)) => why.clone(),
                Some(DataLocation::Lost(node)) => claims::lost(name, node),
                Some(DataLocation::Volume) => {
                    let node = self.keep_with_other_users(&mut modified, &key);
                    locations_text.extend(node.map(|node| data_location(name, node)));
                    continue;
                }
                None if claims::is_ephemeral(pod, name) => {
                    format!("the persistentvolumeclaim {name:?} of an ephemeral volume is not created yet")
                }
                None => format!("persistentvolumeclaim {name:?} not found"),
            };
            if claim_problem.is_empty() {
                claim_problem = problem;
            }
        }

        if claim_problem.is_empty() {
            claim_problem = in_use_problem.or_else(|| constraints.wait.clone()).unwrap_or_default();
        }

        avoid_nodes(&mut modified, avoided);
        refuse_nodes(&mut modified, &constraints.refusals);
        let had_reservation = self.pods.get(pod.uid()).is_some_and(|before| before.constraints.reservation.is_some());
        let ends_reservation = had_reservation && constraints.reservation.is_none();
        if let Some(node) = &constraints.reservation {
            modified.spec_mut().node_name.clone_from(node);
        } else if !claim_problem.is_empty() {
            modified.spec_mut().scheduling_gates.push(PodSchedulingGate { name: claim_problem.clone() });
        }

        let waiting = Waiting {
            pod: Arc::clone(pod),
            claim_problem: claim_problem.clone(),
            location: locations_text.join(", "),
            constraints,
        };
        let before = self.pods.insert(pod.uid().to_owned(), waiting);

        // A pod with its own scheduling gates waits because of those gates, so the PVC problem is not reported yet.
        let is_gated = |pod: &Pod| !pod.spec().scheduling_gates.is_empty();
        let was_reported = before.is_some_and(|before| before.claim_problem == claim_problem && !is_gated(&before.pod));
        let needs_report = !claim_problem.is_empty() && !is_gated(pod) && !was_reported;
        PlannerPod {
            pod: Cow::Owned(modified),
            claim_problem: needs_report.then_some(claim_problem),
            undecided: open,
            ends_reservation,
        }
    }

    /// Explains how PVCs keep a pod pending; empty if they do not. Users need this message, because the planner's own
    /// reasons refer to a gate or affinity that they never wrote.
    pub fn waiting_reason(&self, uid: &str) -> &str {
        let Some(waiting) = self.pods.get(uid) else { return "" };
        if waiting.claim_problem.is_empty() { &waiting.location } else { &waiting.claim_problem }
    }

    /// For `minictl fit`, a scheduling dry run for pods that do not exist yet: pins a pod to the node that has the data
    /// of its PVCs. Ignores missing PVCs, because the user may create them together with the pod.
    pub fn pin_to_data(&self, pod: &mut Pod) {
        let constraints = self.volumes.constraints(pod, &keys(pod));
        refuse_nodes(pod, &constraints.refusals);
        for key in keys(pod) {
            if let Some(DataLocation::Node(node) | DataLocation::Lost(node)) = self.locations.get(&key) {
                require_node(pod, node);
            }
        }
    }

    /// A message that says which of a pending pod's PVCs is unavailable, and why; `None` if all are available.
    pub fn missing_claim(&self, uid: &str) -> Option<&str> {
        self.pods
            .get(uid)
            .map(|waiting| waiting.claim_problem.as_str())
            .filter(|claim_problem| !claim_problem.is_empty())
    }

    /// Stops tracking a pod that has been bound or deleted.
    pub fn forget(&mut self, uid: &str) {
        self.pods.remove(uid);
    }
}

/// The pod's PVCs, as `namespace/name`.
fn keys(pod: &Pod) -> Vec<String> {
    claims::all_of_pod(pod).into_iter().map(|name| format!("{}/{name}", pod.namespace())).collect()
}

fn refuse_nodes(pod: &mut Pod, refusals: &VolumeConflicts) {
    if !refusals.is_empty() {
        pod.meta_mut().annotations.insert(VOLUME_CONFLICTS.to_owned(), serde_json::json!(refusals).to_string());
    }
}

/// Restricts the pod to one node. Node affinity terms are ORed, so every term must require the node.
fn require_node(pod: &mut Pod, node: &str) {
    pod.meta_mut().annotations.entry(DATA_NODES.to_owned()).or_default().extend([node, " "]);
    let on_node = NodeSelectorRequirement {
        key: scheduling::FIELD_NODE_NAME.to_owned(),
        operator: "In".to_owned(),
        values: vec![node.to_owned()],
    };

    let affinity = pod.spec_mut().affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    let terms =
        &mut affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default().node_selector_terms;
    if terms.is_empty() {
        terms.push(NodeSelectorTerm { match_fields: vec![on_node], ..NodeSelectorTerm::default() });
        return;
    }

    // An empty term matches no node, and must not begin to match this one.
    let stated = terms.iter_mut().filter(|term| **term != NodeSelectorTerm::default());
    stated.for_each(|term| term.match_fields.push(on_node.clone()));
}

fn data_location(claim: &str, node: &str) -> String {
    format!("the data of persistentvolumeclaim {claim:?} is on {node}")
}

/// Gives the pending pods of a PVC an affinity for each other, because the planner places several before one is bound.
fn join_first_pods(pod: &mut Pod, key: &str) {
    let label = format!("minipod.dev/volume-{:016x}", fnv1a(key.bytes()));
    let selector = LabelSelector { match_labels: [(label.clone(), String::new())].into(), ..LabelSelector::default() };
    pod.meta_mut().labels.insert(label, String::new());

    let topology_key = "kubernetes.io/hostname".to_owned();
    let term = PodAffinityTerm { label_selector: Some(selector), topology_key, ..PodAffinityTerm::default() };
    let affinity = pod.spec_mut().affinity.get_or_insert_default().pod_affinity.get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution.push(term);
}

/// Makes a pod prefer all other nodes. That would outrank its own preferences, so a pod with any stays as it is.
fn avoid_nodes(pod: &mut Pod, nodes: BTreeSet<String>) {
    if nodes.is_empty() || has_preferences(pod) {
        return;
    }

    let match_fields = nodes.into_iter().map(|node| NodeSelectorRequirement {
        key: scheduling::FIELD_NODE_NAME.to_owned(),
        operator: "NotIn".to_owned(),
        values: vec![node],
    });
    let preference = NodeSelectorTerm { match_fields: match_fields.collect(), ..NodeSelectorTerm::default() };

    let affinity = pod.spec_mut().affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    let term = PreferredSchedulingTerm { weight: 1, preference: Some(preference) };
    affinity.preferred_during_scheduling_ignored_during_execution.push(term);
}

fn has_preferences(pod: &Pod) -> bool {
    let spreads = pod.spec().topology_spread_constraints.iter().any(|rule| rule.when_unsatisfiable == "ScheduleAnyway");
    let Some(affinity) = &pod.spec().affinity else { return spreads };

    spreads
        || affinity.node_affinity.iter().any(|all| !all.preferred_during_scheduling_ignored_during_execution.is_empty())
        || affinity.pod_affinity.iter().any(|all| !all.preferred_during_scheduling_ignored_during_execution.is_empty())
        || affinity
            .pod_anti_affinity
            .iter()
            .any(|all| !all.preferred_during_scheduling_ignored_during_execution.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use minipod_proto::v1::Time;

    fn pod(claims: &[&str]) -> Arc<Pod> {
        let volumes: String = claims
            .iter()
            .map(|name| format!("  - {{name: {name}, persistentVolumeClaim: {{claimName: {name}}}}}\n"))
            .collect();
        let text = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: p, namespace: n, uid: u}}\nspec:\n  containers: [{{name: c, image: x}}]\n  volumes:\n{volumes}"
        );
        let objects = minipod_proto::manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
        Arc::new(objects[0].as_pod().expect("a pod").clone())
    }

    fn claim(name: &str, node: Option<&str>) -> Arc<PersistentVolumeClaim> {
        let mut claim = PersistentVolumeClaim::default();
        claim.place(node);
        (claim.meta_mut().name, claim.meta_mut().namespace) = (name.to_owned(), "n".to_owned());
        Arc::new(claim)
    }

    fn allows(modified: &PlannerPod<'_>, node: &str) -> bool {
        scheduling::node_matches(modified.pod.spec(), &BTreeMap::new(), node)
    }

    #[test]
    fn volume_node_affinity_does_not_make_an_empty_term_match() {
        let mut pod = Pod::clone(&pod(&["a"]));
        let affinity = pod.spec_mut().affinity.get_or_insert_default().node_affinity.get_or_insert_default();
        let required = affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default();
        required.node_selector_terms.push(NodeSelectorTerm::default());
        require_node(&mut pod, "x");
        assert!(!scheduling::node_matches(pod.spec(), &BTreeMap::new(), "x"));
    }

    #[test]
    fn a_pod_waits_while_the_record_of_its_claim_is_unreadable() {
        let mut damaged = PersistentVolumeClaim::clone(&claim("a", Some("x")));
        damaged.meta_mut().annotations.insert(minipod_proto::volume_data::ANNOTATION.into(), "{".into());
        let mut claims = Claims::default();
        claims.apply(Delta::Added(Arc::new(damaged)));

        let problem = claims.for_planner(&pod(&["a"])).claim_problem.expect("the pod waits");
        assert!(problem.contains("is unreadable"), "{problem}");
    }

    #[test]
    fn the_first_pod_of_a_claim_prefers_nodes_without_its_backups() {
        let mut new = PersistentVolumeClaim::clone(&claim("data-db-1", None));
        new.change_data(|data| data.backup_nodes = vec!["z".to_owned()]).expect("no record yet");
        let mut claims = Claims::default();
        claims.apply(Delta::Added(Arc::new(new)));
        claims.apply(Delta::Added(claim("data-db-0", Some("x"))));

        let single = Pod::clone(&pod(&["data-db-1"]));
        let mut replica = single.clone();
        replica.meta_mut().labels.insert(templates::POD_INDEX.to_owned(), "1".to_owned());
        let mut choosy = single.clone();
        avoid_nodes(&mut choosy, ["y".to_owned()].into());

        for (pod, want) in [(single, vec!["z"]), (replica, vec!["x", "z"]), (choosy, vec!["y"])] {
            let pod = Arc::new(pod);
            let modified = claims.for_planner(&pod);
            let affinity = modified.pod.spec().affinity.as_ref().and_then(|all| all.node_affinity.as_ref());
            let terms = &affinity.expect("an affinity").preferred_during_scheduling_ignored_during_execution;
            let fields = terms.iter().flat_map(|term| &term.preference).flat_map(|term| &term.match_fields);

            assert_eq!(Vec::from_iter(fields.map(|field| field.values[0].as_str())), want);
            assert!(allows(&modified, "z"), "it is only a preference");
        }
    }

    #[test]
    fn a_pod_waits_for_its_claims_and_follows_their_data() {
        let mut claims = Claims::default();
        let pod = pod(&["a", "b"]);
        let modified = claims.for_planner(&pod);
        assert_eq!(modified.claim_problem.as_deref(), Some("persistentvolumeclaim \"a\" not found"));
        assert_eq!(modified.pod.spec().scheduling_gates.len(), 1);
        assert!(claims.for_planner(&pod).claim_problem.is_none(), "it is told once");
        assert_eq!(claims.missing_claim("u"), Some("persistentvolumeclaim \"a\" not found"));

        assert_eq!(claims.apply(Delta::Added(claim("other", None))).len(), 0);
        assert_eq!(claims.apply(Delta::Added(claim("a", None))).len(), 1);
        assert_eq!(claims.for_planner(&pod).claim_problem.as_deref(), Some("persistentvolumeclaim \"b\" not found"));
        claims.apply(Delta::Added(claim("b", None)));
        let modified = claims.for_planner(&pod);
        assert!(modified.claim_problem.is_none() && modified.pod.spec().scheduling_gates.is_empty());
        assert!(allows(&modified, "x") && allows(&modified, "y"));
        assert_eq!(modified.undecided, ["a", "b"]);
        assert_eq!(claims.missing_claim("u"), None);

        let change = || Delta::Modified { old: claim("b", None), new: claim("b", Some("x")) };
        assert_eq!(claims.apply(change()).len(), 1);
        assert_eq!(claims.apply(change()).len(), 0, "nothing new");
        let modified = claims.for_planner(&pod);
        assert!(allows(&modified, "x") && !allows(&modified, "y"));
        assert_eq!(claims.waiting_reason("u"), "the data of persistentvolumeclaim \"b\" is on x");
        let mut guest = Pod::clone(&pod);
        claims.pin_to_data(&mut guest);
        assert!(!scheduling::node_matches(guest.spec(), &BTreeMap::new(), "y"));

        let mut ending = PersistentVolumeClaim::clone(&claim("b", Some("x")));
        ending.meta_mut().deletion_timestamp = Some(Time::from_unix(1, 0));
        claims.apply(Delta::Modified { old: claim("b", Some("x")), new: Arc::new(ending) });
        assert_eq!(
            claims.for_planner(&pod).claim_problem.as_deref(),
            Some("persistentvolumeclaim \"b\" is being deleted")
        );
        assert_eq!(claims.waiting_reason("u"), "persistentvolumeclaim \"b\" is being deleted");

        let mut bound = Pod::clone(&pod);
        bound.spec_mut().node_name = "x".to_owned();
        assert!(claims.for_planner(&Arc::new(bound)).pod.spec().scheduling_gates.is_empty());
        assert!(
            claims.apply(Delta::Deleted(claim("a", None))).is_empty() && claims.waiting_reason("u").is_empty(),
            "it has its place"
        );
    }

    #[test]
    fn a_pod_waits_while_its_claim_is_lost() {
        let mut claims = Claims::default();
        let pod = pod(&["a"]);
        let mut lost = PersistentVolumeClaim::clone(&claim("a", Some("x")));
        lost.mark_lost();
        claims.apply(Delta::Added(Arc::new(lost)));

        let modified = claims.for_planner(&pod);
        assert_eq!(modified.claim_problem, Some(claims::lost("a", "x")));
        assert_eq!(modified.pod.spec().scheduling_gates.len(), 1);
        assert_eq!(claims.apply(Delta::Added(claim("a", Some("x")))).len(), 1);
        assert!(claims.for_planner(&pod).pod.spec().scheduling_gates.is_empty());
    }

    #[test]
    fn a_pod_waits_if_its_pvc_is_not_directory_backed() {
        let mut claims = Claims::default();
        let mut nfs_claim = PersistentVolumeClaim::clone(&claim("a", None));
        nfs_claim.spec.get_or_insert_default().storage_class_name = "nfs".to_owned();
        claims.apply(Delta::Added(Arc::new(nfs_claim)));
        let pod = pod(&["a"]);
        let modified = claims.for_planner(&pod);
        assert!(modified.claim_problem.is_some_and(|why| why.contains("class \"nfs\" does not exist")));
        assert_eq!(modified.pod.spec().scheduling_gates.len(), 1);
    }

    #[test]
    fn a_pod_keeps_its_reservation_until_the_provisioner_releases_the_node() {
        let mut claims = Claims::default();
        let class = serde_json::json!({
            "provisioner": "p",
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowedTopologies": [{"matchLabelExpressions": [{"key": "zone", "values": ["a"]}]}],
        });
        let document = minipod_proto::v1::Document::from_json(class).ok();
        let kind = minipod_proto::Kind::StorageClass;
        claims.volumes.apply(crate::storage_watch::Change { kind, key: "late".into(), document });

        let mut late = PersistentVolumeClaim::clone(&claim("a", None));
        late.spec.get_or_insert_default().storage_class_name = "late".to_owned();
        late.select_node("x");
        late.meta_mut().annotations.insert(minipod_volume_binding::SELECTED_FOR.into(), "u".into());
        claims.apply(Delta::Added(Arc::new(late.clone())));

        let pod = pod(&["a"]);
        let mut member = Pod::clone(&pod);
        member.meta_mut().annotations.insert(crate::plan::requirements::GROUP.into(), "g".into());
        assert_eq!(claims.for_planner(&Arc::new(member)).pod.node_name(), None);
        assert_eq!(claims.for_planner(&pod).pod.node_name(), Some("x"));

        for (pods, effect, want) in [("1", "PreferNoSchedule", true), ("1", "NoSchedule", false), ("0", "", false)] {
            let mut node = minipod_proto::v1::Node::default();
            node.meta_mut().name = "x".into();
            node.status_mut().allocatable.insert("pods".into(), pods.into());
            node.spec_mut().taints.push(minipod_proto::v1::Taint { effect: effect.into(), ..Default::default() });
            let node = Arc::new(node);
            claims.volumes.apply_node(&Delta::Added(Arc::clone(&node)));
            assert_eq!(claims.volumes.constraints(&pod, &[late.key()]).reservation.is_some(), want, "{pods} {effect}");
            claims.volumes.apply_node(&Delta::Deleted(node));
        }

        late.meta_mut().annotations.remove(claims::SELECTED_NODE);
        assert_eq!(claims.apply(Delta::Added(Arc::new(late))).len(), 1);
        let free = claims.for_planner(&pod);
        assert!(free.ends_reservation && *free.pod == *pod);
        assert!(claims.outdated().is_empty());

        claims.volumes.apply_node(&Delta::Added(Arc::default()));
        assert_eq!(claims.outdated().len(), 1, "the class does not allow the new node");
    }

    #[test]
    fn an_explanation_cites_the_volume_location_instead_of_affinity() {
        use crate::plan::{Core, Event, NodeInfo, PodInfo, Profile};
        let mut core = Core::new(Profile::Spread);
        for name in ["x", "y"] {
            let mut node = minipod_proto::v1::Node::default();
            node.meta_mut().name = name.to_owned();
            node.spec_mut().unschedulable = name == "x";
            core.apply(Event::Node(NodeInfo::new(&node).expect("a node")));
        }

        let mut claims = Claims::default();
        claims.apply(Delta::Added(claim("a", Some("x"))));
        let info = PodInfo::new(&claims.for_planner(&pod(&["a"])).pod).expect("a pod");
        let id = core.upsert_pod(info).expect("an id");
        let why = core.explain(id);
        let wanted = "0/2 nodes are available: x: marked unschedulable; y: the data of its volume is on x";
        assert_eq!(why.to_string(), wanted);
        assert_eq!(core.remedies(id, &why).0[1].text, "");
    }

    #[test]
    fn a_read_write_once_pod_pvc_blocks_others_until_its_pod_terminates() {
        let mut one = PersistentVolumeClaim::clone(&claim("a", Some("x")));
        one.spec.get_or_insert_default().access_modes = vec![claims::ONE_POD.to_owned()];
        let mut claims = Claims::default();
        let next = pod(&["a"]);
        claims.apply(Delta::Added(Arc::new(one)));
        assert!(claims.for_planner(&next).claim_problem.is_none(), "it is free");

        let mut user = Pod::clone(&next);
        (user.meta_mut().uid, user.meta_mut().name) = ("first".to_owned(), "db-0".to_owned());
        user.spec_mut().node_name = "x".to_owned();
        assert_eq!(claims.record_user(&user, false).len(), 1, "the next one is looked at anew");
        assert!(claims.record_user(&user, false).is_empty(), "nothing new");

        let claim_problem = claims.for_planner(&next).claim_problem.expect("told");
        assert!(claim_problem.contains("\"a\" is used by pod \"db-0\""), "{claim_problem}");
        assert_eq!(claims.waiting_reason("u"), claim_problem);

        let without_spec = Pod { metadata: user.metadata.clone(), ..Pod::default() };
        assert_eq!(claims.record_user(&without_spec, true).len(), 1, "the watch has missed the deletion");
        claims.record_user(&user, false);
        user.status_mut().phase = "Succeeded".to_owned();
        assert_eq!(claims.record_user(&user, false).len(), 1);
        assert!(claims.for_planner(&next).pod.spec().scheduling_gates.is_empty());
        assert!(claims.record_user(&user, true).is_empty());
    }

    #[test]
    fn claim_problems_are_reported_once_the_gates_are_removed() {
        let mut claims = Claims::default();
        let open = pod(&["a"]);
        let mut gated = Pod::clone(&open);
        gated.spec_mut().scheduling_gates.push(PodSchedulingGate { name: "example.com/wait".to_owned() });
        let gated = Arc::new(gated);
        assert!(claims.for_planner(&gated).claim_problem.is_none());
        assert!(claims.for_planner(&open).claim_problem.is_some());
        assert!(claims.for_planner(&open).claim_problem.is_none(), "once");
    }
}
