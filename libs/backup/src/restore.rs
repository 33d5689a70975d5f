//! Restores a volume. One thread fetches, while another one writes.

use std::{
    io,
    os::unix::ffi::OsStrExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
};

use bytes::Bytes;
use minipod_tree_copy::{Builder, Entry};
use rustic_core::{DataId, TreeId, repofile::Node};

use crate::{
    blobs::{self, Joined},
    error::{Context, Error},
    node,
    repository::{Indexed, Repository},
    save::CLAIMS,
    tags,
};

/// Hides the round trips of a large file, and decrypts on several processors.
const PARALLEL_BLOBS: usize = 4;
/// A blob has 1 MiB on average and 8 MiB at most.
const QUEUED_PIECES: usize = 8;

enum Piece {
    /// An entry, and the number of blobs that follow it.
    Entry(Entry, usize),
    Blob(Bytes),
}

impl Repository {
    /// Restores a claim's snapshot into an empty directory, and syncs it. `progress` grows by the restored bytes.
    pub fn restore_tree(
        &self,
        snapshot: &str,
        claim: &str,
        into: &Path,
        progress: Arc<AtomicU64>,
    ) -> Result<(), Error> {
        let restore = || {
            let indexed = self.indexed()?;
            let claims = blobs::child(&indexed, Some(find_tree(&indexed, snapshot)?), CLAIMS)?;
            let root = blobs::child(&indexed, claims.subtree, claim)?;
            let mut builder = Builder::new(into).context("write the volume")?;
            let (sender, receiver) = mpsc::sync_channel(QUEUED_PIECES);
            thread::scope(|scope| {
                let indexed = &indexed;
                let fetcher = thread::Builder::new().spawn_scoped(scope, move || {
                    if let Err(error) = fetch_tree(indexed, root, &sender) {
                        drop(sender.send(Err(error)));
                    }
                });
                fetcher.context("start a thread")?;
                build(&mut builder, receiver, &progress)
            })?;
            builder.finish().context("write the volume")
        };
        restore().context(format_args!("restore the volume of claim {claim}"))
    }
}

fn find_tree(indexed: &Indexed, id: &str) -> Result<TreeId, Error> {
    if let Ok(parsed) = id.parse()
        && let Ok(snapshot) = indexed.get_file::<rustic_core::repofile::SnapshotFile>(&parsed)
    {
        return Ok(snapshot.tree);
    }
    let snapshots = indexed.get_all_snapshots().context("read the snapshots")?;
    let found = snapshots.iter().find(|snapshot| tags::ids(snapshot).any(|other| other == id));
    found.map(|snapshot| snapshot.tree).ok_or_else(|| Error::new(format!("the repository has no snapshot {id:?}")))
}

fn fetch_tree(indexed: &Indexed, root: Node, sender: &SyncSender<Result<Piece, Error>>) -> Result<(), Error> {
    let send = |piece| sender.send(Ok(piece)).map_err(|_| Error::new("the writer has ended"));
    let mut pending = vec![(Vec::new(), root)];
    while let Some((path, node)) = pending.pop() {
        let content = node.content.as_deref().unwrap_or_default();
        send(Piece::Entry(node::to_entry(path.clone(), &node), content.len()))?;
        for ids in content.chunks(PARALLEL_BLOBS) {
            fetch_together(indexed, ids)?.into_iter().try_for_each(|blob| send(Piece::Blob(blob)))?;
        }
        let Some(subtree) = node.subtree.filter(|_| node.is_dir()) else { continue };
        for child in indexed.get_tree(&subtree).context("read a directory")?.nodes.into_iter().rev() {
            let separator: &[u8] = if path.is_empty() { b"" } else { b"/" };
            // The builder checks each path.
            pending.push(([&path, separator, child.name().as_bytes()].concat(), child));
        }
    }
    Ok(())
}

fn fetch_together(indexed: &Indexed, ids: &[DataId]) -> Result<Vec<Bytes>, Error> {
    // This covers a small file, and a hole, which is one blob of zeros again and again.
    if let [first, rest @ ..] = ids
        && rest.iter().all(|id| id == first)
    {
        return Ok(vec![blobs::fetch(indexed, first)?; ids.len()]);
    }
    thread::scope(|scope| {
        let start = |id| thread::Builder::new().spawn_scoped(scope, move || blobs::fetch(indexed, id));
        let threads = ids.iter().map(start).collect::<io::Result<Vec<_>>>().context("start a thread")?;
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

fn build(builder: &mut Builder, pieces: Receiver<Result<Piece, Error>>, progress: &AtomicU64) -> Result<(), Error> {
    while let Ok(piece) = pieces.recv() {
        let Piece::Entry(entry, count) = piece? else { return Err(Error::new("a blob belongs to no file")) };
        let mut content = Joined::new((0..count).map(|_| match pieces.recv() {
            Ok(Ok(Piece::Blob(blob))) => {
                progress.fetch_add(blob.len() as u64, Ordering::Relaxed);
                Ok(blob)
            }
            Ok(Err(error)) => Err(io::Error::other(error)),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        }));
        builder.add(&entry, &mut content).context("write the volume")?;
        // The builder does not read the content of a file's second name.
        io::copy(&mut content, &mut io::sink()).context("read the snapshot")?;
    }
    Ok(())
}
