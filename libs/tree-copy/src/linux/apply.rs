//! The receiver's handling of one copy pass: applies the sender's untrusted frames to the target tree.

use super::attributes;
use super::content::{self, BLOCK_BYTES, ExistingContent, ZEROS};
use super::filter::{Verdict, remove_privileges};
use super::frame::{Frame, unexpected_frame};
use super::item::{Item, Kind};
use super::target::Target;
use crate::entry::{Entry, FileKind};
use crate::error::{Context, Error, invalid};
use rustix::fs::{self, Advice};
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;

/// Start writeback of a new file after this many bytes, so that the final sync has little left to do.
const WRITEBACK_BYTES: u64 = 4 << 20;

pub(crate) struct Applier {
    target: Target,
    /// The file that receives the next `Block` frames.
    file: Option<OpenFile>,
    is_privileged: bool,
}

impl Applier {
    pub(crate) fn new(root: &OwnedFd, is_privileged: bool) -> Result<Applier, Error> {
        Ok(Applier { target: Target::new(root)?, file: None, is_privileged })
    }

    pub(crate) fn apply(&mut self, frame: Frame) -> Result<(), Error> {
        match (frame, &mut self.file) {
            (Frame::Block { number, data }, Some(file)) => file.write(number, &data).at("write", &file.entry.path),
            (Frame::Item(item), _) => self.close_file().and_then(|()| self.make(item.into_owned())),
            (Frame::Remove { path }, _) => self.close_file().and_then(|()| self.target.remove(&path)),
            _ => Err(unexpected_frame()).during("read from the sender"),
        }
    }

    pub(crate) fn finish(mut self) -> Result<(), Error> {
        self.close_file()?;
        self.target.finish()
    }

    fn make(&mut self, item: Item) -> Result<(), Error> {
        if item.is(Kind::HardLink) {
            return self.target.link(&item.path, &item.target);
        }

        let is_update = item.is_update;
        let mut entry = item.into_entry().during("read from the sender")?;
        if !self.is_privileged && remove_privileges(&mut entry) != Verdict::Kept {
            let reason = "the sender may not create devices, setuid files or privileged extended attributes";
            return Err(invalid(reason)).at("accept", &entry.path);
        }

        let (file, existing_content) = if is_update && entry.kind == FileKind::File {
            (Some(self.target.open(&entry.path)?), ExistingContent::OldData)
        } else {
            (self.target.create(&entry)?, ExistingContent::Hole)
        };

        let Some(file) = file else { return Ok(()) };
        // Setting the same size would change the ctime, and the file would be read again.
        if file.metadata().at("inspect", &entry.path)?.len() != entry.size {
            file.set_len(entry.size).at("set the size of", &entry.path)?;
        }

        self.file = Some(OpenFile { file, entry, existing_content, writeback_offset: 0 });
        Ok(())
    }

    fn close_file(&mut self) -> Result<(), Error> {
        let Some(OpenFile { file, entry, .. }) = self.file.take() else { return Ok(()) };
        attributes::set(&file, &entry.attributes).at("set the attributes of", &entry.path)
    }
}

struct OpenFile {
    file: File,
    entry: Entry,
    existing_content: ExistingContent,
    writeback_offset: u64,
}

impl OpenFile {
    fn write(&mut self, number: u64, data: &[u8]) -> io::Result<()> {
        let offset = number.saturating_mul(BLOCK_BYTES);
        let length = self.entry.size.saturating_sub(offset).min(BLOCK_BYTES);
        let data = if data.is_empty() { &ZEROS[..length as usize] } else { data };
        if length == 0 || data.len() as u64 != length {
            return Err(invalid(format!("block {number} does not fit the size of the file")));
        }

        content::write_sparse(&self.file, offset, data, self.existing_content)?;
        let end = offset + length;
        let waiting_bytes = end.saturating_sub(self.writeback_offset);

        // This advice starts writeback of dirty pages and drops only clean ones. An updated file has clean pages, which
        // the scan after the pass needs.
        if self.existing_content == ExistingContent::Hole && waiting_bytes >= WRITEBACK_BYTES {
            fs::fadvise(&self.file, self.writeback_offset, NonZeroU64::new(waiting_bytes), Advice::DontNeed)?;
            self.writeback_offset = end;
        }

        Ok(())
    }
}
