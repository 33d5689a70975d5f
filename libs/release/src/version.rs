//! Release versions, such as `0.2.0`, `0.2.0~rc1` or `0.1.3+20270104120000.abc1234`. They sort as dpkg sorts them,
//! because they are also the versions of the Debian package. The `semver` crate rejects `~`.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

const MAX_BYTES: usize = 100;

/// A valid version. It is safe as a file name and as a command's argument.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Version(String);

/// A text is not a version.
#[derive(Debug, thiserror::Error)]
#[error("found version {0:.100?}: want a digit and then letters, digits and the signs . + ~, such as 0.2.0")]
pub struct VersionError(String);

impl Version {
    /// The version as it was written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Version {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<Version, VersionError> {
        let is_valid = text.len() <= MAX_BYTES
            && text.starts_with(|first: char| first.is_ascii_digit())
            && text.chars().all(|sign| sign.is_ascii_alphanumeric() || ".+~".contains(sign));

        if is_valid { Ok(Version(text.to_owned())) } else { Err(VersionError(text.to_owned())) }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Version) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The order of deb-version(7): runs of other signs and runs of digits alternate, and are compared in turn.
impl Ord for Version {
    fn cmp(&self, other: &Version) -> Ordering {
        let mut left = self.as_str();
        let mut right = other.as_str();
        while !left.is_empty() || !right.is_empty() {
            let order = take_run(&mut left).cmp(&take_run(&mut right));
            if order.is_ne() {
                return order;
            }
        }

        // dpkg treats `1.0` and `1.00` as equal, but they are different directories.
        self.0.cmp(&other.0)
    }
}

/// Signs followed by a number, in a form whose derived order is dpkg's.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Run<'a> {
    /// The weight of each sign, and then 0 for the end.
    weights: Vec<i32>,
    digit_count: usize,
    digits: &'a str,
}

fn take_run<'a>(text: &mut &'a str) -> Run<'a> {
    let (signs, rest) = text.split_at(text.find(|sign: char| sign.is_ascii_digit()).unwrap_or(text.len()));
    let (number, rest) = rest.split_at(rest.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(rest.len()));
    *text = rest;

    let digits = number.trim_start_matches('0');
    Run { weights: signs.bytes().map(weight).chain([0]).collect(), digit_count: digits.len(), digits }
}

/// `~` comes before the end of the run, and letters before other signs.
fn weight(sign: u8) -> i32 {
    match sign {
        b'~' => -1,
        _ if sign.is_ascii_alphabetic() => i32::from(sign),
        _ => i32::from(sign) + 256,
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn version(text: &str) -> Version {
        text.parse().expect(text)
    }

    #[test]
    fn versions_sort_by_number_with_prereleases_first() {
        let ascending = ["0.1.3", "0.1.3+20270104.a1", "0.1.3+20270105.0", "0.1.10", "0.2.0~rc1", "0.2.0", "1"];
        for pair in ascending.windows(2) {
            assert!(version(pair[0]) < version(pair[1]), "{pair:?}");
        }
    }

    #[test]
    fn a_version_cannot_be_a_path_or_an_option() {
        for text in ["", "..", "1/../2", "-1", "1 2", "1\n", "v1.0", "1ü", &"1".repeat(101)] {
            assert!(text.parse::<Version>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn random_versions_sort_as_in_dpkg() {
        const PIECES: [&str; 9] = ["1", "2", "10", "0", ".", "+", "~", "a", "Z"];
        let mut random = fastrand::Rng::with_seed(1);
        let mut versions = Vec::new();
        for _ in 0..100 {
            let tail: String = (0..random.usize(..5)).map(|_| PIECES[random.usize(..PIECES.len())]).collect();
            versions.push(version(&format!("1{tail}")));
        }
        versions.sort();

        for pair in versions.windows(2) {
            let arguments = ["--compare-versions", pair[0].as_str(), "le", pair[1].as_str()];
            assert!(Command::new("dpkg").args(arguments).status().expect("dpkg").success(), "{pair:?}");
        }
    }
}
