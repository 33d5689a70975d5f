//! Cluster levels. A level stands for a set of stored formats, and a release works at one or two levels. See
//! docs/design/levels.md.

use std::fmt;

#[path = "../../../proto/src/level_numbers.rs"]
mod numbers;

/// The level of a cluster that has never stored one.
pub const FIRST_LEVEL: i32 = 1;

/// The reason of the Ready condition of a node whose agent does not support the cluster's level.
pub const UNSUPPORTED_LEVEL: &str = "UnsupportedLevel";

/// The cluster levels at which a release works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Levels {
    /// The lowest level.
    pub lowest: i32,
    /// The highest level, at which new clusters begin.
    pub highest: i32,
}

impl Levels {
    /// The levels of this build.
    pub const OF_THIS_RELEASE: Levels = Levels { lowest: numbers::LOWEST, highest: numbers::HIGHEST };
    /// What counts for a release that predates levels.
    pub const OF_EARLY_RELEASES: Levels = Levels { lowest: FIRST_LEVEL, highest: FIRST_LEVEL };

    /// Whether the release works in a cluster at this level.
    #[must_use]
    pub fn supports(self, level: i32) -> bool {
        (self.lowest..=self.highest).contains(&level)
    }

    /// Checks that a daemon with these levels may act in a cluster.
    ///
    /// # Errors
    /// When it may not.
    pub fn check(self, cluster_level: i32) -> Result<(), LevelError> {
        if cluster_level > self.highest {
            Err(LevelError::TooOld { cluster_level, supported: self })
        } else if cluster_level < self.lowest {
            Err(LevelError::TooNew { cluster_level, supported: self })
        } else {
            Ok(())
        }
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Levels { lowest, highest } = self;
        if lowest == highest { write!(f, "level {lowest}") } else { write!(f, "levels {lowest} to {highest}") }
    }
}

/// A daemon's release does not work at the cluster's level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LevelError {
    /// The cluster uses formats that the release does not know.
    #[error(
        "the cluster is at level {cluster_level}, and this release supports only {supported}: install the cluster's \
         release on this machine, with `minictl upgrade` or install.sh"
    )]
    TooOld {
        /// The cluster's level.
        cluster_level: i32,
        /// The release's levels.
        supported: Levels,
    },
    /// The release no longer writes the cluster's formats.
    #[error(
        "the cluster is at level {cluster_level}, and this release supports only {supported}: the releases in between \
         must come first, each followed by `minictl upgrade finish`"
    )]
    TooNew {
        /// The cluster's level.
        cluster_level: i32,
        /// The release's levels.
        supported: Levels,
    },
}

/// Reads a level as the datastore and the nodes store it: a decimal number.
#[must_use]
pub fn parse_level(stored: &[u8]) -> Option<i32> {
    let level = std::str::from_utf8(stored).ok()?.trim().parse().ok()?;
    (level >= FIRST_LEVEL).then_some(level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_works_only_at_its_levels() {
        let levels = Levels { lowest: 2, highest: 3 };
        for (cluster_level, expected) in [
            (1, "supports only levels 2 to 3: the releases in between must come first"),
            (2, ""),
            (3, ""),
            (4, "is at level 4, and this release supports only levels 2 to 3: install the cluster's release"),
        ] {
            let error = levels.check(cluster_level).err().map(|error| error.to_string()).unwrap_or_default();

            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{cluster_level}: {error}");
            assert_eq!(levels.supports(cluster_level), expected.is_empty());
        }
    }

    #[test]
    fn only_a_positive_number_is_a_level() {
        for (stored, expected) in [("2", Some(2)), ("17\n", Some(17)), ("", None), ("0", None), ("-2", None)] {
            assert_eq!(parse_level(stored.as_bytes()), expected, "{stored:?}");
        }

        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..2_000 {
            let level = random.i32(FIRST_LEVEL..);
            let mut stored = level.to_string().into_bytes();
            assert_eq!(parse_level(&stored), Some(level));

            stored.insert(random.usize(..=stored.len()), random.u8(b':'..));
            assert_eq!(parse_level(&stored), None, "{stored:?}");
        }
    }
}
