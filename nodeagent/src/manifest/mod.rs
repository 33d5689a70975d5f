//! Reads the Pod objects that the API server sends: names, containers, grace periods and resources.

pub mod resources;
pub mod sidecars;

use std::borrow::Cow;

use minipod_proto::v1::{Container, Pod};

/// Pods with this priority or a higher one are critical (Kubernetes' system classes). The agent never evicts them.
pub const CRITICAL_PRIORITY: i32 = 2_000_000_000;
/// The longest grace period is a hundred years. With a longer one, the deadline could overflow.
const MAX_GRACE_MS: u64 = 100 * 366 * 24 * 3_600 * 1000;

/// The uid of a pod. A new pod with the same name has another uid.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Uid(pub String);

impl Uid {
    /// The pod's uid, which the API server creates as a UUID. The uid becomes a part of paths, so the result is `None`
    /// if the uid is missing or not safe as the name of a directory.
    #[must_use]
    pub fn of(pod: &Pod) -> Option<Self> {
        Self::parse(&pod.metadata.as_ref()?.uid)
    }

    /// Validates an untrusted uid. Returns `None` unless it consists of 1 to 63 ASCII letters, digits and dashes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        (!text.is_empty() && text.len() <= 63 && text.bytes().all(is_allowed)).then(|| Self(text.to_owned()))
    }
}

impl std::fmt::Display for Uid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Any container with this name, including debug containers.
#[must_use]
pub fn any_container<'a>(pod: &'a Pod, name: &str) -> Option<Cow<'a, Container>> {
    let debug = || Some(Cow::Owned(pod.spec.as_ref()?.ephemeral_container(name)?.as_container()));
    pod.spec().container(name).map(Cow::Borrowed).or_else(debug)
}

/// Converts a grace period of the API to milliseconds. A negative one counts as one second.
#[must_use]
pub fn grace_ms(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(1).saturating_mul(1000).min(MAX_GRACE_MS)
}

/// Whether two versions of a pod are equal, apart from their status and `resourceVersion`.
#[must_use]
pub fn same_but_status(a: &Pod, b: &Pod) -> bool {
    let meta_without_version = |pod: &Pod| {
        let mut meta = pod.metadata.clone().unwrap_or_default();
        meta.resource_version.clear();
        meta
    };
    a.spec == b.spec && meta_without_version(a) == meta_without_version(b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uid_with_path_traversal_is_rejected() {
        for bad in ["", "..", "a/b", "a.b", &"x".repeat(64)] {
            assert_eq!(Uid::parse(bad), None, "{bad}");
        }
        assert!(Uid::parse("0b9d3a55-7a47-4a35-9d52-7a2c9a0a6f0e").is_some());
    }
}
