//! Saves a volume: a draft while the pod runs, then the differences at one instant.

use std::{
    collections::HashMap,
    ffi::OsStr,
    fs::File,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, atomic::AtomicU64},
};

use minipod_tree_copy::{Entry, FileKind, SyncPoint, Walker, compare_paths};
use rustic_core::repofile::{Node, NodeType};

use crate::{
    archive::{self, Content, Item, Job, Parent, Saved},
    error::{Context, Error},
    node,
    repository::Repository,
    spool::{self, ContentSpool, RecordReader, RecordWriter},
    tags,
};

/// The directory of the volumes in a snapshot.
pub(crate) const CLAIMS: &str = "claims";
const SCRATCH: &str = "use the scratch directory";

/// A volume to save.
#[derive(Clone)]
pub struct Tree {
    /// The volume's directory.
    pub root: PathBuf,
    /// The claim's name.
    pub claim: String,
    /// The backup's name.
    pub backup: String,
    /// The node's name.
    pub host: String,
    /// A directory outside the volume, with room for the files that change during the first pass.
    pub scratch: PathBuf,
    /// A sync of the volume's file system, from before the save.
    pub sync: SyncPoint,
}

impl Tree {
    fn path_in_snapshot(&self, path: &[u8]) -> PathBuf {
        let top = Path::new("/").join(CLAIMS).join(&self.claim);
        if path.is_empty() { top } else { top.join(OsStr::from_bytes(path)) }
    }

    fn node(&self, entry: &Entry, is_vouched: bool) -> Result<Node, Error> {
        let name = entry.path.rsplit(|byte| *byte == b'/').next().filter(|name| !name.is_empty());
        node::from_entry(OsStr::from_bytes(name.unwrap_or(self.claim.as_bytes())), entry, is_vouched)
    }
}

/// A file is unchanged if these numbers are, and a sync vouched for its ctime.
fn stamp(entry: &Entry) -> Vec<u8> {
    let (mtime, ctime) = (entry.attributes.mtime, entry.ctime);
    let numbers =
        [entry.inode, entry.size, mtime.seconds as u64, mtime.nanos.into(), ctime.seconds as u64, ctime.nanos.into()];
    numbers.map(u64::to_le_bytes).concat()
}

/// The first pass over a volume.
pub struct Draft {
    tree: Tree,
    saved: Saved,
    /// The path and the stamp of each vouched file, in the order of the walk.
    listing: RecordReader,
}

/// A volume at one instant, as its differences from a draft. A drop or a crash frees its scratch space.
pub struct Instant {
    tree: Tree,
    draft_snapshot: String,
    /// The path, the node and the offset in `contents` of each entry. An unchanged file has no offset.
    entries: RecordReader,
    contents: Arc<File>,
}

struct FirstPass {
    tree: Tree,
    walker: Walker,
    listing: Arc<Mutex<RecordWriter>>,
}

impl FirstPass {
    fn next_item(&mut self) -> Result<Option<Item>, Error> {
        while let Some(entry) = self.walker.next().transpose().context("walk the volume")? {
            let is_vouched = entry.kind == FileKind::File && self.tree.sync.vouches_for(entry.ctime);
            let mut content: Option<Content> = None;
            if entry.kind == FileKind::File {
                let Some(file) = self.walker.open(&entry).context("walk the volume")? else { continue };
                content = Some(Box::new(spool::section(Arc::new(file), 0, entry.size)));
            }
            if is_vouched {
                let mut listing = self.listing.lock().unwrap_or_else(PoisonError::into_inner);
                listing.push(&[&entry.path, &stamp(&entry)]).context(SCRATCH)?;
            }
            let node = self.tree.node(&entry, is_vouched)?;
            return Ok(Some(Item { path: self.tree.path_in_snapshot(&entry.path), node, content }));
        }
        Ok(None)
    }
}

impl Draft {
    /// The snapshot of the first pass. It shows one instant only if nothing wrote to the volume meanwhile.
    pub fn saved(&self) -> &Saved {
        &self.saved
    }

    /// Walks the volume, and copies each file that may differ from the draft into the scratch directory.
    ///
    /// Nothing must write to the volume meanwhile. The call does not use the storage, and fails after `deadline`.
    pub fn capture(self, deadline: std::time::Instant) -> Result<Instant, Error> {
        let operation = format!("capture the volume of claim {}", self.tree.claim);
        self.copy_differences(deadline).context(operation)
    }

