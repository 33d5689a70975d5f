//! Schedules pods and runs their processes. A process goes on while its node is cut off, so the truth here may differ
//! from the statuses that the controllers see.

use std::collections::BTreeMap;

use minipod_kube_schema::text;
use minipod_proto::{
    Kind, Resource,
    in_place::REPLACING,
    node_loss::has_stale_status,
    v1::{Pod, Time, object},
};
use serde_json::{Value as Json, json};

use super::{
    content::{Content, KEY, Sources, Template, Value},
    oracle::Process,
    scenario::{NODES, Setup},
};
use crate::{
    ClusterView,
    fake::{ARCHITECTURES, Cluster, LocalImage},
};

/// The database takes longer to start than its client takes to give up.
const DATABASE_STARTUP_S: i64 = 3;
const UNSTABLE_LIFETIME_S: i64 = 4;
/// The delays before a container's restarts. The last one repeats.
const BACK_OFFS_S: [i64; 4] = [1, 10, 20, 40];

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting(&'static str),
    Starting,
    Ready,
    Exited,
}

struct SimulatedPod {
    app: String,
    node: &'static str,
    state: State,
    since: Time,
    exits: usize,
    /// That of the latest process.
    content: Option<Content>,
    image_id: String,
    has_foreign_image: bool,
    is_reported: bool,
    /// The container version of the latest process.
    version: i64,
    /// The generation of the last in-place update that the agent has seen.
    update: i64,
    replacement: Replacement,
}

/// How far the agent has got with a container of another version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replacement {
    Unprepared,
    Blocked(&'static str),
    Prepared,
}

#[derive(Default)]
pub struct Pods {
    setup: Setup,
    by_name: BTreeMap<String, SimulatedPod>,
    scheduled: usize,
    /// The password with which the database was last ready. `None` without a database.
    pub accepted_password: Option<Value>,
}

pub fn architecture_of(node: &str, setup: Setup) -> &'static str {
    ARCHITECTURES[usize::from(setup.mixed && node != NODES[0])]
}

impl Pods {
    pub fn new(setup: Setup) -> Pods {
        Pods { setup, ..Pods::default() }
    }

    /// Advances every pod to the present second, and returns what has started. `deletions` is that of the present Secret.
    pub fn run(&mut self, cluster: &mut Cluster, deletions: u32) -> Vec<Content> {
        let mut started = Vec::new();
        let now = cluster.context().now;
        for object in cluster.context().view.list(Kind::Pod, "") {
            let pod = object.as_pod().expect("a pod");
            if !exists(pod.name(), cluster) {
                continue;
            }
            if pod.is_terminating() {
                self.by_name.remove(pod.name());
                cluster.report_stopped(pod);
                continue;
            }
            if !self.by_name.contains_key(pod.name()) {
                self.schedule(pod, cluster);
            }
            let Some(simulated) = self.by_name.get_mut(pod.name()) else { continue };

            let is_responsive = cluster.is_responsive(simulated.node);
            let was_due = simulated.is_due_to_start(now);
            if is_responsive {
                simulated.follow_update(pod, cluster, deletions);
            }
            if is_responsive && was_due {
                let state = simulated.start(pod, cluster, self.setup, deletions);
                simulated.enter(state, now);
                if state == State::Starting {
                    started.extend(simulated.content);
                }
            }
            simulated.run_process(&mut self.accepted_password, now);

            if is_responsive && (!simulated.is_reported || has_stale_status(pod)) {
                simulated.report(pod, cluster);
            }
        }

        started
    }

    /// Processes outlive their agent, and so does its record of their versions.
    pub fn forget_agent_state(&mut self, node: &str) {
        for pod in self.by_name.values_mut().filter(|pod| pod.node == node) {
            pod.replacement = Replacement::Unprepared;
            pod.is_reported = false;
        }
    }

    /// The latest process of each existing pod of a Deployment.
    pub fn processes(&mut self, app: &str, cluster: &Cluster) -> Vec<Process> {
        self.by_name.retain(|name, _| exists(name, cluster));

        let now = cluster.context().now;
        self.by_name.values().filter(|pod| pod.app == app).filter_map(|pod| pod.process(now)).collect()
    }

