//! Chooses a node's pod CIDR from the cluster CIDR. No I/O.
//!
//! The ranges are numbered from 0: in 10.42.0.0/16, range 3 is 10.42.3.0/24. Each assigned range has a key in the
//! datastore with the name of its node, the *owner*.

use std::collections::BTreeMap;

use minipod_apiserver_write::settings::ClusterCidr;

/// The range chosen for a registering node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RangeChoice {
    /// The node has this range already.
    Has(u32),
    /// This range has no owner.
    Free(u32),
    /// This range belongs to a node that no longer exists. The second field is the revision of the range's key.
    Reclaim(u32, i64),
    /// No range is left.
    Full,
}

/// Chooses a range for a node. `had` is the number of the range that the node had before the datastore was lost or
/// restored. `allocated` maps each range number to its owner and its key's revision. `alive` reports whether an owner
/// still exists or has pods.
pub fn choose(
    cidr: ClusterCidr,
    (node, had): (&str, Option<u32>),
    allocated: &BTreeMap<u32, (String, i64)>,
    alive: impl Fn(&str) -> bool,
) -> RangeChoice {
    if let Some((index, _)) = allocated.iter().find(|(index, (owner, _))| owner == node && **index < cidr.capacity()) {
        return RangeChoice::Has(*index);
    }
    if let Some(had) = had.filter(|had| !allocated.contains_key(had)) {
        return RangeChoice::Free(had);
    }

    // `allocated` is sorted by number. The first number that differs from its position reveals a free range.
    let mut numbers = (0..cidr.capacity()).zip(allocated.keys().map(Some).chain(std::iter::repeat(None)));
    if let Some((free, _)) = numbers.find(|(index, allocated)| *allocated != Some(index)) {
        return RangeChoice::Free(free);
    }

    let gone = allocated.iter().find(|(index, (owner, _))| **index < cidr.capacity() && !alive(owner));
    gone.map_or(RangeChoice::Full, |(index, (_, revision))| RangeChoice::Reclaim(*index, *revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choices() {
        let cidr: ClusterCidr = "10.0.0.0/23".parse().expect("good");
        let allocated = |owners: &[(u32, &str)]| {
            owners.iter().map(|(index, owner)| (*index, ((*owner).to_owned(), i64::from(*index) + 10))).collect()
        };

        let alive = |node: &str| node != "gone";
        for (had, owners, choice) in [
            (None, &[][..], RangeChoice::Free(0)),
            (None, &[(0, "b")], RangeChoice::Free(1)),
            (None, &[(0, "b"), (1, "a")], RangeChoice::Has(1)),
            (None, &[(0, "b"), (1, "gone")], RangeChoice::Reclaim(1, 11)),
            (None, &[(0, "b"), (1, "c")], RangeChoice::Full),
            // A node gets its former range back, unless another node has it or the node has one already.
            (Some(1), &[], RangeChoice::Free(1)),
            (Some(0), &[(0, "b")], RangeChoice::Free(1)),
            (Some(0), &[(1, "a")], RangeChoice::Has(1)),
        ] {
            assert_eq!(choose(cidr, ("a", had), &allocated(owners), alive), choice, "{had:?} {owners:?}");
        }
    }
}
