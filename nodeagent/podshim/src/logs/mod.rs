//! Writes the containers' output to their log files, in the format of Kubernetes' Container Runtime Interface (CRI).
//!
//! A separate thread of the pod supervisor (shim) writes the logs. If the disk hangs, only containers that write output
//! block, while the main thread continues to supervise the pod.
//!
//! The log thread allocates and frees no memory after startup, because the main thread creates processes with clone3,
//! and the new processes use malloc. If the log thread held malloc's lock at that moment, the new process would hang.
//! So the main thread allocates a [`LogTask`] with everything that one container's log needs, and sends the pointer
//! through a pipe. When the output has ended, the log thread sends the pointer back, and the main thread frees the
//! task.
//!
//! Users who are attached to a container get a copy of its output through their own pipes (*taps*). A slow reader
//! delays the container by [`TAP_TIMEOUT_MS`] at most. After that the reader loses output until it has read everything
//! in its pipe.

mod lines;

use std::ffi::{CString, NulError};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd, FromRawFd as _, IntoRawFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use minipod_podshim::protocol::LogSpec;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::unistd::pipe2;

use self::lines::{Clock, Lines, LogFiles, MAX_LINE_BYTES, WRITE_BYTES, open_log};
use crate::supervisor::drain::OutputState;
use crate::sys;
use crate::tap::{self, FirstClient, Tap};

/// The number of bytes to read at once. This is the default capacity of a pipe.
const READ_BYTES: usize = 64 << 10;
/// The maximum number of open logs in a pod. A pod has at most a few dozen.
pub const MAX_TASKS: usize = 256;
/// The maximum number of files per log, even if the spec asks for more.
const MAX_FILES: u32 = 100;
/// After this time without output, the buffers' memory is released.
const IDLE_MS: u16 = 1_000;
/// The epoll token of the pipe on which the main thread sends new tasks and taps.
const MESSAGE_TOKEN: u64 = u64::MAX;
/// The maximum number of users attached to a container at once.
pub const MAX_TAPS: usize = 8;
/// How long one chunk of output may block on attached clients, in total.
const TAP_TIMEOUT_MS: u64 = 200;
/// The size of a message to the log thread. A new task is `[address, task id, 0]`. New taps are
/// `[0, task id, two descriptors of 32 bits]`.
const MESSAGE_BYTES: usize = 3 * size_of::<usize>();
/// The stack size of the log thread.
const STACK_BYTES: usize = 64 << 10;

/// The output of one container.
#[derive(Debug)]
pub struct LogTask {
    /// The number by which the main thread refers to this task.
    id: u64,
    sink: LogFiles,
    streams: [Stream; 2],
    progress: Arc<LogProgress>,
}

/// The log thread's progress with a container's output. The supervisor reads it when the container has exited.
#[derive(Debug, Default)]
pub struct LogProgress {
    /// The number of bytes that were read and written to the log.
    bytes: AtomicU64,
    /// Bit n is set while a process can still write to stream n.
    open: AtomicU8,
    /// Whether the output since the container's start is kept for the first user who attaches.
    pub first_client: FirstClient,
}

impl LogProgress {
    /// A snapshot of the progress.
    pub fn output_state(&self) -> OutputState {
        OutputState { bytes: self.bytes.load(Ordering::Relaxed), held_open: self.open.load(Ordering::Relaxed) != 0 }
    }
}

#[derive(Debug)]
struct Stream {
    name: &'static [u8],
    pipe: Option<File>,
    /// The beginning of a line whose end has not arrived yet.
    carry: Vec<u8>,
    taps: [Option<Tap>; MAX_TAPS],
}

impl Stream {
    fn new(name: &'static [u8], pipe: Option<OwnedFd>) -> Self {
        let pipe = pipe.map(File::from);
        Self { name, pipe, carry: Vec::with_capacity(MAX_LINE_BYTES), taps: [const { None }; MAX_TAPS] }
    }
}

