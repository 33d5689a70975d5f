//! The scheduling simulator's bin-packing study: measures how full nodes get when pods arrive one by one and never
//! terminate. A *filler* is a placement algorithm, which chooses the node for each pod.

use serde::Serialize;

use super::job::{Amounts, Job, NAMES, RESOURCES};
use super::rng::Rng;
use super::strategy::{node_info, pod_info};
use crate::plan::{Core, Event, Profile};

/// The loads (fractions of capacity in use) at which the study measures the largest pod that still fits.
pub const LOADS: [f64; 4] = [0.5, 0.7, 0.8, 0.9];

/// The algorithm that chooses the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlacementAlgorithm {
    /// The real scheduler's node selection (`Core`), with a profile that prefers emptier or fuller nodes.
    Core(Profile),
    /// The first node on which the pod fits.
    FirstFit,
    /// A random node among those on which the pod fits.
    Random,
}

impl PlacementAlgorithm {
    /// All placement algorithms, in table order.
    pub const ALL: [PlacementAlgorithm; 4] = [
        PlacementAlgorithm::Core(Profile::Pack),
        PlacementAlgorithm::Core(Profile::Spread),
        PlacementAlgorithm::FirstFit,
        PlacementAlgorithm::Random,
    ];

    /// Name, for tables.
    pub fn name(self) -> &'static str {
        match self {
            PlacementAlgorithm::Core(Profile::Pack) => "minipod pack",
            PlacementAlgorithm::Core(Profile::Spread) => "minipod spread",
            PlacementAlgorithm::FirstFit => "first fit",
            PlacementAlgorithm::Random => "random",
        }
    }
}

/// Nodes that are being filled.
struct Filling {
    filler: PlacementAlgorithm,
    core: Core,
    capacity: Vec<Amounts>,
    free: Vec<Amounts>,
    pods: u32,
    rng: Rng,
}

impl Filling {
    fn new(filler: PlacementAlgorithm, nodes: &[Amounts], seed: u64) -> Filling {
        let profile = match filler {
            PlacementAlgorithm::Core(profile) => profile,
            PlacementAlgorithm::FirstFit | PlacementAlgorithm::Random => Profile::Pack,
        };
        let core = Core::new(profile);
        let mut filling =
            Filling { filler, core, capacity: Vec::new(), free: Vec::new(), pods: 0, rng: Rng::new(seed) };
        nodes.iter().for_each(|node| filling.add(*node));
        filling
    }

    fn add(&mut self, node: Amounts) {
        if let PlacementAlgorithm::Core(_) = self.filler {
            self.core.apply(Event::Node(node_info(self.free.len() as u32, node)));
        }
        self.capacity.push(node);
        self.free.push(node);
    }

    /// Places a pod. Returns `false` if it fits on no node.
    fn place(&mut self, pod: Amounts) -> bool {
        let node = match self.filler {
            PlacementAlgorithm::Core(_) => self.decide(pod),
            PlacementAlgorithm::FirstFit => self.free.iter().position(|free| pod.fits(free)),
            PlacementAlgorithm::Random => {
                let fitting: Vec<usize> = (0..self.free.len()).filter(|node| pod.fits(&self.free[*node])).collect();
                let chosen = self.rng.below(fitting.len());
                fitting.get(chosen).copied()
            }
        };
        let Some(node) = node else { return false };
        self.free[node] -= pod;
        assert!(self.free[node].0.iter().all(|amount| *amount >= 0), "{} overcommits", self.filler.name());
        true
    }

    fn decide(&mut self, pod: Amounts) -> Option<usize> {
        let job = Job { service: false, submit_us: 0, duration_us: 0, parts: vec![pod], count: 1, min_count: 1 };
        self.pods += 1;
        let info = pod_info(self.pods, &job, 0, "sim", None);
        let uid = std::sync::Arc::clone(&info.uid);
        let id = self.core.upsert_pod(info)?;

        match self.core.decide(id) {
            Some(node) => {
                self.core.assume(id, node);
                Some(node as usize)
            }
            None => {
                self.core.remove_pod(&uid);
                None
            }
        }
    }

    /// The utilization of the most heavily used resource.
    fn load(&self) -> f64 {
        let all = self.capacity.iter().copied().sum::<Amounts>();
        let free = self.free.iter().copied().sum::<Amounts>();
        (0..RESOURCES).map(|resource| share(all.0[resource] - free.0[resource], all.0[resource])).fold(0.0, f64::max)
    }

