//! The address ranges of a cluster: the pod CIDR, of which each node gets a subnet, and the Service CIDR.

use std::{fmt, net::Ipv4Addr, ops::Range, str::FromStr};

use minipod_proto::cidr::{self, Ipv4Net};

/// Prefix length of a node's range, unless the command line sets another one. It is enough for 253 pods.
pub const NODE_BITS: u32 = 24;

/// The pod addresses of the cluster, split into one range for each node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterCidr {
    base: u32,
    bits: u32,
    node_bits: u32,
}

/// The string is not a valid pod CIDR.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no cluster CIDR: an IPv4 network of 8 to 24 bits such as 10.42.0.0/16")]
pub struct CidrError(String);

/// Parses an IPv4 network such as `10.42.0.0/16` into its lowest address and its prefix length. `None` unless the
/// prefix has 8 to `max_bits` bits and all host bits are zero.
fn network(text: &str, max_bits: u32) -> Option<(u32, u32)> {
    let range = cidr::parse_v4(text).filter(|range| *range == range.trunc())?;
    let bits = u32::from(range.prefix_len());
    (8..=max_bits).contains(&bits).then_some((range.addr().to_bits(), bits))
}

fn to_network(base: u32, bits: u32) -> Ipv4Net {
    u8::try_from(bits).ok().and_then(|bits| Ipv4Net::new(Ipv4Addr::from_bits(base), bits).ok()).unwrap_or_default()
}

impl Default for ClusterCidr {
    fn default() -> Self {
        ClusterCidr { base: Ipv4Addr::new(10, 42, 0, 0).to_bits(), bits: 16, node_bits: NODE_BITS }
    }
}

impl FromStr for ClusterCidr {
    type Err = CidrError;

    fn from_str(text: &str) -> Result<ClusterCidr, CidrError> {
        let (base, bits) = network(text, NODE_BITS).ok_or_else(|| CidrError(text.to_owned()))?;
        Ok(ClusterCidr { base, bits, node_bits: NODE_BITS })
    }
}

impl fmt::Display for ClusterCidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from(self.base), self.bits)
    }
}

impl ClusterCidr {
    /// Sets another prefix length for the nodes' ranges.
    ///
    /// # Errors
    /// When a node's range would be larger than the cluster's, or smaller than a /28.
    pub fn with_node_bits(self, node_bits: u32) -> Result<ClusterCidr, String> {
        if !(self.bits..=28).contains(&node_bits) {
            return Err(format!(
                "--node-cidr-mask-size: {node_bits}, want {} to 28 within the cluster CIDR {self}",
                self.bits
            ));
        }
        Ok(ClusterCidr { node_bits, ..self })
    }

    /// The lowest address and the prefix length.
    pub fn network(self) -> (u32, u32) {
        (self.base, self.bits)
    }

    /// The addresses of all pods.
    pub fn addresses(self) -> Ipv4Net {
        to_network(self.base, self.bits)
    }

    /// The prefix length of a node's range.
    pub fn node_bits(self) -> u32 {
        self.node_bits
    }

    /// Whether the address is in the pod CIDR.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        self.overlaps(address.to_bits(), 32)
    }

    /// Whether the network with this lowest address and prefix length overlaps the cluster's pod addresses.
    pub(super) fn overlaps(self, base: u32, bits: u32) -> bool {
        (self.base ^ base).leading_zeros() >= self.bits.min(bits)
    }

    /// The number of ranges, which is the maximum number of nodes.
    pub fn capacity(self) -> u32 {
        1 << (self.node_bits - self.bits)
    }

    /// The index of a node subnet; `None` if the string is not a node subnet of this cluster.
    pub fn index(self, range: &str) -> Option<u32> {
        let address = cidr::parse_v4(range)?.addr().to_bits();
        let index = address.checked_sub(self.base)? >> (32 - self.node_bits);
        (index < self.capacity() && self.range(index) == range).then_some(index)
    }

    /// The node subnet with this index, which must be below [`ClusterCidr::capacity`].
    pub fn range(self, index: u32) -> String {
        format!("{}/{}", Ipv4Addr::from(self.base | index << (32 - self.node_bits)), self.node_bits)
    }
}

/// The cluster IPs: a network without its first and last address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceRange {
    /// The first address of the network.
    pub base: u32,
    /// The length of its prefix, 8 to 30.
    pub bits: u32,
}

