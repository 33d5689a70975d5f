//! Tests the comparison of new and old pods' requests in simulated traffic with noise and bursts.

use std::ops::Range;

use fastrand::Rng;
use minipod_routing::samples::{RequestSample, SampleResult};

use super::super::request_rule::{RequestEvidence, RequestVerdict};

/// The old pods serve for this long before the rollout begins.
const START_MS: u64 = 20_000;
/// The client that sends bad requests.
const ROGUE: u32 = u32::MAX;

/// What is wrong with the new version.
#[derive(Debug, Clone, Copy)]
enum Defect {
    FailsAll,
    FailsHalf,
    Slow,
    Hangs,
    NeverListens,
}

/// One app and its traffic. An empty range is an event that does not happen.
#[derive(Debug)]
struct Scenario {
    defect: Option<Defect>,
    replicas: usize,
    is_recreate: bool,
    watch_ms: u64,
    requests_per_s: f64,
    clients: u32,
    /// Whether each client stays with one pod.
    is_sticky: bool,
    error_share: f64,
    median_ms: f64,
    /// The share of requests that take 50 times as long.
    heavy_share: f64,
    /// Ten times as many requests arrive.
    rush: Range<u64>,
    /// A shared database fails this share of all pods' requests.
    outage: Range<u64>,
    outage_share: f64,
    /// A shared database delays all pods' requests by a second.
    congestion: Range<u64>,
    /// The newest pod fails all requests.
    hiccup: Range<u64>,
    /// Each new pod's requests take a second longer for this long.
    cold_ms: u64,
    /// Half of all requests come from [`ROGUE`], and fail.
    rogue: Range<u64>,
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

/// An event that happens in one of three scenarios, around the rollout.
fn event(rng: &mut Rng, max_ms: u64) -> Range<u64> {
    let start = rng.u64(START_MS / 2..START_MS + 30_000);
    if rng.u8(..3) == 0 { start..start + rng.u64(1_000..max_ms) } else { 0..0 }
}

impl Scenario {
    fn good(rng: &mut Rng) -> Scenario {
        let is_recreate = rng.u8(..3) == 0;
        // Without old pods, only its end tells an outage from a bad version.
        let max_outage_ms = if is_recreate { 40_000 } else { 120_000 };
        Scenario {
            defect: None,
            replicas: rng.usize(1..=3),
            is_recreate,
            watch_ms: pick(rng, &[1_000, 5_000, 5_000, 30_000]),
            requests_per_s: pick(rng, &[0.2, 1.0, 3.0, 6.0, 20.0]),
            clients: pick(rng, &[1, 2, 10, 1_000]),
            is_sticky: rng.u8(..4) == 0,
            error_share: pick(rng, &[0.0, 0.01, 0.05, 0.3]),
            median_ms: pick(rng, &[2.0, 10.0, 150.0, 800.0]),
            heavy_share: pick(rng, &[0.0, 0.05, 0.3]),
            rush: event(rng, 10_000),
            outage: event(rng, max_outage_ms),
            outage_share: pick(rng, &[0.3, 1.0]),
            congestion: event(rng, max_outage_ms / 2),
            hiccup: event(rng, 8_000),
            cold_ms: if rng.u8(..3) == 0 { rng.u64(..40_000) } else { 0 },
            rogue: event(rng, 200_000),
        }
    }

    /// Enough requests reach the new pods, and nothing makes the old pods fail as well.
    fn bad(defect: Defect, rng: &mut Rng) -> Scenario {
        Scenario {
            defect: Some(defect),
            requests_per_s: pick(rng, &[4.0, 20.0]),
            is_sticky: false,
            error_share: pick(rng, &[0.0, 0.01, 0.05]),
            median_ms: 10.0,
            heavy_share: pick(rng, &[0.0, 0.05]),
            outage: 0..0,
            congestion: 0..0,
            rogue: 0..0,
            ..Scenario::good(rng)
        }
    }
}

struct SimulatedPod {
    /// `None` for an old pod.
    ready_since_ms: Option<u64>,
    next_sample_ms: u64,
}

struct PastRequest {
    began_ms: u64,
    latency_ms: u32,
    client: u32,
    result: SampleResult,
}

struct Simulation<'a> {
    scenario: &'a Scenario,
    rng: Rng,
    now_ms: u64,
    next_request_ms: u64,
    /// The old pods are first.
    pods: Vec<SimulatedPod>,
    new: Vec<PastRequest>,
    old: Vec<PastRequest>,
}

