//! Reads what [`ProjectNames`] needs. The names only improve a command's output, so a failure leaves the API's names.

use std::time::Duration;

use futures_util::future::join_all;
use minipod_client::Query;
use minipod_proto::network_names::PROJECT_LABEL;
use minipod_proto::v1::{Object, PersistentVolumeClaim};

use crate::connection::Connection;
use crate::view::project_names::{ProjectNames, SERVICE_KINDS};

/// `minictl problems` must also answer while the datastore does not.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The names in these namespaces. The empty one stands for all.
pub async fn read_names(connection: &Connection, namespaces: &[&str]) -> ProjectNames {
    let each = namespaces.iter().map(|namespace| async move {
        tokio::join!(list_claims(connection, namespace), list_services(connection, namespace))
    });
    let found = tokio::time::timeout(TIMEOUT, join_all(each)).await.unwrap_or_default();

    ProjectNames::new(found.iter().flat_map(|(claims, _)| claims), found.iter().flat_map(|(_, services)| services))
}

async fn list_claims(connection: &Connection, namespace: &str) -> Vec<PersistentVolumeClaim> {
    connection.client.list(&Query::namespace(namespace)).await.map(|list| list.items).unwrap_or_default()
}

/// The workloads of the projects' services.
pub(crate) async fn list_services(connection: &Connection, namespace: &str) -> Vec<Object> {
    let query = Query::namespace(namespace).with_labels(PROJECT_LABEL);
    let lists = join_all(SERVICE_KINDS.map(|kind| connection.client.list_objects(kind, &query))).await;

    lists.into_iter().flatten().flat_map(|list| list.items).collect()
}
