//! Keeps the certificates of a namespace's former hosts within its limit of host names.

use std::collections::{HashMap, HashSet};

use crate::record::CertificateRecord;

/// The limit on the host names of one namespace.
#[derive(Debug, Clone, Copy)]
pub struct HostLimit {
    /// The total for one namespace.
    pub max_bytes: usize,
    /// What a host counts, given the namespace and the host.
    pub bytes_of: fn(&str, &str) -> usize,
}

impl HostLimit {
    /// The hosts whose certificates must go before their retention period ends. Those unused for longest go first. A
    /// certificate whose record names no namespace is not counted.
    #[must_use]
    pub fn surplus<'a>(
        self,
        records: impl Iterator<Item = &'a CertificateRecord>,
        is_used: impl Fn(&str) -> bool,
    ) -> HashSet<&'a str> {
        let mut total_bytes: HashMap<&str, usize> = HashMap::new();
        let mut unused = Vec::new();
        for record in records {
            let Some(namespace) = record.notes.namespace.as_deref() else { continue };
            *total_bytes.entry(namespace).or_default() += (self.bytes_of)(namespace, &record.host);
            if !is_used(&record.host) {
                unused.push((record.notes.unused_since.unwrap_or(i64::MAX), record.host.as_str(), namespace));
            }
        }
        unused.sort_unstable();

        let mut surplus = HashSet::new();
        for (_, host, namespace) in unused {
            let total = total_bytes.entry(namespace).or_default();
            if *total > self.max_bytes {
                *total -= (self.bytes_of)(namespace, host);
                surplus.insert(host);
            }
        }
        surplus
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_over_its_limit_loses_only_its_own_oldest_unused_certificates() {
        let records = [
            ("used-1", Some("a"), Some(0)),
            ("just-dropped", Some("a"), None),
            ("recent", Some("a"), Some(3)),
            ("oldest", Some("a"), Some(1)),
            ("old", Some("a"), Some(2)),
            ("of-other-team", Some("b"), Some(0)),
            ("without-namespace", None, Some(0)),
        ];
        let records = records.map(|(host, namespace, unused_since)| {
            let mut record = CertificateRecord { host: host.to_owned(), ..CertificateRecord::default() };
            record.notes.namespace = namespace.map(str::to_owned);
            record.notes.unused_since = unused_since;
            record
        });

        let surplus = |max_bytes| {
            HostLimit { max_bytes, bytes_of: |_, _| 1 }.surplus(records.iter(), |host| host.starts_with("used"))
        };
        assert_eq!(surplus(5), HashSet::new());
        assert_eq!(surplus(3), HashSet::from(["oldest", "old"]));
        assert_eq!(surplus(1), HashSet::from(["oldest", "old", "recent", "just-dropped"]));
    }
}
