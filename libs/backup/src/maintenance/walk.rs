//! Checks that every blob a restic snapshot references is in the index. Reads each directory once, however many
//! snapshots share it, and never reads file content.

use std::collections::{BTreeSet, HashMap};

use serde::Deserialize;

use crate::{
    error::{Error, Unless},
    format::{
        id::Id,
        pack::{Key, Kind},
    },
    migrate,
    reader::{BlobSource, Reader},
};

/// The integrity of a directory and everything below it, ordered from best to worst.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum TreeIntegrity {
    Intact,
    MissingData,
    MissingDirectory,
}

/// The blobs that the walked snapshots need.
pub(crate) struct UsedBlobs {
    /// Indexed by `Index::number`.
    pub is_used: Vec<bool>,
    /// Blobs that are indexed only under the other type (data or tree). restic cannot find them.
    pub misfiled: BTreeSet<Key>,
}

pub(crate) struct SnapshotWalker<'a> {
    reader: &'a Reader,
    checked_trees: HashMap<Id, TreeIntegrity>,
    pub used_blobs: UsedBlobs,
}

/// The fields of a directory entry (a restic node) that reference blobs.
#[derive(Deserialize)]
struct References {
    #[serde(rename = "type")]
    kind: String,
    content: Option<Vec<Id>>,
    subtree: Option<Id>,
}

struct Level {
    id: Id,
    integrity: TreeIntegrity,
    /// The subdirectories that are still to be checked.
    pending: Vec<Id>,
}

impl SnapshotWalker<'_> {
    pub(crate) fn new(reader: &Reader) -> SnapshotWalker<'_> {
        let used_blobs = UsedBlobs { is_used: vec![false; reader.index.len()], misfiled: BTreeSet::new() };
        SnapshotWalker { reader, checked_trees: HashMap::new(), used_blobs }
    }

    /// Checks the tree rooted at `top`. Iterative, because a snapshot may be arbitrarily deep.
    pub(crate) fn check_tree(&mut self, top: Id) -> Result<TreeIntegrity, Error> {
        self.mark_used(Key(top, Kind::Tree));
        let mut level = self.enter(top)?;
        let mut above = Vec::new();
        loop {
            if let Some(child) = level.pending.pop() {
                above.push(std::mem::replace(&mut level, self.enter(child)?));
                continue;
            }
            self.checked_trees.insert(level.id, level.integrity);
            let Some(parent) = above.pop() else { return Ok(level.integrity) };
            level = Level { integrity: level.integrity.max(parent.integrity), ..parent };
        }
    }

    fn enter(&mut self, id: Id) -> Result<Level, Error> {
        let known = self.checked_trees.get(&id).copied();
        let mut level = Level { id, integrity: known.unwrap_or(TreeIntegrity::Intact), pending: Vec::new() };
        if known.is_none() && self.read(&mut level).unless(Error::is_damage)?.is_none() {
            level.integrity = TreeIntegrity::MissingDirectory;
        }
        Ok(level)
    }

    fn read(&mut self, level: &mut Level) -> Result<(), Error> {
        let mut nodes = self.reader.nodes(level.id)?;
        let mut seen = BTreeSet::new();
        while let Some(node) = nodes.next::<References>()? {
            for id in node.content.into_iter().flatten() {
                if !self.mark_used(Key(id, Kind::Data)) {
                    level.integrity = level.integrity.max(TreeIntegrity::MissingData);
                }
            }

            match node.subtree {
                Some(id) if self.mark_used(Key(id, Kind::Tree)) => level.pending.extend(seen.insert(id).then_some(id)),
                None if node.kind != "dir" => {}
                _ => level.integrity = TreeIntegrity::MissingDirectory,
            }
        }

        Ok(())
    }

    /// Returns whether the index has the blob.
    fn mark_used(&mut self, key: Key) -> bool {
        let index = &self.reader.index;
        let number = index.number(key).or_else(|| {
            let stored_key = migrate::stored_key(index, key)?;
            self.used_blobs.misfiled.insert(key);
            index.number(stored_key)
        });
        number.inspect(|number| self.used_blobs.is_used[*number] = true).is_some()
    }
}