impl LogTask {
    /// Opens the log for the output of two pipes, stdout and stderr, whose reading ends must be non-blocking. For a
    /// container with a terminal, `pipes` is `None`, and [`LogTask::read_terminal`] adds the terminal later.
    ///
    /// # Errors
    /// If the file cannot be opened or is a symbolic link.
    pub fn open(id: u64, spec: &LogSpec, pipes: Option<[OwnedFd; 2]>) -> io::Result<Box<Self>> {
        let max_files = spec.max_files.clamp(1, MAX_FILES);
        let names = (0..max_files.max(2))
            .map(|rotations| rotated_name(&spec.path, rotations))
            .collect::<Result<Vec<_>, _>>()?;

        let file = open_log(names.first().ok_or(Errno::EINVAL)?)?;
        let sink = LogFiles {
            size: file.metadata()?.size(),
            file,
            names,
            max_bytes: spec.max_bytes,
            keep: max_files > 1,
            lines: 0,
        };

        let [stdout, stderr] = pipes.map_or([None, None], |pipes| pipes.map(Some));
        let streams = [Stream::new(b"stdout", stdout), Stream::new(b"stderr", stderr)];
        Ok(Box::new(Self { id, sink, streams, progress: Arc::default() }))
    }

    /// Makes the log thread copy all output, from the first byte on, to these pipes, for a client that attaches later.
    /// With `blocks_when_full`, the container blocks when a pipe is full.
    pub fn keep_for_first_client(&mut self, pipes: [Option<OwnedFd>; 2], blocks_when_full: bool) {
        self.progress.first_client.start_buffering(blocks_when_full);

        for (stream, pipe) in self.streams.iter_mut().zip(pipes) {
            if let Some(entry) = stream.taps.first_mut() {
                *entry = pipe.map(|pipe| Tap::new(pipe.into()));
            }
        }
    }

    /// Makes a terminal the source of the container's output. The descriptor must be non-blocking.
    pub fn read_terminal(&mut self, terminal: OwnedFd) {
        let [stdout, _] = &mut self.streams;
        stdout.pipe = Some(terminal.into());
    }

    /// The progress of this task.
    pub fn progress(&self) -> Arc<LogProgress> {
        Arc::clone(&self.progress)
    }
}

/// The name of a log file after this many rotations: `path`, `path.1`, `path.2` and so on.
fn rotated_name(path: &str, rotations: u32) -> Result<CString, NulError> {
    match rotations {
        0 => CString::new(path),
        _ => CString::new(format!("{path}.{rotations}")),
    }
}

// ------------------------------------------------------------------------------------------------- the main thread

/// The main thread's connection to the log thread.
#[derive(Debug)]
pub struct Logger {
    /// The pipe that carries new tasks and taps to the log thread.
    messages: File,
    /// The pipe that carries finished tasks back to the main thread.
    done: File,
}