impl Default for ServiceRange {
    fn default() -> Self {
        ServiceRange { base: Ipv4Addr::new(10, 43, 0, 0).to_bits(), bits: 16 }
    }
}

impl FromStr for ServiceRange {
    type Err = String;

    fn from_str(text: &str) -> Result<ServiceRange, String> {
        let wrong = || format!("{text:?}, want an IPv4 network of 8 to 30 bits such as {}", ServiceRange::default());
        let (base, bits) = network(text, 30).ok_or_else(wrong)?;
        Ok(ServiceRange { base, bits })
    }
}

impl fmt::Display for ServiceRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from(self.base), self.bits)
    }
}

impl ServiceRange {
    /// The range of a cluster whose operator has specified none: 10.43.0.0/16, or 172.30.0.0/16 if `pods` overlaps
    /// that.
    #[must_use]
    pub fn default_not_overlapping(pods: ClusterCidr) -> ServiceRange {
        let fallback = ServiceRange { base: Ipv4Addr::new(172, 30, 0, 0).to_bits(), bits: 16 };
        if ServiceRange::default().overlaps(pods) { fallback } else { ServiceRange::default() }
    }

    /// The whole network.
    #[must_use]
    pub fn addresses(self) -> Ipv4Net {
        to_network(self.base, self.bits)
    }

    /// The address at which pods reach the API.
    #[must_use]
    pub fn api_address(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.base + 1)
    }

    /// The addresses for all other Services.
    #[must_use]
    pub fn others(self) -> Range<u32> {
        self.base + 2..self.base | u32::MAX >> self.bits
    }

    /// Whether the network contains this address.
    #[must_use]
    pub fn contains(self, address: Ipv4Addr) -> bool {
        (self.base ^ address.to_bits()).leading_zeros() >= self.bits
    }

    /// Whether the network overlaps the pod CIDR.
    #[must_use]
    pub fn overlaps(self, pods: ClusterCidr) -> bool {
        pods.overlaps(self.base, self.bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges() {
        let cidr: ClusterCidr = "10.42.0.0/16".parse().expect("good");
        assert_eq!(
            (cidr.capacity(), cidr.range(0), cidr.range(255)),
            (256, "10.42.0.0/24".into(), "10.42.255.0/24".into())
        );

        let wide = cidr.with_node_bits(21).expect("fits");
        assert_eq!((wide.capacity(), wide.range(3)), (32, "10.42.24.0/21".to_owned()));
        for bits in [15, 29] {
            assert!(cidr.with_node_bits(bits).expect_err("does not fit").contains("want 16 to 28"));
        }

        for (range, index) in [
            ("10.42.24.0/21", Some(3)),
            ("10.42.24.0/24", None),
            ("10.42.25.0/21", None),
            ("10.43.0.0/21", None),
            ("9.0.0.0/21", None),
            ("", None),
            ("x/21", None),
        ] {
            assert_eq!(wide.index(range), index, "{range}");
        }

        let one: ClusterCidr = "192.168.7.0/24".parse().expect("good");
        assert_eq!((one.capacity(), one.range(0)), (1, "192.168.7.0/24".into()));
        for bad in [
            "",
            "10.42.0.0",
            "10.42.0.1/16",
            "10.42.0.0/25",
            "10.0.0.0/7",
            "x/16",
            "10.42.0.0/",
            "::/16",
            "10.42.0.0/99",
        ] {
            assert!(bad.parse::<ClusterCidr>().is_err(), "{bad}");
        }
    }

    #[test]
    fn the_default_range_of_services_avoids_the_pods() {
        for (pods, api) in [("10.42.0.0/16", "10.43.0.1"), ("10.0.0.0/8", "172.30.0.1"), ("10.43.7.0/24", "172.30.0.1")]
        {
            let range = ServiceRange::default_not_overlapping(pods.parse().expect("a range"));
            assert_eq!(range.api_address().to_string(), api);
        }

        let small: ServiceRange = "10.96.0.16/28".parse().expect("a range");
        assert_eq!(small.api_address().to_string(), "10.96.0.17");
        assert_eq!([15, 16, 31, 32].map(|last| small.contains([10, 96, 0, last].into())), [false, true, true, false]);

        for bad in ["10.43.0.1/16", "10.43.0.0/32"] {
            assert!(bad.parse::<ServiceRange>().expect_err(bad).ends_with("such as 10.43.0.0/16"));
        }
    }
}
