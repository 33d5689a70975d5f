//! Reads the contents of saved files.

use std::{
    io::{self, Read},
    sync::Arc,
};

use bytes::{Buf, Bytes};
use rustic_core::{
    DataId, TreeId,
    repofile::{BlobType, Node},
};

use crate::{
    error::{Context, Error},
    repository::Indexed,
    storage::names,
};

pub(crate) fn fetch(indexed: &Indexed, id: &DataId) -> Result<Bytes, Error> {
    let id = id.to_hex();
    let blob = indexed.cat_blob(BlobType::Data, &id).context("read a blob")?;
    // The cipher proves only that this is some blob of the repository.
    if names::content_id(std::slice::from_ref(&blob)) != *id {
        return Err(Error::new(format!("the blob {} is damaged: its content has another hash", id.as_str())));
    }
    Ok(blob)
}

/// The node with this name in a directory.
pub(crate) fn child(indexed: &Indexed, tree: Option<TreeId>, name: &str) -> Result<Node, Error> {
    let tree = tree.map(|tree| indexed.get_tree(&tree)).transpose().context("read a directory")?;
    let node = tree.unwrap_or_default().nodes.into_iter().find(|node| *node.name() == *name);
    node.ok_or_else(|| Error::new(format!("the snapshot has no {name:?}")))
}

/// The content of a file, one blob at a time.
pub(crate) fn content(indexed: Arc<Indexed>, node: Node) -> impl Read + Send {
    Joined::new(node.content.into_iter().flatten().map(move |id| fetch(&indexed, &id).map_err(io::Error::other)))
}

/// Reads a sequence of blobs as one stream.
pub(crate) struct Joined<I> {
    blobs: std::iter::Fuse<I>,
    rest: Bytes,
}

impl<I: Iterator<Item = io::Result<Bytes>>> Joined<I> {
    pub(crate) fn new(blobs: I) -> Joined<I> {
        Joined { blobs: blobs.fuse(), rest: Bytes::new() }
    }
}

impl<I: Iterator<Item = io::Result<Bytes>>> Read for Joined<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(blob) = self.blobs.next() else { return Ok(0) };
            self.rest = blob?;
        }
        let length = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