impl Logger {
    /// Starts the thread and waits until it has allocated all of its memory.
    ///
    /// # Errors
    /// If the pipes or the thread cannot be created.
    pub fn start() -> io::Result<Self> {
        let (message_reader, message_writer) = pipe2(OFlag::O_CLOEXEC)?;
        let (done_reader, done_writer) = pipe2(OFlag::O_CLOEXEC)?;

        let thread = LogThread {
            epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?,
            messages: message_reader.into(),
            done: done_writer.into(),
            slots: (0..MAX_TASKS).map(|_| None).collect(),
            input: vec![0; READ_BYTES],
            lines: Lines { out: Vec::with_capacity(WRITE_BYTES), complete_lines: 0, clock: Clock::default() },
        };
        thread.epoll.add(&thread.messages, EpollEvent::new(EpollFlags::EPOLLIN, MESSAGE_TOKEN))?;
        std::thread::Builder::new().name("logs".to_owned()).stack_size(STACK_BYTES).spawn(move || thread.run())?;

        let mut done: File = done_reader.into();
        let mut ready = [0; size_of::<usize>()];
        done.read_exact(&mut ready)?;

        nix::fcntl::fcntl(done.as_fd(), nix::fcntl::FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        Ok(Self { messages: message_writer.into(), done })
    }

    /// Hands a task to the thread. At most [`MAX_TASKS`] may be open.
    ///
    /// # Errors
    /// If the thread has exited.
    pub fn add(&mut self, task: Box<LogTask>) -> io::Result<()> {
        let id = task.id as usize;
        self.send([Box::into_raw(task).expose_provenance(), id, 0])
    }

    /// Copies the task's output to these pipes from now on. The thread closes them when the streams end. It closes them
    /// at once if the task has finished or already has [`MAX_TAPS`] users.
    ///
    /// # Errors
    /// If the thread has exited.
    pub fn tap(&mut self, id: u64, pipes: [OwnedFd; 2]) -> io::Result<()> {
        let [stdout, stderr] = pipes.map(|pipe| pipe.into_raw_fd().cast_unsigned() as usize);
        self.send([0, id as usize, stdout << 32 | stderr])
    }

    fn send(&mut self, message: [usize; 3]) -> io::Result<()> {
        let mut bytes = [0; MESSAGE_BYTES];
        for (entry, number) in bytes.as_chunks_mut().0.iter_mut().zip(message) {
            *entry = number.to_ne_bytes();
        }

        self.messages.write_all(&bytes)
    }

    /// This file is readable when a task has finished.
    pub fn done(&self) -> &File {
        &self.done
    }

    /// Frees the next task whose streams have both ended and are completely written, and returns its id. Returns `None`
    /// if no task has finished.
    pub fn next_done(&mut self) -> Option<u64> {
        let mut bytes = [0; size_of::<usize>()];
        // The kernel never splits a message that is as short as this one.
        match self.done.read(&mut bytes) {
            Ok(count) if count == bytes.len() => {
                let pointer = std::ptr::with_exposed_provenance_mut::<LogTask>(usize::from_ne_bytes(bytes));
                // SAFETY: the thread sends back each pointer from `add` once, after its last use. So this is the box
                // that `add` has given away, and nothing else refers to it.
                let task = unsafe { Box::from_raw(pointer) };
                Some(task.id)
            }
            _ => None,
        }
    }
}

// -------------------------------------------------------------------------------------------------- the log thread

struct LogThread {
    epoll: Epoll,
    /// The pipe that carries new tasks and taps to the log thread.
    messages: File,
    /// The pipe that carries finished tasks back to the main thread.
    done: File,
    /// The open tasks. A stream's epoll token is `slot << 1 | stream index`.
    slots: Vec<Option<Box<LogTask>>>,
    input: Vec<u8>,
    lines: Lines,
}

impl LogThread {
    fn run(mut self) {
        let mut events = [EpollEvent::empty(); 16];

        // Tell the main thread that the log thread is ready.
        let _ = self.done.write_all(&0_usize.to_ne_bytes());

        let mut timeout = EpollTimeout::NONE;
        loop {
            let count = match self.epoll.wait(&mut events, timeout) {
                // There was no output for a while. Release the unused memory of the buffers until it is needed
                // again.
                Ok(0) => {
                    self.release_buffers();
                    timeout = EpollTimeout::NONE;
                    continue;
                }
                Ok(count) => count,
                Err(Errno::EINTR) => continue,
                // No other error can occur with these arguments. If one did, containers would block forever on full
                // pipes.
                Err(_) => std::process::abort(),
            };

            timeout = IDLE_MS.into();
            for event in events.iter().take(count) {
                match event.data() {
                    // The main thread closes its end of the pipe only when the supervisor exits.
                    MESSAGE_TOKEN => {
                        let is_closed = self.has_message() && !self.receive_message();
                        if is_closed {
                            return;
                        }
                    }
                    token => self.read_stream(token, event.events().contains(EpollFlags::EPOLLHUP)),
                }
            }
        }
    }

    fn release_buffers(&mut self) {
        sys::release_content(&mut self.input);
        sys::release_unused_capacity(&mut self.lines.out);
        for stream in self.slots.iter_mut().flatten().flat_map(|task| &mut task.streams) {
            sys::release_unused_capacity(&mut stream.carry);
        }
    }

