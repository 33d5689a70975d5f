//! `minictl backup create`: creates a scheduled backup plan (`BackupPlan` or `ClusterBackupPlan`), or a one-off plan
//! that is deleted after it has run.

use std::time::Duration;

use clap::{Args, ValueEnum};
use minictl_core::args::duration_or_unlimited;
use minictl_core::connection::Connection;
use minictl_core::console::{print_escaped, print_note, print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::view::text;
use minictl_core::volumes::operations::{self, TimeLimit};
use minictl_core::volumes::view::recovery;
use minictl_core::waiting::retry_on_conflict;
use minictl_core::{objects, projects};
use minipod_client::Query;
use minipod_proto::data_kinds::{BackupPlan, DEFAULT_KEEP, Exclusion, Phase, PlanSpec, PlanStatus, new_object};
use minipod_proto::v1::PersistentVolumeClaim;
use minipod_proto::v1::{BackupName, BackupSummary, ObjectMeta};
use minipod_proto::{Kind, Resource, names};
use minipod_volume_binding::host_claims::HostClaim;

use super::{repository, status};
use crate::view;

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Name of the backup plan, used as the prefix of backup names [default: manual, or scheduled with --schedule].
    plan: Option<String>,
    /// Backup destination [default: the only one, or the one named default].
    #[arg(long = "to", value_name = "DESTINATION")]
    destination: Option<String>,
    /// Back up only this PVC and the other PVCs of its pods, and no other resources. Can be repeated.
    #[arg(long = "claim", value_name = "CLAIM", conflicts_with = "cluster")]
    claims: Vec<String>,
    /// Back up all namespaces, the datastore and the cluster's keys.
    #[arg(long)]
    cluster: bool,
    /// Back up on a cron schedule, such as "0 3 * * *", instead of once now.
    #[arg(long, value_name = "CRON", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    schedule: Option<String>,
    /// Number of most recent scheduled backups to keep [default: 7, or 1 with --keep-daily, -weekly or -monthly].
    #[arg(long, value_name = "N", requires = "schedule", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Also keep the last backup of each day, for this many days; 0 disables.
    #[arg(long, value_name = "N", requires = "schedule")]
    keep_daily: Option<u32>,
    /// Also keep the last backup of each week, for this many weeks; 0 disables.
    #[arg(long, value_name = "N", requires = "schedule")]
    keep_weekly: Option<u32>,
    /// Also keep the last backup of each month, for this many months; 0 disables.
    #[arg(long, value_name = "N", requires = "schedule")]
    keep_monthly: Option<u32>,
    /// Exclude a namespace. All --exclude flags can be repeated, and together replace an existing plan's exclusions.
    #[arg(long, value_name = "NAMESPACE", requires = "cluster")]
    exclude_namespace: Vec<String>,
    /// Exclude the data of a PVC. With --cluster, use NAMESPACE/CLAIM, or CLAIM to match in all namespaces.
    #[arg(long, value_name = "CLAIM", value_parser = excluded_claim)]
    exclude_claim: Vec<Exclusion>,
    /// Exclude a host path, or files from all PVCs: /cache is anchored at the volume root, and *.tmp matches anywhere.
    #[arg(long, value_name = "PATTERN")]
    exclude_path: Vec<String>,
    /// Maximum time to wait, such as 30s or 2m; 0 waits forever. The backup continues after a timeout or Ctrl-C.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    timeout: Duration,
    /// Output format: name prints only the backup's name, or the plan's name with --schedule.
    #[arg(short, long, value_enum)]
    output: Option<Output>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Output {
    Name,
}

fn excluded_claim(text: &str) -> Result<Exclusion, &'static str> {
    let (namespace, claim) = text.split_once('/').unwrap_or(("", text));
    // An empty part would exclude more than the user intended.
    if claim.is_empty() || text.starts_with('/') {
        return Err("want CLAIM or NAMESPACE/CLAIM");
    }
    Ok(Exclusion { namespace: namespace.to_owned(), claim: claim.to_owned(), path: String::new() })
}

impl CreateArgs {
    /// Applies the retention and exclusion flags to a spec. All other fields, such as hooks, are preserved.
    fn applied_to(&self, spec: PlanSpec) -> PlanSpec {
        let of_namespace = |name: &String| Exclusion { namespace: name.clone(), ..Exclusion::default() };
        let of_path = |path: &String| Exclusion { path: path.clone(), ..Exclusion::default() };
        let mut exclude = Vec::from_iter(self.exclude_namespace.iter().map(of_namespace));
        exclude.extend(self.exclude_claim.iter().cloned().chain(self.exclude_path.iter().map(of_path)));
        let count = |given: Option<u32>, stored| given.or(stored).filter(|count| *count > 0);
        PlanSpec {
            keep: self.keep.or(spec.keep),
            keep_daily: count(self.keep_daily, spec.keep_daily),
            keep_weekly: count(self.keep_weekly, spec.keep_weekly),
            keep_monthly: count(self.keep_monthly, spec.keep_monthly),
            exclude: if exclude.is_empty() { spec.exclude } else { exclude },
            ..spec
        }
    }
}

