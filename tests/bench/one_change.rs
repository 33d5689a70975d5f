//! The `one-change` benchmark: the API server's CPU time for updating one object, with N and with 10 × N objects of its
//! kind. `docs/reference/benchmarks.md` describes the method.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use futures_util::{StreamExt, TryStreamExt, stream};
use minictl_machine::local::Store;
use minipod_proto::v1::ExplainRouteRequest;
use minipod_tests::plane::{ControlPlane, Port};
use minipod_tests::rest::{JSON, RestClient};
use nix::time::ClockId;
use nix::unistd::Pid;
use serde_json::{Value as Json, json};

use super::kubernetes_api::{create_all, node};
use super::print_measurement;

const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
/// The name of the object that changes.
const CHANGED: &str = "object-0";
/// Number of concurrent create requests.
const AT_ONCE: usize = 32;
/// The API server is quiet when it uses less than this share of a core.
const QUIET_CORES: f64 = 0.02;
/// How long the API server must be quiet after a change. Its tasks wait up to 100 ms to batch changes.
const AFTER_CHANGE: Duration = Duration::from_millis(250);
/// How long the API server must be quiet before and after a series of changes.
const AROUND_SERIES: Duration = Duration::from_secs(1);
/// The period over which idle CPU time is measured.
const IDLE_PERIOD: Duration = Duration::from_secs(2);
const QUIET_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub struct Flags {
    /// The kinds whose change is measured; all by default.
    cases: Vec<Case>,
    /// The smaller number of objects. The larger one is ten times this.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..=2000))]
    objects: u16,
    /// How many changes are measured for each number.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    changes: u16,
}

/// An object that changes, and the objects around it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Case {
    /// A label of a bound claim, among PersistentVolumes.
    Claim,
    /// The port of a Service, among Services with selectors.
    Service,
    /// The path of an Ingress, among Ingresses that each have a host and a Service.
    Ingress,
    /// The replicas of a Deployment, among Deployments that each have a pod.
    Deployment,
}

/// Measures each case in a control plane of its own.
pub async fn run(flags: &Flags) -> Result<(), String> {
    print_measurement("objects", flags.objects.into());
    for case in if flags.cases.is_empty() { Case::value_variants() } else { &flags.cases } {
        measure(*case, flags).await.map_err(|error| format!("{}: {error}", case.key()))?;
    }
    Ok(())
}

async fn measure(case: Case, flags: &Flags) -> Result<(), String> {
    let plane = ControlPlane::start_with(Store::Embedded, Port::Secure, Path::new("."), &["--node-grace=1h"])?;
    let rest = RestClient::to(plane.admin())?;
    let meter = CpuMeter::of(plane.apiserver_pid())?;
    let few = usize::from(flags.objects);
    let changes = usize::from(flags.changes);
    rest.until_ready().await;
    if case == Case::Deployment {
        // The nodes exist only as API objects. Each fits 110 pods.
        create_all(&rest, "/api/v1/nodes", few / 10 + 1, node).await?;
    }

    let mut costs_us = Vec::new();
    let mut step = 0;
    for (suffix, numbers) in [("", 0..few), ("_10x", few..10 * few)] {
        let count = numbers.end;
        create(&rest, case, numbers).await?;
        meter.until_quiet(AROUND_SERIES).await?;
        // The first change fills caches, and does not count.
        step += 1;
        change(&rest, case, step).await?;
        meter.until_quiet(AROUND_SERIES).await?;
        let idle_cores = meter.cores_during(IDLE_PERIOD).await?;

        let began = Instant::now();
        let cpu_before_s = meter.cpu_s()?;
        for _ in 0..changes {
            step += 1;
            change(&rest, case, step).await?;
            // Otherwise one reconcile pass could handle several changes.
            meter.until_quiet(AFTER_CHANGE).await?;
        }
        meter.until_quiet(AROUND_SERIES).await?;
        let cpu_s = meter.cpu_s()? - cpu_before_s - idle_cores * began.elapsed().as_secs_f64();
        check_effect(&plane, case, count, step).await?;

        let cost_us = cpu_s * 1e6 / changes as f64;
        print_measurement(&format!("{}{suffix}_cpu_us", case.key()), cost_us);
        print_measurement(&format!("{}{suffix}_idle_cpu_pct", case.key()), idle_cores * 100.0);
        costs_us.push(cost_us);
    }

    print_measurement(&format!("{}_ratio", case.key()), costs_us[1] / costs_us[0]);
    Ok(())
}

