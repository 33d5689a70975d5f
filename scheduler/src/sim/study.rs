//! The experiments (*studies*) of the scheduling simulator. Each runs workloads with several scheduling strategies, to
//! answer one question. A *service* is a long-running job, and *decision time* is the virtual time that a scheduler
//! takes to place a job.

use serde::Serialize;

use super::engine::{self, DecisionTime, Span};
use super::job::{Amounts, SECOND_US, Workload};
use super::outcome::Outcome;
use super::packing::{self, Packing, PlacementAlgorithm};
use super::rng::Rng;
use super::strategy::{Options, StrategyFactory};
use super::workload;

/// The strategies to compare, with their options.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The name of each strategy, and the function that creates it.
    pub strategies: Vec<(String, StrategyFactory)>,
    /// The options of all strategies.
    pub options: Options,
    /// Seed of the strategies' random numbers.
    pub seed: u64,
}

impl Setup {
    /// Runs a workload with each strategy.
    pub fn compare(&self, workload: &Workload, span: Span) -> Vec<Outcome> {
        let strategies = self.strategies.iter().map(|(_, new_strategy)| new_strategy(workload, self.options));
        strategies.map(|mut strategy| engine::run(workload, strategy.as_mut(), span, self.seed)).collect()
    }

    /// Runs a workload with each strategy and with these options. Strategy names omit the number of schedulers, so that
    /// the points of one strategy form one series.
    fn points(&self, at: f64, options: Options, workload: &Workload) -> Vec<Point> {
        let outcomes = Setup { options, ..self.clone() }.compare(workload, Span::arrivals(workload));
        let named = self.strategies.iter().cloned().zip(outcomes);
        named.map(|((strategy, _), outcome)| Point { at, outcome: Outcome { strategy, ..outcome } }).collect()
    }
}

/// One strategy's results in the two-node case, over many runs with different event orderings. In the two-node case, a
/// *pair* of containers must share a node, and only one of two nodes is large enough (see `workload/two_node.rs`).
#[derive(Debug, Clone, Serialize)]
pub struct TwoNode {
    /// Name of the strategy.
    pub strategy: String,
    /// Number of pairs that arrive at the same time.
    pub pairs: usize,
    /// Number of runs.
    pub runs: u64,
    /// Number of runs in which a pair had not finished at the time limit.
    pub stuck: u64,
    /// Mean number of pairs that ran to completion.
    pub ran: f64,
    /// Mean time until all pairs had finished, in seconds, over the runs in which they did.
    pub done_s: Option<f64>,
    /// The mean fraction of memory that was allocated but unused.
    pub idle_or_wasted: f64,
}

/// Runs the two-node case `runs` times for each strategy and number of pairs. Each run ends after `limit_us` at the
/// latest.
pub fn two_node(setup: &Setup, pairs: &[usize], runs: u64, limit_us: u64) -> Vec<TwoNode> {
    let mut all = Vec::new();
    for (name, new_strategy) in &setup.strategies {
        for pairs in pairs {
            let outcomes: Vec<Outcome> = (0..runs)
                .map(|run| {
                    let seed = setup.seed.wrapping_add(run);
                    let workload = workload::two_node(*pairs, seed);
                    let mut strategy = new_strategy(&workload, setup.options);
                    engine::run(&workload, strategy.as_mut(), Span::drain(limit_us), seed)
                })
                .collect();

            let mean = |of: &dyn Fn(&Outcome) -> f64, sample: &[&Outcome]| {
                sample.iter().map(|one| of(one)).sum::<f64>() / sample.len() as f64
            };
            let every: Vec<&Outcome> = outcomes.iter().collect();
            let done: Vec<&Outcome> = outcomes.iter().filter(|one| one.finished == *pairs).collect();
            all.push(TwoNode {
                strategy: name.clone(),
                pairs: *pairs,
                runs,
                stuck: (outcomes.len() - done.len()) as u64,
                ran: mean(&|one| one.finished as f64, &every),
                done_s: (!done.is_empty()).then(|| mean(&|one| one.time_s, &done)),
                idle_or_wasted: mean(&|one| one.shares.held + one.shares.wasted, &every),
            });
        }
    }

    all
}

/// One run of a series in which one parameter varies.
#[derive(Debug, Clone, Serialize)]
pub struct Point {
    /// The parameter value: the decision time per service in seconds, or the number of schedulers.
    pub at: f64,
    /// The result of the run.
    pub outcome: Outcome,
}

/// Runs a workload with each strategy and each of these per-service decision times, in seconds.
pub fn by_decision_time(setup: &Setup, workload: &Workload, times_s: &[f64]) -> Vec<Point> {
    let options = |at: f64| {
        let time = DecisionTime { service_us: (at * SECOND_US as f64) as u64, ..setup.options.time };
        Options { time, ..setup.options }
    };
    times_s.iter().flat_map(|at| setup.points(*at, options(*at), workload)).collect()
}

/// Runs a workload with each strategy and each number of schedulers.
pub fn by_schedulers(setup: &Setup, workload: &Workload, counts: &[usize]) -> Vec<Point> {
    let options = |schedulers: usize| Options { schedulers, ..setup.options };
    counts.iter().flat_map(|count| setup.points(*count as f64, options(*count), workload)).collect()
}

/// Fills these nodes with each placement algorithm. The results are means over `runs` random orders of the pods.
pub fn packing(pods: &[Amounts], nodes: &[Amounts], runs: u64, seed: u64) -> Vec<Packing> {
    let mean = |filler: &PlacementAlgorithm| {
        let all: Vec<Packing> =
            (0..runs).map(|run| packing::fill(*filler, pods, nodes, seed.wrapping_add(run))).collect();
        packing::mean(&all)
    };
    PlacementAlgorithm::ALL.iter().filter_map(mean).collect()
}

/// Creates pods for the packing study. Most come from the `mix` workload of services and batch jobs. About one in
/// twenty is a large pod instead, which takes 20 to 100 % of a node.
pub fn pods_to_pack(count: usize, node: Amounts, seed: u64) -> Vec<Amounts> {
    let mut rng = Rng::new(seed);
    let jobs = workload::mix(1, count, seed).jobs;
    let pod = |job: &super::job::Job| {
        if rng.unit() >= 0.05 {
            return job.unit();
        }
        let mut share = || rng.between(0.2, 1.0);
        Amounts([(node.0[0] as f64 * share()) as i64, (node.0[1] as f64 * share()) as i64, 0])
    };
    jobs.iter().map(pod).collect()
}