    /// Whether [`LogThread::receive_message`] would return at once.
    fn has_message(&self) -> bool {
        poll(&mut [PollFd::new(self.messages.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(1)
    }

    /// Receives a message from the main thread. Returns false if the main thread has closed the pipe.
    fn receive_message(&mut self) -> bool {
        let mut bytes = [0; MESSAGE_BYTES];
        if self.messages.read_exact(&mut bytes).is_err() {
            return false;
        }

        let mut message = [0; 3];
        for (number, part) in message.iter_mut().zip(bytes.as_chunks().0) {
            *number = usize::from_ne_bytes(*part);
        }

        let [address, id, taps] = message;
        if address == 0 {
            self.add_taps(id as u64, [taps >> 32, taps & u32::MAX as usize]);
            return true;
        }

        let pointer = std::ptr::with_exposed_provenance_mut::<LogTask>(address);
        // SAFETY: the main thread sends each pointer from Box::into_raw once and keeps no copy.
        let task = unsafe { Box::from_raw(pointer) };
        self.add_task(task);
        true
    }

    /// Puts a task into a free slot and registers its streams with epoll. Returns it at once if no slot is free.
    fn add_task(&mut self, mut task: Box<LogTask>) {
        let Some(slot) = self.slots.iter().position(Option::is_none) else {
            self.return_task(task);
            return;
        };

        for (stream_index, stream) in task.streams.iter_mut().enumerate() {
            let Some(pipe) = &stream.pipe else { continue };
            let token = (slot as u64) << 1 | stream_index as u64;
            if self.epoll.add(pipe, EpollEvent::new(EpollFlags::EPOLLIN, token)).is_ok() {
                task.progress.open.fetch_or(1 << stream_index, Ordering::Relaxed);
            } else {
                stream.pipe = None;
            }
        }

        if let Some(entry) = self.slots.get_mut(slot) {
            *entry = Some(task);
        }
    }

    /// Takes ownership of descriptors that were sent as numbers. Adds them to the task `id` as taps. Closes them if the
    /// task has finished or has no free slot for a tap.
    fn add_taps(&mut self, id: u64, numbers: [usize; 2]) {
        // SAFETY: `Logger::tap` sends each number once, and gives up the ownership of the descriptor with it.
        let mut pipes = numbers.map(|number| Some(unsafe { File::from_raw_fd(number as i32) }));
        let Some(task) = self.slots.iter_mut().flatten().find(|task| task.id == id) else { return };

        for (stream, pipe) in task.streams.iter_mut().zip(&mut pipes) {
            if stream.pipe.is_some()
                && let Some(entry) = stream.taps.iter_mut().find(|entry| entry.is_none())
            {
                *entry = pipe.take().map(Tap::new);
            }
        }
    }

    /// Reads one chunk from a readable stream, and writes it to the log and to the taps.
    fn read_stream(&mut self, token: u64, hung_up: bool) {
        let slot = (token >> 1) as usize;
        let stream_index = (token & 1) as usize;

        let source = self.slots.get(slot).and_then(|task| task.as_ref()?.streams.get(stream_index)?.pipe.as_ref());
        let Some(read) = source.map(|mut pipe| pipe.read(&mut self.input)) else { return };

        // A user may have attached just before this output was written, so the user's taps must be added first.
        while self.has_message() && self.receive_message() {}

        let Some(entry) = self.slots.get_mut(slot) else { return };
        let Some(task) = entry else { return };
        let LogTask { sink, streams, progress, .. } = task.as_mut();
        let Some(stream) = streams.get_mut(stream_index) else { return };
        let Some(pipe) = &stream.pipe else { return };

        if hung_up {
            progress.open.fetch_and(!(1 << stream_index), Ordering::Relaxed);
        }

        match read {
            // The container may have opened the pipe itself and read the data first.
            Err(error) if matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock) => {}
            Ok(count) if count > 0 => {
                let bytes = self.input.get(..count).unwrap_or(&[]);
                self.lines.log_output(stream.name, &mut stream.carry, bytes, sink);
                progress.bytes.fetch_add(count as u64, Ordering::Relaxed);
                tap::copy_to_all(&mut stream.taps, bytes, TAP_TIMEOUT_MS, &progress.first_client);
            }
            // EOF. A terminal reports it as an error.
            _ => {
                self.lines.finish(stream.name, &mut stream.carry, sink);
                let _ = self.epoll.delete(pipe);
                progress.open.fetch_and(!(1 << stream_index), Ordering::Relaxed);
                stream.pipe = None;
                stream.taps = [const { None }; MAX_TAPS];
            }
        }

        if streams.iter().all(|stream| stream.pipe.is_none())
            && let Some(task) = entry.take()
        {
            self.return_task(task);
        }
    }

    /// Sends a task back to the main thread, which frees it.
    fn return_task(&mut self, task: Box<LogTask>) {
        let pointer = Box::into_raw(task).expose_provenance().to_ne_bytes();
        let _ = self.done.write_all(&pointer);
    }
}

#[cfg(test)]
mod tests {
    use super::lines::tests::read;
    use super::*;

    #[test]
    fn a_log_is_not_written_through_a_link() {
        let dir = tempfile::tempdir().expect("tempdir");
        std::os::unix::fs::symlink("/dev/null", dir.path().join("log")).expect("link");
        let path = dir.path().join("log").to_string_lossy().into_owned();
        let a = pipe2(OFlag::O_CLOEXEC).expect("pipe").0;
        let b = pipe2(OFlag::O_CLOEXEC).expect("pipe").0;
        let opened = LogTask::open(1, &LogSpec { path, ..LogSpec::default() }, Some([a, b]));
        assert_eq!(opened.expect_err("a link").raw_os_error(), Some(libc::ELOOP));
    }

    #[test]
    fn a_tap_gets_all_output_that_comes_after_it() {
        let dir = tempfile::tempdir().expect("tempdir");
        let spec = LogSpec { path: dir.path().join("log").to_string_lossy().into_owned(), ..LogSpec::default() };
        let mut logger = Logger::start().expect("start");
        let pipe = || pipe2(OFlag::O_CLOEXEC).expect("pipe");
        for id in 0..500 {
            let (from_container, out) = pipe();
            let (from_tap, tap) = pipe();
            logger.add(LogTask::open(id, &spec, Some([from_container, pipe().0])).expect("open")).expect("add");

            let mut out = File::from(out);
            out.write_all(b"before\n").expect("write");
            logger.tap(id, [tap, pipe().1]).expect("tap");
            out.write_all(b"after\n").expect("write");
            drop(out);

            let seen = io::read_to_string(File::from(from_tap)).expect("read");
            assert!(seen.ends_with("after\n"), "task {id}: {seen:?}");
            while logger.next_done().is_some() {}
        }
    }

    #[test]
    fn the_log_thread_writes_output_and_returns_its_resources() {
        let dir = tempfile::tempdir().expect("tempdir");
        let mut logger = Logger::start().expect("start");
        let mut writers = Vec::new();
        for id in 0..5 {
            let path = dir.path().join(format!("log-{id}")).to_string_lossy().into_owned();
            let (a, out) = pipe2(OFlag::O_CLOEXEC).expect("pipe");
            let (b, err) = pipe2(OFlag::O_CLOEXEC).expect("pipe");
            logger
                .add(LogTask::open(id, &LogSpec { path, ..LogSpec::default() }, Some([a, b])).expect("open"))
                .expect("add");
            writers.push((File::from(out), File::from(err)));
        }

        for (number, (out, err)) in writers.iter_mut().enumerate() {
            out.write_all(format!("out {number}\n").as_bytes()).expect("write");
            err.write_all(format!("err {number}\n").as_bytes()).expect("write");
        }

        drop(writers);
        let mut done = Vec::new();
        while done.len() < 5 {
            let mut poll = [nix::poll::PollFd::new(logger.done().as_fd(), nix::poll::PollFlags::POLLIN)];
            assert_eq!(nix::poll::poll(&mut poll, 10_000_u16).expect("poll"), 1, "only {done:?} came back");
            done.extend(logger.next_done());
        }

        done.sort_unstable();
        assert_eq!(done, [0, 1, 2, 3, 4]);
        for id in 0..5 {
            let mut log = read(dir.path(), &format!("log-{id}"));
            log.sort();
            assert_eq!(log, [format!("stderr F err {id}"), format!("stdout F out {id}")]);
        }
    }
}
