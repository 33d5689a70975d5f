//! The gRPC server for the other members of the datastore's Raft cluster. It handles Raft messages (`Talk`), snapshots
//! (streamed as `Piece` chunks), cluster discovery (`Introduce`), and requests to join or to change the membership.

use super::proto::peer_server::{Peer, PeerServer};
use super::proto::{
    ChangeReply, ChangeRequest, Frames, InitialDirectory, IntroduceReply, IntroduceRequest, Piece, ReplaceRequest,
    SnapshotTaken, TalkEnd,
};
use super::{MAX_FRAME_BYTES, VERSION};
use crate::first_start::Directories;
use crate::machine::{Member, MemberError, Replicator};
use crate::records::{ChangeRecord, MemberRecord};
use crate::replica::run::Replica;
use crate::snapshot::{SnapshotError, Snapshots};
use crate::wal::Identity;
use minipod_component_base::grpc_service;
use prost::Message as _;
use raft::eraftpb::{Message, MessageType};
use raft_prost::Message as _;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, watch};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

/// This member's startup phase. Each variant holds the data needed to respond to peers.
#[derive(Debug, Clone)]
pub enum MemberState {
    /// The data directory is empty, and the member waits to learn from the others whether the cluster is new.
    Waiting {
        /// The cluster id and member id that are computed from `--initial-cluster`.
        listed: Identity,
        /// The random number that identifies its data directory.
        directory: u64,
    },
    /// The member's replica is running.
    Running {
        /// Its snapshots.
        snapshots: Snapshots,
        /// The cluster id that is computed from `--initial-cluster`; 0 without that flag.
        listed_cluster_id: u64,
        /// The data directories that the cluster was bootstrapped with, as far as this member knows them.
        initial: Directories,
    },
}

/// Serves the other members.
#[derive(Debug)]
pub struct PeerService {
    replica: Replica,
    member_state: watch::Receiver<MemberState>,
    /// A counter for incoming snapshots, so that two transfers never write to the same temporary file.
    arrivals: AtomicU64,
}

impl PeerService {
    /// The service for a tonic server.
    #[must_use]
    pub fn server(replica: Replica, member_state: watch::Receiver<MemberState>) -> PeerServer<Self> {
        PeerServer::new(Self { replica, member_state, arrivals: AtomicU64::new(1) })
            .max_decoding_message_size(MAX_FRAME_BYTES)
            .max_encoding_message_size(MAX_FRAME_BYTES)
    }

    /// This member's snapshots. Fails until the replica is running.
    fn snapshots(&self) -> Result<Snapshots, Status> {
        match &*self.member_state.borrow() {
            MemberState::Running { snapshots, .. } => Ok(snapshots.clone()),
            MemberState::Waiting { .. } => Err(Status::unavailable(
                "this member has an empty data directory, and takes no part before it knows whether the cluster is new",
            )),
        }
    }

    /// Rejects calls for another cluster or member, and calls with another protocol version. Returns the caller's id.
    fn check(&self, metadata: &MetadataMap) -> Result<u64, Status> {
        let text = |key: &str| metadata.get(key).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let number = |key: &str| {
            u64::from_str_radix(text(key), 16).map_err(|_| {
                Status::invalid_argument(format!("{key} {:?}: it must be a hexadecimal number", text(key)))
            })
        };

        check_version(text("minipod-peer-version"))?;
        self.snapshots()?;
        let cluster = number("minipod-cluster")?;
        let from = number("minipod-from")?;
        let to = number("minipod-to")?;
        let identity = self.replica.identity();

        if cluster != identity.cluster_id {
            return Err(Status::failed_precondition(format!(
                "this is a member of cluster {:x}, and the caller belongs to cluster {cluster:x}: check the lists of members; one that was left \
                 out when the others were restored from a snapshot begins with an empty data directory",
                identity.cluster_id
            )));
        }

        if to != identity.member_id {
            return Err(Status::failed_precondition(format!(
                "this is member {:x}, and the caller wants member {to:x}: check the peer addresses of both",
                identity.member_id
            )));
        }

        self.refuse_removed(from)?;
        Ok(from)
    }

    /// Rejects a removed member, whose messages have no effect. A member that has missed its own removal learns of it
    /// only from this error.
    fn refuse_removed(&self, from: u64) -> Result<(), Status> {
        if self.replica.was_removed(from) {
            return Err(Status::failed_precondition(format!(
                "member {from:x} was removed from this cluster, and its data directory is of no more use: an API \
                 server comes back with `minictl join TOKEN`, and a member of a fixed list with an empty directory"
            )));
        }
        Ok(())
    }
}

fn check_version(version: &str) -> Result<(), Status> {
    if version == VERSION {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "this member speaks version {VERSION} of the peer protocol, and the caller speaks {version:?}: run the same release on all members"
    )))
}

fn decode(bytes: &[u8], from: u64) -> Result<Message, Status> {
    let message =
        Message::decode(bytes).map_err(|error| Status::invalid_argument(format!("a raft message: {error}")))?;
    if message.from != from {
        return Err(Status::invalid_argument(format!(
            "a raft message from member {:x} on the link of member {from:x}",
            message.from
        )));
    }
    Ok(message)
}

grpc_service! {
    impl Peer for PeerService {
        fn talk(Streaming<Frames>) -> TalkEnd;
        fn snapshot(Streaming<Piece>) -> SnapshotTaken;
        fn introduce(IntroduceRequest) -> IntroduceReply;
        fn change(ChangeRequest) -> ChangeReply;
        fn replace(ReplaceRequest) -> ChangeReply;
    }
}

