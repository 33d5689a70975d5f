//! The test fixture for guarded rollouts (`release` in the API), which roll back automatically on failure: a cluster
//! with one guarded Deployment, and simulated nodes on which a pod's image name determines its behaviour.

use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind, Resource,
    releases::{ReleasePhase, ReleaseVerdict},
    v1::{Pod, Time},
};
use serde_json::{Value as Json, json};

use crate::fake::Cluster;

pub const GUARD: &str = "minipod.dev/release: Guarded, minipod.dev/release-enforced: 'true'";
/// This probe takes 7 s to fail.
pub const READINESS: &str = "readinessProbe: {exec: {command: [a]}, periodSeconds: 2}";
pub const DEADLINE_S: i64 = 40;
const NODES: &str = "kind: Node\nmetadata: {name: one}\nstatus: {conditions: [{type: Ready, status: 'True'}]}\n---\n\
    kind: Node\nmetadata: {name: two}\nstatus: {conditions: [{type: Ready, status: 'True'}]}";
pub const CONFIG_MAP: &str = "kind: ConfigMap\nmetadata: {name: settings}\ndata: {acts: good}";

pub struct World {
    pub cluster: Cluster,
    /// New pods go to this node.
    pub node: &'static str,
    /// While this is true, image pulls fail for new pods.
    pub is_registry_down: bool,
    /// The pods whose image was pulled, with their start time in seconds.
    started: Vec<(String, i64)>,
    /// The lowest number of ready pods with a good image seen so far.
    pub fewest_good: usize,
}

impl World {
    /// A Deployment that was just created. The arguments are fields in YAML.
    pub fn new(annotations: &str, spec: &str, container: &str) -> World {
        World::beside(CONFIG_MAP, annotations, spec, container)
    }

    /// As [`World::new`], with another object in place of the ConfigMap `settings`.
    pub fn beside(other: &str, annotations: &str, spec: &str, container: &str) -> World {
        let pod = format!("{{terminationGracePeriodSeconds: 3, containers: [{{name: c, {container}}}]}}");
        let deployment = format!(
            "kind: Deployment\nmetadata: {{name: a, annotations: {{{annotations}}}}}\nspec: {{{spec}, \
             progressDeadlineSeconds: {DEADLINE_S}, selector: {{matchLabels: {{app: a}}}}, \
             template: {{metadata: {{labels: {{app: a}}}}, spec: {pod}}}}}"
        );
        let cluster = Cluster::with(&format!("{NODES}\n---\n{other}\n---\n{deployment}"));
        World { cluster, node: "one", is_registry_down: false, started: Vec::new(), fewest_good: 0 }
    }

    /// A Deployment whose first rollout, with the image `good`, is complete.
    pub fn released(spec: &str) -> World {
        let mut world = World::new(GUARD, spec, &format!("image: good, {READINESS}"));
        world.run_until(ReleasePhase::Released);
        world.fewest_good = usize::MAX;
        world
    }

    pub fn patch(&mut self, patch: &str) -> &mut World {
        self.cluster.patch("Deployment a", patch);
        self
    }

    /// Gives the container another image, and a readiness probe.
    pub fn release(&mut self, image: &str) -> &mut World {
        self.patch(&format!("spec: {{template: {{spec: {{containers: [{{name: c, image: {image}, {READINESS}}}]}}}}}}"))
    }

    pub fn verdict(&self) -> ReleaseVerdict {
        verdict_in(&self.cluster).expect("a verdict")
    }

    pub fn condition(&self, kind: &str) -> Json {
        condition_of(&self.cluster.all("Deployment")[0], kind)
    }

    /// The images of all pods, sorted.
    pub fn images(&self) -> String {
        let column = self.cluster.column("Pod", "/spec/containers/0/image");
        let mut images: Vec<&str> = column.split_whitespace().collect();
        images.sort_unstable();
        images.join(" ")
    }

    pub fn pods(&self) -> Vec<Pod> {
        let listed = self.cluster.context().view.list(Kind::Pod, "");
        listed.iter().filter_map(|object| object.as_pod().cloned()).collect()
    }

