//! Implements [`Destination`] for a real BackupDestination (a node directory or S3 bucket that stores backups). It
//! holds no connection and no concurrency slot while a job waits.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures_util::future::BoxFuture;
use minipod_api_types::ClusterView;
use minipod_apiserver_storage::keys;
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_backup::Manifest;
use minipod_component_base::lock;
use minipod_proto::{
    Kind, Resource,
    claim_data::{DataRecord, LastBackup},
    data_kinds::{BackupDestination, CARE, CareRecord},
    v1::{Object, PersistentVolumeClaim as Claim, Time},
};

use crate::{
    Cluster,
    decide::{agenda::Action, location},
    destination::DestinationClient,
    error::{JobError, JobResult},
    lock::RepositoryLock,
    protect::{BackupProblem, Destination, LockedRepository},
    slots::WHY_WAITING,
};

const BUSY: &str = "another backup, check or prune uses the repository";

pub struct ClusterDestination {
    cluster: Arc<Cluster>,
    name: String,
    /// The job's current step in each repository. An entry expires when its step finishes.
    steps: Mutex<BTreeMap<String, Weak<str>>>,
}

impl ClusterDestination {
    /// If the destination does not exist, every call fails with that error.
    pub fn new(cluster: &Arc<Cluster>, name: &str) -> ClusterDestination {
        let name = DestinationClient::find(cluster, name).map_or_else(|_| name.to_owned(), |found| found.metadata.name);
        ClusterDestination { cluster: Arc::clone(cluster), name, steps: Mutex::default() }
    }

    /// Shows a step in [`ClusterDestination::steps`] until the result is dropped.
    pub fn step(&self, namespace: &str, text: &str) -> Arc<str> {
        let step = Arc::from(text);
        lock(&self.steps).insert(namespace.to_owned(), Arc::downgrade(&step));
        step
    }

    /// The namespaces in which the job is running or waiting, each with its current step.
    pub fn steps(&self) -> Vec<(String, Arc<str>)> {
        let steps = lock(&self.steps);
        steps.iter().filter_map(|(namespace, step)| Some((namespace.clone(), step.upgrade()?))).collect()
    }

    async fn open_locked(&self, namespace: &str, timeout: Duration) -> JobResult<LockedRepository> {
        let cluster = &self.cluster;
        let address = location::address(&DestinationClient::find(cluster, &self.name)?.spec);
        let wait = async {
            let _step = self.step(namespace, BUSY);
            let guard = cluster.locks.take(vec![format!("repository {namespace}/{address}")]).await;
            let _step = self.step(namespace, WHY_WAITING);
            let slot = cluster.slots.take(Action::Backup, namespace).await;
            let _step = self.step(namespace, BUSY);
            (RepositoryLock::take(cluster, keys::repository_lock(&address, namespace), guard).await, slot)
        };
        let (lock, slot) = tokio::time::timeout(timeout, wait).await.map_err(|_| JobError::wait(BUSY.to_owned()))?;
        let destination = DestinationClient::open(cluster, &self.name).await?;
        if location::address(&destination.spec) != address {
            return Err(JobError::wait(format!("backupdestination {} has got another place", self.name)));
        }

        let is_full = Arc::default();
        let files = destination.paced(lock.fence(destination.files(namespace), &is_full));
        let repository = destination.create_repository(namespace, files).await?;

        // The size limit applies only to writes from nodes, because a prune has to write before it can delete.
        let limit_bytes = destination.limit_bytes(namespace);
        let files = match limit_bytes {
            Some(limit_bytes) => lock.fence(minipod_backup::limited(repository.for_node(), limit_bytes), &is_full),
            None => repository.for_node(),
        };

        let password = destination.password(namespace).await?;
        let guards = Box::new((lock, slot, destination));
        Ok(LockedRepository { repository, files, password, limit_bytes, is_full, guards })
    }
}

impl Destination for ClusterDestination {
    fn name(&self) -> &str {
        &self.name
    }

    fn view(&self) -> &(dyn ClusterView + Sync) {
        self.cluster.cache()
    }

    fn now(&self) -> Time {
        self.cluster.registry().now()
    }

    fn timer(&self, time: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(time))
    }

    fn namespaces(&self) -> BoxFuture<'_, JobResult<Vec<String>>> {
        Box::pin(async { DestinationClient::open(&self.cluster, &self.name).await?.namespaces(&self.cluster).await })
    }

    fn backups<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, JobResult<Vec<Manifest>>> {
        Box::pin(async move { DestinationClient::open(&self.cluster, &self.name).await?.backups(namespace).await })
    }

    fn lock<'a>(&'a self, namespace: &'a str, timeout: Duration) -> BoxFuture<'a, JobResult<LockedRepository>> {
        Box::pin(self.open_locked(namespace, timeout))
    }

    fn record_backup<'a>(
        &'a self,
        claim: &'a Claim,
        backup: Option<LastBackup>,
        problem: BackupProblem,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if !problem.message.is_empty() {
                self.cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "BackupMissing", problem.message.clone());
            }
            let note = |data: &mut DataRecord| problem.store(backup.clone(), data);
            // The PVC may have moved or been deleted since. The next backup or maintenance run writes the record again.
            let _ = self.cluster.change_records(std::slice::from_ref(claim), note).await;
        })
    }

    fn record_damage<'a>(&'a self, namespace: &'a str, damage: Option<String>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Ok(destination) = DestinationClient::find(&self.cluster, &self.name) else { return };
            if destination.care().damage.get(namespace) == damage.as_ref() {
                return;
            }
            if let Some(sentence) = &damage {
                self.cluster.warn(Kind::BackupDestination, &destination.metadata, "BackupDamaged", sentence.clone());
            }

            let changed = change_record(&self.cluster, &self.name, |mut record| {
                record.damage.remove(namespace);
                record.damage.extend(damage.clone().map(|sentence| (namespace.to_owned(), sentence)));
                record
            });

            // The repository records the corruption too, so the next backup or maintenance run writes the record again.
            let _ = changed.await;
        })
    }
}

/// Updates a destination's maintenance status (`CareRecord`), and waits until the cache reflects the change.
pub async fn change_record(
    cluster: &Cluster,
    destination: &str,
    change: impl Fn(CareRecord) -> CareRecord + Sync,
) -> JobResult<()> {
    let write = |stored: &Object| {
        let record = change(BackupDestination::read(stored).unwrap_or_default().care());
        let record = CareRecord { uid: stored.meta().uid.clone(), ..record };
        let mut next = stored.clone();
        if let Some(meta) = next.meta_mut() {
            meta.annotations.insert(CARE.to_owned(), serde_json::json!(record).to_string());
        }
        Ok(UpdateDecision::put(next))
    };
    let written = cluster.registry().modify_without_admission(Kind::BackupDestination, destination, write).await?;
    Ok(cluster.cache().wait_for_revision(written.revision).await?)
}
