//! The part of the `access` benchmark that measures the CPU cost of scraping metrics from a node with 250 pods.

use std::time::Duration;

use minipod_tests::cluster::{Cluster, pod};
use minipod_tests::kernel;
use minipod_tests::rest::RestClient;
use minipod_tests::target::Target;

use super::pods::dense_node;
use super::{TICKS_PER_S, print_measurement};

const PODS: usize = 250;
/// Number of scrapes. The kernel counts CPU time in steps of 10 ms, so the average is exact to 0.25 ms.
const ROUNDS: u32 = 40;

/// The first row lists the endpoints that kube-prometheus scrapes together, and the second the one for metrics-server.
const SCRAPES: [(&str, &[&str]); 3] = [
    ("scrape", &["metrics", "metrics/cadvisor", "metrics/probes"]),
    ("scrape_resource", &["metrics/resource"]),
    ("scrape_summary", &["stats/summary"]),
];

/// The probe runs once at the start, and so not during the measurement.
const POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec:
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sleep, infinity]
    resources: {limits: {cpu: 200m, memory: 64Mi}}
    startupProbe: {exec: {command: ['true']}, periodSeconds: 1, timeoutSeconds: 60}
";

pub async fn run() -> Result<(), String> {
    let mut cluster = dense_node().await;
    let measured = measure(&mut cluster).await;
    cluster.local.stop().map_err(|error| error.to_string())?;
    measured
}

async fn measure(cluster: &mut Cluster) -> Result<(), String> {
    for index in 0..PODS {
        cluster.create(pod(&POD.replace("NAME", &format!("scraped-{index}")))).await;
    }
    if !cluster.minictl(&["wait", "pods", "--all", "--for=condition=Ready", "--timeout=5m"]).status.success() {
        return Err("not all pods have become ready".to_owned());
    }

    let kubeconfig = cluster.local.admin_kubeconfig();
    let api = RestClient::to(&Target::read(&kubeconfig)?)?;
    let get = async |page: &str| match api
        .send("GET", &format!("/api/v1/nodes/node/proxy/{page}"), "*/*", String::new())
        .await?
    {
        (200, body) => Ok(String::from_utf8_lossy(&body).into_owned()),
        other => Err(format!("{page}: {other:?}")),
    };
    let shown = get("metrics/cadvisor").await?.matches("container_memory_rss{container=\"app\"").count();
    if shown != PODS {
        return Err(format!("the page has {shown} containers, and not {PODS}"));
    }

    let daemons = ["node", "apiserver"].map(|name| cluster.local.daemon(name).expect("it runs").pid());
    let cpu_ms = || daemons.map(|pid| kernel::cpu_ticks(pid).expect("it lives") as f64 * 1000.0 / TICKS_PER_S);
    for (key, pages) in SCRAPES {
        let [agent_before, server_before] = cpu_ms();
        for _ in 0..ROUNDS {
            // Real scrapes are not back to back.
            tokio::time::sleep(Duration::from_millis(100)).await;
            for page in pages {
                get(page).await?;
            }
        }

        let [agent, server] = cpu_ms();
        print_measurement(&format!("{key}_{PODS}_cpu_ms"), (agent - agent_before) / f64::from(ROUNDS));
        print_measurement(&format!("{key}_{PODS}_apiserver_cpu_ms"), (server - server_before) / f64::from(ROUNDS));
    }

    Ok(())
}