    /// Runs until the rollout reaches `phase`, and returns the elapsed seconds.
    #[track_caller]
    pub fn run_until(&mut self, phase: ReleasePhase) -> i64 {
        for second in 0..400 {
            if self.verdict().phase == phase {
                return second;
            }
            self.run(1);
        }
        panic!("not {phase:?}: {:?} with {}", self.verdict(), self.images());
    }

    pub fn run(&mut self, seconds: i64) -> &mut World {
        for _ in 0..seconds {
            self.pods().iter().for_each(|pod| self.report(pod));
            self.cluster.pass(1);
            let is_good = |pod: &&Pod| pod.condition_true("Ready") && self.behaviour(pod).starts_with("good");
            self.fewest_good = self.fewest_good.min(self.pods().iter().filter(is_good).count());
        }
        self
    }

    /// The name of the image, or the content of the pod's ConfigMap.
    fn behaviour(&self, pod: &Pod) -> String {
        let container = &pod.spec().containers[0];
        let named = container.env_from.iter().find_map(|source| source.config_map_ref.as_ref());
        let map =
            named.and_then(|map| self.cluster.context().view.get(Kind::ConfigMap, &format!("default/{}", map.name)));
        map.map_or_else(|| container.image.clone(), |map| text(&map.to_json()["data"]["acts"]).to_owned())
    }

    /// Reports a pod as its node would.
    fn report(&mut self, pod: &Pod) {
        let now = self.cluster.context().now;
        let node = self.cluster.context().view.get(Kind::Node, pod.node_name().unwrap_or(self.node));
        if pod.is_terminal() || !node.is_some_and(|node| node.as_node().is_some_and(|node| node.is_ready())) {
            return;
        }

        let mut behaviour = self.behaviour(pod);
        let is_known = |(name, _): &(String, i64)| name == pod.name();
        if !self.started.iter().any(is_known) {
            let others = self.pods().into_iter().filter(|other| other.node_name().is_some());
            let placed: Vec<Pod> = others.collect();
            let siblings = placed.iter().filter(|other| self.behaviour(other) == behaviour).count();
            if behaviour == "huge" || (behaviour == "good-one-per-node" && placed.len() >= 4) {
                let refusal = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "Insufficient memory"});
                return self.store(pod, &json!({"status": {"phase": "Pending", "conditions": [refusal]}}));
            } else if self.is_registry_down {
                behaviour = "absent".to_owned();
            } else {
                let is_last = behaviour == "good-but-the-third" && siblings == 2;
                self.started.push((pod.name().to_owned(), now.seconds));
                self.started.extend(is_last.then(|| (format!("{} fails", pod.name()), 0)));
            }
        }

        if self.started.iter().any(|(name, _)| *name == format!("{} fails", pod.name())) {
            behaviour = "exits".to_owned();
        }

        let start = self.started.iter().find(|entry| is_known(entry)).map_or(now.seconds, |(_, start)| *start);
        let status = status_of(&behaviour, pod, Time::from_unix(start, 0), now);
        self.store(pod, &json!({"spec": {"nodeName": pod.node_name().unwrap_or(self.node)}, "status": status}));
    }

    fn store(&mut self, pod: &Pod, patch: &Json) {
        let status = serde_json::from_value(patch["status"].clone()).expect("a status");
        if *pod.status() != status {
            // A merge patch replaces each list.
            self.cluster.patch(&format!("Pod {}", pod.name()), &patch.to_string());
        }
    }
}

