//! The invariant checks after each chaos round; `docs/development/chaos.md` explains their letters. `minictl check`
//! queries the API, the datastore and the agents. These checks add what only a test knows: acknowledged writes, the
//! processes before the round, and the kernel's own state.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use minipod_client::Query;
use minipod_proto::v1::{Node, Pod};
use minipod_proto::{Resource, node_loss};
use minipod_tests::{kernel, wait};

use crate::injected_sidecars::{self, OwnContainers};
use crate::journal::lock;
use crate::load::{counter, rollouts};
use crate::pods::{self, GANG_SIZE, ONE_START};
use crate::run::Run;

/// How long the nodes of a converged cluster may take to clean up after deleted pods.
const CLEAN_UP_TIME: Duration = Duration::from_secs(40);
/// The polling interval. Each poll costs CPU time that the cluster needs.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Upper bounds on a debug-build daemon's peak resident memory and currently open files.
const MAX_PEAK_KB: u64 = 400 << 10;
const MAX_OPEN_FILES: usize = 200;
/// Upper bound for all files of a cluster.
const MAX_DISK_KB: u64 = 1 << 20;

/// The running pods at the beginning of a round, and the pods that the round's disruptions may affect.
#[derive(Default)]
pub struct Baseline {
    /// Each pod with its containers, and the start markers that its init containers wrote.
    pods: Vec<(Pod, OwnContainers, Vec<String>)>,
    /// Names of pods, and of nodes with all their pods.
    pub disturbed: BTreeSet<String>,
    /// Names of nodes that may lose their lease. Their failover pods (pods that are replaced when their node is lost)
    /// may then restart or move.
    pub out_of_contact: BTreeSet<String>,
}

impl Baseline {
    pub fn of(run: &Run, pods: &[Pod]) -> Baseline {
        let processes = processes(run);
        let running = pods.iter().filter(|pod| pod.condition_true("Ready") && !pod.name().starts_with("job-"));
        let pods = running.map(|pod| (pod.clone(), OwnContainers::of(pod, &processes), init_marks(run, pod))).collect();
        Baseline { pods, ..Baseline::default() }
    }

    /// A pod as it was at the beginning of the round.
    pub fn pod(&self, name: &str) -> Pod {
        self.pods.iter().map(|(pod, ..)| pod).find(|pod| pod.name() == name).expect("the pod ran").clone()
    }

    /// The failover pod that was on a node at the beginning of the round.
    pub fn failover_pod_on(&self, node: &str) -> Pod {
        let mut pods = self.pods.iter().map(|(pod, ..)| pod);
        pods.find(|pod| node_loss::is_movable(pod) && pod.node_name() == Some(node)).expect("a mover").clone()
    }

    fn may_change(&self, pod: &Pod) -> bool {
        let node = pod.node_name().unwrap_or_default();
        self.disturbed.contains(pod.name())
            || self.disturbed.contains(node)
            || (node_loss::is_movable(pod) && self.out_of_contact.contains(node))
    }
}

fn processes(run: &Run) -> Vec<kernel::Process> {
    kernel::processes_in_cgroup(&format!("/{}", run.slot().cgroup_prefix()))
}

fn init_marks(run: &Run, pod: &Pod) -> Vec<String> {
    run.marks(pod).into_iter().filter(|mark| mark != "app").collect()
}

/// Waits for convergence and checks all invariants. Returns the cluster's pods.
pub async fn check(run: &mut Run) -> Vec<Pod> {
    let began = Instant::now();
    converged(run).await;
    let converged_s = began.elapsed().as_secs_f64();
    for server in &run.load.servers {
        wait::until("a read at each API server", || counter::read_at(&run.load, server)).await;
        wait::until("a watch at each API server", || counter::rewatch_at(&run.load, server)).await;
    }

    let pods = until_clean(run).await;
    let mut broken = lock(&run.load.acknowledged_writes).broken_by(&pods);
    broken.extend(untouched(run, &pods));
    broken.extend(in_order(run, &pods));
    broken.extend(single(run));
    assert!(broken.is_empty(), "{}", broken.join("\n"));

    run.journal.note(format_args!("converged after {converged_s:.1} s; all invariants hold for {} pods", pods.len()));
    pods
}

