//! Simulated nodes for control plane tests, called "hollow" nodes as in Kubernetes' kubemark. A hollow node registers
//! and keeps a session like an agent, but runs no containers, so thousands of them fit on one machine. When a pod is
//! marked for deletion, a hollow node reports at once that the pod has finished.
//!
//! A *session* is the stream on which a node receives its pods from the API server and sends heartbeats and reports.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minipod_proto::v1::agent_message::Message;
use minipod_proto::v1::nodes_client::NodesClient;
use minipod_proto::v1::{
    AgentHello, AgentMessage, Heartbeat, LevelRange, Node, NodeCondition, NodeStatus, ObjectMeta, PodStatusReport,
    RegisterRequest,
};
use minipod_release::levels::Levels;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::wire;

/// The cluster levels that a simulated agent supports.
pub const LEVELS: LevelRange =
    LevelRange { lowest: Levels::OF_THIS_RELEASE.lowest, highest: Levels::OF_THIS_RELEASE.highest };

/// Maximum number of a node's messages that wait to be sent: the hello, and a few heartbeats or reports.
const QUEUE: usize = 4;

/// A function that a hollow node calls for every pod that its session delivers.
pub type PodCallback = Arc<dyn Fn(&ObjectMeta) + Send + Sync>;

/// The part of a `ServerMessage` that a hollow node reads: the metadata of its pods.
#[derive(Clone, PartialEq, prost::Message)]
struct PartialServerMessage {
    #[prost(message, optional, tag = "1")]
    snapshot: Option<PartialPodList>,
    #[prost(message, optional, tag = "2")]
    upsert: Option<PartialPod>,
}

/// The part of a `PodList` that a hollow node reads.
#[derive(Clone, PartialEq, prost::Message)]
struct PartialPodList {
    #[prost(message, repeated, tag = "4")]
    items: Vec<PartialPod>,
}

/// The part of a `Pod` that a hollow node reads.
#[derive(Clone, PartialEq, prost::Message)]
struct PartialPod {
    #[prost(message, optional, tag = "3")]
    metadata: Option<ObjectMeta>,
}

/// The properties that a hollow node registers with.
#[derive(Debug, Clone, Copy)]
pub struct NodeTemplate<'a> {
    /// Its name.
    pub name: &'a str,
    /// The resources that pods may use, as names and quantities.
    pub allocatable: &'a [(&'a str, &'a str)],
    /// Additional labels. Every node also gets the label `kubernetes.io/hostname`.
    pub labels: &'a [(&'a str, &'a str)],
}

/// A registered hollow node. Dropping this value closes its session.
#[derive(Debug)]
pub struct HollowNode {
    session: JoinHandle<()>,
}

impl HollowNode {
    /// Registers the node and opens its session.
    ///
    /// # Errors
    /// When the API server refuses the node or its session.
    pub async fn join(channel: Channel, name: &str, allocatable: &[(&str, &str)]) -> Result<HollowNode, tonic::Status> {
        HollowNode::join_as(channel, NodeTemplate { name, allocatable, labels: &[] }, Arc::new(|_| {})).await
    }

    /// As [`HollowNode::join`], with labels. The node calls `seen` for each pod that it gets.
    ///
    /// # Errors
    /// When the API server refuses the node or its session.
    pub async fn join_as(
        channel: Channel,
        shape: NodeTemplate<'_>,
        seen: PodCallback,
    ) -> Result<HollowNode, tonic::Status> {
        let mut client = NodesClient::new(channel.clone());
        let registered = client
            .register(RegisterRequest { node: Some(node(shape)), ..RegisterRequest::default() })
            .await?
            .into_inner();

        let (sender, receiver) = mpsc::channel(QUEUE);
        let hello = AgentHello { node: shape.name.to_owned(), boot_id: "hollow".to_owned(), ..AgentHello::default() };

        // The channel is new and empty, so this send does not wait.
        let _ = sender.send(AgentMessage { message: Some(Message::Hello(hello)) }).await;
        let outgoing = ReceiverStream::new(receiver).map(|message: AgentMessage| Bytes::from(message.encode_to_vec()));
        let mut incoming =
            wire::streams::<PartialServerMessage>(channel, "/minipod.v1.Nodes/Session", outgoing).await?;
        let heartbeat_interval =
            Duration::from_millis(u64::try_from(registered.heartbeat_interval_ms).unwrap_or(1000).max(100));
        let session = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(heartbeat_interval);
            let mut sequence = 0;
            loop {
                tokio::select! {
                    // Cancel safe: a partly read frame stays in the stream.
                    message = incoming.message() => {
                        let Ok(Some(message)) = message else { return };
                        for report in reports(message, &seen) {
                            if sender.send(report).await.is_err() { return }
                        }
                    }
                    // Cancel safe: if the other branch wins, no tick is lost.
                    _ = ticks.tick() => {
                        sequence += 1;
                        let message = Some(Message::Heartbeat(Heartbeat { sequence, server_time_ms: 0 }));
                        if sender.send(AgentMessage { message }).await.is_err() { return }
                    }
                }
            }
        });
        Ok(HollowNode { session })
    }
}

impl Drop for HollowNode {
    fn drop(&mut self) {
        self.session.abort();
    }
}

/// Calls `seen` for the pods of a message. Returns a final report for each pod that is being deleted.
fn reports(message: PartialServerMessage, seen: &PodCallback) -> Vec<AgentMessage> {
    let listed = message.snapshot.into_iter().flat_map(|list| list.items);
    let pods: Vec<ObjectMeta> = listed.chain(message.upsert).filter_map(|pod| pod.metadata).collect();
    pods.iter().for_each(|pod| seen(pod));
    let ending = pods.into_iter().filter(|pod| pod.deletion_timestamp.is_some());
    let report = |pod: ObjectMeta| PodStatusReport {
        namespace: pod.namespace,
        name: pod.name,
        uid: pod.uid,
        status: None,
        sequence: 1,
        finished: true,
    };
    ending.map(|pod| AgentMessage { message: Some(Message::PodStatus(report(pod))) }).collect()
}

fn node(shape: NodeTemplate<'_>) -> Node {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    let resources: HashMap<_, _> = shape.allocatable.iter().map(owned).collect();
    let host = [("kubernetes.io/hostname".to_owned(), shape.name.to_owned())];
    let labels = host.into_iter().chain(shape.labels.iter().map(owned)).collect();
    let ready = NodeCondition { r#type: "Ready".to_owned(), status: "True".to_owned(), ..NodeCondition::default() };
    Node {
        metadata: Some(ObjectMeta { name: shape.name.to_owned(), labels, ..ObjectMeta::default() }),
        status: Some(NodeStatus {
            capacity: resources.clone().into_iter().collect(),
            allocatable: resources.into_iter().collect(),
            conditions: vec![ready],
            levels: Some(LEVELS),
            ..NodeStatus::default()
        }),
        ..Node::default()
    }
}
