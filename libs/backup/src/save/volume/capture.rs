//! Backs up the volume of a running pod in two passes: a pre-copy while the pod runs, then a capture of the changes
//! while it is frozen.
//!
//! The pre-copy may be inconsistent, so it does not become a snapshot. Only its file contents go to the repository; its
//! metadata stays in the scratch directory.

use std::{
    collections::HashMap,
    fs::File,
    sync::{Arc, atomic::AtomicU64},
};

use minipod_tree_copy::{FileState, compare_paths};
use serde::{Deserialize, Serialize};

use super::{
    LINKED_BYTES, NewSnapshot, SavedVolume, SourceVolume, check_stop,
    exclude::Exclusions,
    spool::{self, ContentSpool, RecordReader, RecordWriter},
    totals::VolumeTotals,
};
use crate::{
    error::{Context, Error},
    format::node::{Node, Type},
    index::Index,
    reader::Reader,
    repository::Repository,
    save::{chunker::Section, writer::Writer},
};

const SCRATCH: &str = "use the scratch directory";

/// An entry in the scratch directory.
#[derive(Deserialize, Serialize)]
struct Item {
    node: Node,
    data_bytes: u64,
    /// The offset of a changed file's content in the spool file.
    offset: Option<u64>,
}

impl Item {
    fn write(&self, path: &[u8], records: &mut RecordWriter) -> Result<(), Error> {
        records.push(&[path, &serde_json::to_vec(self).context("encode an entry")?]).context(SCRATCH)
    }
}

/// The result of the first pass over a volume, made while its pod runs.
pub struct PreCopy {
    tree: SourceVolume,
    /// The path and state of each non-directory entry with a trusted ctime, in walk order. A ctime is trusted if any
    /// later change is guaranteed to update it.
    states: RecordReader,
    /// The path and item of the same entries. Not read while the pod is frozen.
    items: RecordReader,
    added_bytes: u64,
    rewrites_directories: bool,
}

/// A point-in-time state of a volume, stored as differences from a pre-copy. Its scratch space is freed on drop or
/// after a crash.
pub struct VolumeCapture {
    pre_copy: PreCopy,
    /// The path of each entry, and its item unless the pre-copy's is still valid.
    items: RecordReader,
    contents: File,
}

impl PreCopy {
    /// Walks the volume, and copies each file that may differ from the pre-copy into the scratch directory. An
    /// unchanged file costs one `stat`.
    ///
    /// Nothing may write to the volume meanwhile. The call does not use the storage, and fails after `deadline`.
    pub fn capture(self, deadline: std::time::Instant) -> Result<VolumeCapture, Error> {
        let operation = format!("capture the volume of claim {}", self.tree.claim);
        let captured = self.copy_differences(deadline).context(operation);
        captured
            .map_err(|error| if spool::check_deadline(deadline).is_err() { error.into_volume_error() } else { error })
    }

    fn copy_differences(mut self, deadline: std::time::Instant) -> Result<VolumeCapture, Error> {
        let mut items = RecordWriter::new(&self.tree.scratch).context(SCRATCH)?;
        let mut contents = ContentSpool::new(&self.tree.scratch).context(SCRATCH)?;

        // The offsets of changed files with several hard links: each is copied once.
        let mut linked: HashMap<FileState, u64> = HashMap::new();
        let mut totals = VolumeTotals::default();
        let exclusions = Exclusions::new(&self.tree.exclude);
        let mut walker = self.tree.walker()?;
        let mut listed = self.states.pop::<2>().context(SCRATCH)?;

        while walker.advance()? {
            check_stop(&self.tree.stop)?;
            spool::check_deadline(deadline).context("walk the volume")?;
            while listed
                .as_ref()
                .is_some_and(|[path, _]| path != walker.path() && compare_paths(path, walker.path()).is_lt())
            {
                listed = self.states.pop().context(SCRATCH)?;
            }

            if let Some([path, old]) = &listed
                && path == walker.path()
                && walker.state()?.is_some_and(|state| state.as_bytes() == old)
            {
                items.push(&[path, &[]]).context(SCRATCH)?;
                listed = self.states.pop().context(SCRATCH)?;
                continue;
            }

            if exclusions.has(walker.path()) {
                continue;
            }

            let Some(entry) = walker.entry()? else { continue };
            let node = self.tree.node(&entry)?.on_device(walker.device_index());
            let data_bytes = walker.data_bytes();
            totals.add(&node, data_bytes)?;
            let mut offset = linked.get(&entry.state()).copied();

            if node.kind == Type::File && offset.is_none() {
                let Some(file) = walker.open(&entry)? else { continue };
                let copied = contents.push(&file, entry.size, deadline, &self.tree.stop);
                let copied = copied.context(format_args!("copy \"{}\" to scratch space", entry.path.escape_ascii()))?;
                if entry.links > 1 {
                    linked.insert(entry.state(), copied);
                }
                offset = Some(copied);
            }
            Item { node, data_bytes, offset }.write(&entry.path, &mut items)?;
        }

        Ok(VolumeCapture { pre_copy: self, items: items.read_back().context(SCRATCH)?, contents: contents.file })
    }
}

