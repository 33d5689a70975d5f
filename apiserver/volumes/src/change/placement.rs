//! Warns when a move or a restore has left PVCs on the node that stores their backups.

use minipod_apiserver_recovery::placement::shared_node_warning;
use minipod_apiserver_storage::keys;
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_proto::{Kind, Resource, data_kinds::PLACEMENT_WARNING, v1::Object};

use super::status::ChangeStatus;
use crate::{Cluster, job_error::JobResult};

/// Records an event for each such PVC, and annotates the operation so that minictl can print the warning. Tenants
/// cannot read BackupDestinations, so their minictl could not find that out by itself.
pub async fn warn_of_shared_node(cluster: &Cluster, status: &ChangeStatus) -> JobResult<()> {
    let mut first_warning = None;
    for name in status.get().claims {
        if let Ok(claim) = cluster.claim(&status.meta.namespace, &name)
            && let Some(warning) = shared_node_warning(cluster.cache(), &claim)
        {
            cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "OnBackupNode", warning.clone());
            first_warning.get_or_insert(warning);
        }
    }
    let Some(warning) = first_warning else { return Ok(()) };

    let key = keys::object_key(status.kind, &status.meta.namespace, &status.meta.name)?;
    let annotate = |stored: &Object| Ok(with_warning(stored, &status.meta.uid, &warning));
    cluster.registry().modify_without_admission(status.kind, &key, annotate).await?;
    Ok(())
}

fn with_warning(stored: &Object, uid: &str, warning: &str) -> UpdateDecision {
    let mut next = stored.clone();
    let Some(meta) = next.meta_mut().filter(|meta| meta.uid == uid) else { return UpdateDecision::Keep };

    meta.annotations.insert(PLACEMENT_WARNING.to_owned(), warning.to_owned());
    UpdateDecision::put(next)
}
