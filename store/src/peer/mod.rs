//! The Raft transport between datastore members. Each direction has one long-lived gRPC stream (a *link*), and every
//! snapshot has a stream of its own.
//!
//! [`Links`] sends, and never blocks: each peer has a bounded queue and a task that drains it. [`server`] receives.
//! This module also provides the calls with which a new member discovers a cluster, joins it, or requests the removal
//! of a member that lost its data.

mod link;
pub mod server;
pub mod tls;

#[allow(missing_docs, clippy::all, clippy::too_many_lines, reason = "generated from proto/peer.proto")]
pub mod proto {
    tonic::include_proto!("minipod.store.peer.v1");
}

use crate::etcd_error::EtcdError;
use crate::first_start::Directories;
use crate::machine::{Member, MemberError, ProposeError};
use crate::records::{ChangeRecord, MemberRecord};
use crate::replica::inbox::{Inbox, Input};
use crate::replica::run::{ChangeAtLeader, Transport, with_causes};
use crate::snapshot::Snapshots;
use crate::wal::Identity;
use prost::Message as _;
use proto::peer_client::PeerClient;
use raft::eraftpb::{Message, MessageType};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tls::PeerTls;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

/// The version of the protocol. Members of different versions reject each other.
pub const VERSION: &str = "1";
/// Capacity of each peer's send queue. Raft has at most 256 appends in flight per member, and about as many small
/// messages.
const QUEUE_LEN: usize = 512;
/// The maximum size of a frame, which is one gRPC message with several Raft messages, in bytes. A frame can be slightly
/// larger than Raft's message size limit, and a single command can be up to 16 MiB.
const MAX_FRAME_BYTES: usize = 64 << 20;
/// Timeout for a new connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval and timeout of keepalive pings. They detect a hung member whose kernel keeps the TCP connection alive.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for a unary call.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The connections to all other members.
pub struct Links {
    identity: Identity,
    tls: Option<PeerTls>,
    inbox: Arc<Inbox>,
    snapshots: Snapshots,
    runtime: Handle,
    links: Mutex<HashMap<u64, Link>>,
}

struct Link {
    urls: Vec<String>,
    queue: mpsc::Sender<Message>,
    task: JoinHandle<()>,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Links {
    /// Connects this member to `members`. The replica replaces this list later. `runtime` runs the tasks.
    #[must_use]
    pub fn new(
        identity: Identity,
        tls: Option<PeerTls>,
        inbox: Arc<Inbox>,
        snapshots: Snapshots,
        runtime: Handle,
        members: Vec<Member>,
    ) -> Arc<Self> {
        let links = Arc::new(Self { identity, tls, inbox, snapshots, runtime, links: Mutex::default() });
        links.connect(members);
        links
    }

    /// Keeps the links to unchanged members, closes the others, and starts links to new and changed members.
    fn connect(&self, members: Vec<Member>) {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted: HashMap<u64, Vec<String>> = members
            .into_iter()
            .filter(|member| member.id != self.identity.member_id)
            .map(|member| (member.id, member.peer_urls))
            .collect();
        links.retain(|id, link| wanted.get(id).is_some_and(|urls| *urls == link.urls));

        for (id, urls) in wanted {
            links.entry(id).or_insert_with(|| {
                let (queue, messages) = mpsc::channel(QUEUE_LEN);
                let sender = link::Sender {
                    identity: self.identity,
                    tls: self.tls.clone(),
                    to: id,
                    urls: urls.clone(),
                    inbox: Arc::clone(&self.inbox),
                    snapshots: self.snapshots.clone(),
                };
                Link { urls, queue, task: self.runtime.spawn(sender.run(messages)) }
            });
        }
    }
}

impl Transport for Links {
    fn send(&self, messages: Vec<Message>) {
        let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        for message in messages {
            let to = message.to;
            let is_snapshot = message.get_msg_type() == MessageType::MsgSnapshot;
            let sent = links.get(&to).is_some_and(|link| link.queue.try_send(message).is_ok());
            if !sent {
                self.inbox.notify(if is_snapshot { Input::SnapshotSent(to, false) } else { Input::Unreachable(to) });
            }
        }
    }

    fn members(&self, members: Vec<Member>) {
        self.connect(members);
    }

