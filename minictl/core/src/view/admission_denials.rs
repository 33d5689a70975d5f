//! Finds workloads whose controller's writes are denied by an admission policy or webhook. Only events reveal this,
//! because the same policy may deny status updates too.

use std::collections::BTreeMap;

use minipod_proto::error_reason::{EVENT_REASON, ErrorReason};
use minipod_proto::v1::Event;

use super::columns;

/// Controllers retry denied writes, so an older event means that the denial has stopped.
const RECENT_MS: i64 = 5 * 60 * 1000;

/// One message for each object whose newest event is a recent denial.
pub fn lines<'a>(events: impl IntoIterator<Item = &'a Event>, now_ms: i64) -> Vec<String> {
    let seen_ms = |event: &Event| columns::last_seen(event).map_or(0, |time| time.unix_ms());
    let mut newest: BTreeMap<String, &Event> = BTreeMap::new();
    for event in events {
        let Some(object) = &event.involved_object else { continue };
        let name = format!("{} {}/{}", object.kind.to_ascii_lowercase(), object.namespace, object.name);
        let known = newest.entry(name).or_insert(event);
        if seen_ms(event) > seen_ms(known) {
            *known = event;
        }
    }

    newest.retain(|_, event| is_refusal(event) && now_ms - seen_ms(event) < RECENT_MS);
    newest.iter().map(|(name, event)| format!("{name}: {}: {}", event.reason, event.message)).collect()
}

fn is_refusal(event: &Event) -> bool {
    let reason = event.metadata.as_ref().and_then(|meta| meta.annotations.get(EVENT_REASON));
    let is_denied = reason.is_some_and(|reason| reason == ErrorReason::AdmissionDenied.name());

    matches!(event.reason.as_str(), "FailedCreate" | "FailedUpdate" | "FailedRescale") && is_denied
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_annotation_decides_whatever_the_message_says() {
        for (code, message, expected) in [("ADMISSION_DENIED", "any words", true), ("", "denied request", false)] {
            let mut event = Event { reason: "FailedCreate".into(), message: message.into(), ..Event::default() };
            event.metadata.get_or_insert_default().annotations.insert(EVENT_REASON.into(), code.into());

            assert_eq!(is_refusal(&event), expected, "{message}");
        }
    }

    #[test]
    fn only_a_recent_refusal_without_a_later_event_counts() {
        let event = |reason: &str, message: &str, second: i64| -> Event {
            let json = json!({"involvedObject": {"kind": "ReplicaSet", "namespace": "n", "name": "a"},
                "reason": reason, "message": message, "lastTimestamp": Time::from_unix(second, 0)});
            serde_json::from_str(&json.to_string()).expect("an event")
        };
        let refusal = |second| {
            let mut refusal = event("FailedCreate", "policy 'p' denied request", second);
            let reason = ErrorReason::AdmissionDenied.name();
            refusal.metadata.get_or_insert_default().annotations.insert(EVENT_REASON.into(), reason.into());
            refusal
        };

        for (events, count) in [
            (vec![event("SuccessfulCreate", "", 800), refusal(900)], 1),
            (vec![refusal(900), event("SuccessfulCreate", "", 950)], 0),
            (vec![refusal(600)], 0),
            (vec![event("FailedCreate", "exceeded quota", 900)], 0),
        ] {
            let want = vec!["replicaset n/a: FailedCreate: policy 'p' denied request"; count];
            assert_eq!(lines(&events, 1_000_000), want);
        }
    }
}
