//! Sends a node the metadata that it needs to retain the logs of deleted pods: each pod's namespace uid and top-level
//! workload, and which namespaces were deleted.

use std::sync::Arc;

use minipod_apiserver_cache::{
    Cache, Delivery, Filter, Subscription, WatchTermination, entry::CachedObject, wire::EncodedMessage,
};
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::owner::top_workload;
use minipod_proto::{
    Kind, features, retained_logs,
    v1::{PodOrigins, ServerMessage, pod_origins::Origin, server_message, watch_event::Type},
};

/// Sends [`PodOrigins`] on one agent's session (control stream). It keeps no per-pod state.
pub(super) struct AgentOrigins {
    cache: Arc<Cache>,
    namespaces: Subscription,
}

/// Whether this Node's agent retains logs.
pub(crate) fn retains_logs(node: &CachedObject) -> bool {
    let object = node.object.peek();
    object.as_node().is_some_and(|node| node.declares(features::RETAINED_LOGS))
}

impl AgentOrigins {
    /// `None` if the node does not retain logs.
    pub(super) fn new(cache: &Arc<Cache>, node: &str) -> Result<Option<AgentOrigins>, ApiError> {
        if !cache.get(Kind::Node, node).is_some_and(|entry| retains_logs(&entry)) {
            return Ok(None);
        }
        let filter = Filter::parse(Kind::Namespace, "", "", "")?;
        let namespaces = cache.subscribe(Kind::Namespace, filter, cache.revision())?.without_bookmarks();
        Ok(Some(AgentOrigins { cache: Arc::clone(cache), namespaces }))
    }

    /// The message to send before these pod events.
    pub(super) fn before(&self, deliveries: &[Delivery], is_snapshot: bool) -> Option<EncodedMessage> {
        let added = deliveries.iter().filter(|delivery| delivery.kind == Type::Added);
        let pods = added.filter_map(|delivery| self.origin_of(delivery.entry.as_ref()?)).collect();
        let all = if is_snapshot { self.cache.all(Kind::Namespace) } else { Vec::new() };
        let all_namespaces = all.iter().map(|namespace| namespace.summary.uid.to_string()).collect();
        message(PodOrigins { pods, all_namespaces, gone_namespaces: Vec::new() })
    }

    /// Waits for a namespace change, and returns the message for it. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<EncodedMessage>, WatchTermination> {
        let deleted = self.namespaces.next().await?.into_iter().filter(|delivery| delivery.kind == Type::Deleted);
        let gone_namespaces = deleted.filter_map(|delivery| Some(delivery.entry?.summary.uid.to_string())).collect();
        Ok(message(PodOrigins { gone_namespaces, ..PodOrigins::default() }))
    }

    fn origin_of(&self, pod: &CachedObject) -> Option<Origin> {
        let namespace = self.cache.get(Kind::Namespace, pod.namespace())?;
        // The session may lag behind the cache. If the pod has been deleted by now, its namespace's name may belong to
        // a new namespace.
        self.cache.get(Kind::Pod, &pod.key).filter(|now| now.summary.uid == pod.summary.uid)?;
        let top =
            pod.summary.has_owners.then(|| top_workload(pod.object.peek_metadata().meta(), &*self.cache)).flatten();
        Some(Origin {
            pod_uid: pod.summary.uid.to_string(),
            namespace_uid: namespace.summary.uid.to_string(),
            workload: top.map(|owner| retained_logs::workload(&owner.kind, &owner.name)).unwrap_or_default(),
        })
    }
}

fn message(origins: PodOrigins) -> Option<EncodedMessage> {
    let message = (origins != PodOrigins::default()).then_some(server_message::Message::PodOrigins(origins))?;
    Some(EncodedMessage::Plain(Box::new(ServerMessage { message: Some(message) })))
}
