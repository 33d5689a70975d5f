//! The `network` benchmark: TCP throughput and round-trip time between pods on two nodes. It alternates between direct
//! routes, VXLAN, built-in encryption and manually configured WireGuard. Then it compares a Service that is published
//! at 127.0.0.1 with one at the node's address.

use std::error::Error;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use minictl_machine::local::{NodeOptions, Options};
use minipod_proto::Resource as _;
use minipod_tests::cluster::{Cluster, bin_dir, pod, text};
use minipod_tests::{kernel, wait};
use nix::sched::{CloneFlags, setns};

use super::{percentile, print_measurement};

pub const NODES: [&str; 2] = ["node-a", "node-b"];
/// The first round is a warm-up.
const ROUNDS: usize = 8;
const SENDING: Duration = Duration::from_secs(2);
const ROUND_TRIPS: usize = 1000;
const PUBLISHED_PORT: u16 = 8080;

pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// A pod's address, and its network namespace.
pub struct PodEnd {
    pub address: String,
    netns: File,
}

pub async fn run() -> Outcome<()> {
    let plain = two_nodes("never").await;
    let tunnel = two_nodes("always").await;
    let encrypted = two_nodes("needed").await;
    minictl(&encrypted, "network encrypt")?;

    let mut traffic_paths = Vec::new();
    for (key, cluster) in [("plain", &plain), ("tunnel", &tunnel), ("encrypted", &encrypted), ("by_hand", &plain)] {
        traffic_paths.push((key, [start_pod(cluster, key, 0).await?, start_pod(cluster, key, 1).await?]));
    }

    let by_hand = WireGuardByHand(&plain);
    by_hand.connect(&traffic_paths[3].1)?;
    let mut samples = [(); 4].map(|()| (Vec::new(), Vec::new()));
    for _ in 0..ROUNDS {
        for ((_, pods), (round_trips_us, throughputs_mb_s)) in traffic_paths.iter().zip(&mut samples) {
            let (client, server) = connect(pods)?;
            round_trips_us.push(round_trip_us(&client, &server)?);
            throughputs_mb_s.push(throughput_mb_s(&client, &server, SENDING)?);
        }
    }

    let mut ratios: Vec<f64> = samples[2].1.iter().zip(&samples[3].1).map(|(ours, theirs)| ours / theirs).collect();
    for ((key, _), (round_trips_us, throughputs_mb_s)) in traffic_paths.iter().zip(&mut samples) {
        print_measurement(&format!("{key}_mb_s"), percentile(&mut throughputs_mb_s[1..], 50));
        print_measurement(&format!("{key}_round_trip_us"), percentile(&mut round_trips_us[1..], 50));
    }

    print_measurement("encrypted_to_by_hand", percentile(&mut ratios[1..], 50));
    let is_kernel = !on_node(&encrypted, 0, "ip link show type wireguard")?.is_empty();
    print_measurement("kernel_wireguard", f64::from(u8::from(is_kernel)));
    drop(by_hand);
    measure_published_ports(&plain, &traffic_paths[0].1[1])?;
    for cluster in [plain, tunnel, encrypted] {
        cluster.local.stop()?;
    }

    Ok(())
}

/// The first node's machine calls the pod `plain-1` on the second node, through a LoadBalancer.
fn measure_published_ports(cluster: &Cluster, backend: &PodEnd) -> Outcome<()> {
    let names = cluster.local.names();
    let node = PodEnd { address: names.node_ip(0).to_string(), netns: File::open(names.netns_path(0))? };
    let listener = in_pod(backend, || TcpListener::bind((backend.address.as_str(), PUBLISHED_PORT)))?;
    let connect = |address: &str| {
        let target = SocketAddr::new(address.parse().map_err(io::Error::other)?, PUBLISHED_PORT);
        accept(in_pod(&node, || TcpStream::connect_timeout(&target, wait::WAIT_TIMEOUT))?, &listener)
    };

    let places = [("published", node.address.clone()), ("loopback", Ipv4Addr::LOCALHOST.to_string())];
    minictl(cluster, "label pod plain-1 app=published")?;
    for (key, address) in &places {
        minictl(cluster, &format!("expose pod/plain-1 --name={key} --type=LoadBalancer --port={PUBLISHED_PORT}"))?;
        minictl(cluster, &format!("annotate service {key} minipod.dev/publish-at={address}"))?;
        wait::blocking("a published port", || connect(address).map_err(|error| error.to_string()));
    }

    let mut samples = [(); 2].map(|()| (Vec::new(), Vec::new()));
    for _ in 0..ROUNDS {
        for ((_, address), (round_trips_us, throughputs_mb_s)) in places.iter().zip(&mut samples) {
            let (client, server) = connect(address)?;
            round_trips_us.push(round_trip_us(&client, &server)?);
            throughputs_mb_s.push(throughput_mb_s(&client, &server, SENDING)?);
        }
    }

    for ((key, _), (round_trips_us, throughputs_mb_s)) in places.iter().zip(&mut samples) {
        print_measurement(&format!("{key}_mb_s"), percentile(&mut throughputs_mb_s[1..], 50));
        print_measurement(&format!("{key}_round_trip_us"), percentile(&mut round_trips_us[1..], 50));
    }
    Ok(())
}

/// Runs a command whose arguments are separated by spaces.
pub fn minictl(cluster: &Cluster, line: &str) -> Outcome<()> {
    let output = cluster.minictl(&line.split(' ').collect::<Vec<_>>());
    if output.status.success() { Ok(()) } else { Err(format!("minictl {line}: {}", text(&output.stderr)).into()) }
}

