//! The `published-ports` benchmark: what it costs that published ports obey the host firewall. It alternates between a
//! cluster at level 2, whose nodes *screen* outside clients, and one at level 1. This machine is the outside client.

use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use minictl_machine::local::{LocalCluster, NodeOptions, Options, Store};
use minipod_tests::cluster::{Cluster, bin_dir, image, text};
use minipod_tests::wait;

use super::network::{NODES, Outcome, accept, in_pod, minictl, on_node, start_pod, throughput_mb_s};
use super::{percentile, print_measurement};

const PORT: u16 = 8080;
/// The key for the calls to each node. The pod is on the first one.
const PATHS: [&str; 2] = ["own_node", "other_node"];
/// Many short rounds, because a machine's speed changes within seconds. A warm-up comes before them.
const ROUNDS: usize = 61;
const SENDING: Duration = Duration::from_millis(200);
const CONNECTIONS_PER_ROUND: usize = 50;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster that publishes a port, and the socket in the pod behind that port.
struct Publisher {
    cluster: Cluster,
    listener: TcpListener,
}

#[derive(Default)]
struct Samples {
    throughputs_mb_s: Vec<f64>,
    connect_times_us: Vec<f64>,
}

pub async fn run() -> Outcome<()> {
    let unscreened = Publisher::start(false).await?;
    let screened = Publisher::start(true).await?;

    for (node, path) in PATHS.into_iter().enumerate() {
        measure([&unscreened, &screened], node, 1)?;
        let [before, after] = measure([&unscreened, &screened], node, ROUNDS)?;
        report(path, before, after);
    }

    for publisher in [unscreened, screened] {
        publisher.cluster.local.stop()?;
    }
    Ok(())
}

/// The clusters take turns, and so does the one that begins a round.
fn measure(publishers: [&Publisher; 2], node: usize, rounds: usize) -> io::Result<[Samples; 2]> {
    let mut samples = [Samples::default(), Samples::default()];
    for round in 0..rounds {
        let order = [round % 2, 1 - round % 2];
        for _ in 0..CONNECTIONS_PER_ROUND {
            for index in order {
                samples[index].connect_times_us.push(publishers[index].connect_time_us(node)?);
            }
        }

        for index in order {
            let (client, server) = accept(publishers[index].connect(node)?, &publishers[index].listener)?;
            samples[index].throughputs_mb_s.push(throughput_mb_s(&client, &server, SENDING)?);
        }
    }
    Ok(samples)
}

fn report(path: &str, mut unscreened: Samples, mut screened: Samples) {
    let pairs = screened.throughputs_mb_s.iter().zip(&unscreened.throughputs_mb_s);
    let mut percentages = Vec::from_iter(pairs.map(|(screened, unscreened)| 100.0 * screened / unscreened));
    let unscreened_us = percentile(&mut unscreened.connect_times_us, 50);
    let screened_us = percentile(&mut screened.connect_times_us, 50);

    for (key, value) in [
        ("unscreened_mb_s", percentile(&mut unscreened.throughputs_mb_s, 50)),
        ("screened_mb_s", percentile(&mut screened.throughputs_mb_s, 50)),
        ("throughput_kept_percent", percentile(&mut percentages, 50)),
        ("unscreened_connect_us", unscreened_us),
        ("screened_connect_us", screened_us),
        ("connect_added_us", screened_us - unscreened_us),
    ] {
        print_measurement(&format!("{path}_{key}"), value);
    }
}

impl Publisher {
    async fn start(is_screened: bool) -> Outcome<Publisher> {
        let nodes = NODES.map(|name| NodeOptions::with_memory(name, "1Gi"));
        let options = Options { store: Store::Etcd, ..Options::new(bin_dir(), nodes.into()) };
        let mut cluster = Cluster { local: LocalCluster::start(options).await? };
        if !is_screened {
            restart_at_first_level(&mut cluster)?;
        }

        let load = format!("image load {} --node={}", image("busybox").display(), NODES[0]);
        wait::blocking("the image", || minictl(&cluster, &load).map_err(|error| error.to_string()));
        let pod = start_pod(&cluster, "server", 0).await?;
        let listener = in_pod(&pod, || TcpListener::bind((pod.address.as_str(), PORT)))?;
        minictl(&cluster, "label pod server-0 app=server")?;
        minictl(&cluster, &format!("expose pod/server-0 --type=LoadBalancer --port={PORT}"))?;

        let publisher = Publisher { cluster, listener };
        for (node, name) in NODES.into_iter().enumerate() {
            wait::blocking("the published port", || publisher.connect_time_us(node).map_err(|error| error.to_string()));
            if on_node(&publisher.cluster, node, "nft list tables")?.contains("_screening") != is_screened {
                return Err(format!("want screening to be {is_screened} on {name}").into());
            }
        }
        Ok(publisher)
    }

    fn connect(&self, node: usize) -> io::Result<TcpStream> {
        let target = SocketAddr::from((self.cluster.local.names().node_ip(node), PORT));
        TcpStream::connect_timeout(&target, CONNECT_TIMEOUT)
    }

    /// The time until the client's `connect` returns.
    fn connect_time_us(&self, node: usize) -> io::Result<f64> {
        let began = Instant::now();
        let client = self.connect(node)?;
        let elapsed = began.elapsed();

        accept(client, &self.listener)?;
        Ok(elapsed.as_secs_f64() * 1e6)
    }
}

/// A new cluster begins at the newest level, and no command lowers it. So this deletes the level from the datastore
/// and from the nodes, and reboots them.
fn restart_at_first_level(cluster: &mut Cluster) -> Outcome<()> {
    for (index, name) in NODES.into_iter().enumerate() {
        cluster.local.power_off(name)?;
        for file in fs::read_dir(cluster.local.names().node_data_dir(index))?.flatten() {
            if file.file_name().to_string_lossy().contains("cluster.level") {
                fs::remove_file(file.path())?;
            }
        }
    }

    let server = cluster.local.daemon("apiserver").ok_or("the cluster has no API server")?;
    server.kill();
    let etcd = server.launch().arguments.iter().find_map(|argument| argument.strip_prefix("--store=etcd://"));
    let mut etcdctl = Command::new("etcdctl");
    let deleted = etcdctl.args(["--endpoints", etcd.ok_or("no etcd")?, "del", "/minipod/upgrades/level"]).output()?;
    if !deleted.status.success() {
        return Err(format!("etcdctl: {}", text(&deleted.stderr)).into());
    }

    for daemon in ["apiserver"].into_iter().chain(NODES) {
        cluster.local.restart(daemon)?;
    }
    Ok(())
}
