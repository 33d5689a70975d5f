//! `compose down`: removes the objects of a project. Only `--volumes` deletes data.

use std::time::Duration;

use clap::Args;
use futures_util::future::try_join_all;
use minipod_client::{ClientError, Query};
use minipod_compose::object_name;
use minipod_compose_file::{ComposeOptions, ComposeProblems, ComposeProject};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};
use tokio::time::timeout_at;

use super::changes::is_workload;
use super::removal::{self, ServiceRemoval};
use super::scope::{OrphanPolicy, ProjectScope};
use super::{file_errors, project, saved_pins, stored};
use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::{ProgressLine, print_note, print_warning};
use crate::error::CliError;
use crate::{objects, waiting};

#[derive(Debug, Args)]
pub struct ComposeDownArgs {
    /// Services to remove [default: all, including those of inactive profiles].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also delete the named and anonymous volumes declared in the Compose files, with their data. Bind mounts,
    /// external volumes and backups are kept. The backup schedule is kept as long as any data remains.
    #[arg(short, long, conflicts_with = "services")]
    volumes: bool,
    /// Maximum time to wait for the pods to terminate; 0 waits forever.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration_or_unlimited)]
    wait_timeout: Duration,
    /// Also remove the project's services that came from other Compose files [default: COMPOSE_REMOVE_ORPHANS].
    #[arg(long)]
    remove_orphans: bool,
}

pub async fn run(connection: &Connection, project: &ComposeOptions, options: &ComposeDownArgs) -> Result<(), CliError> {
    let (project, problems) = project::read_partially(project)?;
    if options.volumes
        && let Some(problems) = &problems
        && !file_errors::are_volumes_certain(&project, problems)
    {
        let hint = "nothing was changed. The files decide which volumes to delete: correct them, or omit --volumes";
        return Err(CliError::failed(problems.to_string(), hint));
    }

    let namespace = object_name(&project.name);
    let found = stored::list(connection, &namespace, |kind| kind != Kind::BackupPlan || options.volumes).await?;
    let policy = OrphanPolicy::new(&project, options.remove_orphans);
    let scope = ProjectScope::new(&project, &found, policy, project::may_exist)?;

    if let Some(problems) = &problems {
        check_services_are_known(&project, &scope, problems)?;
        for problem in &problems.0 {
            print_warning!("{problem}");
        }
    }
    check_no_orphan_is_named(&scope, &options.services)?;
    if let Some(warning) = scope.orphan_warning() {
        print_warning!("{warning}");
    }

    let removal = ServiceRemoval::decide(&scope, &options.services);
    if removal.at_once.is_empty() && removal.after_pods.is_empty() {
        report_no_services(connection, &namespace).await?;
    }

    // A full quota must not keep the services running.
    if let Err(error) = save_image_versions(connection, &namespace, &found, &removal).await {
        print_warning!("the next `up` may start other versions of the images: {error}");
    }

    let timeout = options.wait_timeout;
    stored::remove(connection, &removal.at_once, timeout).await?;
    until_pods_are_gone(connection, &namespace, |pod| removal::is_chosen(&scope, &options.services, pod), timeout)
        .await?;
    stored::remove(connection, &removal.after_pods, timeout).await?;

    if options.volumes {
        delete_volumes(connection, &namespace, &scope, timeout).await?;
        delete_needless_schedules(connection, &found, &removal, timeout).await?;
    } else if options.services.is_empty() && problems.is_none() {
        report_kept_data(&scope);
    }
    Ok(())
}

async fn save_image_versions(
    connection: &Connection,
    namespace: &str,
    found: &[Object],
    removal: &ServiceRemoval<'_>,
) -> Result<(), CliError> {
    let known = saved_pins::read(connection, namespace, found).await?;
    saved_pins::update(connection, namespace, &known.saved_for_removal(&removal.at_once)).await
}

/// Fails if the Compose files are unreadable and no deployed service is known to come from them, because nothing would
/// be removed.
fn check_services_are_known(
    project: &ComposeProject,
    scope: &ProjectScope,
    problems: &ComposeProblems,
) -> Result<(), CliError> {
    let has_own = scope.stored.iter().any(|object| is_workload(object) && scope.is_source_of(object));
    let has_orphan = scope.stored.iter().any(|object| scope.is_kept_orphan(object));
    if !project.services.is_empty() || has_own || !has_orphan {
        return Ok(());
    }

    let hint = "nothing was changed. Correct the files, or add --remove-orphans to remove the services of all files";
    Err(CliError::failed(problems.to_string(), hint))
}

