//! `compose down`: removes the objects of a project. Only `--volumes` deletes data.

use std::time::Duration;

use clap::Args;
use minipod_compose::object_name;
use minipod_compose_file::ComposeOptions;
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use tokio::time::timeout_at;

use super::{project, stored};
use crate::args::duration_or_unlimited;
use crate::connection::Connection;
use crate::console::{ProgressLine, print_note};
use crate::error::CliError;
use crate::{objects, waiting};

#[derive(Debug, Args)]
pub struct ComposeDownArgs {
    /// Only these services [default: all, also those of inactive profiles].
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also delete the project's volumes with their data, and its schedule of backups. The backups stay.
    #[arg(short, long, conflicts_with = "services")]
    volumes: bool,
    /// How long to wait for the end of the pods; 0: without limit.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = duration_or_unlimited)]
    wait_timeout: Duration,
    /// Has no effect, because that is always done.
    #[arg(long, hide = true)]
    remove_orphans: bool,
}

/// The moment at which `down` removes an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RemovalTurn {
    AtOnce,
    /// A pod that ends still needs its policies and its files.
    AfterPods,
    WithVolumes,
}

fn turn_of(object: &Object) -> RemovalTurn {
    match object.kind_of() {
        Some(Kind::Ingress | Kind::Deployment | Kind::Job) => RemovalTurn::AtOnce,
        Some(Kind::PersistentVolumeClaim | Kind::BackupPlan) => RemovalTurn::WithVolumes,
        _ => RemovalTurn::AfterPods,
    }
}

pub async fn run(connection: &Connection, project: &ComposeOptions, options: &ComposeDownArgs) -> Result<(), CliError> {
    let (namespace, timeout) = (project::namespace(project)?, options.wait_timeout);
    let named: Vec<String> = options.services.iter().map(|name| object_name(name)).collect();
    let is_chosen = |object: &Object| {
        named.is_empty() || named.iter().any(|name| stored::service_of(object.meta()) == Some(name.as_str()))
    };
    let mut found = stored::list(connection, &namespace, |kind| kind != Kind::BackupPlan || options.volumes).await?;
    found.retain(is_chosen);
    if found.is_empty() {
        print_note!("the project {namespace} has nothing to remove");
        let others = stored::of_other_projects(connection, &namespace).await?;
        if !others.is_empty() {
            let command = stored::hand_over_command(&others, &namespace);
            print_note!("its namespace has objects of another project, as after a restore. Hand them over: {command}");
        }
    }
    let at = |turn| found.iter().filter(|object| turn_of(object) == turn).collect::<Vec<_>>();
    stored::remove(connection, &at(RemovalTurn::AtOnce), timeout).await?;
    until_pods_are_gone(connection, &namespace, is_chosen, timeout).await?;
    stored::remove(connection, &at(RemovalTurn::AfterPods), timeout).await?;
    let data = at(RemovalTurn::WithVolumes);
    if options.volumes {
        return stored::remove(connection, &data, timeout).await;
    }
    if !data.is_empty() {
        let names: Vec<String> = data.into_iter().map(objects::name).collect();
        print_note!("these stay until `minictl compose down --volumes`: {}", names.join(", "));
    }
    Ok(())
}

async fn until_pods_are_gone(
    connection: &Connection,
    namespace: &str,
    is_chosen: impl Fn(&Object) -> bool,
    timeout: Duration,
) -> Result<(), CliError> {
    let (query, mut line, mut left) = (stored::query(namespace), ProgressLine::default(), String::new());
    let gone = waiting::until_all(connection, Kind::Pod, &query, |pods| {
        // A pod without a controller is a user's copy, which nothing ends.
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
