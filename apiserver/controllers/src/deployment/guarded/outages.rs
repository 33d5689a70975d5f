//! Finds an outage among the other Services of a rollout's namespace. Without old pods to fail as well, nothing else
//! tells a bad version from one whose database is down.

use minipod_api_types::{Service, TypedObject};
use minipod_decisions::service_selection::selects_pod;
use minipod_proto::{Kind, Resource, v1::Pod};

use crate::{PlanContext, pods};

/// The time that an app gets to reconnect after an outage.
const RECONNECT_MS: i64 = 60_000;

/// Whether a Service that does not lead to `pod` has lost its ready pods after `since_ms`, or has only just got one.
pub(super) fn has_outage_beside(pod: &Pod, since_ms: i64, context: &PlanContext) -> bool {
    let services = context.view.list_typed::<Service>(pod.namespace());
    services.iter().any(|service| !selects_pod(service, pod) && has_outage(service, since_ms, context))
}

/// A Service without pods is stopped on purpose, and shows no time at which that has happened.
fn has_outage(service: &TypedObject<Service>, since_ms: i64, context: &PlanContext) -> bool {
    let Some(selector) = service.parsed().pod_selector() else { return false };
    let selected = context.view.select(Kind::Pod, &service.meta().namespace, &selector);
    let (ready, unready): (Vec<&Pod>, Vec<&Pod>) =
        pods::pods(&selected).map(|(_, pod)| pod).filter(|pod| !pod.is_terminal()).partition(|pod| pods::is_ready(pod));

    match ready.into_iter().map(readiness_changed_ms).min() {
        Some(served_since_ms) => served_since_ms > context.now.unix_ms() - RECONNECT_MS,
        None => unready.into_iter().any(|pod| readiness_changed_ms(pod) >= since_ms),
    }
}

fn readiness_changed_ms(pod: &Pod) -> i64 {
    let changed = pod.condition("Ready").and_then(|ready| ready.last_transition_time);
    changed.or(pod.meta().creation_timestamp).map_or(0, |time| time.unix_ms())
}
