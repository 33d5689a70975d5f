//! Tests guarded rollouts that replace single containers, with a pod that has a proxy, and an app with a volume.

use std::collections::BTreeMap;

use minipod_api_types::image_pins::without_digest;
use minipod_proto::{
    Resource,
    guarded_rollouts::{FailureKind, RolloutPhase},
    in_place::{CONDITION, POD_POOL},
    v1::{Container, ContainerStatus, Pod, ProbeFailure, Time, probe_failure::Outcome},
};
use serde_json::{Value as Json, json};

use super::world::verdict_in;
use crate::fake::{Cluster, node};

/// What a container runs, and since when.
struct Process {
    image: String,
    version: i64,
    since: Time,
}

struct SharedPods {
    cluster: Cluster,
    /// By pod and container.
    processes: BTreeMap<(String, String), Process>,
    /// The name of each container that was started since the first rollout.
    starts: Vec<String>,
    fewest_ready: usize,
}

fn containers(proxy: &str, app: &str) -> Json {
    let probe = json!({"exec": {"command": ["a"]}, "periodSeconds": 2});
    json!([
        {"name": "proxy", "image": proxy, "readinessProbe": probe},
        {"name": "app", "image": app, "volumeMounts": [{"name": "data", "mountPath": "/data"}]},
    ])
}

impl SharedPods {
    fn released(replicas: u32, in_place: bool) -> SharedPods {
        let annotations =
            json!({"minipod.dev/release": "Guarded", "minipod.dev/release-in-place": in_place.to_string()});
        let pod = json!({
            "containers": containers("proxy", "app"),
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        });
        let deployment = json!({
            "kind": "Deployment",
            "metadata": {"name": "a", "annotations": annotations},
            "spec": {
                "replicas": replicas,
                "selector": {"matchLabels": {"app": "a"}},
                "template": {"metadata": {"labels": {"app": "a"}}, "spec": pod},
            },
        });
        let claim = json!({
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "data", "annotations": {minipod_proto::claims::SELECTED_NODE: "one"}},
            "status": {"phase": "Bound"},
        });

        let cluster = Cluster::with(&[node("one", "amd64"), claim.to_string(), deployment.to_string()].join("\n---\n"));
        let mut pods = SharedPods { cluster, processes: BTreeMap::new(), starts: Vec::new(), fewest_ready: 0 };
        pods.run_until(RolloutPhase::Released);
        pods.starts.clear();
        pods.fewest_ready = usize::MAX;
        pods
    }

    fn edit(&mut self, spec: &Json) -> &mut SharedPods {
        self.cluster.patch("Deployment a", &json!({"spec": {"template": {"spec": spec}}}).to_string());
        self
    }

    fn release(&mut self, proxy: &str, app: &str) -> &mut SharedPods {
        self.edit(&json!({"containers": containers(proxy, app)}))
    }

    /// Returns the elapsed seconds.
    #[track_caller]
    fn run_until(&mut self, phase: RolloutPhase) -> i64 {
        for second in 0..300 {
            if verdict_in(&self.cluster).is_some_and(|verdict| verdict.phase == phase) {
                return second;
            }

            self.cluster.pods().iter().for_each(|pod| self.report(pod));
            self.cluster.pass(1);
            let ready = self.cluster.pods().iter().filter(|pod| pod.condition_true("Ready")).count();
            self.fewest_ready = self.fewest_ready.min(ready);
        }
        panic!("not {phase:?}: {:?}", verdict_in(&self.cluster));
    }

    fn report(&mut self, pod: &Pod) {
        if pod.is_terminating() {
            return self.cluster.report_stopped(pod);
        }

        let now = self.cluster.context().now;
        let mut next = pod.clone();
        next.spec_mut().node_name = "one".to_owned();
        let status = next.status_mut();
        status.container_statuses = pod.spec().containers.iter().map(|container| self.run(pod, container)).collect();
        let is_ready = status.container_statuses.iter().all(|container| container.ready);
        "Running".clone_into(&mut status.phase);
        status.observed_generation = pod.meta().generation;
        status.set_condition("Initialized", "True", "", "", now);
        status.set_condition("Ready", if is_ready { "True" } else { "False" }, "", "", now);

        if next != *pod {
            self.cluster.change(&format!("Pod {}", pod.name()), |object| *object = next.into());
        }
    }

    /// Starts the container if it has a new version. It is ready after a second, unless its image says otherwise.
    fn run(&mut self, pod: &Pod, container: &Container) -> ContainerStatus {
        let now = self.cluster.context().now;
        let key = (pod.name().to_owned(), container.name.clone());
        let version = pod.spec().container_version(&container.name);
        if self.processes.get(&key).is_none_or(|process| process.version != version) {
            let image = without_digest(&container.image).to_owned();
            self.starts.push(image.clone());
            self.processes.insert(key.clone(), Process { image, version, since: now });
        }

        let process = &self.processes[&key];
        let status = if process.image == "exits" {
            json!({"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "restartCount": 3,
                "lastState": {"terminated": {"reason": "Error", "exitCode": 1}}})
        } else {
            let is_ready = process.image != "never-ready" && now.seconds > process.since.seconds;
            json!({"state": {"running": {"startedAt": process.since}}, "ready": is_ready})
        };

        let mut status: ContainerStatus = serde_json::from_value(status).expect("a status");
        status.name.clone_from(&container.name);
        if process.image == "never-ready" {
            let failure = ProbeFailure { outcome: Outcome::ExitCode.into(), ..ProbeFailure::default() };
            status.probe_failure = Some(failure);
        }
        status
    }

    fn method(&self) -> String {
        let conditions = self.cluster.all("Deployment")[0]["status"]["conditions"].take();
        let mut conditions = conditions.as_array().into_iter().flatten();
        let condition = conditions.find(|condition| condition["type"] == CONDITION);
        condition.and_then(|condition| condition["message"].as_str()).unwrap_or_default().to_owned()
    }
}

