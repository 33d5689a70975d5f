//! Sends a node the *sources* of its pods: the ConfigMaps, Secrets and PersistentVolumeClaims that they refer to. A
//! source is sent before its pod, and again whenever it changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::select_all;
use minipod_apiserver_cache::{
    Cache, Delivery, Filter, Subscription, WatchTermination, entry::CachedObject, wire::EncodedMessage,
};
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind,
    references::Reference,
    v1::{ServerMessage, SourceGone, object, server_message, watch_event::Type},
};

/// The kind and `namespace/name` of an object.
type Source = (Kind, String);

/// The sources sent on one agent's session (control stream), and the watches for their changes. Only the kinds and
/// namespaces that the node's pods refer to are watched.
pub struct Sources {
    cache: Arc<Cache>,
    /// The objects that each pod refers to, by the pod's uid.
    wanted: HashMap<String, BTreeSet<Source>>,
    /// The number of pods that refer to each object, so that removing a pod needs no scan of the others.
    reference_counts: BTreeMap<Source, usize>,
    /// The objects that have lost their last pod since the last call of [`Sources::remove_unreferenced`].
    released: BTreeSet<Source>,
    /// The objects that were sent, with their revisions.
    sent_revision: BTreeMap<Source, i64>,
    /// The watches, by kind and namespace.
    watches: BTreeMap<(Kind, String), Subscription>,
}

impl Sources {
    /// The state of a session that has sent nothing yet.
    pub fn new(cache: Arc<Cache>) -> Sources {
        Sources {
            cache,
            wanted: HashMap::new(),
            reference_counts: BTreeMap::new(),
            released: BTreeSet::new(),
            sent_revision: BTreeMap::new(),
            watches: BTreeMap::new(),
        }
    }

    /// Records which sources a pod needs, and starts to watch them. Returns the messages that must be sent before the
    /// pod.
    ///
    /// # Errors
    /// When the objects cannot be watched.
    pub fn track_pod(&mut self, pod: &CachedObject) -> Result<Vec<EncodedMessage>, ApiError> {
        let uid = &*pod.summary.uid;
        let wanted = referenced_sources(pod);

        let mut messages = Vec::new();
        for (kind, key) in &wanted {
            // Start watching before reading the object, so that no change in between is lost.
            self.ensure_watch(*kind, namespace_of(key))?;
            if let Some(entry) = self.cache.get(*kind, key) {
                messages.extend(self.message_if_newer(*kind, &entry));
            }
        }

        for source in &wanted {
            *self.reference_counts.entry(source.clone()).or_default() += 1;
            self.released.remove(source);
        }

        // Release the references of the pod's previous version.
        self.release_pod(uid);
        if !wanted.is_empty() {
            self.wanted.insert(uid.to_owned(), wanted);
        }

        Ok(messages)
    }

    fn ensure_watch(&mut self, kind: Kind, namespace: &str) -> Result<(), ApiError> {
        let watch_key = (kind, namespace.to_owned());
        if self.watches.contains_key(&watch_key) {
            return Ok(());
        }

        let filter = Filter::parse(kind, namespace, "", "")?;
        let changes = self.cache.subscribe(kind, filter, self.cache.revision())?;
        self.watches.insert(watch_key, changes);
        Ok(())
    }

