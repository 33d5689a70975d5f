//! Serves *ignored requests*: those that do not count as activity of a workload that can sleep (scale to zero or
//! freeze), such as uptime checks.
//!
//! Such a request uses a dedicated connection from one of [`IGNORED_SOURCE_PORTS`]. The pod's node does not count it,
//! and rejects it while the pod is frozen. A broken app rejects it too, so only the routing table can confirm that the
//! app is asleep.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use http::{HeaderName, HeaderValue, Method, Response, StatusCode, header};
use minipod_routing::table::IGNORED_SOURCE_PORTS;
use tokio::{
    net::{TcpSocket, TcpStream},
    time::{Instant, sleep, timeout},
};

use super::{
    download::Download,
    exchange::{Exchange, MAX_ATTEMPTS, not_connected},
};
use crate::{
    limits::Limits,
    message::{forwarded::is_in, local_reply::LocalReply},
    table::{Backend, CurrentTable, Endpoint},
};

/// The delay after all endpoints have refused the connection.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How many source ports to try before the connection fails.
const PORT_ATTEMPTS: usize = 16;

/// Whether the backend's workload ignores a request. A TLSRoute connection has an empty path.
pub fn is_ignored(backend: Option<&Backend>, client: IpAddr, path: &str) -> bool {
    let Some(ignored) = backend.and_then(|backend| backend.ignored.as_ref()) else { return false };
    let fits = |entry: &String| entry.strip_suffix('*').map_or(entry == path, |start| path.starts_with(start));
    ignored.is_all || is_in(&ignored.clients, client) || ignored.paths.iter().any(fits)
}

/// Sends an ignored request to the named backend, or responds on its behalf.
pub async fn run(
    exchange: &mut Exchange<'_>,
    current: &CurrentTable,
    name: &str,
) -> Result<(Response<Download>, Endpoint), LocalReply> {
    let is_read_only = [Method::GET, Method::HEAD].contains(exchange.method) && exchange.upgrade.is_none();
    // The node may start rejecting packets after the connection is established but before the request is sent.
    let mut may_repeat = is_read_only && exchange.upload.is_none();
    while let Some((stream, endpoint)) = connect(current, name, is_read_only, exchange.pools.limits()).await? {
        match exchange.run_on(stream, endpoint).await {
            Err(local_reply) if local_reply.status == StatusCode::BAD_GATEWAY && std::mem::take(&mut may_repeat) => {}
            result => return result,
        }
    }

    exchange.run().await
}

/// Connects to a pod that is awake. `None` means that the pods refuse for an unknown reason, so the request must take
/// the normal path to get the real response. Only a read-only request gets a success on behalf of a sleeping app.
pub async fn connect(
    current: &CurrentTable,
    name: &str,
    is_read_only: bool,
    limits: &Limits,
) -> Result<Option<(TcpStream, Endpoint)>, LocalReply> {
    let deadline = Instant::now() + limits.sleep_confirmation;
    loop {
        let table = current.get();
        let Some(Backend { endpoints, ignored: Some(ignored), .. }) = table.backend(name) else { return Ok(None) };
        let mut failures = Vec::new();
        let first = fastrand::usize(..endpoints.len().max(1));
        for (tried, endpoint) in endpoints[first..].iter().chain(&endpoints[..first]).enumerate() {
            let limit = if tried + 1 == endpoints.len() { limits.last_connect } else { limits.connect };
            match timeout(limit, connect_to(endpoint.address)).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(stream) => return Ok(Some((stream, *endpoint))),
                Err(error) if error.kind() == ErrorKind::ConnectionRefused && ignored.is_asleep => {
                    return Err(asleep(is_read_only));
                }
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                Err(error) => failures.push(error),
            }

            // A frozen pod on an unreachable node could not wake up.
            if let Some(error) = failures.get(MAX_ATTEMPTS.min(endpoints.len()) - 1) {
                return Err(not_connected(error));
            }
        }

        if endpoints.is_empty() {
            let down = LocalReply::new(StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoint");
            return Err(if ignored.is_asleep { asleep(is_read_only) } else { down });
        }
        if Instant::now() >= deadline {
            return Ok(None);
        }
        sleep(RETRY_DELAY).await;
    }
}

fn asleep(is_read_only: bool) -> LocalReply {
    let status = if is_read_only { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    LocalReply::new(status, "the workload sleeps, and this request does not wake it")
        .with(HeaderName::from_static("minipod-sleeping"), HeaderValue::from_static("true"))
        .with(header::CACHE_CONTROL, HeaderValue::from_static("no-store"))
}

async fn connect_to(endpoint: SocketAddr) -> io::Result<TcpStream> {
    for _ in 0..PORT_ATTEMPTS {
        let attempt = async {
            let socket = TcpSocket::new_v4()?;
            // Connections to other endpoints, and closed ones, may have the same port.
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::UNSPECIFIED, fastrand::u16(IGNORED_SOURCE_PORTS)).into())?;
            socket.set_nodelay(true)?;
            socket.connect(endpoint).await
        };
        match attempt.await {
            Err(error) if matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable) => {}
            result => return result,
        }
    }

    Err(ErrorKind::AddrInUse.into())
}
