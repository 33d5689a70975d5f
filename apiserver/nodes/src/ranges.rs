//! Remembers which node owns each pod CIDR (*range*). So when many nodes register at once, this server reads the ranges
//! from the datastore only once, and proposes a different range to each node. The remembered state is only a hint: the
//! transaction that claims a range fails if the range's key in the datastore has changed.

use std::{collections::BTreeMap, sync::Mutex};

use minipod_apiserver_write::settings::ClusterCidr;
use minipod_component_base::lock;

use crate::cidr::{self, RangeChoice};

/// Maps each range number to its owner and the revision of its datastore key.
pub type RangeOwners = BTreeMap<u32, (String, i64)>;

/// The ranges with an owner, as this server remembers them.
#[derive(Debug, Default)]
pub struct Ranges {
    /// `None` if the datastore must be read first.
    known: Mutex<Option<RangeOwners>>,
}

/// The chosen range for a node.
#[derive(Debug, PartialEq, Eq)]
pub struct ChosenRange {
    /// The range, or the result that no range is left.
    pub choice: RangeChoice,
    /// The revision of the chosen range's key; 0 if the key does not exist.
    pub revision: i64,
    /// The former owner of the range, if it is taken over from a node that does not exist any more.
    pub owner: Option<String>,
}

impl Ranges {
    /// Whether the ranges are in memory, so that the caller of [`Ranges::choose`] need not read the datastore first.
    pub fn is_known(&self) -> bool {
        lock(&self.known).is_some()
    }

    /// The number of the range that this server remembers for a node. In the datastore, that range may still be free,
    /// or may belong to another node.
    pub fn remembered(&self, node: &str) -> Option<u32> {
        lock(&self.known).as_ref()?.iter().find(|(_, (owner, _))| owner == node).map(|(index, _)| *index)
    }

    /// Discards the remembered ranges once they prove stale.
    pub fn forget(&self) {
        *lock(&self.known) = None;
    }

    /// Chooses a range from memory. If no ranges are remembered, they are first loaded from `read`, the ranges that the
    /// caller has just read from the datastore. Returns `None` if the caller must read the datastore and call again.
    ///
    /// A free range is reserved in memory, so that no other node gets it. If the remembered state is stale, the
    /// transaction that claims the range fails, so no two nodes get the same range. Any other choice is made only from
    /// a fresh `read`.
    pub fn choose(
        &self,
        cidr: ClusterCidr,
        (node, previous_index): (&str, Option<u32>),
        read: Option<RangeOwners>,
        alive: impl Fn(&str) -> bool,
    ) -> Option<ChosenRange> {
        let mut known = lock(&self.known);
        let is_from_store = known.is_none();
        let allocated = match read {
            Some(read) => known.get_or_insert(read),
            None => known.as_mut()?,
        };
        let choice = cidr::choose(cidr, (node, previous_index), allocated, alive);
        if let RangeChoice::Free(index) = choice {
            allocated.insert(index, (node.to_owned(), 0));
            return Some(ChosenRange { choice, revision: 0, owner: None });
        }
        if !is_from_store {
            *known = None;
            return None;
        }

        let index = match choice {
            RangeChoice::Has(index) | RangeChoice::Reclaim(index, _) => Some(index),
            RangeChoice::Free(_) | RangeChoice::Full => None,
        };
        let (owner, revision) = index.and_then(|index| allocated.get(&index)).cloned().unwrap_or_default();
        let owner = matches!(choice, RangeChoice::Reclaim(..)).then_some(owner);
        Some(ChosenRange { choice, revision, owner })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(owners: &[(u32, &str)]) -> RangeOwners {
        owners.iter().map(|(index, owner)| (*index, ((*owner).to_owned(), i64::from(*index) + 10))).collect()
    }

    #[test]
    fn concurrent_registrations_share_one_read_and_request_distinct_ranges() {
        let cidr: ClusterCidr = "10.0.0.0/21".parse().expect("good");
        let ranges = Ranges::default();
        let choose = |node: &str, read| ranges.choose(cidr, (node, None), read, |node| node != "gone");
        let chosen = |choice, revision, owner: Option<&str>| {
            Some(ChosenRange { choice, revision, owner: owner.map(str::to_owned) })
        };
        assert_eq!(choose("a", None), None, "nothing is known yet");

        let read = given(&[(0, "old"), (2, "gone")]);
        assert_eq!(choose("a", Some(read.clone())), chosen(RangeChoice::Free(1), 0, None));
        assert_eq!(choose("b", None), chosen(RangeChoice::Free(3), 0, None));
        assert_eq!(
            choose("c", Some(read)),
            chosen(RangeChoice::Free(4), 0, None),
            "two read at once: what is set aside stays"
        );
        assert_eq!((ranges.remembered("b"), ranges.remembered("new")), (Some(3), None));
        assert_eq!(choose("old", None), None, "the range that it had may be another's by now");
        assert!(!ranges.is_known());

        let read = given(&[(0, "old"), (1, "a"), (2, "gone"), (3, "b"), (4, "c"), (5, "d"), (6, "e"), (7, "f")]);
        assert_eq!(choose("old", Some(read)), chosen(RangeChoice::Has(0), 10, None));
        ranges.forget();
        let read = given(&[(0, "old"), (1, "a"), (2, "gone"), (3, "b"), (4, "c"), (5, "d"), (6, "e"), (7, "f")]);
        assert_eq!(choose("g", Some(read)), chosen(RangeChoice::Reclaim(2, 12), 12, Some("gone")));

        ranges.forget();
        let full = (0..8).map(|index| (index, ("a".to_owned(), 1))).collect();
        assert_eq!(choose("g", Some(full)), chosen(RangeChoice::Full, 0, None));
    }
}
