//! Saves a volume as a restic snapshot. This file walks the volume; `capture` handles volumes that are in use.

pub(crate) mod capture;
mod exclude;
mod parent;
pub(crate) mod selection;
mod spool;
#[cfg(test)]
mod tests;
mod totals;

use std::{
    collections::HashMap,
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
};

use minipod_tree_copy::{Entry, SyncPoint};

use self::{exclude::Exclusions, parent::ParentSnapshot, selection::VolumeWalker, totals::VolumeTotals};
use super::{check_stop, chunker::Section, tree_builder::TreeBuilder, writer::Writer};
use crate::{
    error::{Context, Error},
    files::SNAPSHOTS,
    format::{
        node::{Node, Type},
        snapshot::{CLAIMS, Snapshot},
    },
    reader::Reader,
    repository::Repository,
};

/// Files of at least this size are read only once, however many hard links they have. Smaller ones are not worth
/// tracking.
const LINKED_BYTES: u64 = 64 << 10;

/// A volume to save.
#[derive(Clone)]
pub struct SourceVolume {
    /// The volume's directory.
    pub root: PathBuf,
    /// If set, only these directories and files are saved. They are relative to `root`, exist, and are not nested; `.`
    /// is the root itself. Each may be a mount point, but no link may lead to it.
    pub entries: Option<Vec<String>>,
    /// The name of the PersistentVolumeClaim (PVC).
    pub claim: String,
    /// The backup's name.
    pub backup: String,
    /// The node's name.
    pub host: String,
    /// A directory outside the volume, with enough space for the files that change during the first pass.
    pub scratch: PathBuf,
    /// A file system sync made before the save, which determines the ctimes that can be trusted.
    pub sync: SyncPoint,
    /// Glob patterns to exclude. A leading slash anchors a pattern at `root`; others match at any depth. Within a path
    /// component, `*` matches any string and `?` one character. `**` matches any number of directories.
    pub exclude: Vec<String>,
    /// Once this is true, each pass fails at its next entry or chunk.
    pub stop: Arc<AtomicBool>,
}

/// The snapshot of a volume.
#[derive(Clone, Debug)]
pub struct SavedVolume {
    /// The snapshot's id.
    pub snapshot: String,
    /// The size of all files.
    pub bytes: u64,
    /// The space that a restore needs, excluding holes and counting hard-linked files once.
    pub disk_bytes: u64,
    /// The number of entries that are not directories.
    pub files: u64,
    /// The growth of the repository, after compression.
    pub added_bytes: u64,
    /// The size of the files in each of [`SourceVolume::entries`].
    pub entry_bytes: Vec<u64>,
}

impl SourceVolume {
    fn walker(&self) -> Result<VolumeWalker, Error> {
        VolumeWalker::new(&self.root, self.entries.as_deref())
    }

    fn node(&self, entry: &Entry) -> Result<Node, Error> {
        let name = entry.path.rsplit(|byte| *byte == b'/').next().filter(|name| !name.is_empty());
        Node::of(name.unwrap_or(self.claim.as_bytes()), entry, self.sync.trusts_ctime(entry.ctime))
    }

    fn operation(&self) -> String {
        format!("save the volume of claim {}", self.claim)
    }

