//! The sending side of a tree copy between machines. `frame` describes the protocol.

use super::filter::Filter;
use super::frame::{BUFFER_BYTES, Frame, VERSION, unexpected_frame};
use super::handle;
use super::index::{Index, IndexWriter};
use super::item::Item;
use super::scan::{ChangeSink, Totals, scan};
use super::sync_point::SyncPoint;
use crate::error::{Context, Error, invalid};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// The sender checks for a receiver failure after this many bytes. Each check costs a round trip, a few percent of the
/// transfer time.
const CHECK_BYTES: usize = 64 << 20;
/// The cost of a frame without data: creating a file takes about as long as writing this many bytes.
const MESSAGE_BYTES: usize = 4096;
/// Limits the receiver's error message, which ends up in an object's status.
const FAILURE_CHARS: usize = 1000;
const SEND: &str = "send to the receiver";
const RECEIVE: &str = "read from the receiver";

/// The kind of a pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pass {
    /// The tree may change meanwhile. The pass starts with a sync of the file system.
    Live,
    /// Nobody writes to the tree. The pass fails unless both sides are equal after it, and it completes the copy.
    Last,
}

/// Sends a tree to [`receive`](crate::receive), in passes. Each pass sends what has changed since the one before.
pub struct Sender<R, W: Write> {
    root: OwnedFd,
    scratch: PathBuf,
    stream: Stream<R, W>,
    filter: Filter,
    /// The index of the receiver's files. None after the last pass, and after a failed one.
    index: Option<Index>,
}

impl<R: Read, W: Write> Sender<R, W> {
    /// Reads the receiver's index of what it has already, so that a retry sends only differences.
    ///
    /// Indexes are anonymous files in the directory `scratch`. `input` and `output` need not be buffered.
    pub fn start(root: &Path, scratch: &Path, input: R, output: W) -> Result<Self, Error> {
        let root = handle::open_root(root)?;
        let mut stream = Stream::new(input, output);
        let index = Some(stream.read_index(scratch)?);
        Ok(Sender { root, scratch: scratch.to_owned(), stream, filter: Filter::default(), index })
    }

    /// Restricts what the passes send.
    #[must_use]
    pub fn with_filter(self, filter: Filter) -> Self {
        Sender { filter, ..self }
    }

    /// Runs one pass, and returns when the receiver has applied and synced it. `progress` is called with the totals
    /// after each file and each block. After an error, close the stream and start a new copy.
    pub fn pass(&mut self, kind: Pass, progress: &mut dyn FnMut(&Totals)) -> Result<Totals, Error> {
        let previous = self.index.take().ok_or_else(|| invalid("the copy has ended")).during("start a pass")?;
        // A sync point is the time of a file system sync, after which every write is certain to update the ctime.
        let sync = match kind {
            Pass::Live => SyncPoint::make_at(&self.root)?,
            Pass::Last => SyncPoint::TRUST_NO_CTIME,
        };

        let mut changes = self.stream.changes(progress);
        let (index, totals) = scan(&self.root, &self.scratch, previous, sync, &self.filter, &mut changes)?;
        match kind {
            Pass::Live => {
                self.stream.send_request(&Frame::EndLive)?;
                self.index = Some(index);
            }
            Pass::Last => self.stream.send_request(&Frame::EndLast(index.digest))?,
        }

        Ok(totals)
    }
}

pub(crate) struct Stream<R, W: Write> {
    input: BufReader<R>,
    output: BufWriter<W>,
}

impl<R: Read, W: Write> Stream<R, W> {
    pub(crate) fn new(input: R, output: W) -> Self {
        Stream { input: BufReader::new(input), output: BufWriter::with_capacity(BUFFER_BYTES, output) }
    }

    /// Sends the changes that a scan finds.
    pub(crate) fn changes<'a>(&'a mut self, progress: &'a mut dyn FnMut(&Totals)) -> ChangeWriter<'a, R, W> {
        ChangeWriter { stream: self, progress, unchecked_bytes: 0 }
    }

    pub(crate) fn pause(&mut self) -> Result<(), Error> {
        Frame::Pause.write(&mut self.output).and_then(|()| self.output.flush()).during(SEND)
    }

    pub(crate) fn read_index(&mut self, scratch: &Path) -> Result<Index, Error> {
        match Frame::read(&mut self.input).during(RECEIVE)? {
            Frame::Hello { version: VERSION } => {}
            Frame::Hello { version } => {
                return Err(invalid(format!("it speaks version {version} of the protocol; want {VERSION}")))
                    .during(RECEIVE);
            }
            _ => return Err(unexpected_frame()).during(RECEIVE),
        }

        let mut index = IndexWriter::new(scratch)?;
        loop {
            match Frame::read(&mut self.input).during(RECEIVE)? {
                // The receiver's inodes and ctimes say nothing about this machine's files.
                Frame::Item(item) => index.add_item(Item { stat_fingerprint: None, ..item.into_owned() })?,
                Frame::Hash { number, hash } => index.add_hash(number, hash)?,
                response => return accept(response).and_then(|()| index.finish()),
            }
        }
    }

    pub(crate) fn send_request(&mut self, request: &Frame) -> Result<(), Error> {
        request.write(&mut self.output).and_then(|()| self.output.flush()).during(SEND)?;
        accept(Frame::read(&mut self.input).during(RECEIVE)?)
    }
}

fn accept(response: Frame) -> Result<(), Error> {
    match response {
        Frame::Done => Ok(()),
        Frame::Failure { is_disk_full, text } => {
            let kind = if is_disk_full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
            let text: String = text.chars().filter(|c| !c.is_control()).take(FAILURE_CHARS).collect();
            Err(Error::new("the receiver failed", io::Error::new(kind, text)))
        }
        _ => Err(unexpected_frame()).during(RECEIVE),
    }
}

pub(crate) struct ChangeWriter<'a, R, W: Write> {
    stream: &'a mut Stream<R, W>,
    progress: &'a mut dyn FnMut(&Totals),
    unchecked_bytes: usize,
}

impl<R: Read, W: Write> ChangeSink for ChangeWriter<'_, R, W> {
    fn change(&mut self, frame: &Frame) -> Result<(), Error> {
        frame.write(&mut self.stream.output).during(SEND)?;
        self.unchecked_bytes += match frame {
            Frame::Block { data, .. } => data.len(),
            _ => MESSAGE_BYTES,
        };
        if self.unchecked_bytes < CHECK_BYTES {
            return Ok(());
        }

        self.unchecked_bytes = 0;
        self.stream.send_request(&Frame::Check)
    }

    fn progress(&mut self, totals: &Totals) {
        (self.progress)(totals);
    }
}
