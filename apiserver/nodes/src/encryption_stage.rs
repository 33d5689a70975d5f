//! Reads and changes the rollout stage of WireGuard encryption between nodes: Off, Prepared, Sending or On. Nodes can
//! communicate only if they are at most one stage apart, so the cluster advances only when all nodes have reached the
//! current stage.

use std::collections::BTreeMap;

use minipod_apiserver_cache::StoredStage;
use minipod_apiserver_storage::{CommitOutcome, Guard, KeyWrite, Storage, error::ApiError, keys};
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{
    Kind, Resource,
    encryption::is_absent,
    v1::{EncryptionStage, Node, SetEncryptionStageRequest},
};

/// Maximum number of nodes that an error message lists per reason.
const MAX_NAMED: usize = 5;

/// Reads the stage from the datastore.
///
/// # Errors
/// When the datastore cannot be read.
pub async fn read(storage: &Storage) -> Result<StoredStage, ApiError> {
    let (item, _) = storage.get(keys::ENCRYPTION_STAGE).await?;
    Ok(item.map(|item| StoredStage::decode(&item.value, item.revision)).unwrap_or_default())
}

/// Moves the cluster to the requested stage.
///
/// # Errors
/// When the cluster is no longer in the stage that the caller last read, is not ready for that step, or the datastore
/// cannot be written.
pub async fn set(registry: &Registry, request: SetEncryptionStageRequest) -> Result<(), ApiError> {
    let expected = request.present();
    let wanted = request.stage();
    loop {
        registry.catch_up().await?;
        let StoredStage { stage: present, revision } = registry.cache.encryption_stage();
        if present == wanted {
            return Ok(());
        }

        if expected != EncryptionStage::Unspecified && expected != present {
            let [expected, present] = [expected, present].map(EncryptionStage::name);
            let refusal = format!("another command has moved the cluster from the stage {expected} to {present}");
            return Err(ApiError::Precondition(refusal));
        }

        let entries = registry.cache.all(Kind::Node);
        let nodes: Vec<&Node> = entries.iter().filter_map(|entry| entry.object.as_node()).collect();
        let step = StageStep { present, wanted, ignores_absent_nodes: request.ignores_absent_nodes };
        if let Some(refusal) = step.refusal(&nodes) {
            return Err(ApiError::Precondition(refusal));
        }

        let write = KeyWrite::Put(keys::ENCRYPTION_STAGE.into(), wanted.name().into());
        let outcome = registry.storage.txn(vec![Guard::new(keys::ENCRYPTION_STAGE, revision)], vec![write]).await?;
        if matches!(outcome, CommitOutcome::Done { .. }) {
            tracing::info!(from = present.name(), to = wanted.name(), "the stage of encryption has changed");
            return Ok(());
        }
    }
}

/// Raises a stage that has gone back in time to that of a node which encrypts. The nodes have passed the stages in
/// between already. A stage that was written at or after `seen_revision` is newer than the node's, and stays.
/// Returns the cluster's stage afterwards.
///
/// # Errors
/// When the datastore cannot be read or written.
pub(crate) async fn keep_stage_of(
    registry: &Registry,
    node: &Node,
    seen_revision: i64,
) -> Result<EncryptionStage, ApiError> {
    let reached = node.encryption_stage();
    loop {
        let stored = read(&registry.storage).await?;
        if !reached.sends_encrypted() || reached <= stored.stage || stored.revision >= seen_revision {
            return Ok(stored.stage);
        }

        let unchanged = Guard::new(keys::ENCRYPTION_STAGE, stored.revision);
        let write = KeyWrite::Put(keys::ENCRYPTION_STAGE.into(), reached.name().into());
        if let CommitOutcome::Done { revision } = registry.storage.txn(vec![unchanged], vec![write]).await? {
            tracing::warn!(node = node.name(), stage = reached.name(), "the restored cluster keeps its encryption");
            // The node's session takes the stage from the cache.
            registry.cache.wait_for_revision(revision).await?;
            return Ok(reached);
        }
    }
}

/// A stage change requested by an administrator.
#[derive(Clone, Copy)]
struct StageStep {
    present: EncryptionStage,
    wanted: EncryptionStage,
    ignores_absent_nodes: bool,
}

