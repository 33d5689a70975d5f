//! Serves `port-forward`: connects a user to a port in a pod. The user's data travels in frames on a *tunnel*, a stream
//! between the agent and the API server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{PortFrame, PortStart, TunnelFrame, port_frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::tunnel::{Tunnel, frame};
use crate::net::Netns;
use crate::pod::shim::{Shim, ShimError};
use crate::pod::state::PodState;
use crate::security::unprivileged;

/// How long the server in the pod may take to accept a connection. The connection uses the loopback interface, so it is
/// only slow if the server's listen backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bytes that are read from a connection at a time. They become one frame of the tunnel.
const READ_BYTES: usize = 64 << 10;

/// Connects to the port in the pod, and forwards data in both directions until both are closed.
pub(super) async fn forward(tunnel: &mut Tunnel, pod: &PodState, start: &PortStart) -> Result<(), Status> {
    let wrong = || Status::invalid_argument(format!("port: {} is not between 1 and 65535", start.port));
    let port = u16::try_from(start.port).ok().filter(|port| *port != 0).ok_or_else(wrong)?;
    let not_running = || ErrorReason::NotRunning.attach(Status::failed_precondition("the pod is not running"));
    let netns = netns(pod.shim.as_ref().ok_or_else(not_running)?).await?.ok_or_else(not_running)?;
    let refused = |error: io::Error| match error.kind() {
        io::ErrorKind::ConnectionRefused => {
            Status::failed_precondition(format!("port {port}: nothing in the pod listens there"))
        }
        _ => Status::unavailable(format!("port {port}: connect in the pod: {error}")),
    };

    let pod_ip = pod.pod.status().pod_ip.parse().ok();
    let (reader, writer) = connect(netns, pod_ip, port).await.map_err(refused)?.into_split();
    let Tunnel { sender, incoming } = tunnel;

    // Both directions run in one task and do not wait for each other, because a server may respond before it has read
    // everything.
    tokio::try_join!(forward_to_client(reader, sender), forward_to_pod(incoming, writer, sender)).map(|_| ())
}

/// The network namespace of the pod's `pause` process, which holds the pod's namespaces. `None` if that process is not
/// running.
async fn netns(shim: &Shim) -> Result<Option<Netns>, Status> {
    let failed = |error: ShimError| Status::unavailable(crate::report::chain(&error));
    let before = shim.state().await.map_err(failed)?;

    // The pid is 0 while no sandbox runs.
    if before.pause_pid == 0 {
        return Ok(None);
    }

    let netns = Netns::of_pid(before.pause_pid);
    // `pause` may have just exited, and its pid may have been reused. The pod's supervisor (`shim`) is the parent that
    // reaps `pause`. If the supervisor still reports the same process, the pid was not reused.
    let after = shim.state().await.map_err(failed)?;
    if (after.pause_pid, after.sandbox) != (before.pause_pid, before.sandbox) {
        return Ok(None);
    }

    netns.map(Some).map_err(|error| Status::internal(format!("open the pod's network namespace: {error}")))
}

/// Connects inside the pod's network namespace. The socket stays in that namespace, even if another thread uses it
/// later.
async fn connect(netns: Netns, pod_ip: Option<Ipv4Addr>, port: u16) -> io::Result<TcpStream> {
    let v4 = IpAddr::from(Ipv4Addr::LOCALHOST);
    let v6 = IpAddr::from(Ipv6Addr::LOCALHOST);
    let sockets = tokio::task::spawn_blocking(move || netns.run(|| [v4, v6, v4].map(unprivileged::socket)));
    let [first, second, third] = sockets.await??;
    let refusal = match connect_socket(first, SocketAddr::new(v4, port)).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => error,
        response => return response,
    };

    // The server may listen only on IPv6, or only on the pod's address.
    if let Ok(stream) = connect_socket(second, SocketAddr::new(v6, port)).await {
        return Ok(stream);
    }

    let Some(pod_ip) = pod_ip else { return Err(refusal) };
    // Users can write a pod's status. Binding fails unless the pod really has the address.
    let bound = third.and_then(|socket| socket.bind((pod_ip, 0).into()).map(|()| socket));
    connect_socket(bound, (pod_ip, port).into()).await.map_err(|_| refusal)
}

async fn connect_socket(socket: io::Result<TcpSocket>, to: SocketAddr) -> io::Result<TcpStream> {
    tokio::time::timeout(CONNECT_TIMEOUT, socket?.connect(to)).await?
}

async fn forward_to_client(mut reader: OwnedReadHalf, sender: &mpsc::Sender<TunnelFrame>) -> Result<(), Status> {
    let disconnected = || Status::cancelled("the user is gone");
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let bytes_read = tokio::select! {
            // Cancel safe: if another branch wins, nothing was read.
            bytes_read = reader.read(&mut buffer) => bytes_read,
            // Cancel safe: a closed channel stays closed.
            () = sender.closed() => return Err(disconnected()),
        };
        let bytes_read =
            bytes_read.map_err(|error| Status::unavailable(format!("read from the program in the pod: {error}")))?;
        let content = match buffer.get(..bytes_read) {
            Some(data) if !data.is_empty() => port_frame::Frame::Data(data.to_vec().into()),
            _ => port_frame::Frame::Closed(true),
        };
        sender.send(port_frame(content)).await.map_err(|_| disconnected())?;
        if bytes_read == 0 {
            return Ok(());
        }
    }
}

async fn forward_to_pod(
    incoming: &mut Streaming<TunnelFrame>,
    mut writer: OwnedWriteHalf,
    sender: &mpsc::Sender<TunnelFrame>,
) -> Result<(), Status> {
    let lost = |error: io::Error| Status::unavailable(format!("write to the program in the pod: {error}"));
    let disconnected = || Status::cancelled("the user is gone");
    loop {
        let message = incoming.message().await.ok().flatten().ok_or_else(disconnected)?;
        match message.frame {
            Some(Frame::Port(PortFrame { frame: Some(port_frame::Frame::Data(data)) })) => {
                tokio::select! {
                    // Write first, so that the server gets its data even if the user has already disconnected.
                    biased;
                    // Not cancel safe. That does not matter here, because the function returns if the other branch
                    // completes first.
                    written = writer.write_all(&data) => if written.is_err() {
                        // The server has closed the connection. The other direction still forwards its remaining
                        // output, followed by EOF.
                        return Ok(());
                    },
                    // Cancel safe: a closed channel stays closed. If the server reads nothing and the other direction
                    // has already closed, only this branch notices that the user has disconnected.
                    () = sender.closed() => return Err(disconnected()),
                }
                sender.send(frame(Frame::Taken(data.len() as u64))).await.map_err(|_| disconnected())?;
            }
            Some(Frame::Port(PortFrame { frame: Some(port_frame::Frame::Closed(_)) }) | Frame::End(_)) => {
                // `NotConnected` means that the server has already closed its side.
                return match writer.shutdown().await {
                    Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(()),
                    done => done.map_err(lost),
                };
            }
            _ => {}
        }
    }
}

fn port_frame(content: port_frame::Frame) -> TunnelFrame {
    frame(Frame::Port(PortFrame { frame: Some(content) }))
}
