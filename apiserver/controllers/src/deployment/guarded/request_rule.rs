//! Decides from the gateways' samples whether new pods serve requests clearly worse than old ones. It knows neither
//! pods nor clocks. `docs/design/rollouts.md` gives the reasons for the rules.

use std::{collections::BTreeMap, ops::Range};

use minipod_routing::samples::{RequestSample, SampleResult};

/// Older samples of the new pods do not count.
pub(super) const MAX_AGE_MS: u64 = 300_000;
/// A step passes on this many samples without a symptom.
const SAMPLES_TO_PASS: usize = 30;
/// A step never fails on fewer samples of the new pods.
const SAMPLES_TO_FAIL: usize = 20;
/// A comparison reaches back until it has this many samples of the new pods.
const COMPARED_SAMPLES: usize = 60;
/// Without old pods, their last samples stand in for them.
const EARLIER_SAMPLES: usize = 200;
/// While there is a request per second, a step waits this long for [`SAMPLES_TO_PASS`].
const FILL_MS: u64 = 30_000;
/// A step waits this long for a suspicion to clear.
const SUSPICION_MS: u64 = 60_000;
/// A step waits this much longer than a symptom's patience if the difference is large, but not yet certain.
const OVERTIME_MS: u64 = 300_000;
/// Fewer samples with a symptom do not justify [`OVERTIME_MS`].
const SAMPLES_FOR_OVERTIME: usize = 3;
/// A symptom may be over if no request to the new pods could have shown it for this long.
const MAX_SILENCE_MS: u64 = 15_000;
/// A symptom must show in each of this many periods of a comparison.
const PERIODS: usize = 5;
/// The G-test's statistic that chance reaches about once in 100,000 comparisons.
const SIGNIFICANT: f64 = 18.0;
/// A slow request takes this many times the old pods' median, and at least [`SLOW_EXTRA_MS`] longer.
const SLOW_FACTOR: u32 = 3;
const SLOW_EXTRA_MS: u32 = 250;

/// The requests of both sides.
pub(super) struct RequestEvidence {
    /// The samples of all new pods, the newest first.
    pub new: Vec<RequestSample>,
    /// The samples of the old pods, the newest first.
    pub old: Vec<RequestSample>,
    /// Whether an old pod still runs. Only then can both sides be compared at the same time.
    pub has_old_pods: bool,
    /// For how long the current step's pods have been ready.
    pub observed_ms: u64,
    /// The observation period that the user has chosen. New pods may be slow for at least that long.
    pub warm_up_ms: u64,
}

/// What the requests say about a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestVerdict {
    /// Enough requests show that the new pods work.
    Good,
    /// The probes must decide.
    Inconclusive,
    /// The step must not pass yet.
    Wait,
    /// The step fails. The text has both sides' figures.
    Worse(String),
}

#[derive(Clone, Copy)]
enum Symptom {
    Errors,
    Slowness,
    /// Typical of an app without a readiness probe that is still starting.
    NoConnection,
}

/// The clients whose requests a comparison includes.
#[derive(Clone, Copy)]
enum Clients {
    All,
    Only(u32),
    Without(u32),
}

impl Clients {
    fn include(self, sample: &RequestSample) -> bool {
        match self {
            Clients::All => true,
            Clients::Only(client) => sample.client == client,
            Clients::Without(client) => sample.client != client,
        }
    }
}

struct Timing {
    /// The least time that a comparison covers.
    window_ms: u64,
    /// The step does not fail sooner.
    patience_ms: u64,
}

impl RequestEvidence {
    pub fn verdict(&self) -> RequestVerdict {
        if self.old.is_empty() {
            return RequestVerdict::Inconclusive;
        }

        let mut doubt = None;
        for symptom in [Symptom::Errors, Symptom::Slowness, Symptom::NoConnection] {
            match self.verdict_on(symptom) {
                RequestVerdict::Good => {}
                RequestVerdict::Inconclusive => doubt = doubt.or(Some(RequestVerdict::Inconclusive)),
                RequestVerdict::Wait => doubt = Some(RequestVerdict::Wait),
                worse @ RequestVerdict::Worse(_) => return worse,
            }
        }
        doubt.unwrap_or_else(|| self.verdict_without_symptoms())
    }