#[test]
fn the_pods_stay_and_get_the_changed_container_one_after_another() {
    let mut pods = SharedPods::released(3, true);
    let names = pods.cluster.names("Pod");

    pods.release("proxy", "app-2").run_until(RolloutPhase::Released);

    assert_eq!(pods.cluster.names("Pod"), names);
    assert_eq!(pods.starts, ["app-2"; 3]);
    assert_eq!(pods.fewest_ready, 2);
    assert_eq!(pods.method(), "revision 2 replaces only container app");
    assert_eq!(
        pods.cluster.column("ReplicaSet", &format!("/metadata/annotations/{}", POD_POOL.replace('/', "~1"))),
        ""
    );
}

#[test]
fn another_change_or_a_deployment_that_has_not_asked_gets_new_pods() {
    let mut asked = SharedPods::released(1, true);
    asked.edit(&json!({"hostname": "shop"})).run_until(RolloutPhase::Released);
    assert_eq!(asked.starts, ["proxy", "app"]);
    assert_eq!(asked.method(), "revision 2 replaces the whole pod, because spec.hostname has changed");

    let mut other = SharedPods::released(1, false);
    other.release("proxy", "app-2").run_until(RolloutPhase::Released);
    assert_eq!(other.starts, ["proxy", "app-2"]);
    assert_eq!(other.method(), "");
}

#[test]
fn a_failed_container_returns_unless_it_may_have_changed_data() {
    let mut pods = SharedPods::released(1, true);
    let name = pods.cluster.names("Pod");

    assert!(pods.release("exits", "app").run_until(RolloutPhase::RolledBack) < 8);
    assert_eq!(pods.starts, ["exits", "proxy"]);

    pods.release("proxy", "exits").run_until(RolloutPhase::Held);
    pods.release("proxy", "app-2").run_until(RolloutPhase::Released);
    assert_eq!(pods.starts, ["exits", "proxy", "exits", "app-2"]);
    assert_eq!(pods.cluster.names("Pod"), name);
}

#[test]
fn a_container_that_stays_unready_returns_after_a_minute() {
    let mut pods = SharedPods::released(1, true);

    let seconds = pods.release("never-ready", "app").run_until(RolloutPhase::RolledBack);

    assert!((60..70).contains(&seconds), "{seconds}");
    assert!(verdict_in(&pods.cluster).expect("a verdict").cause.ends_with("unless it has a startupProbe"));
}

#[test]
fn a_revision_that_admission_refuses_stops_nothing() {
    let mut pods = SharedPods::released(1, true);
    let name = pods.cluster.names("Pod");
    pods.cluster.admission = Some(|_, object| {
        let containers = &object.as_pod()?.spec().containers;
        containers.iter().any(|container| container.image.starts_with("forbidden")).then_some("not allowed")
    });

    pods.release("proxy", "forbidden").run_until(RolloutPhase::RolledBack);

    assert_eq!(verdict_in(&pods.cluster).expect("a verdict").cause_kind, Some(FailureKind::AdmissionRejected));
    assert_eq!((pods.cluster.names("Pod"), pods.starts.len(), pods.fewest_ready), (name, 0, 1));
}

#[test]
fn a_pod_that_is_deleted_during_the_update_is_replaced() {
    let mut pods = SharedPods::released(3, true);
    pods.release("proxy", "app-2");

    for pod in pods.cluster.pods().iter().take(2) {
        pods.cluster.delete(&format!("Pod {}", pod.name()));
    }
    pods.run_until(RolloutPhase::Released);

    let images = pods.cluster.column("Pod", "/spec/containers/1/image");
    assert_eq!(images.split(' ').map(without_digest).collect::<Vec<_>>(), ["app-2"; 3]);
}
