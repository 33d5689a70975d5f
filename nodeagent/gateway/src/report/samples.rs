//! Keeps a sample of each endpoint's recent requests, from which the API server evaluates guarded rollouts. A request
//! is sampled when it begins, so one that hangs shows too.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet, VecDeque},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use minipod_component_base::lock;
use minipod_routing::samples::{EndpointSamples, RequestSample, SampleResult};

/// The time from one sample of an endpoint to the next. It is random, so that samples do not follow a pattern of the
/// requests, such as every other one failing.
const SPACING_MS: RangeInclusive<u64> = 1..=250;
/// The samples of one endpoint: up to 16 KiB. They cover at least the minute that a rollout may compare.
const MAX_SAMPLES: usize = 512;
/// How many former endpoints of a backend keep their samples, for a rollout that has no old pod left.
const MAX_FORMER_ENDPOINTS: usize = 8;

/// The samples of one backend. All versions of its row share them.
#[derive(Default)]
pub struct BackendSamples {
    endpoints: Mutex<HashMap<IpAddr, Series>>,
}

/// The samples of one endpoint.
struct Series {
    /// The oldest first. No two began at the same time.
    samples: VecDeque<Sample>,
    next_at: Instant,
}

struct Sample {
    began: Instant,
    latency_ms: u32,
    client: u32,
    result: SampleResult,
}

/// A sampled request. It counts as abandoned if this is dropped before it has a result.
pub struct OpenSample {
    backend: Arc<BackendSamples>,
    endpoint: IpAddr,
    began: Instant,
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

impl BackendSamples {
    /// Samples a request, unless the endpoint's previous sample is too recent.
    pub fn begin(self: &Arc<Self>, endpoint: IpAddr, client: IpAddr, now: Instant) -> Option<Box<OpenSample>> {
        let mut endpoints = lock(&self.endpoints);
        let series = endpoints.entry(endpoint).or_insert_with(|| Series { samples: VecDeque::new(), next_at: now });
        if now < series.next_at {
            return None;
        }

        series.next_at = now + Duration::from_millis(fastrand::u64(SPACING_MS));
        if series.samples.len() == MAX_SAMPLES {
            series.samples.pop_front();
        }
        let client = BuildHasherDefault::<DefaultHasher>::default().hash_one(client) as u32;
        series.samples.push_back(Sample { began: now, latency_ms: 0, client, result: SampleResult::Pending });

        Some(Box::new(OpenSample { backend: Arc::clone(self), endpoint, began: now }))
    }

    /// Drops the samples of the endpoints that have left, except for those that were used last.
    pub fn forget_former(&self, current: &[SocketAddr]) {
        let current: HashSet<IpAddr> = current.iter().map(SocketAddr::ip).collect();
        let mut endpoints = lock(&self.endpoints);
        let mut former: Vec<IpAddr> = endpoints.keys().copied().filter(|address| !current.contains(address)).collect();
        former.sort_by_key(|address| Reverse(endpoints[address].next_at));

        for address in former.iter().skip(MAX_FORMER_ENDPOINTS) {
            endpoints.remove(address);
        }
    }

    /// The samples of each endpoint that are not older than `max_age`, thinned evenly to about `limit` in all.
    pub fn report(&self, max_age: Duration, limit: usize, now: Instant) -> Vec<EndpointSamples> {
        let endpoints = lock(&self.endpoints);
        let share = (limit / endpoints.len().max(1)).max(1);

        let mut reports = Vec::new();
        for (address, series) in endpoints.iter() {
            let expired = series.samples.partition_point(|sample| now.duration_since(sample.began) > max_age);
            let recent = series.samples.range(expired..);
            if expired < series.samples.len() {
                let step = recent.len().div_ceil(share);
                let samples = recent.rev().step_by(step).rev().map(|sample| sample.report(now)).collect();
                reports.push(EndpointSamples { address: *address, samples });
            }
        }
        reports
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
        if let Some(series) = lock(&self.backend.endpoints).get_mut(&self.endpoint)
            && let Ok(index) = series.samples.binary_search_by_key(&self.began, |sample| sample.began)
        {
            change(&mut series.samples[index]);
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
        let backend = Arc::new(BackendSamples::default());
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
    fn only_the_latest_former_endpoints_keep_their_samples() {
        let backend = Arc::new(BackendSamples::default());
        let mut now = Instant::now();
        for number in 0..20 {
            now += Duration::from_secs(1);
            backend.begin(address(number), address(99), now);
        }

        backend.forget_former(&[(address(0), 80).into()]);
        let mut kept: Vec<IpAddr> = backend.report(Duration::MAX, 100, now).iter().map(|kept| kept.address).collect();
        kept.sort_unstable();
        assert_eq!(kept, [0, 12, 13, 14, 15, 16, 17, 18, 19].map(address));
    }
}
