//! Copies a container's output to attached users. Each user has a pipe per stream, a *tap*. This code runs on the log
//! thread of the pod supervisor (shim), which must not allocate memory (`logs/mod.rs` says why).
//!
//! A tap can exist from the container's start, before anybody has attached. Such a tap buffers the output for the
//! *first client*, who would otherwise miss the first lines.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicU8, Ordering};

use nix::poll::{PollFd, PollFlags, poll};

use crate::supervisor::now_ms;
use crate::sys;

/// The non-blocking write end of an attached user's pipe.
#[derive(Debug)]
pub struct Tap {
    pipe: File,
    /// Whether the user reads too slowly and has lost output. Such a user gets no more output until the pipe is empty.
    lags: bool,
}

impl Tap {
    /// A new user, who gets the output from now on.
    pub fn new(pipe: File) -> Self {
        Self { pipe, lags: false }
    }
}

/// Whether a container's output is buffered for its first client. The main thread and the log thread share this value.
#[derive(Debug, Default)]
pub struct FirstClient(AtomicU8);

impl FirstClient {
    /// The client has attached, or no output is buffered.
    const INACTIVE: u8 = 0;
    /// Output is buffered until the pipe is full.
    const BUFFERING: u8 = 1;
    /// As [`Self::BUFFERING`], but the container blocks when the pipe is full.
    const BLOCKING: u8 = 2;
    /// The pipe was full, and output was lost.
    const OVERFLOWED: u8 = 3;

    /// Starts buffering output. With `blocks_when_full`, the container blocks when the pipe is full.
    pub fn start_buffering(&self, blocks_when_full: bool) {
        self.0.store(if blocks_when_full { Self::BLOCKING } else { Self::BUFFERING }, Ordering::Relaxed);
    }

    /// Stops buffering output. Returns whether all output since the container's start is in the pipe.
    pub fn stop_buffering(&self) -> bool {
        matches!(self.0.swap(Self::INACTIVE, Ordering::Relaxed), Self::BUFFERING | Self::BLOCKING)
    }

    fn is_blocking(&self) -> bool {
        self.0.load(Ordering::Relaxed) == Self::BLOCKING
    }

    /// Records that output is lost.
    fn record_loss(&self) {
        // The exchange fails if the client has just attached. The client then counts as an ordinary slow one.
        let _ = self.0.compare_exchange(Self::BUFFERING, Self::OVERFLOWED, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Sends the bytes to all attached users, and removes those who have disconnected. Waits for slow users, at most
/// `timeout_ms` in total. In the state [`FirstClient::BLOCKING`] the wait has no limit.
pub fn copy_to_all(taps: &mut [Option<Tap>], bytes: &[u8], timeout_ms: u64, first_client: &FirstClient) {
    let mut deadline_ms = None;
    for slot in taps {
        let Some(tap) = slot else { continue };
        tap.lags = tap.lags && sys::unread_bytes(tap.pipe.as_fd()).is_ok_and(|unread| unread > 0);
        if !tap.lags && !copy_to(tap, bytes, timeout_ms, &mut deadline_ms, first_client) {
            *slot = None;
        }
    }
}

/// Sends the bytes to one user. Returns false if the user has disconnected.
fn copy_to(
    tap: &mut Tap,
    mut bytes: &[u8],
    timeout_ms: u64,
    deadline_ms: &mut Option<u64>,
    first_client: &FirstClient,
) -> bool {
    while !bytes.is_empty() {
        match tap.pipe.write(bytes) {
            Ok(count) => bytes = bytes.get(count..).unwrap_or(&[]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                let now_ms = now_ms();
                let left_ms = deadline_ms.get_or_insert(now_ms + timeout_ms).saturating_sub(now_ms);
                let mut fds = [PollFd::new(tap.pipe.as_fd(), PollFlags::POLLOUT)];
                let ready = left_ms > 0 && poll(&mut fds, u16::try_from(left_ms).unwrap_or(u16::MAX)) != Ok(0);
                if !ready && first_client.is_blocking() {
                    *deadline_ms = None;
                } else if !ready {
                    first_client.record_loss();
                    tap.lags = true;
                    return true;
                }
            }
            Err(_) => return false,
        }
    }

    true
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use nix::fcntl::OFlag;
    use nix::unistd::pipe2;

    use super::*;

    fn pipe() -> (File, Option<Tap>) {
        let (read, write) = pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).expect("pipe");
        (read.into(), Some(Tap::new(write.into())))
    }

    fn read(file: &mut File) -> usize {
        let mut all = vec![0; 1 << 20];
        let mut count = 0;
        while let Ok(got @ 1..) = file.read(&mut all) {
            count += got;
        }
        count
    }

    #[test]
    fn a_lagging_reader_loses_output_until_it_catches_up() {
        let ((mut slow, a), (mut quick, b), (gone, c)) = (pipe(), pipe(), pipe());
        let mut taps = [a, b, c, None];
        drop(gone);
        let chunk = [b'x'; 32 << 10];
        let mut got = 0;
        for _ in 0..10 {
            copy_to_all(&mut taps, &chunk, 1, &FirstClient::default());
            got += read(&mut quick);
        }

        assert_eq!(got, 10 * chunk.len(), "one that reads gets all");
        assert!(taps[2].is_none(), "nobody reads there");
        assert!(taps[0].as_ref().expect("still there").lags);
        assert_eq!(read(&mut slow), 64 << 10, "what its pipe holds");

        copy_to_all(&mut taps, b"again", 1, &FirstClient::default());
        assert_eq!(read(&mut slow), 5);
    }

    #[test]
    fn output_is_kept_for_the_first_client_and_a_needed_one_is_waited_for() {
        let chunk = [b'x'; 100 << 10];
        let (mut client, tap) = pipe();
        let first = FirstClient::default();
        first.start_buffering(false);
        let mut taps = [tap];
        copy_to_all(&mut taps, b"short", 1, &first);
        assert!(first.stop_buffering(), "all is there");
        assert_eq!(read(&mut client), 5);
        first.start_buffering(false);
        copy_to_all(&mut taps, &chunk, 1, &first);
        assert!(!first.stop_buffering(), "the pipe had no room for all");
        assert_eq!(read(&mut client), 64 << 10);

        first.start_buffering(true);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| copy_to_all(&mut taps, &chunk, 1, &first));
            let mut got = 0;
            while got < chunk.len() {
                got += read(&mut client);
            }
            writer.join().expect("it ends");
        });
        assert!(first.stop_buffering(), "nothing was lost");
        first.start_buffering(true);
        drop(client);
        copy_to_all(&mut taps, &chunk, 1, &first);
        assert!(taps[0].is_none(), "nobody is waited for whose end is closed");
    }
}
