//! Connects to an endpoint for a TLSRoute.

use std::{io, net::SocketAddr, sync::atomic::Ordering};

use http::StatusCode;
use tokio::{net::TcpStream, time::timeout};

use super::{
    balancing,
    exchange::{MAX_ATTEMPTS, not_connected},
    pool::Pools,
};
use crate::{message::local_reply::LocalReply, table::Backend};

/// A connection to the first endpoint that accepts one, and the address of that endpoint.
pub async fn connect(pools: &Pools, backend: Option<&Backend>) -> Result<(TcpStream, SocketAddr), LocalReply> {
    let mut local_reply = LocalReply::new(StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoint");
    let Some(backend) = backend else { return Err(local_reply) };
    let round_robin = backend.round_robin.fetch_add(1, Ordering::Relaxed);
    let attempts = MAX_ATTEMPTS.min(backend.endpoints.len());
    let mut failed = Vec::new();

    while failed.len() < attempts
        && let Some(endpoint) =
            balancing::endpoint(&backend.endpoints, round_robin, None, &failed, |it| pools.is_avoided(it))
    {
        let limit = if failed.len() + 1 == attempts { pools.limits().last_connect } else { pools.limits().connect };
        let connected = timeout(limit, TcpStream::connect(endpoint.address)).await;
        match connected.map_err(io::Error::from).and_then(|stream| stream) {
            Ok(stream) => {
                let _ = stream.set_nodelay(true);
                return Ok((stream, endpoint.address));
            }
            Err(error) => local_reply = not_connected(&error),
        }

        pools.avoid(endpoint.address);
        failed.push(endpoint.address);
    }

    Err(local_reply)
}