    fn verdict_without_symptoms(&self) -> RequestVerdict {
        let recent = self.new.iter().take_while(|sample| sample.age_ms <= MAX_AGE_MS);
        let finished = recent.filter(|sample| sample.result != SampleResult::Pending).take(COMPARED_SAMPLES);
        let unserved = Tally::count(finished.map(|sample| sample.result != SampleResult::Served));
        if unserved.all >= SAMPLES_TO_PASS {
            // If both sides fail, nothing is known about the new pods.
            return if unserved.share() < 0.25 { RequestVerdict::Good } else { RequestVerdict::Inconclusive };
        }

        let in_step = self.new.iter().chain(&self.old).filter(|sample| sample.age_ms <= self.observed_ms).count();
        let is_busy = in_step as u64 >= self.observed_ms / 1000;
        if is_busy && self.observed_ms < FILL_MS { RequestVerdict::Wait } else { RequestVerdict::Inconclusive }
    }

    fn verdict_on(&self, symptom: Symptom) -> RequestVerdict {
        if !self.compare(symptom, 0, Clients::All).is_suspicious() {
            return RequestVerdict::Good;
        }

        let Timing { window_ms, patience_ms } = self.timing(symptom);
        let mut must_wait = self.observed_ms < SUSPICION_MS;
        for clients in self.compare(symptom, window_ms, Clients::All).credible_clients() {
            let comparison = self.compare(symptom, window_ms, clients);
            if comparison.is_worse_now() {
                if self.observed_ms >= patience_ms && comparison.is_proven(window_ms) {
                    return RequestVerdict::Worse(comparison.describe(self.has_old_pods));
                }
                must_wait |= self.observed_ms < patience_ms + OVERTIME_MS;
            }
        }
        if must_wait { RequestVerdict::Wait } else { RequestVerdict::Inconclusive }
    }

    fn timing(&self, symptom: Symptom) -> Timing {
        match symptom {
            Symptom::Errors if self.has_old_pods => Timing { window_ms: 15_000, patience_ms: 15_000 },
            // Nothing tells a dependency's outage from a bad version, except that it ends.
            Symptom::Errors => Timing { window_ms: 60_000, patience_ms: 60_000 },
            Symptom::Slowness => Timing { window_ms: 30_000, patience_ms: self.warm_up_ms.max(60_000) },
            Symptom::NoConnection => Timing { window_ms: 30_000, patience_ms: self.warm_up_ms.max(300_000) },
        }
    }

    /// Selects the samples of the last `window_ms` or longer.
    fn compare(&self, symptom: Symptom, window_ms: u64, clients: Clients) -> Comparison<'_> {
        let counts = |sample: &&RequestSample| clients.include(sample);
        let mut new = Vec::new();
        for sample in self.new.iter().filter(counts) {
            if sample.age_ms > MAX_AGE_MS || (sample.age_ms > window_ms && new.len() >= COMPARED_SAMPLES) {
                break;
            }
            new.push(sample);
        }

        let oldest_ms = new.last().map_or(0, |sample| sample.age_ms).max(window_ms);
        let old = self.old.iter().filter(counts);
        let old: Vec<&RequestSample> = if self.has_old_pods {
            old.take_while(|sample| sample.age_ms <= oldest_ms).collect()
        } else {
            old.take(EARLIER_SAMPLES).collect()
        };

        let old_median_ms = if matches!(symptom, Symptom::Slowness) { median_ms(&old) } else { 0 };
        Comparison { symptom, new, old, old_median_ms }
    }
}

/// The samples of both sides from which one symptom is judged, the newest first.
struct Comparison<'a> {
    symptom: Symptom,
    new: Vec<&'a RequestSample>,
    old: Vec<&'a RequestSample>,
    /// Only for [`Symptom::Slowness`].
    old_median_ms: u32,
}

