//! The writing part of `compose up`: closes ports, starts the services, records those that have come up, and removes
//! what the Compose files no longer have.

use std::collections::{BTreeMap, BTreeSet};

use minictl_core::console::{print_note, print_warning};
use minictl_core::error::{CliError, if_found};
use minictl_core::objects;
use minictl_core::view::text;
use minipod_client::Query;
use minipod_compose::ComposePlan;
use minipod_proto::Kind;
use minipod_proto::data_kinds::{BackupDestination, BackupPlan};
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::v1::Object;

use super::super::changes::{ProjectChanges, ServiceGroup, find_by_kind_and_name};
use super::super::closing::PortClosing;
use super::super::context::UpContext;
use super::super::data::saved_files::{self, SavedFiles};
use super::super::data::snapshots;
use super::super::follow::{NO_REPLICAS, ProjectWriter};
use super::super::handover::NetworkBridges;
use super::super::origin::ObjectOrigin;
use super::super::pins::{ProjectPins, SavedPins};
use super::super::stages::{EXITED, GroupStage, WatchedProject};
use super::super::{addresses, record, saved_pins, stored};
use super::prepare::{PreparedProject, ProvidedProject};

/// How far the groups have come.
struct Outcome<'a> {
    groups: &'a [ServiceGroup<'a>],
    stages: Vec<GroupStage>,
    watched: WatchedProject,
}

impl<'a> Outcome<'a> {
    fn by_group(&self) -> impl Iterator<Item = (&'a ServiceGroup<'a>, &GroupStage)> {
        self.groups.iter().zip(&self.stages)
    }

    /// The present state of a group's workload.
    fn workload(&self, group: &ServiceGroup<'_>) -> Option<&Object> {
        let watched = self.watched.workloads(group.workload.kind_of());
        watched.by_name.get(&group.workload.meta().name).map(AsRef::as_ref)
    }

    /// Whether `up` has created a group's workload, or changed it.
    fn is_written(&self, group: &ServiceGroup<'_>, stored: &[Object]) -> bool {
        let before = find_by_kind_and_name(stored, group.workload).map(Object::meta);
        self.workload(group)
            .map(Object::meta)
            .is_some_and(|now| before.is_none_or(|before| before.uid != now.uid || before.generation != now.generation))
    }
}

pub async fn run(
    context: &UpContext<'_>,
    prepared: PreparedProject<'_>,
    files: Option<&SavedFiles>,
) -> Result<(), CliError> {
    let UpContext { connection, namespace, choice, scope, is_forced, timeout, .. } = *context;

    // Closing ports does not depend on the images or the data, so it happens before an upload can fail.
    let closings = ProjectChanges::decide(&prepared.plan, choice, scope, is_forced).closings;
    for (position, closing) in closings.iter().enumerate() {
        prepared.writer.close(closing).await.inspect_err(|_| warn_still_open(&closings[position..]))?;
    }

    let ProvidedProject { plan, writer, cluster, saved_pins } = Box::pin(prepared.provide(context)).await?;
    let final_changes = ProjectChanges::decide(&plan, choice, scope, is_forced);
    let bridges = NetworkBridges::decide(&plan, &final_changes, context.stored, &writer.sets)?;
    let bridged_plan = bridges.applied_to(&plan);
    let changes = ProjectChanges::decide(&bridged_plan, choice, scope, is_forced);

    // Some services may run with these files although another one fails, or the user interrupts the command.
    if let Some(files) = files {
        saved_files::save(connection, namespace, files).await;
    }

    stored::remove(connection, &changes.conflicting, timeout).await?;
    let bridge_policies = open_bridges(&writer, &bridges).await?;
    for object in &changes.first {
        writer.apply(object).await?;
    }

    let (stages, watched) = Box::pin(writer.start(&changes.groups)).await?;
    let outcome = Outcome { groups: &changes.groups, stages, watched };
    update_record(context, &plan, &outcome, &changes.obsolete).await?;
    saved_pins::update(connection, namespace, &used_pins(&saved_pins, &outcome, context.stored)).await?;

    // Even if one service has failed, the other services' data still needs backups.
    for schedule in &changes.last {
        apply_backup_schedule(&writer, schedule).await?;
    }

    check_stages(&writer, &outcome).await?;
    saved_pins::save_for_removal(connection, namespace, context.stored, &changes.obsolete).await;
    stored::remove(connection, &changes.obsolete, timeout).await?;
    if !bridges.outlast_success {
        close_bridges(&writer, &bridges, &bridge_policies, &final_changes).await?;
    }

    for claim in &changes.unused_claims {
        let name = objects::name(claim);
        print_note!("no service uses {name}. Its data stays until: minictl delete {name} -n {namespace}");
    }
    if let Some(schedule) = changes.kept_schedule {
        stored::report_kept(schedule, "the backup schedule may come from other files");
    }

    let idle = outcome.by_group().filter(|(_, stage)| matches!(stage, GroupStage::Done(EXITED | NO_REPLICAS)));
    let idle: BTreeSet<&str> = idle.map(|(group, _)| group.workload.meta().name.as_str()).collect();
    addresses::print_all(context, &plan, &idle, &outcome.watched, &cluster).await
}

