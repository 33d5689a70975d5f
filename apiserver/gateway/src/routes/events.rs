//! Records the built-in ingress proxy's *notes* (diagnostics about an Ingress or route) as Kubernetes events. Identical
//! events from several API servers are aggregated.

use std::collections::BTreeSet;

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_gateway_rules::{endpoints::NO_ENDPOINTS, note::Note, sites::HOST_PENDING};
use minipod_apiserver_write::events::Recorder;
use minipod_proto::{Kind, v1::ObjectMeta};

/// The limit per object and reconcile pass, because the whole cluster shares the event queue.
const MAX_EVENTS: usize = 10;
/// Every new Ingress has these notes for a moment.
const TRANSIENT_REASONS: [&str; 2] = [NO_ENDPOINTS, HOST_PENDING];

/// Records the new notes of an object.
pub(super) fn record_new_notes(recorder: &Recorder, entry: &CachedObject, notes: &[Note]) {
    let lasting = notes.iter().filter(|note| !TRANSIENT_REASONS.contains(&note.reason));
    let events: BTreeSet<_> = lasting.map(|note| (!note.is_fatal, note.reason, &note.message)).collect();
    for (_, reason, message) in events.into_iter().take(MAX_EVENTS) {
        recorder.of_object(&entry.object, ("Warning", reason, message.clone()));
    }
}

/// The errors in one of the gateway's ConfigMaps for which an event was already recorded.
#[derive(Default)]
pub(super) struct ReportedConfigErrors(Vec<String>);

impl ReportedConfigErrors {
    /// Records an event for each error that is new.
    pub fn set(&mut self, recorder: &Recorder, map: &ObjectMeta, reason: &str, mut present: Vec<String>) {
        present.truncate(MAX_EVENTS);
        for message in present.iter().filter(|message| !self.0.contains(message)) {
            recorder.of_controlled(Kind::ConfigMap, map, ("Warning", reason, message.clone()));
        }
        self.0 = present;
    }
}
