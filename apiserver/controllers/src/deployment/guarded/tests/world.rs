//! The test fixture for guarded rollouts (`release` in the API), which roll back automatically on failure: a cluster
//! with one guarded Deployment, and simulated nodes on which the build that a pod gets determines its behaviour.

use std::{collections::BTreeMap, net::Ipv4Addr};

use minipod_api_types::{
    image_pins::without_digest,
    revision_record::{REQUEST, is_superseded, plain_template},
};
use minipod_decisions::node_queries::NodeQueryErrorKind;
use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind, Resource,
    guarded_rollouts::{GuardVerdict, RolloutPhase},
    v1::{Pod, Time},
};
use serde_json::{Value as Json, json};

use crate::fake::{Cluster, LocalImage, node};

pub const GUARD: &str = "minipod.dev/release: Guarded";
/// This probe takes 7 s to fail.
pub const READINESS: &str = "readinessProbe: {exec: {command: [a]}, periodSeconds: 2}";
pub const RECREATE: &str = "replicas: 1, strategy: {type: Recreate}";
pub const CLAIM: &str = "spec: {template: {spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}}}";
pub const DEADLINE_S: i64 = 40;
pub const CONFIG_MAP: &str = "kind: ConfigMap\nmetadata: {name: settings}\ndata: {acts: good}";

struct StartedPod {
    at: Time,
    image: LocalImage,
    ip: Ipv4Addr,
    /// Whether it exits, although other pods of its build work.
    fails_alone: bool,
}

