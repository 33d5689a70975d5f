//! Explains why a part has no backup on another machine, and finds the commands that give it one.

use minipod_proto::v1::{ProblemSubject, RecoveryCopy, recovery_copy, recovery_gap::Effect};

use crate::{
    commands,
    context::Context,
    destinations::Destination,
    facts::Audience,
    need::{Content, Need},
    report::{Gap, GapReason},
};

impl Context<'_> {
    /// The gap for a part for which [`Context::backups`] has found nothing.
    pub fn missing_backup(&self, need: &Need<'_>) -> Gap {
        let (reason, mut cause) = self.why_missing(need);

        let needs_administrator = need.needs_cluster_backup() || self.destination_for(need).is_none();
        if self.facts.audience == Audience::Team && needs_administrator {
            cause.push_str(" (ask an administrator)");
        }

        let is_unexpected = reason == GapReason::BackupDamaged || !self.search(need).is_empty();
        let gap = Gap { is_unexpected, ..Gap::new(Effect::Loss, reason, cause, self.backup_commands(need)) };
        gap.despite(self.failed_plan(need, reason))
    }

    /// The gap for a part that is lost or damaged already, if one node has all its remaining copies. `restore` is the
    /// command that brings it back.
    pub fn last_copy(&self, need: &Need<'_>, copies: &[RecoveryCopy], restore: String) -> Option<Gap> {
        let node = self.node_of(copies.first()?)?;
        if copies.iter().any(|copy| self.node_of(copy) != Some(node)) {
            return None;
        }

        let cause = format!("{} is lost or damaged, and only node {node} has an intact copy", need.label);
        Some(Gap { is_unexpected: true, ..Gap::new(Effect::Loss, GapReason::LastCopy, cause, vec![restore]) })
    }

    /// `None` for a backup in a bucket or on a network share.
    fn node_of<'b>(&'b self, copy: &'b RecoveryCopy) -> Option<&'b str> {
        match copy.kind() {
            recovery_copy::Kind::Backup => self.destination(&copy.location)?.node(),
            _ => Some(&copy.location),
        }
    }

    fn why_missing(&self, need: &Need<'_>) -> (GapReason, String) {
        let label = need.label;
        let found = self.search(need);

        let mut elsewhere = found.iter().filter(|found| !found.destination.is_on(need.node));
        if let Some(cause) = elsewhere.find_map(|found| self.outage_cause(found.destination, need)) {
            return (GapReason::CopyUnavailable, cause);
        }

        if let Some((found, node)) = found.first().zip(need.node) {
            let cause =
                format!("node {node} has both {label} and the backups in destination {}", found.destination.name);
            return (GapReason::BackupOnSameMachine, cause);
        }

        // What cannot be read may have a backup that was never recorded.
        if let Some(cause) = self.usable_by(need).find_map(|destination| self.outage_cause(destination, need)) {
            return (GapReason::CopyUnavailable, cause);
        }

        let repositories = need.repositories();
        let mut all = self.destinations.iter();
        if let Some(damaged) = all.find(|destination| repositories.iter().any(|name| destination.has_damage(name))) {
            let cause = format!("no intact backup has {label}: destination {} has damage", damaged.name);
            return (GapReason::BackupDamaged, cause);
        }

        let kind = if need.needs_cluster_backup() { "cluster backup" } else { "backup" };
        (GapReason::NoBackup, format!("no {kind} has {label}"))
    }

    fn outage_cause(&self, destination: &Destination, need: &Need<'_>) -> Option<String> {
        let why = need.repositories().into_iter().find_map(|repository| self.outage(destination, repository))?;

        Some(format!("backups are unavailable: {why}"))
    }

    /// The schedule that has run without protecting a part.
    fn failed_plan(&self, need: &Need<'_>, reason: GapReason) -> Option<ProblemSubject> {
        if !need.needs_cluster_backup() {
            return self.plan_that_ran(need);
        }

        // No object records when an image was loaded, and the cluster's next backup will have it.
        if self.is_scheduled(need) && reason == GapReason::NoBackup {
            return None;
        }

        self.plan_that_ran(&Need { content: Content::Objects, ..*need })
    }

    /// The advice for a part that has a copy, if no schedule backs it up to another machine.
    pub fn missing_schedule(&self, need: &Need<'_>, has_backup: bool) -> Option<Gap> {
        if self.scheduled_destinations(need).any(|destination| !destination.is_on(need.node)) {
            return None;
        }

        let label = need.label;
        let cause = if has_backup {
            format!("no schedule renews the backup of {label} on another machine")
        } else {
            format!("no backup on another machine has {label}, and a replica does not undo a mistake")
        };
        let commands = match self.destination_for(need) {
            Some(destination) if has_backup => vec![self.schedule_command(need, &destination.name)],
            _ => self.backup_commands(need),
        };

        Some(Gap::new(Effect::Advice, GapReason::NoSchedule, cause, commands))
    }

    fn usable_by(&self, need: &Need<'_>) -> impl Iterator<Item = &Destination> {
        let scope = self.backup_scope(need).to_owned();

        self.destinations.iter().filter(move |destination| destination.spec.admits(&scope))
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

    /// The commands that give a part a backup on another machine.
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
            commands.push(self.schedule_command(need, &name));
        }

        commands
    }

    fn schedule_command(&self, need: &Need<'_>, destination: &str) -> String {
        let taken: Vec<&str> = self.plan_names.iter().map(String::as_str).collect();

        commands::schedule(&commands::free_name("nightly", &taken), destination, self.backup_scope(need))
    }
}
