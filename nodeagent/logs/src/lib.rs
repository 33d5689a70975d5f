//! Reads container logs for the node agent. The files are in CRI format: `<RFC 3339 time> <stdout|stderr> <P|F>
//! <text>`.
//!
//! `P` (partial) marks a fragment of a line that continues later, and `F` (full) its last or only fragment. Fragments
//! of stdout and stderr can be interleaved, so the reader reassembles each line. When following a log, it waits only a
//! second or two for the last fragment, and then sends the incomplete line.
//!
//! The reader never loads a whole file. It reads blocks, and finds the last lines by scanning backwards.
//!
//! # Entry points and tasks
//!
//! [`read_log`] spawns a task that streams one log to the caller. The task finishes when the log has been sent, or when
//! the caller drops the stream. [`exists`] checks whether a container's log still exists.
//!
//! # Modules
//!
//! - `file` reads a log's files across rotations.
//! - `lines` reassembles and filters lines.
//! - [`retained`] keeps the log tails of deleted pods.
#![forbid(unsafe_code)]

mod file;
mod lines;
pub mod retained;
#[cfg(test)]
mod tests;

use std::future::Future;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use file::LogFile;
use lines::Lines;

/// Maximum number of chunks queued for a slow caller.
const CHUNK_QUEUE: usize = 4;
/// Maximum chunk size in bytes.
const CHUNK_BYTES: usize = 64 << 10;
/// How often the reader checks a followed file even if the kernel has not reported a change. Some file systems do not
/// report changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Selects the part of a log that the user wants.
#[derive(Debug, Clone, Default)]
pub struct LogOptions {
    /// Whether to wait for new lines until the container exits.
    pub follow: bool,
    /// Only this many lines from the end of the log as it is now.
    pub tail_lines: Option<u64>,
    /// Only lines from this time on.
    pub since: Option<SystemTime>,
    /// Stop after this many bytes, even within a line.
    pub limit_bytes: Option<u64>,
    /// Whether to prefix each line with its timestamp.
    pub timestamps: bool,
}

/// A chunk of log output.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chunk {
    /// The lines, or a part of a long line: at most 64 KiB.
    pub data: Vec<u8>,
    /// Number of lines that are missing after the data: rotation removed them before they were read.
    pub missed_lines: u64,
}

/// A log could not be read, or only in part.
pub type LogError = minipod_fs::FileError;

/// Returns a log as a stream of chunks. Dropping the stream stops the reader.
///
/// Without `follow` the stream ends at the end of the log. With `follow` it also waits for new lines and for a file
/// that does not exist yet, and continues after rotations. It then ends when `writer_done` is ready and everything has
/// been read. `writer_done` must be ready only when nothing more will be written to the log. Pass
/// `std::future::pending()` to follow a log indefinitely.
///
/// Must be called within a tokio runtime.
pub fn read_log(
    path: PathBuf,
    options: LogOptions,
    writer_done: impl Future<Output = ()> + Send + 'static,
) -> ReceiverStream<Result<Chunk, LogError>> {
    let (sender, receiver) = mpsc::channel(CHUNK_QUEUE);
    tokio::spawn(async move {
        if let Err(error) = read(path, options, writer_done, &sender).await {
            // An error means that the caller has dropped the stream.
            let _ = sender.send(Err(error)).await;
        }
    });

    ReceiverStream::new(receiver)
}

/// Whether any file of the log exists.
#[must_use]
pub fn exists(path: &Path) -> bool {
    file::exists(path)
}

/// The attempt numbers (one per container start) that have a log in a container's directory. A number appears once for
/// each of its files.
pub fn attempts_in(dir: &Path) -> impl Iterator<Item = u32> + use<> {
    std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|file| file.file_name().to_str()?.split('.').next()?.parse().ok())
}

type Sender = mpsc::Sender<Result<Chunk, LogError>>;

