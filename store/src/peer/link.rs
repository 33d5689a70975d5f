//! The outgoing connection (*link*) to another member of the Raft cluster: connects, streams the queued Raft messages,
//! and reconnects after an error. A *frame* is one gRPC message with several Raft messages.

use super::proto::{Frames, Piece};
use super::tls::PeerTls;
use super::{MAX_FRAME_BYTES, add_identities, client, connect, reason_of};
use crate::replica::inbox::{Inbox, Input};
use crate::replica::run::with_causes;
use crate::snapshot::Snapshots;
use crate::wal::Identity;
use minipod_component_base::backoff::Backoff;
use raft::eraftpb::{Message, MessageType};
use raft_prost::Message as _;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// Queued messages are batched into one frame until it reaches this many bytes.
const FRAME_BYTES: usize = 1 << 20;
/// Snapshot chunk size, in bytes.
const CHUNK_BYTES: usize = 512 << 10;
/// Timeout for sending a snapshot. Raft tries again with a newer one.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// Delay before Raft learns that a snapshot did not arrive. Raft tries again immediately, so without the delay a member
/// with a full disk would get the whole snapshot repeatedly.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// After a link has lasted this long, the reconnect back-off is reset. A successful connect is not enough: the member
/// may still reject the certificate or the cluster id, which it does immediately.
const ACCEPTED_AFTER: Duration = Duration::from_secs(2);

/// Sends messages to one member.
pub(super) struct Sender {
    pub(super) identity: Identity,
    pub(super) tls: Option<PeerTls>,
    pub(super) to: u64,
    pub(super) urls: Vec<String>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) snapshots: Snapshots,
}

impl Sender {
    /// Runs until the link is dropped.
    pub(super) async fn run(self, mut messages: mpsc::Receiver<Message>) {
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
        // The last logged error for each address, so that a retry does not log the same error again.
        let mut unreachable: HashMap<&String, String> = HashMap::new();
        let mut broken: HashMap<&String, String> = HashMap::new();
        loop {
            for url in &self.urls {
                match connect(url, self.tls.as_ref()).await {
                    Ok(channel) => {
                        if unreachable.remove(url).is_some() {
                            tracing::info!(member = format!("{:x}", self.to), %url, "the member can be reached again");
                        }

                        let started_at = Instant::now();
                        let ended = self.talk(channel, &mut messages).await;
                        if started_at.elapsed() >= ACCEPTED_AFTER {
                            backoff.reset();
                            broken.remove(url);
                        }

                        if let Err(status) = ended
                            && broken.get(url) != Some(&reason_of(&status))
                        {
                            self.log_disconnect(url, &status);
                            broken.insert(url, reason_of(&status));
                        }

                        if messages.is_closed() {
                            return;
                        }
                    }
                    Err(error) => {
                        let reason = with_causes(&error);
                        if unreachable.get(url) != Some(&reason) {
                            tracing::warn!(member = format!("{:x}", self.to), %url, %reason, "a member cannot be reached; trying on");
                            unreachable.insert(url, reason);
                        }
                    }
                }
            }

            // Messages queued for a broken link are stale. Raft resends the ones it still needs.
            while let Ok(message) = messages.try_recv() {
                self.report_lost(&message);
            }
            tokio::time::sleep(backoff.next_wait()).await;
        }
    }

    /// Logs why a link closed. A broken connection recovers automatically, but a rejection needs an operator.
    fn log_disconnect(&self, url: &str, status: &Status) {
        let member = format!("{:x}", self.to);
        let reason = reason_of(status);
        if status.code() == Code::FailedPrecondition {
            tracing::warn!(member, %url, %reason, "a member refuses this one");
        } else {
            tracing::info!(member, %url, %reason, "the link to a member broke");
        }
    }

    fn report_lost(&self, message: &Message) {
        self.inbox.notify(if message.get_msg_type() == MessageType::MsgSnapshot {
            Input::SnapshotSent(self.to, false)
        } else {
            Input::Unreachable(self.to)
        });
    }

