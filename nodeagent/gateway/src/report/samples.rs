//! Keeps a sample of each endpoint's recent requests, from which the API server evaluates guarded rollouts. A request
//! is sampled when it begins, so one that hangs shows too.

use std::{
    cmp::Reverse,
    collections::{HashMap, VecDeque},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use minipod_component_base::lock;
use minipod_routing::samples::{EndpointSamples, RequestSample, SampleResult};

/// The length of an interval, from whose requests one is sampled. It is random, so that samples do not follow a pattern of the
/// requests, such as every other one failing.
const SPACING_MS: RangeInclusive<u64> = 1..=250;
/// The samples of one endpoint: up to 16 KiB. They cover at least the minute that a rollout may compare.
const MAX_SAMPLES: usize = 512;
/// How many former endpoints of a backend keep their samples, for a rollout that has no old pod left.
const MAX_FORMER_ENDPOINTS: usize = 8;

/// The samples of one backend, by endpoint. All versions of its row share each endpoint's series.
pub struct BackendSamples {
    endpoints: HashMap<IpAddr, Arc<Series>>,
}

/// The samples of one endpoint.
struct Series {
    /// The oldest first. No two began at the same time.
    samples: Mutex<VecDeque<Sample>>,
    created: Instant,
    /// When the next interval may begin, counted from `created`.
    next_at_ms: AtomicU64,
    /// The number of requests in the present interval. Only the sampled ones take the lock.
    requests: AtomicU32,
}

/// Why a request is sampled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    BeginsInterval,
    /// It takes the place of its interval's sample.
    Replaces,
}

struct Sample {
    began: Instant,
    latency_ms: u32,
    client: u32,
    result: SampleResult,
}

/// A sampled request. It counts as abandoned if this is dropped before it has a result.
pub struct OpenSample {
    series: Arc<Series>,
    began: Instant,
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

impl BackendSamples {
    /// Continues the series of `old`. Of the endpoints that have left, it keeps those that were used last.
    pub fn new(current: &[SocketAddr], old: Option<&BackendSamples>) -> BackendSamples {
        let mut former = old.map(|old| old.endpoints.clone()).unwrap_or_default();
        let mut endpoints = HashMap::with_capacity(current.len());
        for address in current.iter().map(SocketAddr::ip) {
            endpoints.entry(address).or_insert_with(|| former.remove(&address).unwrap_or_else(Series::new));
        }

        let mut former: Vec<(IpAddr, Arc<Series>)> = former.into_iter().collect();
        former.sort_by_cached_key(|(_, series)| Reverse(series.last_used()));
        endpoints.extend(former.into_iter().take(MAX_FORMER_ENDPOINTS));
        BackendSamples { endpoints }
    }

    /// Samples a request, if it is chosen among those of its interval.
    pub fn begin(&self, endpoint: IpAddr, client: IpAddr, now: Instant) -> Option<Box<OpenSample>> {
        let series = self.endpoints.get(&endpoint)?;
        let turn = series.take_turn(now)?;

        let client = BuildHasherDefault::<DefaultHasher>::default().hash_one(client) as u32;
        series.insert(Sample { began: now, latency_ms: 0, client, result: SampleResult::Pending }, turn);
        Some(Box::new(OpenSample { series: Arc::clone(series), began: now }))
    }

    /// The samples of each endpoint that are not older than `max_age`, thinned evenly to about `limit` in all.
    pub fn report(&self, max_age: Duration, limit: usize, now: Instant) -> Vec<EndpointSamples> {
        let used = self.endpoints.values().filter(|series| series.last_used().is_some()).count();
        let share = (limit / used.max(1)).max(1);

        let mut reports = Vec::new();
        for (address, series) in &self.endpoints {
            let all = lock(&series.samples);
            let expired = all.partition_point(|sample| now.duration_since(sample.began) > max_age);
            let recent = all.range(expired..);
            if expired < all.len() {
                let step = recent.len().div_ceil(share);
                let samples = recent.rev().step_by(step).rev().map(|sample| sample.report(now)).collect();
                reports.push(EndpointSamples { address: *address, samples });
            }
        }
        reports
    }
}

impl Series {
    fn new() -> Arc<Series> {
        Arc::new(Series {
            samples: Mutex::default(),
            created: Instant::now(),
            next_at_ms: AtomicU64::new(0),
            requests: AtomicU32::new(0),
        })
    }

    /// Gives each request of an interval the same chance (reservoir sampling). Its first one would be no fair choice:
    /// clients that a planned gap has released together go on sending in bursts, always in the same order.
    fn take_turn(&self, now: Instant) -> Option<Turn> {
        let now_ms = u64::try_from(now.duration_since(self.created).as_millis()).unwrap_or(u64::MAX);
        let due_ms = self.next_at_ms.load(Ordering::Relaxed);
        if now_ms >= due_ms {
            let next_ms = now_ms.saturating_add(fastrand::u64(SPACING_MS));
            if self.next_at_ms.compare_exchange(due_ms, next_ms, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
                self.requests.store(1, Ordering::Relaxed);
                return Some(Turn::BeginsInterval);
            }
        }

        let earlier = self.requests.fetch_add(1, Ordering::Relaxed);
        (fastrand::u32(..=earlier) == 0).then_some(Turn::Replaces)
    }