    /// Walks the volume, and stores its files' content. Calls `take` with each entry, its restic metadata (node) and
    /// its size without holes.
    fn scan(
        &self,
        reader: &Reader,
        parent: Option<&str>,
        writer: &mut Writer,
        mut take: impl FnMut(&Entry, Node, u64, &mut Writer) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if matches!(&*self.claim, "" | "." | "..") || self.claim.contains('/') {
            return Err(Error::new("the claim's name must be the name of a file"));
        }

        let mut parent = ParentSnapshot::open(reader, parent, &self.claim)?;
        let exclusions = Exclusions::new(&self.exclude);
        let mut totals = VolumeTotals::default();
        let mut linked = HashMap::new();
        let mut walker = self.walker()?;

        while walker.advance()? {
            check_stop(&self.stop)?;
            if exclusions.has(walker.path()) {
                continue;
            }

            let Some(entry) = walker.entry()? else { continue };
            let mut node = self.node(&entry)?.on_device(walker.device_index());
            totals.add(&node, walker.data_bytes())?;
            let old = parent.follow(depth(&entry.path), &node)?.filter(|old| node.is_unchanged_since(old));
            if node.kind == Type::Dir {
                // A directory of the parent snapshot is indexed but unreadable, and those below it may be too.
                writer.rewrites_directories |= !reader.suspects().is_empty();
            } else if node.kind == Type::File
                && !writer.reuse(&mut node, old.and_then(|old| old.content))
                && !writer.reuse(&mut node, linked.get(&entry.state()).cloned().flatten())
            {
                let Some(file) = walker.open(&entry)? else { continue };
                writer.store_file(&mut node, Section::new(&file, 0, entry.size), &entry.path)?;
                if entry.links > 1 && entry.size >= LINKED_BYTES {
                    linked.insert(entry.state(), node.content.clone());
                }
            }
            take(&entry, node, walker.data_bytes(), writer)?;
        }

        Ok(())
    }
}

/// The number of components in a path.
fn depth(path: &[u8]) -> usize {
    if path.is_empty() { 0 } else { path.split(|byte| *byte == b'/').count() }
}

/// A volume snapshot under construction.
struct NewSnapshot {
    tree_builder: TreeBuilder,
    totals: VolumeTotals,
    /// The source's entries, and the size of each.
    entries: Vec<(PathBuf, u64)>,
}

impl NewSnapshot {
    fn new(repository: &Repository, tree: &SourceVolume, writer: &mut Writer) -> Result<NewSnapshot, Error> {
        let mut tree_builder = TreeBuilder::new(repository.files.may_compress);
        tree_builder.add(0, Node::private(CLAIMS, Type::Dir), writer)?;

        let entries =
            tree.entries.iter().flatten().map(|entry| (selection::snapshot_path(entry).to_owned(), 0)).collect();
        Ok(NewSnapshot { tree_builder, totals: VolumeTotals::default(), entries })
    }

    fn add(&mut self, path: &[u8], node: Node, data_bytes: u64, writer: &mut Writer) -> Result<(), Error> {
        self.totals.add(&node, data_bytes)?;

        let file = Path::new(OsStr::from_bytes(path));
        if let Some((_, bytes)) = self.entries.iter_mut().find(|(entry, _)| file.starts_with(entry)) {
            *bytes = bytes.saturating_add(node.size);
        }
        self.tree_builder.add(depth(path) + 1, node, writer)
    }

    fn finish(self, repository: &Repository, tree: &SourceVolume, mut writer: Writer) -> Result<SavedVolume, Error> {
        let top = self.tree_builder.finish(&mut writer)?;
        let added_bytes = writer.finish()?;
        let snapshot = Snapshot::of_claim(top, &tree.backup, &tree.claim, &tree.host);
        let snapshot = repository.files.write_json(SNAPSHOTS, &snapshot)?.to_string();
        let VolumeTotals { bytes, disk_bytes, files, .. } = self.totals;
        let entry_bytes = self.entries.into_iter().map(|(_, bytes)| bytes).collect();
        Ok(SavedVolume { snapshot, bytes, disk_bytes, files, added_bytes, entry_bytes })
    }
}

impl Repository {
    /// Saves a volume that nothing writes to, as a snapshot of the path `/claims/NAME`.
    ///
    /// A file is not read if it is unchanged since the snapshot `parent`, and the repository still has its blobs.
    /// `progress` grows by the size of each file, changed or not.
    pub fn save_quiesced(
        &self,
        tree: &SourceVolume,
        parent: Option<&str>,
        progress: Arc<AtomicU64>,
    ) -> Result<SavedVolume, Error> {
        let save = || {
            let reader = Reader::reliable(&self.files)?;
            let mut writer = Writer::new(self, &reader.index, progress, tree.stop.clone());
            let mut snapshot = NewSnapshot::new(self, tree, &mut writer)?;
            tree.scan(&reader, parent, &mut writer, |entry, node, data_bytes, writer| {
                snapshot.add(&entry.path, node, data_bytes, writer)
            })?;
            snapshot.finish(self, tree, writer)
        };
        save().context(tree.operation())
    }
}
