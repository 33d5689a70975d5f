//! Finds the PVCs that must stay together: all PVCs of a pod, and all pods of these PVCs.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::ClusterView;
use minipod_decisions::consumers::{self, ClaimUsers};
use minipod_proto::{
    Kind, Resource,
    annotation_record::RecordError,
    claims, templates,
    v1::{PersistentVolumeClaim as Claim, Pod},
};
use minipod_volume_binding::{
    anchor::{HostPathAnchor, moves_with_app},
    budgets::BudgetConflict,
    host_claims::{HostClaim, PathWorkload, is_host_claim, user_key},
};

use crate::RecordedClaim;

/// PVCs of one node, and the pods that use them.
#[derive(Debug, Clone, Default)]
pub struct ClaimGroup {
    /// Sorted by name.
    pub claims: Vec<RecordedClaim>,
    /// The pods that have not terminated, bound or not, and placeholders for the pods that sleeping (scaled-to-zero)
    /// workloads will get.
    pub pods: Vec<Pod>,
    /// Set if the group lacks a PVC that may belong to it, because that PVC's record is unreadable.
    pub unreadable: Option<RecordError>,
}

impl ClaimGroup {
    /// The group that contains `first`. Excludes PVCs on other nodes, and those for which `counts` returns false.
    pub fn around(
        view: &dyn ClusterView,
        first: &RecordedClaim,
        counts: impl Fn(&RecordedClaim) -> bool,
    ) -> ClaimGroup {
        let namespace = first.namespace();
        let mut rest = ClaimUsers::new(view, namespace);
        let mut members = BTreeMap::from([(first.name().to_owned(), first.clone())]);
        let mut group = ClaimGroup::default();
        let mut open = vec![first.name().to_owned()];

        while let Some(next) = open.pop() {
            let found = rest.take(&next);
            for name in found.iter().flat_map(claims::of_pod) {
                if !members.contains_key(name)
                    && let Some(claim) = group.read_neighbour(view, first, name)
                    && counts(&claim)
                {
                    members.insert(name.to_owned(), claim);
                    open.push(name.to_owned());
                }
            }
            group.pods.extend(found);
        }

        ClaimGroup { claims: members.into_values().collect(), ..group }
    }

    /// The PVC with this name, if it is on the node of `first`. Remembers one with an unreadable record.
    fn read_neighbour(&mut self, view: &dyn ClusterView, first: &RecordedClaim, name: &str) -> Option<RecordedClaim> {
        let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", first.namespace()))?;
        let claim = stored.as_claim().filter(|claim| claim.node() == first.node())?;

        match RecordedClaim::read(claim) {
            Ok(claim) => Some(claim),
            Err(error) => {
                self.unreadable = Some(error);
                None
            }
        }
    }

    /// The group, for a job that must not leave any of its PVCs behind.
    ///
    /// # Errors
    /// If a PVC that may belong to the group has an unreadable record.
    pub fn complete(self) -> Result<ClaimGroup, RecordError> {
        match self.unreadable {
            Some(error) => Err(error),
            None => Ok(self),
        }
    }

    /// The directories that the pods of `first` need on one node. A host claim counts only if it keeps them there.
    pub fn tied_to(view: &dyn ClusterView, first: &RecordedClaim) -> ClaimGroup {
        let mut group = ClaimGroup::around(view, first, |claim| claim.is_directory() && !is_host_claim(claim));
        let workloads = Vec::from_iter(group.pods.iter().map(|pod| PathWorkload::of(pod, view).key));

        group.add_host_claims(view, &workloads);
        group
    }

    /// Adds those that pin one of the workloads with these keys to the group's node.
    fn add_host_claims(&mut self, view: &dyn ClusterView, workloads: &[String]) {
        let Some(first) = self.claims.first().cloned() else { return };
        for own in HostClaim::list(view, first.namespace()) {
            let pins = workloads.iter().filter_map(|key| own.users.get(key)).any(|user| user.is_pinned);
            let is_member = self.claims.iter().any(|claim| claim.uid() == own.claim.uid());
            // Without its list of users, a host claim may pin any workload with a host path.
            let may_pin = own.users.is_empty() && own.unreadable.is_some() && self.has_host_path();
            if (pins || may_pin)
                && !is_member
                && let Some(claim) = self.read_neighbour(view, &first, own.claim.name())
            {
                self.claims.push(claim);
            }
        }

        self.claims.sort_by(|left, right| left.name().cmp(right.name()));
    }

    /// A group without pods may belong to a workload that has a host path.
    fn has_host_path(&self) -> bool {
        let mut volumes = self.pods.iter().flat_map(|pod| &pod.spec().volumes);

        self.pods.is_empty() || volumes.any(|volume| volume.host_path.is_some())
    }

    /// The PVCs that move with `first`. A workload without pods could never start again with PVCs on two nodes.
    pub fn moving(view: &dyn ClusterView, first: &RecordedClaim) -> ClaimGroup {
        let mut group = ClaimGroup::tied_to(view, first);
        let templates =
            if group.pods.is_empty() { consumers::idle_templates(view, &group.stored_claims()) } else { Vec::new() };
        for name in BTreeSet::from_iter(templates.iter().flat_map(claims::of_pod)) {
            let Some(claim) = group.read_neighbour(view, first, name) else { continue };
            // The move must not stop another workload's pods.
            let is_idle = ClaimGroup::of(view, vec![claim.clone()]).pods.is_empty();
            if is_idle && name != first.name() && claim.is_directory() {
                group.claims.push(claim);
            }
        }

        group.add_host_claims(view, &Vec::from_iter(templates.iter().map(key_of_workload)));
        group
    }

