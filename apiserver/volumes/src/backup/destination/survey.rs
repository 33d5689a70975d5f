//! Lists the backups in all destinations without a lock, and updates the destinations' records of their contents. This
//! finds backups that have vanished, and those that another cluster has made.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::join_all, stream};
use minipod_api_types::ClusterView;
use minipod_apiserver_recovery::contents_of;
use minipod_proto::{
    Kind,
    data_kinds::{BackupDestination, RepositoryContents},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    Cluster,
    backup::{
        destination::{DestinationClient, in_cluster::ClusterDestination},
        logic::WantedContents,
    },
    job_error::{JobError, JobErrorKind, JobResult},
    jobs::cluster::blocking,
};

/// The time for a whole survey. A repository that is not read by then keeps its record.
const TIME_LIMIT: Duration = Duration::from_secs(20);
/// How many repositories of one destination are read concurrently.
const CONCURRENT_REPOSITORIES: usize = 8;

/// Why repositories cannot be read, by destination and namespace.
pub type UnreadableRepositories = BTreeMap<(String, String), String>;

/// Which repositories a survey reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    All,
    /// Those of which a destination has no record.
    Unrecorded,
}

/// Surveys the cluster's repository and those of all namespaces.
pub async fn survey_cluster(cluster: &Arc<Cluster>, extent: Extent) {
    let namespaces: Vec<String> = cluster.cache().all(Kind::Namespace).iter().map(|entry| entry.key.clone()).collect();

    // Backups and the daily maintenance report their own failures.
    survey(cluster, &namespaces, extent).await;
}

/// Surveys the cluster's repository and those of these namespaces.
pub async fn survey(cluster: &Arc<Cluster>, namespaces: &[String], extent: Extent) -> UnreadableRepositories {
    let deadline = Instant::now() + TIME_LIMIT;
    let objects = ClusterView::list(cluster.cache(), Kind::BackupDestination, "");

    let mut surveys = Vec::new();
    for destination in objects.iter().filter_map(|object| BackupDestination::read(object)) {
        // An unreadable record is not overwritten, so there is nowhere to put the result.
        let Ok(record) = destination.care() else { continue };
        let mut recorded = contents_of(&destination.spec, &record).repositories;
        let mut wanted: Vec<_> = namespaces.iter().cloned().chain([String::new()]).collect();
        if extent == Extent::Unrecorded {
            wanted.retain(|namespace| !recorded.contains_key(namespace));
        }

        if !wanted.is_empty() {
            let before = wanted.into_iter().map(|namespace| (namespace.clone(), recorded.remove(&namespace))).collect();
            surveys.push(survey_destination(cluster, destination, before, deadline));
        }
    }

    join_all(surveys).await.into_iter().flatten().collect()
}

/// `before` has the present record of each repository to read.
async fn survey_destination(
    cluster: &Arc<Cluster>,
    stored: BackupDestination,
    before: BTreeMap<String, Option<RepositoryContents>>,
    deadline: Instant,
) -> UnreadableRepositories {
    let name = &stored.metadata.name;
    let namespaces: Vec<String> = before.keys().cloned().collect();
    let results = read_destination(cluster, name, namespaces, deadline).await;

    let mut unreadable = UnreadableRepositories::new();
    let mut seen = BTreeMap::new();
    for (namespace, result) in results {
        match result {
            Ok(contents) => drop(seen.insert(namespace, contents)),
            Err(error) => {
                // Waiting does not help with a lost password or an empty disk.
                if error.kind == JobErrorKind::Fail {
                    seen.insert(namespace.clone(), RepositoryContents::default());
                }
                unreadable.insert((name.clone(), namespace), error.message().to_owned());
            }
        }
    }

    // A job that has recorded a repository meanwhile had its lock, and knows better.
    let is_current = |namespace: &str, now: Option<&RepositoryContents>| before[namespace].as_ref() == now;
    ClusterDestination::at(cluster, &stored).store_contents(seen, &is_current).await;
    unreadable
}

async fn read_destination(
    cluster: &Cluster,
    name: &str,
    namespaces: Vec<String>,
    deadline: Instant,
) -> Vec<(String, JobResult<RepositoryContents>)> {
    let late = || JobError::wait(format!("backupdestination {name} has not responded in {} s", TIME_LIMIT.as_secs()));
    let opened = timeout_at(deadline, DestinationClient::open(cluster, name)).await;
    let client = match opened.unwrap_or_else(|_| Err(late())) {
        Ok(client) => client,
        Err(error) => return namespaces.into_iter().map(|namespace| (namespace, Err(error.clone()))).collect(),
    };

    let mut reads = Vec::new();
    for namespace in namespaces.iter().cloned() {
        let client = &client;
        reads.push(async move {
            let contents = read_repository(cluster, client, &namespace).await;
            (namespace, contents.map_err(|error| error.context(&format!("backupdestination {name}"))))
        });
    }

    let results = stream::iter(reads).buffer_unordered(CONCURRENT_REPOSITORIES);
    let mut in_time: BTreeMap<_, _> = results.take_until(tokio::time::sleep_until(deadline)).collect().await;

    for namespace in namespaces {
        in_time.entry(namespace).or_insert_with(|| Err(late()));
    }
    in_time.into_iter().collect()
}

async fn read_repository(
    cluster: &Cluster,
    client: &DestinationClient,
    namespace: &str,
) -> JobResult<RepositoryContents> {
    let Some(repository) = client.repository(namespace).await? else { return Ok(RepositoryContents::default()) };
    let wanted = WantedContents::of(cluster.cache(), namespace);

    let (_, contents) = blocking(move || wanted.find(&repository)).await?;
    Ok(contents)
}
