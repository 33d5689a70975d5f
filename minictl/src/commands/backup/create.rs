//! `backup create`: makes a plan with a schedule, or one that runs once and is then removed.

use std::time::Duration;

use clap::{Args, ValueEnum};
use minipod_proto::data_kinds::{BackupPlan, Phase, PlanSpec, new_object};
use minipod_proto::v1::{BackupName, ObjectMeta};
use minipod_proto::{Kind, Resource, names};

use super::repository;
use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::{print_escaped, print_stderr};
use crate::error::CliError;
use crate::objects;
use crate::operations::{self, TimeLimit};
use crate::view::text;

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The name of the plan, with which the names of its backups begin [default: manual, or scheduled].
    plan: Option<String>,
    /// The BackupDestination [default: the only one, else the one named default].
    #[arg(long = "to", value_name = "DESTINATION")]
    destination: Option<String>,
    /// Only this claim and the other claims of its pods, and no other objects; may be given several times.
    #[arg(long = "claim", value_name = "CLAIM", conflicts_with = "cluster")]
    claims: Vec<String>,
    /// All namespaces, and the cluster's store and keys.
    #[arg(long)]
    cluster: bool,
    /// Make the backups at these times, such as "0 3 * * *", instead of one now.
    #[arg(long, value_name = "CRON", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    schedule: Option<String>,
    /// The number of backups that the schedule keeps [default: 7].
    #[arg(long, value_name = "N", requires = "schedule", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// How long to wait at most, such as 30s or 2m; 0: without end. The backup goes on after that, and after Ctrl-C.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    timeout: Duration,
    /// name: print only the name of the backup, or with --schedule that of the plan.
    #[arg(short, long, value_enum)]
    output: Option<Output>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Output {
    Name,
}

/// A plan that the command line asks for.
struct Wanted {
    kind: Kind,
    meta: ObjectMeta,
    spec: PlanSpec,
}

/// Makes the plan. Without a schedule, it waits for the backup.
pub async fn run(connection: &Connection, options: &CreateArgs) -> Result<(), CliError> {
    let name = options.plan.as_deref().unwrap_or(if options.schedule.is_some() { "scheduled" } else { "manual" });
    if let Err(why) = names::dns_label(name) {
        return Err(CliError::usage(format!("the name {name:?} is invalid: {why}"), "name the plan like nightly"));
    }
    let destination = repository::destination(connection, options.destination.as_deref()).await?;
    let mut claims = Vec::new();
    for word in &options.claims {
        claims.push(operations::directory_claim(connection, word).await?.name().to_owned());
    }
    let namespace = connection.scope(options.cluster);
    let repository =
        BackupName { destination: destination.clone(), namespace: namespace.to_owned(), name: String::new() };
    let schedule = options.schedule.clone().unwrap_or_default();
    let wanted = Wanted {
        kind: if options.cluster { Kind::ClusterBackupPlan } else { Kind::BackupPlan },
        meta: operations::named(namespace, name),
        spec: PlanSpec { destination, claims, schedule, keep: options.keep, ..PlanSpec::default() },
    };
    let existing = operations::find(connection, wanted.kind, &wanted.meta).await?;
    let existing = existing.as_ref().and_then(BackupPlan::read);
    let (result, sentence) = match existing {
        _ if options.schedule.is_some() => (name.to_owned(), save_schedule(connection, wanted, existing).await?),
        Some(plan) if !plan.spec.schedule.is_empty() => {
            let hint = "for one backup now, choose another name; to change the plan, add --schedule";
            return Err(CliError::usage(format!("the plan {name} exists, and has a schedule"), hint));
        }
        _ => {
            let backup = run_once(connection, &wanted, options.timeout).await?;
            let place = format!("{} in destination {}", repository::owner(&repository), repository.destination);
            let sentence = format!("backup {backup} complete: {place}");
            (backup, sentence)
        }
    };
    print_escaped(&format!("{}\n", if options.output.is_some() { result } else { sentence }))?;
    repository::remind_of_password(&repository);
    Ok(())
}

/// Creates or changes a plan. An existing plan keeps the fields that have no option, such as its hooks.
async fn save_schedule(
    connection: &Connection,
    wanted: Wanted,
    existing: Option<BackupPlan>,
) -> Result<String, CliError> {
    let client = &connection.client;
    let PlanSpec { destination, claims, schedule, keep, .. } = wanted.spec.clone();
    let (saved, verb) = match existing {
        Some(plan) => {
            let spec = PlanSpec { destination, claims, schedule, keep: keep.or(plan.spec.keep), ..plan.spec };
            (client.update_object(new_object(wanted.kind, &plan.metadata, &spec), false).await?, "configured")
        }
        None => (client.create_object(new_object(wanted.kind, &wanted.meta, &wanted.spec), false).await?, "created"),
    };
    Ok(format!("{} {verb}, with the schedule {:?}", objects::name(&saved), wanted.spec.schedule))
}

/// Returns the name of the backup.
async fn run_once(connection: &Connection, wanted: &Wanted, timeout: Duration) -> Result<String, CliError> {
    let Wanted { kind, meta, spec } = wanted;
    let limit = TimeLimit::from_now(timeout);
    // A backup that runs already would lack the writes since its start, so this one gets a plan of its own.
    let mut meta = meta.clone();
    let name = meta.name.clone();
    let mut number = 1;
    let started = loop {
        let existing = operations::find(connection, *kind, &meta).await?.as_ref().and_then(BackupPlan::read);
        if let Some(old) = existing.filter(|old| old.spec.schedule.is_empty() && old.status.phase == Phase::Failed) {
            operations::delete(connection, *kind, &old.metadata).await?;
        }
        match connection.client.create_object(new_object(*kind, &meta, spec), false).await {
            Err(error) if error.is_already_exists() => number += 1,
            created => break created?,
        }
        meta.name = format!("{name}-{number}");
    };
    let ended = operations::follow(connection, *kind, started.meta(), limit).await?;
    let status = BackupPlan::read(&ended).unwrap_or_default().status;
    for warning in &status.warnings {
        print_stderr!("warning: {}", text::line(warning));
    }
    // The backup is complete all the same, and the API server deletes the plan a day later.
    if let Err(error) = operations::delete(connection, *kind, ended.meta()).await {
        print_stderr!("warning: {}", text::line(&error.to_string()));
    }
    Ok(status.last_backup)
}
