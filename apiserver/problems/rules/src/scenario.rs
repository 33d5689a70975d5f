//! Interprets test scenarios: scripts that drive an in-memory cluster in virtual time. Objects are in the namespace
//! `shop` unless their name has another one.
//!
//! | line | effect |
//! |---|---|
//! | `put KIND NAME YAML` | creates or changes an object; `NOW` is the current time |
//! | `cond KIND NAME TYPE=STATUS REASON MESSAGE` | sets a condition |
//! | `event KIND NAME REASON MESSAGE`, `rm KIND NAME` | records an event, removes an object |
//! | `node NAME ready\|silent\|off` | sets the state of a node (`silent`: unreachable) and of its pods |
//! | `cut NODE PEER...` | lets a node report that it does not reach these peers, by name or address |
//! | `app KIND NAME REPLICAS` | creates a workload whose status counts its pods |
//! | `pod NAME OWNER NODE` | creates a pod; `-` is no owner or no node |
//! | `runs POD`, `ready POD`, `waits POD REASON MESSAGE`, `exits POD CODE REASON`, `fails POD REASON` | changes a pod |
//! | `crashes POD TIMES RUN REASON` | lets a pod fail after each run, with a node's back-off |
//! | `+TIME`, `off TIME`, `leader` | lets time pass, boots the API server's machine after downtime, changes leader |
//! | `restart`, `age TIME` | restarts only the API server, expects the age of the first problem |
//! | `skew SECONDS`, `scheduler gone\|back` | skews the objects' timestamps, disconnects or reconnects the scheduler |
//! | `= PROBLEM // PROBLEM` | expects problems, each as substrings of its text between `…` |
//! | `? PROBLEM // PROBLEM`, `quiet` | expects pending problems, expects that there never was any problem |
//! | `route KIND misconfigured\|unready\|SPAN\|repaired` | sets the fault of `web`; `SPAN` is that of failed requests |
//! | `route KIND STATE,STATE` | gives `web` several faults |
//! | `concerns KIND` | expects the first problem to be related to an object of this kind |
//! | `news N` | expects N firing and resolved notifications so far |

use std::collections::{BTreeMap, BTreeSet};

use minipod_clock::Timers;
use minipod_decisions::{
    fake::Objects,
    pods::counts_as_ready,
    route_fault::{FaultEvidence, RouteFault},
};
use minipod_proto::{
    Kind, duration, manifest,
    v1::{Container, Object, PodSidecar, ProblemSubject, Time},
};
use serde_json::{Value as Json, json};

use crate::{ClusterFacts, Problem, ProblemId, ProblemKind, ProblemReport, ProblemTracker, TimeScale};

/// Every termination message contains this text, which must never appear in a problem.
const SECRET: &str = "hunter2";

/// An in-memory cluster with its problem tracker. Other crates use it only in tests.
pub struct Scenario {
    json: BTreeMap<(Kind, String), Json>,
    /// The stored objects.
    pub objects: Objects,
    /// What the API server knows besides the objects.
    pub facts: ClusterFacts,
    /// The virtual clock.
    pub timers: Timers,
    skew_s: i64,
    /// The tracker under test.
    pub tracker: ProblemTracker,
    /// The result of the last evaluation.
    pub report: ProblemReport,
    /// The problems that an alert receiver would consider firing.
    open: BTreeSet<ProblemId>,
    news: Vec<String>,
    /// The kinds that have been listed so far.
    pub seen_kinds: BTreeSet<ProblemKind>,
    /// Each new result of an evaluation, with its time.
    pub lists: Vec<(i64, ProblemReport)>,
}

fn key_of(kind: Kind, name: &str) -> (Kind, String) {
    (kind, if kind.namespaced() && !name.contains('/') { format!("shop/{name}") } else { name.to_owned() })
}

