//! Streams a log or watch response over WebSocket, if the client requests an upgrade.

use http_body_util::BodyExt;
use minipod_apiserver_http::{HttpError, HttpResponse};
use tonic::body::Body;

use super::{
    framing::{Framing, OUTPUT_BYTES, UNNAMED},
    link::{Link, Upgrade, wants_websocket},
};
use crate::Request;

const PROTOCOLS: [&str; 3] = ["binary.k8s.io", "base64.binary.k8s.io", UNNAMED];

/// The content of a streaming response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    Log,
    /// Each event is a plain text message, regardless of the subprotocol.
    Events,
}

/// Serves a request with `response`. An error before the response starts is returned as an ordinary HTTP error.
pub async fn download<F>(
    mut request: Request,
    content: Content,
    respond: impl FnOnce(Request) -> F,
) -> Result<HttpResponse, HttpError>
where
    F: Future<Output = Result<HttpResponse, HttpError>>,
{
    if !wants_websocket(request.headers()) {
        return respond(request).await;
    }
    let mut upgrade = Upgrade::accept(&mut request, &PROTOCOLS, "")?;
    if content == Content::Events {
        upgrade.framing = Framing::Text;
    }
    let body = respond(request).await?.into_body();
    Ok(upgrade.then(move |link| send(body, content, link)))
}

async fn send(mut body: Body, content: Content, Link { incoming, outgoing }: Link) {
    drop(incoming);
    while let Some(Ok(frame)) = body.frame().await {
        let mut chunk = frame.into_data().unwrap_or_default();
        while !chunk.is_empty() {
            let length = match content {
                // A watch chunk contains only whole lines.
                Content::Events => chunk.iter().position(|byte| *byte == b'\n').map_or(chunk.len(), |at| at + 1),
                Content::Log => chunk.len().min(OUTPUT_BYTES),
            };
            if outgoing.send(chunk.split_to(length)).await.is_err() {
                return;
            }
        }
    }
}