    /// Alternates between the ready nodes. All volumes are on the first one.
    fn schedule(&mut self, pod: &Pod, cluster: &mut Cluster) {
        let mut nodes = if pod.spec().volumes.is_empty() { NODES.to_vec() } else { vec![NODES[0]] };
        nodes.retain(|node| cluster.is_reachable(node));
        if nodes.is_empty() {
            return;
        }

        let node = nodes[self.scheduled % nodes.len()];
        self.scheduled += usize::from(nodes.len() > 1);
        let simulated = SimulatedPod {
            app: pod.meta().labels["app"].clone(),
            node,
            state: State::Waiting("ContainerCreating"),
            since: cluster.context().now,
            exits: 0,
            content: None,
            image_id: String::new(),
            has_foreign_image: false,
            is_reported: false,
            version: 0,
            update: 0,
            replacement: Replacement::Unprepared,
        };
        self.by_name.insert(pod.name().to_owned(), simulated);

        // Otherwise the first status binds the pod, which saves a write.
        if !cluster.is_responsive(node) {
            cluster.patch(&format!("Pod {}", pod.name()), &format!("spec: {{nodeName: {node}}}"));
        }
    }
}

impl SimulatedPod {
    fn process(&self, now: Time) -> Option<Process> {
        let ready_s = (self.state == State::Ready).then_some(now.seconds - self.since.seconds);
        Some(Process { content: self.content?, ready_s })
    }

    fn enter(&mut self, state: State, now: Time) {
        if state != self.state {
            self.state = state;
            self.since = now;
            self.is_reported = false;
        }
    }

    fn is_due_to_start(&self, now: Time) -> bool {
        match self.state {
            State::Waiting(_) => true,
            State::Starting | State::Ready => false,
            State::Exited => now.seconds >= self.since.seconds + BACK_OFFS_S[self.exits.min(BACK_OFFS_S.len()) - 1],
        }
    }

    /// Takes one step of an in-place update: prepares the new version, or stops the old one.
    fn follow_update(&mut self, pod: &Pod, cluster: &mut Cluster, deletions: u32) {
        let Some(update) = pod.spec().in_place_update() else { return };
        let now = cluster.context().now;
        let is_outdated = self.version != pod.spec().container_version("c");

        let is_new = std::mem::replace(&mut self.update, update.generation) != update.generation;
        if is_new {
            self.replacement = Replacement::Unprepared;
            self.is_reported = false;
        }
        if is_new || is_outdated {
            // Earlier exits are settled, and have no back-off.
            self.exits = 0;
            if self.state == State::Exited {
                self.enter(State::Waiting("ContainerCreating"), now);
            }
        }
        if !is_outdated || matches!(self.state, State::Waiting(_)) {
            return;
        }

        if self.replacement == Replacement::Prepared {
            return self.enter(State::Waiting("ContainerCreating"), now);
        }
        let next = self.look_up(pod, cluster, deletions).map_or_else(Replacement::Blocked, |_| Replacement::Prepared);
        self.is_reported &= std::mem::replace(&mut self.replacement, next) == next;
    }