fn status_of(behaviour: &str, pod: &Pod, start: Time, now: Time) -> Json {
    let age_s = now.seconds - start.seconds;
    let runs = |ready: bool| json!({"name": "c", "ready": ready, "state": {"running": {"startedAt": start}}});
    let waits = |reason: &str| json!({"name": "c", "state": {"waiting": {"reason": reason, "message": "details"}}});
    let crashed = |name: &str, reason: &str, code: i32, restarts: i64| {
        json!({"name": name, "restartCount": restarts, "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"reason": reason, "exitCode": code, "message": "a secret of the log"}}})
    };

    // The first restart is immediate, and the second one comes after 10 s.
    let restarts = |since_s: i64| (age_s - since_s).min(1) + i64::from(age_s - since_s > 10);
    let mut inits = Vec::new();
    let container = match (behaviour, age_s) {
        ("absent", _) => waits("ImagePullBackOff"),
        ("misconfigured", _) => waits("CreateContainerConfigError"),
        ("awaits-upload", ..100) => waits("AwaitingUpload"),
        ("awaits-upload", ..102) | ("unmounted", _) => {
            json!({"name": "c", "state": {"waiting": {"reason": "ContainerCreating"}}})
        }
        ("good-but-reported-late", ..2) => {
            json!({"name": "c", "state": {"running": {"startedAt": start.plus_seconds(-1)}}})
        }
        ("bad-init", _) => {
            inits.push(crashed("init", "Error", 1, restarts(0)));
            waits("PodInitializing")
        }
        ("evicted", 1..) => {
            return json!({"phase": "Failed", "reason": "Evicted", "message": "its emptyDir is full", "conditions": []});
        }
        ("never-ready" | "evicted", _) | ("gives-up", 5..) => runs(false),
        ("exits", 2..) | ("recovers", 2..20) => crashed("c", "Error", 1, restarts(2)),
        ("recovers", 20..) => {
            let mut status = crashed("c", "Error", 1, 3);
            (status["state"], status["ready"]) = (runs(true)["state"].clone(), true.into());
            status
        }
        ("leaks", 3..) => crashed("c", "OOMKilled", 137, restarts(3)),
        // Its liveness probe has failed after 12 s, and it ignores SIGTERM.
        ("hangs", 15..) => crashed("c", "Error", 137, restarts(15)),
        _ => runs(true),
    };
    let status = if container["ready"] == true { "True" } else { "False" };
    let same = pod.condition("Ready").filter(|ready| ready.status == status);
    let since = same.and_then(|ready| ready.last_transition_time).unwrap_or(now);
    json!({"phase": "Running", "containerStatuses": [container], "initContainerStatuses": inits,
        "conditions": [{"type": "Ready", "status": status, "lastTransitionTime": since},
            {"type": "Initialized", "status": "True", "lastTransitionTime": start}]})
}

pub fn verdict_in(cluster: &Cluster) -> Option<ReleaseVerdict> {
    ReleaseVerdict::of(cluster.context().view.get(Kind::Deployment, "default/a")?.meta())
}

fn condition_of(deployment: &Json, kind: &str) -> Json {
    let mut conditions = elements(&deployment["status"]["conditions"]).iter();
    conditions.find(|condition| condition["type"] == kind).cloned().unwrap_or_default()
}

/// The result of `kubectl rollout status`, and the health in Argo CD: `None` while they wait. Helm 4 and Flux wait at
/// least as long, and fail on the same reason.
pub fn kubectl_succeeds(cluster: &Cluster) -> Option<bool> {
    let deployment = &cluster.all("Deployment")[0];
    let number = |name: &str| deployment["status"][name].as_i64().unwrap_or(0);
    if deployment["metadata"]["generation"] != number("observedGeneration") {
        return None;
    } else if condition_of(deployment, "Progressing")["reason"] == "ProgressDeadlineExceeded" {
        return Some(false);
    }

    let updated = number("updatedReplicas");
    let is_updated = Some(updated) >= deployment["spec"]["replicas"].as_i64() && number("replicas") <= updated;
    (is_updated && number("availableReplicas") >= updated).then_some(true)
}

/// Whether Helm 3 stops waiting. It needs `expected` ready pods in the oldest ReplicaSet with the Deployment's pods.
pub fn helm_succeeds(cluster: &Cluster, expected: i64) -> bool {
    let template = cluster.all("Deployment")[0]["spec"]["template"]["spec"].clone();
    let sets = cluster.all("ReplicaSet").into_iter().filter(|set| set["spec"]["template"]["spec"] == template);
    let oldest = sets.min_by_key(|set| text(&set["metadata"]["creationTimestamp"]).to_owned());
    oldest.is_some_and(|set| set["status"]["readyReplicas"].as_i64().unwrap_or(0) >= expected)
}
