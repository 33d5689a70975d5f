//! Undoes a failed automatic update before the backup from just before it is restored. Otherwise the failed version
//! would start on the restored data, and change it again.

use minictl_core::error::CliError;
use minictl_core::rollouts::guarded_undo;
use minipod_api_types::image_updates::UpdateRecord;
use minipod_proto::Kind;
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::v1::ObjectMeta;

use super::volume_data::GroupRestore;
use super::{RestoreRun, workloads};

impl RestoreRun<'_> {
    pub(super) async fn undo_held_updates(&self, fills: &[GroupRestore]) -> Result<(), CliError> {
        let namespace = &self.connection.namespace;
        let own = fills.iter().filter(|fill| fill.namespace == *namespace && fill.spec.from_namespace.is_empty());
        let backups = Vec::from_iter(own.filter(|fill| fill.replaces_data).map(|fill| fill.spec.backup.as_str()));
        if backups.is_empty() {
            return Ok(());
        }

        for deployment in workloads::visible(self.connection, Kind::Deployment, namespace).await? {
            if is_held_after(deployment.meta(), &backups) {
                guarded_undo::run(self.connection, &deployment.meta().name, None).await?;
            }
        }
        Ok(())
    }
}

/// Whether the Deployment still runs a failed update that began with one of these backups. An unreadable record must
/// not prevent a restore.
fn is_held_after(deployment: &ObjectMeta, backups: &[&str]) -> bool {
    let verdict = GuardVerdict::of(deployment).ok().flatten();
    let result = UpdateRecord::of(deployment).ok().flatten().and_then(|record| record.last_result);

    verdict.is_some_and(|verdict| verdict.phase == RolloutPhase::Held)
        && result.is_some_and(|result| {
            result.is_unresolved && result.update.backups.iter().any(|backup| backups.contains(&backup.name.as_str()))
        })
}
