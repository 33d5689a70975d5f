//! Reads the labels with which a namespace chooses its Pod Security Standards.

use std::{collections::BTreeMap, fmt, str::FromStr};

use minipod_proto::problem::Problem;

/// The minor version of Kubernetes whose rules this module implements. `latest` and all later versions mean this
/// version.
const NEWEST: u32 = 36;

/// A level of the Pod Security Standards. A higher level is stricter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Everything is allowed.
    Privileged,
    /// Refuses the known ways for a pod to gain privileges on its node.
    Baseline,
    /// Also requires hardening, such as a user other than root and dropped capabilities.
    Restricted,
}

impl FromStr for Level {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let levels = [Self::Privileged, Self::Baseline, Self::Restricted];
        levels.into_iter().find(|level| level.to_string() == text).ok_or("want privileged, baseline or restricted")
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        })
    }
}

/// The version of Kubernetes whose rules apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// The newest rules that this binary has.
    Latest,
    /// The rules of version 1.N.
    Minor(u32),
}

impl Version {
    pub(super) fn minor(self) -> u32 {
        match self {
            Self::Latest => NEWEST,
            Self::Minor(minor) => minor.min(NEWEST),
        }
    }
}

impl FromStr for Version {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "latest" {
            return Ok(Self::Latest);
        }
        let minor = text.strip_prefix("v1.").and_then(|minor| minor.parse().ok()).map(Self::Minor);
        // Printing the version again rejects `v1.+1` and `v1.01`, which `parse` alone accepts.
        minor.filter(|version| version.to_string() == text).ok_or("want latest or v1.N, such as v1.33")
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("latest"),
            Self::Minor(minor) => write!(f, "v1.{minor}"),
        }
    }
}

/// A level in a version. `Display` prints `LEVEL:VERSION`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standard {
    /// The level.
    pub level: Level,
    /// The version.
    pub version: Version,
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.level, self.version)
    }
}

/// The standards of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Pods that violate this standard are refused.
    pub enforce: Standard,
    /// Pods that violate this standard are noted in the audit log.
    pub audit: Standard,
    /// Users get a warning about pods that violate this standard.
    pub warn: Standard,
}

impl Policy {
    /// Reads the labels `pod-security.kubernetes.io/enforce`, `audit` and `warn`, and the same with `-version`.
    /// `default` is the enforced level if the label `enforce` is missing.
    ///
    /// Also returns a validation error for each label with an invalid value. The caller should refuse a new namespace
    /// that has such a label, and a change that adds one. The policy is usable in any case: as in Kubernetes, an
    /// invalid level means `restricted` for `enforce` and `privileged` for `audit` and `warn`, and an invalid version
    /// means `latest`.
    #[must_use]
    pub fn of(labels: &BTreeMap<String, String>, default: Level) -> (Self, Vec<Problem>) {
        let mut labels = Labels { labels, problems: Vec::new() };
        let enforced: Option<Result<Level, ()>> = labels.read("enforce");
        let enforce = Standard {
            level: enforced.map_or(default, |level| level.unwrap_or(Level::Restricted)),
            version: labels.version("enforce-version").unwrap_or(Version::Latest),
        };

        let audit = Standard {
            level: labels.read("audit").and_then(Result::ok).unwrap_or(Level::Privileged),
            version: labels.version("audit-version").unwrap_or(Version::Latest),
        };

        let warned = labels.read("warn");
        let warn_version = labels.version("warn-version");
        let warn = match (warned, enforced) {
            // Without a label `warn`, warnings use the enforced level, as in Kubernetes. Enforcement does not apply to
            // the pod template of a Deployment, so only a warning tells its author that the pods will be refused.
            (None, Some(Ok(level))) if level > Level::Privileged => {
                Standard { level, version: warn_version.unwrap_or(enforce.version) }
            }
            _ => Standard {
                level: warned.and_then(Result::ok).unwrap_or(Level::Privileged),
                version: warn_version.unwrap_or(Version::Latest),
            },
        };
        (Self { enforce, audit, warn }, labels.problems)
    }
}

/// The labels of a namespace, and the errors that were found while reading them.
struct Labels<'a> {
    labels: &'a BTreeMap<String, String>,
    problems: Vec<Problem>,
}

impl Labels<'_> {
    /// `None` if there is no such label, and an error if its value is invalid.
    fn read<T: FromStr<Err = &'static str>>(&mut self, name: &str) -> Option<Result<T, ()>> {
        let (name, value) =
            self.labels.iter().find(|(key, _)| key.strip_prefix("pod-security.kubernetes.io/") == Some(name))?;
        Some(value.parse().map_err(|wanted| {
            self.problems.push(Problem::found(format!("metadata.labels[{name:?}]"), value, wanted));
        }))
    }

    fn version(&mut self, name: &str) -> Option<Version> {
        self.read(name).map(|version| version.unwrap_or(Version::Latest))
    }
}