impl Simulation<'_> {
    /// The cause, if the rollout fails.
    fn roll_out(scenario: &Scenario, rng: Rng) -> Option<String> {
        let pods = (0..scenario.replicas).map(|_| SimulatedPod { ready_since_ms: None, next_sample_ms: 0 }).collect();
        let mut simulation =
            Simulation { scenario, rng, now_ms: 0, next_request_ms: 0, pods, new: Vec::new(), old: Vec::new() };
        simulation.serve_for(START_MS);

        if scenario.is_recreate {
            simulation.pods.clear();
            simulation.serve_for(3_000);
            return simulation.step(scenario.replicas);
        }
        (0..scenario.replicas).find_map(|_| {
            let cause = simulation.step(1);
            simulation.pods.remove(0);
            cause
        })
    }

    /// Starts new pods, and polls as the controller does.
    fn step(&mut self, new_pods: usize) -> Option<String> {
        let start_ms = self.now_ms;
        self.pods.extend((0..new_pods).map(|_| SimulatedPod { ready_since_ms: Some(start_ms), next_sample_ms: 0 }));
        self.serve_for(1_000);

        loop {
            let evidence = RequestEvidence {
                new: self.report(&self.new),
                old: self.report(&self.old),
                has_old_pods: !self.scenario.is_recreate,
                observed_ms: self.now_ms - start_ms,
                warm_up_ms: self.scenario.watch_ms,
            };
            match evidence.verdict() {
                RequestVerdict::Worse(cause) => return Some(cause),
                RequestVerdict::Good if !evidence.has_old_pods => return None,
                RequestVerdict::Wait => {}
                _ if evidence.observed_ms >= self.scenario.watch_ms => return None,
                _ => {}
            }
            self.serve_for(2_000);
        }
    }

    fn report(&self, requests: &[PastRequest]) -> Vec<RequestSample> {
        let mut samples = Vec::with_capacity(requests.len());
        for &PastRequest { began_ms, latency_ms, client, result } in requests.iter().rev() {
            let age_ms = self.now_ms - began_ms;
            samples.push(if u64::from(latency_ms) > age_ms {
                RequestSample { age_ms, latency_ms: age_ms as u32, client, result: SampleResult::Pending }
            } else {
                RequestSample { age_ms, latency_ms, client, result }
            });
        }
        samples
    }

    fn serve_for(&mut self, duration_ms: u64) {
        self.now_ms += duration_ms;
        while self.next_request_ms < self.now_ms {
            let time_ms = self.next_request_ms;
            if !self.pods.is_empty() {
                self.serve(time_ms);
            }

            let factor = if self.scenario.rush.contains(&time_ms) { 10.0 } else { 1.0 };
            let mean_gap_ms = 1000.0 / (self.scenario.requests_per_s * factor);
            self.next_request_ms += 1 + (-(1.0 - self.rng.f64()).ln() * mean_gap_ms) as u64;
        }
    }

    fn serve(&mut self, time_ms: u64) {
        let scenario = self.scenario;
        let rng = &mut self.rng;
        let client = if scenario.rogue.contains(&time_ms) && rng.bool() { ROGUE } else { rng.u32(..scenario.clients) };
        let index = if scenario.is_sticky { client as usize % self.pods.len() } else { rng.usize(..self.pods.len()) };
        let is_newest = index + 1 == self.pods.len();
        let pod = &mut self.pods[index];
        if time_ms < pod.next_sample_ms {
            return;
        }
        pod.next_sample_ms = time_ms + rng.u64(1..=250);

        let is_new = pod.ready_since_ms.is_some();
        let is_cold = pod.ready_since_ms.is_some_and(|since_ms| time_ms < since_ms + scenario.cold_ms);
        let weight = if rng.f64() < scenario.heavy_share { 50.0 } else { 1.0 };
        let delays = u32::from(is_cold) + u32::from(scenario.congestion.contains(&time_ms));
        let latency_ms = (scenario.median_ms * weight * (2.0 * rng.f64() - 1.0).exp()) as u32 + delays * 1_000;
        let has_failed = client == ROGUE
            || rng.f64() < scenario.error_share
            || (scenario.outage.contains(&time_ms) && rng.f64() < scenario.outage_share)
            || (is_new && is_newest && scenario.hiccup.contains(&time_ms));
        let result = if has_failed { SampleResult::Failed } else { SampleResult::Served };

        let (latency_ms, result) = match scenario.defect {
            Some(Defect::FailsAll) if is_new => (latency_ms, SampleResult::Failed),
            Some(Defect::FailsHalf) if is_new && rng.bool() => (latency_ms, SampleResult::Failed),
            Some(Defect::Slow) if is_new => (2_000, result),
            Some(Defect::Hangs) if is_new => (60_000, SampleResult::Failed),
            Some(Defect::NeverListens) if is_new => (0, SampleResult::Unreachable),
            _ => (latency_ms, result),
        };
        let side = if is_new { &mut self.new } else { &mut self.old };
        side.push(PastRequest { began_ms: time_ms, latency_ms, client, result });
    }
}

fn assert_few_good_versions_fail(seeds: Range<u64>) {
    let rollouts = seeds.end - seeds.start;
    let mut failures = Vec::new();
    for seed in seeds {
        let mut rng = Rng::with_seed(seed);
        let scenario = Scenario::good(&mut rng);
        failures.extend(Simulation::roll_out(&scenario, rng).map(|cause| format!("{seed}: {cause} in {scenario:?}")));
    }

    println!("{} of {rollouts} have failed: {failures:#?}", failures.len());
    assert!((failures.len() as u64) < rollouts / 1_000);
}

#[test]
fn fewer_than_one_in_a_thousand_good_versions_fail() {
    assert_few_good_versions_fail(0..3_000);
}

/// Do not tune the rule on these seeds.
#[test]
fn the_rule_holds_on_other_seeds() {
    assert_few_good_versions_fail(2_000_000..2_040_000);
}

#[test]
fn no_bad_version_passes() {
    for (defect, rollouts) in [
        (Defect::FailsAll, 50),
        (Defect::FailsHalf, 300),
        (Defect::Slow, 50),
        (Defect::Hangs, 20),
        (Defect::NeverListens, 5),
    ] {
        for seed in 0..rollouts {
            let mut rng = Rng::with_seed(seed);
            let scenario = Scenario::bad(defect, &mut rng);
            assert!(Simulation::roll_out(&scenario, rng).is_some(), "{seed}: {scenario:?}");
        }
    }
}
