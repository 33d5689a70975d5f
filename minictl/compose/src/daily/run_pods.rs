//! Recognizes and removes the pods of `compose run`. They have no controller.

use std::time::Duration;

use minictl_core::connection::Connection;
use minictl_core::error::CliError;
use minipod_client::Query;
use minipod_compose::{PROJECT_LABEL, object_name};
use minipod_proto::Kind;
use minipod_proto::v1::{Object, ObjectMeta};

use crate::stored;

/// The label of a pod of `compose run`. Its value is the name of the service's container.
pub const RUN_LABEL: &str = "compose.minipod.dev/run";

/// The name of the container, if `compose run` has created this pod.
pub fn run_of(pod: &ObjectMeta) -> Option<&str> {
    let container = pod.labels.get(RUN_LABEL)?;
    pod.controller().is_none().then_some(container)
}

/// Removes the pods that `compose run` has created for these services, or for all if the list is empty.
pub async fn remove_runs(
    connection: &Connection,
    namespace: &str,
    services: &[String],
    timeout: Duration,
) -> Result<(), CliError> {
    let pods = list_runs(connection, namespace, services).await?;
    stored::remove(connection, &Vec::from_iter(&pods), timeout).await
}

/// The pods that [`remove_runs`] would remove.
pub async fn list_runs(connection: &Connection, namespace: &str, services: &[String]) -> Result<Vec<Object>, CliError> {
    let query = Query::namespace(namespace).with_labels(format!("{PROJECT_LABEL}={namespace},{RUN_LABEL}"));
    let mut pods = connection.client.list_objects(Kind::Pod, &query).await?.items;

    let is_chosen = |container: &str| services.is_empty() || services.iter().any(|name| object_name(name) == container);
    pods.retain(|pod| run_of(pod.meta()).is_some_and(is_chosen));
    Ok(pods)
}
