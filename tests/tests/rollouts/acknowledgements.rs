//! A stalled node agent delays both the stop signal of a deleted endpoint and the end of an observation period.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::{DeleteOptions, Query};
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::{kernel, wait};

use super::output_of;
use super::visitor::fetch;

const NODES: [&str; 3] = ["node-a", "node-b", "node-c"];
/// A pod drains this long if no acknowledgement arrives.
const DRAIN_LIMIT: Duration = Duration::from_secs(15);
const DNS_TTL: Duration = Duration::from_secs(5);

/// A server that responds with its pod's name, and closes its port at SIGTERM.
fn pod_spec(node: &str) -> String {
    format!(
        "{{nodeSelector: {{kubernetes.io/hostname: {node}}}, containers: [{{name: web, image: minipod.local/busybox, \
         imagePullPolicy: Never, command: [sh, -c, 'trap exit TERM; hostname >/tmp/index.html; \
         httpd -f -p 8080 -h /tmp & wait']}}]}}"
    )
}

/// Creates a Service with the pods `APP-old` and `APP-new` on the first node, and returns their addresses.
async fn create_app(cluster: &Cluster, app: &str, service_fields: &str) -> Vec<String> {
    let spec = format!("{{selector: {{app: {app}}}, {service_fields}}}");
    cluster.create_all(&format!("apiVersion: v1\nkind: Service\nmetadata: {{name: {app}}}\nspec: {spec}")).await;

    let mut addresses = Vec::new();
    for name in [format!("{app}-old"), format!("{app}-new")] {
        let metadata = format!("{{name: {name}, labels: {{app: {app}}}}}");
        let spec = pod_spec(NODES[0]);
        cluster.create_all(&format!("apiVersion: v1\nkind: Pod\nmetadata: {metadata}\nspec: {spec}")).await;
        addresses.push(cluster.until_phase(&name, "Running").await.status().pod_ip.clone());
    }
    addresses
}

fn set_stalled(cluster: &mut Cluster, node: &str, is_stalled: bool) {
    cluster.local.daemon(node).expect("the agent").pause(is_stalled);
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_and_rollouts_wait_for_a_stalled_node_and_for_dns_caches() {
    let mut cluster = Cluster::start(&[(NODES[0], "1Gi"), (NODES[1], "1Gi")]).await;
    cluster
        .create_all(&format!(
            "apiVersion: apps/v1
kind: Deployment
metadata: {{name: guarded, annotations: {{minipod.dev/release: Guarded, minipod.dev/release-watch: 6s}}}}
spec:
  selector: {{matchLabels: {{app: guarded}}}}
  template: {{metadata: {{labels: {{app: guarded}}}}, spec: {}}}",
            pod_spec(NODES[1])
        ))
        .await;

    a_headless_endpoint_outlives_its_dns_records(&cluster).await;
    no_request_through_a_stalled_node_is_lost(&mut cluster, 1).await;
    a_crash_on_a_stalled_node_fails_the_rollout(&mut cluster).await;
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn several_api_servers_share_their_nodes_acknowledgements() {
    let nodes = NODES.map(|name| NodeOptions::with_memory(name, "1Gi"));
    let mut cluster = Cluster::start_with(Options { apiservers: 3, ..Options::new(bin_dir(), nodes.into()) }).await;

    for node in [1, 2] {
        no_request_through_a_stalled_node_is_lost(&mut cluster, node).await;
    }
    cluster.local.stop().expect("taken down");
}

async fn a_headless_endpoint_outlives_its_dns_records(cluster: &Cluster) {
    let addresses = create_app(cluster, "db", "clusterIP: None").await;
    wait::until("both pods in DNS", async || {
        let records = cluster.exec("db-new", "web", &["nslookup", "-type=a", "db.default.svc.cluster.local"]).await?;
        if addresses.iter().all(|address| records.contains(address)) { Ok(()) } else { Err(records) }
    })
    .await;

    let began = Instant::now();
    cluster.delete("db-old").await;
    assert!(began.elapsed() > DNS_TTL, "a client may still have had the address");

    let began = Instant::now();
    cluster.delete("db-new").await;
    assert!(began.elapsed() < DRAIN_LIMIT, "the last endpoint has nothing to wait for");
}

async fn no_request_through_a_stalled_node_is_lost(cluster: &mut Cluster, node: u16) {
    let app = format!("web{node}");
    let old = format!("{app}-old");
    let port = 30_080 + node;
    let node = usize::from(node);
    create_app(cluster, &app, &format!("type: NodePort, ports: [{{port: 8080, nodePort: {port}}}]")).await;

    let address_on = |node| SocketAddr::from((cluster.local.names().node_ip(node), port));
    let address = address_on(node);
    for (address, pod) in [(address_on(0), &old), (address, &old), (address, &format!("{app}-new"))] {
        wait::until_true(&format!("{pod} at {address}"), || fetch(address) == *pod).await;
    }

    set_stalled(cluster, NODES[node], true);
    cluster.client().delete::<Pod>("default", &old, &DeleteOptions::default()).await.expect("a deletion");
    let began = Instant::now();
    wait::stays("the service of the old pod", Duration::from_secs(4), async || {
        let response = fetch(address);
        if response.starts_with(&app) { Ok(()) } else { Err(response) }
    })
    .await;
    assert!(cluster.pod(&old).await.is_ok(), "the stalled node still routes to the old pod");

    set_stalled(cluster, NODES[node], false);
    cluster.until_gone(&old).await;
    assert!(began.elapsed() < DRAIN_LIMIT, "the acknowledgement must end the drain");
    assert_eq!(fetch(address), format!("{app}-new"));
}

async fn a_crash_on_a_stalled_node_fails_the_rollout(cluster: &mut Cluster) {
    output_of(cluster, &["rollout", "status", "deployment/guarded"]);
    let good = until_ready_pod_besides(cluster, "").await;
    output_of(cluster, &["rollout", "restart", "deployment/guarded"]);
    let bad = until_ready_pod_besides(cluster, good.name()).await;

    set_stalled(cluster, NODES[1], true);
    let pid = kernel::containers(bad.uid())["web"].pid;
    assert!(Command::new("kill").args(["-KILL", &pid.to_string()]).status().expect("kill starts").success());

    wait::stays("the good pod", Duration::from_secs(8), async || {
        let pod = cluster.pod(good.name()).await?;
        if pod.is_terminating() { Err("it was deleted".to_owned()) } else { Ok(()) }
    })
    .await;

    set_stalled(cluster, NODES[1], false);
    wait::until("the rollback", async || {
        let deployment = cluster.client().get_object(Kind::Deployment, "default", "guarded").await.expect("it exists");
        match GuardVerdict::of(deployment.meta()).expect("a readable record").map(|verdict| verdict.phase) {
            Some(RolloutPhase::RolledBack) => Ok(()),
            phase => Err(format!("{phase:?}")),
        }
    })
    .await;
    assert!(!cluster.pod(good.name()).await.expect("the good pod").is_terminating());
}

async fn until_ready_pod_besides(cluster: &Cluster, other: &str) -> Pod {
    let query = Query::namespace("default").with_labels("app=guarded");
    wait::until("a ready pod", async || {
        let pods = cluster.client().list::<Pod>(&query).await.expect("a list").items;
        pods.into_iter().find(|pod| pod.name() != other && pod.condition_true("Ready")).ok_or("none")
    })
    .await
}
