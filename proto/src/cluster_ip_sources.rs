//! The source ranges from which machines outside a cluster with WireGuard encryption may connect to cluster IPs.
//!
//! The setting is an annotation.

use crate::{
    cidr::{self, IpNet, Ipv4Net},
    problem::Problem,
    v1::ObjectMeta,
};

/// The namespace that has the [`ANNOTATION`].
pub const NAMESPACE: &str = "kube-system";
/// A comma-separated list of IPv4 ranges or addresses.
pub const ANNOTATION: &str = "minipod.dev/cluster-ip-source-ranges";

/// The parsed [`ANNOTATION`].
#[derive(Debug, Default)]
pub struct AllowedSources {
    /// The valid entries, sorted, with overlapping and adjacent ones merged.
    pub ranges: Vec<Ipv4Net>,
    /// One for each invalid entry. Such an entry allows nothing.
    pub problems: Vec<Problem>,
}

impl AllowedSources {
    /// Reads the setting from a namespace. Only [`NAMESPACE`] can have one.
    #[must_use]
    pub fn of(namespace: &ObjectMeta) -> Self {
        match namespace.annotations.get(ANNOTATION) {
            Some(value) if namespace.name == NAMESPACE => Self::parse(value),
            _ => Self::default(),
        }
    }

    /// Parses a value of the annotation.
    #[must_use]
    pub fn parse(value: &str) -> Self {
        let field = format!("metadata.annotations[{ANNOTATION}]");
        let mut ranges = Vec::new();
        let mut problems = Vec::new();

        for entry in value.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let wanted = match cidr::parse_range_or_address(entry) {
                Some(IpNet::V4(range)) if range == range.trunc() => {
                    ranges.push(range);
                    continue;
                }
                // A mistyped prefix length must not allow more machines than intended.
                Some(IpNet::V4(range)) => {
                    format!("want {} for the whole range, or {} for one address", range.trunc(), range.addr())
                }
                _ => "want IPv4 ranges or addresses separated by commas, such as 192.168.1.0/24,10.8.0.5".to_owned(),
            };
            problems.push(Problem::found(field.clone(), entry, wanted.as_str()));
        }

        Self { ranges: Ipv4Net::aggregate(&ranges), problems }
    }
}
