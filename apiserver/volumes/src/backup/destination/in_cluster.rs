//! Implements [`Destination`] for a real BackupDestination (a node directory or S3 bucket that stores backups). It
//! holds no connection and no concurrency slot while a job waits.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures_util::future::BoxFuture;
use minipod_api_types::ClusterView;
use minipod_apiserver_recovery::contents_of;
use minipod_apiserver_storage::keys;
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_backup::{Manifest, Repository};
use minipod_component_base::lock;
use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    data_kinds::{BackupDestination, CareRecord, DestinationSpec, RepositoryContents},
    v1::{Object, Time},
    volume_data::{DataRecord, LastBackup},
    volume_work::{Report, Work},
};
use tokio::sync::OnceCell;

use super::lock::RepositoryLock;
use crate::{
    Cluster, RecordedClaim,
    backup::{
        destination::DestinationClient,
        logic::{BackupProblem, Destination, LockedRepository, keep_checks, owner},
    },
    decide::agenda::Action,
    job_error::{JobError, JobResult},
    jobs::{cluster::blocking, node_task::NodeTask, slots::WHY_WAITING},
};

const BUSY: &str = "another backup, check or prune uses the repository";
/// A network share whose server is down can block its node's response.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

pub struct ClusterDestination {
    cluster: Arc<Cluster>,
    name: String,
    /// The spec when the job began. What the job sees does not count for a later address.
    spec: DestinationSpec,
    /// The type of the directory's file system, if its node reports it.
    file_system: OnceCell<Option<String>>,
    /// The job's current step in each repository. An entry expires when its step finishes.
    steps: Mutex<BTreeMap<String, Weak<str>>>,
}

impl ClusterDestination {
    /// If the destination does not exist, every call fails with that error.
    pub fn new(cluster: &Arc<Cluster>, name: &str) -> ClusterDestination {
        let mut stored = DestinationClient::find(cluster, name).unwrap_or_default();
        if stored.metadata.name.is_empty() {
            name.clone_into(&mut stored.metadata.name);
        }

        ClusterDestination::at(cluster, &stored)
    }

    pub fn at(cluster: &Arc<Cluster>, stored: &BackupDestination) -> ClusterDestination {
        ClusterDestination {
            cluster: Arc::clone(cluster),
            name: stored.metadata.name.clone(),
            spec: stored.spec.clone(),
            file_system: OnceCell::new(),
            steps: Mutex::default(),
        }
    }

    /// Records what these repositories could restore, by namespace. `is_current` gets the present record of each, and
    /// decides whether to replace it. A failure is ignored, because the next backup or check writes the record again.
    pub async fn store_contents(
        &self,
        seen: BTreeMap<String, RepositoryContents>,
        is_current: &(dyn Fn(&str, Option<&RepositoryContents>) -> bool + Sync),
    ) {
        if seen.is_empty() {
            return;
        }

        let file_system = self.file_system.get_or_init(|| self.read_file_system()).await;
        let cache = self.cluster.cache();
        let update = |spec: &DestinationSpec, record: CareRecord| {
            if spec.address() != self.spec.address() {
                return record;
            }

            let mut contents = contents_of(spec, &record);
            contents.file_system = file_system.clone().or(contents.file_system);
            for (namespace, mut repository) in seen.clone() {
                let before = contents.repositories.get(&namespace);
                if is_current(&namespace, before) {
                    keep_checks(&mut repository, &before.cloned().unwrap_or_default());
                    contents.repositories.insert(namespace, repository);
                }
            }
            contents.repositories.retain(|namespace, _| namespace.is_empty() || cache.has(Kind::Namespace, namespace));

            CareRecord { contents: Some(contents), ..record }
        };
        let _ = write_record(&self.cluster, &self.name, update).await;
    }