    /// All directories that the namespace has on the node of `first`.
    pub fn of_app(view: &dyn ClusterView, first: &RecordedClaim) -> ClaimGroup {
        let mut found = ClaimGroup::without_pods(vec![first.clone()]);
        for stored in view.list(Kind::PersistentVolumeClaim, first.namespace()) {
            let Some(claim) = stored.as_claim() else { continue };
            if claim.uid() != first.uid()
                && moves_with_app(claim)
                && let Some(claim) = found.read_neighbour(view, first, claim.name())
            {
                found.claims.push(claim);
            }
        }

        found.claims.sort_by(|left, right| left.name().cmp(right.name()));
        ClaimGroup { unreadable: found.unreadable, ..ClaimGroup::of(view, found.claims) }
    }

    /// Exactly these PVCs of one namespace, with their pods.
    pub fn of(view: &dyn ClusterView, members: Vec<RecordedClaim>) -> ClaimGroup {
        let mut rest = ClaimUsers::new(view, members.first().map_or("", |claim| claim.namespace()));
        let pods = members.iter().flat_map(|claim| rest.take(claim.name())).collect();
        ClaimGroup { claims: members, pods, unreadable: None }
    }

    /// Exactly these PVCs, for a step that does not concern their pods.
    #[must_use]
    pub fn without_pods(claims: Vec<RecordedClaim>) -> ClaimGroup {
        ClaimGroup { claims, ..ClaimGroup::default() }
    }

    /// The PVCs without their records.
    pub fn stored_claims(&self) -> Vec<Claim> {
        self.claims.iter().map(|claim| claim.stored().clone()).collect()
    }

    /// The pods that actually exist, without placeholders.
    pub fn real_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| !is_template(pod))
    }

    /// The pods that are bound to a node.
    pub fn bound_pods(&self) -> impl Iterator<Item = &Pod> {
        self.real_pods().filter(|pod| pod.node_name().is_some())
    }

    /// The disruption budgets that would not let all bound pods stop at once.
    pub fn budget_conflicts(&self, view: &dyn ClusterView) -> Vec<BudgetConflict> {
        let pods: Vec<&Pod> = self.bound_pods().collect();
        let Some(first) = pods.first() else { return Vec::new() };

        let stored = view.list(Kind::PodDisruptionBudget, first.namespace());
        let budgets = stored.iter().filter_map(|object| object.as_budget());
        budgets.filter_map(|budget| BudgetConflict::find(budget, view.pods_of_budget(budget)?, &pods)).collect()
    }

    /// The PVC that pins the group to the node with its hostPath volumes.
    pub fn anchor(&self) -> Option<HostPathAnchor<'_>> {
        HostPathAnchor::among(self.claims.iter().map(RecordedClaim::stored), &self.pods)
    }

    /// Why hostPath volumes prevent promoting the group's standby copies (replicas) on this node to primary. A
    /// promotion leaves PVCs without a standby copy behind, and the pods would then wait forever for the PVC that pins
    /// them to the old node.
    pub fn host_path_blocker(&self, node: &str) -> Option<String> {
        let anchor = self.anchor()?;
        if anchor.stands_for_paths() {
            return Some(anchor.explanation_for_lost_node());
        }
        if self.claims.iter().all(has_standby) {
            return (!anchor.allows(node)).then(|| anchor.explanation());
        }

        let namespace = self.claims.first()?.namespace();
        Some(format!(
            "the compose project {namespace} mounts host paths of node {}, which have no standby copy. If that node is \
             lost, remove it, and put those files on node {node}. Then run `minictl compose down` and `minictl delete \
             pvc/node-paths -n {namespace}`, promote the volume, and run `minictl compose up`",
            anchor.node
        ))
    }

    /// The names of the PVCs, in order.
    pub fn names(&self) -> Vec<String> {
        self.claims.iter().map(|claim| claim.name().to_owned()).collect()
    }
}

/// The key of a template's Deployment or StatefulSet in a host claim.
fn key_of_workload(template: &Pod) -> String {
    match template.name().rsplit_once('-') {
        Some((set, _)) if template.meta().labels.contains_key(templates::POD_NAME) => {
            user_key(Kind::StatefulSet.name(), set)
        }
        _ => user_key(Kind::Deployment.name(), template.name()),
    }
}

/// Whether the PVC's StorageClass requests a standby copy.
pub fn has_standby(claim: &RecordedClaim) -> bool {
    claim.record().standby_policy().is_some()
}

/// Whether stopping its pod would delete the PVC. That of a StatefulSet that scales down has no pod left to stop.
pub fn is_ephemeral(claim: &Claim) -> bool {
    let pod = claim.meta().controller().filter(|owner| owner.kind == Kind::Pod.name());
    pod.is_some_and(|pod| !minipod_volume_binding::removal::is_of_stateful_set(claim.name(), &pod.name))
}

/// Whether a pod is only a placeholder for a sleeping workload, or the template of one that is scaled down.
pub fn is_template(pod: &Pod) -> bool {
    pod.uid().is_empty()
}
