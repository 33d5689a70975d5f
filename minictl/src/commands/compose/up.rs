//! `minictl compose up`: validates a project, deploys its images and objects, and prints its addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use futures_util::stream::{self, StreamExt};
use minipod_api_types::HorizontalPodAutoscaler;
use minipod_client::{ClientError, Query};
use minipod_compose::{ClusterPublishing, ComposePlan, PinnedImages};
use minipod_compose_file::{ComposeOptions, ComposeProblems, ComposeProject};
use minipod_proto::Kind;
use minipod_proto::data_kinds::{BackupDestination, BackupPlan};
use minipod_proto::v1::Object;

use super::changes::{ProjectChanges, ServiceGroup, ServiceSelection, find_by_kind_and_name, needs_new_service};
use super::closing::PortClosing;
use super::follow::ProjectWriter;
use super::images::{self, ImageArgs, PreparedImages};
use super::pins::{PullPolicy, SavedPins};
use super::publishing::{self, ClusterAddresses, publishes_ports};
use super::scope::{OrphanPolicy, ProjectScope};
use super::stages::{GroupStage, WatchedProject};
use super::{addresses, data_warnings, project, pull, saved_pins, stored};
use crate::args::duration_or_unlimited;
use crate::commands::apply;
use crate::connection::{Connection, WITHOUT_WARNINGS};
use crate::console::{self, print_note, print_warning};
use crate::error::{CliError, if_found};
use crate::objects;
use crate::view::text;

/// The number of concurrent dry runs: enough to hide network latency without monopolizing the API server.
const CHECKS_AT_ONCE: usize = 8;

#[derive(Debug, Args)]
pub struct ComposeUpArgs {
    /// Limit to these services and their dependencies.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Don't start the services' dependencies.
    #[arg(long)]
    no_deps: bool,
    /// Recreate pods even if their service is unchanged, and rerun one-off services.
    #[arg(long)]
    force_recreate: bool,
    /// When to ask the registries for new versions of the images [default: each service's pull_policy].
    #[arg(long, value_name = "POLICY")]
    pull: Option<PullPolicy>,
    #[command(flatten)]
    images: ImageArgs,
    /// Maximum time to wait for the services; 0 waits forever.
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = duration_or_unlimited)]
    wait_timeout: Duration,
    /// Accepted for compatibility: `up` always returns once the services are ready.
    #[arg(short, long)]
    detach: bool,
    /// Accepted for compatibility: `up` always waits.
    #[arg(long, hide = true)]
    wait: bool,
    /// Also remove the project's services that came from other Compose files [default: COMPOSE_REMOVE_ORPHANS].
    #[arg(long)]
    remove_orphans: bool,
}

