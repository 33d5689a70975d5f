//! Checks the PVCs whose data is in a local directory on one node: queries the node's agent for those directories,
//! through a per-request stream (tunnel), and updates the PVCs' state.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::writes::write_unless_changed;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::UpdateDecision;
use minipod_proto::{
    Kind, Resource,
    claims::{self, Directory},
    references::Reference,
    v1::{ClaimDirectoriesRequest, PersistentVolumeClaim},
};

use super::{
    DirectoryController,
    decide::{ClaimUsers, DirectoryFinding, next_state},
};

/// Timeout for a node's response.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// How this server learns about the directories of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAvailability {
    /// The Node object does not exist.
    Gone,
    /// The node is unreachable, or has no agent.
    CannotTell,
    /// The agent is connected to this server and can be queried.
    Ask,
}

impl DirectoryController {
    /// Checks these PVCs on a node. Returns whether all of them are settled: none had to change, and none waits for
    /// something that only another check would notice.
    ///
    /// # Errors
    /// When the node does not respond, or a PVC cannot be written.
    pub async fn check(
        &self,
        node: &str,
        reach: NodeAvailability,
        entries: &[Arc<CachedObject>],
    ) -> Result<bool, ApiError> {
        let all: Vec<&PersistentVolumeClaim> = entries.iter().filter_map(|entry| entry.object.as_claim()).collect();
        let users = self.users(node, &all);
        let paths = if reach == NodeAvailability::Ask { self.query_directories(node).await? } else { BTreeMap::new() };
        let mut is_settled = true;
        for claim in all {
            let finding = match reach {
                NodeAvailability::Gone => DirectoryFinding::NodeGone,
                NodeAvailability::CannotTell => DirectoryFinding::CannotTell,
                NodeAvailability::Ask => match claim.copy_id() {
                    Ok(id) => paths.get(&id).map_or(DirectoryFinding::Missing, |path| DirectoryFinding::Present(path)),
                    // Any of the node's directories with its uid may be the right one.
                    Err(_) => continue,
                },
            };

            // The node may just have removed the directory as part of the deletion.
            if finding == DirectoryFinding::Missing && claim.meta().deletion_timestamp.is_some() {
                continue;
            }

            let next = next_state(claim, finding, users.get(&claim.key()).copied().unwrap_or(ClaimUsers::None));
            let waits = finding == DirectoryFinding::Missing
                || (finding == DirectoryFinding::CannotTell && next.may_get_directory());
            is_settled &= !waits && next == *claim;
            if next != *claim {
                self.write(claim, next, finding).await?;
            }
        }

        Ok(is_settled)
    }

    /// The state of the pods that use each PVC that may have no directory yet, by the PVC's `namespace/name`.
    fn users(&self, node: &str, all: &[&PersistentVolumeClaim]) -> BTreeMap<String, ClaimUsers> {
        let open = all.iter().filter(|claim| matches!(claim.directory(), Directory::Unknown | Directory::NotMade));
        let mut users: BTreeMap<String, ClaimUsers> = open.map(|claim| (claim.key(), ClaimUsers::None)).collect();
        if users.is_empty() {
            return users;
        }

        for entry in self.chain.registry.cache.pods_of(node) {
            for reference in &entry.summary.references {
                let Reference::Claim(name) = reference else { continue };
                if let Some(known) = users.get_mut(&format!("{}/{name}", entry.namespace()))
                    && let Some(pod) = entry.object.as_pod()
                {
                    *known = ClaimUsers::of(pod).max(*known);
                }
            }
        }

        users
    }

    /// The paths of the node's directories, by name suffix: see [`PersistentVolumeClaim::copy_id`].
    pub(super) async fn query_directories(&self, node: &str) -> Result<BTreeMap<String, String>, ApiError> {
        let response = self.tunnels.call(node, ClaimDirectoriesRequest {}, NODE_TIMEOUT).await;
        let mut paths = response.map_err(|status| ApiError::Relayed(Box::new(status)))?.paths;

        paths.retain(|uid, path| claims::is_path_for(path, uid));
        Ok(paths)
    }

    /// Replaces the state `seen` with `next`, unless the PVC has changed since.
    async fn write(
        &self,
        seen: &PersistentVolumeClaim,
        next: PersistentVolumeClaim,
        finding: DirectoryFinding<'_>,
    ) -> Result<(), ApiError> {
        let is_same_phase = seen.is_lost() == next.is_lost();
        if !write_unless_changed(&self.chain.registry, next.into(), UpdateDecision::put).await? || is_same_phase {
            return Ok(());
        }

        let node = seen.node().unwrap_or_default();
        let advice = "pods with this PVC wait. If the disk cannot come back, delete the PVC and restore its data";
        let what = match finding {
            DirectoryFinding::Present(path) => {
                ("Normal", "ClaimFound", format!("node {node} has the directory {path} again"))
            }
            DirectoryFinding::NodeGone => {
                ("Warning", "ClaimLost", format!("node {node}, which had the data, is gone: {advice}"))
            }
            DirectoryFinding::Missing | DirectoryFinding::CannotTell => {
                ("Warning", "ClaimLost", format!("node {node} no longer has the PVC's directory: {advice}"))
            }
        };
        self.chain.recorder.of_controlled(Kind::PersistentVolumeClaim, seen.meta(), what);
        Ok(())
    }
}
