//! The fake API server's `Backups` service. Every destination holds the same backups.

use std::collections::BTreeSet;

use minipod_component_base::grpc_service;
use minipod_proto::Kind;
use minipod_proto::data_kinds::BackupDestination;
use minipod_proto::v1::backups_server::Backups as BackupsService;
use minipod_proto::v1::{
    BackupList, BackupName, BackupObject, BackupPassword, BackupSummary, DestinationNames, DestinationUsage,
    PrunedRepository, RecoveryReport, RecoveryRequest, RestoredImage, VerifiedBackups, VerifyBackupsRequest,
    destination_usage,
};
use tonic::{Request, Response, Status};

use super::{Fake, RpcResult, Shared};

#[derive(Debug, Default)]
pub(super) struct Repositories {
    all: Vec<StoredBackup>,
    /// The namespaces whose repository cannot be read.
    broken: BTreeSet<String>,
}

#[derive(Debug)]
struct StoredBackup {
    /// `None`: every repository has the backup.
    namespace: Option<String>,
    summary: BackupSummary,
    objects: Vec<BackupObject>,
}

impl Repositories {
    fn of<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a StoredBackup> {
        self.all.iter().filter(move |backup| backup.namespace.as_deref().is_none_or(|own| own == namespace))
    }

    fn list(&self, namespace: &str) -> Result<Vec<BackupSummary>, Status> {
        if self.all.is_empty() || self.broken.contains(namespace) {
            return Err(Status::failed_precondition("the directory does not exist"));
        }
        Ok(self.of(namespace).map(|backup| backup.summary.clone()).collect())
    }

    fn used_bytes(&self, namespace: &str) -> u64 {
        self.of(namespace).flat_map(|backup| &backup.summary.claims).map(|claim| claim.bytes).sum()
    }
}

impl Fake {
    /// Adds a backup with its objects to all repositories. Until the first one, the fake's destinations cannot be read.
    pub fn put_backup(&self, summary: BackupSummary, objects: Vec<BackupObject>) {
        self.shared.lock().backups.all.push(StoredBackup { namespace: None, summary, objects });
    }

    /// Adds a backup to one repository. An empty namespace means the cluster.
    pub fn put_backup_in(&self, namespace: &str, summary: BackupSummary, objects: Vec<BackupObject>) {
        self.shared.lock().backups.all.push(StoredBackup { namespace: Some(namespace.to_owned()), summary, objects });
    }

    /// Makes listing, verifying and pruning a namespace's repository fail.
    pub fn break_repository(&self, namespace: &str) {
        self.shared.lock().backups.broken.insert(namespace.to_owned());
    }
}

type ReadBackupStream = tokio_stream::Iter<std::vec::IntoIter<Result<BackupObject, Status>>>;
type RestoreImagesStream = tokio_stream::Iter<std::vec::IntoIter<Result<RestoredImage, Status>>>;

grpc_service! {
    impl BackupsService for Shared {
        type ReadBackupStream;
        type RestoreImagesStream;
        fn list_backups(BackupName) -> BackupList;
        fn read_backup(BackupName) -> ReadBackupStream;
        fn delete_backup(BackupName) -> BackupList;
        fn password(BackupName) -> BackupPassword;
        fn destinations(BackupName) -> DestinationNames;
        fn usage(BackupName) -> DestinationUsage;
        fn verify(VerifyBackupsRequest) -> VerifiedBackups;
        fn prune(BackupName) -> PrunedRepository = prune_backups;
        fn report_recovery(RecoveryRequest) -> RecoveryReport;
        fn restore_images(BackupName) -> RestoreImagesStream;
    }
}

impl Shared {
    async fn list_backups(&self, request: Request<BackupName>) -> RpcResult<BackupList> {
        Ok(Response::new(BackupList { backups: self.lock().backups.list(&request.get_ref().namespace)? }))
    }

    async fn read_backup(&self, request: Request<BackupName>) -> RpcResult<ReadBackupStream> {
        let BackupName { namespace, name, .. } = request.into_inner();
        let state = self.lock();
        let found = state.backups.of(&namespace).find(|backup| backup.summary.name == name);
        let objects = &found.ok_or_else(|| Status::not_found("there is no such backup"))?.objects;
        Ok(Response::new(tokio_stream::iter(objects.iter().cloned().map(Ok).collect::<Vec<_>>())))
    }

    async fn delete_backup(&self, request: Request<BackupName>) -> RpcResult<BackupList> {
        self.lock().backups.all.retain(|backup| backup.summary.name != request.get_ref().name);
        Ok(Response::new(BackupList::default()))
    }

    async fn password(&self, _: Request<BackupName>) -> RpcResult<BackupPassword> {
        Err(Status::permission_denied("the fake tells no passwords"))
    }

    async fn destinations(&self, request: Request<BackupName>) -> RpcResult<DestinationNames> {
        let state = self.call("destinations")?;
        let stored = state.objects.values().filter(|object| object.kind_of() == Some(Kind::BackupDestination));
        let usable =
            stored.filter_map(BackupDestination::read).filter(|place| place.spec.admits(&request.get_ref().namespace));
        let names = usable.map(|place| place.metadata.name).collect();
        Ok(Response::new(DestinationNames { names }))
    }

    async fn usage(&self, request: Request<BackupName>) -> RpcResult<DestinationUsage> {
        let state = self.call("usage")?;
        let mut namespaces = BTreeSet::from([request.into_inner().namespace]);
        if namespaces.contains("") {
            namespaces.extend(state.backups.all.iter().filter_map(|backup| backup.namespace.clone()));
        }

        let repositories = namespaces.into_iter().map(|namespace| destination_usage::Repository {
            used_bytes: state.backups.used_bytes(&namespace),
            limit_bytes: 0,
            namespace,
        });
        Ok(Response::new(DestinationUsage { repositories: repositories.collect() }))
    }

    async fn verify(&self, request: Request<VerifyBackupsRequest>) -> RpcResult<VerifiedBackups> {
        let VerifyBackupsRequest { repository, percent } = request.into_inner();
        let namespace = repository.unwrap_or_default().namespace;
        let state = self.call("verify")?;
        let backups = state.backups.list(&namespace)?;
        let stored_bytes = state.backups.used_bytes(&namespace);
        let read_bytes = stored_bytes * u64::from(percent) / 100;
        Ok(Response::new(VerifiedBackups { read_bytes, stored_bytes, damaged_files: 0, backups }))
    }

    async fn prune_backups(&self, request: Request<BackupName>) -> RpcResult<PrunedRepository> {
        let namespace = request.into_inner().namespace;
        let state = self.call("prune_backups")?;
        state.backups.list(&namespace)?;
        let used_bytes = state.backups.used_bytes(&namespace);
        Ok(Response::new(PrunedRepository { used_bytes, ..PrunedRepository::default() }))
    }

    async fn report_recovery(&self, _: Request<RecoveryRequest>) -> RpcResult<RecoveryReport> {
        Ok(Response::new(RecoveryReport::default()))
    }

    async fn restore_images(&self, _: Request<BackupName>) -> RpcResult<RestoreImagesStream> {
        let restored = self.lock().kept_images.restored.clone();
        Ok(Response::new(tokio_stream::iter(restored.into_iter().map(Ok).collect::<Vec<_>>())))
    }
}
