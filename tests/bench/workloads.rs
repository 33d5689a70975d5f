//! The benchmark `workloads`: a large Deployment compared with Kubernetes, and then Services and DNS on real nodes.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use minictl_machine::local::Store;
use minipod_proto::v1::{Document, Object};
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::{Cluster, pod};
use minipod_tests::plane::{ControlPlane, Port};
use minipod_tests::rest::{JSON, RestClient};
use minipod_tests::{kernel, wait};
use nix::sched::{CloneFlags, setns};
use serde_json::{Value as Json, json};

use super::kubernetes_api::{create_all, node, until_bound};
use super::{millis, percentile, print_measurement};

const PODS: usize = 500;
/// Number of Deployments per control plane. The two control planes alternate.
const ROUNDS: usize = 5;
/// The numbers of Services at which a change is measured, each with its result key suffix.
const SERVICES: [(usize, &str); 2] = [(1_000, ""), (5_000, "_5000")];
const ENDPOINTS_PER_SERVICE: usize = 10;
const CHANGES: usize = 200;
/// Number of Services that are created to measure how soon their DNS names resolve.
const NEW_NAMES: usize = 50;
const NODE_PORT: u16 = 30_001;
const NODES: [(&str, &str); 2] = [("a", "1Gi"), ("b", "1Gi")];
/// How long daemons need to become idle and release their startup memory.
const SETTLE: Duration = Duration::from_secs(20);

pub async fn run() -> Result<(), String> {
    deployments().await?;
    let mut cluster = Cluster::start(&NODES).await;
    tokio::time::sleep(SETTLE).await;
    memory(&mut cluster, "idle")?;
    let backends = start_backends(&cluster).await?;
    let mut existing = 1;
    let mut medians = Vec::new();

    for (count, suffix) in SERVICES {
        create(&cluster, (existing..count).flat_map(other_service).collect()).await?;
        existing = count;
        let mut times = changes(&cluster, &backends).await?;
        print_measurement(&format!("service_change{suffix}_p50_ms"), percentile(&mut times, 50));
        print_measurement(&format!("service_change{suffix}_p99_ms"), percentile(&mut times, 99));
        medians.push(percentile(&mut times, 50));

        let mut times = new_names(&cluster, backends[0].0, count).await?;
        print_measurement(&format!("service_name{suffix}_p50_ms"), percentile(&mut times, 50));
        print_measurement(&format!("service_name{suffix}_p99_ms"), percentile(&mut times, 99));
        memory(&mut cluster, &format!("loaded{suffix}"))?;
    }

    // 1 if the cost of a change does not depend on the number of Services.
    print_measurement("service_change_5000_ratio", medians[1] / medians[0]);
    dns(&cluster, backends[0].0).await?;
    cluster.local.stop().map_err(|error| error.to_string())
}

/// Measures the time from creating a Deployment until all its pods are bound. The nodes exist only as API objects.
async fn deployments() -> Result<(), String> {
    let ours = ControlPlane::start_with(Store::Embedded, Port::Secure, Path::new("."), &["--node-grace=1h"])?;
    let (mut peer, _) = ControlPlane::start_kubernetes(Path::new("."), &[]).await?;
    peer.start_client("kube-scheduler", &[])?;
    peer.start_client("kube-controller-manager", &[ControlPlane::WITHOUT_NODE_CONTROLLER])?;
    let mut sides = [(RestClient::to(ours.admin())?, Vec::new()), (RestClient::to(peer.admin())?, Vec::new())];
    for (rest, _) in &sides {
        rest.until_ready().await;
        create_all(rest, "/api/v1/nodes", 100, node).await?;
    }

    tokio::time::sleep(SETTLE).await;
    for round in 0..ROUNDS {
        let name = format!("round-{round}");
        let labels = json!({"app": "load"});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "minipod.local/busybox"}]}});
        let spec = json!({"replicas": PODS, "selector": {"matchLabels": labels}, "template": template});
        let deployment =
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "load"}, "spec": spec});
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});

        for (rest, times) in &mut sides {
            rest.send("POST", "/api/v1/namespaces", JSON, namespace.to_string()).await?;
            tokio::time::sleep(Duration::from_secs(3)).await;
            let start = Instant::now();
            match rest
                .send("POST", &format!("/apis/apps/v1/namespaces/{name}/deployments"), JSON, deployment.to_string())
                .await?
            {
                (201, _) => until_bound(rest, &format!("/api/v1/namespaces/{name}/pods"), PODS).await?,
                other => return Err(format!("create the Deployment: {other:?}")),
            }
            times.push(millis(start.elapsed()));
        }
    }

    let [ours, peers] = sides.map(|(_, mut times)| percentile(&mut times, 50));
    print_measurement("deployment_500_ms", ours);
    print_measurement("peer_deployment_500_ms", peers);
    print_measurement("deployment_500_ratio", peers / ours);
    Ok(())
}

