//! The row `lost-node` of the `updates` benchmark: requests on established connections lead to pods whose node loses
//! its link. It measures how long they still wait after the cluster has removed these pods.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use minipod_client::Query;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::Cluster;
use minipod_tests::wait::WAIT_TIMEOUT;

use super::WEB_NODE_PORT;
use super::rows::{start_writes, until_healthy};
use super::site::Site;

const CONNECTIONS: usize = 12;
const REQUEST: &[u8] = b"GET /healthz HTTP/1.1\r\nHost: filebox\r\n\r\n";
const END_OF_RESPONSE: &[u8] = b"\r\n\r\nok\n";
/// Limits the precision of the result.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const LOST_NODE: &str = "b";
/// The pods with volumes stay on the other node.
const MOVE_PROXY_TO_LOST_NODE: &str = "minictl uncordon b; minictl cordon a
    minictl delete pods -l app=proxy
    minictl rollout status deployment/proxy
    minictl wait pods -l app=proxy --for=condition=Ready --timeout=3m
    minictl uncordon a";

pub async fn measure(site: &Site, cluster: &Cluster) -> Result<(), String> {
    site.run(MOVE_PROXY_TO_LOST_NODE)?;
    let writer = start_writes(site);
    until_healthy(&writer);

    // The node port bypasses the gateway, so each connection ends at a pod.
    let address = SocketAddr::new(site.web.ip(), WEB_NODE_PORT);
    let connections: io::Result<Vec<TcpStream>> = (0..CONNECTIONS).map(|_| connect(address)).collect();
    let connections = connections.map_err(|error| format!("connect to {address}: {error}"))?;

    cluster.cut_link(LOST_NODE, true);
    let calls: Vec<_> = connections.into_iter().map(|stream| std::thread::spawn(|| until_reset(stream))).collect();
    let removed = until_removal(cluster).await?;

    let mut longest_hang = Duration::ZERO;
    for call in calls {
        let reset = call.join().expect("no panic")?;
        longest_hang = longest_hang.max(reset.saturating_duration_since(removed));
    }
    site.print("lost_node_hang_s", longest_hang.as_secs_f64());

    cluster.cut_link(LOST_NODE, false);
    Ok(())
}

/// Returns a connection that has served one request.
fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&address, WAIT_TIMEOUT)?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
    stream.write_all(REQUEST)?;

    let mut response = Vec::new();
    while !response.ends_with(END_OF_RESPONSE) {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        response.extend(byte);
    }
    Ok(stream)
}

/// Sends a request, and returns when its connection was reset.
fn until_reset(mut stream: TcpStream) -> Result<Instant, String> {
    match stream.write_all(REQUEST).and_then(|()| stream.read_exact(&mut [0])) {
        Err(error) if error.kind() == ErrorKind::ConnectionReset => Ok(Instant::now()),
        other => Err(format!("a request to the lost node has ended with {other:?}, want a reset")),
    }
}

/// Returns the last time at which the lost node still had all its pods, so the hang is never underestimated.
async fn until_removal(cluster: &Cluster) -> Result<Instant, String> {
    let began = Instant::now();
    let pods = pods_of_lost_node(cluster).await?;

    let mut last_complete = began;
    while began.elapsed() < WAIT_TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
        let asked = Instant::now();
        if pods_of_lost_node(cluster).await? < pods {
            return Ok(last_complete);
        }
        last_complete = asked;
    }
    Err(format!("the {pods} pods of node {LOST_NODE} are not removed"))
}

async fn pods_of_lost_node(cluster: &Cluster) -> Result<usize, String> {
    let pods = cluster.client().list::<Pod>(&Query::namespace("default")).await.map_err(|error| error.to_string())?;
    Ok(pods.items.iter().filter(|pod| pod.node_name() == Some(LOST_NODE) && !pod.is_terminating()).count())
}
