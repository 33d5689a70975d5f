//! Client calls for PVC data and backups. A *destination* is a node directory or S3 bucket with one backup repository
//! per namespace and one for the cluster. Every call can fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`,
//! among others; see [`ClientError`].

use std::time::Duration;

use minipod_proto::Kind;
use minipod_proto::v1::backups_client::BackupsClient;
use minipod_proto::v1::volumes_client::VolumesClient;
use minipod_proto::v1::{
    BackupName, BackupObject, BackupSummary, DiscardCopiesRequest, DrainPlan, MeasureClaimsRequest, PlanDrainRequest,
    PrunedRepository, RecoveryReport, RecoveryRequest, VerifiedBackups, VerifyBackupsRequest, destination_usage,
    measured_claims,
};

use crate::calls::subject;
use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::response_stream::ResponseStream;
use crate::servers::Retry;
use crate::transport::Transport;

/// Timeout for a measurement. The API server waits for nodes, which walk through directories.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the backup status. The API server gives slow destinations 25 s.
const STATUS_TIMEOUT: Duration = Duration::from_secs(45);
/// Timeout for reading a backup repository, possibly over a slow link.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for a deletion. It may rewrite files in the repositories of all namespaces.
const DELETE_TIMEOUT: Duration = Duration::from_secs(1_800);
/// Timeout for verifying or pruning. Either may read terabytes at a limited rate.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(7 * 86_400);

