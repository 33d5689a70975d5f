//! Writes the last snapshot of a backup.

use std::{
    io::{Cursor, Read},
    path::Path,
    sync::Arc,
};

use rustic_core::repofile::{NodeType, SnapshotFile};

use crate::{
    archive::{self, Content, Item, Job, Parent},
    blobs,
    error::{Context, Error},
    manifest::{MANIFEST_FILE, Manifest},
    node,
    repository::Repository,
    tags,
};

fn file(name: &str, size: u64, content: Content) -> Item {
    Item { path: Path::new("/").join(name), node: node::private(name, NodeType::File, size), content: Some(content) }
}

fn job(snapshot: SnapshotFile, mut items: Vec<Item>) -> Job {
    items.sort_by(|a, b| a.path.cmp(&b.path));
    Job {
        snapshot,
        top: "/".into(),
        parent: Parent::None,
        items: Box::new(items.into_iter().map(Ok)),
        progress: Arc::default(),
    }
}

impl Repository {
    /// Completes a backup with one more snapshot, which has these files and `manifest.json` at its top.
    ///
    /// Several threads read the files, in any order. The call fails if a pack or a claim's snapshot is gone.
    pub fn finish(&self, manifest: &Manifest, files: Vec<(String, Box<dyn Read + Send>)>) -> Result<(), Error> {
        let finish = || {
            let json = manifest.encode()?;
            self.check_packs()?;
            self.check_snapshots(manifest)?;
            let mut items = self.store_to_learn_sizes(files)?;
            items.push(file(MANIFEST_FILE, json.len() as u64, Box::new(Cursor::new(json.clone()))));
            let snapshot =
                SnapshotFile { description: Some(json), ..tags::new_snapshot(&manifest.name, None, "minipod") };
            archive::run(self, self.backend(), job(snapshot, items)).map(drop)
        };
        finish().context(format_args!("finish backup {}", manifest.name))
    }

    /// rustic needs a file's size before its content, and restic restores a file of size 0 as empty. The files may be
    /// large and may hold Secrets, so they wait neither in memory nor on a local disk, but in the repository.
    fn store_to_learn_sizes(&self, files: Vec<(String, Content)>) -> Result<Vec<Item>, Error> {
        for (place, (name, _)) in files.iter().enumerate() {
            let is_repeated = files[..place].iter().any(|(other, _)| other == name);
            if is_repeated || matches!(&**name, "" | "." | ".." | MANIFEST_FILE) || name.contains('/') {
                return Err(Error::new(format!("the file {name:?} needs a name of its own, without a directory")));
            }
        }
        if files.is_empty() {
            return Ok(Vec::new());
        }
        let mut backend = self.backend();
        backend.discards_snapshots = true;
        let items = files.into_iter().map(|(name, content)| file(&name, 0, content)).collect();
        let stored = archive::run(self, backend, job(SnapshotFile::default(), items))?;
        let indexed = Arc::new(self.indexed()?);
        let mut items = Vec::new();
        for node in indexed.get_tree(&stored.tree).context("read the stored files")?.nodes {
            let mut size = 0;
            for id in node.content.iter().flatten() {
                size += u64::from(indexed.get_index_entry(id).context("read the stored files")?.data_length());
            }
            let name = node.name().to_string_lossy().into_owned();
            items.push(file(&name, size, Box::new(blobs::content(indexed.clone(), node))));
        }
        Ok(items)
    }
}
