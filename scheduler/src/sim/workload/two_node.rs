//! A scheduling simulator workload that can deadlock if a pod's containers are placed independently. Two containers, an
//! App (1 GiB) and a LogCollector (0.5 GiB), form a *pair* and must be on one node. Node_A has 1.25 GiB, and Node_B has
//! 2 GiB. So a pair fits only on Node_B, and only one pair at a time.

use crate::sim::job::{Amounts, Job, SECOND_US, Workload};
use crate::sim::rng::Rng;

const APP: Amounts = Amounts([100, 1024, 0]);
const LOG_COLLECTOR: Amounts = Amounts([100, 512, 0]);
const NODE_A: Amounts = Amounts([4000, 1280, 0]);
const NODE_B: Amounts = Amounts([4000, 2048, 0]);

/// Generates `pairs` pairs that arrive at the same moment and run for a minute each. Each pair's containers (`parts`)
/// allocate their resources in random order.
pub fn two_node(pairs: usize, seed: u64) -> Workload {
    let mut rng = Rng::new(seed);
    let pair = |_| {
        let mut parts = vec![APP, LOG_COLLECTOR];
        rng.shuffle(&mut parts);
        Job { service: false, submit_us: 0, duration_us: 60 * SECOND_US, parts, count: 1, min_count: 1 }
    };
    Workload {
        name: format!("{pairs} pairs on two nodes"),
        nodes: vec![NODE_A, NODE_B],
        jobs: (0..pairs).map(pair).collect(),
    }
}