impl VolumeCapture {
    fn next_item(&mut self) -> Result<Option<(Vec<u8>, Item)>, Error> {
        let Some([path, mut json]) = self.items.pop().context(SCRATCH)? else { return Ok(None) };
        while json.is_empty()
            && let Some([drafted, item]) = self.pre_copy.items.pop().context(SCRATCH)?
        {
            if drafted == path {
                json = item;
            }
        }
        Ok(Some((path, serde_json::from_slice(&json).context("decode an entry")?)))
    }
}

impl Repository {
    /// Stores the content of a volume's files while its pod runs, and writes no snapshot. The arguments are those of
    /// [`Repository::save_quiesced`].
    pub fn save_pre_copy(
        &self,
        tree: &SourceVolume,
        parent: Option<&str>,
        progress: Arc<AtomicU64>,
    ) -> Result<PreCopy, Error> {
        let save = || {
            let mut states = RecordWriter::new(&tree.scratch).context(SCRATCH)?;
            let mut items = RecordWriter::new(&tree.scratch).context(SCRATCH)?;
            let reader = Reader::reliable(&self.files)?;
            let mut writer = Writer::new(self, &reader.index, progress, tree.stop.clone());
            tree.scan(&reader, parent, &mut writer, |entry, node, data_bytes, _| {
                if node.kind == Type::Dir || !tree.sync.trusts_ctime(entry.ctime) {
                    return Ok(());
                }
                states.push(&[&entry.path, entry.state().as_bytes()]).context(SCRATCH)?;
                Item { node, data_bytes, offset: None }.write(&entry.path, &mut items)
            })?;
            Ok::<_, Error>(PreCopy {
                tree: tree.clone(),
                states: states.read_back().context(SCRATCH)?,
                items: items.read_back().context(SCRATCH)?,
                rewrites_directories: writer.rewrites_directories,
                added_bytes: writer.finish()?,
            })
        };
        save().context(tree.operation())
    }

    /// Saves a capture as a snapshot. Does not read the volume, and requires the blobs of the pre-copy.
    pub fn save_capture(&self, mut capture: VolumeCapture, progress: Arc<AtomicU64>) -> Result<SavedVolume, Error> {
        let operation = capture.pre_copy.tree.operation();
        let save = || {
            let index = Index::reliable(&self.files)?;
            let mut writer = Writer::new(self, &index, progress, capture.pre_copy.tree.stop.clone());
            writer.rewrites_directories = capture.pre_copy.rewrites_directories;
            let mut snapshot = NewSnapshot::new(self, &capture.pre_copy.tree, &mut writer)?;
            let mut linked = HashMap::new();

            while let Some((path, Item { mut node, data_bytes, offset })) = capture.next_item()? {
                check_stop(&capture.pre_copy.tree.stop)?;
                let size = node.size;
                let known = node.content.take().or_else(|| linked.get(&(offset?, size)).cloned().flatten());
                if node.kind == Type::File && !writer.reuse(&mut node, known) {
                    let missing_data_message =
                        || format!("the first pass saved \"{}\", but its data is gone", path.escape_ascii());
                    let offset = offset.ok_or_else(|| Error::new(missing_data_message()))?;
                    writer.store_file(&mut node, Section::new(&capture.contents, offset, size), &path)?;
                    if node.shared_inode().is_some() && size >= LINKED_BYTES {
                        linked.insert((offset, size), node.content.clone());
                    }
                }
                snapshot.add(&path, node, data_bytes, &mut writer)?;
            }

            let saved = snapshot.finish(self, &capture.pre_copy.tree, writer)?;
            Ok::<_, Error>(SavedVolume { added_bytes: saved.added_bytes + capture.pre_copy.added_bytes, ..saved })
        };
        save().context(operation)
    }
}