impl Comparison<'_> {
    fn slow_after_ms(&self) -> u32 {
        self.old_median_ms.saturating_mul(SLOW_FACTOR).max(self.old_median_ms.saturating_add(SLOW_EXTRA_MS))
    }

    /// Whether a sample has the symptom. `None` if it says nothing about that.
    fn has_symptom(&self, sample: &RequestSample) -> Option<bool> {
        match (self.symptom, sample.result) {
            (Symptom::Errors, SampleResult::Failed) | (Symptom::NoConnection, SampleResult::Unreachable) => Some(true),
            (Symptom::Errors, SampleResult::Served)
            | (Symptom::NoConnection, SampleResult::Served | SampleResult::Failed) => Some(false),
            (Symptom::Slowness, SampleResult::Served) => Some(sample.latency_ms > self.slow_after_ms()),
            (Symptom::Slowness, SampleResult::Pending) => (sample.latency_ms > self.slow_after_ms()).then_some(true),
            // A client's deadline may be shorter than `SLOW_EXTRA_MS`.
            (Symptom::Slowness, SampleResult::Abandoned) => {
                (sample.latency_ms > self.old_median_ms.saturating_mul(SLOW_FACTOR)).then_some(true)
            }
            _ => None,
        }
    }

    fn tally(&self, samples: &[&RequestSample]) -> Tally {
        Tally::count(samples.iter().filter_map(|sample| self.has_symptom(sample)))
    }

    /// By how much the new pods' share of requests with the symptom must exceed the old pods'.
    fn margin(&self) -> f64 {
        match self.symptom {
            Symptom::Errors => 0.1,
            Symptom::Slowness | Symptom::NoConnection => 0.5,
        }
    }

    fn is_suspicious(&self) -> bool {
        let new = self.tally(&self.new);
        new.affected > 0 && new.share() > self.tally(&self.old).share() + self.margin() / 2.0
    }

    fn exceeds(&self, new: Tally, old: Tally) -> bool {
        new.share() >= (old.share() + self.margin()).max(2.0 * old.share())
    }

    fn is_worse_now(&self) -> bool {
        let new = self.tally(&self.new);
        let old = self.tally(&self.old);
        // During an outage, no request says whether a cache is still cold.
        let newest = self.new.iter().find(|sample| self.has_symptom(sample).is_some());
        let is_current = newest.is_some_and(|newest| newest.age_ms <= MAX_SILENCE_MS);
        is_current && old.all > 0 && new.affected >= SAMPLES_FOR_OVERTIME && self.exceeds(new, old)
    }

    /// Whether the symptom shows throughout most of the window, and neither a burst nor chance explains it.
    fn is_proven(&self, window_ms: u64) -> bool {
        let (Some(newest), Some(oldest)) = (self.new.first(), self.new.last()) else { return false };
        if oldest.age_ms - newest.age_ms < window_ms * 4 / 5 || self.tally(&self.new).all < SAMPLES_TO_FAIL {
            return false;
        }

        let ages_ms = newest.age_ms..oldest.age_ms + 1;
        let new_periods = self.tally_periods(&self.new, &ages_ms);
        let old_periods = self.tally_periods(&self.old, &ages_ms);
        let old = self.tally(&self.old);
        // The ends of an outage may reach a little into the first and the last period.
        let least_share = self.tally(&self.new).share() / 2.0;
        let has_lasted = new_periods.into_iter().zip(old_periods).all(|(new, old_in_period)| {
            new.all == 0 || (new.share() >= least_share && self.exceeds(new, old) && self.exceeds(new, old_in_period))
        });

        has_lasted && without_worst_periods(new_periods).differs_significantly(old)
    }

    /// Divides a range of ages into equal periods, and counts the samples of each.
    fn tally_periods(&self, samples: &[&RequestSample], ages_ms: &Range<u64>) -> [Tally; PERIODS] {
        let mut periods = [Tally::default(); PERIODS];
        for sample in samples.iter().filter(|sample| ages_ms.contains(&sample.age_ms)) {
            let index = (sample.age_ms - ages_ms.start) * PERIODS as u64 / (ages_ms.end - ages_ms.start);
            periods[index as usize] = periods[index as usize].plus(self.tally(&[*sample]));
        }
        periods
    }

    /// The groups that are judged, each by itself. One client's requests prove nothing, unless it sends most of them, as
    /// a proxy does.
    fn credible_clients(&self) -> Vec<Clients> {
        let Some(worst) = self.worst_client() else { return Vec::new() };
        let is_main_client = Tally::count(self.old.iter().map(|sample| sample.client == worst)).share() > 0.5;

        if is_main_client { vec![Clients::Only(worst), Clients::Without(worst)] } else { vec![Clients::Without(worst)] }
    }

    /// The client with the most affected requests at the new pods.
    fn worst_client(&self) -> Option<u32> {
        let mut affected: BTreeMap<u32, usize> = BTreeMap::new();
        for sample in self.new.iter().filter(|sample| self.has_symptom(sample) == Some(true)) {
            *affected.entry(sample.client).or_default() += 1;
        }
        affected.into_iter().max_by_key(|(_, count)| *count).map(|(client, _)| client)
    }

    fn describe(&self, has_old_pods: bool) -> String {
        let (symptom, medians) = match self.symptom {
            Symptom::Errors => ("have failed".to_owned(), String::new()),
            Symptom::NoConnection => ("have got no connection".to_owned(), String::new()),
            Symptom::Slowness => (
                format!("have taken more than {} ms or were given up", self.slow_after_ms()),
                format!("; the medians are {} ms and {} ms", median_ms(&self.new), self.old_median_ms),
            ),
        };

        let new = self.tally(&self.new);
        let old = self.tally(&self.old);
        let when = if has_old_pods { "at the same time" } else { "just before" };
        format!(
            "of the gateways' sampled requests, {new} to its pods {symptom}, against {old} to the old pods {when}{medians}"
        )
    }
}

