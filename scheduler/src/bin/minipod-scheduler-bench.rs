//! `minipod-scheduler-bench`: measures the decisions per second of `Core`, the scheduler's node selection engine, by
//! workload and cluster size. It counts one thread's CPU time for decisions and index updates, without an API server.
//! The `memory` workload measures bytes per node and per pod instead. The output consists of `key value` lines.

use std::slice::Chunks;
use std::time::Duration;

use clap::Parser;
use minipod_proto::Resource;
use minipod_proto::v1::{
    Affinity, Container, LabelSelector, Node, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
    OwnerReference, Pod, PodAffinityTerm, ResourceRequirements, TopologySpreadConstraint,
};
use minipod_scheduler::plan::requirements::RequirementsError;
use minipod_scheduler::plan::{Core, Event, NodeInfo, PodId, PodInfo, Profile};
use nix::time::{ClockId, clock_gettime};

/// Measures scheduling decisions per second on one CPU core, without an API server.
#[derive(Debug, Parser)]
struct Flags {
    /// Numbers of nodes.
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 5_000, 15_000, 100_000, 1_000_000])]
    nodes: Vec<u32>,
    /// Workloads; by default all but `memory`. Run `memory` alone, with one number of nodes.
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<String>,
    /// Seconds of CPU time after which a measurement stops. The rate then covers the pods placed so far.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// spread or pack.
    #[arg(long, default_value = "spread")]
    profile: Profile,
}

const WORKLOADS: [&str; 12] = [
    "basic",
    "identical",
    "replicas",
    "deployments",
    "node_affinity",
    "spread",
    "affinity",
    "anti_affinity",
    "preemption",
    "gangs",
    "unschedulable",
    "memory",
];
/// Maximum number of pods that a measurement places. More pods do not change the result.
const PODS: u32 = 400_000;
/// Number of zones in the cluster.
const ZONES: u32 = 10;

fn main() -> std::process::ExitCode {
    let flags = Flags::parse();
    let unknown = flags.workloads.iter().find(|name| !WORKLOADS.contains(&name.as_str()));
    if let Some(name) = unknown {
        eprintln!("minipod-scheduler-bench: no such workload: {name}; there are {}", WORKLOADS.join(", "));
        return std::process::ExitCode::FAILURE;
    }

    // `memory` needs a fresh process: it would reuse the pages that an earlier measurement has freed, and print 0.
    if flags.workloads.iter().any(|name| name == "memory") && (flags.workloads.len() > 1 || flags.nodes.len() > 1) {
        eprintln!("minipod-scheduler-bench: run `memory` alone, at one size: --workloads memory --nodes 5000");
        return std::process::ExitCode::FAILURE;
    }

    for nodes in &flags.nodes {
        for name in WORKLOADS {
            let is_default = flags.workloads.is_empty() && name != "memory";
            if is_default || flags.workloads.iter().any(|wanted| wanted == name) {
                let bench = Bench { nodes: *nodes, profile: flags.profile, limit: flags.seconds };
                if let Err(error) = bench.run(name) {
                    eprintln!("minipod-scheduler-bench: {name}: {error}");
                    return std::process::ExitCode::FAILURE;
                }
            }
        }
    }

    std::process::ExitCode::SUCCESS
}

struct Bench {
    nodes: u32,
    profile: Profile,
    /// The time limit of a measurement, in seconds.
    limit: f64,
}

/// The CPU time of this thread, which excludes other work on the machine.
fn cpu_time() -> Duration {
    // Linux has had this clock since version 2.6.12. Without it all times would be 0, and the printed rates infinite.
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

/// Adds pods to the core, and returns their ids.
fn add(core: &mut Core, pods: impl Iterator<Item = Pod>) -> Result<Vec<PodId>, RequirementsError> {
    pods.filter_map(|pod| PodInfo::new(&pod).map(|info| core.upsert_pod(info)).transpose()).collect()
}

/// Places the pods that fit, and returns their number.
fn place(core: &mut Core, pods: &[PodId]) -> usize {
    pods.iter().filter_map(|pod| core.decide(*pod).map(|node| core.assume(*pod, node))).count()
}

/// This process's resident memory, in bytes.
fn resident_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").ok();
    let pages = pages.and_then(|text| text.split(' ').nth(1).and_then(|field| field.parse::<u64>().ok()));
    pages.unwrap_or(0) * 4096
}

