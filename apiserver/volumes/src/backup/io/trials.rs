//! Keeps backups in step with the [trial](minipod_api_types::update_trial) of an automatic update. The trial's own backup
//! has the instant at which the app is stopped. No other backup gets data that the trial may discard.

use std::time::Duration;

use minipod_api_types::{image_updates::BackupPurpose, update_trial::TrialPhase};
use minipod_decisions::closed_apps::ClosedApp;
use minipod_proto::annotation_record::AnnotationRecord;

use super::run::BackupRun;
use crate::{
    Cluster, RecordedClaim,
    job_error::{JobError, JobResult},
    jobs::cluster::POLL,
};

/// How often another backup looks for the end of a trial.
const END_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The backup for which a trial stops its app.
pub struct TrialBackup<'a> {
    run: &'a BackupRun,
    update_id: String,
}

impl<'a> TrialBackup<'a> {
    /// `None` for any other backup.
    pub fn of(run: &'a BackupRun) -> JobResult<Option<TrialBackup<'a>>> {
        let purpose = BackupPurpose::read(&run.plan.metadata)?.filter(|purpose| purpose.is_of_stopped_app);
        Ok(purpose.map(|purpose| TrialBackup { run, update_id: purpose.update }))
    }

    /// Whether the app has stopped. Fails once it may have started again.
    fn has_app_stopped(&self) -> JobResult<bool> {
        let app = ClosedApp::in_namespace(&self.run.plan.metadata.namespace, self.run.cluster.cache());
        match app.filter(|app| app.update_id == self.update_id).map(|app| app.trial.phase) {
            Some(TrialPhase::Preparing | TrialPhase::Stopping) => Ok(false),
            Some(TrialPhase::Copying) => Ok(true),
            _ => Err(JobError::fail("the app is no longer stopped for this backup".to_owned())),
        }
    }

    /// Lets the trial stop the app, and waits for that.
    pub async fn until_app_has_stopped(&self) -> JobResult<()> {
        self.run.request_stop().await?;
        while !self.has_app_stopped()? {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}

/// Waits while a new version is tested on these PVCs. A restore may take any time, so it is not awaited.
pub async fn until_test_has_ended(cluster: &Cluster, claims: &[RecordedClaim]) {
    while matches!(cluster.trial_phase(claims), Some(TrialPhase::Testing | TrialPhase::Discarding)) {
        tokio::time::sleep(END_POLL_INTERVAL).await;
    }
}

/// Fails if these PVCs may have what a failed version has left. That must not become their newest copy.
pub fn check_data_stays(cluster: &Cluster, claims: &[RecordedClaim]) -> JobResult<()> {
    match cluster.trial_phase(claims) {
        Some(TrialPhase::Testing | TrialPhase::Discarding | TrialPhase::Restoring) => {
            Err(JobError::wait("an automatic update may discard its present data".to_owned()))
        }
        _ => Ok(()),
    }
}
