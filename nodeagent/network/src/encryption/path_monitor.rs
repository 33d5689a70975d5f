//! The path monitor: a thread (named `path-keeper`) that owns the WireGuard device's peers and executes the decisions
//! of [`Paths`]. It sends ICMP echoes to probe the paths, and *hellos*, the UDP messages with which two node agents
//! negotiate a path.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV4, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender, TryRecvError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use nix::ifaddrs::getifaddrs;
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn, SockaddrStorage, setsockopt, sockopt};

use super::device::{Device, PeerChange};
use super::paths::{LocalAddress, LocalNodeInfo, PathReport, Paths};
use super::peer::{OwnNode, Peer, link_address, probe_address};
use crate::Cidr;
use crate::echo::{EchoSocket, wait_for_input};
use crate::host_firewall::HELLO_PORT;
use crate::netlink::Netlink;

/// The maximum number of packets that the thread reads from one socket before it does its other work.
const PACKETS_AT_A_TIME: usize = 256;
/// Enough for one hello from each of several thousand peers. The kernel allocates memory only for queued packets.
const HELLO_BUFFER_BYTES: usize = 2 << 20;
/// The retry delay after a device or socket error.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The minimum interval between reports of such errors. Each report causes a repair, which may fail in the same way.
const FAILURE_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Manages the device's peers and the paths to them. Dropping it stops the thread and leaves the device as it is.
#[derive(Debug)]
pub(crate) struct PathMonitor {
    /// The thread exits when this sender is dropped.
    requests: Option<SyncSender<Request>>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    /// Wakes the thread for a request.
    wake: EventFd,
    report: Mutex<Vec<PathReport>>,
    has_failed: AtomicBool,
}

/// A call of [`PathMonitor::set_peers`].
struct Request {
    own: OwnNode,
    is_behind_nat: bool,
    peers: Vec<Peer>,
    done: SyncSender<io::Result<()>>,
}

impl PathMonitor {
    /// Starts the thread in this thread's namespace. The device must have the two source addresses for hellos and
    /// echoes, which are derived from `pod_cidr`. Its peers stay untouched until [`PathMonitor::set_peers`].
    ///
    /// The thread calls `changed` when the report has changed or the device has failed. `changed` must not block.
    pub(crate) fn start(device: Arc<Device>, pod_cidr: Cidr, changed: impl Fn() + Send + 'static) -> io::Result<Self> {
        let address = SocketAddrV4::new(link_address(pod_cidr), HELLO_PORT);
        let hellos = open_hello_socket(&device, address).map_err(|error| {
            io::Error::new(error.kind(), format!("open the UDP port {address} for the other agents: {error}"))
        })?;

        let echoes = EchoSocket::open(probe_address(pod_cidr))?;
        setsockopt(&echoes, sockopt::BindToDevice, &device.name().into())?;
        let wake = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        let shared = Arc::new(Shared { wake, report: Mutex::default(), has_failed: AtomicBool::new(false) });
        let worker = Worker {
            paths: Paths::new(RandomState::new().hash_one(()) as u32),
            device,
            netlink: Netlink::open()?,
            hellos,
            echoes,
            shared: Arc::clone(&shared),
            changed: Box::new(changed),
            start: Instant::now(),
        };

        // Each caller waits for its result, so a capacity of one is enough.
        let (requests, received) = mpsc::sync_channel(1);
        let thread = thread::Builder::new().name("path-keeper".to_owned()).spawn(move || worker.run(&received))?;
        Ok(Self { requests: Some(requests), shared, thread: Some(thread) })
    }

    /// Gives the device exactly these peers, and returns when it has them. It also reads the device's MTU and the
    /// machine's addresses again.
    pub(crate) fn set_peers(&self, own: OwnNode, is_behind_nat: bool, peers: &[Peer]) -> io::Result<()> {
        let (done, outcome) = mpsc::sync_channel(1);
        if let Some(requests) = &self.requests {
            // If the thread has exited, the wait for the outcome fails.
            let _ = requests.send(Request { own, is_behind_nat, peers: peers.to_vec(), done });
        }
        self.shared.wake.write(1)?;
        outcome.recv().map_err(|_| io::Error::other("the thread that keeps the paths has ended"))?
    }

    /// The paths to all peers, by name.
    pub(crate) fn report(&self) -> Vec<PathReport> {
        self.shared.report.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether the thread has reported a failure of the device since the last call.
    pub(crate) fn take_failure(&self) -> bool {
        self.shared.has_failed.swap(false, Ordering::Relaxed)
    }
}

/// Stops the keep-alives of a device that has no path monitor. The device still carries packets on its current paths.
pub(super) fn stop_keepalives(device: &Device) -> io::Result<()> {
    let kept_alive = device.peers()?.into_iter().filter(|peer| peer.keepalive_s != 0);
    let stop = |key| PeerChange::Set { key, endpoint: None, keepalive_s: Some(0), allow: vec![] };
    device.apply(&kept_alive.map(|peer| stop(peer.key)).collect::<Vec<_>>())
}

impl Drop for PathMonitor {
    fn drop(&mut self) {
        self.requests = None;
        if let (Ok(_), Some(thread)) = (self.shared.wake.write(1), self.thread.take()) {
            // An error would mean that the thread has panicked. Outside of tests a panic aborts the whole process.
            let _ = thread.join();
        }
    }
}

struct Worker {
    paths: Paths,
    device: Arc<Device>,
    netlink: Netlink,
    hellos: UdpSocket,
    echoes: EchoSocket,
    shared: Arc<Shared>,
    changed: Box<dyn Fn() + Send>,
    start: Instant,
}

impl Worker {
    fn run(mut self, requests: &Receiver<Request>) {
        let mut next_failure_report = self.start;
        loop {
            // This comes first, so that a later request wakes the thread again. An error means that no wake-up was
            // pending.
            let _ = self.shared.wake.read();
            match requests.try_recv() {
                Ok(request) => {
                    let outcome = self.set_peers(&request);
                    let _ = request.done.send(outcome);
                    continue;
                }
                Err(TryRecvError::Disconnected) => return,
                Err(TryRecvError::Empty) => {}
            }

            if let Err(error) = self.work().and_then(|()| self.wait()) {
                if Instant::now() >= next_failure_report {
                    next_failure_report = Instant::now() + FAILURE_REPORT_INTERVAL;
                    tracing::warn!(%error, "the agent cannot keep the paths to other nodes");
                    // The callback makes the agent repair the device and give it its peers again.
                    self.shared.has_failed.store(true, Ordering::Relaxed);
                    (self.changed)();
                }
                let _ = wait_for_input([self.shared.wake.as_fd()], Some(RETRY_AFTER));
            }
        }
    }

