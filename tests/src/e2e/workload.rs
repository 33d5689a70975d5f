//! The benchmark's workloads. Their pods and counts are those of scheduler_perf (Kubernetes 1.20,
//! `test/integration/scheduler_perf`), but with 10,000 measured pods where the nodes have enough capacity.

/// Number of measured pods.
const PODS: usize = 10_000;
/// Number of pods in one create call, in the workloads that create several pods together.
pub const TOGETHER: usize = 64;
/// The zone of all nodes, in most workloads.
const ONE_ZONE: &[&str] = &["zone1"];
/// The zones of the spread workload.
const THREE_ZONES: &[&str] = &["moon-1", "moon-2", "moon-3"];
/// Label of a node's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// The kinds of pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodShape {
    /// Requests 100m CPU and 500Mi memory.
    Default,
    /// Like `Default`, with an affinity to the zone of the other pods of this kind.
    Affinity,
    /// Like `Default`, with an anti-affinity to other pods of its colour on the same node. There are four colours, so
    /// that 10,000 pods fit on 5,000 nodes.
    AntiAffinity,
    /// Like `Default`, with a node affinity for two zones.
    NodeAffinity,
    /// Like `Default`, spread over the zones with a maximum skew of 5.
    Spread,
    /// Requests 900m CPU, with low priority.
    Low,
    /// Requests 3000m CPU, with high priority.
    High,
    /// Requests 9 CPUs, more than any node has.
    TooLarge,
}

/// A workload to measure.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    /// Its name, which prefixes its result keys.
    pub name: &'static str,
    /// Number of nodes. Each has 4 CPUs, 32Gi memory and a limit of 110 pods.
    pub nodes: usize,
    /// The zones. The nodes are distributed evenly over them.
    pub zones: &'static [&'static str],
    /// Kind and number of the pods that are created before the measurement.
    pub init: (PodShape, usize),
    /// Kind and number of the measured pods.
    pub measured: (PodShape, usize),
    /// Number of pods in each create call.
    pub together: usize,
    /// Whether a small node and a pod that fits nowhere are created and deleted repeatedly during the measurement.
    pub churn: bool,
}

const fn workload(
    name: &'static str,
    nodes: usize,
    zones: &'static [&'static str],
    init: (PodShape, usize),
    measured: (PodShape, usize),
) -> Workload {
    Workload { name, nodes, zones, init, measured, together: 1, churn: false }
}

const fn together(workload: Workload) -> Workload {
    Workload { together: TOGETHER, ..workload }
}

/// All workloads.
pub const ALL: &[Workload] = &[
    workload("basic_500", 500, ONE_ZONE, (PodShape::Default, 500), (PodShape::Default, PODS)),
    workload("basic_5000", 5_000, ONE_ZONE, (PodShape::Default, 1_000), (PodShape::Default, PODS)),
    // The same workload with many pods in each create call.
    together(workload("basic_5000_together", 5_000, ONE_ZONE, (PodShape::Default, 1_000), (PodShape::Default, PODS))),
    workload("affinity_5000", 5_000, ONE_ZONE, (PodShape::Affinity, 5_000), (PodShape::Affinity, PODS)),
    together(workload(
        "affinity_5000_together",
        5_000,
        ONE_ZONE,
        (PodShape::Affinity, 5_000),
        (PodShape::Affinity, PODS),
    )),
    workload("anti_affinity_5000", 5_000, ONE_ZONE, (PodShape::AntiAffinity, 1_000), (PodShape::AntiAffinity, PODS)),
    workload("node_affinity_5000", 5_000, ONE_ZONE, (PodShape::Default, 5_000), (PodShape::NodeAffinity, PODS)),
    workload("spread_5000", 5_000, THREE_ZONES, (PodShape::Default, 5_000), (PodShape::Spread, PODS)),
    // Four `Low` pods fill a node. There are as many `High` pods as nodes, and each `High` pod preempts three `Low`
    // pods.
    workload("preemption_500", 500, ONE_ZONE, (PodShape::Low, 2_000), (PodShape::High, 500)),
    workload("unschedulable_5000", 5_000, ONE_ZONE, (PodShape::TooLarge, 200), (PodShape::Default, PODS)),
    Workload {
        churn: true,
        ..workload("churn_5000", 5_000, ONE_ZONE, (PodShape::Default, 0), (PodShape::Default, PODS))
    },
];

