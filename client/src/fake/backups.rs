//! The fake's service `ClaimData`. It has one list of backups for all repositories, and no nodes that have data.

use minipod_component_base::grpc_service;
use minipod_proto::v1::claim_data_server::ClaimData;
use minipod_proto::v1::{
    BackupList, BackupName, BackupObject, BackupPassword, BackupSummary, DiscardCopiesRequest, DiscardedCopies,
    MeasureClaimsRequest, MeasuredClaims,
};
use tonic::{Request, Response, Status};

use super::{Fake, Shared};

type Answer<T> = Result<Response<T>, Status>;

impl Fake {
    /// Adds a backup with its objects. Until the first one, the fake's destinations cannot be read.
    pub fn put_backup(&self, summary: BackupSummary, objects: Vec<BackupObject>) {
        self.lock().backups.push((summary, objects));
    }
}

type ReadBackupStream = tokio_stream::Iter<std::vec::IntoIter<Result<BackupObject, Status>>>;

grpc_service! {
    impl ClaimData for Shared {
        type ReadBackupStream;
        fn measure(MeasureClaimsRequest) -> MeasuredClaims;
        fn list_backups(BackupName) -> BackupList;
        fn read_backup(BackupName) -> ReadBackupStream;
        fn delete_backup(BackupName) -> BackupList;
        fn password(BackupName) -> BackupPassword;
        fn discard(DiscardCopiesRequest) -> DiscardedCopies;
    }
}

impl Shared {
    async fn measure(&self, _: Request<MeasureClaimsRequest>) -> Answer<MeasuredClaims> {
        Ok(Response::new(MeasuredClaims::default()))
    }

    async fn list_backups(&self, _: Request<BackupName>) -> Answer<BackupList> {
        let backups: Vec<_> = self.lock().backups.iter().map(|(summary, _)| summary.clone()).collect();
        if backups.is_empty() {
            return Err(Status::failed_precondition("the directory does not exist"));
        }
        Ok(Response::new(BackupList { backups }))
    }

    async fn read_backup(&self, request: Request<BackupName>) -> Answer<ReadBackupStream> {
        let state = self.lock();
        let found = state.backups.iter().find(|(summary, _)| summary.name == request.get_ref().name);
        let (_, objects) = found.ok_or_else(|| Status::not_found("there is no such backup"))?;
        Ok(Response::new(tokio_stream::iter(objects.iter().cloned().map(Ok).collect::<Vec<_>>())))
    }

    async fn delete_backup(&self, request: Request<BackupName>) -> Answer<BackupList> {
        self.lock().backups.retain(|(summary, _)| summary.name != request.get_ref().name);
        Ok(Response::new(BackupList::default()))
    }

    async fn password(&self, _: Request<BackupName>) -> Answer<BackupPassword> {
        Err(Status::permission_denied("the fake tells no passwords"))
    }

    async fn discard(&self, _: Request<DiscardCopiesRequest>) -> Answer<DiscardedCopies> {
        Ok(Response::new(DiscardedCopies::default()))
    }
}
