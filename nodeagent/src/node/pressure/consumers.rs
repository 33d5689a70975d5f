//! Finds out who holds a resource that the node is short of, so that its condition can say where to look.

use std::fmt;
use std::path::PathBuf;

/// Something that holds memory, process ids or disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Consumer {
    /// A pod, by `namespace/name`.
    Pod(String),
    /// A PersistentVolumeClaim, by `namespace/name`.
    Claim(String),
    /// The file with a claim's standby copy, or with its data from before a move.
    CopyOfClaim(PathBuf),
    /// A directory of the node to which pods write.
    HostPath(PathBuf),
    /// All images together.
    Images,
    /// The rest of the disk, including the datastore.
    OtherFiles,
    /// All processes that belong to no pod.
    OtherProcesses,
}

impl fmt::Display for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pod(name) => write!(f, "the pod {name}"),
            Self::Claim(name) => write!(f, "the PVC {name}"),
            Self::CopyOfClaim(file) => write!(f, "the copy of a PVC in {}", file.display()),
            Self::HostPath(path) => write!(f, "the host path {}", path.display()),
            Self::Images => f.write_str("images"),
            Self::OtherFiles => f.write_str("files outside of pods, PVCs and images"),
            Self::OtherProcesses => f.write_str("processes outside of pods"),
        }
    }
}

/// The largest consumer and its amount. Whatever `known` does not explain of the amount `used` belongs to `rest`.
#[must_use]
pub fn largest(known: Vec<(Consumer, u64)>, used: u64, rest: Consumer) -> (Consumer, u64) {
    let unexplained = known.iter().fold(used, |left, (_, amount)| left.saturating_sub(*amount));
    known.into_iter().fold((rest, unexplained), |largest, next| if next.1 > largest.1 { next } else { largest })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_known_consumer_explains_belongs_to_the_rest() {
        let known = vec![(Consumer::Images, 10), (Consumer::Claim("a/b".into()), 40)];

        assert_eq!(largest(known.clone(), 80, Consumer::OtherFiles), (Consumer::Claim("a/b".into()), 40));
        assert_eq!(largest(known, 95, Consumer::OtherFiles), (Consumer::OtherFiles, 45));
    }
}