impl Workload {
    /// The same workload with all numbers of nodes and pods divided by `by`.
    #[must_use]
    pub fn divided(self, by: usize) -> Workload {
        let init = self.init;
        let measured = self.measured;
        let init = (init.0, init.1 / by);
        let measured = (measured.0, measured.1 / by);
        Workload { nodes: self.nodes / by, init, measured, ..self }
    }

    /// Whether the initial pods fit on the nodes.
    pub fn init_fits(&self) -> bool {
        self.init.0 != PodShape::TooLarge
    }
}

impl PodShape {
    /// The manifest of a pod of this kind. `scheduler` is the name of the scheduler that must bind it. `index` chooses
    /// the colour of an `AntiAffinity` pod.
    pub fn manifest(self, name: &str, index: usize, scheduler: &str) -> String {
        let cpu = match self {
            PodShape::Low => "900m",
            PodShape::High => "3000m",
            PodShape::TooLarge => "9",
            _ => "100m",
        };

        let priority = match self {
            PodShape::Low => "\n  priorityClassName: low",
            PodShape::High => "\n  priorityClassName: high",
            _ => "",
        };

        let label = match self {
            PodShape::Affinity | PodShape::Spread => "blue".to_owned(),
            PodShape::AntiAffinity => format!("green-{}", index % 4),
            _ => "none".to_owned(),
        };
        let rules = self.rules(&label);
        format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{color: {label}}}}}\nspec:\n  \
             schedulerName: {scheduler}{priority}{rules}\n  containers:\n  - name: pause\n    image: minipod.local/pause:3.2\n    \
             ports: [{{containerPort: 80}}]\n    resources: {{limits: {{cpu: \"{cpu}\", memory: 500Mi}}, \
             requests: {{cpu: \"{cpu}\", memory: 500Mi}}}}\n"
        )
    }

    fn rules(self, label: &str) -> String {
        let term = |key: &str| format!("[{{labelSelector: {{matchLabels: {{color: {label}}}}}, topologyKey: {key}}}]");
        let required = "requiredDuringSchedulingIgnoredDuringExecution";
        match self {
            PodShape::Affinity => format!("\n  affinity: {{podAffinity: {{{required}: {}}}}}", term(ZONE)),
            PodShape::AntiAffinity => {
                format!("\n  affinity: {{podAntiAffinity: {{{required}: {}}}}}", term("kubernetes.io/hostname"))
            }
            PodShape::NodeAffinity => format!(
                "\n  affinity: {{nodeAffinity: {{{required}: {{nodeSelectorTerms: [{{matchExpressions: \
                 [{{key: {ZONE}, operator: In, values: [zone1, zone2]}}]}}]}}}}}}"
            ),
            PodShape::Spread => format!(
                "\n  topologySpreadConstraints: [{{maxSkew: 5, topologyKey: {ZONE}, whenUnsatisfiable: DoNotSchedule, \
                 labelSelector: {{matchLabels: {{color: {label}}}}}}}]"
            ),
            _ => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod;

    #[test]
    fn every_pod_shape_passes_validation() {
        for workload in ALL {
            for shape in [workload.init.0, workload.measured.0] {
                let mut object = pod(&shape.manifest("pod-7", 7, "default-scheduler")).into();
                minipod_proto::defaults::apply(&mut object);
                let problems = minipod_proto::validate::create(&object);
                assert!(problems.is_empty(), "{shape:?}: {problems:?}");
            }
        }
    }

    #[test]
    fn workload_names_are_unique() {
        let names: std::collections::BTreeSet<&str> = ALL.iter().map(|workload| workload.name).collect();
        assert_eq!(names.len(), ALL.len());
    }
}
