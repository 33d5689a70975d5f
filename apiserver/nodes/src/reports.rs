//! Queues a node agent's status reports until they are written to the datastore.
//!
//! A pod's status stays encoded while it is queued. The write decodes it and frees it immediately. So the hundred small
//! allocations of a decoded status stay in the CPU cache, and a long queue uses little memory.

use std::{
    collections::{HashMap, VecDeque},
    sync::Mutex,
};

use futures_util::stream::BoxStream;
use minipod_apiserver_storage::error::ApiError;
use minipod_component_base::lock;
use minipod_proto::v1::{AgentMessage, NodeStatus, PodStatus, PodStatusReport};
use prost::{DecodeError, Message};
use tokio::sync::Notify;
use tonic::Status;

/// Maximum number of pods per node with a report waiting to be stored. A node runs a few hundred pods.
const MAX_PENDING_REPORTS: usize = 4_096;

/// The messages from an agent.
pub type InboundStream = BoxStream<'static, Result<Inbound, Status>>;

/// A message from an agent.
#[derive(Debug)]
pub enum Inbound {
    /// A report about a pod.
    Report(Report),
    /// A completely decoded message.
    Decoded(Box<AgentMessage>),
}

/// A [`PodStatusReport`] whose status is encoded.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Report {
    #[prost(string, tag = "1")]
    pub(super) namespace: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(string, tag = "3")]
    pub(super) uid: String,
    #[prost(bytes = "vec", optional, tag = "4")]
    pub(super) status: Option<Vec<u8>>,
    #[prost(uint64, tag = "5")]
    pub(super) sequence: u64,
    #[prost(bool, tag = "6")]
    pub(super) finished: bool,
}

/// The subset of an [`AgentMessage`] that contains a pod report.
#[derive(Message)]
struct WithReport {
    #[prost(message, optional, tag = "3")]
    report: Option<Report>,
}

impl Inbound {
    /// Decodes an [`AgentMessage`].
    ///
    /// # Errors
    /// When the bytes are invalid.
    pub fn decode(bytes: &[u8]) -> Result<Inbound, DecodeError> {
        match WithReport::decode(bytes)?.report {
            Some(report) => Ok(Inbound::Report(report)),
            None => AgentMessage::decode(bytes).map(Box::new).map(Inbound::Decoded),
        }
    }
}

impl From<PodStatusReport> for Report {
    fn from(report: PodStatusReport) -> Report {
        let PodStatusReport { namespace, name, uid, status, sequence, finished } = report;
        Report { namespace, name, uid, status: status.as_ref().map(PodStatus::encode_to_vec), sequence, finished }
    }
}

/// Decodes the status of a [`Report`].
pub(super) fn decode_status(bytes: &[u8]) -> Result<PodStatus, ApiError> {
    PodStatus::decode(bytes)
        .map_err(|error| ApiError::invalid_field("status", format!("it cannot be decoded: {error}")))
}

/// Reports that are not stored yet: the newest of each pod, in the order in which the pods were first reported.
#[derive(Default)]
pub(super) struct Reports {
    waiting: Mutex<Waiting>,
    more: Notify,
}

#[derive(Default)]
struct Waiting {
    node: Option<NodeStatus>,
    order: VecDeque<String>,
    pods: HashMap<String, Report>,
}

impl Reports {
    pub fn node(&self, status: NodeStatus) {
        lock(&self.waiting).node = Some(status);
        self.more.notify_one();
    }

    pub fn pod(&self, mut report: Report) -> Result<(), Status> {
        let mut waiting = lock(&self.waiting);
        if waiting.pods.len() >= MAX_PENDING_REPORTS && !waiting.pods.contains_key(&report.uid) {
            return Err(Status::resource_exhausted(format!(
                "{MAX_PENDING_REPORTS} pods have reports that are not stored yet"
            )));
        }

        match waiting.pods.get(&report.uid) {
            // The new report replaces the older one. It inherits `finished` and the status, because the agent may not
            // send them again.
            Some(older) => {
                report.finished |= older.finished;
                if report.status.is_none() {
                    report.status.clone_from(&older.status);
                }
            }
            None => waiting.order.push_back(report.uid.clone()),
        }

        waiting.pods.insert(report.uid.clone(), report);
        self.more.notify_one();
        Ok(())
    }

    /// Waits for reports, and takes all of them.
    pub async fn take(&self) -> (Option<NodeStatus>, Vec<Report>) {
        loop {
            {
                let mut waiting = lock(&self.waiting);
                if waiting.node.is_some() || !waiting.order.is_empty() {
                    let order = std::mem::take(&mut waiting.order);
                    let mut pods = std::mem::take(&mut waiting.pods);
                    return (waiting.node.take(), order.into_iter().filter_map(|uid| pods.remove(&uid)).collect());
                }
            }
            self.more.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Heartbeat, agent_message};

    use super::*;

    fn decoded(message: agent_message::Message) -> Inbound {
        Inbound::decode(&AgentMessage { message: Some(message) }.encode_to_vec()).expect("valid bytes")
    }

    #[test]
    fn a_report_keeps_all_fields_and_other_messages_are_decoded() {
        let running = PodStatus { phase: "Running".into(), ..PodStatus::default() };
        for status in [None, Some(PodStatus::default()), Some(running)] {
            let namespace = "shop".into();
            let name = "web".into();
            let uid = "uid".into();
            let sent = PodStatusReport { namespace, name, uid, status: status.clone(), sequence: 7, finished: true };
            let Inbound::Report(report) = decoded(agent_message::Message::PodStatus(sent.clone())) else {
                panic!("{sent:?} is no report");
            };
            assert_eq!(report.status.as_deref().map(|bytes| decode_status(bytes).expect("a status")), status);
            assert_eq!(report, Report::from(sent));
        }

        let heartbeat = agent_message::Message::Heartbeat(Heartbeat { sequence: 3, server_time_ms: 0 });
        assert!(matches!(decoded(heartbeat.clone()), Inbound::Decoded(all) if all.message == Some(heartbeat)));
        assert!(matches!(decode_status(&[0xff]), Err(ApiError::Invalid(_))));
    }
}
