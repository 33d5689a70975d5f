//! The `Nodes` gRPC service, with which agents register, open sessions and open tunnels.
//!
//! A *session* is an agent's long-lived control stream. A *tunnel* is a stream that the agent opens to serve a single
//! request, such as exec or logs.

use std::{pin::Pin, sync::Arc};

use minipod_apiserver_auth::{AccessControl, Caller, Peer};
use minipod_apiserver_cache::wire;
use minipod_apiserver_nodes::{
    labels,
    register::Registrar,
    reports::{Inbound, InboundStream},
    session::{self, SessionContext},
};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::Tunnels;
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    v1::{AgentMessage, RegisterRequest, RegisterResponse, ServerMessage, TunnelFrame, nodes_server},
};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

use crate::daemon_certificates;
use crate::withheld::{self, MessageStream};

/// The `Nodes` gRPC service.
pub struct NodesApi {
    /// Registers the nodes.
    pub registrar: Registrar,
    /// Authorizes requests.
    pub access: Arc<AccessControl>,
    /// The state that all sessions share.
    pub shared: Arc<SessionContext>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
}

impl NodesApi {
    /// Opens a session.
    ///
    /// # Errors
    /// See [`session::open`].
    pub async fn open_session(&self, request: Request<InboundStream>) -> Result<MessageStream, ApiError> {
        let is_node = Caller::of(&request).user.node_name().is_some();
        let cache = Arc::clone(&self.shared.registry.cache);
        let locked = cache.locked();
        let messages = session::open(Arc::clone(&self.shared), request.into_inner(), is_node).await?;
        Ok(withheld::filter(messages, cache, locked))
    }
}

type SessionStream = Pin<Box<dyn Stream<Item = Result<ServerMessage, Status>> + Send>>;
type TunnelStream = ReceiverStream<Result<TunnelFrame, Status>>;

grpc_service! {
    impl nodes_server::Nodes for NodesApi {
        type SessionStream;
        type TunnelStream;
        fn register(RegisterRequest) -> RegisterResponse;
        fn session(Streaming<AgentMessage>) -> SessionStream;
        fn tunnel(Streaming<TunnelFrame>) -> TunnelStream;
    }
}

impl NodesApi {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<RegisterResponse>, Status> {
        let peer = request.extensions().get::<Peer>().cloned();
        let registered = self.register_node(request).await;
        match (&registered, peer.as_ref().and_then(|peer| peer.credentials.certificate())) {
            (Ok(_), Some(shown)) => daemon_certificates::record_node_key(&self.shared.registry, shown).await,
            (Ok(_), None) => {}
            (Err(refusal), _) => self.access.note_refusal(peer.as_ref(), refusal),
        }
        registered
    }

    async fn register_node(&self, mut request: Request<RegisterRequest>) -> Result<Response<RegisterResponse>, Status> {
        let user = Caller::of(&request).user;
        if let (Some(name), Some(given)) = (user.node_name(), &mut request.get_mut().node) {
            let known = self.shared.registry.cache.get(Kind::Node, name);
            let stored = known.as_ref().and_then(|entry| entry.object.as_node());
            if let Some(refusal) = labels::rejection_reason(stored, given) {
                return Err(ApiError::Forbidden(refusal).into());
            }
            labels::drop_reserved(stored, given);
        }

        let source = request.extensions().get::<Peer>().and_then(|peer| peer.address).map(|address| address.ip());
        let registered = self.registrar.register(request.into_inner(), source).await?;
        Ok(Response::new(RegisterResponse { api_servers: Some(self.shared.api_servers()), ..registered }))
    }

    async fn session(&self, request: Request<Streaming<AgentMessage>>) -> Result<Response<SessionStream>, Status> {
        let inbound = |message| Inbound::Decoded(Box::new(message));
        let request =
            request.map(|messages| Box::pin(messages.map(move |message| message.map(inbound))) as InboundStream);
        let messages = self.open_session(request).await?;
        Ok(Response::new(Box::pin(messages.map(|message| wire::decoded(&message?)))))
    }

    async fn tunnel(&self, request: Request<Streaming<TunnelFrame>>) -> Result<Response<TunnelStream>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(self.tunnels.accept(request.into_inner(), caller.user.node_name()).await?))
    }
}
