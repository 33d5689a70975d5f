//! The status of each app: whether it serves, which versions run, and whether it could be recovered. An app is a Compose
//! project, or otherwise a namespace. `compose ls`, `why` and the dashboard show it.
//!
//! `facts` condenses workloads and pods, [`summarize`] decides without I/O, and this file reads the cluster.

mod facts;
mod status;
#[cfg(test)]
mod tests;

use futures_util::future::try_join_all;
use minipod_client::{ClientError, Query};
use minipod_proto::templates;
use minipod_proto::v1::{Object, Pod};

pub use self::facts::{PodFacts, WorkloadFacts, pod_counts};
pub use self::status::{AppInputs, AppStatus, Availability, summarize};
use crate::connection::Connection;

/// The apps of a namespace, or of all if it is empty.
pub async fn read(connection: &Connection, namespace: &str) -> Result<Vec<AppStatus>, ClientError> {
    let client = &connection.client;
    let query = Query::namespace(namespace);
    let lists = try_join_all(templates::KINDS.map(|kind| client.list_objects(kind, &query)));
    let (lists, pods) = tokio::try_join!(lists, client.list::<Pod>(&query))?;

    let workloads = Vec::from_iter(lists.into_iter().flat_map(|list| list.items));
    Ok(of_objects(connection, namespace, &workloads, &pods.items).await)
}

/// Like [`read`], for a caller that has listed the workloads and the pods.
pub async fn of_objects(
    connection: &Connection,
    namespace: &str,
    workloads: &[Object],
    pods: &[Pod],
) -> Vec<AppStatus> {
    let client = &connection.client;
    let (problems, recovery) = tokio::join!(client.problems(namespace), client.recovery_report(namespace, false));

    let workloads = Vec::from_iter(workloads.iter().filter_map(WorkloadFacts::of));
    let pods = Vec::from_iter(pods.iter().filter_map(PodFacts::of));
    summarize(&AppInputs {
        workloads: workloads.iter().collect(),
        pods: pods.iter().collect(),
        problems: problems.as_ref().ok(),
        recovery: recovery.as_ref().ok(),
    })
}
