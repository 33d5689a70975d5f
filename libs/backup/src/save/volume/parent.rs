//! Walks the parent snapshot (an earlier backup) in step with the volume, to find unchanged files. A file that is
//! damaged in the parent counts as new.

use crate::{
    catalog::find_top,
    error::{Error, Unless},
    format::{
        directory::Nodes,
        node::{Node, Type},
    },
    reader::{BlobSource, Reader},
};

pub(super) struct ParentSnapshot<'a> {
    reader: &'a Reader,
    root: Option<Node>,
    /// The walk's open directories, as far as they exist in the parent snapshot.
    levels: Vec<Level>,
}

struct Level {
    nodes: Nodes,
    /// The first directory entry (restic node) that the walk has not passed yet.
    next: Option<Node>,
}

impl Level {
    fn take(&mut self, name: &[u8]) -> Result<Option<Node>, Error> {
        while self.next.as_ref().is_none_or(|node| *node.name() < *name) {
            self.next = self.nodes.next().unless(Error::is_damage)?.flatten();
            if self.next.is_none() {
                break;
            }
        }
        Ok(self.next.take_if(|node| node.name() == name))
    }
}

impl<'a> ParentSnapshot<'a> {
    pub(super) fn open(reader: &'a Reader, snapshot: Option<&str>, claim: &str) -> Result<ParentSnapshot<'a>, Error> {
        let root = match find_top(&reader.files, snapshot.unwrap_or_default())? {
            Some(top) => reader.volume(top, claim).unless(Error::is_damage)?,
            None => None,
        };
        Ok(ParentSnapshot { reader, root, levels: Vec::new() })
    }

    /// Call this for each node in walk order. Returns the parent snapshot's node at the same path. The root has depth
    /// 0.
    pub(super) fn follow(&mut self, depth: usize, node: &Node) -> Result<Option<Node>, Error> {
        self.levels.truncate(depth);
        let old = match depth.checked_sub(1).map(|above| self.levels.get_mut(above)) {
            None => self.root.take(),
            Some(Some(level)) => level.take(&node.name())?,
            Some(None) => None,
        };
        if let Some(id) = old.as_ref().and_then(|old| old.subtree).filter(|_| node.kind == Type::Dir) {
            let nodes = self.reader.nodes(id).unless(Error::is_damage)?;
            self.levels.extend(nodes.map(|nodes| Level { nodes, next: None }));
        }

        Ok(old)
    }
}