    /// The largest pod that still fits, as a share of its node. The pod has the same proportions of CPU, memory and GPU
    /// as the node.
    fn largest(&self) -> f64 {
        let of = |(free, all): (&Amounts, &Amounts)| {
            let shares = (0..RESOURCES)
                .filter(|resource| all.0[*resource] > 0)
                .map(|resource| share(free.0[resource], all.0[resource]));
            shares.fold(1.0, f64::min)
        };
        self.free.iter().zip(&self.capacity).map(of).fold(0.0, f64::max)
    }

    /// For each resource: the free amount on the nodes where `pod` does not fit, as a share of the capacity of all
    /// nodes.
    fn stranded(&self, pod: Amounts) -> [f64; RESOURCES] {
        let all: Amounts = self.capacity.iter().copied().sum();
        let stranded: Amounts = self.free.iter().filter(|free| !pod.fits(free)).copied().sum();
        std::array::from_fn(|resource| share(stranded.0[resource], all.0[resource]))
    }
}

fn share(part: i64, all: i64) -> f64 {
    if all > 0 { part as f64 / all as f64 } else { 0.0 }
}

/// The results of one placement algorithm.
#[derive(Debug, Clone, Serialize)]
pub struct Packing {
    /// The algorithm's name.
    pub filler: &'static str,
    /// Number of nodes that all pods needed, divided by [`lower_bound`]. `None` if the nodes differ in size.
    pub nodes_over_bound: Option<f64>,
    /// The load (utilization of the most heavily used resource) when the first pod failed to fit.
    pub load_at_first_refusal: f64,
    /// For each resource: the free amount on the nodes where the median pod does not fit, as a share of the capacity of
    /// all nodes. It is measured at the end, when the requests of all offered pods are 1.5 times the capacity.
    pub stranded: [f64; RESOURCES],
    /// Load at the end.
    pub load_full: f64,
    /// For each load in [`LOADS`]: the largest pod that still fitted at that load, as a share of its node. `None` if
    /// the load was never reached.
    pub largest: [Option<f64>; LOADS.len()],
}

/// A lower bound for the number of identical nodes that the pods need, computed from the sums of their requests.
pub fn lower_bound(pods: &[Amounts], node: Amounts) -> usize {
    let all: Amounts = pods.iter().copied().sum();
    let need = |resource: usize| {
        if node.0[resource] > 0 { (all.0[resource] + node.0[resource] - 1) / node.0[resource] } else { 0 }
    };
    (0..RESOURCES).map(need).max().unwrap_or(0).max(1) as usize
}

/// Offers the pods to the nodes in a random order, repeatedly, until the offered requests exceed 1.5 times the
/// capacity. Also measures, separately, how many nodes are needed to place every pod once.
pub fn fill(filler: PlacementAlgorithm, pods: &[Amounts], nodes: &[Amounts], seed: u64) -> Packing {
    let mut rng = Rng::new(seed);
    let mut order = pods.to_vec();
    rng.shuffle(&mut order);
    let equal = nodes.windows(2).all(|pair| pair[0] == pair[1]);
    let nodes_over_bound = nodes.first().filter(|_| equal).map(|node| nodes_needed(filler, &order, *node, seed));
    let mut filling = Filling::new(filler, nodes, seed);
    let mut first = None;
    let mut largest = [None; LOADS.len()];
    let capacity = nodes.iter().copied().sum::<Amounts>();
    let mut offered = Amounts::default();
    let is_oversubscribed = |offered: &Amounts| {
        (0..RESOURCES)
            .any(|resource| capacity.0[resource] > 0 && share(offered.0[resource], capacity.0[resource]) > 1.5)
    };

    for offer in 0.. {
        if pods.is_empty() || is_oversubscribed(&offered) || offer > 100 * pods.len() {
            break;
        }

        let pod = order[offer % order.len()];
        offered += pod;
        let placed = filling.place(pod);
        let load = filling.load();
        if !placed {
            first.get_or_insert(load);
        }

        for (limit, slot) in LOADS.iter().zip(&mut largest) {
            if load >= *limit {
                slot.get_or_insert_with(|| filling.largest());
            }
        }
    }

    let load_full = filling.load();
    Packing {
        filler: filler.name(),
        nodes_over_bound,
        load_at_first_refusal: first.unwrap_or(load_full),
        stranded: filling.stranded(median(pods)),
        load_full,
        largest,
    }
}

