//! Parses a release's `SHA256SUMS`. Its first lines are comments for `sha256sum`, and put the version and the levels
//! under the signature:
//!
//! ```text
//! # version 0.2.0
//! # levels 1 2
//! 9f86d081…  minipod_0.2.0_amd64.tar.gz
//! ```
//!
//! An unpacked release has the same two lines in a file of its own.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::ops::RangeInclusive;

use sha2::{Digest as _, Sha256};

use crate::{Version, VersionError};

const DIGEST_CHARS: usize = 64;

/// What identifies a release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseInfo {
    /// The version in the names of its files.
    pub version: Version,
    /// The cluster levels at which it works.
    pub levels: RangeInclusive<i32>,
}

/// The content of `SHA256SUMS`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checksums {
    /// The release that the files belong to.
    pub release: ReleaseInfo,
    /// The SHA-256 of each file, in hexadecimal.
    files: BTreeMap<String, String>,
}

/// A release's metadata is malformed.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// Releases before 0.1.3 lack these lines.
    #[error("found no line \"# {0} …\": want a release from version 0.1.3 on")]
    MissingLine(&'static str),
    /// The version is invalid.
    #[error(transparent)]
    Version(#[from] VersionError),
    /// The levels are invalid.
    #[error("found levels {0:.40?}: want the lowest and the highest, such as \"1 2\"")]
    Levels(String),
    /// A line is neither a comment nor a checksum.
    #[error("line {0}: want a SHA-256, two spaces and a file name")]
    Line(usize),
}

impl ReleaseInfo {
    /// Finds the version and the levels in `text`. Ignores other lines, which a later release may add.
    ///
    /// # Errors
    /// When one of them is missing or invalid.
    pub fn parse(text: &str) -> Result<ReleaseInfo, FormatError> {
        let version = header(text, "version")?.parse()?;

        let levels = header(text, "levels")?;
        let levels = parse_levels(levels).ok_or_else(|| FormatError::Levels(levels.to_owned()))?;

        Ok(ReleaseInfo { version, levels })
    }
}

fn header<'a>(text: &'a str, name: &'static str) -> Result<&'a str, FormatError> {
    let prefix = format!("# {name} ");
    text.lines().find_map(|line| line.strip_prefix(&prefix)).ok_or(FormatError::MissingLine(name))
}

fn parse_levels(text: &str) -> Option<RangeInclusive<i32>> {
    let (lowest, highest) = text.split_once(' ')?;
    let levels = lowest.parse().ok()?..=highest.parse().ok()?;
    (*levels.start() > 0 && !levels.is_empty()).then_some(levels)
}

impl Checksums {
    /// Parses the file. This does not verify its signature.
    ///
    /// # Errors
    /// When it is malformed.
    pub fn parse(bytes: &[u8]) -> Result<Checksums, FormatError> {
        let text = String::from_utf8_lossy(bytes);

        let mut files = BTreeMap::new();
        for (index, line) in text.lines().enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            match line.split_once("  ") {
                Some((digest, name)) if is_digest(digest) => files.insert(name.to_owned(), digest.to_ascii_lowercase()),
                _ => return Err(FormatError::Line(index + 1)),
            };
        }

        Ok(Checksums { release: ReleaseInfo::parse(&text)?, files })
    }

    /// The file name of the archive for `amd64` or `arm64`.
    #[must_use]
    pub fn archive_name(&self, architecture: &str) -> String {
        format!("minipod_{}_{architecture}.tar.gz", self.release.version)
    }

    /// The SHA-256 of that archive, in hexadecimal. `None` if the release lacks the architecture.
    #[must_use]
    pub fn archive_checksum(&self, architecture: &str) -> Option<&str> {
        self.files.get(&self.archive_name(architecture)).map(String::as_str)
    }
}

fn is_digest(text: &str) -> bool {
    text.len() == DIGEST_CHARS && text.bytes().all(|sign| sign.is_ascii_hexdigit())
}

/// The SHA-256 of everything that `reader` returns, in hexadecimal.
///
/// # Errors
/// When reading fails.
pub fn sha256(mut reader: impl Read) -> io::Result<String> {
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 1 << 16];
    loop {
        match reader.read(&mut buffer)? {
            0 => return Ok(hex::encode(hasher.finalize())),
            length => hasher.update(&buffer[..length]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_NOTHING: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    fn sample() -> String {
        format!("# version 0.2.0\n# levels 1 2\n# later 7\n{OF_NOTHING}  minipod_0.2.0_arm64.tar.gz\n")
    }

    #[test]
    fn the_archive_of_an_architecture_is_found() {
        for text in [sample(), sample().replace('\n', "\r\n")] {
            let checksums = Checksums::parse(text.as_bytes()).expect("valid");

            assert_eq!(checksums.release.levels, 1..=2);
            assert_eq!(checksums.archive_checksum("arm64"), Some(sha256(io::empty()).expect("read").as_str()));
            assert_eq!(checksums.archive_checksum("amd64"), None);
        }
    }

    #[test]
    fn an_error_names_what_is_wrong() {
        for (from, to, expected) in [
            ("# version 0.2.0\n", "", "found no line \"# version …\""),
            ("version 0.2.0", "version ../x", "found version \"../x\""),
            ("levels 1 2", "levels 2 1", "found levels \"2 1\""),
            ("# later 7", "<html>", "line 3"),
        ] {
            let error = Checksums::parse(sample().replace(from, to).as_bytes()).expect_err(to).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn damaged_files_never_yield_a_path() {
        for seed in 0..5_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut bytes = sample().into_bytes();
            for _ in 0..random.usize(1..4) {
                let index = random.usize(..bytes.len());
                bytes[index] = random.choice([b'/', b'\n', b' ', b'#', b'0', 0xff]).expect("a byte");
            }

            if let Ok(checksums) = Checksums::parse(&bytes) {
                assert!(!checksums.archive_name("amd64").contains(['/', ' ', '\n']), "seed {seed}");
            }
        }
    }
}
