//! The Watch service of the datastore's etcd API. It passes a client's requests to [`crate::watch`], and encodes the
//! events for the client.
//!
//! A [`Frame`] is one response before it is encoded. The field numbers are those of `WatchResponse` in etcd's
//! rpc.proto.

use super::codec::{EncodedResponse, RawCodec, with_etcds_code};
use super::kv::malformed;
use super::{EtcdApi, requires_leader};
use crate::etcd_error::EtcdError;
use crate::machine::Replicator;
use crate::watch::WatchStream;
use crate::watch::response_queue::{Frame, FrameContent};
use crate::wire::{self, WatchRequest};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::codegen::{Body, BoxFuture, Service, StdError, http};
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::{Code, Request, Response, Status, Streaming};

/// How often to check for a leader on streams whose client requires one. The stream is closed after two consecutive
/// checks without a leader.
pub(super) const LEADER_CHECK: Duration = Duration::from_secs(2);

/// `etcdserverpb.Watch`.
#[derive(Debug)]
pub struct WatchService<R>(pub Arc<EtcdApi<R>>);

impl<R> Clone for WatchService<R> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<R> NamedService for WatchService<R> {
    const NAME: &'static str = "etcdserverpb.Watch";
}

impl<R: Replicator, B> Service<http::Request<B>> for WatchService<R>
where
    B: Body + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let call = Call(Arc::clone(&self.0));
        Box::pin(async move {
            if request.uri().path() != "/etcdserverpb.Watch/Watch" {
                return Ok(Status::unimplemented("").into_http());
            }
            Ok(Grpc::new(RawCodec).streaming(call, request).await)
        })
    }
}

struct Call<R>(Arc<EtcdApi<R>>);

type Replies = Pin<Box<dyn Stream<Item = Result<EncodedResponse, Status>> + Send>>;

impl<R: Replicator> StreamingService<Bytes> for Call<R> {
    type Response = EncodedResponse;
    type ResponseStream = Replies;
    type Future = BoxFuture<Response<Replies>, Status>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        let api = Arc::clone(&self.0);
        Box::pin(async move { api.watch(request).map(Response::new) })
    }
}

impl<R: Replicator> EtcdApi<R> {
    fn watch(self: &Arc<Self>, request: Request<Streaming<Bytes>>) -> Result<Replies, Status> {
        self.admit(request.metadata())?;
        let requires_leader = requires_leader(request.metadata());
        let stream = self.watches.open();
        let api = Arc::clone(self);
        let frames = stream.frames().map(move |frame| Ok(api.encode_frame(frame)));
        let (end, ended) = oneshot::channel();

        // The reader task owns the stream and its watches. When the call ends, tonic drops the responses and with them
        // `ended`. The task notices that through `end.closed()`, and exits.
        let reader = Reader { api: Arc::clone(self), stream, requests: request.into_inner(), end };
        tokio::spawn(reader.run(requires_leader));

        // If the `Reader` closes the stream, its error status follows the last frame.
        let last = futures_util::stream::once(ended).filter_map(async |end| end.ok().map(Err));
        Ok(Box::pin(frames.chain(last)))
    }

    fn encode_frame(&self, frame: Frame) -> EncodedResponse {
        let mut head = self.encoded_header(frame.revision);
        wire::put_int(&mut head, 2, frame.watch_id);
        let mut shared = Vec::new();
        match frame.content {
            FrameContent::Created { refused } => {
                wire::put_flag(&mut head, 3, true);
                wire::put_flag(&mut head, 4, refused.is_some());
                wire::put_bytes(&mut head, 6, refused.unwrap_or_default().as_bytes());
            }
            FrameContent::Canceled { compact_revision } => {
                wire::put_flag(&mut head, 4, true);
                wire::put_int(&mut head, 5, compact_revision);
            }
            FrameContent::Progress => {}
            FrameContent::Events { events, fragment } => {
                wire::put_flag(&mut head, 7, fragment);
                shared = events;
            }
        }

        EncodedResponse { head, body: Bytes::new(), shared }
    }
}

/// Reads the client's requests.
struct Reader<R> {
    api: Arc<EtcdApi<R>>,
    stream: WatchStream,
    requests: Streaming<Bytes>,
    /// Delivers the error status to the client if the server closes the stream.
    end: oneshot::Sender<Status>,
}

impl<R: Replicator> Reader<R> {
    async fn run(mut self, requires_leader: bool) {
        let mut leader_check = tokio::time::interval(LEADER_CHECK);
        let mut checks_without_leader = 0;
        let mut has_more_requests = true;
        let mut stopping = std::pin::pin!(self.api.stopping());
        let reason = loop {
            // Wait while the client has too many unread responses, because each new request would add a response.
            // Cancel safe: all branches only wait.
            tokio::select! {
                () = self.stream.readable() => {}
                () = self.end.closed() => return,
                () = &mut stopping => break EtcdError::Stopped.into(),
            }

            // Cancel safe: an unread message stays in the stream, a missed tick is delivered later, and `closed` and
            // `stopping` change nothing.
            tokio::select! {
                () = self.end.closed() => return,
                () = &mut stopping => break EtcdError::Stopped.into(),
                _ = leader_check.tick(), if requires_leader => {
                    let has_leader = self.api.replicator.status().leader_id != 0;
                    checks_without_leader = if has_leader { 0 } else { checks_without_leader + 1 };
                    if checks_without_leader >= 2 {
                        break EtcdError::NoLeader.into();
                    }
                }
                message = self.requests.message(), if has_more_requests => match message {
                    Ok(Some(request)) => if let Err(reason) = self.handle_request(&request) {
                        break reason;
                    },
                    // The client has half-closed the stream. As in etcd, its watches continue until it cancels the
                    // call.
                    Ok(None) => has_more_requests = false,
                    Err(status) => match with_etcds_code(status) {
                        too_large if too_large.code() == Code::ResourceExhausted => break too_large,
                        // The client has disconnected.
                        _ => return,
                    },
                },
            }
        };

        // This fails only if the client has disconnected.
        let _ = self.end.send(reason);
    }

    fn handle_request(&self, request: &Bytes) -> Result<(), Status> {
        match WatchRequest::decode(request).map_err(malformed)? {
            WatchRequest::Create(create) => self.stream.create(&create),
            WatchRequest::Cancel(id) => self.stream.cancel(id),
            WatchRequest::Progress => self.stream.request_progress(),
            WatchRequest::None => {}
        }
        Ok(())
    }
}