/// JSON has no fields for a node's daemons. So the annotation `daemon` is either `works`, for a gateway with both
/// ports, or a failure such as `DNS UNRESPONSIVE`.
fn add_daemon_status(object: &mut Object) {
    use minipod_proto::v1::daemon_failure::{Daemon, Reason};
    use minipod_proto::v1::{DaemonFailure, NodeGateway, object};

    let Some(state) = object.meta().annotations.get("daemon").cloned() else { return };
    let Some(object::Kind::Node(node)) = &mut object.kind else { return };
    let Some((daemon, reason)) = state.split_once(' ') else {
        node.status_mut().gateway = Some(Box::new(NodeGateway { ports: vec![80, 443], ..NodeGateway::default() }));
        return;
    };

    node.status_mut().warnings.get_or_insert_default().daemons.push(DaemonFailure {
        daemon: Daemon::from_str_name(&format!("DAEMON_{daemon}")).expect("a daemon").into(),
        reason: Reason::from_str_name(&format!("REASON_{reason}")).expect("a reason").into(),
        ports: vec![80],
        error: "no memory".to_owned(),
        since: None,
    });
}

/// Nor for its blocked ports. The annotation `blocked` lists them, with a `+` after a `hostPort`.
fn add_blocked_ports(object: &mut Object) {
    use minipod_proto::v1::{BlockedPort, object};

    let Some(ports) = object.meta().annotations.get("blocked").cloned() else { return };
    let Some(object::Kind::Node(node)) = &mut object.kind else { return };
    let blocked = ports.split_whitespace().map(|port| BlockedPort {
        address: "192.0.2.1".to_owned(),
        protocol: "TCP".to_owned(),
        port: port.trim_end_matches('+').parse().expect("a port"),
        firewall: "ufw".to_owned(),
        fix: "run `ufw allow`".to_owned(),
        since: None,
        is_host_port: port.ends_with('+'),
    });
    node.status_mut().warnings.get_or_insert_default().blocked_ports = blocked.collect();
}

/// JSON has no fields for a node's probes either. The annotation `lacks` lists what they miss: `dns`, or other nodes.
/// The annotation `lacksSince` is the start, and `suspect` is the firewall that the node has found.
fn add_probe_status(object: &mut Object) {
    use minipod_proto::v1::{PodPathFailure, object};

    let annotations = object.meta().annotations.clone();
    let (Some(targets), Some(object::Kind::Node(node))) = (annotations.get("lacks"), &mut object.kind) else { return };
    let suspect = annotations.get("suspect");
    node.status_mut().warnings.get_or_insert_default().pod_path = Some(PodPathFailure {
        lacks_dns: targets == "dns",
        lacked_nodes: targets.split(' ').filter(|target| *target != "dns").map(str::to_owned).collect(),
        cause: suspect.cloned().unwrap_or_default(),
        since: annotations.get("lacksSince").and_then(|time| serde_json::from_value(json!(time)).ok()),
        ..PodPathFailure::default()
    });
}

/// The annotation `unwritable` has the content of a disk that the node cannot write to, or is `none`.
fn add_disk_status(object: &mut Object) {
    use minipod_proto::v1::{UnwritableDisk, object, unwritable_disk::Content};

    let content = object.meta().annotations.get("unwritable").and_then(|name| Content::from_str_name(name));
    let (Some(content), Some(object::Kind::Node(node))) = (content, &mut object.kind) else { return };
    node.status_mut().warnings.get_or_insert_default().unwritable_disks.push(UnwritableDisk {
        content: content.into(),
        path: "/data".to_owned(),
        error: "Read-only file system".to_owned(),
        ..UnwritableDisk::default()
    });
}

/// The annotation `unreachable` stands for `status.unreachablePeers`, while the node's network is unavailable.
fn add_unreachable_peers(object: &mut Object) {
    use minipod_proto::v1::{UnreachablePeers, object};

    let Some(peers) = object.meta().annotations.get("unreachable").cloned() else { return };
    let Some(object::Kind::Node(node)) = &mut object.kind else { return };
    if node.condition("NetworkUnavailable").is_some_and(|condition| condition.status == "True") {
        let nodes: Vec<String> = peers.split(' ').map(str::to_owned).collect();
        let count = i32::try_from(nodes.len()).expect("a few peers");
        node.status_mut().unreachable_peers = Some(Box::new(UnreachablePeers { nodes, count }));
    }
}

