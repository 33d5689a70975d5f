//! A whole copy in one call on each side. Both sides keep a [`Memory`], so a repeated copy reads and sends only what
//! has changed.

use super::filter::Filter;
use super::frame::Frame;
use super::handle;
use super::memory::Memory;
use super::receiver::Receiver;
use super::scan::{Totals, scan};
use super::sender::Stream;
use super::sync_point::SyncPoint;
use crate::error::Error;
use std::io::{Read, Write};
use std::path::Path;

/// When a copy counts as complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// Never: the copy only prepares a later one.
    Incomplete,
    /// If a second pass finds no change, so that the copy shows the tree at one instant.
    CompleteIfUnchanged,
    /// After one pass, even if the tree has changed meanwhile.
    Complete,
}

/// The sending side of a copy.
#[derive(Debug)]
pub struct Outgoing<'a> {
    /// The tree, which is only read.
    pub root: &'a Path,
    /// Its key must differ for each [`Filter`].
    pub memory: &'a Memory,
    /// What to leave out.
    pub filter: &'a Filter,
    /// When the copy is complete.
    pub ending: Ending,
}

/// The result of [`send_tree`].
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    /// The bytes that were read and sent are those of all passes.
    pub totals: Totals,
    /// See [`Ending`].
    pub is_complete: bool,
}

/// The receiving side of a copy.
#[derive(Debug)]
pub struct Incoming<'a> {
    /// An existing directory. It becomes equal to the sender's tree, so everything else in it is deleted.
    pub root: &'a Path,
    /// Remembers the result, see [`Memory::examine`].
    pub memory: &'a Memory,
    /// Identifies the source.
    pub origin: &'a str,
    /// Whether the sender may create what [`Filter::removes_privileges`] leaves out.
    pub is_privileged: bool,
}

/// Sends a tree to [`receive_tree`]. `progress` is called during the first pass.
pub fn send_tree(
    tree: &Outgoing<'_>,
    input: impl Read,
    output: impl Write,
    progress: &mut dyn FnMut(&Totals),
) -> Result<Sent, Error> {
    let scratch = tree.memory.scratch();
    let root = handle::open_root(tree.root)?;
    let mut stream = Stream::new(input, output);

    // The own index has the same content as the receiver's if the digests match, and also has inodes and ctimes.
    let theirs = stream.read_index(scratch)?;
    let previous = tree.memory.index().filter(|ours| ours.digest == theirs.digest).unwrap_or(theirs);
    let sync = SyncPoint::make_at(&root)?;
    let (mut index, mut totals) = scan(&root, scratch, previous, sync, tree.filter, &mut stream.changes(progress))?;
    let mut is_complete = tree.ending == Ending::Complete;

    if tree.ending == Ending::CompleteIfUnchanged {
        stream.send_request(&Frame::EndLive)?;
        let first_digest = index.digest;
        let sync = SyncPoint::make_at(&root)?;
        let (next, second) = scan(&root, scratch, index, sync, tree.filter, &mut stream.changes(&mut |_| {}))?;

        index = next;
        is_complete = index.digest == first_digest;
        totals.read_bytes += second.read_bytes;
        totals.sent_bytes += second.sent_bytes;
    }

    if is_complete {
        stream.send_request(&Frame::EndLast(index.digest))?;
    } else {
        stream.send_request(&Frame::EndLive)?;
        stream.pause()?;
    }

    tree.memory.save_index(index)?;
    Ok(Sent { totals, is_complete })
}

/// Receives a tree from [`send_tree`]. Returns whether the copy is complete. It is synced in either case.
pub fn receive_tree(tree: &Incoming<'_>, input: impl Read, output: impl Write) -> Result<bool, Error> {
    let Incoming { root, memory, origin, is_privileged } = *tree;
    let receiver = Receiver { root, scratch: memory.scratch(), known: memory.index(), is_privileged };
    let received = receiver.run(input, output, || Ok(()))?;

    if received.is_complete {
        memory.save_origin(origin, &received.index.digest)?;
    }
    memory.save_index(received.index)?;
    Ok(received.is_complete)
}
