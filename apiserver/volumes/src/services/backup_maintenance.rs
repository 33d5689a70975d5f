//! Backup maintenance on request: usage, verify and prune.

use minipod_proto::v1::{
    BackupName, DestinationNames, DestinationUsage, PrunedRepository, VerifiedBackups, VerifyBackupsRequest,
    destination_usage,
};
use tonic::{Request, Response, Status};

use super::BackupsApi;
use crate::backup::{
    destination::{DestinationClient, in_cluster::ClusterDestination, used_bytes},
    logic,
};

impl BackupsApi {
    async fn has_repository(&self, request: &BackupName) -> Result<bool, Status> {
        Ok(self.open(request).await?.repository(&request.namespace).await?.is_some())
    }

    pub(super) async fn destinations(
        &self,
        request: Request<BackupName>,
    ) -> Result<Response<DestinationNames>, Status> {
        self.0.registry().catch_up().await?;
        Ok(Response::new(DestinationNames {
            names: DestinationClient::names_for(&self.0, &request.get_ref().namespace),
        }))
    }

    pub(super) async fn usage(&self, request: Request<BackupName>) -> Result<Response<DestinationUsage>, Status> {
        let request = request.into_inner();
        let destination = self.open(&request).await?;
        let mut namespaces = vec![request.namespace.clone()];
        if request.namespace.is_empty() {
            namespaces.extend(destination.namespaces().await?);
        }

        let mut repositories = Vec::new();
        for namespace in namespaces {
            let used_bytes = match used_bytes(destination.files(&namespace)).await {
                // An unreadable repository must not hide the others. Verifying it reports the failure.
                Err(_) if namespace != request.namespace => 0,
                used => used?,
            };
            let limit_bytes = destination.limit_bytes(&namespace).unwrap_or(0);
            repositories.push(destination_usage::Repository { namespace, used_bytes, limit_bytes });
        }

        Ok(Response::new(DestinationUsage { repositories }))
    }

    pub(super) async fn verify(
        &self,
        request: Request<VerifyBackupsRequest>,
    ) -> Result<Response<VerifiedBackups>, Status> {
        let VerifyBackupsRequest { repository, percent } = request.into_inner();
        let repository = repository.unwrap_or_default();
        let Ok(percent @ 0..=100) = u8::try_from(percent) else {
            return Err(Status::invalid_argument(format!("percent: {percent}: want 0 to 100")));
        };

        if !self.has_repository(&repository).await? {
            return Ok(Response::new(VerifiedBackups::default()));
        }

        let destination = ClusterDestination::new(&self.0, &repository.destination);
        let found = logic::verify(&destination, &repository.namespace, percent).await?;
        Ok(Response::new(VerifiedBackups {
            read_bytes: found.read_bytes,
            stored_bytes: found.stored_bytes,
            damaged_files: found.damaged_files,
            backups: logic::summaries(&destination, &repository.namespace).await?,
        }))
    }

    pub(super) async fn prune(&self, request: Request<BackupName>) -> Result<Response<PrunedRepository>, Status> {
        let request = request.into_inner();
        if !self.has_repository(&request).await? {
            return Ok(Response::new(PrunedRepository::default()));
        }
        let pruned = logic::prune(&ClusterDestination::new(&self.0, &request.destination), &request.namespace).await?;
        let minipod_backup::PruneReport { freed_bytes, used_bytes, held_bytes } = pruned;
        Ok(Response::new(PrunedRepository { freed_bytes, used_bytes, held_bytes }))
    }
}
