//! Turns encryption on and off in a running cluster. The test's own threads are the clients and the servers, with
//! sockets in the network namespaces of pods and nodes. No client retries a request.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use minipod_tests::capture::Capture;
use minipod_tests::cluster::{Cluster, pod};
use minipod_tests::netns::Netns;
use minipod_tests::world::DEVICE;
use minipod_tests::{kernel, wait};

use super::{MARKER, boundary, plain_packets};
use crate::volume_data::user::{User, assert_has, both};

const PORT: u16 = 8080;
const NODE_PORT: u16 = 30_080;
const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: server},
    spec: {type: NodePort, selector: {name: server}, ports: [{port: 8080, nodePort: 30080}]}}";
/// Simulates a firewall in which the WireGuard port has not been opened.
const CLOSE_PORT: &str =
    "nft 'table inet firewall { chain input { type filter hook input priority 0; udp dport 7657 drop; }; }'";
/// A request repeats the marker string this many times, so it fills several full-size packets.
const MARKERS: usize = 1_000;
/// A client's delay between requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// A connection that is silent for this long counts as lost.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn encryption_is_enabled_and_disabled_under_load() {
    let cluster = Cluster::start(&[("node-a", "1Gi"), ("node-b", "1Gi")]).await;
    let admin = User::admin(&cluster);
    let names = cluster.local.names();
    let node_b = Netns::named(&names.netns(1));
    let traffic_paths = start_servers(&cluster, &node_b).await;
    let load = Load::start(&traffic_paths);
    let mut open: Vec<Connection> = traffic_paths.iter().map(TrafficPath::open).collect();

    node_b.run(CLOSE_PORT);
    let refusal = admin.run("network encrypt --timeout 6s");
    assert!(!refusal.status.success(), "{}", both(&refusal));
    assert_has(&both(&refusal), &["node-b", "UDP port 7657", "the network stays unencrypted"]);
    assert_has(&admin.ok("network status"), &["encryption: Off"]);
    assert!(listen(&cluster, &load).has(MARKER), "the capture must see the marker in a plain cluster");
    open.iter_mut().for_each(|connection| connection.assert_alive("the refusal"));

    node_b.run("nft delete table inet firewall");
    admin.ok("network encrypt");
    assert_has(&admin.ok("network status"), &["encryption: On"]);
    assert_eq!(admin.ok("get nodes -o wide").matches(" encrypted").count(), 2);
    load.assert_continues();
    listen(&cluster, &load).assert_hides(MARKER, &plain_packets(&cluster));
    open.extend(traffic_paths.iter().map(TrafficPath::open));
    open.iter_mut().for_each(|connection| connection.assert_alive("`network encrypt`"));

    let cluster_ip = admin.ok("get service server -o 'jsonpath={.spec.clusterIP}'");
    let cluster_ip = SocketAddr::new(cluster_ip.trim().parse().expect("an address"), PORT);
    boundary::only_allowed_neighbours_reach(&cluster, cluster_ip);
    boundary::with_vpn_rules(&cluster, || listen(&cluster, &load).assert_hides(MARKER, &plain_packets(&cluster)));

    admin.ok("network decrypt");
    load.assert_continues();
    assert!(listen(&cluster, &load).has(MARKER), "the network is plain again");
    open.iter_mut().for_each(|connection| connection.assert_alive("`network decrypt`"));
    load.stop();

    let program = node_b.run(&format!("printf 'wireguard-go %s' {DEVICE}"));
    cluster.local.stop().expect("taken down");
    let is_gone = || kernel::processes_with_argument(&program).is_empty();
    wait::until_true("wireguard-go to end with its cluster", is_gone).await;
}

/// Starts echo servers in a pod of `node-b` and on that machine. Returns all paths to them through `node-a`.
async fn start_servers(cluster: &Cluster, node_b: &Netns) -> Vec<TrafficPath> {
    cluster.create_all(SERVICE).await;
    let (_, client) = start_pod(cluster, "client", "node-a").await;
    let (pod_ip, server) = start_pod(cluster, "server", "node-b").await;
    [&server, node_b].into_iter().for_each(serve_echoes);
    let cluster_ip = User::admin(cluster).ok("get service server -o 'jsonpath={.spec.clusterIP}'");
    let names = cluster.local.names();
    let mut traffic_paths = vec![TrafficPath { from: None, to: (names.node_ip(0), NODE_PORT).into() }];
    for address in [pod_ip, cluster_ip, names.node_ip(1).to_string()] {
        let to = SocketAddr::new(address.trim().parse().expect("an address"), PORT);
        traffic_paths.push(TrafficPath { from: Some(client.clone()), to });
    }
    for traffic_path in &traffic_paths {
        wait::blocking("a first connection", || {
            traffic_path.connect(Duration::from_secs(1)).map_err(|error| error.to_string())
        });
    }

    traffic_paths
}