impl StageStep {
    /// Everything that blocks the step, with remedies; `None` if it is allowed.
    fn refusal(self, nodes: &[&Node]) -> Option<String> {
        let next = self.present.next_towards(self.wanted);
        if let Some(next) = next.filter(|next| *next != self.wanted && !nodes.is_empty()) {
            let [present, wanted, next] = [self.present, self.wanted, next].map(EncryptionStage::name);
            return Some(format!("the cluster is in the stage {present}, and reaches {wanted} only through {next}"));
        }

        let mut reasons = Vec::new();
        let is_upwards = self.wanted > self.present.max(EncryptionStage::Off);
        if is_upwards {
            reasons.extend(shared_key(nodes));
        }

        // Nothing depends on the WireGuard interfaces before the nodes send through them.
        if self.wanted != EncryptionStage::Off {
            let counted = nodes.iter().filter(|node| !(self.ignores_absent_nodes && is_absent(node)));
            let blockers: Vec<String> = counted.filter_map(|node| self.blocker(node, is_upwards)).collect();
            let more = blockers.len().saturating_sub(MAX_NAMED);
            reasons.extend(blockers.into_iter().take(MAX_NAMED));
            reasons.extend((more > 0).then(|| format!("further nodes that are not ready for this step: {more}")));
        }

        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    /// Why this node blocks the step.
    fn blocker(self, node: &Node, is_upwards: bool) -> Option<String> {
        let name = node.name();
        let reached = node.encryption_stage();

        // When turning encryption off, a node that has never reached the current stage is ahead of the others.
        let lags = if is_upwards { reached < self.present } else { reached > self.present };
        let present = self.present.name();
        if !lags {
            None
        } else if is_absent(node) {
            Some(format!(
                "node {name} is out of contact and has not followed: start it, delete it, or use --ignore-absent-nodes"
            ))
        } else if let Some(problem) = node.network_problem() {
            Some(format!("node {name} cannot reach the stage {present}: {problem}"))
        } else {
            Some(format!("node {name} is in the stage {}, and has not reached {present} yet: wait", reached.name()))
        }
    }
}

/// Reports the first two nodes that share a key. An unencrypted cluster accepts them, for example after a machine is
/// renamed.
fn shared_key(nodes: &[&Node]) -> Option<String> {
    let mut owners = BTreeMap::new();
    nodes.iter().find_map(|node| {
        let key = node.network().map(|network| &network.public_key).filter(|key| !key.is_empty())?;
        let first = owners.insert(key, node.name())?;
        let second = node.name();
        Some(format!("nodes {first} and {second} have the same key: {}", crate::peers::SHARED_KEY_REMEDY))
    })
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{
        EncryptionStage::{Off, On, Prepared, Sending, Unspecified},
        NodeNetwork, Time,
    };

    use super::*;

    /// Builds a node from a shorthand such as `Prepared`, `absent-Off` or `bare`, which has no agent.
    fn node((index, word): (usize, &str)) -> Node {
        let mut node = Node::default();
        node.meta_mut().name = format!("n{index}");
        if word.starts_with("absent-") {
            node.status_mut().set_condition("Ready", "Unknown", "", "", Time::default());
        }

        let stage = EncryptionStage::ALL.into_iter().find(|stage| word.ends_with(stage.name()));
        node.status_mut().network = stage.map(|stage| {
            let public_key = if word.starts_with("copy-") { "key0".to_owned() } else { format!("key{index}") };
            let problem = if word.starts_with("stuck-") { "install wireguard-go" } else { "" }.to_owned();
            Box::new(NodeNetwork { stage: stage.into(), public_key, problem, ..NodeNetwork::default() })
        });
        node
    }

    fn refusal(step: StageStep, words: &str) -> String {
        let nodes: Vec<Node> = words.split_whitespace().enumerate().map(node).collect();
        step.refusal(&Vec::from_iter(&nodes)).unwrap_or_default()
    }

    #[test]
    fn a_step_needs_all_nodes_in_the_present_stage() {
        for (present, wanted, nodes, ignores_absent_nodes, want) in [
            (Off, On, "", false, ""),
            (Off, On, "Off", false, "reaches On only through Prepared"),
            (On, Off, "On", true, "reaches Off only through Sending"),
            (Off, Prepared, "Off absent-Off bare", false, ""),
            (Off, Prepared, "Off Off copy-Off", false, "nodes n0 and n2 have the same key"),
            (Prepared, Sending, "Prepared Off", true, "n1 is in the stage Off, and has not reached Prepared"),
            (Prepared, Sending, "bare", false, "n0 is in the stage Off"),
            (Prepared, Sending, "stuck-Off", false, "n0 cannot reach the stage Prepared: install wireguard-go"),
            (Prepared, Sending, "Prepared absent-Off", false, "--ignore-absent-nodes"),
            (Prepared, Sending, "Prepared absent-Off", true, ""),
            (Prepared, Sending, "Off Off Off Off Off Off Off", false, "not ready for this step: 2"),
            (Sending, On, "Sending On", false, ""),
            (On, Sending, "On stuck-Off bare copy-On", false, ""),
            (Sending, Prepared, "Sending On", false, "n1 is in the stage On"),
            (Prepared, Off, "On bare absent-Sending", false, ""),
            (Unspecified, On, "On", false, ""),
        ] {
            let got = refusal(StageStep { present, wanted, ignores_absent_nodes }, nodes);
            assert!(got.contains(want) && got.is_empty() == want.is_empty(), "{present:?} {wanted:?} {nodes}: {got}");
        }
    }
}
