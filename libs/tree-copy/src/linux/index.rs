//! The index used to find changes in a tree: its entries in walk order, each with its block hashes.
//!
//! It is an anonymous temporary file, so memory does not grow with the tree and a crash leaves nothing behind.

use super::frame::{BlockHash, Digest, Frame, unexpected_frame};
use super::item::Item;
use crate::error::{Context, Error};
use rustix::fs::{self, Mode, OFlags};
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const WRITE: &str = "write the index of the copy";
const READ: &str = "read the index of the copy";

pub(crate) struct IndexWriter {
    file: BufWriter<File>,
    digest: blake3::Hasher,
}

impl IndexWriter {
    pub(crate) fn new(scratch: &Path) -> Result<IndexWriter, Error> {
        let file = fs::open(scratch, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)
            .at("make an index in", scratch.as_os_str().as_bytes())?;
        Ok(IndexWriter { file: BufWriter::new(file.into()), digest: blake3::Hasher::new() })
    }

    pub(crate) fn add_item(&mut self, item: Item) -> Result<(), Error> {
        Frame::Item(Cow::Borrowed(&item)).write(&mut self.file).during(WRITE)?;
        let shared = Item { atime: None, stat_fingerprint: None, is_update: false, ..item };
        Frame::Item(Cow::Owned(shared)).write(&mut self.digest).during(WRITE)
    }

    /// Blocks of zeros have no hash, so the digest does not depend on which of them a file system allocates.
    pub(crate) fn add_hash(&mut self, number: u64, hash: BlockHash) -> Result<(), Error> {
        let frame = Frame::Hash { number, hash };
        frame.write(&mut self.file).and_then(|()| frame.write(&mut self.digest)).during(WRITE)
    }

    pub(crate) fn finish(mut self) -> Result<Index, Error> {
        Frame::Done.write(&mut self.file).during(WRITE)?;
        let mut file = self.file.into_inner().map_err(|error| error.into_error()).during(WRITE)?;
        file.rewind().during(READ)?;
        let mut file = BufReader::new(file);
        let next = Frame::read(&mut file).during(READ)?;
        Ok(Index { file, next, digest: self.digest.finalize().into() })
    }
}

/// Reads an index once from its start.
pub(crate) struct Index {
    file: BufReader<File>,
    next: Frame<'static>,
    pub digest: Digest,
}

impl Index {
    pub(crate) fn empty(scratch: &Path) -> Result<Index, Error> {
        IndexWriter::new(scratch)?.finish()
    }

    /// Reads what [`Index::save`] has written.
    pub(crate) fn load(saved: impl Read, scratch: &Path) -> Result<Index, Error> {
        let mut saved = BufReader::new(saved);
        let mut index = IndexWriter::new(scratch)?;
        loop {
            match Frame::read(&mut saved).during(READ)? {
                Frame::Item(item) => index.add_item(item.into_owned())?,
                Frame::Hash { number, hash } => index.add_hash(number, hash)?,
                Frame::Done => return index.finish(),
                _ => return Err(unexpected_frame()).during(READ),
            }
        }
    }

    pub(crate) fn save(mut self, output: &mut File) -> io::Result<()> {
        self.file.rewind()?;
        io::copy(&mut self.file, output).map(drop)
    }

    /// Consumes the next item (directory entry) if it is `wanted`. Skips the previous item's remaining hashes.
    pub(crate) fn item_if(&mut self, wanted: impl FnOnce(&Item) -> bool) -> Result<Option<Item>, Error> {
        while self.hash_if(|_| true)?.is_some() {}
        if !matches!(&self.next, Frame::Item(item) if wanted(item)) {
            return Ok(None);
        }
        let following = Frame::read(&mut self.file).during(READ)?;
        Ok(match std::mem::replace(&mut self.next, following) {
            Frame::Item(item) => Some(item.into_owned()),
            _ => None,
        })
    }

    /// Consumes the next block hash of the latest item if its number is `wanted`.
    pub(crate) fn hash_if(&mut self, wanted: impl FnOnce(u64) -> bool) -> Result<Option<(u64, BlockHash)>, Error> {
        match self.next {
            Frame::Hash { number, hash } if wanted(number) => {
                self.next = Frame::read(&mut self.file).during(READ)?;
                Ok(Some((number, hash)))
            }
            _ => Ok(None),
        }
    }

    /// Sends the index to another machine, then rewinds it.
    pub(crate) fn send(&mut self, output: &mut impl Write) -> Result<(), Error> {
        while !matches!(self.next, Frame::Done) {
            if let Frame::Item(item) = &mut self.next {
                item.to_mut().stat_fingerprint = None;
            }
            self.next.write(output).during("send the index of the copy")?;
            self.next = Frame::read(&mut self.file).during(READ)?;
        }

        self.file.rewind().during(READ)?;
        self.next = Frame::read(&mut self.file).during(READ)?;
        Ok(())
    }
}
