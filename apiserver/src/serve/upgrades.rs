//! Serves the connections of clients that did not negotiate HTTP/2, so that `kubectl exec` can switch its connection to
//! WebSocket or SPDY.

use std::{convert::Infallible, time::Duration};

use hyper::body::Incoming;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use minipod_apiserver_auth::listener::Connection;
use minipod_apiserver_http::HttpResponse;
use minipod_apiserver_kubernetes::MayUpgrade;
use tonic::{body::Body, codegen::http::Request, transport::server::Connected};
use tower::{Service, ServiceExt};

/// The server closes a connection that has been idle this long. Kubernetes clients keep idle connections for only 90 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum size of the headers of an HTTP/2 request. An OpenID Connect token with 4,000 groups fits. hyper's limit for
/// HTTP/1 is larger.
pub const HEADER_LIMIT_BYTES: u32 = 256 << 10;

/// Serves one connection until it closes or upgrades to another protocol.
pub async fn serve<S>(connection: Connection, api: S)
where
    S: Service<Request<Body>, Response = HttpResponse, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    let peer = connection.connect_info();
    let api = api.map_request(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer.clone());
        request.extensions_mut().insert(MayUpgrade);
        request.map(Body::new)
    });

    let mut server = Builder::new(TokioExecutor::new());
    server.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    server.http2().max_header_list_size(HEADER_LIMIT_BYTES);
    if let Err(error) =
        server.serve_connection_with_upgrades(TokioIo::new(connection), TowerToHyperService::new(api)).await
    {
        tracing::debug!(%error, "a connection has broken");
    }
}
