//! The inputs that all rules share, and the search for the backups that would survive the loss of a part's machine.

use std::{cell::OnceCell, cmp::Reverse, collections::BTreeMap};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_proto::{
    Kind, Resource,
    data_kinds::{BackupPlan, IntactBackup, find_destination},
    v1::{Node, ProblemSubject, RecoveryCopy, RecoveryPassword, recovery_copy},
};

use crate::{
    apps::subject,
    commands,
    destinations::{Destination, schedules},
    facts::{Audience, Datastore, RecoveryFacts},
    need::Need,
    report::copy_at,
};

/// The cluster, read once for all apps.
pub(crate) struct Context<'a> {
    pub facts: &'a RecoveryFacts,
    pub destinations: Vec<Destination>,
    /// The plans that have a schedule and are not suspended.
    schedules: Vec<BackupPlan>,
    /// The names of all plans that have a schedule.
    pub plan_names: Vec<String>,
    nodes: BTreeMap<String, SharedObject>,
    view: &'a dyn ClusterView,
    /// The number of PVCs on each node.
    claim_counts: OnceCell<BTreeMap<String, usize>>,
}

/// A backup that has what a part needs, wherever it is.
pub(crate) struct FoundBackup<'a> {
    pub destination: &'a Destination,
    repository: &'a str,
    backup: &'a IntactBackup,
}

impl<'a> Context<'a> {
    pub fn new(view: &'a dyn ClusterView, facts: &'a RecoveryFacts) -> Context<'a> {
        let mut schedules = schedules(view, "");
        let plan_names = schedules.iter().map(|plan| plan.metadata.name.clone()).collect();
        schedules.retain(|plan| !plan.spec.suspend);

        let nodes = view.list(Kind::Node, "").into_iter().map(|node| (node.key(), node)).collect();
        Context {
            facts,
            destinations: Destination::list(view),
            schedules,
            plan_names,
            nodes,
            view,
            claim_counts: OnceCell::new(),
        }
    }

    pub fn ready_node(&self, name: &str) -> Option<&Node> {
        self.nodes.get(name)?.as_node().filter(|node| node.is_ready())
    }

    /// The best node for a new destination: a ready one with few PVCs that is neither `node` nor the datastore's only
    /// machine.
    pub fn other_node(&self, node: Option<&str>) -> Option<&str> {
        let counts = self.claim_counts.get_or_init(|| count_claims(self.view));
        let ready = self.nodes.keys().filter_map(|name| self.ready_node(name)).map(Resource::name);
        let others = ready.filter(|name| ![node, self.datastore_node()].contains(&Some(name)));

        others.min_by_key(|name| counts.get(*name))
    }

    /// Whether a PVC could move away from `node`.
    pub fn has_schedulable_node_besides(&self, node: &str) -> bool {
        let mut others = self.nodes.keys().filter(|name| *name != node).filter_map(|name| self.ready_node(name));

        others.any(|other| !other.spec().unschedulable)
    }

    pub fn datastore_node(&self) -> Option<&str> {
        match &self.facts.datastore {
            Datastore::Single { node } => node.as_deref(),
            Datastore::Replicated(_) => None,
        }
    }

    pub fn destination(&self, name: &str) -> Option<&Destination> {
        find_destination(&self.destinations, name, |destination| &destination.name)
    }

    /// The backups that would remain, the newest first.
    pub fn backups(&self, need: &Need<'_>) -> Vec<RecoveryCopy> {
        let mut found = self.search(need);
        found.retain(|found| {
            !found.destination.is_on(need.node) && self.outage(found.destination, found.repository).is_none()
        });

        // A cluster backup has a part of the same name in each namespace's repository.
        found.dedup_by_key(|found| (&found.destination.name, &found.backup.name));
        found.sort_by_key(|found| Reverse(found.backup.time.seconds));
        found.iter().map(|found| self.to_copy(found)).collect()
    }

    pub fn search<'b>(&'b self, need: &'b Need<'_>) -> Vec<FoundBackup<'b>> {
        let mut found = Vec::new();
        for destination in &self.destinations {
            for repository in need.repositories() {
                let newest = destination.backups(repository).iter().find(|backup| need.is_met_by(backup));
                found.extend(newest.map(|backup| FoundBackup { destination, repository, backup }));
            }
        }

        found
    }

    /// Why a repository cannot be used now. The message names the destination.
    pub fn outage(&self, destination: &Destination, repository: &str) -> Option<String> {
        if let Some(node) = destination.node().filter(|node| self.ready_node(node).is_none()) {
            return Some(format!("destination {} is on node {node}, which is not ready", destination.name));
        }

        if let Some(error) = &destination.unreadable {
            return Some(error.to_string());
        }

        self.facts.unreadable.get(&(destination.name.clone(), repository.to_owned())).cloned()
    }

    fn to_copy(&self, found: &FoundBackup<'_>) -> RecoveryCopy {
        let FoundBackup { destination, repository, backup } = *found;

        RecoveryCopy {
            backup: backup.name.clone(),
            time: Some(backup.time),
            verified_at: backup.verified_at,
            sampled_at: backup.sampled_at,
            password: Some(self.password(destination, repository)),
            ..copy_at(recovery_copy::Kind::Backup, &destination.name)
        }
    }

    /// The password to keep: for an administrator the cluster's, unless only the namespace's was saved.
    fn password(&self, destination: &Destination, repository: &str) -> RecoveryPassword {
        let has_only_own =
            destination.password_exported_at(repository).is_some() && destination.password_exported_at("").is_none();
        let namespace = if self.facts.audience == Audience::Team || has_only_own { repository } else { "" };

        RecoveryPassword {
            destination: destination.name.clone(),
            namespace: namespace.to_owned(),
            command: commands::print_password(&destination.name, namespace),
            exported_at: destination.password_exported_at(namespace),
        }
    }

    /// A schedule that covers a part, and has completed a backup since the part was created.
    pub fn plan_that_ran(&self, need: &Need<'_>) -> Option<ProblemSubject> {
        let mut covering = self.schedules.iter().filter(|plan| need.is_covered_by(plan));
        let plan = covering.find(|plan| {
            let has_run = plan.status.last_backup_at.is_some_and(|last| need.created.seconds < last.seconds);
            has_run && self.destination(&plan.spec.destination).is_some_and(|used| used.is_observed(need.namespace))
        })?;

        Some(subject(plan.kind(), &plan.metadata))
    }

    pub fn is_scheduled(&self, need: &Need<'_>) -> bool {
        self.scheduled_destinations(need).next().is_some()
    }

    pub fn scheduled_destinations(&self, need: &Need<'_>) -> impl Iterator<Item = &Destination> {
        let covering = self.schedules.iter().filter(|plan| need.is_covered_by(plan));

        covering.filter_map(|plan| self.destination(&plan.spec.destination))
    }
}

fn count_claims(view: &dyn ClusterView) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for object in view.list(Kind::PersistentVolumeClaim, "") {
        if let Some(node) = object.as_claim().and_then(|claim| claim.node()) {
            *counts.entry(node.to_owned()).or_default() += 1;
        }
    }

    counts
}
