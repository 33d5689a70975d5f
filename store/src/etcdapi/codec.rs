//! A gRPC codec without message types: requests arrive as bytes, and responses are already encoded. This file also maps
//! tonic's error codes to etcd's where they differ.

use bytes::{Buf, BufMut, Bytes};
use futures_util::TryFutureExt as _;
use futures_util::future::MapOk;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::{Code, Status};

/// An encoded response, kept in parts to avoid copying.
#[derive(Debug, Default)]
pub struct EncodedResponse {
    /// The start of the response, which differs for every response. It has the header, and in a watch response also the
    /// watch's id and flags.
    pub head: Vec<u8>,
    /// The fields after the header.
    pub body: Bytes,
    /// Encoded watch events. The responses to different watchers share these bytes without a copy.
    pub shared: Vec<Bytes>,
}

/// The codec for requests as bytes and responses as [`EncodedResponse`].
#[derive(Debug, Clone, Copy, Default)]
pub struct RawCodec;

impl Codec for RawCodec {
    type Encode = EncodedResponse;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }
    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = EncodedResponse;
    type Error = Status;

    fn encode(&mut self, reply: EncodedResponse, dst: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let shared: usize = reply.shared.iter().map(Bytes::len).sum();
        dst.reserve(reply.head.len() + reply.body.len() + shared);
        dst.put_slice(&reply.head);
        dst.put_slice(&reply.body);
        for part in &reply.shared {
            dst.put_slice(part);
        }
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, src: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(src.copy_to_bytes(src.remaining())))
    }
}

/// The prefix of tonic's error for an oversized message. The error's code is OUT_OF_RANGE, which etcd's clients would
/// mistake for the error "revision has been compacted".
const TOO_LARGE: &str = "Error, decoded message length too large: ";

/// Converts tonic's error for an oversized message into etcd's error, which has the code RESOURCE_EXHAUSTED. Any other
/// status is returned unchanged.
pub fn with_etcds_code(status: Status) -> Status {
    match status.message().strip_prefix(TOO_LARGE) {
        Some(sizes) if status.code() == Code::OutOfRange => {
            Status::resource_exhausted(format!("grpc: received message larger than max: {sizes}"))
        }
        _ => status,
    }
}

/// A service whose errors pass through [`with_etcds_code`].
#[derive(Debug, Clone)]
pub struct EtcdCodes<S>(pub S);

impl<S: NamedService> NamedService for EtcdCodes<S> {
    const NAME: &'static str = S::NAME;
}

type HttpResponse = http::Response<Body>;

impl<S, B> Service<http::Request<B>> for EtcdCodes<S>
where
    S: Service<http::Request<B>, Response = HttpResponse>,
{
    type Response = HttpResponse;
    type Error = S::Error;
    type Future = MapOk<S::Future, fn(HttpResponse) -> HttpResponse>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        self.0.call(request).map_ok(|response| {
            // Only a call that fails immediately has its status in the headers. Other responses have it in the
            // trailers.
            if !response.headers().contains_key("grpc-status") {
                return response;
            }
            match Status::from_header_map(response.headers()) {
                Some(status) if status.code() == Code::OutOfRange => with_etcds_code(status).into_http(),
                _ => response,
            }
        })
    }
}