    fn change_at_leader(&self, leader: &Member, change: ChangeRecord) -> ChangeAtLeader {
        let identity = self.identity;
        let tls = self.tls.clone();
        let leader = leader.clone();
        Box::pin(async move {
            let lost = |_| MemberError::from(ProposeError::Timeout);
            let url = leader.peer_urls.first().ok_or(ProposeError::NoLeader)?;
            let channel = connect(url, tls.as_ref()).await.map_err(|_| ProposeError::NoLeader)?;
            let mut request = Request::new(proto::ChangeRequest { change: change.to_bytes() });
            add_identities(request.metadata_mut(), identity, leader.id);

            let call = client(channel);
            let response = tokio::time::timeout(CALL_TIMEOUT, async move { { call }.change(request).await });
            let reply = response.await.map_err(|_| ProposeError::Timeout)?.map_err(lost)?.into_inner();
            if reply.refused.is_empty() {
                return Ok(());
            }

            let refused = EtcdError::ALL.iter().copied().find(|refused| refused.to_string() == reply.refused);
            Err(refused.map_or(MemberError::Propose(ProposeError::LeaderChanged), MemberError::Rejected))
        })
    }
}

fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel).max_decoding_message_size(MAX_FRAME_BYTES).max_encoding_message_size(MAX_FRAME_BYTES)
}

/// Adds the protocol version, the sender and the receiver to a call.
fn add_identities(metadata: &mut MetadataMap, from: Identity, to: u64) {
    let mut put = |key: &'static str, value: String| {
        if let Ok(value) = MetadataValue::try_from(value) {
            metadata.insert(key, value);
        }
    };
    put("minipod-peer-version", VERSION.to_owned());
    put("minipod-cluster", format!("{:x}", from.cluster_id));
    put("minipod-from", format!("{:x}", from.member_id));
    put("minipod-to", format!("{to:x}"));
}

async fn connect(url: &str, tls: Option<&PeerTls>) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(url.to_owned())?;
    let endpoint = match tls {
        Some(tls) => tls.dial(endpoint)?,
        None => endpoint,
    };
    endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .keep_alive_while_idle(true)
        // With small HTTP/2 flow control windows, each chunk of a snapshot or of a batch would wait for a window
        // update.
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
        .connect()
        .await
}

/// The error text of a failed call, with its causes. The message alone does not show a rejected certificate.
fn reason_of(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(cause) => format!("{}: {}", status.message(), with_causes(cause)),
        None => status.message().to_owned(),
    }
}

/// A member's description of its cluster, returned by the `Introduce` call to a member that wants to join.
#[derive(Debug, Clone)]
pub struct ClusterInfo {
    /// The cluster id.
    pub cluster_id: u64,
    /// The cluster's members.
    pub members: Vec<Member>,
    /// The id of the responding member.
    pub member_id: u64,
    /// The cluster id that is computed from the responding member's `--initial-cluster`; 0 without that flag. It
    /// differs from `cluster_id` if the cluster was restored from a snapshot.
    pub listed_cluster_id: u64,
    /// The random number that identifies the responding member's data directory, while the directory is empty and the
    /// member waits for the others (see [`crate::first_start`]); otherwise 0.
    pub waiting_directory: u64,
    /// The data directories that the cluster was bootstrapped with, as far as the responding member knows them.
    pub initial: Directories,
}

/// Why the `Introduce` call (cluster discovery) failed.
#[derive(Debug, thiserror::Error)]
pub enum IntroduceError {
    /// The address is unreachable.
    #[error("connect to {url}")]
    Connect {
        /// The address.
        url: String,
        /// The cause.
        #[source]
        source: tonic::transport::Error,
    },
    /// The member rejects the call.
    #[error("ask {url} about joining its cluster: {}", reason_of(status))]
    Call {
        /// The address.
        url: String,
        /// The response.
        status: Box<Status>,
    },
}

