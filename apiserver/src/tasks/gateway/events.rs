//! Records the new notes as events. Equal events of several API servers are counted in one object.

use std::collections::BTreeSet;

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_ingress::{endpoints::NO_ENDPOINTS, note::Note, sites::HOST_PENDING};
use minipod_apiserver_write::events::Recorder;
use minipod_proto::{Kind, v1::ObjectMeta};

/// The events of one object in one round. The queue of events serves the whole cluster.
const MAX_EVENTS: usize = 10;
/// Every new Ingress has these notes for a moment.
const TRANSIENT_REASONS: [&str; 2] = [NO_ENDPOINTS, HOST_PENDING];

/// Records the new notes of an object.
pub(super) fn of_notes(recorder: &Recorder, entry: &CachedObject, notes: &[Note]) {
    let lasting = notes.iter().filter(|note| !TRANSIENT_REASONS.contains(&note.reason));
    let events: BTreeSet<_> = lasting.map(|note| (!note.is_fatal, note.reason, &note.message)).collect();
    for (_, reason, message) in events.into_iter().take(MAX_EVENTS) {
        recorder.of_object(&entry.object, ("Warning", reason, message.clone()));
    }
}

/// The mistakes in one of the administrator's ConfigMaps that have an event.
#[derive(Default)]
pub(super) struct ReportedConfigErrors(Vec<String>);

impl ReportedConfigErrors {
    /// Records those of the present mistakes that are new.
    pub fn set(&mut self, recorder: &Recorder, map: &ObjectMeta, reason: &str, mut present: Vec<String>) {
        present.truncate(MAX_EVENTS);
        for message in present.iter().filter(|message| !self.0.contains(message)) {
            recorder.of_controlled(Kind::ConfigMap, map, ("Warning", reason, message.clone()));
        }
        self.0 = present;
    }
}
