//! Keeps backups in step with the [trial](minipod_api_types::update_trial) of an automatic update. The trial's own backup
//! has the instant at which the app is stopped. No other backup gets data that the trial may discard.

use std::time::Duration;

use minipod_api_types::{image_updates::BackupPurpose, update_trial::TrialPhase};
use minipod_decisions::closed_apps::ClosedApp;
use minipod_proto::{Resource, annotation_record::AnnotationRecord, data_kinds::CaptureStage};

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
    pub fn has_app_stopped(&self) -> JobResult<bool> {
        let app = ClosedApp::in_namespace(&self.run.plan.metadata.namespace, self.run.cluster.cache());
        match app.filter(|app| app.update_id == self.update_id).map(|app| app.trial.phase) {
            Some(TrialPhase::Preparing | TrialPhase::Stopping) => Ok(false),
            Some(TrialPhase::Copying) => Ok(true),
            _ => Err(JobError::fail("the app is no longer stopped for this backup".to_owned())),
        }
    }

    /// Lets the trial stop the app, and waits for that.
    pub async fn until_app_has_stopped(&self) -> JobResult<()> {
        self.run.report_stage(CaptureStage::Prepared).await?;
        while !self.has_app_stopped()? {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Confirms that the app was stopped throughout the capture of these PVCs. If they are all, it may start.
    pub async fn finish_capture(&self, captured: usize) -> JobResult<()> {
        self.run.cluster.registry().catch_up().await?;
        self.has_app_stopped()?;

        if captured == self.run.plan.spec.claims.len() {
            self.run.report_stage(CaptureStage::Captured).await?;
        }
        Ok(())
    }
}

/// Waits while a new version is tested on these PVCs. A restore may take any time, so it is not awaited.
pub async fn until_test_has_ended(cluster: &Cluster, claims: &[RecordedClaim]) {
    while matches!(phase_of(cluster, claims), Some(TrialPhase::Testing | TrialPhase::Discarding)) {
        tokio::time::sleep(END_POLL_INTERVAL).await;
    }
}

/// Fails if these PVCs may have what a failed version has left. That must not become their newest copy.
pub fn check_data_stays(cluster: &Cluster, claims: &[RecordedClaim]) -> JobResult<()> {
    match phase_of(cluster, claims) {
        Some(TrialPhase::Testing | TrialPhase::Discarding | TrialPhase::Restoring) => {
            Err(JobError::wait("an automatic update may discard its present data".to_owned()))
        }
        _ => Ok(()),
    }
}

/// The phase of the trial that concerns one of these PVCs.
fn phase_of(cluster: &Cluster, claims: &[RecordedClaim]) -> Option<TrialPhase> {
    let trial = ClosedApp::in_namespace(claims.first()?.namespace(), cluster.cache())?.trial;
    let is_concerned = trial.data.iter().any(|item| claims.iter().any(|claim| claim.name() == item.claim));
    is_concerned.then_some(trial.phase)
}
