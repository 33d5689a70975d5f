//! Generates the load for the `schedule-e2e` benchmark: simulated nodes and pods, over several connections, as if they
//! came from several users.
//!
//! Each node receives its pods through a *session*, a stream from the API server. A [`PodTracker`] names a set of pods,
//! and records when each of them was created and when it reached its node.

use std::convert::identity;
use std::ops::Range;
use std::sync::Arc;

use minipod_client::{Client, DeleteOptions};
use minipod_proto::v1::{CreateManyRequest, CreateManyResponse, CreateRequest, Object, Pod};
use prost::Message;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::pod_tracker::PodTracker;
use super::workload::{PodShape, Workload, ZONE};
use crate::cluster::pod;
use crate::hollow::{self, HollowNode};
use crate::target::Target;
use crate::wire::{self, Unread};

/// Maximum number of node sessions on one connection. A server accepts 200 streams on a connection (hyper's default),
/// and each session is one stream that stays open.
const SESSIONS: usize = 150;
/// Number of nodes that register concurrently.
const JOINING: usize = 32;
/// Number of connections that create pods.
const CONNECTIONS: usize = 4;
/// Maximum number of pods on each connection whose create requests are in progress at the same time.
const STREAMS: usize = 64;
/// Number of values of the pods' label `color`.
const COLOURS: usize = 4;
/// How long the node and the pod exist in each round of [`churn`].
const CHURN: std::time::Duration = std::time::Duration::from_millis(200);

/// The resources of a node, as in scheduler_perf, kube-scheduler's own benchmark.
pub const ALLOCATABLE: [(&str, &str); 3] = [("cpu", "4"), ("memory", "32Gi"), ("pods", "110")];

/// The name of a node.
pub fn node_name(index: usize) -> String {
    format!("hollow-{index}")
}

/// Registers the workload's nodes and opens their sessions. The trackers record the pods that the sessions deliver.
///
/// # Errors
/// When the API server refuses a node.
pub async fn join(
    server: &Target,
    workload: &Workload,
    trackers: &[Arc<PodTracker>],
) -> Result<Vec<HollowNode>, String> {
    let channels = (0..workload.nodes.div_ceil(SESSIONS)).map(|_| server.channel(identity));
    let channels: Vec<Channel> = channels.collect::<Result<_, _>>()?;
    let mut joining = JoinSet::new();
    let mut nodes = Vec::with_capacity(workload.nodes);
    for (index, channel) in (0..workload.nodes).map(|index| (index, channels[index / SESSIONS].clone())) {
        let zone = workload.zones[index % workload.zones.len()];
        let trackers = trackers.to_vec();
        joining.spawn(async move {
            let name = node_name(index);
            let shape = hollow::NodeTemplate { name: &name, allocatable: &ALLOCATABLE, labels: &[(ZONE, zone)] };
            let seen: hollow::PodCallback =
                Arc::new(move |pod| trackers.iter().for_each(|tracker| tracker.seen(pod, index)));
            HollowNode::join_as(channel, shape, seen).await.map_err(|status| format!("{name}: {status}"))
        });
        if joining.len() >= JOINING
            && let Some(joined) = joining.join_next().await
        {
            nodes.push(joined.map_err(|error| error.to_string())??);
        }
    }

    while let Some(joined) = joining.join_next().await {
        nodes.push(joined.map_err(|error| error.to_string())??);
    }
    Ok(nodes)
}

/// Creates the pods of a tracker as fast as the API server accepts them, with `together` pods in each call.
///
/// # Errors
/// When the API server refuses a pod.
pub async fn create(
    server: &Target,
    tracker: &Arc<PodTracker>,
    shape: PodShape,
    scheduler: &'static str,
    together: usize,
) -> Result<(), String> {
    // The manifests are parsed before the measurement starts. One pod of each colour is enough, because only the names
    // differ.
    let colours: Vec<Object> = (0..COLOURS).map(|index| pod(&shape.manifest("x", index, scheduler)).into()).collect();
    let mut creators = JoinSet::new();
    let streams = (STREAMS / together).max(1);
    let workers = CONNECTIONS * streams;

    for connection in 0..CONNECTIONS {
        let channel = server.channel(like_client)?;
        for stream in 0..streams {
            let channel = channel.clone();
            let tracker = Arc::clone(tracker);
            let first = (connection * streams + stream) * together;

            // Each task has its own copies, whose names it can change.
            let mut templates: Vec<Object> = colours.iter().cycle().take(together.max(COLOURS)).cloned().collect();
            creators.spawn(async move {
                for from in (first..tracker.pods()).step_by(workers * together) {
                    let pods = from..tracker.pods().min(from + together);
                    let called = if together == 1 {
                        create_one(&channel, &tracker, &mut templates, from).await
                    } else {
                        create_many(&channel, &tracker, &mut templates, pods.clone()).await
                    };
                    called.map_err(|status| format!("create {pods:?}: {status}"))?;
                }
                Ok::<(), String>(())
            });
        }
    }

    while let Some(done) = creators.join_next().await {
        done.map_err(|error| error.to_string())??;
    }
    Ok(())
}

