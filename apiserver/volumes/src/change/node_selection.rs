//! Selects the target node of a volume move or restore, and prepares it for the copy.
//!
//! A PVC's replication state (`DataRecord`) lists its *standby copy*, a replica on a second node, and its *spares*,
//! such as partial copies. A node's *ledger* records its capacity and its pods' resource requests.

use minipod_proto::{Resource, data_kinds::Phase, error_reason::ErrorReason, volume_data::Role};
use tokio::time::Instant;

use super::{
    begin::ChangePlanner,
    images::{ImagePuller, MOVE_TIMEOUT, RESTORE_TIMEOUT},
};
use crate::{
    decide::{
        record,
        target::{NodeRanking, NodeSearch, nodes_with_copies},
    },
    housekeeping,
    job_error::{JobError, JobResult},
    standby::first_with_space,
};

/// The node that gets the data.
pub struct ChosenNode {
    pub name: String,
    /// A message for each image that the node cannot get.
    pub missing_images: Vec<String>,
}

/// What to do if no node can get an image.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MissingImagePolicy {
    /// Fail: a move would only stop a working pod.
    Refuse,
    /// Proceed: a restore still recovers the data.
    Continue,
}

impl ChangePlanner<'_> {
    /// See [`NodeSearch`] for the arguments.
    pub fn rank(&self, wanted: &str, except: &str, preferred: &[&str]) -> JobResult<NodeRanking> {
        let ChangePlanner { cluster, status, group, .. } = self;
        // A node with a partial copy from an earlier attempt, or with the standby copy, already has some of the data.
        let preferred: Vec<&str> = preferred.iter().copied().chain(nodes_with_copies(&self.first)).collect();
        let ledger_of = |node: &str| Some(cluster.cache().ledgers(std::iter::once(node)).pop()??.0);
        let mut ranking =
            NodeSearch { view: cluster.cache(), group, ledger_of: &ledger_of, wanted, except, preferred: &preferred }
                .rank();

        // A restore must remain possible after the loss of the node that had the hostPath volumes.
        let is_move = !except.is_empty();
        let home = group.anchor().and_then(|anchor| cluster.node_state(anchor.node).node);
        if !self.copies_host_paths && (is_move || home.is_some_and(|node| node.is_ready())) {
            ranking.keep_with_host_paths(group);
        }

        // The node of an earlier attempt may only be rebooting.
        let is_unreachable = cluster.node_state(&status.get().to_node).node.is_some_and(|node| !node.is_ready());
        match ranking.nodes.is_empty() {
            true if is_unreachable => {
                Err(JobError::wait(ranking.no_fit_message()).with_reason(ErrorReason::NoNodeFits))
            }
            true => Err(JobError::fail(ranking.no_fit_message()).with_reason(ErrorReason::NoNodeFits)),
            false => Ok(ranking),
        }
    }

    pub fn image_puller(&self, without: MissingImagePolicy) -> ImagePuller<'_> {
        let deadline =
            Instant::now() + if without == MissingImagePolicy::Refuse { MOVE_TIMEOUT } else { RESTORE_TIMEOUT };
        ImagePuller { cluster: self.cluster, namespace: self.first.namespace(), wanted: &self.images, deadline }
    }

    /// The first node that has enough space and can get the images. `data_bytes` gives the size of each PVC.
    pub async fn choose(
        &self,
        mut ranking: NodeRanking,
        data_bytes: &[u64],
        without: MissingImagePolicy,
    ) -> JobResult<ChosenNode> {
        let supply = self.image_puller(without);
        let mut tried: Vec<ChosenNode> = Vec::new();
        loop {
            let name = match first_with_space(self.cluster, ranking.clone(), &self.group, data_bytes).await {
                Ok(name) => name,
                Err(error) if without == MissingImagePolicy::Refuse => return Err(error),
                Err(error) => return tried.into_iter().min_by_key(|node| node.missing_images.len()).ok_or(error),
            };
            self.status.set(Phase::Waiting, format!("node {name} is getting the images of the pods"));

            let node = ChosenNode { missing_images: supply.missing_on(&name).await?, name };
            let Some(why) = node.missing_images.first() else { return Ok(node) };
            ranking.nodes.retain(|other| *other != node.name);
            ranking.refusals.insert(0, why.clone());
            tried.push(node);
        }
    }

    /// Deletes old copies so that a new one stays within the limit, and records that `target` will get the new copy.
    pub async fn announce(&self, target: &str, total_bytes: u64) -> JobResult<()> {
        let ChangePlanner { cluster, status, group, .. } = self;
        housekeeping::remove_surplus(cluster, &group.claims, Some(target)).await?;
        let now = cluster.registry().now();
        cluster.change_records(&group.claims, |data| record::announce_copy(data, target, Role::Partial, now)).await?;
        status.set(Phase::Copying, format!("node {target} is getting the data"));
        status.change(|progress| progress.total_bytes = total_bytes);
        Ok(())
    }
}
