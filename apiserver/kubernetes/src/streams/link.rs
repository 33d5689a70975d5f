//! Upgrades an HTTP connection to WebSocket or SPDY, and copies its data in both directions.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt, future::BoxFuture};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use minipod_apiserver_http::{HttpError, HttpResponse};
use minipod_apiserver_tunnels::streams::OUTPUT_QUEUE_CAPACITY;
use minipod_proto::base64;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
    time::timeout,
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::protocol::{CloseFrame, Message, Role, WebSocketConfig, frame::coding::CloseCode},
};
use tonic::{
    Status,
    body::Body,
    codegen::http::{HeaderMap, Response, StatusCode, header},
};

use super::framing::{Framing, UNNAMED};
use crate::spdy::{self, Frame};
use crate::{Request, until_refused};

const SPDY: &str = "SPDY/3.1";
/// The header in which an SPDY client offers protocols, and the server returns its choice.
const SPDY_PROTOCOL: &str = "x-stream-protocol-version";
/// The GUID for computing `Sec-WebSocket-Accept` (RFC 6455, section 1.3).
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Maximum size of a WebSocket message from a client. Kubernetes' Python client sends each write as one message,
/// however large it is.
const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// The server sends a ping after this much idle time, to detect dead clients.
const PING_AFTER: Duration = Duration::from_secs(30);
/// How long the server keeps reading after it has sent its last byte. If it closed the connection at once, the client
/// could lose the last output.
const LINGER: Duration = Duration::from_secs(5);

/// Marks a request whose connection can switch to another protocol.
#[derive(Debug, Clone, Copy)]
pub struct MayUpgrade;

/// A protocol upgrade that a client has requested.
pub struct Upgrade {
    /// The WebSocket subprotocol; `None` for SPDY.
    pub websocket: Option<&'static str>,
    pub framing: Framing,
    response: HttpResponse,
    connection: OnUpgrade,
    refused: BoxFuture<'static, Status>,
}

impl Upgrade {
    /// Checks an upgrade request, and chooses the protocol. `in_websocket` lists the protocols that the server supports
    /// within WebSocket. `in_spdy` is its protocol within SPDY.
    pub fn accept(
        request: &mut Request,
        in_websocket: &[&'static str],
        in_spdy: &'static str,
    ) -> Result<Upgrade, HttpError> {
        let headers = request.headers();
        let wanted = offers(headers, header::UPGRADE.as_str()).next().unwrap_or_default();
        let response =
            Response::builder().status(StatusCode::SWITCHING_PROTOCOLS).header(header::CONNECTION, "Upgrade");
        let (websocket, response) = if wants_websocket(headers) {
            let name = header::SEC_WEBSOCKET_PROTOCOL;
            let protocol = choose(headers, name.as_str(), in_websocket)?;
            let key = offers(headers, header::SEC_WEBSOCKET_KEY.as_str()).next().unwrap_or_default();
            let proof =
                base64::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{WEBSOCKET_GUID}").as_bytes()).as_ref());
            let response = response.header(header::UPGRADE, "websocket").header(header::SEC_WEBSOCKET_ACCEPT, proof);
            (Some(protocol), if protocol == UNNAMED { response } else { response.header(name, protocol) })
        } else if wanted.eq_ignore_ascii_case(SPDY) {
            (
                None,
                response
                    .header(header::UPGRADE, SPDY)
                    .header(SPDY_PROTOCOL, choose(headers, SPDY_PROTOCOL, &[in_spdy])?),
            )
        } else {
            return Err(HttpError::found("Upgrade", wanted, format!("websocket or {SPDY}, with HTTP/1.1")));
        };

        if request.extensions().get::<MayUpgrade>().is_none() {
            return Err(HttpError::bad_request("WebSocket and SPDY need the secure port: use a kubeconfig"));
        }

        let response = response.body(Body::empty()).map_err(|error| HttpError::bad_request(error.to_string()))?;
        Ok(Upgrade {
            websocket,
            framing: Framing::of(websocket.unwrap_or_default()),
            response,
            refused: until_refused(request),
            connection: hyper::upgrade::on(request),
        })
    }

    /// Returns the response that switches the protocol. Spawns a task that runs `serve` on the connection after the
    /// switch.
    pub fn then<F>(self, serve: impl FnOnce(Link) -> F + Send + 'static) -> HttpResponse
    where
        F: Future<Output = ()> + Send,
    {
        let Upgrade { websocket, framing, response, connection, refused } = self;
        let ((received, incoming), (outgoing, to_send)) =
            (mpsc::channel(OUTPUT_QUEUE_CAPACITY), mpsc::channel(OUTPUT_QUEUE_CAPACITY));
        let run = async move {
            let Ok(connection) = connection.await.map(TokioIo::new) else { return };
            let carry = async {
                match websocket {
                    Some(_) => carry_messages(connection, framing, received, to_send).await,
                    None => carry_bytes(connection, received, to_send).await,
                }
            };
            let serve = async {
                serve(Link { incoming, outgoing }).await;
                // Do not complete the `select!` here. `carry` completes it after sending the remaining output.
                std::future::pending().await
            };
            tokio::select! {
                () = carry => {}
                () = serve => {}
                _ = refused => {}
            }
        };
        tokio::spawn(run);
        response
    }
}

/// The values of all headers with this name. Commas separate several values in one header.
fn offers<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    headers
        .get_all(name)
        .into_iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|text| text.split(','))
        .map(str::trim)
}

