//! Wrappers for the gRPC services Objects and Nodes, which respond with messages that are already encoded
//! (`minipod_apiserver_cache::wire`).
//!
//! The services that tonic generates cannot do this, because they encode every message themselves. So [`Objects`] and
//! [`Nodes`] handle the calls that return such messages, and pass all other calls to the generated services.

use std::{
    convert::Infallible,
    marker::PhantomData,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Buf;
use minipod_apiserver_cache::wire::{Encoded, EncodedEvent, EncodedList, EncodedObject};
use minipod_apiserver_nodes::reports::{Inbound, InboundStream};
use minipod_apiserver_runtime::grpc::REQUEST_LIMIT_BYTES;
use minipod_proto::v1::{
    CreateRequest, ListRequest, WatchRequest, nodes_server::NodesServer, objects_server::ObjectsServer,
};
use prost::Message;
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::{BoxFuture, Service, http},
    server::{Grpc, NamedService},
};
use tower::service_fn;

use crate::decode::WriteParams;
use crate::{frames, nodes::NodesApi, objects::ObjectsApi};

/// A codec that writes [`Encoded`] messages and reads prost messages.
struct PreEncodedCodec<E, D>(PhantomData<fn() -> (E, D)>);

impl<E: Encoded, D: Message + Default + Send + 'static> Codec for PreEncodedCodec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        PreEncodedCodec(PhantomData)
    }

    fn decoder(&mut self) -> Self {
        PreEncodedCodec(PhantomData)
    }
}

impl<E: Encoded, D> Encoder for PreEncodedCodec<E, D> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, item: E, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.put(out);
        Ok(())
    }
}

impl<E, D: Message + Default> Decoder for PreEncodedCodec<E, D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        D::decode(buffer).map(Some).map_err(|error| undecodable(&error))
    }
}

/// Decodes the messages from a node agent.
struct InboundDecoder;

impl Decoder for InboundDecoder {
    type Item = Inbound;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Inbound>, Status> {
        Inbound::decode(&buffer.copy_to_bytes(buffer.remaining())).map(Some).map_err(|error| undecodable(&error))
    }
}

fn undecodable(error: &prost::DecodeError) -> Status {
    Status::invalid_argument(format!("the message cannot be decoded: {error}"))
}

fn grpc<E: Encoded, D: Message + Default + Send + 'static>() -> Grpc<PreEncodedCodec<E, D>> {
    Grpc::new(PreEncodedCodec(PhantomData)).apply_max_message_size_config(Some(REQUEST_LIMIT_BYTES), None)
}

/// The `Objects` gRPC service. It handles Create, List and Watch itself, and passes all other requests to the generated
/// service.
#[derive(Clone)]
pub struct Objects {
    api: Arc<ObjectsApi>,
    generated: ObjectsServer<ObjectsApi>,
}

impl Objects {
    /// Wraps the service.
    pub fn new(api: Arc<ObjectsApi>) -> Objects {
        let generated = ObjectsServer::from_arc(Arc::clone(&api)).max_decoding_message_size(REQUEST_LIMIT_BYTES);
        Objects { api, generated }
    }
}

impl NamedService for Objects {
    const NAME: &'static str = <ObjectsServer<ObjectsApi> as NamedService>::NAME;
}

async fn watch(api: &ObjectsApi, body: Body) -> Result<http::Response<Body>, Status> {
    let decoder = PreEncodedCodec::<EncodedEvent, WatchRequest>(PhantomData);
    let request = Streaming::new_request(decoder, body, None, Some(REQUEST_LIMIT_BYTES)).message().await?;
    let request = request.ok_or_else(|| Status::internal("the request has no message"))?;

    Ok(frames::response(api.open_watch(request).await?))
}

async fn list(api: Arc<ObjectsApi>, request: Request<ListRequest>) -> Result<Response<EncodedList>, Status> {
    Ok(Response::new(api.page(request.into_inner()).await?))
}

async fn create(api: Arc<ObjectsApi>, request: Request<CreateRequest>) -> Result<Response<EncodedObject>, Status> {
    let params = WriteParams::of(&request);
    Ok(Response::new(api.create_encoded(request.into_inner(), &params).await?))
}

impl Service<http::Request<Body>> for Objects {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let api = Arc::clone(&self.api);
        match request.uri().path() {
            "/minipod.v1.Objects/Watch" => {
                Box::pin(async move { Ok(watch(&api, request.into_body()).await.unwrap_or_else(Status::into_http)) })
            }
            "/minipod.v1.Objects/Create" => {
                let method = service_fn(move |call| create(Arc::clone(&api), call));
                Box::pin(async move { Ok(grpc().unary(method, request).await) })
            }
            "/minipod.v1.Objects/List" => {
                let method = service_fn(move |call| list(Arc::clone(&api), call));
                Box::pin(async move { Ok(grpc().unary(method, request).await) })
            }
            _ => self.generated.call(request),
        }
    }
}

/// The `Nodes` gRPC service. It handles `Session` (a node agent's control stream) itself, and passes all other requests
/// to the generated service.
#[derive(Clone)]
pub struct Nodes {
    api: Arc<NodesApi>,
    generated: NodesServer<NodesApi>,
}

impl Nodes {
    /// Wraps the service.
    pub fn new(api: Arc<NodesApi>) -> Nodes {
        let generated = NodesServer::from_arc(Arc::clone(&api)).max_decoding_message_size(REQUEST_LIMIT_BYTES);
        Nodes { api, generated }
    }
}

impl NamedService for Nodes {
    const NAME: &'static str = <NodesServer<NodesApi> as NamedService>::NAME;
}

/// Handles the `Session` RPC.
async fn session(api: &NodesApi, request: http::Request<Body>) -> http::Response<Body> {
    let messages = |body| Streaming::new_request(InboundDecoder, body, None, Some(REQUEST_LIMIT_BYTES));
    let request = request.map(|body| Box::pin(messages(body)) as InboundStream);
    match api.open_session(Request::from_http(request)).await {
        Ok(messages) => frames::response(messages),
        Err(error) => Status::from(error).into_http(),
    }
}

impl Service<http::Request<Body>> for Nodes {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path() == "/minipod.v1.Nodes/Session" {
            let api = Arc::clone(&self.api);
            return Box::pin(async move { Ok(session(&api, request).await) });
        }
        self.generated.call(request)
    }
}
