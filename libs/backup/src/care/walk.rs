//! Walks snapshots against an index. It reads each directory once, however many snapshots share it, and no file.

use std::collections::{BTreeSet, HashMap};

use serde::Deserialize;

use crate::{
    error::{Error, Unless},
    format::{
        id::Id,
        pack::{Key, Kind},
    },
    reader::{Blobs, Reader},
};

/// The state of a directory with all that is below it. The worst comes last.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Verdict {
    Whole,
    LacksData,
    LacksDirectory,
}

/// The blobs that the walked snapshots need.
pub(crate) struct Needs {
    /// By the blobs' numbers in the index.
    pub is_used: Vec<bool>,
    /// The blobs that the index has only with the other type. restic does not find them.
    pub misfiled: BTreeSet<Key>,
}

pub(crate) struct Walk<'a> {
    reader: &'a Reader,
    verdicts: HashMap<Id, Verdict>,
    pub needs: Needs,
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
    verdict: Verdict,
    /// The subdirectories that are still to be judged.
    pending: Vec<Id>,
}

impl Walk<'_> {
    pub(crate) fn new(reader: &Reader) -> Walk<'_> {
        let needs = Needs { is_used: vec![false; reader.index.len()], misfiled: BTreeSet::new() };
        Walk { reader, verdicts: HashMap::new(), needs }
    }

    /// It does not recurse, because a snapshot may have any depth.
    pub(crate) fn judge(&mut self, top: Id) -> Result<Verdict, Error> {
        self.need(Key(top, Kind::Tree));
        let mut level = self.enter(top)?;
        let mut above = Vec::new();
        loop {
            if let Some(child) = level.pending.pop() {
                above.push(std::mem::replace(&mut level, self.enter(child)?));
                continue;
            }
            self.verdicts.insert(level.id, level.verdict);
            let Some(parent) = above.pop() else { return Ok(level.verdict) };
            level = Level { verdict: level.verdict.max(parent.verdict), ..parent };
        }
    }

    fn enter(&mut self, id: Id) -> Result<Level, Error> {
        let known = self.verdicts.get(&id).copied();
        let mut level = Level { id, verdict: known.unwrap_or(Verdict::Whole), pending: Vec::new() };
        if known.is_none() && self.read(&mut level).unless(Error::is_damage)?.is_none() {
            level.verdict = Verdict::LacksDirectory;
        }
        Ok(level)
    }

    fn read(&mut self, level: &mut Level) -> Result<(), Error> {
        let mut nodes = self.reader.nodes(level.id)?;
        let mut seen = BTreeSet::new();
        while let Some(node) = nodes.next::<References>()? {
            for id in node.content.into_iter().flatten() {
                if !self.need(Key(id, Kind::Data)) {
                    level.verdict = level.verdict.max(Verdict::LacksData);
                }
            }

            match node.subtree {
                Some(id) if self.need(Key(id, Kind::Tree)) => level.pending.extend(seen.insert(id).then_some(id)),
                None if node.kind != "dir" => {}
                _ => level.verdict = Verdict::LacksDirectory,
            }
        }

        Ok(())
    }

    /// Returns whether the index has the blob.
    fn need(&mut self, key: Key) -> bool {
        let index = &self.reader.index;
        let number = index.number(key).or_else(|| {
            let twin = index.resolve(key)?;
            self.needs.misfiled.insert(key);
            index.number(twin)
        });
        number.inspect(|number| self.needs.is_used[*number] = true).is_some()
    }
}
