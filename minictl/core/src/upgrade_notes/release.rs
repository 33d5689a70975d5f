//! Tells the earlier releases apart. Their version numbers are not enough: 0.1.1 reports `0.1.0+43d6779`, and two
//! releases have the number 0.1.2.

use minipod_release::Version;

const COMMIT_OF_0_1_1: &str = "43d6779";
const COMMIT_OF_0_1_2: &str = "05f262c";
/// The time of that commit, as a package's version has it: in UTC, from the year to the second.
const TIME_OF_0_1_2: &str = "20270102083009";
/// Since 0.1.2, a node reports Kubernetes' version, this separator, and its own version with a dot before the commit.
const NODE_SEPARATOR: &str = "+minipod.";

/// A release with notes of its own, oldest first. A build between two releases counts as the older one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    V010,
    V011,
    /// Version 0.1.2 before commit 05f262cb, such as bd4dcf0b. It has only some of the changes since 0.1.1.
    Early012,
    V012,
    V013,
    /// 0.2.0 or later.
    Current,
}

impl Release {
    /// The release that a user means. Without a commit, 0.1.2 is 05f262cb.
    pub fn named(version: &Version) -> Release {
        if version.as_str() == "0.1.2" { Release::V012 } else { Release::reported(version.as_str()) }
    }

    /// The release of a daemon or a package. A version that cannot be read counts as the oldest.
    pub fn reported(version: &str) -> Release {
        let own = version.split_once(NODE_SEPARATOR).map_or(version, |(_, own)| own);
        let parts: Vec<&str> = own.trim_start_matches('v').split(['.', '+', '~', '-']).collect();
        let Some((numbers, build)) = parts.split_at_checked(3) else { return Release::V010 };
        let Ok(numbers) = numbers.iter().map(|number| number.parse()).collect::<Result<Vec<u64>, _>>() else {
            return Release::V010;
        };

        let has_commit = |commit: &str| build.iter().any(|part| part.starts_with(commit));
        match numbers[..] {
            [0, 1, 0] if has_commit(COMMIT_OF_0_1_1) => Release::V011,
            [0, 0, _] | [0, 1, 0] => Release::V010,
            [0, 1, 1] => Release::V011,
            [0, 1, 2] if has_commit(COMMIT_OF_0_1_2) || build.iter().copied().any(is_time_since_0_1_2) => Release::V012,
            [0, 1, 2] => Release::Early012,
            [0, 1, _] => Release::V013,
            _ => Release::Current,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Release::V010 => "0.1.0",
            Release::V011 => "0.1.1",
            Release::Early012 => "0.1.2 (before commit 05f262cb)",
            Release::V012 => "0.1.2",
            Release::V013 => "0.1.3",
            Release::Current => "0.2.0 or later",
        }
    }
}

fn is_time_since_0_1_2(part: &str) -> bool {
    part.len() == TIME_OF_0_1_2.len() && part.bytes().all(|byte| byte.is_ascii_digit()) && part >= TIME_OF_0_1_2
}
