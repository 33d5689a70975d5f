//! Splits the cluster's pod addresses into one range for each node, and chooses the range of a node. No I/O.
//!
//! The ranges are numbered from 0: in 10.42.0.0/16, range 3 is 10.42.3.0/24. Each assigned range has a key in the store
//! with the name of its node, the *owner*.

use std::{collections::BTreeMap, fmt, net::Ipv4Addr, str::FromStr};

/// Prefix length of a node's range, unless the command line sets another one. It is enough for 253 pods.
pub const NODE_BITS: u32 = 24;

/// The pod addresses of the cluster, split into one range for each node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterCidr {
    base: u32,
    bits: u32,
    node_bits: u32,
}

/// The text is not a valid range of pod addresses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no cluster CIDR: an IPv4 network of 8 to 24 bits such as 10.42.0.0/16")]
pub struct CidrError(String);

/// Parses an IPv4 network such as `10.42.0.0/16` into its lowest address and its prefix length. `None` unless the
/// prefix has 8 to `max_bits` bits and all host bits are zero.
pub(super) fn network(text: &str, max_bits: u32) -> Option<(u32, u32)> {
    let (address, bits) = text.split_once('/')?;
    let (base, bits) = (u32::from(address.parse::<Ipv4Addr>().ok()?), bits.parse().ok()?);
    let host = u32::MAX.checked_shr(bits).unwrap_or(0);
    ((8..=max_bits).contains(&bits) && base & host == 0).then_some((base, bits))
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
    /// Sets another prefix length for the nodes' ranges. It must stay the same for the life of the cluster.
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

    /// Whether the network with this lowest address and prefix length overlaps the cluster's pod addresses.
    pub(super) fn overlaps(self, base: u32, bits: u32) -> bool {
        (self.base ^ base).leading_zeros() >= self.bits.min(bits)
    }

    /// The number of ranges, which is the maximum number of nodes.
    pub fn capacity(self) -> u32 {
        1 << (self.node_bits - self.bits)
    }

    /// The number of a range; `None` if the text is not the range of a node in this cluster.
    pub fn index(self, range: &str) -> Option<u32> {
        let (address, _) = range.split_once('/')?;
        let address = u32::from(address.parse::<Ipv4Addr>().ok()?);
        let index = address.checked_sub(self.base)? >> (32 - self.node_bits);
        (index < self.capacity() && self.range(index) == range).then_some(index)
    }

    /// The range with this number, which must be below [`ClusterCidr::capacity`].
    pub fn range(self, index: u32) -> String {
        format!("{}/{}", Ipv4Addr::from(self.base | index << (32 - self.node_bits)), self.node_bits)
    }
}

/// The range for a node that registers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// The node has this range already.
    Has(u32),
    /// This range has no owner.
    Free(u32),
    /// This range belongs to a node that no longer exists. The second field is the revision of the range's key.
    Reclaim(u32, i64),
    /// No range is left.
    Full,
}

/// Chooses a range for a node. `had` is the number of the range that the node had before the store was lost or
/// restored. `given` has the owner of each range, with the revision of the range's key, by number. `alive` says whether
/// an owner still exists or has pods.
pub fn choose(
    cidr: ClusterCidr,
    (node, had): (&str, Option<u32>),
    given: &BTreeMap<u32, (String, i64)>,
    alive: impl Fn(&str) -> bool,
) -> Choice {
    if let Some((index, _)) = given.iter().find(|(index, (owner, _))| owner == node && **index < cidr.capacity()) {
        return Choice::Has(*index);
    }
    if let Some(had) = had.filter(|had| !given.contains_key(had)) {
        return Choice::Free(had);
    }
    // `given` is sorted by number. The first number that differs from its position shows a free range.
    let mut numbers = (0..cidr.capacity()).zip(given.keys().map(Some).chain(std::iter::repeat(None)));
    if let Some((free, _)) = numbers.find(|(index, given)| *given != Some(index)) {
        return Choice::Free(free);
    }
    let gone = given.iter().find(|(index, (owner, _))| **index < cidr.capacity() && !alive(owner));
    gone.map_or(Choice::Full, |(index, (_, revision))| Choice::Reclaim(*index, *revision))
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
    fn choices() {
        let cidr: ClusterCidr = "10.0.0.0/23".parse().expect("good");
        let given = |owners: &[(u32, &str)]| {
            owners.iter().map(|(index, owner)| (*index, ((*owner).to_owned(), i64::from(*index) + 10))).collect()
        };
        let alive = |node: &str| node != "gone";
        for (had, owners, choice) in [
            (None, &[][..], Choice::Free(0)),
            (None, &[(0, "b")], Choice::Free(1)),
            (None, &[(0, "b"), (1, "a")], Choice::Has(1)),
            (None, &[(0, "b"), (1, "gone")], Choice::Reclaim(1, 11)),
            (None, &[(0, "b"), (1, "c")], Choice::Full),
            // A node gets its former range back, unless another node has it or the node has one already.
            (Some(1), &[], Choice::Free(1)),
            (Some(0), &[(0, "b")], Choice::Free(1)),
            (Some(0), &[(1, "a")], Choice::Has(1)),
        ] {
            assert_eq!(choose(cidr, ("a", had), &given(owners), alive), choice, "{had:?} {owners:?}");
        }
    }
}
