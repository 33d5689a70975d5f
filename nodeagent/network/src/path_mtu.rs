//! Path MTU discovery: finds the largest packet that reaches another node, using ICMP echoes. Some networks silently
//! drop large packets and their fragments (RFC 2923).
//!
//! The caller works in rounds. It sends one echo request for each of [`MtuSearch::sizes`], waits, and gives the sizes
//! of the replies to [`MtuSearch::record`]. All sizes are those of whole IPv4 packets, in bytes.

/// The size of an echo that every path carries. A round without its reply says nothing about the MTU.
pub(crate) const SMALL_BYTES: u32 = 35;
/// The lowest result. Every IPv4 host accepts packets of this size (RFC 791).
const MIN_BYTES: u32 = 576;
/// The precision of the result.
const STEP_BYTES: u32 = 4;
/// The number of parts into which one round divides the remaining sizes. Two rounds are enough on Ethernet.
const PARTS: u32 = 16;

/// The state of MTU discovery for one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MtuSearch {
    full: u32,
    /// The current result. It is `full` unless the path has a reduced MTU.
    found: u32,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No round has confirmed the result yet.
    Unconfirmed,
    Confirmed,
    /// One echo of the result's size is missing. It may have been lost for another reason.
    Rechecking,
    /// The MTU is at least `passes` and less than `fails`.
    Narrowing {
        passes: u32,
        fails: u32,
    },
}

impl MtuSearch {
    /// Starts discovery on a path that should carry packets of `full` bytes. `known` is an earlier result, such as the
    /// MTU that the route has after a restart of the agent.
    pub(crate) fn new(full: u32, known: Option<u32>) -> Self {
        Self { full, found: known.map_or(full, |known| known.min(full)), phase: Phase::Unconfirmed }
    }

    /// The size that the path should carry. The caller begins a new search when that size changes.
    pub(crate) fn full(&self) -> u32 {
        self.full
    }

    /// The MTU of the path, if it is less than the full size.
    pub(crate) fn mtu(&self) -> Option<u32> {
        (self.found < self.full).then_some(self.found)
    }

    /// Whether the next round should come soon. Otherwise a round is needed only now and then, to notice a change.
    pub(crate) fn is_undecided(&self) -> bool {
        self.phase != Phase::Confirmed
    }

    /// The sizes of the next round, ascending. The first is [`SMALL_BYTES`].
    pub(crate) fn sizes(&self) -> Vec<u32> {
        let mut sizes = vec![SMALL_BYTES];
        match self.phase {
            Phase::Narrowing { passes, fails } => {
                let stride = (fails - passes).div_ceil(PARTS).next_multiple_of(STEP_BYTES);
                sizes.extend((1..PARTS).map(|part| passes + part * stride).filter(|size| *size < fails));
            }
            _ => sizes.extend([self.found, self.found + STEP_BYTES].into_iter().filter(|size| *size < self.full)),
        }

        sizes.push(self.full);
        sizes
    }

    /// Finishes a round. `answered` has the sizes of the echoes that have come back.
    pub(crate) fn record(&mut self, answered: &[u32]) {
        let sizes = self.sizes();
        let Some(largest) = sizes.iter().copied().rfind(|size| answered.contains(size)) else { return };
        match self.phase {
            _ if largest == self.full => (self.found, self.phase) = (self.full, Phase::Confirmed),
            Phase::Narrowing { passes, fails } => {
                let passes = passes.max(largest);
                self.narrow(passes, sizes.into_iter().find(|size| *size > passes).unwrap_or(fails).min(fails));
            }
            _ if largest > self.found => self.narrow(largest, self.full),
            _ if largest == self.found || self.found <= MIN_BYTES => self.phase = Phase::Confirmed,
            Phase::Rechecking => self.narrow(MIN_BYTES, self.found),
            Phase::Unconfirmed | Phase::Confirmed => self.phase = Phase::Rechecking,
        }
    }

    fn narrow(&mut self, passes: u32, fails: u32) {
        if fails - passes <= STEP_BYTES {
            (self.found, self.phase) = (passes, Phase::Unconfirmed);
        } else {
            self.phase = Phase::Narrowing { passes, fails };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs rounds until the search has a result, and returns how many it took.
    fn run(search: &mut MtuSearch, mut passes: impl FnMut(u32) -> bool) -> usize {
        let decided = (1..100).find(|_| {
            search.record(&search.sizes().into_iter().filter(|size| passes(*size)).collect::<Vec<_>>());
            !search.is_undecided()
        });
        decided.expect("the search ends")
    }

    #[test]
    fn the_result_follows_the_path_down_and_up() {
        let mut random = fastrand::Rng::with_seed(1);
        for (full, max_rounds) in [(1_420, 5), (1_463, 5), (9_000, 6)] {
            let mut search = MtuSearch::new(full, None);
            assert_eq!((search.sizes(), run(&mut search, |_| true)), (vec![SMALL_BYTES, full], 1));
            for _ in 0..2_000 {
                let path = random.u32(400..full + 200);
                let rounds = run(&mut search, |size| size <= path);
                let want = (path < full).then(|| (path - path % STEP_BYTES).max(MIN_BYTES));
                assert_eq!(search.mtu(), want, "{path} of {full}");
                assert!(rounds <= max_rounds, "{rounds} rounds for {path} of {full}");
            }
        }
    }

    #[test]
    fn lost_echoes_do_not_lower_the_path_mtu() {
        let mut search = MtuSearch::new(1_420, None);
        for answered in [&[SMALL_BYTES][..], &[], &[], &[], &[SMALL_BYTES], &[SMALL_BYTES, 1_420]] {
            search.record(answered);
            assert_eq!(search.mtu(), None);
        }
        assert!(!search.is_undecided());
    }

    #[test]
    fn a_result_from_before_a_restart_stays_until_the_path_contradicts_it() {
        let mut search = MtuSearch::new(1_420, Some(1_216));
        assert_eq!((run(&mut search, |size| size <= 1_216), search.mtu()), (1, Some(1_216)));
        assert_eq!((run(&mut search, |_| true), search.mtu()), (1, None));
    }
}
