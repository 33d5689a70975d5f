//! `minictl backup restore`: restores the PVCs and objects of a backup. Every step is
//! idempotent, so a rerun resumes an interrupted restore.
//!
//! | file | what it does |
//! |---|---|
//! | `namespace.rs`, `cluster.rs` | the order of the steps |
//! | `part.rs` | restores one file or directory |
//! | `sources.rs`, `choice.rs` | choose the backup for each PVC, and the action for each PVC and object |
//! | `claims.rs`, `volume_data.rs` | create the PVCs, and have the API server restore their data |
//! | `sanitize.rs`, `objects.rs`, `plans.rs` | create the other objects |
//! | `deployments.rs`, `revisions.rs` | choose the revisions of Deployments and of Sidecars |
//! | `images.rs` | restores the cluster's loaded images |
//! | `kept_images.rs` | warns about existing Deployments whose images do not match the restored data |
//! | `test_restore/` | isolates a restore into another namespace from the original |
//! | `workloads.rs`, `startup.rs` | check that the applications run again |

mod choice;
mod claims;
mod cluster;
mod deployments;
mod images;
mod kept_images;
mod namespace;
pub mod objects;
mod part;
mod paused;
mod plans;
mod revisions;
mod sanitize;
mod sources;
mod startup;
mod test_restore;
mod volume_data;
pub mod workloads;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use minictl_core::args::duration_or_unlimited;
use minictl_core::connection::Connection;
use minictl_core::console::print_escaped;
use minictl_core::error::CliError;
use minictl_core::targets;
use minictl_core::volumes::operations::{self, TimeLimit};
use minipod_proto::Kind;
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::{BackupName, BackupSummary};

use super::repository::{LATEST, RepositoryArgs};
use objects::FailureCounter;

/// The arguments of `minictl backup restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Name of the backup, or latest to restore each PVC from its newest intact copy.
    backup: String,
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Restore only this PVC and the other PVCs of its pods, and no other resources. Can be repeated.
    #[arg(long = "claim", value_name = "CLAIM", conflicts_with = "cluster")]
    claims: Vec<String>,
    /// Restore only this file or directory: a backed-up host path, or with --claim a path inside that PVC. If it exists,
    /// the copy goes beside it, unless you add --overwrite.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["cluster", "into", "node"])]
    path: Option<PathBuf>,
    /// Restore the data of a single --claim into a PVC with this name.
    #[arg(long, value_name = "CLAIM", requires = "claims", conflicts_with = "cluster")]
    into: Option<String>,
    /// Run a test restore into this new namespace. The copy takes over no hostname, IP, port or volume from the
    /// original, its pods cannot reach other namespaces, and its jobs and backup plans are suspended. With --claim or
    /// --path, the namespace may be in use, and gets only that data.
    #[arg(long, value_name = "NAMESPACE", conflicts_with = "cluster", value_parser = namespace_name)]
    into_namespace: Option<String>,
    /// Overwrite PVCs that already have data, restarting their pods. `volume undo` can revert this for a week.
    #[arg(long)]
    overwrite: bool,
    /// Node to restore the data to [default: a node that fits the pods].
    #[arg(long)]
    node: Option<String>,
    #[command(flatten)]
    common: CommonRestoreArgs,
}

/// The options that `restore` and `recover` have in common.
#[derive(Debug, Args)]
pub struct CommonRestoreArgs {
    /// Allow the PVCs of one pod to end up with data from different points in time.
    #[arg(long)]
    allow_mixed: bool,
    /// Maximum time to wait for data and pods, such as 30s or 2m; 0 waits forever for data and 2m for pods. The restore
    /// continues after a timeout.
    #[arg(long, value_parser = duration_or_unlimited, value_name = "DURATION", default_value = "0")]
    timeout: Duration,
}

fn namespace_name(text: &str) -> Result<String, String> {
    Kind::Namespace.check_name(text).map(|()| text.to_owned()).map_err(|problem| problem.to_string())
}