/// JSON has no field for the length of a container's back-off, so a script states it in the message: `back-off 10s`.
pub(crate) fn add_back_offs(object: &mut Object) {
    let Some(status) = object.as_pod_mut().and_then(|pod| pod.status.as_mut()) else { return };
    for container in status.init_container_statuses.iter_mut().chain(&mut status.container_statuses) {
        let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
        let seconds = waiting.and_then(|waiting| waiting.message.strip_prefix("back-off ")?.split('s').next());
        container.back_off_seconds = seconds.and_then(|seconds| seconds.parse().ok()).unwrap_or_default();
    }
}

/// The annotation `copy` stands for `status.duplicateMachine`. It has the copy's address, or is `gone`.
fn add_copy_status(object: &mut Object) {
    use minipod_proto::v1::{DuplicateMachine, object};

    let address = object.meta().annotations.get("copy").filter(|address| *address != "gone").cloned();
    if let (Some(address), Some(object::Kind::Node(node))) = (address, &mut object.kind) {
        node.status_mut().duplicate_machine = Some(Box::new(DuplicateMachine { address, ..Default::default() }));
    }
}

fn kind_of(word: &str) -> Kind {
    Kind::parse(word).unwrap_or_else(|| panic!("{word} is no kind"))
}

fn milliseconds(text: &str) -> i64 {
    duration::parse(text).expect("a duration").as_millis() as i64
}

fn route_fault(kind: &str, state: &str, now: Time) -> Option<RouteFault> {
    let evidence = match state {
        "repaired" => return None,
        "misconfigured" => FaultEvidence::Configuration,
        "unready" => FaultEvidence::NoReadyPod,
        span => {
            let span_s = milliseconds(span) / 1_000;
            FaultEvidence::Requests { since: Some(now.plus_seconds(-span_s)), span_s }
        }
    };

    let web = |kind: &str| ProblemSubject { kind: kind.into(), namespace: "shop".into(), name: "web".into() };
    Some(RouteFault {
        object: web(kind),
        reason: "Test",
        cause: format!("it is {state}"),
        remedy: String::new(),
        service: Some(web("Service")),
        workloads: vec![web("Deployment")],
        evidence,
    })
}

/// Applies a JSON merge patch (RFC 7386).
fn merge(target: &mut Json, patch: Json) {
    let Json::Object(fields) = patch else { return *target = patch };
    for (name, value) in fields {
        merge(&mut target[&name], value);
        target.as_object_mut().expect("a map").retain(|_, value| !value.is_null());
    }
}

fn text_of(problem: &Problem) -> String {
    let Problem { id, severity, count, cause, command, .. } = problem;
    format!("{} {} {} x{count}: {cause} > {command}", id.kind.name(), id.object, severity.name())
}

fn has_fragments(mut text: &str, fragments: &str) -> bool {
    fragments.split('…').all(|fragment| text.split_once(fragment.trim()).map(|(_, rest)| text = rest).is_some())
}

fn assert_matches(problems: &[Problem], expected: &str) {
    let found: Vec<String> = problems.iter().map(text_of).collect();
    let expected: Vec<&str> = expected.split(" // ").filter(|fragments| !fragments.is_empty()).collect();
    let agrees = found.len() == expected.len()
        && found.iter().zip(&expected).all(|(text, fragments)| has_fragments(text, fragments));
    assert!(agrees, "found {found:#?}");
}

impl Default for Scenario {
    fn default() -> Scenario {
        Scenario::new()
    }
}

impl Scenario {
    /// A cluster with the ready nodes `a` and `b`, which has run for a day.
    pub fn new() -> Scenario {
        let mut scenario = Scenario {
            json: BTreeMap::new(),
            objects: Objects::default(),
            facts: ClusterFacts::default(),
            timers: Timers::steady(1_800_000_000_000),
            skew_s: 0,
            tracker: ProblemTracker::new(TimeScale::USUAL),
            report: ProblemReport::default(),
            open: BTreeSet::new(),
            news: Vec::new(),
            seen_kinds: BTreeSet::new(),
            lists: Vec::new(),
        };
        scenario.play("node a ready; node b ready; +1d");
        scenario
    }

