//! The part of `minictl why` about sleep (pausing or scaling to zero while idle), for a workload or those behind a
//! Service.

use std::time::Duration;

use minipod_proto::sleep::{Depth, PodSleep};
use minipod_proto::v1::{Object, Pod, PodUseRequest};
use minipod_proto::{Kind, Resource};

use crate::connection::Connection;
use crate::sleep_workloads;
use crate::why::view;

/// The maximum number of pods for which `why` looks up the clients that keep them awake.
const PODS: usize = 5;
/// How long to wait for the client list, which is only one part of the output.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// `lines` begins with the object and its state. That line counts ready pods, so it is replaced while there are none
/// because of sleep.
pub async fn add_to(lines: &mut Vec<String>, connection: &Connection, object: &Object, pods: &[Pod]) {
    let mut may_replace = object.kind_of() != Some(Kind::Service) || pods.iter().all(Pod::is_terminating);
    let now = minipod_clock::now().into();
    let mut added = Vec::new();
    for sleep_workload in sleep_workloads::behind(connection, object).await {
        let is_itself = object.kind_of() == Some(sleep_workload.kind);
        let workload = if is_itself { String::new() } else { format!("{}: ", sleep_workload.name()) };
        let facts = view::sleep::of_workload(&sleep_workload.object.to_json()["status"], now);
        let mut facts = facts.into_iter().map(|fact| format!("{workload}{fact}"));
        if may_replace
            && (sleep_workload.sleeping.state.is_asleep() || sleep_workload.cannot_wake.is_some())
            && let Some(kind) = object.kind_of()
            && let Some(first) = lines.first_mut()
        {
            *first = crate::why::view::workload::headline(kind, object, &facts.next().unwrap_or_default());
            may_replace = false;
        }
        added.extend(facts);
    }

    added.extend(pods.iter().find_map(view::sleep::failure));
    added.extend(clients(connection, pods).await);
    let second = lines.len().min(1);
    lines.splice(second..second, added.iter().map(|line| format!("  {line}")));
}

/// Asks the nodes which clients keep these pods awake. Skips pods whose node does not respond.
pub async fn clients(connection: &Connection, pods: &[Pod]) -> Vec<String> {
    let rests = |pod: &Pod| Depth::Freeze.is_reached_by(pod) || Depth::Stop.is_reached_by(pod);
    let is_awake = |pod: &&Pod| pod.condition_true("Ready") && !pod.is_terminating() && !rests(pod);
    let mut requests = Vec::new();
    for pod in pods.iter().filter(is_awake).filter(|pod| !matches!(PodSleep::of(pod), Ok(None))).take(PODS) {
        let request = PodUseRequest { namespace: pod.namespace().to_owned(), pod: pod.name().to_owned() };
        requests.push(async move {
            let answer = tokio::time::timeout(NODE_TIMEOUT, connection.client.pod_use(request)).await;
            Some((pod.name(), answer.ok()?.ok()?))
        });
    }

    let responses: Vec<_> = futures_util::future::join_all(requests).await.into_iter().flatten().collect();
    view::sleep::describe_active_clients(&responses, pods.first().map_or("", |pod| pod.namespace()))
}