/// The settings of a running restore.
pub struct RestoreRun<'a> {
    connection: &'a Connection,
    destination: &'a str,
    /// `None` selects the newest intact copy of each PVC.
    backup: Option<&'a str>,
    node: &'a str,
    overwrites: bool,
    allows_mixed: bool,
    /// Whether the user has selected specific PVCs.
    has_chosen: bool,
    /// Whether a standby copy (a replica on another node) may be promoted instead of restoring a backup.
    promotes: bool,
    limit: TimeLimit,
}

impl<'a> RestoreRun<'a> {
    /// A restore of the newest intact copies, which replaces no data.
    pub fn new(connection: &'a Connection, destination: &'a str, options: &CommonRestoreArgs) -> RestoreRun<'a> {
        RestoreRun {
            connection,
            destination,
            backup: None,
            node: "",
            overwrites: false,
            allows_mixed: options.allow_mixed,
            has_chosen: false,
            promotes: true,
            limit: TimeLimit::from_now(options.timeout),
        }
    }

    fn backup_name(&self, namespace: &str, name: &str) -> BackupName {
        BackupName { destination: self.destination.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    async fn backups(&self, namespace: &str) -> Result<Vec<BackupSummary>, CliError> {
        let listed = self.connection.client.list_backups(&self.backup_name(namespace, "")).await;
        let hint = "if the backups are at another place now, name it: minictl backup destination --help";
        listed.map_err(|error| match error.reason() {
            Some(ErrorReason::BackupDestinationUnusable) => CliError::failed(error.to_string(), hint),
            _ => error.into(),
        })
    }
}

/// Restores as much as it can. Fails at the end if something is missing, or if a restored application does not run.
pub async fn run(
    connection: &Connection,
    options: &RestoreArgs,
    recover_files: impl AsyncFn(&Connection, &str) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let chosen = options.claims.iter().map(|word| targets::name_of(Kind::PersistentVolumeClaim, word));
    let mut chosen = chosen.collect::<Result<Vec<&str>, _>>()?;
    chosen.sort_unstable();
    chosen.dedup();
    if options.into.is_some() && chosen.len() > 1 {
        return Err(CliError::usage("--into names one PVC, but --claim several", "restore one after the other"));
    }
    if options.into_namespace.as_ref() == Some(&connection.namespace) {
        let message = format!("--into-namespace {0}: the backup is that of namespace {0}", connection.namespace);
        return Err(CliError::usage(message, "name the original with --namespace, and a new one here"));
    }
    if let Some(node) = &options.node {
        operations::check_node(connection, node).await?;
    }

    let destination = options.repository.resolve(connection).await?.destination;
    let run = RestoreRun {
        backup: Some(options.backup.as_str()).filter(|name| *name != LATEST),
        node: options.node.as_deref().unwrap_or_default(),
        overwrites: options.overwrite,
        has_chosen: !chosen.is_empty(),
        promotes: options.repository.cluster && options.backup == LATEST,
        ..RestoreRun::new(connection, &destination, &options.common)
    };

    let target = options.into_namespace.as_deref().unwrap_or(&connection.namespace);
    if let Some(path) = &options.path {
        return run.part(target, &chosen, path).await;
    }

    let write_files = async |failures: &mut FailureCounter| {
        let namespaces =
            if options.repository.cluster { run.saved_namespaces().await } else { vec![target.to_owned()] };
        for namespace in namespaces {
            failures.count(recover_files(connection, &namespace).await);
        }
    };

    let mut failures = FailureCounter::default();
    let backups = match (options.repository.cluster, chosen.is_empty()) {
        (true, _) => run.cluster(None, write_files, &mut failures).await?,
        (false, true) => run.namespace(target, write_files, &mut failures).await?,
        (false, false) => run.chosen_claims(target, &chosen, options.into.as_deref(), &mut failures).await?,
    };

    failures.result()?;
    match Vec::from_iter(backups).as_slice() {
        [] => print_escaped("no PVC needs a backup's data\n"),
        [only] => print_escaped(&format!("backup {only} restored\n")),
        several => print_escaped(&format!("backups {} restored\n", several.join(", "))),
    }
}