/// The resident memory of the API server and of one agent, and what that agent's DNS server adds.
fn memory(cluster: &mut Cluster, state: &str) -> Result<(), String> {
    let lock = cluster.local.names().node_run_dir(0).join("dns.lock");
    let dns = kernel::processes_with_argument(&lock.to_string_lossy())
        .first()
        .and_then(|process| kernel::pss_kb(process.pid));
    print_measurement(&format!("dns_{state}_pss_mb"), dns.ok_or("no DNS server runs")? as f64 / 1024.0);
    for (name, daemon) in cluster.local.daemons().filter(|(name, _)| *name == "a" || name.starts_with("apiserver")) {
        let kb = kernel::rss_kb(daemon.pid()).ok_or("a daemon has ended")?;
        print_measurement(
            &format!("{}_{state}_mb", if name == "a" { "agent" } else { "apiserver" }),
            kb as f64 / 1024.0,
        );
    }

    Ok(())
}

fn service(name: &str, node_port: Option<u16>, addresses: &[String]) -> [Object; 2] {
    let meta = json!({"namespace": "default", "name": name, "labels": {"kubernetes.io/service-name": name}});
    let spec = json!({"type": node_port.map(|_| "NodePort"), "ports": [{"port": 80, "nodePort": node_port}]});
    let endpoints: Json = addresses.iter().map(|address| json!({"addresses": [address]})).collect();
    let slice = json!({"kind": "EndpointSlice", "metadata": meta, "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": endpoints});
    [json!({"kind": "Service", "metadata": meta, "spec": spec}), slice]
        .map(|json| Document::from_json(json).expect("an object").into())
}

/// A Service that receives no traffic.
fn other_service(number: usize) -> [Object; 2] {
    let address = |last| {
        let index = u32::try_from(number * ENDPOINTS_PER_SERVICE + last).unwrap_or(0);
        Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 0).to_bits() + index).to_string()
    };
    service(&format!("other-{number}"), None, &(0..ENDPOINTS_PER_SERVICE).map(address).collect::<Vec<_>>())
}

async fn create(cluster: &Cluster, objects: Vec<Object>) -> Result<(), String> {
    let results = cluster.client().create_many(objects, false).await;
    results.into_iter().try_for_each(|created| created.map(drop).map_err(|error| error.to_string()))
}

/// Starts two pods that respond with their names, and the Service `probe` for the second. Returns their names and
/// addresses.
async fn start_backends(cluster: &Cluster) -> Result<Vec<(&'static str, String)>, String> {
    let mut backends = Vec::new();
    for name in ["left", "right"] {
        let container = format!(
            "{{name: c, image: minipod.local/busybox, imagePullPolicy: Never, command: [sh, -c, 'echo {name} >/tmp/index.html; httpd -f -h /tmp']}}"
        );
        cluster.create(pod(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, namespace: default}}\nspec: {{containers: [{container}]}}"))).await;
        backends.push((name, cluster.until_phase(name, "Running").await.status().pod_ip.clone()));
    }

    create(cluster, service("probe", Some(NODE_PORT), &[backends[1].1.clone()]).into()).await?;
    Ok(backends)
}

