//! Parses CIDR ranges, such as `10.42.0.0/16`. The address may have host bits set.
//!
//! The types come from `ipnet`, but its parser would change the meaning of stored objects: it accepts `010.0.0.0/8`,
//! and rejects `10.0.0.0/008` and `10.0.0.0/+8`.

use std::net::IpAddr;

pub use ipnet::{IpNet, Ipv4Net};

/// Parses an IPv4 or IPv6 range.
#[must_use]
pub fn parse(text: &str) -> Option<IpNet> {
    let (address, prefix_bits) = text.split_once('/')?;
    IpNet::new(address.parse().ok()?, prefix_bits.parse().ok()?).ok()
}

/// Parses an IPv4 range. Returns `None` for an IPv6 range.
#[must_use]
pub fn parse_v4(text: &str) -> Option<Ipv4Net> {
    match parse(text)? {
        IpNet::V4(range) => Some(range),
        IpNet::V6(_) => None,
    }
}

/// Like [`parse`], but an address without a prefix is a range of one address.
#[must_use]
pub fn parse_range_or_address(text: &str) -> Option<IpNet> {
    parse(text).or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_forms_keep_their_meaning() {
        for (text, want) in [
            ("10.1.2.3/8", Some("10.1.2.3/8")),
            ("10.0.0.0/008", Some("10.0.0.0/8")),
            ("10.0.0.0/+8", Some("10.0.0.0/8")),
            ("fd00::/128", Some("fd00::/128")),
            ("010.0.0.0/8", None),
            ("10.0.0.0/33", None),
            ("fd00::/129", None),
            ("10.0.0.0/", None),
            ("10.0.0.0/8/8", None),
            (" 10.0.0.0/8", None),
        ] {
            assert_eq!(parse(text).map(|range| range.to_string()).as_deref(), want, "{text}");
            assert_eq!(parse_range_or_address(text), parse(text), "{text}");
            assert_eq!(parse_v4(text).map(IpNet::V4), parse(text).filter(|_| text.contains('.')), "{text}");
        }

        assert_eq!((parse("10.0.0.1"), parse_range_or_address("10.0.0.1")), (None, "10.0.0.1/32".parse().ok()));
    }
}
