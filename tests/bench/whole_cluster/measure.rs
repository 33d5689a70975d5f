//! Measures one side of the `whole-cluster` benchmark, minipod or Kubernetes, from within its "machine" (an isolated
//! set of Linux namespaces). Both sides get the same requests through Kubernetes' HTTP API.

use std::time::{Duration, Instant};

use http_body_util::BodyExt;
use minipod_tests::rest::{JSON, RestClient};
use minipod_tests::wait;
use serde_json::{Value as Json, json};

use super::{Load, churn, machine};
use crate::{millis, percentile, print_measurement};

const PODS: &str = "/api/v1/namespaces/default/pods";
/// The command of each container. It differs from that of the image `minipod.local/pause`.
const APP: &str = "sleep 86400";
/// The minimum delay before each pod start.
const PAUSE: Duration = Duration::from_millis(500);
/// How often the kubelet polls its containers. The delays before pod starts are spread evenly over this period, because
/// equal delays would always hit the same phase.
const KUBELET_PERIOD: Duration = Duration::from_secs(1);
/// How long CPU time is still counted after the last pod start, while events and statuses are being written.
const AFTERMATH: Duration = Duration::from_secs(2);

/// Prints the results for the side that `rest` connects to. Fails unless all `daemons` are still running at the end.
pub async fn run(rest: &RestClient, load: &Load, daemons: &[&str]) -> Result<(), String> {
    let rest_time = Duration::from_secs(load.rest_s);
    let pods = u32::from(load.pods);
    warm_up(rest).await?;
    tokio::time::sleep(rest_time).await;

    let meter = CpuMeter::start()?;
    tokio::time::sleep(rest_time).await;
    let idle_cores = meter.cpu_s()? / meter.elapsed_s();
    let idle_kb = machine::pss_kb();
    let idle_anonymous_kb = machine::anonymous_kb();

    let meter = CpuMeter::start()?;
    let mut times_ms = Vec::new();
    for number in 0..pods {
        tokio::time::sleep(PAUSE + KUBELET_PERIOD * number / pods).await;
        times_ms.push(millis(start_pod(rest, &format!("pod-{number}")).await?));
    }
    tokio::time::sleep(AFTERMATH).await;
    let starts_cpu_s = meter.cpu_s()? - idle_cores * meter.elapsed_s();

    tokio::time::sleep(rest_time).await;
    let loaded_kb = machine::pss_kb();
    check_processes(daemons, load.pods.into())?;
    print_measurement("idle_mb", idle_kb / 1024.0);
    print_measurement("idle_anonymous_mb", idle_anonymous_kb / 1024.0);
    print_measurement("idle_cpu", idle_cores * 100.0);
    print_measurement("start_p50_ms", percentile(&mut times_ms, 50));
    print_measurement("start_cpu_ms", starts_cpu_s * 1000.0 / f64::from(pods));
    print_measurement("pod_kb", (loaded_kb - idle_kb) / f64::from(pods));

    if load.churn_pods > 0 {
        measure_after_churn(rest, load, daemons).await?;
    }
    Ok(())
}

/// Prints the memory of the side when it has no pods again, after many have come and gone.
async fn measure_after_churn(rest: &RestClient, load: &Load, daemons: &[&str]) -> Result<(), String> {
    let began = Instant::now();
    churn::run(rest, load.churn_pods).await?;
    let churn_time = began.elapsed();
    tokio::time::sleep(Duration::from_secs(load.churn_rest_s)).await;

    let used_kb = machine::pss_kb();
    let used_anonymous_kb = machine::anonymous_kb();
    check_processes(daemons, 0)?;
    print_measurement("churn_s", churn_time.as_secs_f64());
    print_measurement("used_mb", used_kb / 1024.0);
    print_measurement("used_anonymous_mb", used_anonymous_kb / 1024.0);
    Ok(())
}

/// Measures the machine's CPU time and the wall-clock time from a common start.
struct CpuMeter {
    began: Instant,
    cpu_before: Duration,
}

impl CpuMeter {
    fn start() -> Result<CpuMeter, String> {
        Ok(CpuMeter { began: Instant::now(), cpu_before: machine::cpu_time()? })
    }

    fn cpu_s(&self) -> Result<f64, String> {
        Ok(machine::cpu_time()?.saturating_sub(self.cpu_before).as_secs_f64())
    }

    fn elapsed_s(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }
}

/// Starts and removes one pod. The node then has its bridge, its cgroups and the unpacked image.
async fn warm_up(rest: &RestClient) -> Result<(), String> {
    rest.until_ready().await;
    until_status(rest, "/api/v1/namespaces/default/serviceaccounts/default", 200).await;
    start_pod(rest, "warm-up").await?;
    let path = format!("{PODS}/warm-up");
    rest.send("DELETE", &path, JSON, String::new()).await?;
    until_status(rest, &path, 404).await;
    Ok(())
}

async fn until_status(rest: &RestClient, path: &str, wanted: u16) {
    let has_status = async || match rest.send("GET", path, JSON, String::new()).await? {
        (status, _) if status == wanted => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until(&format!("{wanted} from {path}"), has_status).await;
}

/// Creates a pod, and returns the time from the request until a watcher sees the pod Ready.
async fn start_pod(rest: &RestClient, name: &str) -> Result<Duration, String> {
    let watch = format!("{PODS}?watch=1&fieldSelector=metadata.name={name}");
    let mut events = rest.open("GET", &watch, JSON, String::new()).await?.into_body();
    let body = pod(name).to_string();
    let began = Instant::now();
    match rest.send("POST", PODS, JSON, body).await? {
        (201, _) => {}
        other => return Err(format!("create the pod {name}: {other:?}")),
    }

    let mut unread = Vec::new();
    let mut last = Vec::new();
    while let Ok(Some(Ok(frame))) = tokio::time::timeout(wait::WAIT_TIMEOUT, events.frame()).await {
        unread.extend(frame.data_ref().into_iter().flatten());
        while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
            last = unread.drain(..=end).collect();
            if is_ready(&last) {
                return Ok(began.elapsed());
            }
        }
    }

    Err(format!("the pod {name} does not become ready; its last event: {}", String::from_utf8_lossy(&last)))
}

/// Whether a watch event shows a ready pod.
fn is_ready(event: &[u8]) -> bool {
    let event: Json = serde_json::from_slice(event).unwrap_or_default();
    let mut conditions = event["object"]["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn pod(name: &str) -> Json {
    let command: Vec<&str> = APP.split(' ').collect();
    let container =
        json!({"name": "app", "image": "minipod.local/busybox", "imagePullPolicy": "Never", "command": command});
    // With a grace period, a deleted pod stays in the API until its node has terminated it.
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [container]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

/// Fails if a daemon or a pod's container is not running, because the side would then look smaller than it is.
fn check_processes(daemons: &[&str], pods: usize) -> Result<(), String> {
    let processes = machine::processes();
    let programs: Vec<&str> =
        processes.iter().filter_map(|process| process.command.split(' ').next()?.rsplit('/').next()).collect();
    if let Some(daemon) = daemons.iter().find(|daemon| !programs.contains(daemon)) {
        return Err(format!("{daemon} has ended"));
    }
    let apps = processes.iter().filter(|process| process.command == APP).count();
    if apps == pods { Ok(()) } else { Err(format!("{apps} containers run, want {pods}")) }
}