/// How many of some requests have a property.
#[derive(Clone, Copy, Default)]
struct Tally {
    affected: usize,
    all: usize,
}

impl Tally {
    fn count(properties: impl Iterator<Item = bool>) -> Tally {
        let mut tally = Tally::default();
        for is_affected in properties {
            tally.affected += usize::from(is_affected);
            tally.all += 1;
        }
        tally
    }

    fn share(self) -> f64 {
        self.affected as f64 / self.all.max(1) as f64
    }

    fn plus(self, other: Tally) -> Tally {
        Tally { affected: self.affected + other.affected, all: self.all + other.all }
    }

    /// The G-test.
    fn differs_significantly(self, other: Tally) -> bool {
        2.0 * (self.log_likelihood() + other.log_likelihood() - self.plus(other).log_likelihood()) >= SIGNIFICANT
    }

    /// The logarithm of the probability of these requests, if their own share is the true one.
    fn log_likelihood(self) -> f64 {
        let counts = [self.affected, self.all - self.affected].into_iter().filter(|count| *count > 0);
        counts.map(|count| count as f64 * (count as f64 / self.all as f64).ln()).sum()
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} of {} ({:.0}%)", self.affected, self.all, self.share() * 100.0)
    }
}

/// The sum of the periods that have samples, except for the worst two in five, which a burst may have hit.
fn without_worst_periods(periods: [Tally; PERIODS]) -> Tally {
    let mut periods: Vec<Tally> = periods.into_iter().filter(|period| period.all > 0).collect();
    periods.sort_by(|left, right| left.share().total_cmp(&right.share()));
    periods.truncate(periods.len() - periods.len() * 2 / 5);
    periods.into_iter().fold(Tally::default(), Tally::plus)
}

/// The median latency of the requests that have not failed; 0 without any.
fn median_ms(samples: &[&RequestSample]) -> u32 {
    let mut latencies: Vec<u32> = samples
        .iter()
        .filter(|sample| !matches!(sample.result, SampleResult::Failed | SampleResult::Unreachable))
        .map(|sample| sample.latency_ms)
        .collect();
    if latencies.is_empty() {
        return 0;
    }

    let middle = latencies.len() / 2;
    *latencies.select_nth_unstable(middle).1
}