    /// The image and the environment for a start, or the reason why the container waits.
    fn look_up(&self, pod: &Pod, cluster: &mut Cluster, deletions: u32) -> Result<(LocalImage, Sources), &'static str> {
        let image = cluster.image_for(self.node, pod, &pod.spec().containers[0]).map_err(|_| "ImagePullBackOff")?;
        let sources = read_sources(pod, cluster.context().view, deletions).ok_or("CreateContainerConfigError")?;
        Ok((image, sources))
    }

    /// Each start looks up the image and the environment again.
    fn start(&mut self, pod: &Pod, cluster: &mut Cluster, setup: Setup, deletions: u32) -> State {
        let container = &pod.spec().containers[0];
        let (image, sources) = match self.look_up(pod, cluster, deletions) {
            Ok(found) => found,
            Err(reason) => {
                self.replacement = Replacement::Blocked(reason);
                return State::Waiting(reason);
            }
        };

        self.version = pod.spec().container_version("c");
        self.content = Some(Content { template: Template::of(container), build: Value::named(&image.build), sources });
        self.image_id = image.status_id(&container.image);
        self.has_foreign_image = image.architecture != architecture_of(self.node, setup);
        State::Starting
    }

    fn run_process(&mut self, accepted_password: &mut Option<Value>, now: Time) {
        let Some(content) = self.content else { return };
        let age_s = now.seconds - self.since.seconds;
        let startup_s = if content.is_database() { DATABASE_STARTUP_S } else { 0 };
        let cannot_run = self.has_foreign_image
            || content.defect() == Some(Value::Broken)
            || content.is_locked_out(*accepted_password);
        let is_worn_out = content.defect() == Some(Value::Unstable) && age_s >= UNSTABLE_LIFETIME_S;

        match self.state {
            State::Starting | State::Ready if cannot_run || is_worn_out => {
                self.exits += 1;
                self.enter(State::Exited, now);
            }
            State::Starting if age_s >= startup_s => {
                self.enter(State::Ready, now);
                if content.is_database() && content.defect().is_none() {
                    *accepted_password = Some(content.sources.password);
                }
            }
            _ => {}
        }
    }

    fn report(&mut self, pod: &Pod, cluster: &mut Cluster) {
        let now = cluster.context().now;
        self.is_reported = true;
        let is_outdated = self.version != pod.spec().container_version("c");
        let reason = if let Replacement::Blocked(reason) = self.replacement { reason } else { "HandingOver" };

        cluster.change(&format!("Pod {}", pod.name()), |object| {
            let pod = object.as_pod_mut().expect("a pod");
            pod.spec_mut().node_name = self.node.to_owned();

            let status = pod.status_mut();
            status.phase = if self.content.is_some() { "Running" } else { "Pending" }.to_owned();
            status.container_statuses = vec![serde_json::from_value(self.container_status()).expect("a status")];
            status.observed_generation = self.update;
            status.conditions.retain(|condition| condition.r#type != REPLACING);
            if is_outdated {
                status.set_condition(REPLACING, "True", reason, "details", now);
            }
            status.set_condition("Initialized", "True", "", "", now);
            status.set_condition("Ready", if self.state == State::Ready { "True" } else { "False" }, "", "", now);
        });
    }

    fn container_status(&self) -> Json {
        let state = match self.state {
            State::Waiting(reason) => json!({"waiting": {"reason": reason, "message": "details"}}),
            State::Exited => json!({"waiting": {"reason": "CrashLoopBackOff"}}),
            State::Starting | State::Ready => json!({"running": {"startedAt": self.since}}),
        };

        let restarts = self.exits - usize::from(self.state == State::Exited);
        let mut status = json!({"name": "c", "imageID": self.image_id, "ready": self.state == State::Ready,
            "restartCount": restarts, "state": state});
        if self.exits > 0 {
            status["lastState"] = json!({"terminated": {"reason": "Error", "exitCode": 1}});
        }
        status
    }
}

fn exists(pod: &str, cluster: &Cluster) -> bool {
    cluster.context().view.get(Kind::Pod, &format!("default/{pod}")).is_some()
}

/// `None` if the pod's ConfigMap or Secret is missing.
fn read_sources(pod: &Pod, view: &dyn ClusterView, deletions: u32) -> Option<Sources> {
    let named = &pod.spec().containers[0].env_from;
    let map = view.get(Kind::ConfigMap, &format!("default/{}", named[0].config_map_ref.as_ref()?.name))?;
    let secret = view.get(Kind::Secret, &format!("default/{}", named[1].secret_ref.as_ref()?.name))?;
    let Some(object::Kind::Secret(secret)) = &secret.kind else { return None };

    Some(Sources {
        config: Value::named(text(&map.to_json()["data"][KEY])),
        password: Value::named(&String::from_utf8_lossy(&secret.data[KEY])),
        deletions,
    })
}
