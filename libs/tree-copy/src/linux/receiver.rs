//! The receiving side of a tree copy between machines. `frame` describes the protocol.

use super::apply::Applier;
use super::filter::Filter;
use super::frame::{Digest, Frame, VERSION, unexpected_frame};
use super::handle;
use super::index::Index;
use super::scan::{DiscardChanges, scan};
use super::sync_point::{GRANULARITY, SyncPoint};
use crate::error::{Context, Error, invalid};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::thread;

const SEND: &str = "send to the sender";

/// Applies the passes of a [`Sender`](crate::Sender) to the existing directory `root`, which nobody else may change.
///
/// It returns Ok only after a final pass that left both sides equal and this side synced. `complete` runs then, before
/// the response that completes the sender's pass. Indexes are anonymous files in the directory `scratch`.
///
/// The input cannot reach anything outside of `root`. Inside `root` it can create devices and setuid binaries, so keep
/// `root` inaccessible to other users. `input` and `output` need not be buffered.
pub fn receive(
    root: &Path,
    scratch: &Path,
    input: impl Read,
    output: impl Write,
    complete: impl FnOnce() -> io::Result<()>,
) -> Result<(), Error> {
    let receiver = Receiver { root, scratch, known: None, is_privileged: true };
    if receiver.run(input, output, complete)?.is_complete {
        return Ok(());
    }
    Err(unexpected_frame()).during("read from the sender")
}

pub(crate) struct Receiver<'a> {
    pub root: &'a Path,
    pub scratch: &'a Path,
    /// An earlier index of the tree. The files that have not changed since are not read.
    pub known: Option<Index>,
    pub is_privileged: bool,
}

pub(crate) struct Received {
    pub index: Index,
    /// False if the sender has paused.
    pub is_complete: bool,
}

impl Receiver<'_> {
    pub(crate) fn run(
        self,
        input: impl Read,
        output: impl Write,
        complete: impl FnOnce() -> io::Result<()>,
    ) -> Result<Received, Error> {
        let Receiver { root, scratch, known, is_privileged } = self;
        let mut stream = Stream { input: BufReader::new(input), output: BufWriter::new(output) };
        Frame::Hello { version: VERSION }.write(&mut stream.output).during(SEND)?;
        let started = handle::open_root(root).and_then(|root| {
            let mut index = rescan(&root, scratch, known.map_or_else(|| Index::empty(scratch), Ok)?)?;
            index.send(&mut stream.output)?;
            Ok((root, index))
        });
        let (root, mut index) = stream.respond(started)?;

        loop {
            let end = stream.apply_pass(&root, is_privileged)?;
            match end {
                PassEnd::Pause => return Ok(Received { index, is_complete: false }),
                PassEnd::Live => index = stream.respond(sync_and_rescan(&root, scratch, index, &end))?,
                PassEnd::Last(digest) => {
                    let completed = sync_and_rescan(&root, scratch, index, &end).and_then(|index| {
                        compare(&index.digest, &digest)?;
                        complete().during("complete the copy")?;
                        Ok(Received { index, is_complete: true })
                    });
                    return stream.respond(completed);
                }
            }
        }
    }
}

enum PassEnd {
    Live,
    Last(Digest),
    Pause,
}

struct Stream<R, W: Write> {
    input: BufReader<R>,
    output: BufWriter<W>,
}

impl<R: Read, W: Write> Stream<R, W> {
    /// Applies frames until the pass finishes. The sender reads only after a request, so after a failure the frames up
    /// to the next request are dropped.
    fn apply_pass(&mut self, root: &OwnedFd, is_privileged: bool) -> Result<PassEnd, Error> {
        let mut applier = Applier::new(root, is_privileged);
        let end = loop {
            match Frame::read(&mut self.input).during("read from the sender") {
                // An earlier failure is more informative than the closed stream.
                Err(error) => return applier.and(Err(error)),
                Ok(Frame::Check) => applier = Ok(self.respond(applier)?),
                Ok(Frame::EndLive) => break PassEnd::Live,
                Ok(Frame::EndLast(digest)) => break PassEnd::Last(digest),
                Ok(Frame::Pause) => break PassEnd::Pause,
                Ok(frame) => applier = applier.and_then(|mut applier| applier.apply(frame).map(|()| applier)),
            }
        };
        match applier.and_then(Applier::finish) {
            Ok(()) => Ok(end),
            Err(error) => self.respond(Err(error)),
        }
    }

    /// Reports the outcome to the sender and returns it.
    fn respond<T>(&mut self, outcome: Result<T, Error>) -> Result<T, Error> {
        let frame = match &outcome {
            Ok(_) => Frame::Done,
            Err(error) => Frame::Failure { is_disk_full: error.is_disk_full(), text: error.text() },
        };
        let sent = frame.write(&mut self.output).and_then(|()| self.output.flush()).during(SEND);
        outcome.and_then(|value| sent.map(|()| value))
    }
}

/// Syncs the tree, and meanwhile indexes what the pass changed.
fn sync_and_rescan(root: &OwnedFd, scratch: &Path, previous: Index, end: &PassEnd) -> Result<Index, Error> {
    thread::scope(|scope| {
        let syncing = thread::Builder::new().spawn_scoped(scope, || handle::sync_file_system(root));
        let syncing = syncing.during("start a thread")?;
        if matches!(end, PassEnd::Live) {
            // Otherwise the newest ctimes are too recent to trust, and the next pass reads those files again.
            thread::sleep(GRANULARITY);
        }
        let index = rescan(root, scratch, previous);
        syncing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        index
    })
}

pub(crate) fn rescan(root: &OwnedFd, scratch: &Path, previous: Index) -> Result<Index, Error> {
    // The only writer of this tree uses no mmap, so ctimes are reliable without a sync.
    scan(root, scratch, previous, SyncPoint::now(), &Filter::default(), &mut DiscardChanges).map(|(index, _)| index)
}

fn compare(ours: &Digest, theirs: &Digest) -> Result<(), Error> {
    if ours == theirs {
        return Ok(());
    }
    let reason = "they differ; nothing else may write to the copy, and its file system must keep all attributes";
    Err(invalid(reason)).during("compare the copy with the original")
}
