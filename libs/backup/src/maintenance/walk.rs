//! Walks snapshots against an index. It reads each directory once, however many snapshots share it, and no file.

use std::collections::{BTreeSet, HashMap};

use serde::Deserialize;

use crate::{
    error::{Error, Unless},
    format::{
        id::Id,
        pack::{Key, Kind},
    },
    reader::{BlobSource, Reader},
};

/// The state of a directory with all that is below it. The worst comes last.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum TreeIntegrity {
    Intact,
    MissingData,
    MissingDirectory,
}

/// The blobs that the walked snapshots need.
pub(crate) struct UsedBlobs {
    /// By the blobs' numbers in the index.
    pub is_used: Vec<bool>,
    /// The blobs that the index has only with the other type. restic does not find them.
    pub misfiled: BTreeSet<Key>,
}

pub(crate) struct SnapshotWalker<'a> {
    reader: &'a Reader,
    checked_trees: HashMap<Id, TreeIntegrity>,
    pub used_blobs: UsedBlobs,
}

/// The fields of a node that name blobs.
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
    /// The subdirectories that are still to be judged.
    pending: Vec<Id>,
}

impl SnapshotWalker<'_> {
    pub(crate) fn new(reader: &Reader) -> SnapshotWalker<'_> {
        let used_blobs = UsedBlobs { is_used: vec![false; reader.index.len()], misfiled: BTreeSet::new() };
        SnapshotWalker { reader, checked_trees: HashMap::new(), used_blobs }
    }

    /// It does not recurse, because a snapshot may have any depth.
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
            let stored_key = index.resolve(key)?;
            self.used_blobs.misfiled.insert(key);
            index.number(stored_key)
        });
        number.inspect(|number| self.used_blobs.is_used[*number] = true).is_some()
    }
}