pub async fn run(connection: &Connection, project: ComposeOptions, options: &ComposeUpArgs) -> Result<(), CliError> {
    let (project, unpinned) = project::read(&ComposeOptions { services: options.services.clone(), ..project })?;
    let namespace = unpinned.namespace.as_str();
    let timeout = options.wait_timeout;
    let choice = ServiceSelection::new(&unpinned, &options.services, !options.no_deps);
    let is_planned = |kind| unpinned.objects.iter().any(|planned| planned.object.kind_of() == Some(kind));
    let (stored, autoscaled) =
        tokio::join!(stored::list(connection, namespace, is_planned), autoscaled(connection, namespace));
    let stored = stored?;

    let policy = OrphanPolicy::new(&project, options.remove_orphans);
    let scope = ProjectScope::new(&project, &stored, policy, project::may_exist)?;
    let is_forced = options.force_recreate;
    let mut writer =
        ProjectWriter { connection, namespace, stored: &stored, autoscaled, pins: BTreeMap::new(), is_forced, timeout };

    let prepared = Box::pin(prepare(&writer, &project, &unpinned, &choice, &scope, &options.images)).await;
    let PreparedProject { images, cluster, publishing, adapted } = prepared.inspect_err(|_| {
        // Without knowledge of the cluster, a Service may seem to need a restriction that it would not get.
        let mut closings = ProjectChanges::decide(&unpinned, &choice, &scope, is_forced).closings;
        closings.retain(PortClosing::removes_ports);
        warn_still_open(&closings);
    })?;
    cluster.warn_about_new_ports(&Vec::from_iter(choice.objects(&adapted).filter(publishes_ports)), &stored);

    // Closing ports does not depend on the images, so it happens before an image upload can fail.
    let closings = ProjectChanges::decide(&adapted, &choice, &scope, is_forced).closings;
    for (position, closing) in closings.iter().enumerate() {
        writer.close(closing).await.inspect_err(|_| warn_still_open(&closings[position..]))?;
    }

    let mut plan = project::translate(&project, &images.load(connection).await?, &publishing)?;
    scope.record_origins(&mut plan);

    let known = saved_pins::read(connection, namespace, &stored).await?;
    writer.pins =
        Box::pin(pull::pin_workloads(connection, &mut plan, &choice, &known, options.pull, is_forced)).await?;

    let changes = ProjectChanges::decide(&plan, &choice, &scope, is_forced);
    stored::remove(connection, &changes.conflicting, timeout).await?;
    for object in &changes.first {
        writer.apply(object).await?;
    }
    let (stages, watched) = writer.start(&changes.groups).await?;
    let used = used_pins(&known.saved, &changes.groups, &stages, &stored, &watched);
    saved_pins::update(connection, namespace, &used).await?;

    // Even if one service has failed, the other services' data still needs backups.
    for object in &changes.last {
        writer.apply(object).await?;
        // A namespace-scoped user may lack permission to list backup destinations (the directories or buckets that
        // store backups).
        if let Ok(all) = connection.client.list_objects(Kind::BackupDestination, &Query::namespace("")).await
            && let Some(blocker) = backup_blocker(object, &all.items)
        {
            print_warning!("no backup will be made: {blocker}; see: minictl get backupdestinations");
        }
    }
    check_stages(&writer, &changes.groups, &stages, &watched).await?;
    stored::remove(connection, &changes.obsolete, timeout).await?;
    for claim in changes.unused_claims {
        let name = objects::name(claim);
        print_note!("no service uses {name}. Its data stays until: minictl delete {name} -n {namespace}");
    }
    if let Some(schedule) = changes.kept_schedule {
        stored::report_kept(schedule, "the backup schedule may come from other files");
    }
    addresses::print_all(connection, (&plan, &choice), &stored, &watched, &cluster).await
}

/// A project that has passed the checks.
struct PreparedProject {
    images: PreparedImages,
    cluster: ClusterAddresses,
    publishing: ClusterPublishing,
    /// The plan for this cluster, still without pinned images.
    adapted: ComposePlan,
}

/// Builds the images, checks the plan, and prints the warnings about data. Creates at most the namespace.
async fn prepare(
    writer: &ProjectWriter<'_>,
    project: &ComposeProject,
    plan: &ComposePlan,
    choice: &ServiceSelection,
    scope: &ProjectScope<'_>,
    options: &ImageArgs,
) -> Result<PreparedProject, CliError> {
    let connection = writer.connection;
    scope.check_orphans_unharmed(plan, choice)?;
    check_names(connection, plan, choice, scope.stored).await?;
    let images = images::prepare(connection, project, (plan, choice), scope.stored, options).await?;

    let mut warnings = data_warnings::of_claims(project, plan, choice, scope, || options.engine_volumes());
    warnings.extend(data_warnings::of_image_volumes(plan, choice, &images.volumes));
    warnings.extend(scope.orphan_warning());
    for warning in warnings {
        print_warning!("{warning}");
    }

    stored::create_namespace(connection, plan).await?;
    let has_ports = choice.objects(plan).any(|object| publishes_ports(&object));
    let cluster = if has_ports { ClusterAddresses::read(connection).await? } else { ClusterAddresses::default() };
    let mut publishing = cluster.for_translation(scope.stored);

    // Dry-run warnings would mention objects that `up` is about to create. The real writes return the relevant ones.
    let wanted = project::translate(project, &PinnedImages::new(), &publishing)?;
    let services: Vec<&Object> = choice.objects(&wanted).filter(publishes_ports).collect();
    let refusals = publishing::refusals(connection, &services, scope.stored);
    publishing.refusals = Box::pin(WITHOUT_WARNINGS.scope((), refusals)).await?;

    let adapted = project::translate(project, &PinnedImages::new(), &publishing)?;
    for note in adapted.notes.iter().filter(|note| !plan.notes.contains(note)) {
        print_note!("{note}");
    }

    Box::pin(WITHOUT_WARNINGS.scope((), dry_run(writer, choice.objects(&adapted)))).await?;
    Ok(PreparedProject { images, cluster, publishing, adapted })
}

