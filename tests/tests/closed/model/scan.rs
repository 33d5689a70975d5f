//! Sends all probes at once. The test itself serves them, with sockets in the pods' network namespaces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use minipod_tests::netns::Netns;
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::sync::mpsc::{self, Sender};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::rules::{Client, Probe, Protocol};

/// The port at which the pods serve TCP and UDP.
pub const TARGET_PORT: u16 = 7000;
const DATAGRAM_INTERVAL: Duration = Duration::from_millis(250);
/// Holds the results of one round of datagrams.
const QUEUE_LENGTH: usize = 2_048;

/// The source port of a client's next datagrams. One that was used before could match a tracked connection, which
/// passes every firewall.
static NEXT_SOURCE_PORT: AtomicU16 = AtomicU16::new(10_000);

/// When a scan ends.
#[derive(Clone, Copy)]
pub struct Timing {
    /// How long it waits for the probes that must be answered.
    pub timeout: Duration,
    /// How long it then waits for the others. So a slow machine cannot make an open port look closed.
    pub silence: Duration,
}

#[derive(Default)]
pub struct Findings {
    /// The probes that have got a reply.
    pub answered: BTreeSet<Probe>,
    /// These, and the datagrams that have reached a pod without a reply reaching the client.
    pub delivered: BTreeSet<Probe>,
}

/// The namespaces in which a scan opens its sockets.
pub struct Scanner {
    pub clients: BTreeMap<Client, Netns>,
    pub pods: Vec<Netns>,
}

/// Something that happened to the probe with this index.
enum Event {
    Delivered(usize),
    Answered(usize),
}

impl Scanner {
    pub async fn scan(&self, probes: &[Probe], expected: &BTreeSet<Probe>, timing: Timing) -> Findings {
        let id = fastrand::u64(..);
        let (events, mut received) = mpsc::channel(QUEUE_LENGTH);
        let mut tasks = JoinSet::new();
        for pod in &self.pods {
            let listener = pod.within(|| std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, TARGET_PORT)));
            tasks.spawn(accept_all(listener.expect("a listener")));
            tasks.spawn(echo(bind_udp(pod, TARGET_PORT), id, events.clone()));
        }
        for client in self.clients.keys() {
            self.start_client(*client, probes, id, &events, &mut tasks);
        }

        let mut findings = Findings::default();
        let mut missing = expected.clone();
        let mut deadline = Instant::now() + if missing.is_empty() { timing.silence } else { timing.timeout };
        while let Ok(Some(event)) = timeout_at(deadline, received.recv()).await {
            let (Event::Delivered(index) | Event::Answered(index)) = event;
            let probe = probes[index];
            findings.delivered.insert(probe);

            if matches!(event, Event::Answered(_)) {
                findings.answered.insert(probe);
                if missing.remove(&probe) && missing.is_empty() {
                    deadline = Instant::now() + timing.silence;
                }
            }
        }

        tasks.shutdown().await;
        findings
    }

    fn start_client(&self, client: Client, probes: &[Probe], id: u64, events: &Sender<Event>, tasks: &mut JoinSet<()>) {
        let mut tcp_targets = Vec::new();
        let mut udp_targets = BTreeMap::new();
        for (index, probe) in probes.iter().enumerate().filter(|(_, probe)| probe.client == client) {
            let target = SocketAddr::from((probe.address.ip(), probe.port.number));
            match probe.port.protocol {
                Protocol::Tcp => tcp_targets.push((index, target)),
                Protocol::Udp => udp_targets.extend([(index, target)]),
            }
        }

        let netns = &self.clients[&client];
        let sockets = netns.within(|| Vec::from_iter(tcp_targets.iter().map(|_| TcpSocket::new_v4())));
        for (socket, (index, target)) in sockets.into_iter().zip(tcp_targets) {
            tasks.spawn(connect(socket.expect("a socket"), index, target, events.clone()));
        }

        let socket = bind_udp(netns, NEXT_SOURCE_PORT.fetch_add(1, Ordering::Relaxed));
        tasks.spawn(send_datagrams(socket, udp_targets, id, events.clone()));
    }
}

fn bind_udp(netns: &Netns, port: u16) -> UdpSocket {
    let socket = netns.within(|| std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))).expect("a socket");
    socket.set_nonblocking(true).expect("a mode");
    UdpSocket::from_std(socket).expect("a runtime")
}

async fn report(events: &Sender<Event>, event: Event) {
    // An error means that the scan has ended.
    let _ = events.send(event).await;
}

async fn accept_all(listener: std::net::TcpListener) {
    listener.set_nonblocking(true).expect("a mode");
    let listener = TcpListener::from_std(listener).expect("a runtime");
    while listener.accept().await.is_ok() {}
}

async fn connect(socket: TcpSocket, index: usize, target: SocketAddr, events: Sender<Event>) {
    if socket.connect(target).await.is_ok() {
        report(&events, Event::Answered(index)).await;
    }
}

/// The index of the probe in a datagram. `None` if it belongs to another scan.
fn index_in(datagram: &[u8], id: u64) -> Option<usize> {
    str::from_utf8(datagram).ok()?.strip_prefix(&format!("{id} "))?.parse().ok()
}

async fn echo(socket: UdpSocket, id: u64, events: Sender<Event>) {
    let mut buffer = [0; 64];
    while let Ok((length, sender)) = socket.recv_from(&mut buffer).await {
        if let Some(index) = index_in(&buffer[..length], id) {
            report(&events, Event::Delivered(index)).await;
            // The client repeats a datagram without a reply.
            let _ = socket.send_to(&buffer[..length], sender).await;
        }
    }
}

/// Repeats each datagram until its target replies.
async fn send_datagrams(socket: UdpSocket, mut targets: BTreeMap<usize, SocketAddr>, id: u64, events: Sender<Event>) {
    let mut rounds = interval(DATAGRAM_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut buffer = [0; 64];
    loop {
        tokio::select! {
            _ = rounds.tick() => {
                for (index, target) in &targets {
                    // A rule on the client's own machine may refuse the datagram.
                    let _ = socket.send_to(format!("{id} {index}").as_bytes(), target).await;
                }
            }
            Ok((length, sender)) = socket.recv_from(&mut buffer) => {
                if let Some(index) = index_in(&buffer[..length], id)
                    && targets.get(&index) == Some(&sender)
                {
                    targets.remove(&index);
                    report(&events, Event::Answered(index)).await;
                }
            }
        }
    }
}
