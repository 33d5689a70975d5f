//! Repeatedly rolls out the injected proxy sidecar of `release-proxy.yaml`, under as many requests as the machine can
//! send. Each rollout ("release") overlaps: the new version starts before the old one stops.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread::JoinHandle;

use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::Cluster;
use minipod_tests::{kernel, wait};
use nix::sched::{CloneFlags, setns};

use super::rollouts::apps;
use crate::manual::shell::Shell;

const MIN_REQUESTS: usize = 100_000;
const MIN_RELEASES: usize = 5;
/// With several clients, connections are waiting in the old version's accept queue when it exits.
const CLIENTS: usize = 8;

/// The app is nginx too, because busybox's web server starts a process for each request.
const APP: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: blog, namespace: blog, labels: {app: blog}}
spec:
  containers:
  - name: app
    image: minipod.local/nginx
    imagePullPolicy: Never
    command: [sh, -c, 'echo "$CONFIG" >/etc/nginx/nginx.conf; exec nginx']
    env:
    - name: CONFIG
      value: |
        daemon off;
        events {}
        http { access_log off; default_type text/html; server { listen 8080; return 200 "no proxy"; } }
    readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
"#;

/// Request counts, by response body or error.
type Outcomes = Mutex<BTreeMap<String, usize>>;

/// Sends one request on a new connection, and returns the response body.
fn request(proxy: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(proxy)?;
    let mut answer = String::with_capacity(512);
    stream.set_read_timeout(Some(wait::WAIT_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut answer)?;
    let parts = answer.strip_prefix("HTTP/1.1 200 ").and_then(|rest| rest.rsplit_once('\n'));
    parts.map(|(_, body)| body.to_owned()).ok_or_else(|| io::Error::other(format!("the response is {answer:?}")))
}

/// Sends requests from the network namespace of the process `pid`, as long as `running` has an owner.
fn start_client(pid: u32, proxy: SocketAddr, outcomes: Arc<Outcomes>, running: Weak<()>) -> JoinHandle<()> {
    std::thread::spawn(move || {
        let network = File::open(format!("/proc/{pid}/ns/net")).expect("the process runs");
        setns(network, CloneFlags::CLONE_NEWNET).expect("the thread enters the namespace");
        while running.strong_count() > 0 {
            let outcome = request(proxy).unwrap_or_else(|error| format!("failed: {error}"));
            *outcomes.lock().expect("no client panics").entry(outcome).or_default() += 1;
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn overlap_loses_none_of_100_000_requests() {
    let mut cluster = Cluster::start(&[("node", "2Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("app.yaml", APP);
    shell.output_of(
        "set -e
         minictl image load target/images/nginx.oci.tar
         minictl create namespace blog
         minictl -n blog apply -f app.yaml
         minictl -n blog wait pod/blog --for=condition=Ready --timeout=1m
         minictl -n blog apply -f deploy/examples/release-proxy.yaml
         minictl -n blog rollout status sidecar/proxy",
    );
    let pod = cluster.client().get::<Pod>("blog", "blog").await.expect("the pod");
    let proxy = SocketAddr::new(pod.status().pod_ip.parse().expect("an address"), 8000);
    let agent = cluster.local.daemon("node").expect("the agent").pid();
    let before = apps(&cluster).await;

    let outcomes = Arc::<Outcomes>::default();
    let running = Arc::new(());
    let clients = [(); CLIENTS].map(|()| start_client(agent, proxy, Arc::clone(&outcomes), Arc::downgrade(&running)));
    let so_far = || outcomes.lock().expect("no client panics").clone();
    // Each version serves the clients, and its predecessor exits while they keep sending.
    let until_it_serves_alone = |version: usize| {
        wait::blocking(&format!("version {version} to serve alone"), || {
            let proxies = kernel::containers(pod.uid()).keys().filter(|name| name.starts_with("proxy")).count();
            let has_answered = so_far().contains_key(&format!("proxy version {version}"));
            if has_answered && proxies == 1 { Ok(()) } else { Err(format!("{proxies} proxies, {:?}", so_far())) }
        });
    };
    let mut version = 1;
    until_it_serves_alone(version);
    while version <= MIN_RELEASES || so_far().values().sum::<usize>() < MIN_REQUESTS {
        version += 1;
        shell.output_of(&format!(
            "sed 's/$version 1/$version {version}/' deploy/examples/release-proxy.yaml | minictl -n blog apply -f - &&
             minictl -n blog rollout status sidecar/proxy"
        ));
        until_it_serves_alone(version);
    }
    drop(running);
    for client in clients {
        client.join().expect("no client panics");
    }

    let all = so_far();
    println!("{all:#?}");
    assert_eq!(all.len(), version, "each request gets the response of one of the versions");
    assert_eq!(apps(&cluster).await, before);
    cluster.local.stop().expect("taken down");
}