async fn start_pod(cluster: &Cluster, name: &str, node: &str) -> (String, Netns) {
    let manifest = format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {{name: {name}}}}}, spec: {{nodeName: {node},
          containers: [{{name: c, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, infinity]}}]}}}}"
    );
    cluster.create(pod(&manifest)).await;
    let running = cluster.until_phase(name, "Running").await;
    (running.status().pod_ip.clone(), Netns::of_pod(&running).expect("its namespace"))
}

/// The server runs until the test process exits.
fn serve_echoes(netns: &Netns) {
    let listener = netns.within(|| TcpListener::bind(("0.0.0.0", PORT))).expect("the port is free");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || io::copy(&mut &stream, &mut &stream));
        }
    });
}

/// Captures the packets between the two nodes during some requests. Those between this machine and a node port are
/// always unencrypted.
fn listen(cluster: &Cluster, load: &Load) -> Capture {
    let names = cluster.local.names();
    Capture::during(&Netns::named(&names.switch_netns()), &format!("not host {}", names.gateway()), || {
        load.assert_continues();
    })
}

#[derive(Debug, Clone)]
struct TrafficPath {
    /// `None`: this machine, which is outside of the cluster.
    from: Option<Netns>,
    to: SocketAddr,
}

impl TrafficPath {
    fn connect(&self, timeout: Duration) -> io::Result<TcpStream> {
        let connect = || TcpStream::connect_timeout(&self.to, timeout);
        self.from.as_ref().map_or_else(connect, |netns| netns.within(connect))
    }

    fn open(&self) -> Connection {
        let stream = self.connect(CONNECTION_TIMEOUT).unwrap_or_else(|error| panic!("connect to {}: {error}", self.to));
        stream.set_read_timeout(Some(CONNECTION_TIMEOUT)).expect("a time limit");
        let mut connection = Connection { stream, to: self.to, requests: 0 };
        connection.assert_alive("its start");
        connection
    }
}

struct Connection {
    stream: TcpStream,
    to: SocketAddr,
    requests: usize,
}

impl Connection {
    fn assert_alive(&mut self, after: &str) {
        let request = MARKER.repeat(MARKERS).into_bytes();
        let mut answer = vec![0; request.len()];
        self.requests += 1;
        let echoed = self.stream.write_all(&request).and_then(|()| self.stream.read_exact(&mut answer));
        let Connection { to, requests, .. } = self;
        assert!(echoed.is_ok() && answer == request, "request {requests} to {to}, after {after}: {echoed:?}");
    }
}

/// A client that opens one connection after the other, on all paths in turn. It stops at its first failure.
struct Load {
    /// The client stops when it holds the last reference to this counter.
    rounds: Arc<AtomicUsize>,
    client: JoinHandle<()>,
}

impl Load {
    fn start(traffic_paths: &[TrafficPath]) -> Load {
        let rounds = Arc::new(AtomicUsize::new(0));
        let traffic_paths = traffic_paths.to_vec();
        let counter = Arc::clone(&rounds);
        let client = std::thread::spawn(move || {
            while Arc::strong_count(&counter) > 1 {
                for traffic_path in &traffic_paths {
                    traffic_path.open();
                    std::thread::sleep(REQUEST_INTERVAL);
                }
                counter.fetch_add(1, Ordering::Relaxed);
            }
        });
        Load { rounds, client }
    }

    /// Waits for some more requests on each path.
    fn assert_continues(&self) {
        let wanted = self.rounds.load(Ordering::Relaxed) + 3;
        wait::blocking("more requests", || {
            assert!(!self.client.is_finished(), "a request has failed, see above");
            if self.rounds.load(Ordering::Relaxed) >= wanted { Ok(()) } else { Err("not yet".to_owned()) }
        });
    }

    fn stop(self) {
        drop(self.rounds);
        self.client.join().expect("no request fails");
    }
}