fn volumes_api(channel: Transport) -> VolumesClient<Transport> {
    VolumesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

fn backups_api(channel: Transport) -> BackupsClient<Transport> {
    BackupsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

fn backup_subject(backup: &BackupName) -> String {
    let BackupName { destination, namespace, name } = backup;
    let what = if name.is_empty() { "the backups".to_owned() } else { format!("backup {name}") };
    let owner = if namespace.is_empty() { "the cluster".to_owned() } else { format!("namespace {namespace}") };
    format!("{what} of {owner} in destination {destination}")
}

impl Client {
    /// Measures the disk usage of PVCs on their nodes. An empty `namespace` or `claim` means all.
    ///
    /// # Errors
    /// The errors common to all calls. A node that does not respond is not an error: the result lacks its PVCs.
    pub async fn measure_claims(
        &self,
        namespace: &str,
        claim: &str,
    ) -> Result<Vec<measured_claims::Claim>, ClientError> {
        let request = MeasureClaimsRequest { namespace: namespace.to_owned(), claim: claim.to_owned() };
        let call = |channel| async { volumes_api(channel).measure(request.clone()).await };
        let operation = Operation::new("measure", "the data of PVCs");
        Ok(self.call_for(MEASURE_TIMEOUT, operation, Retry::Always, call).await?.claims)
    }

    /// Asks to which nodes a drain would take PVCs.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn plan_drain(&self, request: &PlanDrainRequest) -> Result<DrainPlan, ClientError> {
        let call = |channel| async { volumes_api(channel).plan_drain(request.clone()).await };
        self.call(Operation::new("plan", "the moves of PVCs"), Retry::Always, call).await
    }

    /// Tells nodes to delete the old copies of a PVC that moves, restores and failovers left behind. Returns those
    /// nodes.
    ///
    /// # Errors
    /// `NotFound`, and the errors common to all calls.
    pub async fn discard_copies(&self, namespace: &str, claim: &str) -> Result<Vec<String>, ClientError> {
        let request = DiscardCopiesRequest { namespace: namespace.to_owned(), claim: claim.to_owned() };
        let call = |channel| async { volumes_api(channel).discard(request.clone()).await };
        let claim = subject(Kind::PersistentVolumeClaim, namespace, claim);
        Ok(self.call(Operation::new("discard the spare copies of", claim), Retry::NeverSent, call).await?.nodes)
    }

    /// The backups in a repository, oldest first.
    ///
    /// # Errors
    /// When the destination does not exist or cannot be read, and the errors common to all calls.
    pub async fn list_backups(&self, repository: &BackupName) -> Result<Vec<BackupSummary>, ClientError> {
        let call = |channel| async move { backups_api(channel).list_backups(repository.clone()).await };
        let operation = Operation::new("list", backup_subject(repository));
        Ok(self.call_for(READ_TIMEOUT, operation, Retry::Always, call).await?.backups)
    }

    /// The objects of a namespace's backup.
    ///
    /// # Errors
    /// `NotFound`, and those of [`Client::list_backups`].
    pub async fn read_backup(&self, backup: &BackupName) -> Result<Vec<BackupObject>, ClientError> {
        let call = |channel| async move { backups_api(channel).read_backup(backup.clone()).await };
        let operation = Operation::new("read", backup_subject(backup));
        let stream = self.call_for(READ_TIMEOUT, operation.clone(), Retry::Always, call).await?;
        let mut objects = Vec::new();
        ResponseStream { stream, operation }.read_all(READ_TIMEOUT, |object| objects.push(object)).await?;
        Ok(objects)
    }

    /// Deletes a backup. Deleting a cluster backup also deletes its part in each namespace.
    ///
    /// # Errors
    /// As [`Client::read_backup`].
    pub async fn delete_backup(&self, backup: &BackupName) -> Result<(), ClientError> {
        let call = |channel| async move { backups_api(channel).delete_backup(backup.clone()).await };
        let operation = Operation::new("delete", backup_subject(backup));
        self.call_for(DELETE_TIMEOUT, operation, Retry::NeverSent, call).await.map(drop)
    }

    /// The password of a repository.
    ///
    /// # Errors
    /// `NotFound`, and the errors common to all calls.
    pub async fn backup_password(&self, repository: &BackupName) -> Result<String, ClientError> {
        let call = |channel| async move { backups_api(channel).password(repository.clone()).await };
        let operation = Operation::new("get the password for", backup_subject(repository));
        Ok(self.call(operation, Retry::Always, call).await?.password)
    }

    /// The names of the destinations that a namespace may use. An empty namespace means the cluster.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn backup_destinations(&self, namespace: &str) -> Result<Vec<String>, ClientError> {
        let request = &BackupName { namespace: namespace.to_owned(), ..BackupName::default() };
        let call = |channel| async move { backups_api(channel).destinations(request.clone()).await };
        Ok(self.call(Operation::new("list", "the destinations of backups"), Retry::Always, call).await?.names)
    }

    /// The size of a namespace's repository. Without a namespace: the size of each repository in the destination.
    ///
    /// # Errors
    /// As [`Client::list_backups`].
    pub async fn backup_usage(
        &self,
        repository: &BackupName,
    ) -> Result<Vec<destination_usage::Repository>, ClientError> {
        let call = |channel| async move { backups_api(channel).usage(repository.clone()).await };
        let operation = Operation::new("measure", backup_subject(repository));
        Ok(self.call_for(READ_TIMEOUT, operation, Retry::Always, call).await?.repositories)
    }

    /// Whether the apps of a namespace, or of all if it is empty, would survive the loss of a machine. With
    /// `reads_destinations`, the API server lists the backups first instead of using its records.
    ///
    /// # Errors
    /// `NotFound` if the namespace does not exist.
    pub async fn recovery_report(
        &self,
        namespace: &str,
        reads_destinations: bool,
    ) -> Result<RecoveryReport, ClientError> {
        let request = &RecoveryRequest { namespace: namespace.to_owned(), reads_destinations };
        let call = |channel| async move { backups_api(channel).report_recovery(request.clone()).await };
        let operation = Operation::new("get", "the backup status");
        self.call_for(STATUS_TIMEOUT, operation, Retry::Always, call).await
    }

    /// Verifies all backups in one repository, reading `percent` of its stored bytes.
    ///
    /// # Errors
    /// As [`Client::list_backups`]. Corruption is reported in the result, not as an error.
    pub async fn verify_backups(&self, repository: &BackupName, percent: u32) -> Result<VerifiedBackups, ClientError> {
        let request = &VerifyBackupsRequest { repository: Some(repository.clone()), percent };
        let call = |channel| async move { backups_api(channel).verify(request.clone()).await };
        self.call_for(MAINTENANCE_TIMEOUT, Operation::new("verify", backup_subject(repository)), Retry::NeverSent, call)
            .await
    }

    /// Frees the space in one repository that no backup needs.
    ///
    /// # Errors
    /// As [`Client::list_backups`].
    pub async fn prune_backups(&self, repository: &BackupName) -> Result<PrunedRepository, ClientError> {
        let call = |channel| async move { backups_api(channel).prune(repository.clone()).await };
        self.call_for(MAINTENANCE_TIMEOUT, Operation::new("prune", backup_subject(repository)), Retry::NeverSent, call)
            .await
    }
}
