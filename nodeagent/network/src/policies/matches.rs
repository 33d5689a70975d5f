//! Formats the addresses and ports of NetworkPolicies as nftables matches. Each value is parsed and printed again, so
//! that no user-supplied string reaches nft.

use std::fmt::Display;
use std::net::Ipv4Addr;

use minipod_proto::cidr::{self, IpNet};
use minipod_proto::policies::{PROTOCOLS, protocol_number};
use minipod_proto::v1::selecting_policy::Port;

use crate::firewall::set_of;

/// The packet fields that a set of ports is matched against.
pub(super) const PORT_FIELDS: &str = "ip daddr . meta l4proto . th dport";

/// The first and the last number of a range.
pub(super) type Span = (u32, u32);

/// The IPv4 addresses in `ranges` that are not in `except`. Other strings, such as IPv6 ranges, are left out.
pub(super) fn without(ranges: &[String], except: &[String]) -> Vec<Span> {
    let parsed = |texts: &[String]| merged(texts.iter().filter_map(|text| span(text)).collect());
    let holes = parsed(except);
    let mut left = Vec::new();
    for (first, last) in parsed(ranges) {
        let mut next = Some(first);
        let from = holes.partition_point(|hole| hole.1 < first);
        for hole in holes[from..].iter().take_while(|hole| hole.0 <= last) {
            left.extend(next.filter(|next| *next < hole.0).map(|next| (next, hole.0 - 1)));
            next = hole.1.checked_add(1);
        }
        left.extend(next.filter(|next| *next <= last).map(|next| (next, last)));
    }

    left
}

fn span(text: &str) -> Option<Span> {
    let IpNet::V4(range) = cidr::parse_range_or_address(text)? else { return None };
    Some((range.network().to_bits(), range.broadcast().to_bits()))
}

/// Sorts ranges, and joins those that touch. nft refuses ranges that overlap.
fn merged(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_unstable();
    spans.dedup_by(|next, previous| {
        let touches = next.0 <= previous.1.saturating_add(1);
        if touches {
            previous.1 = previous.1.max(next.1);
        }
        touches
    });
    spans
}

/// Matches an address field against these ranges; `None` if there are no ranges.
pub(super) fn addresses(field: &str, spans: Vec<Span>) -> Option<String> {
    match merged(spans) {
        all if all == [(0, u32::MAX)] => Some(String::new()),
        spans => Some(format!("ip {field} {}", ranges(&spans, Ipv4Addr::from_bits)?)),
    }
}

/// One match for each protocol that has numeric ports.
pub(super) fn ports(ports: &[Port]) -> Vec<String> {
    let is_valid = |port: &&Port| port.name.is_empty() && port.first <= port.last && port.last <= u16::MAX.into();
    let of_protocol = |number: u8| {
        let own = ports.iter().filter(is_valid).filter(|port| protocol_number(&port.protocol) == Some(number));
        let spans = merged(own.map(|port| (port.first, port.last)).collect());
        Some(format!("meta l4proto {number} th dport {}", ranges(&spans, |port| port)?))
    };
    PROTOCOLS.into_iter().filter_map(|(_, number)| of_protocol(number)).collect()
}

fn ranges<T: Display>(spans: &[Span], shown: impl Fn(u32) -> T) -> Option<String> {
    set_of(spans.iter().map(|&(first, last)| {
        if first == last { shown(first).to_string() } else { format!("{}-{}", shown(first), shown(last)) }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cidr;

    #[test]
    fn exceptions_leave_exactly_the_other_addresses() {
        let mut rng = fastrand::Rng::with_seed(1);
        for round in 0..2_000 {
            // The lowest and the highest addresses, where a sum could overflow.
            let base = if round % 2 == 0 { 0 } else { u32::MAX - 63 };
            let mut some = || -> Vec<Cidr> {
                (0..rng.u8(..5))
                    .map(|_| Cidr::around(Ipv4Addr::from_bits(base + rng.u32(..64)), rng.u8(26..=32)))
                    .collect()
            };
            let ranges = some();
            let except = some();
            let texts = |all: &[Cidr]| -> Vec<String> {
                all.iter().map(Cidr::to_string).chain(["::/0", "1.2.3.4/33", "} drop"].map(str::to_owned)).collect()
            };
            let found = without(&texts(&ranges), &texts(&except)).into_iter().flat_map(|(first, last)| first..=last);
            let is_in = |all: &[Cidr], bits| all.iter().any(|range| range.contains(Ipv4Addr::from_bits(bits)));
            let wanted = (base..=base + 63).filter(|bits| is_in(&ranges, *bits) && !is_in(&except, *bits));
            assert!(found.eq(wanted), "{ranges:?} without {except:?}");
        }
    }
}
