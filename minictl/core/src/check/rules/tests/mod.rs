//! Tests of the `minictl check` rules. Each case makes one change to a healthy cluster: to its objects, to a node's
//! ledger (the record of its capacity and its pods' requests), or to the processes and files found for a pod on its
//! node (`PodRemains`).

mod injected_sidecars;

use minipod_proto::v1::pod_remains::{Cgroup, Process};
use minipod_proto::v1::*;
use minipod_proto::{Kind, Resource, node_loss};
use serde_json::{Value, json};

use super::evaluate;
use crate::check::cluster_state::{ClusterState, ListedRevisions, SourceError, StoreSnapshot};

const NOW_MS: i64 = 1_800_000_000_000;

fn object<K: Resource>(json: Value) -> K {
    K::try_from(Object::from_json(K::KIND, json).expect("a valid object")).expect("its kind")
}

fn at(second: i64) -> Time {
    Time::from_unix_ms(NOW_MS - 100_000 + second * 1_000)
}

fn running(second: i64) -> Option<ContainerState> {
    let running = Some(ContainerStateRunning { started_at: Some(at(second)) });
    Some(ContainerState { running, ..ContainerState::default() })
}

fn ended(exit_code: i32, from: i64, to: i64) -> Option<ContainerState> {
    let started_at = Some(at(from));
    let finished_at = Some(at(to));
    let terminated = Some(ContainerStateTerminated { exit_code, started_at, finished_at, ..Default::default() });
    Some(ContainerState { terminated, ..ContainerState::default() })
}

fn waiting() -> Option<ContainerState> {
    Some(ContainerState { waiting: Some(ContainerStateWaiting::default()), ..ContainerState::default() })
}

fn cgroup(name: &str, pid: u32) -> Cgroup {
    Cgroup { name: name.into(), processes: vec![Process { pid, start_ticks: 7 }] }
}

fn node(name: &str, range: &str) -> (String, Node) {
    let node = object(json!({
        "metadata": {"name": name, "resourceVersion": "5"},
        "spec": {"podCIDR": range},
        "status": {"allocatable": {"cpu": "1", "pods": "10"}, "conditions": [{"type": "Ready", "status": "True"}]},
    }));
    (name.to_owned(), node)
}

/// A running pod with an init container, a sidecar and an app, and its resources on the node.
fn pod(name: &str, node: &str, address: &str) -> (Pod, PodRemains) {
    let mut pod: Pod = object(json!({
        "metadata": {"name": name, "namespace": "ns", "uid": format!("uid-{name}"), "resourceVersion": "9"},
        "spec": {
            "nodeName": node,
            "schedulerName": "default-scheduler",
            "initContainers": [{"name": "init"}, {"name": "side", "restartPolicy": "Always"}],
            "containers": [{"name": "app", "resources": {"requests": {"cpu": "600m"}}}],
        },
        "status": {"phase": "Running", "podIP": address},
    }));

    let status = |name: &str, state| ContainerStatus { name: name.into(), state, ..ContainerStatus::default() };
    pod.status_mut().start_time = Some(at(0));
    pod.status_mut().init_container_statuses = vec![status("init", ended(0, 1, 2)), status("side", running(3))];
    pod.status_mut().container_statuses = vec![status("app", running(4))];
    let remains = PodRemains {
        uid: pod.uid().into(),
        key: pod.key(),
        has_cgroup: true,
        cgroups: vec![cgroup("pause", 10), cgroup("side.0", 11), cgroup("app.0", 12)],
        run_directory: "/run/p".into(),
        addresses: vec![address.into()],
        ..PodRemains::default()
    };
    (pod, remains)
}

