//! Name and address formats that only the kinds stored as JSON use. `minipod_proto::names` has the others.

use std::net::IpAddr;

use minipod_proto::{
    cidr::{self, IpNet},
    names::{self, Check},
};

/// A DNS label that begins with a letter (RFC 1035).
pub(super) fn label_with_letter(text: &str) -> Check {
    if text.starts_with(|first: char| first.is_ascii_lowercase()) && names::dns_label(text).is_ok() {
        return Ok(());
    }
    Err("want a DNS-1035 label: at most 63 lower case letters, digits and '-', beginning with a letter and ending \
         with a letter or digit")
}

/// A domain-prefixed path, as used for controller names.
pub(super) fn domain_prefixed_path(text: &str) -> Check {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(letter);
    match text.split_once('/') {
        Some((domain, path))
            if names::dns_subdomain(domain).is_ok() && !path.is_empty() && path.chars().all(is_allowed) =>
        {
            Ok(())
        }
        _ => Err("must be a domain-prefixed path, such as example.com/controller"),
    }
}

pub(super) fn host_name(text: &str) -> Check {
    if text.parse::<IpAddr>().is_ok() {
        return Err("must be a DNS name, not an IP address");
    }
    names::dns_subdomain(text)
}

/// A host name whose first part may be `*`.
pub(super) fn host_pattern(text: &str) -> Check {
    match text.strip_prefix("*.") {
        Some(rest) => names::dns_subdomain(rest),
        None if text.contains('*') => Err("want * only as the whole first part, as in *.example.com"),
        None => host_name(text),
    }
}

/// The name of a resource that a container can request.
pub(super) fn container_resource(text: &str) -> Check {
    names::qualified_name(text)?;
    if text.contains('/') || text.starts_with("hugepages-") || matches!(text, "cpu" | "memory" | "ephemeral-storage") {
        return Ok(());
    }
    Err("must be a standard resource for containers, such as cpu, or have a domain, as in example.com/gpu")
}

/// Why other machines cannot reach a server at this address; `None` if they can.
pub(super) fn unreachable(ip: IpAddr) -> Option<&'static str> {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || matches!(ip.octets(), [224, 0, 0, _]),
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.segments()[0] & 0xff0f == 0xff02,
    };
    if ip.is_unspecified() {
        Some("may not be unspecified: want an address that other machines can use")
    } else if ip.is_loopback() {
        Some("may not be in the loopback range: want an address that other machines can use")
    } else if is_link_local {
        Some("may not be in the link-local range: want an address that other machines can use")
    } else {
        None
    }
}

/// A range of addresses such as `192.0.2.0/24`. The address may have host bits set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cidr(IpNet);

impl Cidr {
    pub const WANTED: &str = "must be a valid CIDR value, such as 192.0.2.0/24";

    pub fn parse(text: &str) -> Option<Cidr> {
        cidr::parse(text).filter(|_| !text.contains('+')).map(Cidr)
    }

    pub fn is_ipv4(self) -> bool {
        self.0.addr().is_ipv4()
    }

    pub fn has_host_bits(self) -> bool {
        self.0 != self.0.trunc()
    }

    /// Whether `other` is within this range, and smaller.
    pub fn strictly_contains(self, other: Cidr) -> bool {
        other.0.prefix_len() > self.0.prefix_len() && self.0.contains(&other.0)
    }
}

/// Counts the indexes in a string such as `1,3-5`. `None` unless they ascend and are below `completions`.
pub(super) fn count_indexes(text: &str, completions: i64) -> Option<i64> {
    let mut count = 0;
    let mut lowest = 0;
    for interval in text.split(',').filter(|_| !text.is_empty()) {
        let (first, last) = interval.split_once('-').unwrap_or((interval, interval));
        let first: i64 = first.parse().ok()?;
        let last: i64 = last.parse().ok()?;
        if first < lowest || last >= completions || (interval.contains('-') && last <= first) {
            return None;
        }
        count += last - first + 1;
        lowest = last + 1;
    }

    Some(count)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn random_ranges_contain_what_their_bounds_say() {
        let mut random = fastrand::Rng::with_seed(35);
        let mut range = || {
            let address = random.u32(..) & 0xc000_0103;
            let bits = random.u32(0..=32);
            let size = 1_u64 << (32 - bits);
            let first = u64::from(address) / size * size;
            let cidr = Cidr::parse(&format!("{}/{bits}", Ipv4Addr::from_bits(address))).expect("a range");
            assert_eq!(cidr.has_host_bits(), first != u64::from(address), "{cidr:?}");
            (cidr, first..first + size)
        };

        for _ in 0..5_000 {
            let (outer, all) = range();
            let (inner, some) = range();
            let is_inside = all.start <= some.start && some.end <= all.end && all != some;
            assert_eq!(outer.strictly_contains(inner), is_inside, "{outer:?} {inner:?}");
        }
    }

    #[test]
    fn random_indexes_are_counted() {
        let mut random = fastrand::Rng::with_seed(35);
        for _ in 0..2_000 {
            let lengths: Vec<i64> = (0..random.usize(2..6)).map(|_| random.i64(1..=10)).collect();
            let interval = |(length, first): (&i64, i64)| match length {
                1 => first.to_string(),
                _ => format!("{first}-{}", first + length - 1),
            };
            let mut intervals: Vec<String> = lengths.iter().zip((0..).step_by(10)).map(interval).collect();
            assert_eq!(count_indexes(&intervals.join(","), 50), Some(lengths.iter().sum()));
            assert_eq!(count_indexes(&intervals.join(","), 10), None);

            intervals.reverse();
            assert_eq!(count_indexes(&intervals.join(","), 50), None);
        }
    }
}
