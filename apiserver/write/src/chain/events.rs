//! Stores a Kubernetes Event through the write chain (the admission pipeline). Repetitions of the same event are
//! counted in one object.

use minipod_apiserver_storage::error::ApiError;
use minipod_component_base::hash::fnv1a;
use minipod_proto::{
    Kind,
    v1::{Event, EventSource, Object, ObjectReference, Time, object},
};

use super::WriteChain;
use crate::{events::PendingEvent, registry::UpdateDecision};

/// Maximum message length in characters; longer messages are truncated.
const MESSAGE_LIMIT: usize = 1_024;

impl WriteChain {
    /// Writes an event immediately. A best-effort event belongs in the queue of the
    /// [`Recorder`](crate::events::Recorder).
    ///
    /// # Errors
    /// When the datastore cannot be written.
    pub async fn store_event(&self, pending: &PendingEvent) -> Result<(), ApiError> {
        let report = &pending.report;
        let now = self.registry.now();
        let name = name_of(pending);

        let key = format!("{}/{name}", report.namespace);
        match self.registry.modify_without_admission(Kind::Event, &key, |old| Ok(count_repetition(old, now))).await {
            Err(ApiError::NotFound { .. }) => {}
            done => return done.map(drop),
        }

        let (api_version, kind) = match &pending.custom_type {
            Some(custom_type) => custom_type.clone(),
            None => (pending.kind.api_version().to_owned(), pending.kind.name().to_owned()),
        };
        let mut event = Event {
            involved_object: Some(ObjectReference {
                kind,
                namespace: if pending.kind.namespaced() { report.namespace.clone() } else { String::new() },
                name: report.pod.clone(),
                uid: report.uid.clone(),
                api_version,
                field_path: report.field_path.clone(),
                ..ObjectReference::default()
            }),
            reason: report.reason.clone(),
            message: report.message.chars().take(MESSAGE_LIMIT).collect(),
            source: Some(EventSource { component: pending.component.clone(), host: pending.host.clone() }),
            first_timestamp: Some(now),
            last_timestamp: Some(now),
            count: 1,
            r#type: if report.r#type == "Warning" { "Warning".into() } else { "Normal".into() },
            reporting_component: pending.component.clone(),
            reporting_instance: pending.host.clone(),
            ..Event::default()
        };

        let meta = event.metadata.get_or_insert_default();
        for (key, value) in &pending.annotations {
            meta.annotations.insert((*key).to_owned(), value.chars().take(MESSAGE_LIMIT).collect());
        }
        meta.namespace.clone_from(&report.namespace);
        meta.name = name;

        self.create_if_missing(event.into()).await
    }
}

/// Counts another occurrence in an existing Event.
fn count_repetition(old: &Object, now: Time) -> UpdateDecision {
    let mut object = old.clone();
    if let Some(object::Kind::Event(event)) = &mut object.kind {
        event.count = event.count.saturating_add(1);
        event.last_timestamp = Some(now);
    }
    UpdateDecision::put(object)
}

/// The name of the Event object. Equal events get the same name, so that they are counted in one object.
fn name_of(pending: &PendingEvent) -> String {
    let report = &pending.report;
    let parts = [&report.uid, &report.reason, &report.message, &report.field_path, &pending.component, &pending.host];

    // FNV-1a gives the same result after restarts and in other builds, which the standard hasher does not promise. A
    // collision only merges the counts of two events.
    let hash = fnv1a(parts.into_iter().flat_map(|part| part.bytes().chain([0])));

    let stem: String = report.pod.chars().take(200).collect();
    format!("{}.{hash:016x}", stem.trim_end_matches(['.', '-']))
}
