//! `backup restore`: brings back the claims and objects of a backup. Each step leaves alone what exists already, so a
//! second run continues an interrupted one.

mod choice;
mod claims;
mod cleaning;
mod objects;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use minipod_client::Query;
use minipod_proto::data_kinds::RestoredClaim;
use minipod_proto::v1::{BackupName, BackupSummary, Object, PersistentVolumeClaim, Time};
use minipod_proto::{Kind, Resource};

use super::repository::{self, LATEST, RepositoryArgs};
use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::{print_escaped, print_stderr};
use crate::error::CliError;
use crate::operations::{self, TimeLimit};
use crate::resources::Catalog;
use crate::targets;
use crate::view::text;
use claims::Claims;
use objects::Tally;

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The name of the backup, or latest.
    backup: String,
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Only this claim, and no other objects; may be given several times.
    #[arg(long = "claim", value_name = "CLAIM", conflicts_with = "cluster")]
    claims: Vec<String>,
    /// Put the data of the one --claim into a claim of this name.
    #[arg(long, value_name = "NEW", requires = "claims", conflicts_with = "cluster")]
    into: Option<String>,
    /// Also replace the data of claims that have some. Their pods restart, and the former data stays for a day.
    #[arg(long)]
    overwrite: bool,
    /// The node for the data [default: one that fits the pods].
    #[arg(long)]
    node: Option<String>,
    /// How long to wait at most, such as 30s or 2m; 0: without end. The restore goes on after that.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    timeout: Duration,
}

/// The state of a running `backup restore`.
struct Restore<'a> {
    connection: &'a Connection,
    options: &'a RestoreArgs,
    backup: BackupName,
    summary: &'a BackupSummary,
    limit: TimeLimit,
}

/// Restores as much as it can, and fails at the end if something was refused.
pub async fn run(connection: &Connection, options: &RestoreArgs) -> Result<(), CliError> {
    let limit = TimeLimit::from_now(options.timeout);
    let chosen =
        options.claims.iter().map(|word| targets::name_of(Kind::PersistentVolumeClaim, word).map(str::to_owned));
    let mut chosen = chosen.collect::<Result<Vec<String>, _>>()?;
    chosen.sort();
    chosen.dedup();
    if options.into.is_some() && chosen.len() > 1 {
        return Err(CliError::usage("--into names one claim, but --claim several", "restore one after the other"));
    }
    if let Some(node) = &options.node {
        operations::check_node(connection, node).await?;
    }
    let repository = options.repository.resolve(connection).await?;
    let all = connection.client.list_backups(&repository).await?;
    let summary = match choice::latest(&all, &chosen).or(all.last()) {
        Some(latest) if options.backup == LATEST => latest,
        _ => repository::find(&all, &options.backup)?,
    };
    let with_data: Vec<&str> = summary.claims.iter().map(|claim| claim.name.as_str()).collect();
    if let Some(name) = chosen.iter().find(|name| !with_data.contains(&name.as_str())) {
        let what = format!("data in backup {} for the claim", summary.name);
        return Err(CliError::unknown(&what, name, &with_data, "minictl backup create"));
    }
    let content = if summary.is_partial { ", which has only some claims" } else { "" };
    print_stderr!("restoring backup {} of {}{content}", text::line(&summary.name), Time::from_unix_ms(summary.time_ms));
    let newer = all.iter().rfind(|other| other.time_ms > summary.time_ms && !other.claims.is_empty());
    if let Some(newer) = newer.filter(|_| options.backup == LATEST && chosen.is_empty()) {
        print_stderr!(
            "note: backup {} is newer, but has only a part; name it to restore that",
            text::line(&newer.name)
        );
    }
    for sentence in summary.left_out.iter().filter(|_| chosen.is_empty()) {
        print_stderr!("warning: {}", text::line(sentence));
    }
    let backup = BackupName { name: summary.name.clone(), ..repository };
    let restore = Restore { connection, options, backup, summary, limit };
    let mut tally = Tally::default();
    match (options.repository.cluster, chosen.is_empty()) {
        (true, _) => restore.cluster(&mut tally).await?,
        (false, true) => restore.namespace(&mut tally).await?,
        (false, false) => restore.chosen_claims(chosen, &mut tally).await?,
    }
    tally.result()?;
    print_escaped(&format!("backup {} restored\n", summary.name))
}

