//! Detects a datastore that has gone back in time. Sessions tell each node how far the datastore's history has come,
//! and a registration compares what the node has seen with the datastore. `minipod_apiserver_storage::timelines` has the
//! rule.

use std::sync::Mutex;

use minipod_apiserver_cache::wire::EncodedMessage;
use minipod_apiserver_storage::{error::ApiError, timelines::Continuity};
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::lock;
use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    conditions::DATASTORE_WENT_BACK,
    v1::{HistoryPosition, Node, ServerMessage, server_message::Message},
};
use serde::{Deserialize, Serialize};

use crate::encryption_stage;

/// The record of a node that waits because the datastore went back.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct LastSeen {
    /// When the node last saw the newer datastore, in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

impl AnnotationRecord for LastSeen {
    const KEY: &'static str = "minipod.dev/datastore-last-seen";
}

/// Treats the loss like a restore, before an administrator lets this node follow a datastore that has gone back. A
/// node's report alone closes nothing, or one node could take all sites down.
///
/// # Errors
/// When the datastore cannot be read or written, or the node's record is unreadable.
pub async fn accept_loss(registry: &Registry, node: &str) -> Result<(), ApiError> {
    registry.catch_up().await?;
    let stored = registry.cache.get(Kind::Node, node);
    let Some(node) = stored.as_ref().and_then(|entry| entry.object.as_node()) else { return Ok(()) };
    let Some(last_seen) = LastSeen::read(node.meta())? else { return Ok(()) };

    registry.storage.close_after_rollback(last_seen.time_ms).await?;
    registry.catch_up().await?;
    if registry.cache.is_closed_after_restore() {
        encryption_stage::keep_stage_of(registry, node, i64::MAX).await?;
    }

    Ok(())
}

/// The result of comparing a node's position with the datastore.
pub(crate) struct HistoryCheck {
    /// The datastore's position.
    pub position: Option<HistoryPosition>,
    /// The node's position, and how the datastore relates to it.
    seen: Option<(HistoryPosition, Continuity)>,
}

impl HistoryCheck {
    /// Reads the datastore itself, so that a cache that lags behind is not mistaken for a loss.
    pub async fn run(registry: &Registry, cluster: &str, seen: Option<&HistoryPosition>) -> Result<Self, ApiError> {
        let storage = &registry.storage;
        let seen = seen.filter(|seen| seen.cluster_id == cluster);
        let mut history = storage.history().await?;

        // On its present timeline, the datastore would reach the node's revision again.
        let is_behind_node = history
            .position()
            .zip(seen)
            .is_some_and(|(position, seen)| position.timeline == seen.timeline && position.revision < seen.revision);
        if is_behind_node || history.has_restore_marker() {
            storage.begin_timeline(&history).await;
            history = storage.history().await?;
        }

        Ok(HistoryCheck {
            position: history.position().map(|position| stamped(position, cluster, registry)),
            seen: seen.map(|seen| (seen.clone(), history.continuity(seen))),
        })
    }

    /// The revision that the node had seen, if the datastore has been restored since.
    pub fn revision_before_restore(&self) -> Option<i64> {
        let (seen, continuity) = self.seen.as_ref()?;
        (*continuity == Continuity::Restored).then_some(seen.revision)
    }

    /// The node's position if the datastore has lost it. `stored` is the Node in the datastore.
    pub fn lost_position(&self, stored: Option<&Node>) -> Option<&HistoryPosition> {
        let (seen, continuity) = self.seen.as_ref()?;
        is_lost(*continuity, stored).then_some(seen)
    }
}

fn is_lost(continuity: Continuity, stored: Option<&Node>) -> bool {
    match continuity {
        Continuity::Continues | Continuity::Restored => false,
        Continuity::WentBack => true,
        // A node that waits for its administrator outlasts the timelines that prove the loss.
        Continuity::Unknown => {
            stored.and_then(|node| node.condition("Ready")).is_some_and(|ready| ready.reason == DATASTORE_WENT_BACK)
        }
    }
}

fn stamped(position: HistoryPosition, cluster: &str, registry: &Registry) -> HistoryPosition {
    HistoryPosition { cluster_id: cluster.to_owned(), time_ms: registry.now().unix_ms(), ..position }
}

/// The newest position that a session's agent was told.
pub(crate) struct AgentPosition(Mutex<HistoryPosition>);

impl AgentPosition {
    /// `registered` is the position from the node's registration. The cache must have caught up with the datastore.
    ///
    /// # Errors
    /// When the datastore was exchanged after the registration.
    pub fn new(registry: &Registry, registered: HistoryPosition) -> Result<Self, ApiError> {
        if registry.cache.position_after(&registered).is_none() {
            return Err(ApiError::Unavailable("the datastore was exchanged: register again".to_owned()));
        }

        Ok(AgentPosition(Mutex::new(registered)))
    }

    /// The message with the cache's position, if that is newer and part of the same history.
    pub fn advance(&self, registry: &Registry) -> Option<EncodedMessage> {
        let mut told = lock(&self.0);
        let position = registry.cache.position_after(&told).filter(|position| position.revision > told.revision)?;
        *told = stamped(position, &told.cluster_id, registry);

        Some(EncodedMessage::Plain(Box::new(ServerMessage { message: Some(Message::History(told.clone())) })))
    }

    /// Ends the timeline when the session has ended. If this server's machine was rolled back together with its memory,
    /// the broken session is the only sign of that.
    pub async fn end_timeline(&self, registry: &Registry) {
        let timeline = lock(&self.0).timeline;
        if let Err(error) = registry.storage.end_timeline(timeline).await {
            tracing::debug!(%error, "the timeline goes on after the session");
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;

    use super::*;

    #[test]
    fn a_waiting_node_is_not_released_by_the_age_of_its_position() {
        let mut waiting = Node::default();
        waiting.status_mut().set_condition("Ready", "False", DATASTORE_WENT_BACK, "", Time::default());

        assert!(is_lost(Continuity::Unknown, Some(&waiting)));
        assert!(!is_lost(Continuity::Unknown, Some(&Node::default())));
        assert!(!is_lost(Continuity::Restored, Some(&waiting)));
        assert!(!is_lost(Continuity::Continues, Some(&waiting)));
    }
}
