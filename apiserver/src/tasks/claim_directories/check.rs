//! Checks the claims of one node: asks the node for their directories, and writes their next states.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::{
    events::Recorder,
    registry::{Registry, Verdict},
};
use minipod_proto::{
    Kind, Resource,
    claims::{self, Directory},
    references::Reference,
    v1::{ClaimDirectoriesRequest, PersistentVolumeClaim, open_stream::Request, tunnel_frame::Frame},
};

use super::decide::{Finding, Users, next_state};

/// Time limit for a node's answer.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// How this server learns about the directories of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// The Node object does not exist.
    Gone,
    /// The node is silent, or its agent is too old to tell.
    CannotTell,
    /// The agent has its session here, and answers.
    Ask,
}

/// Checks claims.
pub struct Checker {
    /// Has the claims, pods and nodes.
    pub registry: Arc<Registry>,
    /// Leads to the nodes.
    pub tunnels: Arc<Tunnels>,
    /// Takes the events about claims.
    pub recorder: Recorder,
}

impl Checker {
    /// Checks these claims of a node. Returns whether all of them are settled: none had to change, and none waits for
    /// something that only another check would notice.
    ///
    /// # Errors
    /// When the node does not answer, or a claim cannot be written.
    pub async fn check(&self, node: &str, reach: Reach, entries: &[Arc<CachedObject>]) -> Result<bool, ApiError> {
        let all: Vec<&PersistentVolumeClaim> = entries.iter().filter_map(|entry| entry.object.as_claim()).collect();
        let users = self.users(node, &all);
        let mut paths = BTreeMap::new();
        if reach == Reach::Ask {
            paths = self.ask(node).await?;
        }
        let mut is_settled = true;
        for claim in all {
            let finding = match reach {
                Reach::Gone => Finding::NodeGone,
                Reach::CannotTell => Finding::CannotTell,
                Reach::Ask => paths.get(&claim.copy_id()).map_or(Finding::Missing, |path| Finding::Present(path)),
            };
            // The node may just have removed the directory, as the deletion demands.
            if finding == Finding::Missing && claim.meta().deletion_timestamp.is_some() {
                continue;
            }
            let next = next_state(claim, finding, users.get(&claim.key()).copied().unwrap_or(Users::None));
            let waits = finding == Finding::Missing || (finding == Finding::CannotTell && next.may_get_directory());
            is_settled &= !waits && next == *claim;
            if next != *claim {
                self.write(claim, next, finding).await?;
            }
        }
        Ok(is_settled)
    }

    /// The users of the claims that may have no directory yet, by the claim's `namespace/name`.
    fn users(&self, node: &str, all: &[&PersistentVolumeClaim]) -> BTreeMap<String, Users> {
        let open = all.iter().filter(|claim| matches!(claim.directory(), Directory::Unknown | Directory::NotMade));
        let mut users: BTreeMap<String, Users> = open.map(|claim| (claim.key(), Users::None)).collect();
        if users.is_empty() {
            return users;
        }
        for entry in self.registry.cache.pods_of(node) {
            for reference in &entry.outline.references {
                let Reference::Claim(name) = reference else { continue };
                if let Some(known) = users.get_mut(&format!("{}/{name}", entry.namespace()))
                    && let Some(pod) = entry.object.as_pod()
                {
                    *known = Users::of(pod).max(*known);
                }
            }
        }
        users
    }

    /// The paths of the node's directories, by the end of their name: see [`PersistentVolumeClaim::copy_id`].
    pub(super) async fn ask(&self, node: &str) -> Result<BTreeMap<String, String>, ApiError> {
        let late = |_| ApiError::Unavailable(format!("node {node} has not listed its claims' directories in time"));
        tokio::time::timeout(NODE_TIMEOUT, self.list(node)).await.map_err(late)?
    }

    async fn list(&self, node: &str) -> Result<BTreeMap<String, String>, ApiError> {
        let mut tunnel = self.tunnels.open(node, Request::ClaimDirectories(ClaimDirectoriesRequest {}), "").await?;
        while let Some(frame) = tunnel.next().await.map_err(|status| ApiError::Relayed(Box::new(status)))? {
            if let Frame::ClaimDirectories(mut answer) = frame {
                answer.paths.retain(|uid, path| claims::is_path_for(path, uid));
                return Ok(answer.paths);
            }
        }
        Err(ApiError::Unavailable(format!("node {node} has not listed its claims' directories")))
    }

    /// Replaces the state `seen` by `next`. Does nothing if the claim has changed since, because another API server may
    /// have newer facts.
    async fn write(
        &self,
        seen: &PersistentVolumeClaim,
        next: PersistentVolumeClaim,
        finding: Finding<'_>,
    ) -> Result<(), ApiError> {
        let key = seen.key();
        let mut is_written = false;
        let written = self.registry.modify_without_admission(Kind::PersistentVolumeClaim, &key, |stored| {
            is_written = stored.meta().resource_version == seen.meta().resource_version;
            Ok(if is_written { Verdict::put(next.clone()) } else { Verdict::Keep })
        });
        match written.await {
            Err(ApiError::NotFound { .. }) => return Ok(()),
            other => drop(other?),
        }
        if !is_written || seen.is_lost() == next.is_lost() {
            return Ok(());
        }
        let node = seen.node().unwrap_or_default();
        let advice = "pods with this claim wait. If the disk cannot come back, delete the claim and restore its data";
        let what = match finding {
            Finding::Present(path) => ("Normal", "ClaimFound", format!("node {node} has the directory {path} again")),
            Finding::NodeGone => {
                ("Warning", "ClaimLost", format!("node {node}, which had the data, is gone: {advice}"))
            }
            Finding::Missing | Finding::CannotTell => {
                ("Warning", "ClaimLost", format!("node {node} no longer has the claim's directory: {advice}"))
            }
        };
        self.recorder.of_controlled(Kind::PersistentVolumeClaim, seen.meta(), what);
        Ok(())
    }
}
