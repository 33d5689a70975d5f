//! Sends probes, and responds to those of other nodes.
//!
//! A probe is a UDP datagram with a tag and the sender's address. The address is repeated in the payload because a
//! router may translate the one in the header. The response has another tag and the responder's address.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use minipod_component_base::lock;
use nix::sys::socket::{Shutdown, shutdown};

use crate::Netns;

/// The UDP port in the probes' namespace. Nothing listens on it at the node's own addresses.
pub(super) const PROBE_PORT: u16 = 277;
const REQUEST_TAG: [u8; 4] = *b"mpp?";
const RESPONSE_TAG: [u8; 4] = *b"mpp!";
/// A query for the TXT record of `dns-version.cluster.local` (RFC 1035), which the node's server never forwards.
const DNS_QUERY: &[u8] = b"mp\0\0\0\x01\0\0\0\0\0\0\x0bdns-version\x07cluster\x05local\0\0\x10\0\x01";
/// Number of datagrams to a target that does not respond.
const ATTEMPTS: u32 = 3;
/// Enough for a response from another continent.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(600);
/// Enough for one retransmission of the SYN (RFC 6298).
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The receiver of a UDP probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Dns(SocketAddrV4),
    /// The probes' namespace of some node.
    Namespace(Ipv4Addr),
}

/// Probes the targets from the current network namespace, and returns those that do not respond. `own` identifies the
/// sender. Each call has a new source port, so a stateful firewall sees new connections.
pub(super) fn unresponsive(own: Ipv4Addr, mut targets: BTreeSet<Target>) -> io::Result<BTreeSet<Target>> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    for _ in 0..ATTEMPTS {
        for target in &targets {
            // A probe that cannot be sent gets no response.
            let _ = match target {
                Target::Dns(server) => socket.send_to(DNS_QUERY, server),
                Target::Namespace(ip) => socket.send_to(&message(REQUEST_TAG, own), (*ip, PROBE_PORT)),
            };
        }
        receive_responses(&socket, &mut targets)?;
    }

    Ok(targets)
}

/// Removes the targets that respond in time.
fn receive_responses(socket: &UdpSocket, targets: &mut BTreeSet<Target>) -> io::Result<()> {
    let deadline = Instant::now() + ATTEMPT_TIMEOUT;
    let mut buffer = [0; 16];
    while !targets.is_empty() {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            break;
        }

        socket.set_read_timeout(Some(left))?;
        let Ok(length) = socket.recv(&mut buffer) else { continue };
        if let Some(responder) = sender_of(&buffer[..length], RESPONSE_TAG) {
            targets.remove(&Target::Namespace(responder));
        } else if buffer[..length].starts_with(&DNS_QUERY[..2]) {
            targets.retain(|target| !matches!(target, Target::Dns(_)));
        }
    }

    Ok(())
}

/// Whether a TCP connection from the current network namespace succeeds.
pub(super) fn connects(server: SocketAddrV4) -> bool {
    TcpStream::connect_timeout(&server.into(), CONNECT_TIMEOUT).is_ok()
}

fn message(tag: [u8; 4], sender: Ipv4Addr) -> Vec<u8> {
    [tag, sender.octets()].concat()
}

fn sender_of(datagram: &[u8], tag: [u8; 4]) -> Option<Ipv4Addr> {
    <[u8; 4]>::try_from(datagram.strip_prefix(&tag)?).ok().map(Ipv4Addr::from)
}

/// A thread that responds to probes until this value is dropped.
#[derive(Debug)]
pub(super) struct Responder {
    shared: Arc<ResponderState>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct ResponderState {
    socket: UdpSocket,
    own: Ipv4Addr,
    /// The senders that should probe this node, and whether each has done so since the last round.
    heard: Mutex<BTreeMap<Ipv4Addr, bool>>,
    is_closed: AtomicBool,
}

impl Responder {
    /// Listens in a namespace that has the address `own`.
    pub(super) fn start(netns: &Netns, own: Ipv4Addr) -> io::Result<Self> {
        let socket = netns.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PROBE_PORT)))??;
        let shared =
            Arc::new(ResponderState { socket, own, heard: Mutex::default(), is_closed: AtomicBool::new(false) });
        let thread = thread::Builder::new().name("probe-responder".to_owned()).spawn({
            let shared = Arc::clone(&shared);
            move || shared.respond()
        })?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Returns the expected senders that have probed this node since the last call, and expects these from now on.
    pub(super) fn take_heard(&self, expected: impl Iterator<Item = Ipv4Addr>) -> BTreeSet<Ipv4Addr> {
        let next = expected.map(|sender| (sender, false)).collect();
        let before = std::mem::replace(&mut *lock(&self.shared.heard), next);
        before.into_iter().filter(|(_, was_heard)| *was_heard).map(|(sender, _)| sender).collect()
    }
}

impl ResponderState {
    fn respond(&self) {
        let mut buffer = [0; 16];
        while !self.is_closed.load(Ordering::Acquire) {
            // `recv_from` of the standard library cannot return the empty address that follows a shutdown.
            let Ok((length, _, Some(source))) =
                rustix::net::recvfrom(&self.socket, &mut buffer[..], rustix::net::RecvFlags::empty())
            else {
                continue;
            };
            let Some(sender) = sender_of(&buffer[..length], REQUEST_TAG) else { continue };

            if let Some(was_heard) = lock(&self.heard).get_mut(&sender) {
                *was_heard = true;
            }
            // The sender repeats a probe whose response is lost.
            let response = message(RESPONSE_TAG, self.own);
            let _ = rustix::net::sendto(&self.socket, &response, rustix::net::SendFlags::DONTWAIT, &source);
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::Release);
        // This wakes the thread, although the kernel returns ENOTCONN for a socket that is not connected.
        let _ = shutdown(self.shared.socket.as_raw_fd(), Shutdown::Read);
        if let Some(thread) = self.thread.take() {
            // An error would mean that the thread has panicked. Outside of tests a panic aborts the whole process.
            let _ = thread.join();
        }
    }
}
