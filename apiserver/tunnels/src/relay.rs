//! Relays a request for a node to the API server that holds the node's *session*, the stream to its agent. That server
//! never relays it further.
//!
//! The datastore has a record for each session ([`SessionRecord`]), with the address, id and key of its API server. API
//! servers with a replicated embedded datastore use its peer addresses and certificates. Other API servers use their
//! API address. The sender must always send the key, which proves that the sender can read the datastore. The id shows
//! whether the address leads to the right server.

use std::{pin::Pin, time::Duration};

use futures_util::future::BoxFuture;
use minipod_apiserver_cache::SessionRecord;
use minipod_apiserver_pki::SharedPki;
use minipod_component_base::grpc_service;
use minipod_component_base::window::CONNECTION_WINDOW_BYTES;
use minipod_identity::{
    connect,
    tls::{self, Trust},
};
use minipod_proto::v1::{
    KeyStateResponse, OpenStream, PollRoutingRequest, PollRoutingResponse, RelayFrame, RelayStart, SharedFilesRequest,
    SharedFilesResponse, TunnelFrame, key_peers_server, relay_frame::Frame as Relayed, relays_client::RelaysClient,
    relays_server, routing_peers_server,
};
use minipod_store::{peer::tls::PeerTls, replica::run::with_causes};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::{
    Code, Request, Response, Status, Streaming,
    transport::{Channel, Endpoint},
};

use crate::sessions::Identity;
use crate::{MAX_QUEUED_FRAMES, OPEN_TIMEOUT, Tunnel, Tunnels};

/// Timeout for a connection to another server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Keep-alive ping interval and timeout. A dead server is detected within twice this time.
const KEEP_ALIVE: Duration = Duration::from_secs(4);
/// The other server waits up to [`OPEN_TIMEOUT`] for its agent. This server waits longer by this margin.
const MARGIN: Duration = Duration::from_secs(3);

/// Connects to other API servers.
#[derive(Clone, Default)]
pub struct Dialer {
    /// The datastore's peer certificates, for connections to members' peer addresses.
    pub tls: Option<PeerTls>,
    /// This server's certificate, for the TLS ports of other API servers.
    pub pki: SharedPki,
}

/// Why a relay failed.
#[derive(Debug)]
pub(super) enum RelayError {
    /// The other server cannot be reached, or does not hold the session (any more). The agent has not received the
    /// request.
    Elsewhere(String),
    /// The request failed on the other server. The agent may have started processing it.
    Failed(Status),
}

impl Dialer {
    /// Relays a request to the server that holds the node's session.
    ///
    /// Each relay has its own connection, as each agent stream does. So a slow user who leaves data unread blocks
    /// nobody else.
    pub(super) async fn relay(
        &self,
        record: &SessionRecord,
        node: &str,
        open: OpenStream,
    ) -> Result<Tunnel, RelayError> {
        let gone = |why: String| RelayError::Elsewhere(format!("the API server at {} {why}", record.relay));
        let channel = self.connect(&record.relay).await.map_err(|why| gone(format!("is not reached: {why}")))?;
        let start = RelayStart {
            node: node.to_owned(),
            open: Some(open),
            replica: record.replica.clone(),
            key: record.key.clone(),
        };

        let (outbound, frames) = mpsc::channel::<Result<TunnelFrame, Status>>(MAX_QUEUED_FRAMES);
        let frame = |frame| RelayFrame { frame: Some(frame) };

        // No caller sends an error into this channel. An error would end the stream.
        let frames =
            ReceiverStream::new(frames).map_while(Result::ok).map(move |tunnel| frame(Relayed::Tunnel(tunnel)));
        let frames = tokio_stream::once(frame(Relayed::Start(start))).chain(frames);
        let mut client = RelaysClient::new(channel);
        let response = tokio::time::timeout(OPEN_TIMEOUT + MARGIN, client.relay(frames)).await;

        match response {
            Ok(Ok(response)) => Ok(Tunnel { inbound: response.into_inner(), outbound, node: node.to_owned() }),
            Ok(Err(status)) if status.code() == Code::NotFound => Err(gone(format!("says: {}", status.message()))),
            Ok(Err(status)) => Err(RelayError::Failed(status)),
            Err(_) => {
                let relay = &record.relay;
                let seconds = (OPEN_TIMEOUT + MARGIN).as_secs();
                let text = format!(
                    "the API server at {relay}, which holds the session of node {node}, has not responded in {seconds} \
                     s"
                );
                Err(RelayError::Failed(Status::unavailable(text)))
            }
        }
    }

