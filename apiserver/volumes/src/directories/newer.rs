//! Finds PVC data directories that are newer than the snapshot from which the datastore was restored. Any node may have
//! one, so each node is queried once whenever its agent connects.

use std::collections::HashMap;

use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_proto::{Kind, Resource, volume_data::split_copy_id};

use super::{DirectoryController, decide::with_newer_copy};

const CLAIM: Kind = Kind::PersistentVolumeClaim;

impl DirectoryController {
    pub(super) async fn search_newer_copies(&self, node: &str) -> Result<(), ApiError> {
        let registry = &self.chain.registry;
        if registry.cache.count(CLAIM) == 0 {
            return Ok(());
        }

        let mut paths = self.query_directories(node).await?;
        paths.retain(|id, _| split_copy_id(id).1 > 0);

        // These PVCs may be stale. They only preselect the directories; the write checks again.
        let claims = if paths.is_empty() { Vec::new() } else { registry.cache.all(CLAIM) };
        let by_uid: HashMap<&str, _> = claims.iter().map(|entry| (&*entry.summary.uid, entry)).collect();
        for (id, path) in paths {
            let seen = by_uid.get(split_copy_id(&id).0).and_then(|entry| entry.object.as_claim());
            // A PVC with an unreadable record keeps all its copies, and must not stop the search for the others.
            let Some(seen) = seen.filter(|seen| matches!(with_newer_copy(seen, node, &id, &path), Ok(Some(_)))) else {
                continue;
            };
            let key = seen.key();
            let mut is_written = false;
            let written = registry.modify_without_admission(CLAIM, &key, |stored| {
                let next = stored.as_claim().map_or(Ok(None), |claim| with_newer_copy(claim, node, &id, &path))?;
                is_written = next.is_some();
                Ok(next.map_or(UpdateDecision::Keep, UpdateDecision::put))
            });
            written.await?;

            if is_written {
                let message = format!(
                    "node {node} has newer data of this PVC in {path}, from a move, promotion or restore that the \
                     restored datastore does not know. No pod gets it. Copy the files that you need, and then: minictl \
                     volume discard {} -n {}",
                    seen.name(),
                    seen.namespace()
                );
                self.chain.recorder.of_controlled(CLAIM, seen.meta(), ("Warning", "NewerCopyFound", message));
            }
        }

        Ok(())
    }
}