    fn copy_differences(mut self, deadline: std::time::Instant) -> Result<Instant, Error> {
        let mut entries = RecordWriter::new(&self.tree.scratch).context(SCRATCH)?;
        let mut contents = ContentSpool::new(&self.tree.scratch).context(SCRATCH)?;
        // The offsets of changed files with several names, by stamp: each is copied once.
        let mut linked: HashMap<Vec<u8>, u64> = HashMap::new();
        let mut walker = Walker::new(&self.tree.root).context("walk the volume")?;
        let mut listed = self.listing.pop::<2>().context(SCRATCH)?;
        while let Some(entry) = walker.next().transpose().context("walk the volume")? {
            spool::check_deadline(deadline).context("walk the volume")?;
            while listed.as_ref().is_some_and(|[path, _]| compare_paths(path, &entry.path).is_lt()) {
                listed = self.listing.pop().context(SCRATCH)?;
            }
            let stamp = stamp(&entry);
            let is_unchanged = listed.as_ref().is_some_and(|[path, old]| *path == entry.path && *old == stamp);
            let offset = if is_unchanged || entry.kind != FileKind::File {
                None
            } else if let Some(offset) = linked.get(&stamp) {
                Some(*offset)
            } else {
                let Some(file) = walker.open(&entry).context("walk the volume")? else { continue };
                let offset = contents.push(&file, entry.size, deadline);
                let offset = offset.context(format_args!("copy \"{}\" to scratch space", entry.path.escape_ascii()))?;
                if entry.links > 1 {
                    linked.insert(stamp, offset);
                }
                Some(offset)
            };
            // The old sync still vouches for a new name of an old file, so the next backup need not read that file.
            let node = self.tree.node(&entry, is_unchanged || self.tree.sync.vouches_for(entry.ctime))?;
            let node = serde_json::to_vec(&node).context("encode an entry")?;
            let offset = offset.map(u64::to_le_bytes);
            entries.push(&[&entry.path, &node, offset.as_slice().as_flattened()]).context(SCRATCH)?;
        }
        let entries = entries.read_back().context(SCRATCH)?;
        Ok(Instant { tree: self.tree, draft_snapshot: self.saved.snapshot, entries, contents: contents.file })
    }
}

impl Instant {
    fn next_item(&mut self) -> Result<Option<Item>, Error> {
        let Some([path, node, offset]) = self.entries.pop().context(SCRATCH)? else { return Ok(None) };
        let node: Node = serde_json::from_slice(&node).context("decode an entry")?;
        let offset = offset.try_into().ok().map(u64::from_le_bytes);
        let content =
            offset.map(|offset| Box::new(spool::section(self.contents.clone(), offset, node.meta.size)) as Content);
        Ok(Some(Item { path: self.tree.path_in_snapshot(&path), node, content }))
    }
}

impl Repository {
    /// Saves a volume as a snapshot of the path `/claims/NAME`, while its pod may run.
    ///
    /// Files that are unchanged since the snapshot `parent` are not read. If the parent is gone or lacks a directory,
    /// all files are read. `progress` grows by the size of each file, changed or not.
    pub fn save_tree(&self, tree: &Tree, parent: Option<&str>, progress: Arc<AtomicU64>) -> Result<Draft, Error> {
        let operation = format!("save the volume of claim {}", tree.claim);
        if matches!(&*tree.claim, "" | "." | "..") || tree.claim.contains('/') {
            return Err(Error::new(format!("{operation}: the claim's name must be the name of a file")));
        }
        let listing = RecordWriter::new(&tree.scratch).context(SCRATCH).context(&operation)?;
        let listing = Arc::new(Mutex::new(listing));
        let walker = Walker::new(&tree.root).context(&operation)?;
        let mut pass = FirstPass { tree: tree.clone(), walker, listing: listing.clone() };
        let parent = parent.filter(|id| !id.is_empty()).map_or(Parent::None, |id| Parent::Earlier(id.to_owned()));
        let saved = self.save_items(tree, parent, progress, move || pass.next_item()).context(&operation)?;
        let listing = listing.lock().unwrap_or_else(PoisonError::into_inner).read_back();
        Ok(Draft { tree: tree.clone(), saved, listing: listing.context(SCRATCH).context(&operation)? })
    }

    /// Saves an instant. It does not read the volume, and needs the snapshot of the instant's draft.
    pub fn save_instant(&self, mut instant: Instant, progress: Arc<AtomicU64>) -> Result<Saved, Error> {
        let tree = instant.tree.clone();
        let parent = Parent::Draft(instant.draft_snapshot.clone());
        self.save_items(&tree, parent, progress, move || instant.next_item())
            .context(format_args!("save the volume of claim {}", tree.claim))
    }

    fn save_items(
        &self,
        tree: &Tree,
        parent: Parent,
        progress: Arc<AtomicU64>,
        mut next_item: impl FnMut() -> Result<Option<Item>, Error> + Send + 'static,
    ) -> Result<Saved, Error> {
        let node = node::private(CLAIMS, NodeType::Dir, 0);
        let claims = Item { path: Path::new("/").join(CLAIMS), node, content: None };
        let job = Job {
            snapshot: tags::new_snapshot(&tree.backup, Some(&tree.claim), &tree.host),
            top: tree.path_in_snapshot(b""),
            parent,
            items: Box::new(std::iter::once(Ok(claims)).chain(std::iter::from_fn(move || next_item().transpose()))),
            progress,
        };
        archive::run(self, self.backend(), job).map(Saved::of)
    }
}