impl Restore<'_> {
    fn claims<'a>(&'a self, namespace: &str, summary: &'a BackupSummary, saved: &'a [Object]) -> Claims<'a> {
        Claims {
            connection: self.connection,
            backup: BackupName { namespace: namespace.to_owned(), ..self.backup.clone() },
            summary,
            saved,
            node: self.options.node.as_deref().unwrap_or_default(),
            overwrites: self.options.overwrite,
        }
    }

    /// The claims come first, so that no StatefulSet creates them empty. The data comes after the workloads, so that
    /// the API server can choose nodes that fit their pods.
    async fn namespace(&self, tally: &mut Tally) -> Result<(), CliError> {
        let connection = self.connection;
        let saved = objects::read(connection, &self.backup, tally).await?;
        objects::ensure_namespace(connection, &saved).await?;
        let claims = self.claims(&connection.namespace, self.summary, &saved);
        let prepared = claims.prepare(claims.all(), tally).await;
        let wanted = saved.iter().filter(|object| choice::is_wanted(object));
        let (plans, mut others): (Vec<_>, Vec<_>) = wanted.partition(|it| it.kind_of() == Some(Kind::BackupPlan));
        others.sort_by_key(|object| choice::rank(object));
        let mut catalog = Catalog::default();
        for object in others {
            let claim = choice::makes_empty(object, &prepared.missing);
            let outcome = match claim {
                Some(claim) if operations::find(connection, Kind::StatefulSet, object.meta()).await?.is_none() => {
                    Err(CliError::failed(
                        format!(
                            "statefulset/{} is left out, as it would create claim {claim} empty",
                            object.meta().name
                        ),
                        "create that claim with its data, and restore again",
                    ))
                }
                _ => objects::create(connection, &mut catalog, object).await,
            };
            tally.count(outcome);
        }
        for job in saved.iter().filter(|it| it.kind_of() == Some(Kind::Job) && it.meta().controller().is_none()) {
            if !choice::is_wanted(job) {
                print_stderr!("job/{} is left out, because it had finished", text::line(&job.meta().name));
            }
        }
        let started = claims.start(prepared, tally).await;
        // A plan comes last. Its backups of a namespace without data would replace the good ones.
        if claims::finish(connection, &started, self.limit, tally).await {
            for plan in plans {
                tally.count(objects::create(connection, &mut catalog, plan).await);
            }
        } else if !plans.is_empty() {
            print_stderr!("warning: the backup plans are left out until all data is back; restore again");
        }
        Ok(())
    }

    async fn chosen_claims(&self, names: Vec<String>, tally: &mut Tally) -> Result<(), CliError> {
        let connection = self.connection;
        let saved = objects::read(connection, &self.backup, tally).await?;
        objects::ensure_namespace(connection, &saved).await?;
        let wanted = names.into_iter().map(|name| match &self.options.into {
            Some(new) => RestoredClaim { name: new.clone(), from: name },
            None => RestoredClaim { name, from: String::new() },
        });
        let claims = self.claims(&connection.namespace, self.summary, &saved);
        let prepared = claims.prepare(wanted.collect(), tally).await;
        for name in &prepared.kept {
            let hint = "add --overwrite to replace its data, or give --into a name that no claim has";
            tally.count::<()>(Err(CliError::failed(format!("claim {name} exists, and is not restored"), hint)));
        }
        let started = claims.start(prepared, tally).await;
        claims::finish(connection, &started, self.limit, tally).await;
        Ok(())
    }

    /// Fills the claims that exist. The objects come with the store, by `init --restore`.
    async fn cluster(&self, tally: &mut Tally) -> Result<(), CliError> {
        let client = &self.connection.client;
        let existing = client.list::<PersistentVolumeClaim>(&Query::all()).await?.items;
        let mut started = Vec::new();
        // The backup may lack the namespace of a lost claim. That is an error then.
        let of_lost = existing.iter().filter(|claim| claim.is_lost()).map(Resource::namespace);
        let namespaces: BTreeSet<&str> = self.summary.namespaces.iter().map(String::as_str).chain(of_lost).collect();
        for namespace in namespaces {
            let own = existing.iter().filter(|claim| claim.namespace() == namespace && claim.is_directory());
            let wanted: Vec<_> =
                own.map(|it| RestoredClaim { name: it.name().to_owned(), from: String::new() }).collect();
            if wanted.is_empty() {
                continue;
            }
            let repository = BackupName { namespace: namespace.to_owned(), name: String::new(), ..self.backup.clone() };
            let listed = client.list_backups(&repository).await.map_err(CliError::from);
            let found = listed.and_then(|all| repository::find(&all, &self.backup.name).cloned());
            let Some(summary) = tally.count(found) else { continue };
            let claims = self.claims(namespace, &summary, &[]);
            let prepared = claims.prepare(wanted, tally).await;
            started.extend(claims.start(prepared, tally).await);
        }
        if started.is_empty() {
            print_stderr!(
                "note: no claim gets data. A claim is Lost only after `minictl node remove` of its old node, and \
                 objects come back by `minictl init --restore` or by a restore of their namespace"
            );
        }
        claims::finish(self.connection, &started, self.limit, tally).await;
        Ok(())
    }
}