impl Bench {
    fn run(&self, name: &str) -> Result<(), RequirementsError> {
        let rate = match name {
            "memory" => return self.memory(),
            "preemption" => self.preemption()?,
            "gangs" => self.gangs()?,
            "unschedulable" => self.unschedulable()?,
            // Pods of mixed sizes. About 40 fit on a node, so 32 per node fill four fifths of the cluster.
            "basic" => self.fill(self.nodes.saturating_mul(32), |index| sized_pod(&format!("p{index}"), index))?,
            "identical" => self.fill(self.nodes.saturating_mul(32), |index| sized_pod(&format!("p{index}"), 0))?,
            // Large pods occupy half of every second node, so the emptiest nodes soon all have a replica.
            "replicas" => self.fill(self.nodes.saturating_mul(10), |index| match index < self.nodes / 2 {
                true => pod(&format!("p{index}"), "16", "64Gi"),
                false => replica(index, 0),
            })?,
            "deployments" => self.fill(self.nodes.saturating_mul(10), |index| replica(index, index / 10))?,
            "node_affinity" => self.fill(self.nodes.saturating_mul(10), node_affinity)?,
            "spread" => self.fill(self.nodes.saturating_mul(10), spread)?,
            "affinity" => self.fill(self.nodes.saturating_mul(10), |index| pod_with_rule(index, false))?,
            _ => self.fill(self.nodes.saturating_mul(5), |index| pod_with_rule(index, true))?,
        };
        println!("{name}_{}_pods_s {rate:.0}", self.nodes);
        Ok(())
    }

    fn cluster(&self) -> Result<Core, RequirementsError> {
        let mut core = Core::new(self.profile);
        for index in 0..self.nodes {
            core.apply(Event::Node(node(index)?));
        }
        Ok(core)
    }

    /// The pods placed per second. `round` places some pods and returns their number. Rounds stop at the time limit.
    fn rate(&self, rounds: Chunks<'_, PodId>, mut round: impl FnMut(&[PodId]) -> usize) -> f64 {
        let started = cpu_time();
        let seconds = || (cpu_time() - started).as_secs_f64();
        let mut placed = 0;
        for pods in rounds {
            placed += round(pods);
            if seconds() > self.limit {
                break;
            }
        }

        placed as f64 / seconds()
    }

    /// Places pods one after the other, and returns the number of pods placed per second. All pods are added to the
    /// core before the measurement starts, as the watch adds them in a real scheduler.
    fn fill(&self, pods: u32, new_pod: impl Fn(u32) -> Pod) -> Result<f64, RequirementsError> {
        let mut core = self.cluster()?;
        let ids = add(&mut core, (0..pods.min(PODS)).map(new_pod))?;
        Ok(self.rate(ids.chunks(256), |pods| place(&mut core, pods)))
    }

    /// Measures preemption in a cluster that is full of pods of priority 0. Each new pod preempts one of those pods.
    fn preemption(&self) -> Result<f64, RequirementsError> {
        let mut core = self.cluster()?;
        for index in 0..self.nodes.saturating_mul(8).min(8 * PODS) {
            let mut pod = pod(&format!("low{index}"), "4", "4Gi");
            pod.spec_mut().node_name = format!("n{}", index % self.nodes);
            core.apply(Event::Pod(PodInfo::new(&pod)?));
        }

        let mut ids = Vec::new();
        for index in 0..10_000 {
            let mut pod = pod(&format!("high{index}"), "4", "4Gi");
            pod.spec_mut().priority = Some(10);
            ids.extend(core.upsert_pod(PodInfo::new(&pod)?));
        }

        Ok(self.rate(ids.chunks(1), |pods| {
            let pod = pods[0];
            let preemption = if core.decide(pod).is_none() { core.preempt(pod) } else { None };
            let Some(preemption) = preemption else { return 0 };
            let uids: Vec<_> = preemption.victims.iter().filter_map(|pod| Some(core.pod(*pod)?.uid.clone())).collect();
            uids.iter().for_each(|uid| core.remove_pod(uid));
            core.assume(pod, preemption.node);
            1
        }))
    }

    /// Places gangs of eight pods: all pods of a gang or none.
    fn gangs(&self) -> Result<f64, RequirementsError> {
        let mut core = self.cluster()?;
        let members =
            (0..self.nodes.saturating_mul(8).min(PODS)).map(|index| sized_pod(&format!("p{index}"), index / 8));
        let ids = add(&mut core, members)?;
        Ok(self.rate(ids.chunks(8), |gang| {
            if place(&mut core, gang) == gang.len() {
                return gang.len();
            }
            gang.iter().for_each(|pod| core.forget(*pod));
            0
        }))
    }

    /// Measures the cost of unschedulable pods. A hundred pods of different sizes fit nowhere. Each round places two
    /// small pods, removes one of them again, and then retries the hundred pods.
    fn unschedulable(&self) -> Result<f64, RequirementsError> {
        let mut core = self.cluster()?;
        let big = |index: u32| pod(&format!("big{index}"), &format!("{}", 100 + index), "1Gi");
        let waiting = add(&mut core, (0..100).map(big))?;
        let ids = add(&mut core, (0..100_000).map(|index| sized_pod(&format!("p{index}"), index)))?;
        Ok(self.rate(ids.chunks(2), |pair| {
            let placed = place(&mut core, pair);
            core.forget(pair[1]);
            placed + place(&mut core, &waiting)
        }))
    }

