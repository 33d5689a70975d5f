//! Finds the backups that would survive the loss of a part's machine. If there are none, it finds the reason, and the
//! commands that make one.

use std::{cell::OnceCell, cmp::Reverse, collections::BTreeMap};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_proto::{
    Kind, Resource,
    data_kinds::{BackupPlan, IntactBackup, find_destination},
    v1::{Node, ObjectMeta, ProblemSubject, RecoveryCopy, RecoveryPassword, Time, recovery_copy, recovery_gap::Effect},
};

use crate::{
    apps::subject,
    commands,
    destinations::{Destination, schedules},
    facts::{Audience, Datastore, RecoveryFacts},
    report::{Gap, GapReason, copy_at},
};

/// The inputs that all rules share.
pub(crate) struct Context<'a> {
    pub facts: &'a RecoveryFacts,
    pub destinations: Vec<Destination>,
    /// The plans that have a schedule and are not suspended.
    schedules: Vec<BackupPlan>,
    /// The names of all backup plans.
    plan_names: Vec<String>,
    nodes: BTreeMap<String, SharedObject>,
    view: &'a dyn ClusterView,
    /// The number of PVCs on each node.
    claim_counts: OnceCell<BTreeMap<String, usize>>,
}

/// What a backup must have.
#[derive(Clone, Copy)]
pub(crate) enum Content<'a> {
    /// The data of this PVC.
    Claim(&'a ObjectMeta),
    /// The version of a cluster image with this id.
    Image(&'a str),
    /// The objects of the namespace, or the whole datastore.
    Objects,
    /// The whole datastore.
    Datastore,
}

/// A part's need for a backup.
#[derive(Clone, Copy)]
pub(crate) struct Need<'a> {
    pub content: Content<'a>,
    /// The part in a sentence, such as `claim data`.
    pub label: &'a str,
    pub namespace: &'a str,
    /// When the part's app or PVC was created.
    pub created: Time,
    /// The node whose loss is assumed.
    pub node: Option<&'a str>,
}

impl Need<'_> {
    /// The repositories that can have the content. The empty name is the cluster's.
    fn repositories(&self) -> Vec<&str> {
        match self.content {
            Content::Claim(_) => vec![self.namespace],
            Content::Objects => vec![self.namespace, ""],
            Content::Image(_) | Content::Datastore => vec![""],
        }
    }

    fn needs_cluster_backup(&self) -> bool {
        matches!(self.content, Content::Image(_) | Content::Datastore)
    }

    fn is_met_by(&self, backup: &IntactBackup) -> bool {
        match self.content {
            Content::Claim(claim) => backup.claims.contains(&claim.uid),
            Content::Image(id) => backup.images.iter().any(|saved| saved == id),
            Content::Objects | Content::Datastore => backup.has_objects && self.created.seconds <= backup.time.seconds,
        }
    }

    /// Whether the plan's next backup would have the content.
    fn is_covered_by(&self, plan: &BackupPlan) -> bool {
        match self.content {
            Content::Claim(claim) => plan.covers(claim),
            _ if plan.metadata.namespace.is_empty() => true,
            Content::Objects => plan.metadata.namespace == self.namespace && plan.spec.claims.is_empty(),
            Content::Image(_) | Content::Datastore => false,
        }
    }
}