/// The times from a change of an EndpointSlice until both nodes send a new connection to the new endpoint, in ms.
async fn changes(cluster: &Cluster, backends: &[(&str, String)]) -> Result<Vec<f64>, String> {
    let slot = cluster.local.names();
    let all_say = |wanted: &str| {
        (0..NODES.len()).all(|index| fetch(slot.node_ip(index)).is_ok_and(|answer| answer.contains(wanted)))
    };
    wait::until_true("the first answers", || all_say("right")).await;
    tokio::time::sleep(Duration::from_secs(5)).await;

    let mut times = Vec::new();
    for (name, address) in backends.iter().cycle().take(CHANGES) {
        let patch = json!({"endpoints": [{"addresses": [address]}]}).to_string();
        let start = Instant::now();
        cluster
            .client()
            .patch_object(Kind::EndpointSlice, "default", "probe", &patch)
            .await
            .map_err(|error| error.to_string())?;

        while !all_say(name) {
            if start.elapsed() > wait::WAIT_TIMEOUT {
                return Err("the nodes do not follow a change".to_owned());
            }
            std::thread::sleep(Duration::from_millis(2));
        }

        times.push(millis(start.elapsed()));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    Ok(times)
}

/// The times from the creation of a Service until a pod gets its address from the DNS server, in ms. `round` makes the
/// names unique.
async fn new_names(cluster: &Cluster, pod: &str, round: usize) -> Result<Vec<f64>, String> {
    let (pid, server) = nameserver(cluster, pod).await?;
    // A socket stays in the network namespace in which it was created.
    let open = move || -> io::Result<UdpSocket> {
        setns(File::open(format!("/proc/{pid}/ns/net"))?, CloneFlags::CLONE_NEWNET)?;
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(Duration::from_secs(5)))?;
        socket.connect((server.as_str(), 53))?;
        Ok(socket)
    };
    let socket = std::thread::spawn(open).join().map_err(|_| "no socket")?.map_err(|error| error.to_string())?;
    let mut times = Vec::new();

    for name in (0..NEW_NAMES).map(|number| format!("new-{round}-{number}")) {
        let [new, _] = service(&name, None, &[]);
        let start = Instant::now();
        create(cluster, vec![new]).await?;
        while !has_address(&socket, &name).map_err(|error| error.to_string())? {
            if start.elapsed() > wait::WAIT_TIMEOUT {
                return Err("the DNS server does not follow a change".to_owned());
            }
            std::thread::sleep(Duration::from_millis(1));
        }

        times.push(millis(start.elapsed()));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    Ok(times)
}

/// Queries the connected DNS server for a Service in the `default` namespace, and returns whether it resolves.
fn has_address(socket: &UdpSocket, name: &str) -> io::Result<bool> {
    let length = u8::try_from(name.len()).map_err(io::Error::other)?;
    let header = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0";
    let rest = b"\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
    socket.send(&[&header[..], &[length], name.as_bytes(), rest].concat())?;
    let mut answer = [0; 512];
    socket.recv(&mut answer)?;
    // The number of answers in the header (RFC 1035, 4.1.1).
    Ok(answer[6..8] != [0, 0])
}

/// Returns the PID of a pod's process, and the pod's nameserver.
async fn nameserver(cluster: &Cluster, pod: &str) -> Result<(String, String), String> {
    let asker = cluster.until_phase(pod, "Running").await;
    let pid = kernel::containers(asker.uid()).get("c").ok_or("the pod has no process")?.pid;
    let resolver = std::fs::read_to_string(format!("/proc/{pid}/root/etc/resolv.conf")).map_err(|e| e.to_string())?;
    let server =
        resolver.lines().find_map(|line| line.strip_prefix("nameserver ")).ok_or("the pod has no nameserver")?;
    Ok((pid.to_string(), server.to_owned()))
}

/// Runs [`ask_dns`] in a pod's network namespace, with that pod's nameserver.
async fn dns(cluster: &Cluster, pod: &str) -> Result<(), String> {
    let (pid, server) = nameserver(cluster, pod).await?;
    let mut ask = Command::new("nsenter");
    ask.arg(format!("--net=/proc/{pid}/ns/net")).arg(std::env::current_exe().map_err(|error| error.to_string())?);
    let status = ask.args(["dns", &server]).status().map_err(|error| error.to_string())?;
    status.success().then_some(()).ok_or(format!("the DNS client has ended with {status}"))
}

fn fetch(node: Ipv4Addr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&(node, NODE_PORT).into(), Duration::from_secs(1))?;
    let mut answer = String::new();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut answer).map(|_| answer)
}

/// Resolves a Service name many times, each time from a new source port as libc does.
pub fn ask_dns(server: Ipv4Addr) -> io::Result<()> {
    const QUESTION: &[u8] =
        b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x05probe\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
    let mut times = Vec::new();
    let mut answer = [0; 512];
    for _ in 0..2_000 {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(Duration::from_secs(5)))?;
        let start = Instant::now();
        socket.send_to(QUESTION, (server, 53))?;
        if socket.recv(&mut answer)? <= QUESTION.len() {
            return Err(io::Error::other("an answer has no address"));
        }
        times.push(millis(start.elapsed()));
    }

    print_measurement("dns_p50_ms", percentile(&mut times, 50));
    print_measurement("dns_p99_ms", percentile(&mut times, 99));
    Ok(())
}
