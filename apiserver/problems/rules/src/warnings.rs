//! Remembers the warning events that explain a bad state, for problem detection. A StatefulSet's status does not say
//! why it lacks a pod, and a pod's status does not say why its volume is missing.

use std::collections::BTreeMap;

use minipod_clock::Timers;
use minipod_diagnosis::NODE_WARNINGS;
use minipod_proto::{Resource, error_reason::EVENT_MESSAGE, v1::Event};

use crate::{ProblemObject, problem::one_line};

/// The event reason when the API server rejects a controller's creation.
const REFUSED: &str = "FailedCreate";
/// A controller retries a rejected creation every 20 s, and a burst may push some of its events out. Tests cannot
/// shorten that interval, so [`crate::TimeScale`] does not scale this time.
const RECENT_MS: i64 = 120_000;

/// The newest warning about an object.
pub(crate) struct Warning {
    pub object: ProblemObject,
    pub message: String,
    pub is_refusal: bool,
    /// When the current series of closely spaced warnings began.
    pub since_ms: i64,
    last_ms: i64,
}

impl Warning {
    /// The time from which the warning is no longer recent.
    pub fn end_ms(&self) -> i64 {
        self.last_ms.saturating_add(RECENT_MS)
    }
}

/// The warnings by the namespace of the event and the uid of its object. Users can write events, so an event says
/// nothing about an object of another namespace.
#[derive(Default)]
pub(crate) struct Warnings(BTreeMap<(String, String), Warning>);

impl Warnings {
    pub fn note(&mut self, event: &Event) {
        let is_refusal = event.reason == REFUSED;
        let Some(involved) = event.involved_object.as_ref() else { return };
        if !is_refusal && !NODE_WARNINGS.contains(&event.reason.as_str()) {
            return;
        }

        let key = (event.namespace().to_owned(), involved.uid.clone());
        let last_ms = minipod_columns::last_seen(event).map_or(0, |time| time.unix_ms());

        // The API server aggregates equal events into one object for an hour, even across gaps.
        let since_ms = match self.0.get(&key) {
            Some(earlier) if earlier.last_ms > last_ms => return,
            Some(earlier) if last_ms <= earlier.end_ms() => earlier.since_ms,
            Some(_) => last_ms,
            None => event.first_timestamp.map_or(last_ms, |time| time.unix_ms()),
        };

        let object =
            ProblemObject { kind: involved.kind.clone(), namespace: key.0.clone(), name: involved.name.clone() };
        let error = event.metadata.as_ref().and_then(|meta| meta.annotations.get(EVENT_MESSAGE));
        let message = one_line(error.unwrap_or(&event.message));
        self.0.insert(key, Warning { object, message, is_refusal, since_ms, last_ms });
    }

    /// Keeps a rejection warning for as long as its event may be aggregated. A failing pod's warning outlives its
    /// event, because the node repeats it less and less often.
    pub fn forget_old(&mut self, timers: Timers, is_suspect: impl Fn(&ProblemObject) -> bool) {
        const RETENTION_MS: i64 = 3_600_000;
        self.0.retain(|_, warning| match warning.is_refusal {
            true => !timers.is_ahead(warning.last_ms) && timers.now_ms < warning.last_ms.saturating_add(RETENTION_MS),
            false => is_suspect(&warning.object),
        });
    }

    pub fn message(&self, namespace: &str, uid: &str) -> Option<&str> {
        self.0.get(&(namespace.to_owned(), uid.to_owned())).map(|warning| warning.message.as_str())
    }

    /// The rejected creations, each with the uid of its workload.
    pub fn refusals(&self) -> impl Iterator<Item = (&str, &Warning)> {
        self.0.iter().filter(|(_, warning)| warning.is_refusal).map(|((_, uid), warning)| (uid.as_str(), warning))
    }
}