    /// `None` for a bucket, and if the node is unavailable.
    async fn read_file_system(&self) -> Option<String> {
        let directory = self.spec.directory.as_ref()?;
        self.cluster.check_node(&directory.node).ok()?;

        let work = Work::DescribeDirectory { path: directory.path.clone() };
        match tokio::time::timeout(DESCRIBE_TIMEOUT, NodeTask::ask(&self.cluster.tunnels, &directory.node, &work)).await
        {
            Ok(Ok(Some(Report::FileSystem { kind }))) => Some(kind),
            _ => None,
        }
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

    /// A failure is only a warning, because a destination that accepts no writes can still be verified.
    async fn repair_keys_and_config(&self, repository: &Arc<Repository>, namespace: &str) {
        let repository = Arc::clone(repository);
        let owner = owner(namespace);
        let (reason, message) = match blocking(move || repository.repair_keys_and_config()).await {
            Ok(files) if files.is_empty() => return,
            Ok(files) => (
                "BackupRepaired",
                format!("the repository of {owner} had damage in {}; check its disk", files.join(", ")),
            ),
            Err(error) => ("BackupCareFailed", format!("protect the key of {owner}: {}", error.message())),
        };

        if let Ok(destination) = DestinationClient::find(&self.cluster, &self.name) {
            self.cluster.warn(Kind::BackupDestination, &destination.metadata, reason, message);
        }
    }

    async fn open_locked(&self, namespace: &str, timeout: Duration) -> JobResult<LockedRepository> {
        let cluster = &self.cluster;
        let address = DestinationClient::find(cluster, &self.name)?.spec.address();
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
        if destination.spec.address() != address {
            return Err(JobError::wait(format!("backupdestination {} has got another place", self.name)));
        }

        let is_full = Arc::default();
        let files = destination.paced(lock.fence(destination.files(namespace), &is_full));
        let repository = destination.create_repository(namespace, files).await?;
        self.repair_keys_and_config(&repository, namespace).await;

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
        Box::pin(async { DestinationClient::open(&self.cluster, &self.name).await?.namespaces().await })
    }

    fn backups<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, JobResult<Vec<Manifest>>> {
        Box::pin(async move { DestinationClient::open(&self.cluster, &self.name).await?.backups(namespace).await })
    }

    fn lock<'a>(&'a self, namespace: &'a str, timeout: Duration) -> BoxFuture<'a, JobResult<LockedRepository>> {
        Box::pin(self.open_locked(namespace, timeout))
    }

    fn record_backup<'a>(
        &'a self,
        claim: &'a RecordedClaim,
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
            if destination.care().is_ok_and(|record| record.damage.get(namespace) == damage.as_ref()) {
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

    fn record_contents<'a>(&'a self, namespace: &'a str, contents: RepositoryContents) -> BoxFuture<'a, ()> {
        Box::pin(self.store_contents(BTreeMap::from([(namespace.to_owned(), contents)]), &|_, _| true))
    }
}

/// Updates a destination's maintenance status (`CareRecord`), and waits until the cache reflects the change.
pub async fn change_record(
    cluster: &Cluster,
    destination: &str,
    change: impl Fn(CareRecord) -> CareRecord + Sync,
) -> JobResult<()> {
    write_record(cluster, destination, |_, record| change(record)).await
}

async fn write_record(
    cluster: &Cluster,
    destination: &str,
    next_record: impl Fn(&DestinationSpec, CareRecord) -> CareRecord + Sync,
) -> JobResult<()> {
    let write = |stored: &Object| {
        let destination = BackupDestination::read(stored).unwrap_or_default();
        let before = destination.care()?;
        let record = CareRecord { uid: stored.meta().uid.clone(), ..next_record(&destination.spec, before.clone()) };
        if record == before {
            return Ok(UpdateDecision::Keep);
        }

        let mut next = stored.clone();
        if let Some(meta) = next.meta_mut() {
            record.write(meta);
        }
        Ok(UpdateDecision::put(next))
    };
    let written = cluster.registry().modify_without_admission(Kind::BackupDestination, destination, write).await?;
    Ok(cluster.cache().wait_for_revision(written.revision).await?)
}
