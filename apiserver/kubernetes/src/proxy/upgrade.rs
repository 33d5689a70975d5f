//! Proxies HTTP upgrade requests, such as WebSocket, to a pod.

use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use minipod_apiserver_outbound::dial::{self, Connection};
use tonic::{
    Status,
    codegen::http::{HeaderValue, Response, StatusCode, header},
};

use crate::{MayUpgrade, Request};

/// The protocol that a request wants to upgrade to, if its connection supports upgrades.
pub fn wanted(request: &Request) -> Option<HeaderValue> {
    request.extensions().get::<MayUpgrade>().and(request.headers().get(header::UPGRADE)).cloned()
}

/// Sends the request. If the pod switches protocols, a task copies the bytes in both directions, until one side closes
/// or `refused` completes.
pub async fn forward(
    connection: impl Connection,
    mut request: Request,
    protocol: HeaderValue,
    refused: BoxFuture<'static, Status>,
) -> hyper::Result<Response<Incoming>> {
    let client = hyper::upgrade::on(&mut request);
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    request.headers_mut().insert(header::UPGRADE, protocol);
    let mut response = dial::send(connection, request).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let pod = hyper::upgrade::on(&mut response);
        let copy = async move {
            let (client, pod) = tokio::try_join!(client, pod).ok()?;
            tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(pod)).await.ok()
        };
        tokio::spawn(futures_util::future::select(Box::pin(copy), refused));
    }

    Ok(response)
}
