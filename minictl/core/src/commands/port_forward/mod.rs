//! `port-forward`: forwards local TCP ports to ports of a pod.

mod ports;
mod service;
mod target;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use minipod_client::{Client, ClientError, PortEvent, PortReader, PortWriter};
use minipod_proto::Resource;
use minipod_proto::v1::PortStart;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::args::duration;
use crate::connection::Connection;
use crate::console::{print_progress, print_stderr};
use crate::error::CliError;
use crate::view::text;
use crate::waking::WakeOptions;
use ports::{ListenAddress, Ports, listen_address};
use target::ForwardTarget;

/// Bytes read from a local connection at a time.
const READ_BYTES: usize = 32 << 10;

/// Maximum number of accepted connections that wait for a pod. Additional ones wait in the listen backlog.
const WAITING: usize = 128;

/// How long minictl waits for open connections to close after the pod is gone.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The arguments of `minictl port-forward`.
#[derive(Debug, Args)]
pub struct ForwardArgs {
    /// Pod name, or a workload or Service to pick a pod from, such as deploy/web.
    pub pod: String,
    /// LOCAL:REMOTE, REMOTE (same local port), or :REMOTE (any free local port). REMOTE is a port number or name. For
    /// svc/NAME it is a Service port, which is mapped to its targetPort.
    #[arg(required = true, value_name = "[LOCAL:]REMOTE")]
    pub ports: Vec<Ports>,
    /// Addresses to listen on, comma-separated: localhost (127.0.0.1 and ::1) or IP addresses. Anything but localhost
    /// exposes the pod to everyone who can reach this machine.
    #[arg(long = "address", value_name = "ADDRESS", default_value = "localhost", value_delimiter = ',',
        value_parser = listen_address)]
    pub addresses: Vec<ListenAddress>,
    /// How long to wait for the pod to be running [default: wait only for a workload that is waking up].
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    pub(crate) pod_running_timeout: Option<Duration>,
}

/// A local connection, and the index of its port mapping on the command line.
type Accepted = (TcpStream, usize);

/// Listens on this machine and forwards every connection to the pod, until minictl exits or the pod is gone. A workload
/// may sleep (scale to zero) between two connections, and the next one wakes it.
pub async fn run(connection: &Connection, options: &ForwardArgs) -> Result<(), CliError> {
    // If the pod does not exist or is not running, the command fails before it listens.
    let target = find_target(connection, options).await?;
    let (sender, accepted) = mpsc::channel(WAITING);
    let mut listeners = JoinSet::new();
    for (index, &(local, remote)) in target.ports.iter().enumerate() {
        for listener in listen(&options.addresses, local).await? {
            if let Ok(bound) = listener.local_addr() {
                print_progress!("Forwarding from {bound} -> {remote}");
            }
            listeners.spawn(accept(listener, index, sender.clone()));
        }
    }

    // Nothing is sent on this channel. Each connection holds a copy of `open`, so `closed.recv()` returns when the last
    // connection has closed.
    let (open, mut closed) = mpsc::channel::<()>(1);
    let lost = tokio::select! {
        // Cancelling `serve` only closes the connections that have no pod yet.
        lost = target.until_lost(connection) => lost,
        never = serve(connection, options, &target, accepted, open) => match never {},
    };

    // Stops accepting new connections. The open ones get some time, because the pod's final data may still be in
    // transit.
    listeners.shutdown().await;
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, closed.recv()).await;
    Err(lost)
}

async fn find_target(connection: &Connection, options: &ForwardArgs) -> Result<ForwardTarget, CliError> {
    let wake_options = WakeOptions { command: "port-forward", timeout: options.pod_running_timeout, is_quiet: false };
    Box::pin(ForwardTarget::find(connection, &options.pod, &options.ports, wake_options)).await
}

