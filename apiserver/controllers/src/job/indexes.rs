//! Sets of completion indexes, in the format of a Job's status: `1,3-5`.

use std::collections::BTreeSet;

/// Maximum number of completions of an indexed Job, as in Kubernetes.
const LIMIT: i64 = 100_000;

/// Parses a set. Leaves out indexes that are `end` or higher, and parts that are invalid.
pub fn parse(text: &str, end: i64) -> BTreeSet<i64> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some((first.parse::<i64>().ok()?, last.parse::<i64>().ok()?.min(end.min(LIMIT) - 1)))
    };

    // The parts of a valid set ascend. Skipping overlaps keeps the work linear for any input.
    let mut set = BTreeSet::new();
    for (first, last) in text.split(',').filter_map(range) {
        set.extend(first.max(set.last().map_or(0, |known| known + 1))..=last);
    }
    set
}

/// Formats a set. Three or more consecutive indexes become a range.
pub fn format(set: &BTreeSet<i64>) -> String {
    let indexes: Vec<i64> = set.iter().copied().collect();
    let part = |run: &[i64]| match run {
        [first, _, .., last] => format!("{first}-{last}"),
        _ => run.iter().map(i64::to_string).collect::<Vec<_>>().join(","),
    };
    indexes.chunk_by(|a, b| a + 1 == *b).map(part).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_index_sets_round_trip() {
        for bits in 0..1 << 10 {
            let set: BTreeSet<i64> = (0..10).filter(|index| bits >> index & 1 == 1).collect();
            assert_eq!(parse(&format(&set), 10), set);
        }
        assert_eq!(format(&parse("0-1,x,-3,5-9223372036854775807,6-7", 9)), "0,1,5-8");
    }
}
