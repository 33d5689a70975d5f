//! Random numbers for the tests of this crate.

/// A small random number generator (xorshift). With the seed of a failed run, the run can be repeated. The seed must
/// not be 0.
pub struct TestRng(pub u64);

impl TestRng {
    /// A number below `sides`.
    pub fn roll(&mut self, sides: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % sides
    }

    /// True once in `sides` calls, on average.
    pub fn one_in(&mut self, sides: u64) -> bool {
        self.roll(sides) == 0
    }
}