    /// Runs a line. Its steps are separated by `; `, and the tracker evaluates after each.
    pub fn play(&mut self, line: &str) {
        if let Some(expected) = line.strip_prefix('?') {
            return assert_matches(&self.report.pending, expected.trim());
        }

        match line.strip_prefix('=') {
            Some(expected) => self.expect(expected.trim()),
            None => line.split("; ").for_each(|step| {
                self.step(step);
                self.count_pods();
                self.evaluate();
            }),
        }
    }

    /// Performs a step without an evaluation.
    pub fn step(&mut self, step: &str) {
        let words: Vec<&str> = step.split(' ').collect();
        let rest = |first: usize| words[first..].join(" ");
        match words[..] {
            ["put", kind, name, ..] => {
                let yaml = rest(3).replace("NOW", &format!("\"{}\"", self.now()));
                self.put(kind_of(kind), name, manifest::parse_value(&yaml).expect("YAML"));
            }
            ["cond", kind, name, state, reason, ..] => self.set_condition(kind_of(kind), name, state, reason, &rest(5)),
            ["event", kind, name, reason, ..] => self.record_event(kind_of(kind), name, reason, &rest(4)),
            ["rm", kind, name] => {
                let key = key_of(kind_of(kind), name);
                self.json.remove(&key).expect("an object");
                self.objects.0.remove(&key);
                self.tracker.note(key.0, &key.1, None);
            }
            ["cut", node, ..] => self.cut_off(node, &rest(2)),
            ["node", name, state] => self.set_node(name, state),
            ["app", kind, name, replicas] => self.create_app(kind_of(kind), name, replicas.parse().expect("a number")),
            ["pod", name, owner, node] => self.create_pod(name, owner, node),
            ["runs", pod] => self.start(pod, false),
            ["ready", pod] => self.start(pod, true),
            ["waits", pod, reason, ..] => {
                self.set_container(pod, json!({"waiting": {"reason": reason, "message": rest(3)}}), false);
            }
            ["exits", pod, code, reason] => self.exit(pod, code.parse().expect("a number"), reason),
            ["fails", pod, reason] => {
                self.put(Kind::Pod, pod, json!({"status": {"phase": "Failed", "reason": reason}}))
            }
            ["crashes", pod, times, run, reason] => self.crash(pod, times.parse().expect("a number"), run, reason),
            ["off", time] => {
                self.timers = self.timers.after(0, self.timers.now_ms + milliseconds(time));
                self.facts.is_mere_restart = false;
                self.tracker = self.new_tracker();
            }
            ["restart"] => {
                (self.timers.steady_since_ms, self.facts.is_mere_restart) = (self.timers.now_ms, true);
                self.tracker = self.new_tracker();
            }
            ["age", time] => {
                assert_eq!(self.timers.now_ms - self.report.problems[0].since.unix_ms(), milliseconds(time));
            }
            ["route", kind, states] => {
                let now = self.now();
                self.facts.routes = states.split(',').filter_map(|state| route_fault(kind, state, now)).collect();
                self.facts.fault_starts.update(&self.facts.routes, now);
            }
            ["concerns", kind] => assert!(self.report.problems[0].related.iter().any(|object| object.kind == kind)),
            ["leader"] => self.tracker = self.new_tracker(),
            ["skew", seconds] => self.skew_s = seconds.parse().expect("a number"),
            ["scheduler", state] => self.facts.has_scheduler = Some(state == "back"),
            ["quiet"] => {
                let mut all = self.lists.iter().flat_map(|(_, list)| list.problems.iter().chain(&list.pending));
                assert_eq!(all.next(), None);
            }
            ["news", count] => assert_eq!(self.news.len().to_string(), count, "{:#?}", self.news),
            [time] if time.starts_with('+') => self.pass(milliseconds(&time[1..])),
            _ => panic!("unknown step {step:?}"),
        }
    }

    fn now(&self) -> Time {
        Time::from_unix_ms(self.timers.now_ms).plus_seconds(self.skew_s)
    }