    fn wait(&self) -> io::Result<()> {
        let timeout = self.paths.next_tick().map(|next| next.saturating_sub(self.start.elapsed()));
        wait_for_input([self.shared.wake.as_fd(), self.hellos.as_fd(), self.echoes.as_fd()], timeout)
    }

    fn set_peers(&mut self, request: &Request) -> io::Result<()> {
        let (device_mtu, _) = self.read_link()?;
        let addresses = local_addresses()?;
        let own = LocalNodeInfo { node: request.own, is_behind_nat: request.is_behind_nat, addresses, device_mtu };
        self.paths.set_peers(self.start.elapsed(), &own, &request.peers, &self.device.peers()?);
        self.publish();
        self.perform()
    }

    fn work(&mut self) -> io::Result<()> {
        let now = self.start.elapsed();
        for _ in 0..PACKETS_AT_A_TIME {
            let Some((sender, size)) = self.echoes.receive()? else { break };
            self.paths.on_echo(now, sender, size);
        }

        let mut packet = [0; 64];
        for _ in 0..PACKETS_AT_A_TIME {
            match self.hellos.recv_from(&mut packet) {
                Ok((length, SocketAddr::V4(sender))) if sender.port() == HELLO_PORT => {
                    self.paths.on_hello(now, *sender.ip(), &packet[..length]);
                }
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }

        self.perform()?;
        if self.paths.next_tick().is_none_or(|next| now < next) {
            return Ok(());
        }

        let (_, link_packets) = self.read_link()?;
        let mut poll_result = Ok(());
        self.paths.tick(now, link_packets, || self.device.peers().map_err(|error| poll_result = Err(error)).ok());
        self.publish();
        self.perform().and(poll_result)
    }

    fn perform(&mut self) -> io::Result<()> {
        let actions = self.paths.take_actions();
        // A hello may tell the peer that the device was reconfigured, so none is sent after an error.
        self.device.apply(&actions.changes)?;
        for (to, hello) in actions.hellos {
            if let Err(error) = self.hellos.send_to(&hello.encode(), (to, HELLO_PORT)) {
                // For example, the peer has no endpoint. The agents cope with lost hellos.
                tracing::trace!(%to, %error, "no hello was sent");
            }
        }

        for (to, size) in actions.echoes {
            self.echoes.send(to, size);
        }
        Ok(())
    }

    fn publish(&self) {
        let new = self.paths.report();
        let mut report = self.shared.report.lock().unwrap_or_else(PoisonError::into_inner);
        if *report != new {
            *report = new;
            drop(report);
            (self.changed)();
        }
    }

    /// The MTU of the device's link, and the number of packets that it has sent, received and dropped.
    fn read_link(&mut self) -> io::Result<(u32, u64)> {
        let mut request = LinkMessage::default();
        request.header.index = self.device.index();
        let response = self.netlink.get(RouteNetlinkMessage::GetLink(request));
        let response =
            response.map_err(|e| io::Error::new(e.kind(), format!("read the link {}: {e}", self.device.name())))?;
        let RouteNetlinkMessage::NewLink(link) = response else { return Err(io::ErrorKind::InvalidData.into()) };
        let mut mtu = 0;
        let mut packets = 0;

        for attribute in link.attributes {
            match attribute {
                LinkAttribute::Mtu(bytes) => mtu = bytes,
                LinkAttribute::Stats64(stats) => packets = stats.rx_packets + stats.tx_packets + stats.tx_dropped,
                _ => {}
            }
        }

        Ok((mtu, packets))
    }
}

/// The socket gets only packets that the device has decrypted. So a hello's source address proves its sender.
fn open_hello_socket(device: &Device, address: SocketAddrV4) -> io::Result<UdpSocket> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket::socket(AddressFamily::Inet, SockType::Datagram, flags, None)?;
    setsockopt(&socket, sockopt::BindToDevice, &device.name().into())?;
    // The kernel refuses this in a user namespace. The default size is enough for a small cluster.
    let _ = setsockopt(&socket, sockopt::RcvBufForce, &HELLO_BUFFER_BYTES);
    socket::bind(socket.as_raw_fd(), &SockaddrIn::from(address))?;
    Ok(socket.into())
}

fn local_addresses() -> io::Result<Vec<LocalAddress>> {
    let addresses = getifaddrs()?
        .filter_map(|entry| Some(LocalAddress { ip: ip_of(&entry.address?)?, netmask: ip_of(&entry.netmask?)? }));
    Ok(addresses.collect())
}

fn ip_of(address: &SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| address.ip().into());
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
}
