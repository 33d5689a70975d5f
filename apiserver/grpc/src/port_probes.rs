//! Tests whether this API server can connect to a machine that is about to join as another API server.
//!
//! The caller must not be able to use this as a port scanner or a proxy. So it needs the token of an API server, cannot
//! choose the host, and gets only a few ports per request. No data is sent or read.

use std::{net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use tokio::net::TcpStream;
use tonic::Status;

const MAX_PORTS: usize = 4;
/// Long enough for the kernel to repeat a lost SYN packet once.
const TIMEOUT: Duration = Duration::from_millis(2_500);

/// Returns those of `ports` on which the host of `source`, the request's source address, accepts no connection.
pub(crate) async fn unreachable_ports(source: SocketAddr, ports: &[u32]) -> Result<Vec<u32>, Status> {
    if ports.len() > MAX_PORTS {
        return Err(Status::invalid_argument(format!("probePorts: found {}: want at most {MAX_PORTS}", ports.len())));
    }

    let mut targets = Vec::new();
    for port in ports {
        let Ok(number @ 1..) = u16::try_from(*port) else {
            return Err(Status::invalid_argument(format!("probePorts: found {port}: want a port from 1 to 65535")));
        };
        // This keeps the scope of a link-local address.
        let mut target = source;
        target.set_port(number);
        targets.push(target);
    }

    Ok(join_all(targets.into_iter().map(port_if_unreachable)).await.into_iter().flatten().collect())
}

async fn port_if_unreachable(target: SocketAddr) -> Option<u32> {
    match tokio::time::timeout(TIMEOUT, TcpStream::connect(target)).await {
        Ok(Ok(_)) => None,
        _ => Some(target.port().into()),
    }
}