/// The plan as specified on the command line.
struct RequestedPlan {
    kind: Kind,
    meta: ObjectMeta,
    spec: PlanSpec,
}

/// Creates the plan. Without a schedule, it waits for the backup.
pub async fn run(connection: &Connection, options: &CreateArgs) -> Result<(), CliError> {
    let name = options.plan.as_deref().unwrap_or(if options.schedule.is_some() { "scheduled" } else { "manual" });
    if let Err(why) = names::dns_label(name) {
        return Err(CliError::usage(format!("the name {name:?} is invalid: {why}"), "name the plan like nightly"));
    }

    let destination = repository::destination(connection, options.destination.as_deref()).await?;
    let mut claims = Vec::new();
    for word in &options.claims {
        claims.push(saved_claim(connection, word).await?);
    }

    let namespace = connection.scope(options.cluster);
    let repository =
        BackupName { destination: destination.clone(), namespace: namespace.to_owned(), name: String::new() };
    let schedule = options.schedule.clone().unwrap_or_default();
    let wanted = RequestedPlan {
        kind: if options.cluster { Kind::ClusterBackupPlan } else { Kind::BackupPlan },
        meta: operations::named(namespace, name),
        spec: options.applied_to(PlanSpec { destination, claims, schedule, ..PlanSpec::default() }),
    };
    let CreatedBackup { name: result, sentence, is_incomplete } = if options.schedule.is_some() {
        let sentence = retry_on_conflict(async || save_schedule(connection, options, &wanted).await).await?;
        CreatedBackup { name: name.to_owned(), sentence, is_incomplete: false }
    } else if find_plan(connection, &wanted).await?.is_some_and(|plan| !plan.spec.schedule.is_empty()) {
        let hint = "for one backup now, choose another name; to change the plan, add --schedule";
        return Err(CliError::usage(format!("the plan {name} exists, and has a schedule"), hint));
    } else {
        run_once(connection, &wanted, &repository, options.timeout).await?
    };
    print_escaped(&format!("{}\n", if options.output.is_some() { result } else { sentence }))?;
    if !options.cluster {
        print_note!("only a backup with --cluster includes the loaded images, and can recover a lost cluster");
    }

    repository::remind_of_password(&repository.destination);
    if options.schedule.is_none() && options.claims.is_empty() {
        status::note_losses(connection, namespace).await;
    }

    if is_incomplete {
        let hint = "all other data is saved. The warnings above say how to include or exclude the rest";
        return Err(CliError::failed("the backup is incomplete", hint));
    }
    Ok(())
}

/// The PVC under which a backup saves the data of the named one.
async fn saved_claim(connection: &Connection, word: &str) -> Result<String, CliError> {
    let error = match operations::directory_claim(connection, word).await {
        Ok(claim) => return Ok(claim.name().to_owned()),
        Err(error) => error,
    };

    let name = word.rsplit('/').next().unwrap_or(word);
    let Ok(all) = connection.client.list::<PersistentVolumeClaim>(&Query::namespace(&connection.namespace)).await
    else {
        return Err(error);
    };
    let host_claim = all.items.iter().filter_map(HostClaim::of).find(|own| own.local_path(name).is_some());
    host_claim.map(|own| own.claim.name().to_owned()).ok_or(error)
}

/// A new backup or schedule.
struct CreatedBackup {
    name: String,
    /// A summary for the user.
    sentence: String,
    is_incomplete: bool,
}

async fn find_plan(connection: &Connection, wanted: &RequestedPlan) -> Result<Option<BackupPlan>, CliError> {
    let stored = operations::find(connection, wanted.kind, &wanted.meta).await?;
    Ok(stored.as_ref().and_then(BackupPlan::read))
}

/// Creates or updates a scheduled plan.
async fn save_schedule(
    connection: &Connection,
    options: &CreateArgs,
    wanted: &RequestedPlan,
) -> Result<String, CliError> {
    let client = &connection.client;
    let PlanSpec { destination, claims, schedule, .. } = wanted.spec.clone();
    let (saved, verb) = match find_plan(connection, wanted).await? {
        Some(plan) => {
            let mut spec = options.applied_to(PlanSpec { destination, claims, schedule, ..plan.spec.clone() });
            // Time-based retention lowers the default of `keep`. Asking to keep more must never delete a backup.
            let is_by_age = |spec: &PlanSpec| spec.keep_daily.or(spec.keep_weekly).or(spec.keep_monthly).is_some();
            if is_by_age(&spec) && !is_by_age(&plan.spec) {
                spec.keep.get_or_insert(DEFAULT_KEEP);
            }
            if let Some(hooks) = view::hooks(&spec).filter(|_| spec != plan.spec) {
                print_warning!("the plan's hooks get your permissions with this change: {hooks}");
            }
            if spec.suspend {
                print_warning!("the plan stays suspended until: {}", recovery::resume_command(&plan.metadata));
            }
            (client.update_object(new_object(wanted.kind, &plan.metadata, &spec), false).await?, "configured")
        }
        None => (client.create_object(new_object(wanted.kind, &wanted.meta, &wanted.spec), false).await?, "created"),
    };
    Ok(format!("{} {verb}, with the schedule {:?}", objects::name(&saved), wanted.spec.schedule))
}

