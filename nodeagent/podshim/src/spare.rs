//! A *supervisor* is the process that runs the containers of one pod. A *spare* is a supervisor that the node agent
//! starts before there is a pod, so that the next pod need not wait for the process to start.
//!
//! The spare's stdin is a socket to the agent. The agent sends the command line and the file descriptors of a pod
//! through this socket, and from then on the spare is that pod's supervisor. If the agent dies before it has sent a
//! pod, the spare exits too.

use std::fs::File;
use std::io::{Seek as _, SeekFrom, Write as _};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;

use minipod_podshim::assignment::{MAX_BYTES, READY, SPARE, decode};
use minipod_podshim::fd_passing;
use nix::sys::socket::MsgFlags;

use crate::{Args, Inherited, parse, release_standard_streams, take_descriptor};

/// Whether the command line selects spare mode. The other arguments must be blank: they only reserve memory for a pod's
/// command line, see [`set_command_line`].
pub fn is_spare(words: &[String]) -> bool {
    words.first().is_some_and(|word| word == SPARE) && words.iter().skip(1).all(|word| word.trim().is_empty())
}

/// Waits for a pod. Returns `None` if the agent has exited. `network` is a network namespace that the spare has
/// prepared. The agent gets it at once, so that it can set up the pod's network in parallel with the rest of the pod's
/// start. Pods with `hostNetwork` or with a user namespace do not use it.
///
/// # Errors
/// If stdin is not a socket, or the received message does not describe a pod.
pub fn wait_for_pod(network: Option<BorrowedFd<'_>>) -> Result<Option<(Args, Inherited)>, String> {
    if let Err(error) = set_command_line(&[SPARE.to_owned()]) {
        // A failure only leaves the blank arguments visible in `ps`.
        log_error!("hide the place of a pod's command line: {error}");
    }

    let socket = take_descriptor(std::io::stdin().as_fd(), "take the agent's socket")?;
    release_standard_streams()?;
    let network: Vec<BorrowedFd<'_>> = network.into_iter().collect();
    fd_passing::send(&socket, &[READY], &network).map_err(|errno| format!("tell the agent: {errno}"))?;
    let Some((words, descriptors)) = receive(&socket.into()).map_err(|error| format!("wait for a pod: {error}"))?
    else {
        return Ok(None);
    };

    let [listener, lock, error_file] =
        <[OwnedFd; 3]>::try_from(descriptors).map_err(|got| format!("a pod came with {} descriptors", got.len()))?;
    nix::unistd::dup2_stderr(&error_file).map_err(|errno| format!("take stderr: {errno}"))?;
    let args = parse(words.iter().cloned())?;
    if let Err(error) = set_command_line(&words) {
        // A failure only leaves the wrong command line in `ps`.
        log_error!("show the pod in the list of processes: {error}");
    }

    Ok(Some((args, Inherited::of(UnixListener::from(listener), File::from(lock))?)))
}

type Assignment = (Vec<String>, Vec<OwnedFd>);

fn receive(socket: &OwnedFd) -> nix::Result<Option<Assignment>> {
    let mut bytes = [0; MAX_BYTES];
    let (count, descriptors) = fd_passing::receive(socket, &mut bytes, MsgFlags::empty())?;
    Ok((count > 0).then(|| (decode(bytes.get(..count).unwrap_or(&[])), descriptors)))
}

/// Overwrites this process's arguments with `words`, for example so that `ps` shows which pod the supervisor belongs
/// to. If the new command line is longer than the original, it is truncated.
pub fn set_command_line(words: &[String]) -> std::io::Result<()> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let malformed =
        || std::io::Error::new(std::io::ErrorKind::InvalidData, "/proc/self/stat has no place of the arguments");
    let (start, end) = argument_memory(&stat).ok_or_else(malformed)?;
    let name = std::env::args().next().unwrap_or_default();
    let size = usize::try_from(end.saturating_sub(start)).unwrap_or(0);
    let mut memory = File::options().write(true).open("/proc/self/mem")?;
    memory.seek(SeekFrom::Start(start))?;
    memory.write_all(&command_line(&name, words, size))
}

/// Reads the fields `arg_start` and `arg_end` of proc_pid_stat(5).
fn argument_memory(stat: &str) -> Option<(u64, u64)> {
    // The command name is in parentheses and may contain spaces.
    let (_, fields) = stat.rsplit_once(") ")?;
    // The first of the remaining fields is field 3, and `arg_start` is field 48.
    let mut fields = fields.split(' ').skip(48 - 3).map(|field| field.trim().parse::<u64>());
    fields.next()?.ok().zip(fields.next()?.ok())
}

/// Encodes the command line as the kernel does, in exactly `size` bytes. The last byte is zero.
fn command_line(name: &str, words: &[String], size: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size);
    for word in std::iter::once(name).chain(words.iter().map(String::as_str)) {
        bytes.extend_from_slice(word.as_bytes());
        bytes.push(0);
    }

    bytes.resize(size, 0);
    if let Some(last) = bytes.last_mut() {
        *last = 0;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_argument_selects_spare_mode() {
        let asks = |words: &[&str]| is_spare(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>());
        assert!(asks(&["--spare"]) && asks(&["--spare", "     "]));
        assert!(!asks(&[]) && !asks(&["--dir", "--spare"]) && !asks(&["--spare", "--dir"]));
    }

    #[test]
    fn arguments_are_found_whatever_the_program_is_called() {
        let fields = (3..=52).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
        assert_eq!(argument_memory(&format!("7 (a) b) {fields}\n")), Some((48, 49)));
        assert_eq!(argument_memory("7 (a) S 1 2"), None);
        let own = std::fs::read_to_string("/proc/self/stat").expect("own stat");
        let (start, end) = argument_memory(&own).expect("of this process");
        let line = std::fs::read("/proc/self/cmdline").expect("own command line");
        assert_eq!(usize::try_from(end - start).ok(), Some(line.len()));
    }

    #[test]
    fn a_command_line_fills_its_buffer() {
        let words = ["--uid".to_owned(), "u1".to_owned()];
        assert_eq!(command_line("shim", &words, 20), b"shim\0--uid\0u1\0\0\0\0\0\0\0");
        assert_eq!(command_line("shim", &words, 9), b"shim\0--u\0");
        assert_eq!(command_line("shim", &words, 0), b"");
    }
}
