//! A bitmap index with which the scheduler finds the nodes that have at least a given amount of a resource free.
//!
//! There are four levels for each power of two, for example 16, 20, 24 and 28. Each level has a bitmap, its *row*, with
//! the bit of each node whose free amount reaches the level. A query rounds the request down to a level and returns the
//! row of that level. So the row misses no node, but may include nodes with slightly less than the request. The caller
//! checks the exact amounts. An update changes the rows between a node's old level and its new level. For most
//! placements that is at most one row.

use super::bit_set::BitSet;

/// Levels for each power of two.
const STEPS: u32 = 4;
// `reached` stores a number of rows in a byte. An `i64` amount needs at most 62 powers of two.
const _: () = assert!(62 * STEPS <= 255);

/// The bitmaps of one resource.
#[derive(Debug, Clone)]
pub struct CapacityIndex {
    /// The lowest level is 2^`lowest`. Smaller amounts reach no level.
    lowest: u32,
    rows: Vec<BitSet>,
    /// For each node, the number of rows that have its bit.
    reached: Vec<u8>,
}

impl CapacityIndex {
    /// Creates rows for the levels from 2^`lowest` to 2^(`lowest` + `octaves`).
    pub fn new(lowest: u32, octaves: u32) -> CapacityIndex {
        CapacityIndex { lowest, rows: vec![BitSet::default(); (octaves * STEPS) as usize], reached: Vec::new() }
    }

    /// Number of levels that `amount` reaches.
    fn level(&self, amount: i64) -> usize {
        if amount < 1 << self.lowest {
            return 0;
        }
        let octave = 63 - amount.leading_zeros();
        // An octave is the range between two powers of two. The two bits after the leading 1 give the step within it.
        let step = if octave >= 2 { (amount >> (octave - 2)) as u32 & 3 } else { 0 };
        (((octave - self.lowest) * STEPS + step) as usize + 1).min(self.rows.len())
    }

    /// Records the free amount of a node.
    pub fn update(&mut self, node: u32, free: i64) {
        if node as usize >= self.reached.len() {
            self.reached.resize(node as usize + 1, 0);
        }

        let new = self.level(free);
        let Some(reached) = self.reached.get_mut(node as usize) else { return };
        let old = usize::from(*reached);
        if old == new {
            return;
        }

        *reached = new as u8;
        for row in self.rows.iter_mut().take(old.max(new)).skip(old.min(new)) {
            row.set(node, new > old);
        }
    }

    /// The nodes with at least `amount` free, and perhaps some with less. `None` if `amount` is below the lowest level,
    /// so that no node can be ruled out.
    pub fn at_least(&self, amount: i64) -> Option<&BitSet> {
        self.level(amount).checked_sub(1).and_then(|row| self.rows.get(row))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_false_negatives_and_few_false_positives() {
        let mut levels = CapacityIndex::new(4, 14);
        let free: Vec<i64> = (0..2000).map(|n| n * 37 % 5000 - 100).collect();
        for (node, amount) in free.iter().enumerate() {
            levels.update(node as u32, 100_000);
            levels.update(node as u32, *amount);
        }

        for request in [1, 15, 16, 17, 100, 1000, 4000, 4899, 1 << 40] {
            let found = levels.at_least(request);
            for (node, amount) in free.iter().enumerate() {
                let hit = found.is_none_or(|bits| bits.contains(node as u32));
                assert!(hit || *amount < request, "free {amount} is not found for {request}");
                assert!(!hit || request < 32 || *amount >= request * 3 / 4, "free {amount} is found for {request}");
            }
        }
    }
}