/// Pod ns/p runs on node a, and pod ns/q on node b.
fn healthy() -> ClusterState {
    let mut cluster_state = ClusterState::default();
    let nodes = [node("a", "10.0.1.0/24"), node("b", "10.0.2.0/24")].into();
    cluster_state.store = StoreSnapshot { revision: 20, now_ms: NOW_MS, nodes, ..StoreSnapshot::default() };
    for (name, node, address) in [("p", "a", "10.0.1.2"), ("q", "b", "10.0.2.2")] {
        let (pod, remains) = pod(name, node, address);
        cluster_state.store.pods.push(pod);
        let amounts = |cpu, pods| [("cpu".to_owned(), cpu), ("pods".to_owned(), pods)].into();
        let ledger = StoredLedger { allocatable: amounts(1000, 10), used: amounts(600, 1), ..StoredLedger::default() };
        cluster_state.store.ledgers.insert(node.into(), ledger);
        let kernel =
            NodeInspection { pods: vec![remains], descriptors: 30, descriptor_limit: 1024, memory_bytes: 1 << 24 };
        cluster_state.kernels.insert(node.into(), Ok(kernel));
    }

    let listed = [(Kind::Node, "a", 5), (Kind::Node, "b", 5), (Kind::Pod, "ns/p", 9), (Kind::Pod, "ns/q", 9)];
    cluster_state
        .lists
        .insert("s".into(), Ok(listed.map(|(kind, key, revision)| ((kind, key.to_owned()), revision)).into()));
    let member =
        |id, name: &str| StoreMember { id, name: name.into(), status: Some(Default::default()), ..Default::default() };
    let hash = |member: &str| MemberHash { member: member.into(), hash: 1, ..MemberHash::default() };
    let members =
        MembersInspection { members: vec![member(1, "m"), member(2, "n")], hashes: vec![hash("m"), hash("n")] };
    cluster_state.members = Some((20, Ok(members)));
    cluster_state
}

impl ClusterState {
    fn p(&mut self) -> &mut Pod {
        &mut self.store.pods[0]
    }

    fn app(&mut self) -> &mut ContainerStatus {
        &mut self.p().status_mut().container_statuses[0]
    }

    fn init(&mut self, index: usize) -> &mut ContainerStatus {
        &mut self.p().status_mut().init_container_statuses[index]
    }

    fn a(&mut self) -> &mut Node {
        self.store.nodes.get_mut("a").expect("node a")
    }

    fn ledger(&mut self) -> &mut StoredLedger {
        self.store.ledgers.get_mut("a").expect("its ledger")
    }

    fn kernel(&mut self, node: &str) -> &mut NodeInspection {
        self.kernels.get_mut(node).and_then(|response| response.as_mut().ok()).expect("its response")
    }

    fn remains(&mut self) -> &mut PodRemains {
        &mut self.kernel("a").pods[0]
    }

    fn listed(&mut self) -> &mut ListedRevisions {
        self.lists.get_mut("s").and_then(|response| response.as_mut().ok()).expect("its list")
    }

    fn members(&mut self) -> &mut MembersInspection {
        self.members.as_mut().and_then(|(_, response)| response.as_mut().ok()).expect("their response")
    }

    fn alarm(&mut self, kind: &str) {
        let status = self.members().members[0].status.as_mut().expect("a status");
        status.alarms.push(StoreAlarm { member_id: 2, kind: kind.into() });
    }

    fn condition(&mut self, kind: &str, status: &str) {
        self.a().status_mut().set_condition(kind, status, "", "why", at(0));
    }

    /// Removes pod p's allocation and all of its resources from node a.
    fn free_p(&mut self) {
        self.ledger().used.clear();
        self.kernel("a").pods.clear();
    }

    fn unbind_p(&mut self) {
        self.free_p();
        self.p().spec_mut().node_name.clear();
        self.p().status = None;
    }

    fn finish_p(&mut self) {
        self.free_p();
        self.p().status_mut().phase = "Succeeded".into();
        (self.app().state, self.init(1).state) = (ended(0, 4, 5), ended(0, 3, 6));
        let run_directory = "/run/p".into();
        let log_directory = "/logs/p".into();
        self.kernel("a").pods.push(PodRemains {
            uid: "uid-p".into(),
            run_directory,
            log_directory,
            ..Default::default()
        });
    }

    fn leave(&mut self, change: fn(&mut PodRemains)) {
        let mut remains = PodRemains { uid: "old".into(), ..PodRemains::default() };
        change(&mut remains);
        self.kernel("a").pods.push(remains);
    }