    /// Streams messages until the queue is closed (`Ok`) or the stream breaks (`Err` with the reason).
    async fn talk(&self, channel: Channel, messages: &mut mpsc::Receiver<Message>) -> Result<(), Status> {
        // The channel holds two frames, so that the next frame is ready while one is being sent. The other messages
        // stay in the queue, where they can still be combined.
        let (frames, stream) = mpsc::channel(2);
        let mut request = Request::new(ReceiverStream::new(stream));
        add_identities(request.metadata_mut(), self.identity, self.to);

        let mut peer = client(channel.clone());
        let mut call = Box::pin(async move {
            peer.talk(request).await.err().unwrap_or_else(|| Status::unavailable("the other side ended it"))
        });
        loop {
            // `recv` is cancel safe, and `call` is only borrowed, so it continues in the next iteration.
            let first = tokio::select! {
                status = &mut call => return Err(status),
                message = messages.recv() => message,
            };
            let Some(first) = first else { return Ok(()) };
            let frame = self.next_frame(first, messages, &channel);
            if frame.messages.is_empty() {
                continue;
            }

            // If the call ends first, the frame is dropped. That is harmless: Raft resends lost messages.
            tokio::select! {
                status = &mut call => return Err(status),
                sent = frames.send(frame) => if sent.is_err() { return Err(Status::unavailable("the stream ended")) },
            }
        }
    }

    /// Batches queued messages into one frame. Snapshots are sent separately.
    fn next_frame(&self, first: Message, messages: &mut mpsc::Receiver<Message>, channel: &Channel) -> Frames {
        let mut frame = Frames::default();
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(message) = next {
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.send_snapshot(message, channel.clone());
            } else {
                let encoded = message.encode_to_vec();
                bytes += encoded.len();
                frame.messages.push(encoded);
            }
            next = if bytes < FRAME_BYTES { messages.try_recv().ok() } else { None };
        }

        frame
    }

    /// Sends a snapshot's file and its message in a separate task, and reports the result to the replica.
    fn send_snapshot(&self, message: Message, channel: Channel) {
        let identity = self.identity;
        let to = self.to;
        let inbox = Arc::clone(&self.inbox);
        let snapshots = self.snapshots.clone();
        tokio::spawn(async move {
            let sending = tokio::time::timeout(SNAPSHOT_TIMEOUT, send_snapshot(identity, message, channel, snapshots));
            let result = sending.await.unwrap_or_else(|_| Err("it took too long".to_owned()));
            match &result {
                Ok(bytes) => tracing::info!(member = format!("{to:x}"), bytes, "a snapshot has reached a member"),
                Err(reason) => {
                    tracing::warn!(member = format!("{to:x}"), %reason, "a snapshot did not reach a member");
                    tokio::time::sleep(SNAPSHOT_RETRY_DELAY).await;
                }
            }
            inbox.notify(Input::SnapshotSent(to, result.is_ok()));
        });
    }
}

async fn send_snapshot(
    identity: Identity,
    message: Message,
    channel: Channel,
    snapshots: Snapshots,
) -> Result<u64, String> {
    let metadata = message.get_snapshot().get_metadata();
    let index = metadata.index;
    let term = metadata.term;
    let to = message.to;

    // Four chunks of half a MiB are enough to keep the disk busy while the network sends.
    let (chunks, stream) = mpsc::channel(4);
    let reading = tokio::task::spawn_blocking(move || {
        let (file, len) = snapshots.raw(index, term).map_err(|error| error.to_string())?;
        let first = Piece { message: message.encode_to_vec(), data: Vec::new() };
        if chunks.blocking_send(first).is_err() {
            return Ok(0);
        }

        let mut offset = 0;
        while offset < len {
            let mut data = vec![0; CHUNK_BYTES.min(usize::try_from(len - offset).unwrap_or(CHUNK_BYTES))];
            let read = file.read_at(offset, &mut data).map_err(|error| error.to_string())?;
            if read == 0 {
                return Err(format!("the snapshot's file ends at {offset} of {len} bytes"));
            }

            data.truncate(read);
            offset += read as u64;
            if chunks.blocking_send(Piece { data, message: Vec::new() }).is_err() {
                break;
            }
        }
        Ok(len)
    });

    let mut request = Request::new(ReceiverStream::new(stream));
    add_identities(request.metadata_mut(), identity, to);
    let response = client(channel).snapshot(request).await;

    // If this member cannot read the file, the receiver gets an incomplete file and rejects it. The read error is more
    // informative than the rejection, so it is checked first.
    let bytes = reading.await.map_err(|error| error.to_string())??;
    response.map_err(|status| status.message().to_owned())?;
    Ok(bytes)
}

const _: () = assert!(FRAME_BYTES + (16 << 20) < MAX_FRAME_BYTES, "a frame and one command more fit the limit");