/// Returns the bridges' policies as they are stored.
async fn open_bridges(writer: &ProjectWriter<'_>, bridges: &NetworkBridges) -> Result<Vec<Object>, CliError> {
    let mut policies = Vec::new();
    for policy in &bridges.policies {
        policies.push(writer.apply(policy).await?.object);
    }

    for (name, patch) in &bridges.name_patches {
        let patch = patch.to_string();
        if_found(writer.connection.client.patch_object(Kind::Service, writer.namespace, name, &patch).await)?;
    }
    Ok(policies)
}

/// `changes` are those without the bridges. Their obsolete objects are gone already.
async fn close_bridges(
    writer: &ProjectWriter<'_>,
    bridges: &NetworkBridges,
    policies: &[Object],
    changes: &ProjectChanges<'_>,
) -> Result<(), CliError> {
    let planned = changes.groups.iter().flat_map(|group| &group.needs);
    for object in planned.filter(|object| find_by_kind_and_name(&bridges.interim, object).is_some()) {
        writer.apply(object).await?;
    }

    let remaining =
        policies.iter().filter(|policy| find_by_kind_and_name(changes.obsolete.iter().copied(), policy).is_none());
    stored::remove(writer.connection, &Vec::from_iter(remaining), writer.timeout).await
}

/// Enters the groups that have succeeded, and forgets the workloads that are gone or about to go.
async fn update_record(
    context: &UpContext<'_>,
    plan: &ComposePlan,
    outcome: &Outcome<'_>,
    obsolete: &[&Object],
) -> Result<(), CliError> {
    let succeeded = outcome.by_group().filter(|(_, stage)| matches!(stage, GroupStage::Done(_)));
    let succeeded: Vec<&ServiceGroup> = succeeded.map(|(group, _)| group).collect();

    let watched = outcome.watched.deployments.by_name.values().chain(outcome.watched.jobs.by_name.values());
    let mut workloads: Vec<Object> = watched.map(|workload| Object::clone(workload)).collect();
    if succeeded.len() == outcome.groups.len() {
        workloads.retain(|workload| find_by_kind_and_name(obsolete.iter().copied(), workload).is_none());
    }
    let remaining: BTreeSet<&str> = workloads.iter().map(|workload| workload.meta().name.as_str()).collect();

    let sets = stored::replica_sets(context.connection, context.namespace).await?;
    let versions = ProjectPins::new(&workloads, &sets, SavedPins::new())?;
    let entries = record::of_groups(plan, &succeeded, |workload, image| {
        versions.running(workload, image).map(|pin| pin.digest.clone())
    });
    let origin = ObjectOrigin::of_project(context.project);

    record::update(context.connection, context.namespace, |record| {
        record.workloads.retain(|name, _| remaining.contains(name.as_str()));
        for group in &succeeded {
            let name = &group.workload.meta().name;
            record.enter(name, entries[name].clone(), outcome.is_written(group, context.stored));
        }
        if !succeeded.is_empty() {
            record.set_origin(&origin);
        }
    })
    .await;
    Ok(())
}