    /// Node b runs pod p too, with this uid.
    fn copy_p(&mut self, uid: &str) {
        let copy = PodRemains { uid: uid.into(), addresses: Vec::new(), ..self.remains().clone() };
        self.kernel("b").pods.push(copy);
    }

    fn host_port(&mut self, pod: usize, is_in_ledger: bool) {
        let pod = &mut self.store.pods[pod];
        pod.spec_mut().containers[0].ports.push(ContainerPort { host_port: 80, ..ContainerPort::default() });
        let port =
            stored_ledger::Port { port: 80, protocol: "TCP".into(), host_ip: String::new(), pod_uid: pod.uid().into() };
        self.ledger().ports.extend(is_in_ledger.then_some(port));
    }
}

fn unavailable_error() -> SourceError {
    SourceError { reason: "away".into(), is_transient: true }
}

fn pod_key(name: &str) -> (Kind, String) {
    (Kind::Pod, format!("ns/{name}"))
}

/// A change to the healthy cluster, and the expected findings, each as the invariant's letter plus a substring of the
/// message. A coverage gap (something that could not be checked) has `?` and its invariants' letters instead.
type Case = (fn(&mut ClusterState), &'static [&'static str]);

fn check(cases: &[Case]) {
    for (index, (change, wanted)) in cases.iter().enumerate() {
        let mut cluster_state = healthy();
        change(&mut cluster_state);
        let evaluation = evaluate(&cluster_state);
        let mut got: Vec<(String, &str)> = Vec::new();
        got.extend(evaluation.findings.iter().map(|one| (one.invariant.words().0.to_string(), one.text.as_str())));
        for gap in &evaluation.gaps {
            got.push((std::iter::once('?').chain(gap.invariants.iter().map(|one| one.words().0)).collect(), &gap.text));
        }

        let is_found = |wanted: &&str| {
            let (letters, part) = wanted.split_once(' ').expect("letters and text");
            got.iter().any(|(found, text)| found == letters && text.contains(part))
        };
        assert!(
            got.len() == wanted.len() && wanted.iter().all(is_found),
            "case {index}: wanted {wanted:?}, got {got:#?}"
        );
    }
}

#[test]
fn healthy_states_are_no_findings() {
    check(&[
        (|_| {}, &[]),
        (ClusterState::finish_p, &[]),
        (
            |f| {
                f.unbind_p();
                f.p().status_mut().set_condition("PodScheduled", "False", "Unschedulable", "", at(0));
            },
            &[],
        ),
        (
            |f| {
                f.unbind_p();
                f.p().spec_mut().scheduler_name = "other".into();
            },
            &[],
        ),
        // A crash loop, and a sidecar that has restarted after the app.
        (
            |f| {
                (f.app().state, f.app().restart_count) = (waiting(), 5);
                f.remains().cgroups.pop();
            },
            &[],
        ),
        (
            |f| {
                (f.init(1).state, f.init(1).restart_count) = (running(50), 1);
                f.remains().cgroups[1].name = "side.1".into();
            },
            &[],
        ),
        // The init containers run again in a new sandbox.
        (
            |f| {
                (f.init(0).state, f.init(0).restart_count) = (running(50), 1);
                (f.init(1).state, f.app().state) = (ended(137, 3, 40), ended(137, 4, 40));
                f.remains().cgroups = vec![cgroup("pause", 20), cgroup("init.1", 21)];
            },
            &[],
        ),
        (|f| f.p().meta_mut().deletion_timestamp = Some(at(101)), &[]),
        (
            |f| {
                f.finish_p();
                f.p().meta_mut().deletion_timestamp = Some(at(0));
                f.p().meta_mut().finalizers.push("x".into());
            },
            &[],
        ),
        (
            |f| {
                f.p().spec_mut().host_network = true;
                f.remains().addresses.clear();
            },
            &[],
        ),
        (|f| f.host_port(0, true), &[]),
        // The list was fetched after the datastore was read.
        (|f| f.listed().extend([(pod_key("p"), 21), (pod_key("new"), 22)]), &[]),
    ]);
}

