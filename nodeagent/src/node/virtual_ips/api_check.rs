//! Checks whether this machine has a ready API server that can serve the API's virtual IP (VIP).

use std::error::Error;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use minipod_identity::tls::{self, Trust};
use minipod_proto::v1::MovingAddresses;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;

/// Only a server that listens on all addresses responds at this one.
const ANY_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A slow server keeps the VIP for this long. A server that has exited is detected immediately.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Keeps `is_ready` up to date while `plan`, the list of VIPs that this node may hold, contains a VIP for the API.
/// Never returns.
pub(super) async fn monitor(plan: &watch::Sender<MovingAddresses>, is_ready: &watch::Sender<bool>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let plan = plan.borrow().clone();
        is_ready.send_replace(is_api_ready(&plan).await);
    }
}

pub(super) async fn is_api_ready(plan: &MovingAddresses) -> bool {
    matches!(tokio::time::timeout(TIMEOUT, probe(plan)).await, Ok(Ok(true)))
}

/// The server's certificate must belong to this cluster and be valid for the VIP.
async fn probe(plan: &MovingAddresses) -> Result<bool, Box<dyn Error>> {
    let address: Ipv4Addr = plan.of_api.parse()?;
    let stream = TcpStream::connect((ANY_ADDRESS, u16::try_from(plan.api_port)?)).await?;
    let mut config = Arc::unwrap_or_clone(tls::client(&Trust::Authorities(plan.authority.clone()), None)?);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let mut stream = TlsConnector::from(Arc::new(config)).connect(address.into(), stream).await?;
    stream
        .write_all(format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes())
        .await?;

    let mut start = [0; 12];
    stream.read_exact(&mut start).await?;
    Ok(&start == b"HTTP/1.1 200")
}
