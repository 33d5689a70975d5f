//! The `problems` benchmark: how long it takes to list the cluster's problems (lasting failures that the API server
//! diagnoses), and the idle cost of having an alert receiver (`AlarmTarget`).

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use minictl_machine::local::Store;
use minipod_client::{Client, Query};
use minipod_proto::v1::{Namespace, ProblemList, Time};
use minipod_tests::kernel;
use minipod_tests::plane::{ControlPlane, Port};
use minipod_tests::rest::{JSON, RestClient};
use serde_json::{Value as Json, json};

use super::kubernetes_api::{create_all, node};
use super::one_change::{CpuMeter, send};
use super::{millis, percentile, print_measurement};

const TARGETS: &str = "/apis/minipod.dev/v1/alarmtargets";
const PODS: usize = 5_000;
const CRASHING: usize = 1_000;
const PODS_ON_A_NODE: usize = 100;
/// Number of concurrent writes.
const AT_ONCE: usize = 32;
/// Number of lists whose median is reported.
const LISTS: usize = 50;
/// The period over which the idle API server is measured.
const IDLE_PERIOD: Duration = Duration::from_secs(20);
/// The time for which the API server must be quiet before a measurement. It is longer than its evaluation interval.
const QUIET: Duration = Duration::from_secs(3);
/// The nodes exist only as API objects, and must not be considered lost. Problems are reported after seconds instead of
/// minutes.
const FLAGS: [&str; 2] = ["--node-grace=1h", "--problem-haste=120"];

/// Measures an empty cluster, and then a full one.
pub async fn run() -> Result<(), String> {
    // A healthy cluster sends no alert, so nothing has to respond here.
    let receiver = TcpListener::bind("127.0.0.1:0").and_then(|listener| Ok((listener.local_addr()?, listener)));
    let (address, _listener) = receiver.map_err(|error| format!("listen for alarms: {error}"))?;
    let url = format!("http://{address}/");

    let empty = MeasuredPlane::start().await?;
    empty.measure_idle("idle").await?;
    empty.add_alarm_target(&url).await?;
    empty.measure_idle("idle_with_target").await?;
    drop(empty);

    let full = MeasuredPlane::start().await?;
    create_all(&full.rest, "/api/v1/nodes", PODS / PODS_ON_A_NODE, node).await?;
    create_all(&full.rest, "/api/v1/namespaces/default/pods", PODS, pod).await?;
    full.report(PODS, false).await?;
    full.measure_lists("healthy", 0).await?;
    full.add_alarm_target(&url).await?;
    full.measure_idle("full_with_target").await?;
    // With a target, the API server would read the crashing pods before the first list.
    send(&full.rest, "DELETE", &format!("{TARGETS}/bench"), JSON, json!({})).await?;
    full.report(CRASHING, true).await?;
    full.measure_lists("crashing", CRASHING).await
}

struct MeasuredPlane {
    plane: ControlPlane,
    rest: RestClient,
    client: Client,
    meter: CpuMeter,
}

impl MeasuredPlane {
    async fn start() -> Result<MeasuredPlane, String> {
        let plane = ControlPlane::start_with(Store::Embedded, Port::Secure, Path::new("."), &FLAGS)?;
        let rest = RestClient::to(plane.admin())?;
        let client = plane.admin().client()?;
        rest.until_ready().await;
        Ok(MeasuredPlane { meter: CpuMeter::of(plane.apiserver_pid())?, plane, rest, client })
    }

    async fn add_alarm_target(&self, url: &str) -> Result<(), String> {
        let metadata = json!({"name": "bench"});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"url": url}});
        send(&self.rest, "POST", "/api/v1/namespaces/kube-system/secrets", JSON, secret).await?;
        let spec = json!({"format": "Alertmanager", "secretName": "bench"});
        let target = json!({"apiVersion": "minipod.dev/v1", "kind": "AlarmTarget", "metadata": metadata, "spec": spec});
        send(&self.rest, "POST", TARGETS, JSON, target).await
    }

    /// Writes the status of the first `count` pods.
    async fn report(&self, count: usize, is_crashing: bool) -> Result<(), String> {
        let patch = json!({"status": status(is_crashing)});
        let write = async |number| {
            let path = format!("/api/v1/namespaces/default/pods/pod-{number}/status");
            send(&self.rest, "PATCH", &path, "application/merge-patch+json", patch.clone()).await
        };
        stream::iter(0..count).map(write).buffer_unordered(AT_ONCE).try_collect().await
    }

    async fn revision(&self) -> Result<i64, String> {
        let list = self.client.list::<Namespace>(&Query::default()).await;
        Ok(list.map_err(|error| error.to_string())?.revision)
    }

    async fn measure_idle(&self, key: &str) -> Result<(), String> {
        self.meter.until_quiet(QUIET).await?;
        let before = self.revision().await?;
        print_measurement(&format!("{key}_cpu_pct"), self.meter.cores_during(IDLE_PERIOD).await? * 100.0);
        print_measurement(&format!("{key}_store_writes"), (self.revision().await? - before) as f64);
        let pss_kb = kernel::pss_kb(self.plane.apiserver_pid()).ok_or("the API server has ended")?;
        print_measurement(&format!("{key}_pss_mb"), pss_kb as f64 / 1024.0);
        Ok(())
    }

    /// The first list has to read the changed pods, and the later ones share its result.
    async fn measure_lists(&self, key: &str, crashing: usize) -> Result<(), String> {
        self.meter.until_quiet(QUIET).await?;
        // The connection is open before the first list.
        self.revision().await?;
        let mut times_ms = Vec::new();
        for _ in 0..=LISTS {
            let began = Instant::now();
            let list = self.client.problems("").await.map_err(|error| error.to_string())?;
            times_ms.push(millis(began.elapsed()));
            check(&list, crashing)?;
        }

        print_measurement(&format!("{key}_first_list_ms"), times_ms.remove(0));
        print_measurement(&format!("{key}_list_p50_ms"), percentile(&mut times_ms, 50));
        Ok(())
    }
}

/// Checks that the list includes the crashing pods, since omitting them would make it look fast.
fn check(list: &ProblemList, crashing: usize) -> Result<(), String> {
    let found: usize = list.problems.iter().map(|problem| problem.count as usize).sum();
    if found == crashing && list.doubts.is_empty() {
        return Ok(());
    }
    Err(format!("the list has {found} pods, want {crashing}: {:?}, {:?}", list.problems.first(), list.doubts))
}

fn pod(number: usize) -> Json {
    let containers = json!([{"name": "app", "image": "minipod.local/busybox"}]);
    let spec = json!({"nodeName": format!("node-{}", number / PODS_ON_A_NODE), "containers": containers});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("pod-{number}")}, "spec": spec})
}

fn status(is_crashing: bool) -> Json {
    let now = Time::from(std::time::SystemTime::now());
    let mut container = json!({"name": "app", "image": "minipod.local/busybox", "ready": !is_crashing});
    if is_crashing {
        container["restartCount"] = 5.into();
        container["state"] = json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 80s restarting"}});
        let ended = json!({"exitCode": 1, "reason": "Error", "startedAt": now, "finishedAt": now});
        container["lastState"] = json!({"terminated": ended});
    } else {
        container["state"] = json!({"running": {"startedAt": now}});
    }

    let ready =
        json!({"type": "Ready", "status": if is_crashing { "False" } else { "True" }, "lastTransitionTime": now});
    json!({"phase": "Running", "startTime": now, "conditions": [ready], "containerStatuses": [container]})
}