/// Fetches the cluster's membership from the member at `url`. With `as_known_here` this is a local read, which may be
/// stale. Otherwise that member first waits until it has applied everything that is committed.
///
/// # Errors
/// When the member cannot be reached or refuses.
pub async fn introduce(url: &str, tls: Option<&PeerTls>, as_known_here: bool) -> Result<ClusterInfo, IntroduceError> {
    let channel = connect(url, tls).await.map_err(|source| IntroduceError::Connect { url: url.to_owned(), source })?;
    let mut request = Request::new(proto::IntroduceRequest { as_known_here });
    request.set_timeout(CALL_TIMEOUT);
    add_identities(request.metadata_mut(), Identity { cluster_id: 0, member_id: 0 }, 0);
    let reply = client(channel)
        .introduce(request)
        .await
        .map_err(|status| IntroduceError::Call { url: url.to_owned(), status: Box::new(status) })?
        .into_inner();
    let members = reply.members.iter().filter_map(|member| MemberRecord::decode(member.as_slice()).ok());
    let members = members.map(Member::from).collect();
    let initial = reply.initial_directories.iter().map(|initial| (initial.member_id, initial.number)).collect();
    let proto::IntroduceReply { cluster_id, member_id, listed_cluster_id, waiting_directory, .. } = reply;
    Ok(ClusterInfo { cluster_id, members, member_id, listed_cluster_id, waiting_directory, initial })
}

/// Adds a learner with the addresses `own_urls` to the cluster, through the member that returned `cluster_info`.
/// Returns the learner's id.
///
/// # Errors
/// When the member cannot be reached or the cluster refuses.
pub async fn request_join(
    url: &str,
    tls: Option<&PeerTls>,
    cluster_info: &ClusterInfo,
    own_urls: &[String],
) -> Result<u64, IntroduceError> {
    let refused = |status: Status| IntroduceError::Call { url: url.to_owned(), status: Box::new(status) };
    let channel = connect(url, tls).await.map_err(|source| IntroduceError::Connect { url: url.to_owned(), source })?;

    // The id is a random 64-bit number, so in practice two new members never choose the same id.
    let id = crate::service::random().max(1);
    let member = MemberRecord { id, peer_urls: own_urls.to_vec(), is_learner: true, ..MemberRecord::default() };
    let change = ChangeRecord { kind: crate::records::ChangeKind::Add.into(), member: Some(member) };
    let mut request = Request::new(proto::ChangeRequest { change: change.to_bytes() });
    request.set_timeout(CALL_TIMEOUT);

    let from = Identity { cluster_id: cluster_info.cluster_id, member_id: id };
    add_identities(request.metadata_mut(), from, cluster_info.member_id);
    let reply = client(channel).change(request).await.map_err(refused)?.into_inner();
    if reply.refused.is_empty() { Ok(id) } else { Err(refused(Status::failed_precondition(reply.refused))) }
}

/// The result of [`request_replacement`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplaceOutcome {
    /// The lost member is removed.
    Removed,
    /// The supposedly lost member was active recently, so it may still be running with its data.
    StillRunning,
    /// The lost member was not removed, for this reason.
    Failed(String),
}

/// Asks the leader among the members in `cluster_info` to remove the member `lost`, which has lost its data.
pub async fn request_replacement(cluster_info: &ClusterInfo, tls: Option<&PeerTls>, lost: u64) -> ReplaceOutcome {
    let from = Identity { cluster_id: cluster_info.cluster_id, member_id: 0 };
    let mut last = ReplaceOutcome::Failed("the cluster has no other member".to_owned());
    for member in cluster_info.members.iter().filter(|member| member.id != lost) {
        let Some(url) = member.peer_urls.first() else { continue };
        let channel = match connect(url, tls).await {
            Ok(channel) => channel,
            Err(error) => {
                last = ReplaceOutcome::Failed(format!("{url}: {}", with_causes(&error)));
                continue;
            }
        };

        let mut request = Request::new(proto::ReplaceRequest { member_id: lost });
        request.set_timeout(CALL_TIMEOUT);
        add_identities(request.metadata_mut(), from, member.id);
        match client(channel).replace(request).await.map(|reply| reply.into_inner().refused) {
            Ok(refused) if refused.is_empty() || refused == EtcdError::MemberNotFound.to_string() => {
                return ReplaceOutcome::Removed;
            }
            Ok(refused) if refused == EtcdError::MemberExists.to_string() => return ReplaceOutcome::StillRunning,
            Ok(refused) => last = ReplaceOutcome::Failed(format!("{url}: {refused}")),
            Err(status) => last = ReplaceOutcome::Failed(format!("{url}: {}", reason_of(&status))),
        }
    }

    last
}
