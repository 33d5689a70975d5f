//! The damage record, which lists the snapshots of a restic repository that cannot be restored. This is a stored
//! format.
//!
//! It is written as an index file without packs, because restic accepts that. It is padded to a
//! multiple of 1,024 bytes, so that listing backups can find it without reading the whole index.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    error::{Context, Error},
    files::{INDEX, RepositoryFiles},
    format::{cipher::OVERHEAD_BYTES, id::Id},
    index::{IndexFile, PackListing},
};

const UNIT_BYTES: usize = 1024;

#[derive(Clone, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct DamageRecord {
    /// The root trees of the snapshots that cannot be restored.
    pub damaged: BTreeSet<Id>,
    /// The damaged trees that are missing a directory, plus missing or damaged snapshot files. Their references are
    /// unknown, so they may need any blob.
    #[serde(rename = "blind")]
    pub unwalkable: BTreeSet<Id>,
    /// Packs protected from pruning: those that existed when an `unwalkable` entry was found, and missing ones. The
    /// lost files may be copied back later, in any order.
    pub held: BTreeSet<Id>,
}

impl DamageRecord {
    pub(crate) fn load(files: &RepositoryFiles) -> Result<DamageRecord, Error> {
        let found = files.read_all::<IndexFile>(INDEX, |size| size.is_multiple_of(UNIT_BYTES as u64))?;
        Ok(DamageRecord::join(found.values().filter_map(|file| file.as_ref()?.damage.as_ref())))
    }

    /// Merges records. A crash can leave two of them.
    pub(crate) fn join<'a>(records: impl Iterator<Item = &'a DamageRecord>) -> DamageRecord {
        let mut all = DamageRecord::default();
        for record in records {
            all.damaged.extend(&record.damaged);
            all.unwalkable.extend(&record.unwalkable);
            all.held.extend(&record.held);
        }
        all
    }

    /// Sets `held`, from the packs that are `present` and those that have just been found `missing`.
    pub(crate) fn hold(&mut self, former: &DamageRecord, present: &BTreeMap<Id, u64>, missing: &BTreeSet<Id>) {
        if self.is_empty() {
            return;
        }
        self.held = &former.held | missing;
        if self.unwalkable.is_empty() {
            self.held.retain(|id| !present.contains_key(id));
        } else if !self.unwalkable.is_subset(&former.unwalkable) {
            self.held.extend(present.keys());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == DamageRecord::default()
    }

    /// Replaces the previous records, `former`. An undamaged repository has none.
    pub(crate) fn store(&self, files: &RepositoryFiles, former: &BTreeMap<Id, DamageRecord>) -> Result<(), Error> {
        if former.values().eq([self]) {
            return Ok(());
        }

        if !self.is_empty() {
            let file = IndexFile::<PackListing>::new(Vec::new(), Some(self.clone()));
            let mut json = serde_json::to_vec(&file).context("encode the record of damage")?;
            json.resize((json.len() + OVERHEAD_BYTES).next_multiple_of(UNIT_BYTES) - OVERHEAD_BYTES, b' ');
            files.write(INDEX, vec![files.cipher.seal(&json).into()])?;
        }

        former.keys().try_for_each(|id| files.remove(INDEX, *id))
    }
}