impl PeerService {
    async fn talk(&self, request: Request<Streaming<Frames>>) -> Result<Response<TalkEnd>, Status> {
        let from = self.check(request.metadata())?;
        let mut frames = request.into_inner();
        while let Some(frame) = frames.message().await? {
            // The member may have been removed since the stream was opened.
            self.refuse_removed(from)?;
            for bytes in &frame.messages {
                let message = decode(bytes, from)?;
                // A snapshot's message is useless without the file, so it must come through `snapshot`.
                if message.get_msg_type() != MessageType::MsgSnapshot {
                    self.replica.inbox().deliver(message);
                }
            }
        }

        Ok(Response::new(TalkEnd {}))
    }

    async fn snapshot(&self, request: Request<Streaming<Piece>>) -> Result<Response<SnapshotTaken>, Status> {
        let from = self.check(request.metadata())?;
        let mut chunks = request.into_inner();
        let first = chunks.message().await?.ok_or_else(|| Status::invalid_argument("the stream is empty"))?;
        let message = decode(&first.message, from)?;
        let mut incoming = self.snapshots()?.receive(self.arrivals.fetch_add(1, Ordering::Relaxed)).map_err(failed)?;

        // Four chunks of half a MiB are enough to keep the disk busy.
        let (data, mut arriving) = mpsc::channel::<Vec<u8>>(4);
        let (complete_sender, complete_receiver) = tokio::sync::oneshot::channel::<()>();
        let writing = tokio::task::spawn_blocking(move || {
            while let Some(data) = arriving.blocking_recv() {
                if let Err(error) = incoming.put(&data) {
                    incoming.discard();
                    return Err(error);
                }
            }

            // The channel also closes if the stream breaks. Only `complete_sender` signals that the file is complete.
            if complete_receiver.blocking_recv().is_err() {
                incoming.discard();
                return Ok(None);
            }
            incoming.finish().map(Some)
        });

        let mut stream_result = Ok(());
        loop {
            match chunks.message().await {
                Ok(Some(chunk)) => {
                    if data.send(chunk.data).await.is_err() {
                        // The writer has exited. Its error is returned below.
                        break;
                    }
                }
                Ok(None) => {
                    let _ = complete_sender.send(());
                    break;
                }
                Err(status) => {
                    drop(complete_sender);
                    stream_result = Err(status);
                    break;
                }
            }
        }

        drop(data);
        let written = writing.await.map_err(|error| Status::internal(error.to_string()))?;
        stream_result?;
        let meta = written.map_err(failed)?.ok_or_else(|| Status::aborted("the stream broke"))?;
        let announced = message.get_snapshot().get_metadata();
        if (meta.index, meta.term) != (announced.index, announced.term) {
            return Err(Status::invalid_argument("the message announces another snapshot than the file contains"));
        }

        self.replica.inbox().deliver(message);
        Ok(Response::new(SnapshotTaken {}))
    }

    async fn introduce(&self, request: Request<IntroduceRequest>) -> Result<Response<IntroduceReply>, Status> {
        check_version(
            request.metadata().get("minipod-peer-version").and_then(|value| value.to_str().ok()).unwrap_or_default(),
        )?;
        let (listed_cluster_id, initial) = match self.member_state.borrow().clone() {
            MemberState::Running { listed_cluster_id, initial, .. } => (listed_cluster_id, initial),
            MemberState::Waiting { listed, directory } => {
                return Ok(Response::new(IntroduceReply {
                    cluster_id: listed.cluster_id,
                    member_id: listed.member_id,
                    listed_cluster_id: listed.cluster_id,
                    waiting_directory: directory,
                    ..IntroduceReply::default()
                }));
            }
        };

        if !request.get_ref().as_known_here {
            // Waits until this member has applied all committed changes, so that the reply includes a newly added
            // member.
            self.replica.read_index().await.map_err(|error| Status::unavailable(error.to_string()))?;
        }

        let members = self.replica.members().into_iter().map(|member| MemberRecord::from(member).encode_to_vec());
        Ok(Response::new(IntroduceReply {
            cluster_id: self.replica.identity().cluster_id,
            members: members.collect(),
            member_id: self.replica.identity().member_id,
            listed_cluster_id,
            waiting_directory: 0,
            initial_directories: initial
                .into_iter()
                .map(|(member_id, number)| InitialDirectory { member_id, number })
                .collect(),
        }))
    }

    async fn change(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeReply>, Status> {
        self.check(request.metadata())?;
        let change = ChangeRecord::decode(request.get_ref().change.as_slice())
            .map_err(|error| Status::invalid_argument(format!("a change of the membership: {error}")))?;
        change_reply(self.replica.change_as_leader(change).await)
    }

    async fn replace(&self, request: Request<ReplaceRequest>) -> Result<Response<ChangeReply>, Status> {
        self.check(request.metadata())?;
        change_reply(self.replica.replace_as_leader(request.get_ref().member_id).await)
    }
}

fn change_reply(changed: Result<Vec<Member>, MemberError>) -> Result<Response<ChangeReply>, Status> {
    match changed {
        Ok(members) => {
            let members = members.into_iter().map(|member| MemberRecord::from(member).encode_to_vec()).collect();
            Ok(Response::new(ChangeReply { members, refused: String::new() }))
        }
        Err(MemberError::Rejected(refused)) => {
            Ok(Response::new(ChangeReply { members: Vec::new(), refused: refused.to_string() }))
        }
        Err(MemberError::Propose(error)) => Err(Status::unavailable(error.to_string())),
    }
}

fn failed(error: SnapshotError) -> Status {
    tracing::warn!(%error, "receive a snapshot");
    Status::internal(error.to_string())
}
