//! The JSON of `minictl logs`: the requests of an Ingress or route, and the list of deleted pods.

use std::collections::BTreeMap;
use std::net::IpAddr;

use minipod_proto::v1::{MicroTime, RetainedPod, RetainedPodList, Time};
use minipod_routing::control::AccessLogEntry;
use serde::Serialize;

use super::non_empty;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Request<'a> {
    time: MicroTime,
    node: &'a str,
    client: Option<IpAddr>,
    method: &'a str,
    host: &'a str,
    path: &'a str,
    status: u16,
    grpc_status: Option<u8>,
    duration_microseconds: u64,
    endpoint: Option<&'a str>,
    reason: Option<&'a str>,
    request_id: Option<&'a str>,
}

pub fn request(entry: &AccessLogEntry) -> Request<'_> {
    Request {
        time: MicroTime::from_unix_ms(i64::try_from(entry.time_ms).unwrap_or(0)),
        node: &entry.node,
        client: entry.client,
        method: &entry.method,
        host: &entry.host,
        path: &entry.path,
        status: entry.status,
        grpc_status: entry.grpc_status,
        duration_microseconds: entry.duration_us,
        endpoint: non_empty(&entry.endpoint),
        reason: non_empty(&entry.reason),
        request_id: non_empty(&entry.request_id),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletedPods<'a> {
    items: Vec<DeletedPod<'a>>,
    /// The number of older pods that are left out.
    omitted_count: u64,
    /// Why nodes did not respond, by node.
    node_errors: &'a BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DeletedPod<'a> {
    namespace: &'a str,
    name: &'a str,
    uid: &'a str,
    workload: Option<&'a String>,
    node: &'a str,
    ended_at: Time,
    failed: bool,
    result: String,
    containers: Vec<&'a String>,
}

pub fn deleted_pods(list: &RetainedPodList) -> DeletedPods<'_> {
    let items = list.pods.iter().map(deleted_pod).collect();
    DeletedPods { items, omitted_count: list.omitted, node_errors: &list.silent_nodes }
}

fn deleted_pod(pod: &RetainedPod) -> DeletedPod<'_> {
    DeletedPod {
        namespace: &pod.namespace,
        name: &pod.name,
        uid: &pod.uid,
        workload: pod.workloads.first(),
        node: &pod.node,
        ended_at: Time::from_unix_ms(pod.ended_ms()),
        failed: pod.has_failed,
        result: pod.ending(),
        containers: pod.containers.iter().map(|container| &container.name).collect(),
    }
}