    /// Records that a pod is gone. [`Sources::remove_unreferenced`] then removes the sources that only this pod needed.
    pub fn release_pod(&mut self, uid: &str) {
        for source in self.wanted.remove(uid).into_iter().flatten() {
            match self.reference_counts.get_mut(&source) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.reference_counts.remove(&source);
                    self.released.insert(source);
                }
            }
        }
    }

    /// Forgets the sources that were sent and that no pod needs any more, and closes unneeded watches. Returns the
    /// messages that tell the agent to drop these sources.
    pub fn remove_unreferenced(&mut self) -> Vec<EncodedMessage> {
        if self.released.is_empty() {
            return Vec::new();
        }

        self.watches.retain(|(kind, namespace), _| {
            let first = self.reference_counts.range((*kind, format!("{namespace}/"))..).next();
            first.is_some_and(|((other, key), _)| other == kind && namespace_of(key) == namespace)
        });

        let mut gone = std::mem::take(&mut self.released);
        gone.retain(|source| self.sent_revision.remove(source).is_some());
        gone.into_iter().map(|(kind, key)| deletion_message(kind, &key)).collect()
    }

    /// Waits for the next changes to referenced objects. Cancel safe, as [`Subscription::next`] is.
    pub async fn changed(&mut self) -> Result<Vec<EncodedMessage>, WatchTermination> {
        if self.watches.is_empty() {
            return std::future::pending().await;
        }

        let (kind, deliveries) = {
            let waiting = self.watches.iter_mut().map(|((kind, _), changes)| {
                let kind = *kind;
                Box::pin(async move { changes.next().await.map(|deliveries| (kind, deliveries)) })
            });
            let (first_ready, ..) = select_all(waiting).await;
            first_ready?
        };

        Ok(deliveries.into_iter().filter_map(|delivery| self.message_for_event(kind, delivery)).collect())
    }

    fn message_for_event(&mut self, kind: Kind, delivery: Delivery) -> Option<EncodedMessage> {
        let entry = delivery.entry?;
        let source = (kind, entry.key.clone());
        if !self.reference_counts.contains_key(&source) {
            return None;
        }

        if delivery.kind == Type::Deleted {
            // If the deletion is older than the object that was sent, the object was recreated in the meantime.
            if self.sent_revision.get(&source).is_some_and(|sent_revision| *sent_revision > entry.revision) {
                return None;
            }

            self.sent_revision.remove(&source)?;
            return Some(deletion_message(kind, &entry.key));
        }

        self.message_if_newer(kind, &entry)
    }

    fn message_if_newer(&mut self, kind: Kind, entry: &CachedObject) -> Option<EncodedMessage> {
        let source = (kind, entry.key.clone());
        if self.sent_revision.get(&source).is_some_and(|sent_revision| *sent_revision >= entry.revision) {
            return None;
        }

        self.sent_revision.insert(source, entry.revision);

        let message = match &entry.object.kind {
            Some(object::Kind::ConfigMap(map)) => server_message::Message::ConfigMap(map.clone()),
            Some(object::Kind::Secret(secret)) => server_message::Message::Secret(secret.clone()),
            Some(object::Kind::PersistentVolumeClaim(claim)) => {
                let mut claim = claim.clone();
                // An agent does not read the phase. Without the uid, it neither mounts nor creates a directory.
                if claim.is_lost() {
                    claim.metadata.get_or_insert_default().uid.clear();
                }
                server_message::Message::Claim(claim)
            }
            _ => return None,
        };
        Some(plain(message))
    }
}

/// The objects that a pod refers to, including the image pull Secrets of its injected sidecars.
fn referenced_sources(pod: &CachedObject) -> BTreeSet<Source> {
    let namespace = pod.namespace();
    let mut sources: BTreeSet<Source> =
        pod.summary.references.iter().map(|reference| source_of(namespace, reference)).collect();

    let pull_secrets = pod.summary.helpers.iter().flat_map(|sidecars| &sidecars.pull_secrets);
    sources.extend(pull_secrets.map(|key| (Kind::Secret, key.clone())));
    sources
}

fn source_of(namespace: &str, reference: &Reference) -> Source {
    match reference {
        Reference::ConfigMap(name) => (Kind::ConfigMap, format!("{namespace}/{name}")),
        Reference::Secret(name) => (Kind::Secret, format!("{namespace}/{name}")),
        Reference::Claim(name) => (Kind::PersistentVolumeClaim, format!("{namespace}/{name}")),
    }
}

fn namespace_of(key: &str) -> &str {
    key.split_once('/').map_or("", |(namespace, _)| namespace)
}

fn deletion_message(kind: Kind, key: &str) -> EncodedMessage {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    let gone = SourceGone { kind: kind.name().to_owned(), namespace: namespace.to_owned(), name: name.to_owned() };
    plain(server_message::Message::SourceGone(gone))
}

fn plain(message: server_message::Message) -> EncodedMessage {
    EncodedMessage::Plain(Box::new(ServerMessage { message: Some(message) }))
}
