//! Builds a restic snapshot's tree blobs (directory listings) from directory entries (nodes) that arrive in depth-first
//! order.

use super::writer::Writer;
use crate::{
    error::{Context, Error},
    format::{
        directory::Encoder,
        id::Id,
        node::{Node, Type},
        pack::{Key, Kind},
    },
};

pub(crate) struct TreeBuilder {
    may_compress: bool,
    top: Encoder,
    /// The stack of open directories, outermost first.
    levels: Vec<(Node, Encoder)>,
}

impl TreeBuilder {
    pub(crate) fn new(may_compress: bool) -> TreeBuilder {
        TreeBuilder { may_compress, top: Encoder::new(may_compress), levels: Vec::new() }
    }

    /// Nodes in the snapshot's root directory have depth 0.
    pub(crate) fn add(&mut self, depth: usize, node: Node, writer: &mut Writer) -> Result<(), Error> {
        self.close(depth, writer)?;
        if node.kind != Type::Dir {
            return self.push(&node);
        }
        self.levels.push((node, Encoder::new(self.may_compress)));
        Ok(())
    }

    /// Returns the id of the root tree.
    pub(crate) fn finish(mut self, writer: &mut Writer) -> Result<Id, Error> {
        self.close(0, writer)?;
        store(self.top, writer)
    }

    fn close(&mut self, depth: usize, writer: &mut Writer) -> Result<(), Error> {
        while self.levels.len() > depth
            && let Some((mut node, encoder)) = self.levels.pop()
        {
            node.subtree = Some(store(encoder, writer)?);
            self.push(&node)?;
        }
        Ok(())
    }

    fn push(&mut self, node: &Node) -> Result<(), Error> {
        let encoder = self.levels.last_mut().map_or(&mut self.top, |(_, encoder)| encoder);
        let pushed = encoder.push(node);
        pushed.map_err(|error| {
            Error::new(format!("encode the directory of \"{}\": {error}", node.name().escape_ascii()))
                .into_volume_error()
        })
    }
}

fn store(encoder: Encoder, writer: &mut Writer) -> Result<Id, Error> {
    let (id, content) = encoder.finish().context("encode a directory")?;
    writer.store(Key(id, Kind::Tree), content).map(|()| id)
}
