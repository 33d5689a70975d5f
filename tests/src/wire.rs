//! Calls API methods with requests that the caller has already encoded, and decodes only the parts of a response that
//! the caller needs. Benchmarks use this to create load with little CPU time. The servers see the same bytes as from
//! the generated client.

use std::marker::PhantomData;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

/// Maximum size of a response. The list of all pods of a full node exceeds tonic's default limit.
const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// A type that can be decoded from a response.
pub trait DecodeResponse: Send + Sync + 'static {
    /// Reads the value from the message's bytes.
    ///
    /// # Errors
    /// When the bytes are not a valid message.
    fn read(bytes: &mut DecodeBuf<'_>) -> Result<Self, Status>
    where
        Self: Sized;
}

/// A response whose content is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unread;

impl DecodeResponse for Unread {
    fn read(bytes: &mut DecodeBuf<'_>) -> Result<Unread, Status> {
        bytes.advance(bytes.remaining());
        Ok(Unread)
    }
}

impl<M: Message + Default + Sync + 'static> DecodeResponse for M {
    fn read(bytes: &mut DecodeBuf<'_>) -> Result<M, Status> {
        M::decode(bytes).map_err(|error| Status::internal(format!("the server's message cannot be decoded: {error}")))
    }
}

/// A codec that sends bytes unchanged and reads responses of type `A`.
struct Raw<A>(PhantomData<fn() -> A>);

impl<A: DecodeResponse> Codec for Raw<A> {
    type Encode = Bytes;
    type Decode = A;
    type Encoder = Raw<A>;
    type Decoder = Raw<A>;

    fn encoder(&mut self) -> Raw<A> {
        Raw(PhantomData)
    }

    fn decoder(&mut self) -> Raw<A> {
        Raw(PhantomData)
    }
}

impl<A> Encoder for Raw<A> {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(message);
        Ok(())
    }
}

impl<A: DecodeResponse> Decoder for Raw<A> {
    type Item = A;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<A>, Status> {
        A::read(bytes).map(Some)
    }
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(grpc)
}

/// Calls a unary method. `path` is `/package.Service/Method`.
///
/// # Errors
/// When the server refuses the request or the connection fails.
pub async fn unary<A: DecodeResponse>(channel: Channel, path: &'static str, request: Bytes) -> Result<A, Status> {
    let mut grpc = ready(channel).await?;
    let response = grpc.unary(Request::new(request), PathAndQuery::from_static(path), Raw(PhantomData)).await?;
    Ok(response.into_inner())
}

/// Calls a bidirectional streaming method.
///
/// # Errors
/// As [`unary`].
pub async fn streams<A: DecodeResponse>(
    channel: Channel,
    path: &'static str,
    requests: impl tokio_stream::Stream<Item = Bytes> + Send + 'static,
) -> Result<Streaming<A>, Status> {
    let mut grpc = ready(channel).await?;
    let answers = grpc.streaming(Request::new(requests), PathAndQuery::from_static(path), Raw(PhantomData)).await?;
    Ok(answers.into_inner())
}