/// Fails if a service on the command line would keep running.
fn check_no_orphan_is_named(scope: &ProjectScope, named: &[String]) -> Result<(), CliError> {
    let orphans = scope.stored.iter().filter(|object| scope.is_kept_orphan(object));

    for service in orphans.filter_map(|object| stored::service_of(object.meta())) {
        if named.iter().any(|name| object_name(name) == service) {
            return Err(CliError::failed(
                format!("the given files do not declare the service {service}"),
                "nothing was changed. Name its files with -f, or add --remove-orphans: only the named services go",
            ));
        }
    }
    Ok(())
}

async fn report_no_services(connection: &Connection, namespace: &str) -> Result<(), CliError> {
    print_note!("the project {namespace} has no service to remove");

    let others = stored::of_other_projects(connection, namespace).await?;
    if !others.is_empty() {
        let command = stored::hand_over_command(&others, namespace);
        print_note!("its namespace has objects of another project, as after a restore. Hand them over: {command}");
    }
    Ok(())
}

fn report_kept_data(scope: &ProjectScope) {
    let mut volumes = Vec::new();
    for claim in scope.stored_claims() {
        match removal::reason_to_keep(scope, claim, &[]) {
            Some(reason) => stored::report_kept(claim, reason),
            None => volumes.push(objects::name(claim)),
        }
    }

    if !volumes.is_empty() {
        print_note!("these stay until `minictl compose down --volumes`: {}", volumes.join(", "));
    }
}

async fn delete_volumes(
    connection: &Connection,
    namespace: &str,
    scope: &ProjectScope<'_>,
    timeout: Duration,
) -> Result<(), CliError> {
    let kinds = templates::KINDS.into_iter().chain([Kind::Pod]);
    let remaining = try_join_all(kinds.map(|kind| list_users(connection, kind, namespace))).await?.concat();

    let mut deleted = Vec::new();
    for claim in scope.stored_claims() {
        match removal::reason_to_keep(scope, claim, &remaining) {
            Some(reason) => stored::report_kept(claim, reason),
            None => deleted.push(claim),
        }
    }
    stored::remove(connection, &deleted, timeout).await
}

/// Lists objects that may use PVCs. A restricted role need not cover workload kinds that Compose never creates.
async fn list_users(connection: &Connection, kind: Kind, namespace: &str) -> Result<Vec<Object>, ClientError> {
    match connection.client.list_objects(kind, &Query::namespace(namespace)).await {
        Err(ClientError::Denied { .. }) if kind != Kind::Pod => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}

/// A backup schedule backs up its whole namespace, so PVCs without the project's label count too.
async fn delete_needless_schedules(
    connection: &Connection,
    found: &[Object],
    removal: &ServiceRemoval<'_>,
    timeout: Duration,
) -> Result<(), CliError> {
    for schedule in found.iter().filter(|object| object.kind_of() == Some(Kind::BackupPlan)) {
        let query = Query::namespace(&schedule.meta().namespace);
        let claims = connection.client.list_objects(Kind::PersistentVolumeClaim, &query).await?.items;

        if claims.is_empty() && removal.staying.is_empty() {
            stored::remove(connection, &[schedule], timeout).await?;
        } else {
            stored::report_kept(schedule, "it backs up what remains in the namespace");
        }
    }

    Ok(())
}

async fn until_pods_are_gone(
    connection: &Connection,
    namespace: &str,
    is_chosen: impl Fn(&Object) -> bool,
    timeout: Duration,
) -> Result<(), CliError> {
    let query = stored::query(namespace);
    let mut line = ProgressLine::default();
    let mut left = String::new();
    let gone = waiting::until_all(connection, Kind::Pod, &query, |pods| {
        // A pod without a controller is a user's copy, which nothing will terminate.
        let mut own = pods.by_name.values().filter(|pod| pod.meta().controller().is_some() && is_chosen(pod));
        let Some(pod) = own.next() else { return Some(()) };
        left.clone_from(&pod.meta().name);
        line.show(&format!("pods that must still end: {}", 1 + own.count()));
        None
    });
    let gone = timeout_at(waiting::deadline(timeout), gone).await;
    line.clear();
    gone.unwrap_or_else(|_| {
        let message = format!("pod {left} has not ended after {} s", timeout.as_secs());
        Err(CliError::failed(message, format!("see `minictl why {left} -n {namespace}`, and then run `down` again")))
    })
}