/// Listens on all addresses with the same port. For port 0 the first address gets a free port, and the others use that
/// port too.
async fn listen(addresses: &[ListenAddress], mut port: u16) -> Result<Vec<TcpListener>, CliError> {
    let mut listeners = Vec::new();
    for address in addresses {
        let (these, needed): (&[IpAddr], bool) = match address {
            // One of the two addresses is enough, because this machine may have only IPv4 or only IPv6.
            ListenAddress::Localhost => (&[IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)], false),
            ListenAddress::Ip(address) => (std::slice::from_ref(address), true),
        };

        let mut failure = None;
        let before = listeners.len();
        for address in these {
            let address = SocketAddr::new(*address, port);
            match TcpListener::bind(address).await {
                Ok(listener) => {
                    port = listener.local_addr().map_or(port, |bound| bound.port());
                    listeners.push(listener);
                }
                Err(error) => failure = failure.or(Some(cannot_listen(address, &error))),
            }
        }

        if let Some(failure) = failure
            && (needed || listeners.len() == before)
        {
            return Err(failure);
        }
    }

    Ok(listeners)
}

fn cannot_listen(address: SocketAddr, error: &io::Error) -> CliError {
    CliError::usage(
        format!("listen on {address}: {error}"),
        "choose another local port, or none: minictl port-forward POD :REMOTE",
    )
}

/// Forwards each connection in its own task. Connections that arrive together share one pod lookup.
async fn serve(
    connection: &Connection,
    options: &ForwardArgs,
    first: &ForwardTarget,
    mut accepted: mpsc::Receiver<Accepted>,
    open: mpsc::Sender<()>,
) -> std::convert::Infallible {
    let mut waiting = Vec::new();
    while accepted.recv_many(&mut waiting, WAITING).await > 0 {
        let present = if first.sleep_workload.is_some() { Some(find_target(connection, options).await) } else { None };
        let ForwardTarget { pod, ports, .. } = match &present {
            None => first,
            Some(Ok(target)) => target,
            Some(Err(error)) => {
                print_stderr!("error: {}", text::line(&error.message_with_causes()));
                waiting.clear();
                continue;
            }
        };

        for (stream, index) in waiting.drain(..) {
            let client = connection.client.clone();
            let open = open.clone();
            let port = ports[index].1.into();
            let start = PortStart { namespace: connection.namespace.clone(), pod: pod.name().to_owned(), port };
            tokio::spawn(async move {
                let _open = open;
                if let Err(error) = forward(&client, stream, &start).await {
                    print_stderr!("error: a connection to port {port}: {}", text::line(&error.to_string()));
                }
            });
        }
    }

    std::future::pending().await
}

async fn accept(listener: TcpListener, index: usize, accepted: mpsc::Sender<Accepted>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                if accepted.send((stream, index)).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                print_stderr!("error: accept a connection: {error}");
                // The process may be temporarily out of file descriptors. Without a delay, this loop would spin.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Forwards one connection until the pod's side has closed it.
async fn forward(client: &Client, stream: TcpStream, start: &PortStart) -> Result<(), ClientError> {
    // This option only makes the connection faster, so an error does not matter.
    let _ = stream.set_nodelay(true);
    let (reader, writer) = client.port_forward(start.clone()).await?;
    let (local_reader, local_writer) = stream.into_split();
    tokio::select! {
        // The pod's side decides when the connection is over: `to_pod` never returns, and is dropped when `to_local`
        // finishes.
        ended = to_local(reader, local_writer) => ended,
        never = to_pod(local_reader, writer) => match never {},
    }
}

async fn to_local(mut reader: PortReader, mut local: OwnedWriteHalf) -> Result<(), ClientError> {
    while let Some(event) = reader.next().await? {
        let taken = match event {
            PortEvent::Data(data) => local.write_all(&data).await,
            PortEvent::Closed => local.shutdown().await,
        };
        if taken.is_err() {
            // The local client has closed its connection, so there is nobody to report an error to.
            break;
        }
    }

    Ok(())
}

async fn to_pod(mut local: OwnedReadHalf, writer: PortWriter) -> ! {
    let mut buffer = vec![0; READ_BYTES];
    while let Ok(length @ 1..) = local.read(&mut buffer).await {
        if !writer.send(Bytes::copy_from_slice(&buffer[..length])).await {
            std::future::pending::<!>().await;
        }
    }
    writer.close().await;
    std::future::pending().await
}