impl Case {
    /// The prefix of the result keys.
    fn key(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The objects with this number, each with the path of its collection.
    fn objects(self, number: usize) -> Vec<(&'static str, Json)> {
        let name = format!("object-{number}");
        match self {
            Case::Claim if number == 0 => vec![(VOLUMES, volume(&name)), (CLAIMS, claim(&name))],
            Case::Claim => vec![(VOLUMES, volume(&name))],
            Case::Service => vec![(SERVICES, service(&name))],
            Case::Ingress => vec![(SERVICES, service(&name)), (INGRESSES, ingress(&name))],
            Case::Deployment => vec![(DEPLOYMENTS, deployment(&name))],
        }
    }

    /// The collection of the object that changes, and the merge patch of one step.
    fn patch(self, step: usize) -> (&'static str, Json) {
        match self {
            Case::Claim => (CLAIMS, json!({"metadata": {"labels": {"step": step.to_string()}}})),
            Case::Service => (SERVICES, json!({"spec": {"ports": [{"port": 1000 + step}]}})),
            Case::Ingress => (INGRESSES, json!({"spec": {"rules": [rule(CHANGED, step)]}})),
            Case::Deployment => (DEPLOYMENTS, json!({"spec": {"replicas": replicas(step)}})),
        }
    }
}

async fn create(rest: &RestClient, case: Case, numbers: Range<usize>) -> Result<(), String> {
    let objects = stream::iter(numbers.flat_map(|number| case.objects(number)));
    objects.map(|(path, object)| send(rest, "POST", path, JSON, object)).buffer_unordered(AT_ONCE).try_collect().await
}

async fn change(rest: &RestClient, case: Case, step: usize) -> Result<(), String> {
    let (collection, patch) = case.patch(step);
    send(rest, "PATCH", &format!("{collection}/{CHANGED}"), "application/merge-patch+json", patch).await
}

pub async fn send(rest: &RestClient, method: &str, path: &str, media_type: &str, body: Json) -> Result<(), String> {
    match rest.send(method, path, media_type, body.to_string()).await? {
        (200 | 201, _) => Ok(()),
        other => Err(format!("{method} {path}: {other:?}")),
    }
}

/// Fails unless the API server acts on the objects, because changing an object that it ignores would look cheap.
async fn check_effect(plane: &ControlPlane, case: Case, count: usize, step: usize) -> Result<(), String> {
    let rest = RestClient::to(plane.admin())?;
    let (things, found, wanted) = match case {
        Case::Claim => {
            let claims = list(&rest, CLAIMS).await?;
            ("bound claims", claims.iter().filter(|claim| claim["status"]["phase"] == "Bound").count(), 1)
        }
        Case::Service => {
            let slices = list(&rest, &format!("{SLICES}?labelSelector=kubernetes.io/service-name!=kubernetes")).await?;
            ("EndpointSlices", slices.len(), count)
        }
        Case::Ingress => {
            let url = format!("http://{CHANGED}.example/step-{step}");
            let request = ExplainRouteRequest { namespace: "default".to_owned(), url, ..Default::default() };
            let explained = plane.admin().client()?.explain_route(request).await;
            let stages = explained.map_err(|error| error.to_string())?.steps;
            (
                "routes for the new path",
                stages.iter().filter(|stage| stage.name == "route" && !stage.is_wrong).count(),
                1,
            )
        }
        Case::Deployment => {
            let pods = list(&rest, &format!("{PODS}?fieldSelector=spec.nodeName!=")).await?;
            ("bound pods", pods.len(), count - 1 + replicas(step))
        }
    };
    if found == wanted { Ok(()) } else { Err(format!("there are {found} {things}, want {wanted}")) }
}

async fn list(rest: &RestClient, path: &str) -> Result<Vec<Json>, String> {
    let (status, body) = rest.send("GET", path, JSON, String::new()).await?;
    let mut list: Json = serde_json::from_slice(&body).map_err(|error| format!("GET {path}: {status}: {error}"))?;
    list["items"].as_array_mut().map(std::mem::take).ok_or_else(|| format!("GET {path}: {list}"))
}

/// Reads the CPU time of one process. The ticks in /proc are too coarse for one change.
pub struct CpuMeter(ClockId);

impl CpuMeter {
    pub fn of(pid: u32) -> Result<CpuMeter, String> {
        let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(pid.cast_signed()));
        clock.map(CpuMeter).map_err(|error| format!("find the CPU clock of the API server: {error}"))
    }

    fn cpu_s(&self) -> Result<f64, String> {
        let time = self.0.now().map_err(|error| format!("read the CPU time of the API server: {error}"))?;
        Ok(Duration::from(time).as_secs_f64())
    }

    /// Waits for `span`, and returns the share of a core that the process has used meanwhile.
    pub async fn cores_during(&self, span: Duration) -> Result<f64, String> {
        let began = Instant::now();
        let before_s = self.cpu_s()?;
        tokio::time::sleep(span).await;
        Ok((self.cpu_s()? - before_s) / began.elapsed().as_secs_f64())
    }

    pub async fn until_quiet(&self, span: Duration) -> Result<(), String> {
        let began = Instant::now();
        while self.cores_during(span).await? > QUIET_CORES {
            if began.elapsed() > QUIET_TIMEOUT {
                return Err(format!("the API server is still busy after {} s", QUIET_TIMEOUT.as_secs()));
            }
        }
        Ok(())
    }
}

fn volume(name: &str) -> Json {
    let spec = json!({
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "disks",
        "hostPath": {"path": format!("/mnt/{name}")},
    });
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
}

fn claim(name: &str) -> Json {
    let resources = json!({"requests": {"storage": "1Gi"}});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "disks", "resources": resources});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec})
}

fn service(name: &str) -> Json {
    let spec = json!({"selector": {"app": name}, "ports": [{"port": 80}]});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

fn ingress(name: &str) -> Json {
    let spec = json!({"ingressClassName": minipod_routing::CLASS, "rules": [rule(name, 0)]});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name}, "spec": spec})
}

fn rule(name: &str, step: usize) -> Json {
    let backend = json!({"service": {"name": name, "port": {"number": 80}}});
    let path = json!({"path": format!("/step-{step}"), "pathType": "Prefix", "backend": backend});
    json!({"host": format!("{name}.example"), "http": {"paths": [path]}})
}

fn deployment(name: &str) -> Json {
    // Without a grace period, a deleted pod disappears even though no agent terminates it.
    let pod =
        json!({"terminationGracePeriodSeconds": 0, "containers": [{"name": "app", "image": "minipod.local/busybox"}]});
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": pod});
    let spec = json!({"replicas": replicas(0), "selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec})
}

/// The Deployment alternately scales up and down.
fn replicas(step: usize) -> usize {
    1 + step % 2
}