fn nodes_needed(filler: PlacementAlgorithm, pods: &[Amounts], node: Amounts, seed: u64) -> f64 {
    let bound = lower_bound(pods, node);
    let mut filling = Filling::new(filler, &vec![node; bound], seed);
    for pod in pods.iter().filter(|pod| pod.fits(&node)) {
        if !filling.place(*pod) {
            filling.add(node);
            filling.place(*pod);
        }
    }
    filling.free.len() as f64 / bound as f64
}

/// For each resource, the median of the pods' requests.
fn median(pods: &[Amounts]) -> Amounts {
    Amounts(std::array::from_fn(|resource| {
        let mut all: Vec<i64> = pods.iter().map(|pod| pod.0[resource]).collect();
        all.sort_unstable();
        all.get(all.len() / 2).copied().unwrap_or(0)
    }))
}

/// The mean of each result over the runs of one algorithm; `None` if there are no runs.
pub fn mean(all: &[Packing]) -> Option<Packing> {
    let first = all.first()?;
    let count = all.len() as f64;
    let mean_of = |of: &dyn Fn(&Packing) -> f64| all.iter().map(of).sum::<f64>() / count;
    let mean_if_all_known = |of: &dyn Fn(&Packing) -> Option<f64>| {
        let known: Vec<f64> = all.iter().filter_map(of).collect();
        (known.len() == all.len()).then(|| known.iter().sum::<f64>() / count)
    };
    Some(Packing {
        filler: first.filler,
        nodes_over_bound: mean_if_all_known(&|one| one.nodes_over_bound),
        load_at_first_refusal: mean_of(&|one| one.load_at_first_refusal),
        stranded: std::array::from_fn(|resource| mean_of(&|one| one.stranded[resource])),
        load_full: mean_of(&|one| one.load_full),
        largest: std::array::from_fn(|index| mean_if_all_known(&|one| one.largest[index])),
    })
}

/// The shares as text, such as `cpu 3.1 %, memory 0.2 %`.
pub fn shares_text(shares: &[f64; RESOURCES]) -> String {
    let all = NAMES.iter().zip(shares).filter(|(_, share)| **share > 0.0);
    let all: Vec<String> = all.map(|(name, share)| format!("{name} {:.1} %", share * 100.0)).collect();
    if all.is_empty() { "none".into() } else { all.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: Amounts = Amounts([4000, 4000, 0]);

    #[test]
    fn the_scarcest_resource_sets_the_bound() {
        let pods = [Amounts([1000, 100, 0]); 9];
        assert_eq!(lower_bound(&pods, NODE), 3);
        assert_eq!(lower_bound(&[Amounts([100, 4001, 0])], NODE), 2);
        assert_eq!(lower_bound(&[], NODE), 1);
    }

    #[test]
    fn spreading_fragments_capacity_that_packing_preserves() {
        // With four small pods, the `spread` profile puts one on each node, so no node is left for a large pod.
        let filling = |filler| {
            let mut filling = Filling::new(filler, &[NODE; 4], 1);
            (0..4).for_each(|_| assert!(filling.place(Amounts([1000, 1000, 0]))));
            (filling.largest(), filling.stranded(NODE)[0], filling.load())
        };
        assert_eq!(filling(PlacementAlgorithm::Core(Profile::Spread)), (0.75, 0.75, 0.25));
        assert_eq!(filling(PlacementAlgorithm::Core(Profile::Pack)), (1.0, 0.0, 0.25));
        assert_eq!(filling(PlacementAlgorithm::FirstFit), (1.0, 0.0, 0.25));
    }

    #[test]
    fn packing_metrics_match_a_hand_computed_case() {
        // Each pod takes three quarters of a node. So there is one on each node, and a quarter of the capacity is
        // stranded.
        let pods = [Amounts([3000, 3000, 0]); 8];
        for filler in PlacementAlgorithm::ALL {
            let packing = fill(filler, &pods, &[NODE; 4], 1);
            assert_eq!(packing.nodes_over_bound, Some(8.0 / 6.0), "{packing:?}");
            assert_eq!((packing.load_at_first_refusal, packing.load_full), (0.75, 0.75), "{packing:?}");
            assert_eq!(packing.stranded, [0.25, 0.25, 0.0], "{packing:?}");
            assert_eq!(packing.largest, [Some(1.0), Some(0.25), None, None], "{packing:?}");
        }
    }
}