    /// Connects to the API server at this address. The error is a string, because no caller distinguishes between
    /// errors.
    pub fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Channel, String>> {
        Box::pin(async move {
            let describe = |error: tonic::transport::Error| with_causes(&error);
            let endpoint = Endpoint::from_shared(address.to_owned());
            if !address.starts_with("https://") {
                return set_up(endpoint.map_err(describe)?).connect().await.map_err(describe);
            }
            if let Some(tls) = &self.tls {
                let endpoint = endpoint.and_then(|endpoint| tls.dial(endpoint));
                return set_up(endpoint.map_err(describe)?).connect().await.map_err(describe);
            }

            let pki = self.pki.get().ok_or("this API server does not have the cluster's CA yet")?;
            let trust = Trust::Authorities(pki.authority.certificate().to_owned());
            let config = tls::client(&trust, Some(Arc::clone(&pki.own))).map_err(|error| error.to_string())?;
            connect::channel(address, config, None, set_up).map_err(describe)
        })
    }
}

fn set_up(endpoint: Endpoint) -> Endpoint {
    endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
}

/// The gRPC services that other API servers call: `Relays`, `RoutingPeers`, and `KeyPeers`, which shares the
/// cluster's CA and key files.
#[derive(Clone)]
pub struct RelayApi {
    tunnels: Arc<Tunnels>,
    pki: SharedPki,
}

impl RelayApi {
    /// Creates the service.
    pub fn new(tunnels: Arc<Tunnels>, pki: SharedPki) -> RelayApi {
        RelayApi { tunnels, pki }
    }
}

/// Checks that a request is meant for this server, and that its sender can read the datastore.
fn check(replica: &str, key: &str, own: &Identity) -> Result<(), Status> {
    if replica != own.id {
        // The server that had this address has exited, or several servers advertise the same address.
        return Err(Status::not_found(format!(
            "another API server responds here ({}) than the one that holds the session: it has ended, or its \
             --advertise is wrong",
            own.address
        )));
    }

    // Compare in constant time, so that timing reveals nothing about the key.
    let differ = key.bytes().zip(own.key.bytes()).fold(0, |seen, (a, b)| seen | (a ^ b));
    if key.len() != own.key.len() || differ != 0 {
        return Err(Status::permission_denied("relays are for API servers of this datastore"));
    }
    Ok(())
}

type RelayStream = Pin<Box<dyn Stream<Item = Result<TunnelFrame, Status>> + Send>>;

grpc_service! {
    impl relays_server::Relays for RelayApi {
        type RelayStream;
        fn relay(Streaming<RelayFrame>) -> RelayStream;
    }
}