pub fn wants_websocket(headers: &HeaderMap) -> bool {
    offers(headers, header::UPGRADE.as_str()).next().is_some_and(|wanted| wanted.eq_ignore_ascii_case("websocket"))
}

/// The client's first protocol that the server supports.
fn choose(headers: &HeaderMap, name: &str, ours: &[&'static str]) -> Result<&'static str, HttpError> {
    let mut theirs: Vec<&str> = offers(headers, name).collect();
    if theirs.is_empty() {
        theirs.push(UNNAMED);
    }
    let common = theirs.iter().find_map(|wanted| ours.iter().copied().find(|protocol| protocol == wanted));
    common.ok_or_else(|| {
        let named: Vec<&str> = ours.iter().copied().filter(|protocol| *protocol != UNNAMED).collect();
        HttpError::found(name, &theirs.join(", "), named.join(" or "))
    })
}

/// An upgraded connection. With WebSocket each item is a message, and with SPDY a chunk of the byte stream. Dropping
/// the link closes the connection, after everything has been sent.
pub struct Link {
    pub incoming: mpsc::Receiver<Bytes>,
    pub outgoing: mpsc::Sender<Bytes>,
}

/// Reads SPDY frames from a link. It accepts every stream, and replies to pings.
pub struct SpdyReader {
    link: Link,
    decoder: spdy::Decoder,
    encoder: spdy::Encoder,
}

impl SpdyReader {
    pub fn new(link: Link) -> SpdyReader {
        SpdyReader { link, decoder: spdy::Decoder::default(), encoder: spdy::Encoder::default() }
    }

    /// The next frame that is not a ping; `None` when the connection is closed or broken.
    pub async fn next(&mut self) -> Option<Frame> {
        loop {
            match self.decoder.next_frame().inspect_err(|error| tracing::debug!(%error, "a client is dropped")).ok()? {
                None => self.decoder.push(&self.link.incoming.recv().await?),
                // An even id is the reply to one of the server's own pings.
                Some(Frame::Ping(number)) if number % 2 == 0 => {}
                Some(Frame::Ping(number)) => self.link.outgoing.send(spdy::ping(number)).await.ok()?,
                Some(frame) => {
                    if let Frame::Open(stream, _) = frame {
                        self.link.outgoing.send(self.encoder.reply(stream)).await.ok()?;
                    }
                    return Some(frame);
                }
            }
        }
    }
}

async fn carry_messages(
    connection: TokioIo<Upgraded>,
    framing: Framing,
    received: mpsc::Sender<Bytes>,
    mut to_send: mpsc::Receiver<Bytes>,
) {
    let limit = Some(MAX_MESSAGE_BYTES);
    let config = WebSocketConfig::default().read_buffer_size(32 << 10).max_message_size(limit).max_frame_size(limit);
    let (mut writer, mut reader) =
        WebSocketStream::from_raw_socket(connection, Role::Server, Some(config)).await.split();
    let read = async {
        while let Some(Ok(message)) = reader.next().await {
            if (message.is_binary() || message.is_text())
                && let Some(bytes) = framing.decode(message.into_data())
            {
                // Once the `Link` is dropped, the rest of the input is discarded.
                let _ = received.send(bytes).await;
            }
        }
    };

    let write = async {
        while let Some(next) = timeout(PING_AFTER, to_send.recv()).await.transpose() {
            writer.send(next.map_or(Message::Ping(Bytes::new()), |bytes| framing.encode(bytes))).await.ok()?;
        }
        writer.send(Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))).await.ok()?;
        tokio::time::sleep(LINGER).await;
        Some(())
    };
    tokio::select! {
        () = read => {}
        _ = write => {}
    }
}

async fn carry_bytes(connection: TokioIo<Upgraded>, received: mpsc::Sender<Bytes>, mut to_send: mpsc::Receiver<Bytes>) {
    let (mut reader, mut writer) = tokio::io::split(connection);
    let read = async {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(32 << 10);
            if !reader.read_buf(&mut buffer).await.is_ok_and(|count| count > 0) {
                return;
            }
            // Once the `Link` is dropped, the rest of the input is discarded.
            let _ = received.send(buffer.split().freeze()).await;
        }
    };

    let write = async {
        while let Some(next) = timeout(PING_AFTER, to_send.recv()).await.transpose() {
            writer.write_all(&next.unwrap_or_else(|_| spdy::ping(2))).await.ok()?;
            writer.flush().await.ok()?;
        }
        // Give the client time to close first. When the connection closes, kubectl drops the frames that it has not
        // handled yet.
        tokio::time::sleep(LINGER).await;
        writer.shutdown().await.ok()
    };
    tokio::select! {
        () = read => {}
        _ = write => {}
    }
}
