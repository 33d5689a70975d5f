//! The `image-update` benchmark: the downtime of a `Recreate` Deployment that gets a new image from a registry, with
//! and without a guarded rollout. The downtime is the longest gap between two responses from the app's node port.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use minipod_tests::app_registry::start_with_registry;
use minipod_tests::cluster::{Cluster, image, text};
use minipod_tests::registry::Registry;
use minipod_tests::wait::WAIT_TIMEOUT;
use serde_json::json;

use super::{millis, percentile, print_measurement};

const ROUNDS: usize = 5;
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// A request that gets lost while the pod stops must not hide the new pod's first response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(50);
/// Each app's name, annotations and node port.
const APPS: [(&str, &str, u16); 2] = [("unguarded", "", 30_801), ("guarded", "minipod.dev/release: Guarded", 30_802)];
/// Pushes the busybox archive `$1` as `$2`, with a new layer of 50 MiB of random data and a page that says `$2`.
const PUSH_IMAGE: &str = r#"tar -xf "$1"; gzip -dcf "blobs/sha256/$(ls -S blobs/sha256 | head -1)" >root.tar
    head -c 50M /dev/urandom >ballast; echo "$2" >index.html; tar -cf new.tar ballast index.html
    skopeo --insecure-policy copy --dest-tls-verify=false tarball:root.tar:new.tar "docker://$2""#;

pub async fn run() -> Result<(), String> {
    let (cluster, registry) = start_with_registry(Registry::at).await;
    let measured = measure(&cluster, &registry).await;
    cluster.local.stop().map_err(|error| error.to_string())?;
    measured
}

async fn measure(cluster: &Cluster, registry: &Registry) -> Result<(), String> {
    minictl(cluster, &["cordon", "b"])?;
    for (name, annotations, port) in APPS {
        cluster.create_all(&manifest(name, annotations, port, &push(registry, name, 0)?)).await;
        minictl(cluster, &["rollout", "status", &format!("deployment/{name}")])?;
    }

    let mut downtimes = [Vec::new(), Vec::new()];
    for round in 1..=ROUNDS {
        for ((name, _, port), downtimes) in APPS.into_iter().zip(&mut downtimes) {
            let address = (cluster.local.names().node_ip(0), port).into();
            downtimes.push(millis(update(cluster, name, address, &push(registry, name, round)?)?));
        }
    }

    for ((name, ..), downtimes) in APPS.into_iter().zip(&mut downtimes) {
        print_measurement(&format!("{name}_downtime_ms"), percentile(downtimes, 50));
    }
    Ok(())
}

fn manifest(name: &str, annotations: &str, port: u16, image: &str) -> String {
    format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}, namespace: default, annotations: {{{annotations}}}}}
spec:
  strategy: {{type: Recreate}}
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      containers:
      - {{name: app, image: '{image}', command: [/bin/sh, -c, 'trap exit TERM; httpd -f -p 8080 -h / & wait']}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: default}}
spec: {{type: NodePort, selector: {{app: {name}}}, ports: [{{port: 8080, nodePort: {port}}}]}}"
    )
}

/// Returns the reference of a new image.
fn push(registry: &Registry, name: &str, round: usize) -> Result<String, String> {
    let reference = format!("{}/{name}:{round}", registry.host);
    let dir = tempfile::tempdir().map_err(|error| format!("make a directory: {error}"))?;

    let mut command = Command::new("sh");
    command.args(["-ec", PUSH_IMAGE, "push"]).arg(image("busybox")).arg(&reference);
    let output = command.current_dir(&dir).output().map_err(|error| format!("start sh: {error}"))?;
    if output.status.success() { Ok(reference) } else { Err(text(&output.stderr)) }
}

/// Rolls an image out, and returns the downtime.
fn update(cluster: &Cluster, name: &str, address: SocketAddr, image: &str) -> Result<Duration, String> {
    let patch = json!({"spec": {"template": {"spec": {"containers": [{"name": "app", "image": image}]}}}});
    std::thread::scope(|scope| {
        let client = scope.spawn(|| longest_gap(address, image));
        minictl(cluster, &["patch", "deployment", name, "-p", &patch.to_string()])?;
        minictl(cluster, &["rollout", "status", &format!("deployment/{name}")])?;
        client.join().map_err(|_| "the client has panicked".to_owned())?
    })
}

/// Sends requests until the app responds with `wanted`.
fn longest_gap(address: SocketAddr, wanted: &str) -> Result<Duration, String> {
    let start = Instant::now();
    let mut last_response = start;
    let mut longest = Duration::ZERO;
    while start.elapsed() < WAIT_TIMEOUT {
        if let Ok(page) = fetch(address) {
            longest = longest.max(last_response.elapsed());
            last_response = Instant::now();
            if page.contains(wanted) {
                return Ok(longest);
            }
        }
        std::thread::sleep(REQUEST_INTERVAL);
    }

    Err(format!("{address} does not respond with {wanted}"))
}

fn fetch(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;

    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(page)
}

fn minictl(cluster: &Cluster, arguments: &[&str]) -> Result<(), String> {
    let output = cluster.minictl(arguments);
    if output.status.success() { Ok(()) } else { Err(format!("minictl {arguments:?}: {}", text(&output.stderr))) }
}