/// Repeats the checks that a node may need some time to pass. Returns the pods.
async fn until_clean(run: &mut Run) -> Vec<Pod> {
    let deadline = Instant::now() + CLEAN_UP_TIME;
    loop {
        let pods = converged(run).await;
        let mut broken = orphans(run, &pods).await;
        broken.extend(bounded(run));
        match minictl::check::run(run.client()).await {
            Ok(report) => broken.extend(report.broken().into_iter().chain(report.unchecked())),
            Err(error) => broken.push(format!("C: minictl check fails: {error}")),
        }
        if broken.is_empty() {
            return pods;
        }

        assert!(Instant::now() < deadline, "{}", broken.join("\n"));
        tokio::time::sleep(POLL_INTERVAL * 3).await;
    }
}

/// Invariants C and H: waits until all nodes are ready, all pods run with the right sidecars or have finished, and the
/// watchers have caught up. Returns the pods.
pub async fn converged(run: &mut Run) -> Vec<Pod> {
    let deadline = Instant::now() + wait::WAIT_TIMEOUT;
    loop {
        run.assert_daemons_run();
        match convergence(run).await {
            Ok(pods) => return pods,
            Err(why) => assert!(Instant::now() < deadline, "C: the cluster does not converge: {why}"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn convergence(run: &Run) -> Result<Vec<Pod>, String> {
    let nodes = run.client().list::<Node>(&Query::all()).await.map_err(|error| error.to_string())?.items;
    if let Some(node) = nodes.iter().find(|node| !node.is_ready() || !node.spec().taints.is_empty()) {
        return Err(format!("{} is not ready: {:?} {:?}", node.name(), node.spec().taints, node.status().conditions));
    }

    let pods = run.client().list::<Pod>(&Query::all()).await.map_err(|error| error.to_string())?.items;
    let processes = processes(run);

    // A gang is incomplete if one of the background load's requests failed.
    let members = |gang| pods.iter().filter(|pod| pods::gang_of(pod) == Some(gang)).count();
    for pod in &pods {
        let waits_for_gang =
            pod.node_name().is_none() && pods::gang_of(pod).is_some_and(|gang| members(gang) < GANG_SIZE);

        // After a fault the status may still be stale, so the kernel must agree.
        let has_app = OwnContainers::of(pod, &processes).has_app();
        if pod.is_terminating() || !(pod.is_terminal() || waits_for_gang || (pod.condition_true("Ready") && has_app)) {
            let name = pod.name();
            let node = pod.node_name();
            let ends = pod.is_terminating();
            return Err(format!("the pod {name} on {node:?} (deleted: {ends}, app: {has_app}): {:#?}", pod.status()));
        }
    }

    injected_sidecars::converged(&rollouts::read(run.client()).await?, &pods, &processes)?;
    if !lock(&run.load.counter).is_watched() {
        return Err("a watcher has not seen the last write".to_owned());
    }
    Ok(pods)
}

/// Invariant O: deleted pods leave nothing behind, and each node has network links only for its running pods and its
/// built-in reverse proxy.
async fn orphans(run: &Run, pods: &[Pod]) -> Vec<String> {
    let mut gone: BTreeSet<String> = lock(&run.load.pods).nodes.keys().cloned().collect();
    gone.retain(|uid| pods.iter().all(|pod| pod.uid() != uid));
    let uid_length = gone.first().map_or(1, String::len);
    let names_gone_pod =
        |text: &str| (0..text.len()).filter_map(|at| text.get(at..at + uid_length)).any(|part| gone.contains(part));
    let leftovers = kernel::leftovers_of_pods(&names_gone_pod, &[&run.slot().run(), &run.slot().data()]);
    let mut broken: Vec<String> =
        leftovers.iter().map(|what| format!("O: a pod that is gone has left: {what}")).collect();

    for (index, node) in run.nodes.iter().enumerate() {
        let running = pods.iter().filter(|pod| pod.node_name() == Some(node) && !pod.is_terminal()).count();
        let links = crate::network::pod_links(run.slot(), index);
        let stored = wait::until("a node", || run.client().get::<Node>("", node)).await;
        let gateways = usize::from(stored.status().gateway.is_some());
        if links != running + gateways {
            broken.push(format!("O: {node} has {links} links for {running} pods and {gateways} gateways"));
        }
    }

    broken
}

/// Invariant B: memory, file descriptors and disk usage are within fixed bounds.
fn bounded(run: &mut Run) -> Vec<String> {
    let mut broken = Vec::new();
    for (name, daemon) in run.cluster.local.daemons() {
        let peak_kb = kernel::peak_rss_kb(daemon.pid()).unwrap_or(0);
        let files = std::fs::read_dir(format!("/proc/{}/fd", daemon.pid())).map_or(0, Iterator::count);
        if peak_kb > MAX_PEAK_KB || files > MAX_OPEN_FILES {
            broken.push(format!("B: {name} has used {peak_kb} kB of memory, and has {files} open files"));
        }
    }

    // du fails if a file disappears meanwhile, but it still prints the sum.
    let du = std::process::Command::new("du").arg("-sk").arg(run.slot().data()).output().expect("du starts");
    let disk_kb = String::from_utf8_lossy(&du.stdout).split_whitespace().next().and_then(|kb| kb.parse::<u64>().ok());
    if disk_kb.is_none_or(|kb| kb > MAX_DISK_KB + run.reserved_kb) {
        broken.push(format!("B: the cluster's files have {disk_kb:?} kB"));
    }

    broken
}

/// Invariant A: pods that no disruption affected have the same processes as before, and their init containers did not
/// rerun. A rollout may change only their injected sidecars.
fn untouched(run: &Run, pods: &[Pod]) -> Vec<String> {
    let processes = processes(run);
    let mut broken = Vec::new();
    for (before, old_containers, old_marks) in
        run.baseline.pods.iter().filter(|(pod, ..)| !run.baseline.may_change(pod))
    {
        let name = before.name();
        let Some(pod) = pods.iter().find(|pod| pod.uid() == before.uid()) else {
            // The background load deletes its own pods, which are checked against its acknowledged writes.
            if name.starts_with("keeper-") || node_loss::is_movable(before) {
                broken.push(format!("A: the pod {name} is gone or replaced"));
            }
            continue;
        };

        let now = OwnContainers::of(pod, &processes);
        if !now.is_unchanged_since(old_containers) {
            broken.push(format!("A: the pod {name} had {old_containers:?}, and has {now:?}"));
        }
        if init_marks(run, pod) != *old_marks {
            broken.push(format!("I: the init containers of {name} ran again: {:?}", run.marks(pod)));
        }
    }

    broken
}

/// Invariant I: each pod's containers ran in order, and exactly once in a new, undisturbed pod.
fn in_order(run: &Run, pods: &[Pod]) -> Vec<String> {
    let is_new = |pod: &Pod| run.baseline.pods.iter().all(|(old, ..)| old.uid() != pod.uid());
    let is_wrong = |pod: &&Pod| {
        let must_start_once = !run.baseline.pods.is_empty() && is_new(pod) && !run.baseline.may_change(pod);
        !pods::is_in_order(&run.marks(pod)) || (must_start_once && init_marks(run, pod) != ONE_START)
    };

    let running = pods.iter().filter(|pod| pod.condition_true("Ready") && pods::is_built_from_template(pod));
    running
        .filter(is_wrong)
        .map(|pod| format!("I: the containers of {} ran as {:?}", pod.name(), run.marks(pod)))
        .collect()
}

/// Invariant S: no failover pod has run at the same time as its replacement.
fn single(run: &Run) -> Vec<String> {
    let files = std::fs::read_dir(run.beats_dir()).expect("the directory of the beats").flatten();
    let find_overlap = |file: std::fs::DirEntry| {
        let beats = std::fs::read_to_string(file.path()).expect("readable");
        pods::overlapping(&beats).map(|uid| format!("S: the pod {:?} ran twice, once as {uid}", file.file_name()))
    };
    files.filter_map(find_overlap).collect()
}