impl RelayApi {
    async fn relay(&self, request: Request<Streaming<RelayFrame>>) -> Result<Response<RelayStream>, Status> {
        let mut inbound = request.into_inner();
        let first = tokio::time::timeout(OPEN_TIMEOUT, inbound.message()).await;
        let Ok(Ok(Some(RelayFrame { frame: Some(Relayed::Start(mut start)) }))) = first else {
            return Err(Status::invalid_argument("frame: a relay begins with start"));
        };

        check(&start.replica, &start.key, self.tunnels.identity())?;
        let open = start.open.take().unwrap_or_default();
        if open.request.is_none() {
            return Err(Status::invalid_argument("start.open.request: missing"));
        }

        // A relayed request is never relayed again.
        let tunnel = self.tunnels.open_here(&start.node, open).await?;
        let tunnel =
            tunnel.ok_or_else(|| Status::not_found(format!("node {} has no session here (any more)", start.node)))?;
        let (out, receiver) = mpsc::channel(MAX_QUEUED_FRAMES);
        tokio::spawn(carry(tunnel, inbound, out));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

grpc_service! {
    impl key_peers_server::KeyPeers for RelayApi {
        fn shared_files(SharedFilesRequest) -> SharedFilesResponse;
        fn key_state(SharedFilesRequest) -> KeyStateResponse;
    }
}

impl RelayApi {
    async fn shared_files(
        &self,
        request: Request<SharedFilesRequest>,
    ) -> Result<Response<SharedFilesResponse>, Status> {
        let SharedFilesRequest { replica, key } = request.into_inner();
        check(&replica, &key, self.tunnels.identity())?;
        Ok(Response::new(self.pki.shared()))
    }

    async fn key_state(&self, request: Request<SharedFilesRequest>) -> Result<Response<KeyStateResponse>, Status> {
        let SharedFilesRequest { replica, key } = request.into_inner();
        check(&replica, &key, self.tunnels.identity())?;
        let (keys, purged_revision) = (self.pki.keys.borrow().ids(), *self.pki.purged_revision.borrow());
        Ok(Response::new(KeyStateResponse { keys, purged_revision }))
    }
}

grpc_service! {
    impl routing_peers_server::RoutingPeers for RelayApi {
        fn poll(PollRoutingRequest) -> PollRoutingResponse;
    }
}

impl RelayApi {
    async fn poll(&self, request: Request<PollRoutingRequest>) -> Result<Response<PollRoutingResponse>, Status> {
        let PollRoutingRequest { replica, key, revision } = request.into_inner();
        check(&replica, &key, self.tunnels.identity())?;
        Ok(Response::new(PollRoutingResponse { loaded_revisions: self.tunnels.sessions.poll_routing(revision) }))
    }
}

/// Copies frames in both directions until one side closes.
async fn carry(mut tunnel: Tunnel, mut inbound: Streaming<RelayFrame>, out: mpsc::Sender<Result<TunnelFrame, Status>>) {
    let to_agent = tunnel.outbound.clone();
    // The input has its own task, so that an agent that reads nothing can still send.
    let input = tokio::spawn(async move {
        while let Ok(Some(frame)) = inbound.message().await {
            if let Some(Relayed::Tunnel(frame)) = frame.frame
                && to_agent.send(Ok(frame)).await.is_err()
            {
                return;
            }
        }
    });

    loop {
        // Both arms are cancel safe. When the user disconnects, the relay closes, and the agent notices that.
        let next = tokio::select! {
            next = tunnel.inbound.message() => next,
            () = out.closed() => break,
        };
        let (frame, last) = match next {
            Ok(Some(frame)) => (Ok(frame), false),
            Ok(None) => break,
            Err(status) => (Err(Status::unavailable(status.message().to_owned())), true),
        };
        if out.send(frame).await.is_err() || last {
            break;
        }
    }

    input.abort();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_relay_admits_only_servers_of_the_same_store_that_address_this_server() {
        let own = Identity::new("10.0.0.1:7650".into(), "http://10.0.0.1:7650".into());
        let start = |replica: &str, key: &str| {
            let start = RelayStart { replica: replica.into(), key: key.into(), ..RelayStart::default() };
            check(&start.replica, &start.key, &own).map_err(|status| status.code())
        };
        assert_eq!(start(&own.id, &own.key), Ok(()));
        assert_eq!(start("another", &own.key), Err(Code::NotFound));

        let last = if own.key.ends_with('0') { "1" } else { "0" };
        let near = format!("{}{last}", &own.key[..own.key.len() - 1]);
        for wrong in ["", &near, &own.key[1..], &format!("{}0", own.key)] {
            assert_eq!(start(&own.id, wrong), Err(Code::PermissionDenied), "{wrong}");
        }
    }
}
