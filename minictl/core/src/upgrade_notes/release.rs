//! Finds the release that a version belongs to.

/// A node reports Kubernetes' version, this separator, and its own version with a dot before the commit.
const NODE_SEPARATOR: &str = "+minipod.";

/// A release with notes of its own, oldest first. A build between two releases counts as the older one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    /// Any version before [`Release::PREVIOUS`].
    Unsupported,
    V013,
    /// 0.2.0 or later.
    Current,
}

impl Release {
    /// The oldest release whose daemons can run beside those of this one.
    pub(crate) const PREVIOUS: Release = Release::V013;

    /// The release of a daemon or a package. A version that cannot be read counts as unsupported.
    pub(crate) fn of_version(version: &str) -> Release {
        let own = version.split_once(NODE_SEPARATOR).map_or(version, |(_, own)| own);
        let parts = own.trim_start_matches('v').split(['.', '+', '~', '-']);
        let numbers: Vec<u64> = parts.take(3).map_while(|number| number.parse().ok()).collect();

        match numbers[..] {
            [major, minor, _] if (major, minor) >= (0, 2) => Release::Current,
            [0, 1, patch] if patch >= 3 => Release::V013,
            _ => Release::Unsupported,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Release::Unsupported => "a version before 0.1.3",
            Release::V013 => "0.1.3",
            Release::Current => "0.2.0 or later",
        }
    }
}