/// Clears the saved versions of the workloads that `up` has written. The others keep theirs for the next attempt.
fn used_pins(
    saved: &SavedPins,
    groups: &[ServiceGroup<'_>],
    stages: &[GroupStage],
    stored: &[Object],
    watched: &WatchedProject,
) -> SavedPins {
    let mut used = SavedPins::new();
    for (group, stage) in groups.iter().zip(stages) {
        let name = &group.workload.meta().name;
        let Some(now) = watched.workloads(group.workload.kind_of()).by_name.get(name) else { continue };
        let before = find_by_kind_and_name(stored, group.workload).map(Object::meta);

        // The revision of a failed Deployment has its pins, but a failed Job is created anew.
        let has_revision = !group.is_job() && before.is_none_or(|before| before.generation != now.meta().generation);
        if saved.contains_key(name) && (has_revision || matches!(stage, GroupStage::Done(_))) {
            used.insert(name.clone(), BTreeMap::new());
        }
    }

    used
}

fn warn_still_open(closings: &[PortClosing]) {
    for closing in closings.iter().filter(|closing| closing.stored.kind_of() != Some(Kind::NetworkPolicy)) {
        print_warning!(
            "{} is still open at a port or route that the files no longer have",
            objects::name(closing.stored)
        );
    }
}

/// Why a BackupPlan cannot use its destination.
pub fn backup_blocker(plan: &Object, destinations: &[Object]) -> Option<String> {
    BackupPlan::read(plan)?
        .destination_obstacle(&Vec::from_iter(destinations.iter().filter_map(BackupDestination::read)))
}

/// The names of the Deployments that have an autoscaler. Empty if the user may not list autoscalers.
async fn autoscaled(connection: &Connection, namespace: &str) -> BTreeSet<String> {
    let listed = connection.client.list_objects(Kind::HorizontalPodAutoscaler, &Query::namespace(namespace)).await;
    let scalers = listed.into_iter().flat_map(|list| list.items);
    let targets = scalers.map(|scaler| HorizontalPodAutoscaler::of(&scaler).spec.scale_target_ref);
    targets.filter(|target| target.kind == Kind::Deployment.name()).map(|target| target.name).collect()
}

fn namespaced(object: &&Object) -> bool {
    object.kind_of() != Some(Kind::Namespace)
}

/// Fails if an external object is missing, or if a planned object would overwrite one that the project does not own.
async fn check_names(
    connection: &Connection,
    plan: &ComposePlan,
    choice: &ServiceSelection,
    stored: &[Object],
) -> Result<(), CliError> {
    let client = &connection.client;
    let namespace = &plan.namespace;
    let mut missing = Vec::new();
    let used = plan.external_objects.iter().filter(|external| !external.services.is_empty());
    for external in used.filter(|external| choice.needs(&external.services)) {
        if if_found(client.get_object(external.kind, namespace, &external.name).await)?.is_none() {
            missing.push(external.if_missing.clone());
        }
    }

    if !missing.is_empty() {
        return Err(project::invalid_project_error(ComposeProblems(missing)));
    }

    let mut foreign = Vec::new();
    for object in choice.objects(plan).filter(namespaced) {
        let kind = object.kind_of().unwrap_or(Kind::Custom);
        let name = objects::name(object);
        match find_by_kind_and_name(stored, object) {
            Some(own) if own.meta().deletion_timestamp.is_some() => {
                let hint = format!("run `up` again when it is gone; see: minictl why {name} -n {namespace}");
                return Err(CliError::failed(format!("{name} is being deleted"), hint));
            }
            Some(_) => {}
            None => {
                foreign.extend(if_found(client.get_object(kind, namespace, &object.meta().name).await)?.map(|_| name))
            }
        }
    }

    if foreign.is_empty() {
        return Ok(());
    }

    Err(CliError::failed(
        format!("the namespace {namespace} has objects that are not the project's: {}", foreign.join(", ")),
        format!(
            "choose another project with -p. If they are meant for it, as after a restore, hand them over: {}",
            stored::hand_over_command(&foreign, namespace)
        ),
    ))
}

/// Validates each write with a server-side dry run, which requires the namespace to exist.
async fn dry_run(writer: &ProjectWriter<'_>, planned: impl Iterator<Item = &Object>) -> Result<(), CliError> {
    let checks = planned.filter(namespaced).map(|object| check_write(writer, object));
    let results: Vec<_> = stream::iter(checks).buffered(CHECKS_AT_ONCE).collect().await;
    let errors: Vec<CliError> = results.into_iter().filter_map(Result::err).collect();
    if errors.is_empty() {
        return Ok(());
    }

    // A missing permission gives nearly the same error for each object.
    let (denials, others): (Vec<&CliError>, Vec<&CliError>) =
        errors.iter().partition(|error| matches!(error, CliError::Client(ClientError::Denied { .. })));
    others.into_iter().chain(denials.first().copied()).for_each(console::report);
    if denials.len() > 1 {
        print_note!("{} more objects are denied too. `up` needs at least the role edit", denials.len() - 1);
    }

    Err(CliError::FailedWithoutHint("the API server refuses the project, so no service was changed".to_owned()))
}

async fn check_write(writer: &ProjectWriter<'_>, object: &Object) -> Result<(), CliError> {
    let old = find_by_kind_and_name(writer.stored, object);
    if old.is_some_and(|old| object.kind_of() == Some(Kind::Job) || needs_new_service(old, object)) {
        // The stored object will be deleted first. Until then it occupies the name and part of the quota.
        return match writer.connection.client.create_object(object.clone(), true).await {
            Err(error @ ClientError::Invalid { .. }) => Err(error.into()),
            _ => Ok(()),
        };
    }
    apply::apply_built_in(writer.connection, object, writer.apply_options(object, true)).await.map(drop)
}

/// Fails with the cause and the last log lines of each failed group (the services that share one workload).
async fn check_stages(
    writer: &ProjectWriter<'_>,
    groups: &[ServiceGroup<'_>],
    stages: &[GroupStage],
    watched: &WatchedProject,
) -> Result<(), CliError> {
    let mut lines = Vec::new();
    let mut first = None;
    for (group, stage) in groups.iter().zip(stages) {
        if let GroupStage::Failed(why) = stage {
            lines.push(text::line(&format!("service {}: {why}", group.title)).into_owned());
            lines.extend(writer.last_lines(group, watched).await);
            first.get_or_insert(group.workload);
        }
    }

    let Some(first) = first else { return Ok(()) };
    let hint = format!(
        "remove the cause, and run `up` again; see: minictl why {} -n {}",
        objects::name(first),
        writer.namespace
    );
    Err(CliError::failed(lines.join("\n"), hint))
}