    /// Advances time, evaluating only at the times that the tracker requested.
    fn pass(&mut self, ms: i64) {
        let end_ms = self.timers.now_ms + ms;
        while let Some(due_ms) = self.report.reevaluate_at.map(|time| time.unix_ms()).filter(|due_ms| *due_ms <= end_ms)
        {
            assert!(due_ms > self.timers.now_ms, "the next look is not in the future");
            self.timers.now_ms = due_ms;
            self.evaluate();
        }

        self.timers.now_ms = end_ms;
        let before = self.report.clone();
        self.evaluate();
        assert_eq!(
            (&before.problems, &before.unconfirmed),
            (&self.report.problems, &self.report.unconfirmed),
            "a missed look"
        );
        let pending = |report: &ProblemReport| BTreeSet::from_iter(report.pending.iter().map(text_of));
        assert_eq!(pending(&before), pending(&self.report), "a pending problem changed without an evaluation");
    }

    fn new_tracker(&self) -> ProblemTracker {
        let mut tracker = ProblemTracker::new(TimeScale::USUAL);
        self.objects.0.iter().for_each(|((kind, key), object)| tracker.note(*kind, key, Some(object)));
        tracker
    }

    /// Evaluates the rules, and checks the invariants of the report.
    pub fn evaluate(&mut self) {
        self.report = self.tracker.evaluate(&self.objects, &self.facts, self.timers);
        if self.lists.last().is_none_or(|(_, last)| *last != self.report) {
            self.lists.push((self.timers.now_ms, self.report.clone()));
        }

        let ProblemReport { problems, pending, unconfirmed, is_settled, .. } = &self.report;
        assert!(!format!("{pending:?}").contains(SECRET), "{pending:?}");
        for problem in problems {
            assert!(!format!("{problem:?}").contains(SECRET), "{problem:?}");
            assert!(problem.since.unix_ms() <= self.timers.now_ms, "{problem:?}");
            self.seen_kinds.insert(problem.id.kind);
            self.news.extend(self.open.insert(problem.id.clone()).then(|| text_of(problem)));
        }

        let lasts =
            |id: &ProblemId| !is_settled || unconfirmed.contains(id) || problems.iter().any(|found| found.id == *id);
        self.news.extend(self.open.extract_if(.., |id| !lasts(id)).map(|id| format!("end of {id}")));
    }

    fn expect(&self, expected: &str) {
        assert_matches(&self.report.problems, expected);

        let other = self.new_tracker().evaluate(&self.objects, &self.facts, self.timers);
        for Problem { id, .. } in &self.report.problems {
            let is_known = other.unconfirmed.contains(id) || other.problems.iter().any(|problem| problem.id == *id);
            assert!(is_known, "a new leader would end {id}: {other:#?}");
        }
    }

    fn stored(&self, kind: Kind, name: &str) -> Json {
        self.json.get(&key_of(kind, name)).cloned().unwrap_or_default()
    }