/// A backup that has what a part needs, wherever it is.
struct FoundBackup<'a> {
    destination: &'a Destination,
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
    fn other_node(&self, node: Option<&str>) -> Option<&str> {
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

    fn search<'b>(&'b self, need: &'b Need<'_>) -> Vec<FoundBackup<'b>> {
        let mut found = Vec::new();
        for destination in &self.destinations {
            for repository in need.repositories() {
                let newest = destination.backups(repository).iter().find(|backup| need.is_met_by(backup));
                found.extend(newest.map(|backup| FoundBackup { destination, repository, backup }));
            }
        }

        found
    }

    /// Why a repository cannot be used now.
    fn outage(&self, destination: &Destination, repository: &str) -> Option<String> {
        if let Some(node) = destination.node().filter(|node| self.ready_node(node).is_none()) {
            return Some(format!("its node {node} is not ready"));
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

    /// Explains why [`Context::backups`] has found nothing.
    pub fn missing_backup(&self, need: &Need<'_>) -> Gap {
        let label = need.label;
        let found = self.search(need);
        let unavailable = found.iter().filter(|found| !found.destination.is_on(need.node));
        let unavailable = unavailable.map(|found| found.destination).next();

        let (reason, cause) = if let Some(cause) =
            unavailable.and_then(|destination| self.outage_cause(destination, need))
        {
            (GapReason::CopyUnavailable, cause)
        } else if let Some((found, node)) = found.first().zip(need.node) {
            let name = &found.destination.name;
            (
                GapReason::BackupOnSameMachine,
                format!("node {node} has both {label} and the backups in destination {name}"),
            )
        } else if let Some(cause) = self.usable_by(need).find_map(|destination| self.outage_cause(destination, need)) {
            (GapReason::CopyUnavailable, cause)
        } else if let Some(damaged) = self.damaged_destination(need) {
            (GapReason::BackupDamaged, format!("no intact backup has {label}: destination {} has damage", damaged.name))
        } else if need.needs_cluster_backup() {
            (GapReason::NoBackup, format!("no cluster backup has {label}"))
        } else {
            (GapReason::NoBackup, format!("no backup has {label}"))
        };

        let gap = Gap::new(Effect::Loss, reason, cause, self.backup_commands(need));
        let is_unexpected = !found.is_empty() || reason == GapReason::BackupDamaged;
        Gap { is_unexpected, ..gap }.despite(self.failed_plan(need, reason))
    }

    fn usable_by(&self, need: &Need<'_>) -> impl Iterator<Item = &Destination> {
        let scope = self.backup_scope(need).to_owned();

        self.destinations.iter().filter(move |destination| destination.spec.admits(&scope))
    }

    fn outage_cause(&self, destination: &Destination, need: &Need<'_>) -> Option<String> {
        let why = need.repositories().into_iter().find_map(|repository| self.outage(destination, repository))?;

        Some(format!("no available backup has {}: destination {} cannot be read: {why}", need.label, destination.name))
    }

    fn damaged_destination(&self, need: &Need<'_>) -> Option<&Destination> {
        let repositories = need.repositories();

        self.destinations.iter().find(|destination| repositories.iter().any(|name| destination.has_damage(name)))
    }

    /// The schedule that has run without protecting a part.
    fn failed_plan(&self, need: &Need<'_>, reason: GapReason) -> Option<ProblemSubject> {
        if !need.needs_cluster_backup() {
            return self.plan_that_ran(need);
        }

        // No object records when an image was loaded, and the cluster's next backup will have it.
        let is_covered = self.schedules.iter().any(|plan| need.is_covered_by(plan));
        if is_covered && reason == GapReason::NoBackup {
            return None;
        }

        self.plan_that_ran(&Need { content: Content::Objects, ..*need })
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

    /// The advice for a part that has a copy, if no schedule backs it up to another machine.
    pub fn missing_schedule(&self, need: &Need<'_>, has_backup: bool) -> Option<Gap> {
        if self.scheduled_destinations(need).any(|destination| !destination.is_on(need.node)) {
            return None;
        }

        let label = need.label;
        let mut commands = self.backup_commands(need);
        let cause = if has_backup {
            commands.drain(..commands.len() - 1);
            format!("no schedule renews the backup of {label} on another machine")
        } else {
            format!("no backup on another machine has {label}, and a replica does not undo a mistake")
        };

        Some(Gap::new(Effect::Advice, GapReason::NoSchedule, cause, commands))
    }

    pub fn is_scheduled(&self, need: &Need<'_>) -> bool {
        self.scheduled_destinations(need).next().is_some()
    }

    fn scheduled_destinations(&self, need: &Need<'_>) -> impl Iterator<Item = &Destination> {
        let covering = self.schedules.iter().filter(|plan| need.is_covered_by(plan));

        covering.filter_map(|plan| self.destination(&plan.spec.destination))
    }

    /// The namespace that suggested backups cover. Empty for the whole cluster.
    fn backup_scope<'b>(&self, need: &Need<'b>) -> &'b str {
        if self.facts.audience == Audience::Team && !need.needs_cluster_backup() { need.namespace } else { "" }
    }

    /// An available destination for a part that survives the loss of its node. One with a schedule comes first.
    pub fn destination_for(&self, need: &Need<'_>) -> Option<&Destination> {
        let mut candidates = self.scheduled_destinations(need).chain(self.usable_by(need));

        candidates.find(|destination| !destination.is_on(need.node) && self.outage_cause(destination, need).is_none())
    }

    /// The commands that give a part a backup on another machine. The last one is a schedule, unless it has one.
    pub fn backup_commands(&self, need: &Need<'_>) -> Vec<String> {
        let scope = self.backup_scope(need);
        let mut commands = Vec::new();

        let name = match self.destination_for(need) {
            Some(destination) => destination.name.clone(),
            None => {
                let taken: Vec<&str> = self.destinations.iter().map(|destination| destination.name.as_str()).collect();
                let name = commands::free_name("offsite", &taken);
                commands.push(commands::define_destination(&name, self.other_node(need.node)));
                commands.push(commands::print_password(&name, scope));
                name
            }
        };
        commands.push(commands::back_up(&name, scope));

        if self.scheduled_destinations(need).all(|destination| destination.name != name) {
            let taken: Vec<&str> = self.plan_names.iter().map(String::as_str).collect();
            commands.push(commands::schedule(&commands::free_name("nightly", &taken), &name, scope));
        }

        commands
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
