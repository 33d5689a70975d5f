//! A bitmap of node ids. It lets the scheduler's node search intersect sets 64 nodes at a time.

/// A growable set of small numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BitSet {
    words: Vec<u64>,
    len: usize,
}

impl BitSet {
    /// Whether `id` is in the set.
    pub fn contains(&self, id: u32) -> bool {
        self.words.get(id as usize / 64).is_some_and(|word| word >> (id % 64) & 1 == 1)
    }

    /// Adds `id` to the set if `member` is true, and removes it otherwise.
    pub fn set(&mut self, id: u32, member: bool) {
        let index = id as usize / 64;
        if index >= self.words.len() {
            if !member {
                return;
            }
            self.words.resize(index + 1, 0);
        }

        if let Some(word) = self.words.get_mut(index) {
            let bit = 1 << (id % 64);
            self.len = self.len + usize::from(member) - usize::from(*word & bit != 0);
            *word = if member { *word | bit } else { *word & !bit };
        }
    }

    /// The word with the bits of the 64 ids that start at `64 * index`. A word beyond the end of the set is 0.
    pub fn word(&self, index: usize) -> u64 {
        self.words.get(index).copied().unwrap_or(0)
    }

    /// All words. Ids beyond them are not in the set.
    pub fn words(&self) -> &[u64] {
        &self.words
    }

    /// Number of members.
    pub fn len(&self) -> usize {
        self.len
    }

    /// The members, ascending.
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.words.iter().enumerate().flat_map(|(index, word)| Members { word: *word, base: index as u32 * 64 })
    }
}

/// The members of one word, ascending.
pub struct Members {
    /// The bits that the iterator has not returned yet.
    pub word: u64,
    /// The id of bit 0.
    pub base: u32,
}

impl Iterator for Members {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        if self.word == 0 {
            return None;
        }
        let bit = self.word.trailing_zeros();
        self.word &= self.word - 1;
        Some(self.base + bit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_are_inserted_and_removed() {
        let mut bits = BitSet::default();
        for id in [0, 63, 64, 200, 64] {
            bits.set(id, true);
        }

        bits.set(63, false);
        bits.set(62, false);
        bits.set(9999, false);
        assert_eq!(bits.iter().collect::<Vec<_>>(), [0, 64, 200]);
        assert_eq!((bits.len(), bits.words().len()), (3, 4));
        assert!(bits.contains(64) && !bits.contains(63) && !bits.contains(100_000));
    }
}