    fn insert(&self, sample: Sample, turn: Turn) {
        let mut samples = lock(&self.samples);
        if turn == Turn::Replaces {
            samples.pop_back();
        } else if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }

        // A thread with a later turn may have got the lock first.
        let index = samples.partition_point(|other| other.began < sample.began);
        samples.insert(index, sample);
    }

    fn last_used(&self) -> Option<Instant> {
        lock(&self.samples).back().map(|sample| sample.began)
    }
}

impl Sample {
    fn report(&self, now: Instant) -> RequestSample {
        let age_ms = millis(now.duration_since(self.began));
        let latency_ms = if self.result == SampleResult::Pending { age_ms } else { self.latency_ms };
        RequestSample { age_ms: age_ms.into(), latency_ms, client: self.client, result: self.result }
    }
}

impl OpenSample {
    /// Records the result and the latency, unless the request has them already.
    pub fn finish(&self, result: SampleResult) {
        self.update(|sample| {
            if sample.result == SampleResult::Pending {
                sample.result = result;
                sample.latency_ms = millis(sample.began.elapsed());
            }
        });
    }

    /// Records a failure that has followed the response headers.
    pub fn fail_late(&self) {
        self.update(|sample| sample.result = SampleResult::Failed);
    }

    fn update(&self, change: impl FnOnce(&mut Sample)) {
        let mut samples = lock(&self.series.samples);
        if let Ok(index) = samples.binary_search_by_key(&self.began, |sample| sample.began) {
            change(&mut samples[index]);
        }
    }
}

impl Drop for OpenSample {
    fn drop(&mut self) {
        self.finish(SampleResult::Abandoned);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    #[test]
    fn a_busy_endpoint_has_a_bounded_and_unbiased_sample() {
        fastrand::seed(1);
        let backend = BackendSamples::new(&[(address(1), 80).into()], None);
        let mut now = Instant::now();
        for number in 0..10_000 {
            now += Duration::from_millis(70);
            if let Some(sample) = backend.begin(address(1), address(9), now) {
                sample.finish(if number % 2 == 0 { SampleResult::Failed } else { SampleResult::Served });
            }
        }

        let all = backend.report(Duration::MAX, usize::MAX, now).remove(0).samples;
        let failures = all.iter().filter(|sample| sample.result == SampleResult::Failed).count();
        assert_eq!(all.len(), MAX_SAMPLES);
        assert!((200..312).contains(&failures), "{failures}");

        let thinned = backend.report(Duration::MAX, 16, now).remove(0).samples;
        assert_eq!((thinned.len(), thinned.last()), (16, all.last()));
        assert!(backend.report(Duration::from_secs(1), 16, now + Duration::from_secs(2)).is_empty());
    }

    #[test]
    fn each_request_of_a_burst_has_the_same_chance() {
        fastrand::seed(1);
        for (burst, pause_ms) in [(2, 100), (4, 50), (4, 1_000), (16, 300)] {
            let backend = BackendSamples::new(&[(address(1), 80).into()], None);
            let mut now = Instant::now();
            for number in 0..2_000 * burst {
                now += if number % burst == 0 { Duration::from_millis(pause_ms) } else { Duration::from_micros(50) };
                if let Some(sample) = backend.begin(address(1), address(9), now) {
                    sample.finish(if number % 2 == 0 { SampleResult::Served } else { SampleResult::Failed });
                }
            }

            let all = backend.report(Duration::MAX, usize::MAX, now).remove(0).samples;
            let failures = all.iter().filter(|sample| sample.result == SampleResult::Failed).count();
            assert_eq!(all.len(), MAX_SAMPLES);
            assert!((200..312).contains(&failures), "{burst} every {pause_ms} ms: {failures}");
        }
    }

    #[test]
    fn only_the_latest_former_endpoints_keep_their_samples() {
        let endpoints: Vec<SocketAddr> = (0..21).map(|number| (address(number), 80).into()).collect();
        let backend = BackendSamples::new(&endpoints, None);
        let mut now = Instant::now();
        for number in 0..20 {
            now += Duration::from_secs(1);
            backend.begin(address(number), address(99), now);
        }

        let backend = BackendSamples::new(&endpoints[..1], Some(&backend));
        let mut kept: Vec<IpAddr> = backend.report(Duration::MAX, 100, now).iter().map(|kept| kept.address).collect();
        kept.sort_unstable();
        assert_eq!(kept, [0, 12, 13, 14, 15, 16, 17, 18, 19].map(address));
    }
}