#[test]
fn an_unresponsive_source_is_reported_as_a_gap() {
    check(&[
        (|f| drop(f.kernels.insert("a".into(), Err(unavailable_error()))), &["?SOIABR node a: away"]),
        (|f| drop(f.lists.insert("s".into(), Err(unavailable_error()))), &["?D API server s: away"]),
        (|f| f.members = Some((20, Err(unavailable_error()))), &["?D away"]),
        (|f| f.members().hashes[1].problem = "away".into(), &["?D member n of the datastore: away"]),
        (|f| drop(f.members().hashes.pop()), &["?D the address of every member"]),
        (|f| (f.members().hashes[1].compacted, f.members().hashes[1].hash) = (3, 2), &["?D different revisions"]),
    ]);
}

#[test]
fn pods_that_run_twice_and_lost_data_are_found() {
    check(&[
        (
            |f| {
                f.p().status_mut().set_condition(node_loss::MOVABLE, "True", "", "", at(0));
                f.copy_p("old");
            },
            &["S pod ns/p runs on node a", "O uid old"],
        ),
        (
            |f| {
                f.remains().is_movable = true;
                f.copy_p("old");
            },
            &["S and on node b (uid old", "O uid old"],
        ),
        (|f| f.copy_p("old"), &["O uid old"]),
        (|f| f.copy_p("uid-p"), &["R one pod runs on node a", "O is not bound to this node"]),
        (|f| f.members().hashes[1].hash = 2, &["D at revision 20, m has 1, n has 2"]),
        (|f| f.alarm("CORRUPT"), &["D member n of the datastore has the alarm CORRUPT"]),
        (|f| f.listed().retain(|key, _| *key != pod_key("p")), &["D does not list Pod ns/p"]),
        (|f| f.listed().extend([(pod_key("p"), 8)]), &["D lists Pod ns/p from revision 8"]),
        (
            |f| f.listed().extend([(pod_key("gone"), 8)]),
            &["D ns/gone from revision 8, which the datastore does not have"],
        ),
        (|f| f.store.damaged.push((Kind::Pod, "ns/x".into(), "why".into())), &["D Pod ns/x cannot be decoded"]),
    ]);
}

#[test]
fn work_that_is_not_done_is_found() {
    check(&[
        (|f| f.condition("Ready", "Unknown"), &["C node a is unreachable"]),
        (|f| f.condition("Ready", "False"), &["C node a is not ready: why"]),
        (|f| f.members().members[1].problem = "away".into(), &["C member n of the datastore does not respond"]),
        (ClusterState::unbind_p, &["C no scheduler has said why"]),
        (
            |f| {
                f.p().status = None;
                f.kernel("a").pods.clear();
            },
            &["C has not taken it up"],
        ),
        (|f| f.p().meta_mut().deletion_timestamp = Some(at(99)), &["C ns/p (uid uid-p) is not gone"]),
        (
            |f| {
                f.store.nodes.remove("a");
                f.kernels.remove("a");
                f.lists.clear();
            },
            &["C node a, which does not exist"],
        ),
        (
            |f| {
                f.app().state = waiting();
                f.remains().cgroups[2].name = "app.1".into();
            },
            &["C has not reported run 1 of container app"],
        ),
        (|f| f.remains().addresses.clear(), &["C lacks the reported address 10.0.1.2"]),
        (|f| f.remains().run_directory.clear(), &["C has no record of it"]),
    ]);
}