/// Gives `object` the name of the tracker's pod `index` and moves it out, which avoids a copy. The caller must put the
/// object back.
fn take_with_name(object: &mut Object, tracker: &PodTracker, index: usize) -> Object {
    if let Some(meta) = object.meta_mut() {
        meta.name = tracker.name(index);
    }
    std::mem::take(object)
}

async fn create_one(
    channel: &Channel,
    tracker: &PodTracker,
    templates: &mut [Object],
    index: usize,
) -> Result<(), Status> {
    let Some(colour) = templates.get_mut(index % COLOURS) else { return Ok(()) };
    let request = CreateRequest { object: Some(take_with_name(colour, tracker, index)), dry_run: false };
    let bytes = request.encode_to_vec();
    *colour = request.object.unwrap_or_default();
    tracker.created(index);
    wire::unary::<Unread>(channel.clone(), "/minipod.v1.Objects/Create", bytes.into()).await.map(drop)
}

async fn create_many(
    channel: &Channel,
    tracker: &PodTracker,
    templates: &mut [Object],
    pods: Range<usize>,
) -> Result<(), Status> {
    let objects =
        pods.clone().zip(templates.iter_mut()).map(|(index, object)| take_with_name(object, tracker, index)).collect();
    let request = CreateManyRequest { objects, dry_run: false };
    let bytes = request.encode_to_vec();
    request.objects.into_iter().zip(templates).for_each(|(object, place)| *place = object);
    pods.clone().for_each(|index| tracker.created(index));

    let response =
        wire::unary::<CreateManyResponse>(channel.clone(), "/minipod.v1.Objects/CreateMany", bytes.into()).await?;
    match response.results.iter().find(|result| result.code != 0) {
        Some(refused) => Err(Status::new(refused.code.into(), refused.message.clone())),
        None if response.results.len() == pods.len() => Ok(()),
        None => Err(Status::internal(format!("{} answers for {} pods", response.results.len(), pods.len()))),
    }
}

/// Applies the connection settings that `minipod-client` uses.
fn like_client(endpoint: Endpoint) -> Endpoint {
    endpoint.tcp_nodelay(true).initial_stream_window_size(1 << 20).initial_connection_window_size(4 << 20)
}

/// Creates all objects of a manifest.
///
/// # Errors
/// When the manifest is invalid or the API server refuses an object.
pub async fn apply(client: &Client, manifest: &str) -> Result<(), String> {
    let objects = minipod_proto::manifest::parse(manifest).map_err(|problems| problems.to_string())?;
    for object in objects {
        client.create_object(object, false).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Repeatedly creates and deletes a node and a pod that fits on no node, until the task is aborted.
///
/// # Errors
/// When the API server refuses something.
pub async fn churn(client: Client, server: Target) -> Result<(), String> {
    let channel = server.channel(identity)?;
    let now = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    for round in 0_usize.. {
        let node = format!("churn-{round}");
        let waiting = format!("churn-{round}");

        // This node is too small for the measured pods, so none of them is bound to it and lost with it.
        let shape = hollow::NodeTemplate { name: &node, allocatable: &[("cpu", "50m"), ("pods", "1")], labels: &[] };
        let joined = HollowNode::join_as(channel.clone(), shape, Arc::new(|_| {})).await;
        let joined = joined.map_err(|status| format!("{node}: {status}"))?;
        let created = client.create(pod(&PodShape::TooLarge.manifest(&waiting, round, "default-scheduler"))).await;
        created.map_err(|error| format!("create {waiting}: {error}"))?;
        tokio::time::sleep(CHURN).await;

        let deleted = client.delete::<Pod>("default", &waiting, &now).await;
        deleted.map_err(|error| format!("delete {waiting}: {error}"))?;
        drop(joined);
        let deleted = client.delete::<minipod_proto::v1::Node>("", &node, &now).await;
        deleted.map_err(|error| format!("delete {node}: {error}"))?;
    }

    Ok(())
}
