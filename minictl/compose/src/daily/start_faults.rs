//! Notices that a pod cannot start, so that `start`, `restart` and `run` fail with the cause and do not wait silently.

use std::time::Duration;

use minictl_core::connection::Connection;
use minictl_core::container_states::{statuses, waiting_state};
use minipod_client::Query;
use minipod_diagnosis::{Cause, Context, diagnose, node_warning};
use minipod_proto::v1::{Event, Pod};
use tokio::time::{Instant, sleep};

use crate::stored;

/// Most starts are over before the first check, so they cost no request.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How long a fault must last. A status may predate the command, and a volume may need a moment to be bound.
const FAULT_DURATION: Duration = Duration::from_secs(12);

/// Returns a fault that has lasted in the project's pods for which `is_meant` holds. Without one, it never returns.
pub async fn until_lasting_fault(connection: &Connection, namespace: &str, is_meant: impl Fn(&Pod) -> bool) -> String {
    let mut first_seen = None;
    loop {
        sleep(CHECK_INTERVAL).await;

        match find_fault(connection, namespace, &is_meant).await {
            None => first_seen = None,
            Some(fault) if first_seen.get_or_insert_with(Instant::now).elapsed() >= FAULT_DURATION => return fault,
            Some(_) => {}
        }
    }
}

/// The caller's own watch reports a failure of the API server. A user need not have permission to list events.
async fn find_fault(connection: &Connection, namespace: &str, is_meant: &impl Fn(&Pod) -> bool) -> Option<String> {
    let client = &connection.client;
    let pods = client.list::<Pod>(&stored::query(namespace)).await.ok()?.items;
    let listed = client.list::<Event>(&Query::namespace(namespace)).await;
    let events = listed.map(|list| list.items).unwrap_or_default();

    pods.iter().filter(|pod| is_meant(pod)).find_map(|pod| fault_of(pod, &events))
}

/// What keeps a pod from starting a container. Only events report a failed mount.
fn fault_of(pod: &Pod, events: &[Event]) -> Option<String> {
    let diagnosis = diagnose(pod, &Context::default());
    match diagnosis.cause {
        Cause::Unschedulable { .. } | Cause::ImageMissing { .. } | Cause::Misconfigured { .. } => {
            Some(diagnosis.message())
        }
        Cause::Terminating { .. } => None,
        _ if statuses(pod).any(|status| waiting_state(status).is_some()) => {
            node_warning(pod, events).map(str::to_owned)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_waiting_container_has_a_fault_only_with_a_cause() {
        for (state, event_reason, expected) in [
            (json!({"waiting": {"reason": "ContainerCreating"}}), "FailedSync", Some("no source")),
            (json!({"waiting": {"reason": "ContainerCreating"}}), "Pulled", None),
            (json!({"waiting": {"reason": "ErrImageNeverPull"}}), "Pulled", Some("app")),
            (json!({"running": {"startedAt": "2026-01-01T00:00:00Z"}}), "FailedSync", None),
        ] {
            let spec = json!({"nodeName": "a", "containers": [{"name": "web", "image": "app"}]});
            let status = json!({"phase": "Running", "containerStatuses": [{"name": "web", "state": state}]});
            let pod = json!({"metadata": {"uid": "1"}, "spec": spec, "status": status});
            let event = json!({"metadata": {"name": "e"}, "involvedObject": {"uid": "1"},
                "reason": event_reason, "message": "no source"});

            let events = [serde_json::from_value(event).expect("an event")];
            let fault = fault_of(&serde_json::from_value(pod).expect("a pod"), &events);
            assert_eq!(fault.is_some(), expected.is_some(), "{state}: {fault:?}");
            assert!(fault.unwrap_or_default().contains(expected.unwrap_or_default()), "{state}");
        }
    }
}