    fn put(&mut self, kind: Kind, name: &str, patch: Json) {
        let key = key_of(kind, name);
        let now = self.now();
        let json = self.json.entry(key.clone()).or_insert_with(|| {
            let (namespace, name) = key.1.split_once('/').unwrap_or(("", &key.1));
            let uid = format!("{kind}-{name}-{now}");
            let metadata = json!({"namespace": namespace, "name": name, "uid": uid, "creationTimestamp": now});
            json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata})
        });
        merge(json, patch);

        let mut object = Object::from_json(kind, json.clone()).unwrap_or_else(|error| panic!("{error}: {json}"));
        // JSON has no field for injected sidecars (`helpers`), so an annotation names the Sidecar that injected `logs`.
        if let (Some(source), Some(pod)) = (object.meta().annotations.get("helper").cloned(), object.as_pod_mut()) {
            let container = Some(Container { name: "logs".to_owned(), ..Container::default() });
            pod.spec_mut().helpers.push(PodSidecar { source, container, ..PodSidecar::default() });
        }

        add_daemon_status(&mut object);
        add_copy_status(&mut object);
        add_disk_status(&mut object);
        add_probe_status(&mut object);
        add_blocked_ports(&mut object);
        add_unreachable_peers(&mut object);
        add_back_offs(&mut object);
        self.tracker.note(kind, &key.1, Some(&object));
        self.objects.0.insert(key, object.into());
    }

    fn set_condition(&mut self, kind: Kind, name: &str, state: &str, reason: &str, message: &str) {
        let (condition, status) = state.split_once('=').expect("TYPE=STATUS");
        let mut conditions = minipod_decisions::Conditions::of(&self.stored(kind, name)["status"], self.now(), None);
        conditions.set(condition, status, reason, message);
        self.put(kind, name, json!({"status": {"conditions": conditions.into_json()}}));
    }

    fn cut_off(&mut self, node: &str, peers: &str) {
        self.put(Kind::Node, node, json!({"metadata": {"annotations": {"unreachable": peers}}}));
        let message = format!("from {} nodes: {}", peers.split(' ').count(), peers.replace(' ', ", "));
        self.set_condition(Kind::Node, node, "NetworkUnavailable=True", "No", &message);
    }

    fn record_event(&mut self, kind: Kind, name: &str, reason: &str, message: &str) {
        let object = json!({"kind": kind.name(), "name": name, "uid": self.stored(kind, name)["metadata"]["uid"]});
        let first = json!(self.stored(Kind::Event, name).get("firstTimestamp").unwrap_or(&json!(self.now())));
        let times = json!({"firstTimestamp": first, "lastTimestamp": self.now()});
        let mut event = json!({"involvedObject": object, "reason": reason, "message": message});
        merge(&mut event, times);
        self.put(Kind::Event, name, event);
    }

    fn pods_where(&self, is_wanted: impl Fn(&Json) -> bool) -> Vec<String> {
        let pods = self.json.iter().filter(|((kind, _), pod)| *kind == Kind::Pod && is_wanted(pod));
        pods.map(|((_, key), _)| key.clone()).collect()
    }

    fn set_node(&mut self, name: &str, state: &str) {
        let (ready, reason, of_pods, message) = match state {
            "ready" => ("Ready=True", "AgentReady", "", ""),
            "off" => ("Ready=False", "NodeShutdown", "NodeShutdown", "the machine has shut down"),
            _ => ("Ready=Unknown", "NodeSilent", "NodeNotReady", "the node has not been heard from for more than 15 s"),
        };

        self.put(Kind::Node, name, json!({"metadata": {"labels": {"name": name}}}));
        self.set_condition(Kind::Node, name, ready, reason, message);
        for pod in self.pods_where(|pod| pod["spec"]["nodeName"] == name && !of_pods.is_empty()) {
            let is_ready =
                self.objects.0[&(Kind::Pod, pod.clone())].as_pod().is_some_and(|pod| pod.condition_true("Ready"));
            if is_ready || state == "off" {
                self.set_condition(Kind::Pod, &pod, "Ready=False", of_pods, "");
            }
        }
    }

    fn owned_by(&self, kind: Kind, name: &str) -> Json {
        let uid = self.stored(kind, name)["metadata"]["uid"].as_str().map(str::to_owned).unwrap_or_default();
        json!({"ownerReferences": [{"kind": kind.name(), "name": name, "uid": uid, "controller": true}]})
    }

    fn create_app(&mut self, kind: Kind, name: &str, replicas: i64) {
        let mut app = json!({"spec": {"template": {"spec": {"containers": [{"name": "app", "image": "web:1"}]}}}});
        match kind {
            Kind::DaemonSet => app["status"]["desiredNumberScheduled"] = replicas.into(),
            _ => app["spec"]["replicas"] = replicas.into(),
        }

        self.put(kind, name, app);
        if kind == Kind::Deployment {
            let set = json!({"metadata": self.owned_by(kind, name), "spec": {"replicas": replicas}});
            self.put(Kind::ReplicaSet, &format!("{name}-rs"), set);
        }
    }

    /// Writes the counts into the statuses of the workloads.
    pub fn count_pods(&mut self) {
        let kinds = [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet];
        let apps: Vec<(Kind, String)> = self.json.keys().filter(|(kind, _)| kinds.contains(kind)).cloned().collect();
        for (kind, key) in apps {
            let name = key.split_once('/').map_or("", |(_, name)| name);
            let pods = self.objects.0.values().filter_map(|object| object.as_pod().zip(object.meta().controller()));
            let own = pods.filter(|(pod, owner)| owner.name.trim_end_matches("-rs") == name && !pod.is_terminal());
            let ready: Vec<bool> =
                own.filter(|(pod, _)| !pod.is_terminating()).map(|(pod, _)| counts_as_ready(pod)).collect();
            let counts = (ready.len(), ready.iter().filter(|is_ready| **is_ready).count());
            let status = match kind {
                Kind::DaemonSet => json!({"currentNumberScheduled": counts.0, "numberReady": counts.1}),
                _ => json!({"replicas": counts.0, "readyReplicas": counts.1}),
            };
            self.put(kind, &key, json!({"status": status}));
        }
    }

    fn create_pod(&mut self, name: &str, owner: &str, node: &str) {
        let container = json!({"name": "app", "image": "web:1", "resources": {"limits": {"memory": "64Mi"}}});
        let mut pod = json!({"spec": {"containers": [container]}, "status": {"phase": "Pending"}});
        match owner.split_once('/').map(|(kind, owner)| (kind_of(kind), owner)) {
            Some((Kind::Deployment, owner)) => {
                pod["metadata"] = self.owned_by(Kind::ReplicaSet, &format!("{owner}-rs"))
            }
            Some((kind, owner)) => pod["metadata"] = self.owned_by(kind, owner),
            None => {}
        }

        if owner.starts_with("job/") {
            pod["spec"]["restartPolicy"] = "OnFailure".into();
        }

        self.put(Kind::Pod, name, pod);
        if node != "-" {
            self.put(Kind::Pod, name, json!({"spec": {"nodeName": node}}));
            self.set_condition(Kind::Pod, name, "PodScheduled=True", "", "");
            self.set_container(name, json!({"waiting": {"reason": "ContainerCreating"}}), false);
        }
    }

    /// Gives the pod's container a new state. A termination becomes its last state, and a start after that is a
    /// restart.
    fn set_container(&mut self, pod: &str, state: Json, is_ready: bool) {
        let mut status = self.stored(Kind::Pod, pod)["status"]["containerStatuses"][0].clone();
        if status["state"]["terminated"].is_object() {
            status["lastState"] = status["state"].clone();
        }

        let restarts =
            state["running"].is_object() && !status["state"]["running"].is_object() && status["lastState"].is_object();
        let count = status["restartCount"].as_i64().unwrap_or(0) + i64::from(restarts);
        merge(&mut status, json!({"name": "app", "ready": is_ready, "restartCount": count, "state": null}));
        status["state"] = state;
        self.put(Kind::Pod, pod, json!({"status": {"containerStatuses": [status]}}));
        self.set_condition(Kind::Pod, pod, if is_ready { "Ready=True" } else { "Ready=False" }, "", "");
    }

    fn started_at(&self, pod: &str) -> Json {
        let state = &self.stored(Kind::Pod, pod)["status"]["containerStatuses"][0]["state"];
        state["running"].get("startedAt").cloned().unwrap_or_else(|| json!(self.now()))
    }

    fn start(&mut self, pod: &str, is_ready: bool) {
        self.put(Kind::Pod, pod, json!({"status": {"phase": "Running"}}));
        self.set_container(pod, json!({"running": {"startedAt": self.started_at(pod)}}), is_ready);
    }

    fn exit(&mut self, pod: &str, code: i32, reason: &str) {
        let mut end = json!({"exitCode": code, "reason": reason, "message": SECRET});
        merge(&mut end, json!({"startedAt": self.started_at(pod), "finishedAt": self.now()}));
        self.set_container(pod, json!({"terminated": end}), false);
    }

    /// Afterwards the pod is waiting for its next restart.
    fn crash(&mut self, pod: &str, times: u32, run: &str, reason: &str) {
        let code = if reason == "OOMKilled" { 137 } else { 3 };
        let mut delay_s = 0;
        for failure in 0..times {
            self.play(&format!("+{delay_s}s; ready {pod}; +{run}; exits {pod} {code} {reason}"));
            if failure > 0 && milliseconds(run) < 600_000 {
                delay_s = (delay_s * 2).clamp(10, 300);
                self.play(&format!("waits {pod} CrashLoopBackOff back-off {delay_s}s restarting failed container=app"));
            }
        }
    }
}
