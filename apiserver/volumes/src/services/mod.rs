//! The gRPC services, which api.proto documents. Every API server serves them.
//!
//! | service | files |
//! |---|---|
//! | `Volumes` | `volumes.rs`, `orphans.rs`, `deleted_volumes.rs`, `drain_plan.rs`, `host_path_locator.rs`, and the module `transfer` |
//! | `Backups` | `backups.rs`, `backup_maintenance.rs`, `backup_status.rs`, `image_recovery.rs` |
//! | `NodeVolumes`, for node agents | `node_volumes.rs` |

mod backup_maintenance;
mod backup_status;
mod backups;
mod deleted_volumes;
mod drain_plan;
mod host_path_locator;
mod image_recovery;
mod node_volumes;
mod orphans;
mod volumes;

use std::sync::Arc;

use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    BackupList, BackupName, BackupPassword, DestinationNames, DestinationUsage, DiscardCopiesRequest, DiscardedCopies,
    DrainPlan, HostPathLocation, ListVolumeDirectoriesRequest, LocateHostPathRequest, MeasureClaimsRequest,
    MeasuredClaims, PlanDrainRequest, PrunedRepository, RecoverVolumeRequest, RecoveryReport, RecoveryRequest,
    RemoveVolumeDirectoryRequest, VerifiedBackups, VerifyBackupsRequest, VolumeDirectory, VolumeDirectoryList,
    VolumeTransferFrame, backups_server, volumes_server,
};
use tonic::{Request, Response, Status, Streaming};

use self::{backups::ReadBackupStream, image_recovery::RestoreImagesStream};
use crate::{
    Cluster,
    transfer::{self, TransferStream},
};

pub use self::backup_status::local_datastore;
pub(crate) use self::node_volumes::NodeVolumesApi;

/// The `Volumes` service.
pub(crate) struct VolumesApi(pub Arc<Cluster>);

grpc_service! {
    impl volumes_server::Volumes for VolumesApi {
        type TransferStream;
        fn measure(MeasureClaimsRequest) -> MeasuredClaims;
        fn discard(DiscardCopiesRequest) -> DiscardedCopies;
        fn list_directories(ListVolumeDirectoriesRequest) -> VolumeDirectoryList;
        fn remove_directory(RemoveVolumeDirectoryRequest) -> VolumeDirectory;
        fn recover(RecoverVolumeRequest) -> VolumeDirectory;
        fn transfer(Streaming<VolumeTransferFrame>) -> TransferStream;
        fn locate_host_path(LocateHostPathRequest) -> HostPathLocation;
        fn plan_drain(PlanDrainRequest) -> DrainPlan;
    }
}

impl VolumesApi {
    async fn transfer(
        &self,
        request: Request<Streaming<VolumeTransferFrame>>,
    ) -> Result<Response<TransferStream>, Status> {
        transfer::begin(&self.0, request).await
    }
}

/// The `Backups` service.
pub(crate) struct BackupsApi(pub Arc<Cluster>);

grpc_service! {
    impl backups_server::Backups for BackupsApi {
        type ReadBackupStream;
        type RestoreImagesStream;
        fn list_backups(BackupName) -> BackupList;
        fn read_backup(BackupName) -> ReadBackupStream;
        fn delete_backup(BackupName) -> BackupList;
        fn password(BackupName) -> BackupPassword;
        fn destinations(BackupName) -> DestinationNames;
        fn usage(BackupName) -> DestinationUsage;
        fn verify(VerifyBackupsRequest) -> VerifiedBackups;
        fn prune(BackupName) -> PrunedRepository;
        fn report_recovery(RecoveryRequest) -> RecoveryReport;
        fn restore_images(BackupName) -> RestoreImagesStream;
    }
}