/// Clears the saved versions of the workloads that `up` has written. The others keep theirs for the next attempt.
fn used_pins(saved: &SavedPins, outcome: &Outcome<'_>, stored: &[Object]) -> SavedPins {
    let mut used = SavedPins::new();
    for (group, stage) in outcome.by_group() {
        let name = &group.workload.meta().name;

        // The revision of a failed Deployment has its pins, but a failed Job is created anew.
        let has_revision = !group.is_job() && outcome.is_written(group, stored);
        if saved.contains_key(name) && (has_revision || matches!(stage, GroupStage::Done(_))) {
            used.insert(name.clone(), BTreeMap::new());
        }
    }

    used
}

async fn apply_backup_schedule(writer: &ProjectWriter<'_>, schedule: &Object) -> Result<(), CliError> {
    writer.apply(schedule).await?;

    // A namespace-scoped user may lack permission to list backup destinations (the directories or buckets that store
    // backups).
    if let Ok(all) = writer.connection.client.list_objects(Kind::BackupDestination, &Query::namespace("")).await
        && let Some(blocker) = backup_blocker(schedule, &all.items)
    {
        print_warning!("no backup will be made: {blocker}; see: minictl get backupdestinations");
    }
    Ok(())
}

/// Why a BackupPlan cannot use its destination.
pub fn backup_blocker(plan: &Object, destinations: &[Object]) -> Option<String> {
    BackupPlan::read(plan)?
        .destination_obstacle(&Vec::from_iter(destinations.iter().filter_map(BackupDestination::read)))
}

/// Warns about the ports that stay open because `up` has failed before it could close them.
pub fn warn_of_unclosed_ports(context: &UpContext<'_>) {
    // Without knowledge of the cluster, a Service may seem to need a restriction that it would not get.
    let mut closings = ProjectChanges::decide(context.outline, context.choice, context.scope, false).closings;
    closings.retain(PortClosing::removes_ports);
    warn_still_open(&closings);
}

fn warn_still_open(closings: &[PortClosing]) {
    for closing in closings.iter().filter(|closing| closing.stored.kind_of() != Some(Kind::NetworkPolicy)) {
        print_warning!(
            "{} is still open at a port or route that the files no longer have",
            objects::name(closing.stored)
        );
    }
}

/// Fails with the cause and the last log lines of each failed group (the services that share one workload).
async fn check_stages(writer: &ProjectWriter<'_>, outcome: &Outcome<'_>) -> Result<(), CliError> {
    let mut lines = Vec::new();
    let mut first = None;
    for (group, stage) in outcome.by_group() {
        if let GroupStage::Failed(why) = stage {
            lines.push(text::line(&format!("service {}: {why}", group.title)).into_owned());
            lines.extend(writer.last_lines(group, &outcome.watched).await);
            if let Some(workload) = outcome.workload(group) {
                lines.extend(snapshots::unrestored_edits(writer.connection, group, workload, &writer.sets).await);
            }
            first.get_or_insert(group.workload);
        }
    }

    let Some(first) = first else { return Ok(()) };
    let failed = outcome.by_group().filter(|(_, stage)| matches!(stage, GroupStage::Failed(_)));
    let mut verdicts = failed.filter_map(|(group, _)| outcome.workload(group)).map(|own| GuardVerdict::of(own.meta()));
    let is_held = verdicts.any(|verdict| matches!(verdict, Ok(Some(verdict)) if verdict.phase == RolloutPhase::Held));

    let rollback =
        if is_held { ". A service with volumes rolls back only with `x-minipod: {rollback: true}`" } else { "" };
    let hint = format!(
        "remove the cause, and run `up` again{rollback}; see: minictl why {} -n {}",
        objects::name(first),
        writer.namespace
    );
    Err(CliError::failed(lines.join("\n"), hint))
}
