//! Plans the pruning of a restic repository: decides which packs (files of blobs) to delete and which to repack.

use std::collections::BTreeSet;

use crate::{
    format::{
        id::Id,
        pack::{self, Kind, Slot},
    },
    index::PackListing,
    save::writer::{PACK_BLOBS, PACK_BYTES},
};

/// A pack is repacked if that frees at least a tenth of it.
const WASTE_DIVISOR: u64 = 10;
/// Each backup adds a few small packs. They are merged once there are `SMALL_PACKS` of the same kind.
const SMALL_BYTES: u64 = 512 << 10;
const SMALL_PACKS: usize = 16;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum BlobUsage {
    Unused,
    /// A snapshot needs the blob, but another copy of it is kept.
    Duplicate,
    Needed,
}

/// A pack whose needed blobs move to a new pack.
pub(super) struct RepackSource {
    pub id: Id,
    pub kept: Vec<Slot>,
}

impl RepackSource {
    pub(super) fn kind(&self) -> Option<Kind> {
        self.kept.first().map(|slot| slot.kind)
    }
}

#[derive(Default)]
pub(super) struct PrunePlan {
    /// These packs can be deleted before the index changes, because no reader looks for their blobs.
    pub unused: BTreeSet<Id>,
    /// Each step writes at most one pack. Those that need little space come first.
    pub steps: Vec<Vec<RepackSource>>,
    /// Unused bytes in packs that are protected because a damaged backup may need them.
    pub held_bytes: u64,
}

pub(super) fn plan(packs: &[PackListing], held: &BTreeSet<Id>, use_of: impl Fn(Id, &Slot) -> BlobUsage) -> PrunePlan {
    let mut plan = PrunePlan::default();
    let mut sources = Vec::new();
    let mut small = [Vec::new(), Vec::new()];
    for listing in packs {
        let id = listing.id;
        let size = listing.size();
        let kept: Vec<Slot> =
            listing.blobs.iter().filter(|slot| use_of(id, slot) == BlobUsage::Needed).copied().collect();
        let waste = if kept.is_empty() { size } else { size.saturating_sub(pack::size(&kept)) };
        if held.contains(&id) {
            plan.held_bytes += waste;
        } else if listing.blobs.iter().all(|slot| use_of(id, slot) == BlobUsage::Unused) {
            plan.unused.insert(id);
        } else if listing.is_damaged || waste * WASTE_DIVISOR >= size {
            sources.push(RepackSource { id, kept });
        } else if size < SMALL_BYTES && kept.len() < PACK_BLOBS / 2 {
            small[kept[0].kind as usize].push(RepackSource { id, kept });
        }
    }

    sources.extend(small.into_iter().filter(|packs| packs.len() >= SMALL_PACKS).flatten());
    sources.sort_by_cached_key(|source| (source.kind().map(std::cmp::Reverse), pack::size(&source.kept)));
    let mut bytes = 0;
    let mut blobs = 0;
    for source in sources {
        let own = (pack::size(&source.kept), source.kept.len());
        (bytes, blobs) = (bytes + own.0, blobs + own.1);
        match plan.steps.last_mut() {
            Some(step) if step[0].kind() == source.kind() && bytes <= PACK_BYTES as u64 && blobs <= PACK_BLOBS => {
                step.push(source)
            }
            _ => {
                (bytes, blobs) = own;
                plan.steps.push(vec![source]);
            }
        }
    }

    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In `packs`, each word is a pack and each letter a blob: needed, spare (duplicate), unused, or a needed tree. `!`
    /// marks a damaged pack and `#` a protected one.
    fn decide(packs: &str, length: u32) -> String {
        let mut held = BTreeSet::new();
        let listing = |(number, word): (u8, &str)| {
            let id = Id([number; 32]);
            let slot = |letter| {
                let kind = if letter == b't' { Kind::Tree } else { Kind::Data };
                Slot { id: Id([letter; 32]), kind, offset: 0, length, uncompressed_length: None }
            };
            let mut listing = PackListing::whole(id, word.bytes().filter(u8::is_ascii_lowercase).map(slot).collect());
            listing.is_damaged = word.contains('!');
            held.extend(word.contains('#').then_some(id));
            listing
        };
        let packs: Vec<_> = (0..).zip(packs.split_whitespace()).map(listing).collect();
        let plan = plan(&packs, &held, |_, slot| match slot.id.0[0] {
            b'u' => BlobUsage::Unused,
            b's' => BlobUsage::Duplicate,
            _ => BlobUsage::Needed,
        });
        let steps: Vec<Vec<_>> = plan.steps.iter().map(|step| step.iter().map(|it| it.id.0[0]).collect()).collect();
        format!("{:?} {steps:?}", Vec::from_iter(plan.unused.iter().map(|id| id.0[0])))
    }

    #[test]
    fn packs_are_deleted_written_anew_or_left_alone() {
        for (packs, expected) in [
            ("n uu ! t", "[1, 2] []"),
            ("nnnnnnnnnnu nnnnnnnnu", "[] [[1]]"),
            ("nu su tu n!", "[] [[1], [2], [0, 3]]"),
            ("nnnnnu nnnnu nu", "[] [[2, 1], [0]]"),
            ("u# nu# n!#", "[] []"),
        ] {
            assert_eq!(decide(packs, 1 << 20), expected, "{packs}");
        }

        assert_eq!(decide(&"n t ".repeat(15), 100), "[] []");
        assert_eq!(decide(&"n ".repeat(16), 100), format!("[] [{:?}]", Vec::from_iter(0..16)));
    }
}