/// Runs a one-off backup.
async fn run_once(
    connection: &Connection,
    wanted: &RequestedPlan,
    repository: &BackupName,
    timeout: Duration,
) -> Result<CreatedBackup, CliError> {
    let RequestedPlan { kind, meta, spec } = wanted;
    let limit = TimeLimit::from_now(timeout);

    // A backup that is already running would miss the writes since it started, so this one gets its own plan.
    let mut meta = meta.clone();
    let name = meta.name.clone();
    let mut number = 1;
    let started = loop {
        let existing = operations::find(connection, *kind, &meta).await?.as_ref().and_then(BackupPlan::read);
        if let Some(old) = existing.filter(|old| old.spec.schedule.is_empty() && has_fallen_short(&old.status)) {
            operations::delete(connection, *kind, &old.metadata).await?;
        }
        match connection.client.create_object(new_object(*kind, &meta, spec), false).await {
            Err(error) if error.is_already_exists() => number += 1,
            created => break created?,
        }
        meta.name = format!("{name}-{number}");
    };

    let location = repository::describe_location(repository);
    let ended = match operations::follow(connection, *kind, started.meta(), limit).await {
        Ok(ended) => ended,
        Err(error) => {
            let failed = operations::find(connection, *kind, &meta).await.ok().flatten();
            let status = failed.as_ref().and_then(BackupPlan::read).unwrap_or_default().status;
            if status.phase == Phase::Failed
                && let Some(backup) = summary(connection, repository, &status.unfinished).await
            {
                backup.left_out.iter().for_each(|sentence| print_warning!("{sentence}"));
                print_stderr!("{}", text::line(&outcome(connection, repository, &backup).await));
            }
            return Err(error);
        }
    };
    let status = BackupPlan::read(&ended).unwrap_or_default().status;
    let has_problem = has_fallen_short(&status);
    let PlanStatus { last_backup: name, warnings, .. } = status;
    warnings.iter().for_each(|warning| print_warning!("{warning}"));

    // The plan carries the problem. The API server deletes any plan a day later.
    if !has_problem && let Err(error) = operations::delete(connection, *kind, ended.meta()).await {
        print_warning!("{error}");
    }

    // A plan skips the data that it cannot save and still succeeds, with warnings.
    let (sentence, is_incomplete) = if warnings.is_empty() {
        note_project_data(connection, repository, &name).await;
        (format!("backup {name} complete: {location}"), false)
    } else if let Some(backup) = summary(connection, repository, &name).await {
        (outcome(connection, repository, &backup).await, !backup.is_complete())
    } else {
        (format!("backup {name} saved with warnings: {location}"), has_problem)
    };
    Ok(CreatedBackup { name, sentence, is_incomplete })
}

async fn outcome(connection: &Connection, repository: &BackupName, backup: &BackupSummary) -> String {
    let names = projects::read_names(connection, &[&repository.namespace]).await;

    view::outcome(backup, &repository::describe_location(repository), &repository.namespace, &names)
}

/// Tells the user of a Compose project which volumes and folders a backup of its namespace has.
async fn note_project_data(connection: &Connection, repository: &BackupName, name: &str) {
    let namespace = repository.namespace.as_str();
    if namespace.is_empty() {
        return;
    }

    let names = projects::read_names(connection, &[namespace]).await;
    if names.all_data().any(|data| data.app.is_project)
        && let Some(backup) = summary(connection, repository, name).await
    {
        print_note!(
            "the backup of project {namespace} has: {}",
            text::line(&view::project_data(&backup, namespace, &names))
        );
    }
}

/// Whether a plan has finished without saving everything.
fn has_fallen_short(status: &PlanStatus) -> bool {
    status.phase == Phase::Failed || (status.phase == Phase::Succeeded && status.failures > 0)
}

/// `None` if there is no such backup, or the user cannot currently list backups.
async fn summary(connection: &Connection, repository: &BackupName, name: &str) -> Option<BackupSummary> {
    if name.is_empty() {
        return None;
    }
    connection.client.list_backups(repository).await.ok()?.into_iter().find(|backup| backup.name == name)
}
