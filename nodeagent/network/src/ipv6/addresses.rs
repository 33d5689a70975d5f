//! Decides whether new pods get an IPv6 address, and derives that address from the pod's IPv4 address.
//!
//! There are two ranges, because the source address decides which IP version a program tries first for a name that has
//! both (RFC 6724, section 6, rule 5). No packet leaves a node with an address of either range.

use std::net::{Ipv4Addr, Ipv6Addr};

use minipod_proto::ipv6_egress::Ipv6Egress;

/// The pods' IPv4 addresses fill the remaining 32 bits.
const PREFIX_BITS: u8 = 96;

/// A range of the pods' IPv6 addresses. The bits that the standards leave open are random.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodRange {
    /// Unique local addresses (RFC 4193), with which programs keep trying IPv4 first.
    Ipv4First,
    /// A part of the local-use prefix for embedded IPv4 addresses (RFC 8215). It is private too, but address selection
    /// treats it like a public one.
    Ipv6First,
}

impl PodRange {
    const BOTH: [Self; 2] = [Self::Ipv4First, Self::Ipv6First];

    fn base(self) -> Ipv6Addr {
        match self {
            Self::Ipv4First => Ipv6Addr::new(0xfd8c, 0x41e7, 0xb52a, 0, 0, 0, 0, 0),
            Self::Ipv6First => Ipv6Addr::new(0x64, 0xff9b, 1, 0x8c41, 0xe7b5, 0, 0, 0),
        }
    }

    /// The IPv6 address of the pod with this IPv4 address.
    pub(crate) fn address_of(self, pod: Ipv4Addr) -> Ipv6Addr {
        Ipv6Addr::from_bits(self.base().to_bits() | u128::from(pod.to_bits()))
    }

    /// Both ranges as an nftables set.
    pub(super) fn nft_set() -> String {
        let ranges = Self::BOTH.map(|range| format!("{}/{PREFIX_BITS}", range.base()));
        format!("{{ {} }}", ranges.join(", "))
    }
}

/// The IPv4 address of the pod with this IPv6 address.
pub(crate) fn embedded_ipv4(address: Ipv6Addr) -> Ipv4Addr {
    let [.., a, b, c, d] = address.octets();
    Ipv4Addr::new(a, b, c, d)
}

/// The IP versions for which the machine has a default route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Uplinks {
    pub(super) has_ipv4: bool,
    pub(super) has_ipv6: bool,
}

/// The range from which new pods get an address. `None` if they get none.
pub(super) fn range_for_new_pods(setting: Ipv6Egress, uplinks: Uplinks) -> Option<PodRange> {
    match setting {
        _ if !uplinks.has_ipv6 => None,
        Ipv6Egress::Auto | Ipv6Egress::On if !uplinks.has_ipv4 => Some(PodRange::Ipv6First),
        Ipv6Egress::On => Some(PodRange::Ipv4First),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_setting_concerns_only_machines_without_ipv4() {
        use Ipv6Egress::{Auto, Off, On};
        use PodRange::{Ipv4First, Ipv6First};

        // The ranges with both versions, with only IPv6, with only IPv4, and without a default route.
        for (setting, want) in [
            (Auto, [None, Some(Ipv6First), None, None]),
            (On, [Some(Ipv4First), Some(Ipv6First), None, None]),
            (Off, [None; 4]),
        ] {
            let found = [(true, true), (false, true), (true, false), (false, false)]
                .map(|(has_ipv4, has_ipv6)| range_for_new_pods(setting, Uplinks { has_ipv4, has_ipv6 }));
            assert_eq!(found, want, "{setting:?}");
        }
    }
}