#[test]
fn orphans_and_missing_processes_are_found() {
    check(&[
        (
            |f| f.leave(|old| old.cgroups.push(cgroup("app.0", 99))),
            &["O process 99 in app.0; its pod is not in the datastore"],
        ),
        (|f| f.leave(|old| old.supervisors.push(Process::default())), &["O supervisor 0"]),
        (|f| f.leave(|old| old.has_cgroup = true), &["O a cgroup"]),
        (|f| f.leave(|old| old.mounts.push("/m".into())), &["O mount /m"]),
        (|f| f.leave(|old| old.veths.push("mp1".into())), &["O veth mp1"]),
        (|f| f.leave(|old| old.reserved_addresses.push("10.0.1.9".into())), &["O address 10.0.1.9"]),
        (|f| f.leave(|old| old.run_directory = "/r".into()), &["O directory /r"]),
        (|f| f.leave(|old| old.data_directory = "/d".into()), &["O directory /d"]),
        (|f| f.leave(|old| old.log_directory = "/l".into()), &["O directory /l"]),
        (
            |f| {
                f.finish_p();
                f.remains().has_cgroup = true;
            },
            &["O a cgroup; pod ns/p has ended"],
        ),
        (|f| f.app().state = ended(1, 4, 5), &["O run 0 of container app (process 12 since tick 7) is alive"]),
        (|f| f.app().restart_count = 1, &["O run 0 of container app", "A run 1 of container app"]),
        (|f| f.remains().cgroups[2].processes.clear(), &["A container app is reported as running, and has no process"]),
    ]);
}

#[test]
fn a_wrong_order_is_found() {
    check(&[
        (|f| f.init(0).state = ended(1, 1, 2), &["I side has started, although", "I app has started, although"]),
        (|f| f.init(0).state = waiting(), &["I side has started, although", "I app has started, although"]),
        (|f| f.init(1).state = running(1), &["I side started before the init container init had ended"]),
        (|f| f.init(1).state = running(5), &["I app started before the sidecar side"]),
        (
            |f| {
                f.finish_p();
                f.app().state = ended(0, 1, 5);
            },
            &["I before the init container", "I before the sidecar"],
        ),
        (
            |f| f.remains().cgroups.push(cgroup("init.0", 9)),
            &["I beside container side", "I beside container app", "O is alive"],
        ),
    ]);
}

#[test]
fn exceeded_bounds_and_wrong_ledgers_are_found() {
    check(&[
        (|f| f.kernel("a").descriptors = 1000, &["B descriptors: 1000, and the bound is 918"]),
        (|f| (f.kernel("a").descriptors, f.kernel("a").descriptor_limit) = (5000, 1 << 20), &["B the bound is 4112"]),
        (|f| f.kernel("a").memory_bytes = 2 << 30, &["B memory: 2048"]),
        (|f| f.condition("DiskPressure", "True"), &["B node a has the condition DiskPressure"]),
        (|f| f.alarm("NOSPACE"), &["B alarm NOSPACE"]),
        (|f| f.ledger().used.extend([("cpu".into(), 500)]), &["R cpu 500m in use, and its pods request 600m"]),
        (|f| f.ledger().used.extend([("x/gpu".into(), 1)]), &["R x/gpu 1 in use, and its pods request 0"]),
        (|f| f.ledger().allocatable.extend([("pods".into(), 11)]), &["R pods 11 allocatable, and the node has 10"]),
        (|f| drop(f.store.ledgers.remove("a")), &["R node a: it has no record of resources"]),
        (|f| f.ledger().problem = "why".into(), &["R cannot be decoded: why"]),
        (|f| f.host_port(0, false), &["R lacks host port 80/TCP of pod ns/p"]),
        (
            |f| {
                f.host_port(0, true);
                f.p().spec_mut().containers[0].ports.clear();
            },
            &["R host port 80/TCP for the uid uid-p"],
        ),
        (
            |f| {
                f.store.pods[1].spec_mut().node_name = "a".into();
                f.store.ledgers.get_mut("b").expect("a ledger").used.clear();
                f.ledger().used.extend([("cpu".into(), 1200), ("pods".into(), 2)]);
                f.kernels.clear();
                (0..2).for_each(|pod| f.host_port(pod, true));
            },
            &["R overcommitted: its pods request cpu 1200m of 1", "R pods ns/p and ns/q both have host port 80/TCP"],
        ),
        (|f| f.remains().addresses.push("10.0.2.2".into()), &["R have the same address 10.0.2.2"]),
        (
            |f| {
                f.kernels.clear();
                f.p().status_mut().pod_ip = "10.0.2.2".into();
            },
            &["R ns/p and ns/q report the same address"],
        ),
        (|f| f.a().spec_mut().pod_cidr = "10.0.2.0/24".into(), &["R the nodes a and b have the same pod range"]),
    ]);
}