async fn two_nodes(tunnel: &str) -> Cluster {
    let flags = vec![format!("--tunnel={tunnel}")];
    let nodes = NODES.map(|name| NodeOptions { flags: flags.clone(), ..NodeOptions::with_memory(name, "1Gi") });
    Cluster::start_with(Options::new(bin_dir(), nodes.into())).await
}

pub async fn start_pod(cluster: &Cluster, key: &str, node: usize) -> Outcome<PodEnd> {
    let name = format!("{}-{node}", key.replace('_', "-"));
    let manifest = format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  nodeName: {}
  containers:
  - {{name: app, image: minipod.local/busybox, imagePullPolicy: IfNotPresent, command: [sleep, infinity]}}
",
        NODES[node]
    );
    cluster.create(pod(&manifest)).await;

    let running = cluster.until_phase(&name, "Running").await;
    let pid = kernel::containers(running.uid()).get("app").ok_or("a pod has no process")?.pid;
    Ok(PodEnd { address: running.status().pod_ip.clone(), netns: File::open(format!("/proc/{pid}/ns/net"))? })
}

/// WireGuard between the nodes of an unencrypted cluster, for one pair of pods. Dropping this value removes the
/// devices.
struct WireGuardByHand<'a>(&'a Cluster);

impl WireGuardByHand<'_> {
    /// The name is unique on the machine, because wireguard-go names its socket after it.
    fn device(&self, node: usize) -> String {
        format!("{}wg", self.0.local.names().netns(node))
    }

    fn connect(&self, pods: &[PodEnd; 2]) -> Outcome<()> {
        let mut keys = Vec::new();
        for node in 0..2 {
            let device = self.device(node);
            let script = format!(
                "ip link add {device} type wireguard || env -u LOG_LEVEL wireguard-go {device}
                wg genkey | wg set {device} listen-port 51820 private-key /dev/stdin
                ip link set {device} up
                wg show {device} public-key"
            );
            keys.push(on_node(self.0, node, &script)?);
        }

        for (node, other) in [(0, 1), (1, 0)] {
            let device = self.device(node);
            let key = &keys[other];
            let pod = &pods[other].address;
            let endpoint = self.0.local.names().node_ip(other);
            let script = format!(
                "wg set {device} peer {key} endpoint {endpoint}:51820 allowed-ips {pod}
                ip route add {pod} dev {device}"
            );
            on_node(self.0, node, &script)?;
        }

        Ok(())
    }
}

impl Drop for WireGuardByHand<'_> {
    fn drop(&mut self) {
        for node in 0..2 {
            // An error means that the device does not exist.
            let _ = on_node(self.0, node, &format!("ip link delete {}", self.device(node)));
        }
    }
}

/// Runs a shell script in a node's network namespace, and returns its output.
pub fn on_node(cluster: &Cluster, node: usize, script: &str) -> Outcome<String> {
    let netns = format!("--net={}", cluster.local.names().netns_path(node).display());
    let output = Command::new("nsenter").args([&netns, "sh", "-ec", script]).output()?;
    if !output.status.success() {
        return Err(format!("{script}: {}", text(&output.stderr)).into());
    }
    Ok(text(&output.stdout).trim().to_owned())
}

/// Opens a socket in a pod's network namespace, where it stays after the thread exits.
pub fn in_pod<T: Send>(pod: &PodEnd, open: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let inside = scope.spawn(|| {
            setns(&pod.netns, CloneFlags::CLONE_NEWNET)?;
            open()
        });
        inside.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn connect([from, to]: &[PodEnd; 2]) -> io::Result<(TcpStream, TcpStream)> {
    let listener = in_pod(to, || TcpListener::bind((to.address.as_str(), 0)))?;
    let target = listener.local_addr()?;
    accept(in_pod(from, || TcpStream::connect_timeout(&target, wait::WAIT_TIMEOUT))?, &listener)
}

/// Both ends of a client's new connection.
pub fn accept(client: TcpStream, listener: &TcpListener) -> io::Result<(TcpStream, TcpStream)> {
    let (server, _) = listener.accept()?;
    for stream in [&client, &server] {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(wait::WAIT_TIMEOUT))?;
    }
    Ok((client, server))
}

/// The median round-trip time of one byte.
fn round_trip_us(client: &TcpStream, server: &TcpStream) -> io::Result<f64> {
    let mut times_us = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let began = Instant::now();
        for (mut sender, mut receiver) in [(client, server), (server, client)] {
            sender.write_all(&[0])?;
            receiver.read_exact(&mut [0])?;
        }
        times_us.push(began.elapsed().as_secs_f64() * 1e6);
    }

    Ok(percentile(&mut times_us, 50))
}

/// Sends for the time `sending`, then closes the connection. A megabyte is a million bytes.
pub fn throughput_mb_s(mut client: &TcpStream, server: &TcpStream, sending: Duration) -> io::Result<f64> {
    let block = vec![0; 128 << 10];
    let began = Instant::now();
    let mut server = io::BufReader::with_capacity(block.len(), server);
    let bytes = thread::scope(|scope| {
        let receiver = scope.spawn(|| io::copy(&mut server, &mut io::sink()));
        while began.elapsed() < sending {
            client.write_all(&block)?;
        }
        client.shutdown(Shutdown::Write)?;
        receiver.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    Ok(bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
}
