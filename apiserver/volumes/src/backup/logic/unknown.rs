//! Finds the PVCs that are newer than a restored datastore. They are missing although nobody
//! deleted them, so their last backup must be kept.

use std::collections::BTreeSet;

use minipod_backup::Manifest;
use minipod_proto::{Kind, data_kinds::BackupPlan};

use super::{Destination, JobErrorKind, JobResult};
use crate::decide::retention::plan_id;

/// The plan's backups that are newer than its status. `all` are the backups in its own repository.
fn unknown_backups<'a>(plan: &BackupPlan, all: &'a [Manifest]) -> Vec<&'a Manifest> {
    let status = &plan.status;
    let (last, time) = match status.unfinished.is_empty() {
        true => (&status.last_backup, status.last_backup_at),
        false => (&status.unfinished, status.unfinished_at),
    };

    let id = plan_id(plan);
    let own = all.iter().filter(|backup| backup.plan == id);
    if all.iter().any(|backup| backup.name == *last) {
        return own.skip_while(|backup| backup.name != *last).skip(1).collect();
    }
    own.filter(|backup| backup.time_ms > time.unwrap_or_default().unix_ms()).collect()
}

/// The next value of `status.unknownClaims`. A PVC is removed from the list once it exists again, or once no backup
/// contains it.
pub(super) async fn claims(
    destination: &dyn Destination,
    plan: &BackupPlan,
    all: &[Manifest],
) -> JobResult<Vec<String>> {
    let newer = unknown_backups(plan, all);
    let noted = &plan.status.unknown_claims;
    let mut namespaces: BTreeSet<&str> = noted.iter().filter_map(|key| key.split('/').next()).collect();
    for backup in &newer {
        namespaces.extend(backup.namespaces.iter().chain([&backup.namespace]).map(String::as_str));
    }

    namespaces.remove("");
    let mut found = BTreeSet::new();
    for namespace in namespaces {
        let prefix = format!("{namespace}/");
        let parts = match destination.backups(namespace).await {
            Ok(parts) => parts,
            Err(error) if error.kind == JobErrorKind::Wait => return Err(error),
            // One repository that cannot be read must not stop the backups of all others.
            Err(_) => {
                found.extend(noted.iter().filter(|key| key.starts_with(&prefix)).cloned());
                continue;
            }
        };
        for part in parts {
            let is_newer = newer.iter().any(|backup| backup.name == part.name);
            let keys = part.claims.iter().map(|copy| format!("{prefix}{}", copy.name));
            found.extend(keys.filter(|key| is_newer || noted.contains(key)));
        }
    }

    Ok(found.into_iter().filter(|key| destination.view().get(Kind::PersistentVolumeClaim, key).is_none()).collect())
}
