//! Remembers the paths of each rule's latest successful requests. They distinguish an API whose only path fails from a
//! working site with one odd path.

use std::collections::VecDeque;

/// The maximum number of rules per Ingress. Each of its successful requests scans them.
const MAX_RULES: usize = 32;
/// The number of requests per rule.
const SAMPLE_SIZE: usize = 8;

struct Sample {
    rule: u64,
    /// The hashes of the paths, the oldest first.
    paths: VecDeque<u64>,
}

/// The latest successful requests of one Ingress or route.
#[derive(Default)]
pub(super) struct UsualPaths {
    samples: VecDeque<Sample>,
}

impl UsualPaths {
    /// Records a success at the path with this hash.
    pub fn record(&mut self, rule: u64, path: u64) {
        if let Some(sample) = self.samples.iter_mut().find(|sample| sample.rule == rule) {
            if sample.paths.len() == SAMPLE_SIZE {
                sample.paths.pop_front();
            }
            return sample.paths.push_back(path);
        }

        if self.samples.len() == MAX_RULES {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { rule, paths: VecDeque::from([path]) });
    }

    /// Whether most of the rule's latest successes were at these paths. `None` if it has had none.
    pub fn are_mostly(&self, rule: u64, paths: &[Option<u64>]) -> Option<bool> {
        let sample = self.samples.iter().find(|sample| sample.rule == rule)?;
        let matching = sample.paths.iter().filter(|path| paths.contains(&Some(**path))).count();
        Some(matching * 2 > sample.paths.len())
    }
}
