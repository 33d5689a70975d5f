//! Sends a node agent the table of cluster images (from `minictl image load`): all rows when its session (control
//! stream) starts, and then the changed ones.

use std::{collections::BTreeMap, sync::Arc};

use minipod_apiserver_cache::{Cache, Filter, Subscription, WatchTermination, wire::EncodedMessage};
use minipod_apiserver_storage::error::ApiError;
use minipod_cluster_images::{ClusterImage, ImageRow};
use minipod_decisions::cluster_images::versions_for_node;
use minipod_proto::{
    Kind,
    v1::{ClusterImageChanges, ServerMessage, server_message},
};

/// Tracks which rows a session has sent to its agent.
pub(super) struct AgentImages {
    cache: Arc<Cache>,
    node: String,
    /// Only wakes the session. The rows come from the cache, which is never behind a pod that the session sends.
    watch: Subscription,
    /// The revision of each object that the agent knows; `None` before the first message.
    sent: Option<BTreeMap<String, i64>>,
    /// `sent` reflects all ClusterImage changes up to this revision.
    sent_until: Option<i64>,
}

impl AgentImages {
    pub(super) fn new(cache: &Arc<Cache>, node: &str) -> Result<AgentImages, ApiError> {
        let filter = Filter::parse(Kind::ClusterImage, "", "", "")?;
        let watch = cache.subscribe(Kind::ClusterImage, filter, cache.revision())?.without_bookmarks();
        Ok(AgentImages { cache: Arc::clone(cache), node: node.to_owned(), watch, sent: None, sent_until: None })
    }

    /// Waits for a change, and returns the messages for it. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Vec<EncodedMessage>, WatchTermination> {
        self.watch.next().await?;
        Ok(self.unsent())
    }

    /// The messages that bring the agent's table up to date. Each has one row, because a row can be large.
    pub(super) fn unsent(&mut self) -> Vec<EncodedMessage> {
        // The session calls this before each batch of pods.
        let changed_at = self.cache.changed_at(Kind::ClusterImage);
        if self.sent_until.replace(changed_at) == Some(changed_at) {
            return Vec::new();
        }

        let entries = self.cache.all(Kind::ClusterImage);
        let current = || entries.iter().map(|entry| (&entry.key, &entry.revision));
        if self.sent.as_ref().is_some_and(|sent| sent.iter().eq(current())) {
            return Vec::new();
        }

        let present: BTreeMap<String, i64> = current().map(|(key, revision)| (key.clone(), *revision)).collect();
        let is_complete = self.sent.is_none();
        let sent = self.sent.take().unwrap_or_default();
        let removed_rows = sent.keys().filter(|key| !present.contains_key(*key)).cloned().collect();
        let mut messages = vec![ClusterImageChanges { is_complete, removed_rows, ..Default::default() }];

        for entry in entries.iter().filter(|entry| sent.get(&entry.key) != Some(&entry.revision)) {
            let image = ClusterImage::read(&entry.object).unwrap_or_default();
            if image.status.versions.is_empty() {
                messages[0].removed_rows.push(entry.key.clone());
            } else {
                let row =
                    ImageRow { versions: versions_for_node(&self.node, &image), image: image.spec.image }.encode();
                messages.push(ClusterImageChanges { rows: [(entry.key.clone(), row)].into(), ..Default::default() });
            }
        }

        self.sent = Some(present);
        messages.iter_mut().rev().skip(1).for_each(|changes| changes.has_more = true);
        let wrap = |changes| ServerMessage { message: Some(server_message::Message::ClusterImages(changes)) };
        messages.into_iter().map(|changes| EncodedMessage::Plain(Box::new(wrap(changes)))).collect()
    }
}