async fn read(
    path: PathBuf,
    options: LogOptions,
    writer_done: impl Future<Output = ()> + Send + 'static,
    sender: &Sender,
) -> Result<(), LogError> {
    let follow = options.follow;
    // Start to watch before the first read, so that no change is missed.
    let changes = if follow { DirWatcher::new(&path) } else { None };

    let mut writer_done = Box::pin(writer_done);
    let mut is_writer_done = false;
    let mut reader = Reader { file: LogFile::new(path, options.tail_lines), lines: Lines::new(&options) };
    let mut last_check = Instant::now();

    loop {
        let Some(drained) = reader.drain(sender).await? else { return Ok(()) };
        reader = drained;
        if !follow || is_writer_done {
            break;
        }

        // Some lines stay incomplete for hours, for example when an application draws a progress bar. So incomplete
        // lines are sent after a while. A line that is completed before then is sent whole.
        if last_check.elapsed() >= CHECK_INTERVAL {
            last_check = Instant::now();
            if reader.lines.flush_old_fragments() {
                continue;
            }
        }

        tokio::select! {
            // Cancel safe: the next read finds all changes, whether or not they were reported.
            () = changed(changes.as_ref()) => {}
            // Cancel safe: the future is polled by reference and keeps its state.
            () = &mut writer_done => is_writer_done = true,
            () = sender.closed() => return Ok(()),
        }
    }

    // These lines will never be complete.
    let rest = reader.lines.finish();
    for chunk in rest.chunks(CHUNK_BYTES) {
        if sender.send(Ok(Chunk { data: chunk.to_vec(), missed_lines: 0 })).await.is_err() {
            break;
        }
    }

    Ok(())
}

/// Returns when there may be more to read.
async fn changed(changes: Option<&DirWatcher>) {
    let timer = tokio::time::sleep(CHECK_INTERVAL);
    match changes {
        Some(changes) => tokio::select! { () = changes.wait() => {}, () = timer => {} },
        None => timer.await,
    }
}

/// An inotify watch on the log's directory.
struct DirWatcher(AsyncFd<OwnedFd>);

impl DirWatcher {
    /// `None` if the directory cannot be watched, for example because it does not exist yet. The reader then polls the
    /// file.
    fn new(path: &Path) -> Option<Self> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).ok()?;
        let flags = AddWatchFlags::IN_MODIFY | AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO;
        inotify.add_watch(path.parent()?, flags).ok()?;

        // `AsyncFd::new` is deprecated because some types return a descriptor that they do not own. `OwnedFd` owns its
        // descriptor, so the call is safe.
        #[allow(deprecated)]
        AsyncFd::new(OwnedFd::from(inotify)).ok().map(Self)
    }

    async fn wait(&self) {
        let Ok(mut ready) = self.0.readable().await else { return std::future::pending().await };

        // An event only wakes the reader. Events are read and discarded to drain the kernel's queue.
        let mut events = [0; 4096];
        let _ = ready.try_io(|fd| Ok(nix::unistd::read(fd.get_ref(), &mut events)?));
    }
}

struct Reader {
    file: LogFile,
    lines: Lines,
}

impl Reader {
    /// Sends everything that can be read now, reading it on a blocking thread. `None` if `limit_bytes` is reached, the
    /// caller has dropped the stream, or the runtime is shutting down.
    async fn drain(self, sender: &Sender) -> Result<Option<Self>, LogError> {
        let mut reader = self;
        loop {
            let step = tokio::task::spawn_blocking(move || (reader.fill(), reader));
            let Ok((filled, returned)) = step.await else { return Ok(None) };
            reader = returned;
            let (chunk, at_end) = filled?;

            let is_receiver_closed = chunk != Chunk::default() && sender.send(Ok(chunk)).await.is_err();
            if is_receiver_closed || reader.lines.is_finished() {
                return Ok(None);
            }
            if at_end {
                return Ok(Some(reader));
            }
        }
    }

    /// Reads the next chunk. Also returns whether there is nothing more to read now.
    fn fill(&mut self) -> Result<(Chunk, bool), LogError> {
        let mut at_end = false;
        // A chunk ends where rotation has removed lines, so that the caller can show the gap at the right position.
        while !at_end && !self.lines.has_chunk() && !self.lines.is_finished() && self.file.missed_lines == 0 {
            at_end = !self.file.read(&mut |line| self.lines.add(line))?;
            if self.file.missed_lines > 0 {
                self.lines.end_partial_lines();
            }
        }

        let data = self.lines.take_chunk();
        let missed_lines = if self.lines.is_taken() { std::mem::take(&mut self.file.missed_lines) } else { 0 };
        Ok((Chunk { data, missed_lines }, at_end && !self.lines.has_chunk()))
    }
}