    /// Prints the core's memory use per node and per pod.
    fn memory(&self) -> Result<(), RequirementsError> {
        let empty = resident_bytes();
        let mut core = self.cluster()?;
        let with_nodes = resident_bytes();
        println!("memory_{}_bytes_per_node {}", self.nodes, with_nodes.saturating_sub(empty) / u64::from(self.nodes));
        let pods = self.nodes.saturating_mul(10).clamp(100_000, 2_000_000);
        for index in 0..pods {
            let mut pod = sized_pod(&format!("p{index}"), index);
            pod.spec_mut().node_name = format!("n{}", index % self.nodes);
            core.apply(Event::Pod(PodInfo::new(&pod)?));
        }

        println!(
            "memory_{}_bytes_per_pod {}",
            self.nodes,
            resident_bytes().saturating_sub(with_nodes) / u64::from(pods)
        );
        Ok(())
    }
}

fn node(index: u32) -> Result<NodeInfo, RequirementsError> {
    let mut node = Node::default();
    let name = format!("n{index}");
    let labels = &mut node.meta_mut().labels;
    labels.insert("kubernetes.io/hostname".into(), name.clone());
    labels.insert("topology.kubernetes.io/zone".into(), format!("zone-{}", index % ZONES));
    node.meta_mut().name = name;
    let amounts = [("cpu", "32"), ("memory", "128Gi"), ("pods", "256")];
    node.status_mut().allocatable = amounts.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    NodeInfo::new(&node)
}

fn pod(name: &str, cpu: &str, memory: &str) -> Pod {
    let mut pod = Pod::default();
    let meta = pod.meta_mut();
    (meta.name, meta.namespace, meta.uid) = (name.into(), "bench".into(), format!("4d8a9a0c-{name}"));
    let requests = [("cpu", cpu), ("memory", memory)].map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let resources = Some(ResourceRequirements { requests, ..Default::default() });
    pod.spec_mut().containers = vec![Container { name: "main".into(), resources, ..Default::default() }];
    pod
}

/// A pod with one of sixteen sizes, which `index` selects. The average size is 0.8 CPUs and 3 GiB.
fn sized_pod(name: &str, index: u32) -> Pod {
    let cpu = index % 4;
    let memory = index / 4 % 4;
    pod(name, ["200m", "500m", "1", "1500m"][cpu as usize], ["1Gi", "2Gi", "3Gi", "6Gi"][memory as usize])
}

/// A small pod of the ReplicaSet with the number `owner`.
fn replica(index: u32, owner: u32) -> Pod {
    let mut pod = pod(&format!("p{index}"), "100m", "128Mi");
    let uid = format!("7c1e52b0-{owner}");
    pod.meta_mut().labels.insert("app".into(), uid.clone());
    let owner = OwnerReference { kind: "ReplicaSet".into(), uid, controller: Some(true), ..OwnerReference::default() };
    pod.meta_mut().owner_references.push(owner);
    pod
}

fn app(index: u32) -> String {
    format!("app-{}", index % 10)
}

fn selector(index: u32) -> Option<LabelSelector> {
    Some(LabelSelector { match_labels: [("app".to_owned(), app(index))].into(), ..Default::default() })
}

fn node_affinity(index: u32) -> Pod {
    let mut pod = pod(&format!("p{index}"), "1", "2Gi");
    let zone = NodeSelectorRequirement {
        key: "topology.kubernetes.io/zone".into(),
        operator: "In".into(),
        values: vec![format!("zone-{}", index % ZONES), format!("zone-{}", (index + 1) % ZONES)],
    };
    let term = NodeSelectorTerm { match_expressions: vec![zone], ..Default::default() };
    let required = Some(NodeSelector { node_selector_terms: vec![term] });
    let affinity = NodeAffinity { required_during_scheduling_ignored_during_execution: required, ..Default::default() };
    pod.spec_mut().affinity = Some(Box::new(Affinity { node_affinity: Some(affinity), ..Default::default() }));
    pod
}

fn spread(index: u32) -> Pod {
    let mut pod = pod(&format!("p{index}"), "1", "2Gi");
    pod.meta_mut().labels.insert("app".into(), app(index));
    pod.spec_mut().topology_spread_constraints = vec![TopologySpreadConstraint {
        max_skew: 1,
        topology_key: "topology.kubernetes.io/zone".into(),
        when_unsatisfiable: "DoNotSchedule".into(),
        label_selector: selector(index),
        ..Default::default()
    }];
    pod
}

/// A pod that must run in the same zone as the other pods of its app. With `anti`, it must instead run on a node that
/// has no pod of its app.
fn pod_with_rule(index: u32, anti: bool) -> Pod {
    let mut pod = pod(&format!("p{index}"), "1", "2Gi");
    pod.meta_mut().labels.insert("app".into(), app(index));
    let topology_key = if anti { "kubernetes.io/hostname" } else { "topology.kubernetes.io/zone" }.to_owned();
    let term = PodAffinityTerm { label_selector: selector(index), topology_key, ..Default::default() };
    let mut affinity = Affinity::default();

    if anti {
        affinity
            .pod_anti_affinity
            .get_or_insert_default()
            .required_during_scheduling_ignored_during_execution
            .push(term);
    } else {
        affinity.pod_affinity.get_or_insert_default().required_during_scheduling_ignored_during_execution.push(term);
    }

    pod.spec_mut().affinity = Some(Box::new(affinity));
    pod
}
