//! Finds damage that a new backup would inherit.
//!
//! Backups share their blobs, and a save trusts the index. Without these checks, a new backup could name data that is
//! gone and still count as complete. They do not read the content of files.

use std::collections::{HashMap, HashSet};

use rustic_core::{
    FileType, IndexedTree, ReadBackend, TreeId,
    repofile::{IndexFile, SnapshotId},
};

use crate::{
    error::{Context, Error},
    manifest::Manifest,
    repository::Repository,
};

impl Repository {
    /// Fails if a pack of the index is missing, or has another size than the index says.
    pub fn check_packs(&self) -> Result<(), Error> {
        // A save writes its packs before their index. So a running save looks sound only if the index is read first.
        let mut wanted = HashMap::new();
        for file in self.opened()?.stream_files::<IndexFile>().context("read the index")? {
            let (_, file) = file.context("read the index")?;
            wanted.extend(file.packs.iter().map(|pack| (pack.id.into_inner(), pack.pack_size())));
        }
        for (id, size) in self.backend().list_with_size(FileType::Pack).context("list the packs")? {
            if wanted.get(&id) == Some(&size) {
                wanted.remove(&id);
            }
        }
        let Some(first) = wanted.keys().min() else { return Ok(()) };
        Err(Error::new(format!(
            "the repository is damaged: files in its directory data are missing or have a wrong size (count: {}, \
             first: {}). Put them back, or run restic rebuild-index, or begin a new destination",
            wanted.len(),
            first.to_hex().as_str()
        )))
    }

    /// Fails if a snapshot of the manifest is gone. [`Repository::forget`] may delete one that has waited for a day.
    pub(crate) fn check_snapshots(&self, manifest: &Manifest) -> Result<(), Error> {
        let opened = self.opened()?;
        let listed = opened.list::<SnapshotId>().context("list the snapshots")?;
        let present: HashSet<String> = listed.map(|id| id.to_hex().to_string()).collect();
        match manifest.claims.iter().find(|claim| !present.contains(&claim.snapshot)) {
            Some(claim) => Err(Error::new(format!("the snapshot of claim {} is gone", claim.name))),
            None => Ok(()),
        }
    }
}

/// Reads these directories, and all directories below them.
pub(crate) fn check_directories(
    indexed: &rustic_core::Repository<impl IndexedTree>,
    mut pending: Vec<TreeId>,
) -> Result<(), Error> {
    let mut seen = HashSet::new();
    while let Some(id) = pending.pop() {
        if !seen.insert(id) {
            continue;
        }
        for node in indexed.get_tree(&id).context("read a directory")?.nodes {
            if node.is_dir() && node.subtree.is_none() {
                return Err(Error::new(format!("the directory {:?} of a snapshot has no content", node.name)));
            }
            pending.extend(node.subtree);
        }
    }
    Ok(())
}