pub struct World {
    pub cluster: Cluster,
    /// New pods go to this node.
    pub node: &'static str,
    /// Builds that behave like others for now, for example because their database is down.
    pub behaviours: BTreeMap<&'static str, &'static str>,
    /// While this is true, requests to the registry fail.
    pub is_registry_down: bool,
    /// The value of `is_registry_down` that the registry last got.
    was_registry_down: bool,
    /// The pods whose image was pulled, by name.
    started: BTreeMap<String, StartedPod>,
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
        let cluster =
            Cluster::with(&[node("one", "amd64"), node("two", "amd64"), other.to_owned(), deployment].join("\n---\n"));
        World {
            cluster,
            node: "one",
            behaviours: BTreeMap::new(),
            is_registry_down: false,
            was_registry_down: false,
            started: BTreeMap::new(),
            fewest_good: 0,
        }
    }

    /// A Deployment whose first rollout, with the image `good`, is complete.
    pub fn released(spec: &str) -> World {
        let mut world = World::new(GUARD, spec, &format!("image: good, {READINESS}"));
        world.run_until(RolloutPhase::Released);
        world.fewest_good = usize::MAX;
        world
    }

    pub fn patch(&mut self, patch: &str) -> &mut World {
        self.update_registry();
        self.cluster.patch("Deployment a", patch);
        self
    }

    /// Gives the container another image, and a readiness probe.
    pub fn release(&mut self, image: &str) -> &mut World {
        self.patch(&format!("spec: {{template: {{spec: {{containers: [{{name: c, image: {image}, {READINESS}}}]}}}}}}"))
    }

    /// Returns to the revision of a ReplicaSet in one write, as `rollout undo` does.
    pub fn undo_to(&mut self, set: &str) -> &mut World {
        let set = self.cluster.all("ReplicaSet").into_iter().find(|other| other["metadata"]["name"] == set);
        let set = set.expect("the ReplicaSet");
        let annotations = json!({REQUEST: set["metadata"]["annotations"][REQUEST]});
        let template = plain_template(&set["spec"]["template"]);
        self.patch(&json!({"metadata": {"annotations": annotations}, "spec": {"template": template}}).to_string())
    }

    /// Creates the PVC of [`CLAIM`], with its directory on this node.
    pub fn add_claim_on(&mut self, node: &str) {
        self.cluster.add("kind: PersistentVolumeClaim\nmetadata: {name: data}\nspec: {accessModes: [ReadWriteOnce]}");
        self.cluster.change("PersistentVolumeClaim data", |object| {
            let mut claim = object.as_claim().expect("a claim").clone();
            claim.bind(node);
            *object = claim.into();
        });
    }

    pub fn verdict(&self) -> GuardVerdict {
        verdict_in(&self.cluster).expect("a verdict")
    }

    pub fn condition(&self, kind: &str) -> Json {
        condition_of(&self.cluster.all("Deployment")[0], kind)
    }

    /// The images of all pods without their digests, sorted.
    pub fn images(&self) -> String {
        let column = self.cluster.column("Pod", "/spec/containers/0/image");
        let mut images: Vec<&str> = column.split_whitespace().map(without_digest).collect();
        images.sort_unstable();
        images.join(" ")
    }

    pub fn pods(&self) -> Vec<Pod> {
        self.cluster.pods()
    }

    /// Runs until the rollout reaches `phase`, and returns the elapsed seconds.
    #[track_caller]
    pub fn run_until(&mut self, phase: RolloutPhase) -> i64 {
        for second in 0..400 {
            if self.verdict().phase == phase {
                return second;
            }
            self.run(1);
        }
        panic!("not {phase:?}: {:?} with {}", self.verdict(), self.images());
    }

    pub fn run(&mut self, seconds: i64) -> &mut World {
        self.update_registry();
        for _ in 0..seconds {
            self.pods().iter().for_each(|pod| self.report(pod));
            self.cluster.pass(1);
            let is_good = |pod: &&Pod| pod.condition_true("Ready") && self.behaviour(pod).starts_with("good");
            self.fewest_good = self.fewest_good.min(self.pods().iter().filter(is_good).count());
        }
        self
    }

    fn update_registry(&mut self) {
        if self.is_registry_down != self.was_registry_down {
            self.cluster.nodes.registry.failure = self.is_registry_down.then_some(NodeQueryErrorKind::Unavailable);
            self.was_registry_down = self.is_registry_down;
        }
    }

    /// The content of the pod's ConfigMap, or else its build. Until the pod starts, the image's name stands for that.
    fn behaviour(&self, pod: &Pod) -> String {
        let container = &pod.spec().containers[0];
        let named = container.env_from.iter().find_map(|source| source.config_map_ref.as_ref());
        let map =
            named.and_then(|map| self.cluster.context().view.get(Kind::ConfigMap, &format!("default/{}", map.name)));
        let started = self.started.get(pod.name());
        let build = started.map_or(without_digest(&container.image), |started| &started.image.build);
        let build = self.behaviours.get(build).copied().unwrap_or(build);
        map.map_or_else(|| build.to_owned(), |map| text(&map.to_json()["data"]["acts"]).to_owned())
    }

    /// Reports a pod as its node would.
    fn report(&mut self, pod: &Pod) {
        let now = self.cluster.context().now;
        let node = pod.node_name().unwrap_or(self.node);
        if pod.is_terminal() || !self.cluster.is_responsive(node) {
            return;
        }
        if pod.is_terminating() {
            return self.store(pod, &json!({"status": {"phase": "Failed"}}));
        }

        let container = &pod.spec().containers[0];
        if !self.started.contains_key(pod.name()) {
            let behaviour = self.behaviour(pod);
            let placed: Vec<Pod> = self.pods().into_iter().filter(|other| other.node_name().is_some()).collect();
            if behaviour == "huge" || (behaviour == "good-one-per-node" && placed.len() >= 4) {
                let refusal = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "Insufficient memory"});
                return self.store(pod, &json!({"status": {"phase": "Pending", "conditions": [refusal]}}));
            }

            if let Ok(image) = self.cluster.image_for(node, pod, container) {
                let siblings = placed.iter().filter(|other| self.behaviour(other) == behaviour).count();
                let fails_alone = behaviour == "good-but-the-third" && siblings == 2;
                let ip = Ipv4Addr::from(0x0a00_0001 + self.started.len() as u32);
                self.started.insert(pod.name().to_owned(), StartedPod { at: now, image, ip, fails_alone });
            }
        }

        let status = match self.started.get(pod.name()) {
            None => status_of("absent", pod, now, now),
            Some(started) => {
                let behaviour = if started.fails_alone { "exits".to_owned() } else { self.behaviour(pod) };
                let mut status = status_of(&behaviour, pod, started.at, now);
                status["podIP"] = started.ip.to_string().into();
                if let Some(first) = status.pointer_mut("/containerStatuses/0") {
                    first["imageID"] = started.image.status_id(&container.image).into();
                }
                status
            }
        };
        self.store(pod, &json!({"spec": {"nodeName": node}, "status": status}));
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

    let stays_exited =
        |reason: &str, code: i32| json!({"name": "c", "state": {"terminated": {"reason": reason, "exitCode": code}}});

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
        ("good-after-10s", ..10) => runs(false),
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
        ("completes", 1..) | ("retries", 8..) => stays_exited("Completed", 0),
        ("fails-once", 1..) => stays_exited("Error", 3),
        // Docker's restart delays are short.
        ("retries" | "retries-in-vain", 1..) => crashed("c", "Error", 1, age_s - 1),
        ("retries-slowly", ..20) => runs(false),
        ("retries-slowly", _) => crashed("c", "Error", 1, age_s / 20 - 1),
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

pub fn verdict_in(cluster: &Cluster) -> Option<GuardVerdict> {
    GuardVerdict::of(cluster.context().view.get(Kind::Deployment, "default/a")?.meta()).expect("a readable record")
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
    let sets = cluster
        .all("ReplicaSet")
        .into_iter()
        .filter(|set| set["spec"]["template"]["spec"] == template && !is_superseded(&set["spec"]["template"]));
    let oldest = sets.min_by_key(|set| text(&set["metadata"]["creationTimestamp"]).to_owned());
    oldest.is_some_and(|set| set["status"]["readyReplicas"].as_i64().unwrap_or(0) >= expected)
}
