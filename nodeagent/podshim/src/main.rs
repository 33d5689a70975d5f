//! `minipod-podshim`: the supervisor (shim) of one pod. It starts the pod's processes, reaps them and writes their
//! logs.
//!
//! The node agent starts the supervisor with the pod's socket as stdin and the locked lock file as stdout (see the
//! agent's `pod/shim/spawn.rs`). The agent can also start it without a pod and assign one later (a *spare*, see
//! `spare.rs`). The supervisor outlives the agent and exits on request. The main thread runs the loop in `supervisor`.
//! A second thread, in `logs`, writes the containers' output. `child` holds the code that a new process runs between
//! clone3 and exec.

#![deny(unsafe_op_in_unsafe_fn)]

#[macro_use]
mod error_log;

mod child;
mod client;
mod journal;
mod logs;
mod prepared;
mod spare;
mod supervisor;
mod sys;
mod tap;
mod terminal;

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::ExitCode;

use nix::fcntl::{FcntlArg, OFlag, fcntl};

use self::prepared::{Namespaces, PreparedResources};

/// The command line that the agent passes.
#[derive(Debug, Default)]
pub struct Args {
    /// The pod's run directory.
    pub dir: PathBuf,
    /// The pod's uid.
    pub uid: String,
    /// Name of the cgroup that holds all pods.
    pub cgroup_root: String,
    /// Path of the infra container's binary.
    pub pause: PathBuf,
}

/// The open files that the agent passes.
#[derive(Debug)]
pub struct Inherited {
    /// The pod's socket, bound and listening.
    pub listener: UnixListener,
    /// The lock file. It stays locked as long as it is open.
    pub lock: File,
}

fn main() -> ExitCode {
    // A supervisor that has panicked must not continue. Release builds abort by themselves, debug builds unwind.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        report(info);
        std::process::abort();
    }));

    let words: Vec<String> = std::env::args().skip(1).collect();
    if matches!(words.as_slice(), [word] if word == "--version" || word == "-V") {
        println!("minipod-podshim {}", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }

    let run = || -> Result<(), String> {
        if words == [child::devices::USER_NAMESPACE_FLAG] {
            return child::devices::send_user_namespace().map_err(|error| format!("make a user namespace: {error}"));
        }

        set_up_process().map_err(|error| format!("set up the process: {error}"))?;
        let (args, inherited, prepared) = if spare::is_spare(&words) {
            let prepared = PreparedResources::create()?;
            let Some((args, inherited)) =
                spare::wait_for_pod(prepared.namespaces.as_ref().and_then(Namespaces::network))?
            else {
                return Ok(());
            };
            (args, inherited, prepared)
        } else {
            (parse(words.into_iter())?, take_inherited()?, PreparedResources::default())
        };
        let mut supervisor = supervisor::Supervisor::new(args, inherited, prepared)?;
        supervisor.run()
    };

    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log_error!("minipod-podshim: {error}");
            ExitCode::FAILURE
        }
    }
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Args, String> {
    const USAGE: &str = "it is started by minipod-nodeagent, with --dir DIR --uid UID --cgroup-root NAME --pause FILE";
    let mut args = Args::default();
    while let Some(flag) = words.next() {
        let value = words.next().ok_or_else(|| format!("{flag} has no value: {USAGE}"))?;
        match flag.as_str() {
            "--dir" => args.dir = value.into(),
            "--uid" => args.uid = value,
            "--cgroup-root" => args.cgroup_root = value,
            "--pause" => args.pause = value.into(),
            _ => return Err(format!("unknown argument {flag:?}: {USAGE}")),
        }
    }

    let plain = |name: &str| !name.is_empty() && !name.contains('/') && name != "." && name != "..";
    if !plain(&args.uid) || !plain(&args.cgroup_root) || !args.dir.is_absolute() || !args.pause.is_absolute() {
        return Err(USAGE.to_owned());
    }
    Ok(args)
}

impl Inherited {
    fn of(listener: UnixListener, lock: File) -> Result<Self, String> {
        listener.local_addr().map_err(|error| format!("what should be the pod's socket is none: {error}"))?;
        listener.set_nonblocking(true).map_err(|error| format!("set up the socket: {error}"))?;
        Ok(Self { listener, lock })
    }
}

/// Takes the socket from stdin and the lock from stdout, and replaces both with `/dev/null`.
fn take_inherited() -> Result<Inherited, String> {
    let socket: OwnedFd = take_descriptor(std::io::stdin().as_fd(), "take the socket")?.into();
    let lock = take_descriptor(std::io::stdout().as_fd(), "take the lock")?;
    release_standard_streams()?;
    Inherited::of(UnixListener::from(socket), lock)
}

/// Duplicates a standard stream with close-on-exec set.
fn take_descriptor(stream: BorrowedFd<'_>, what: &str) -> Result<File, String> {
    fcntl(stream, FcntlArg::F_DUPFD_CLOEXEC(10)).map(sys::file_of).map_err(|errno| format!("{what}: {errno}"))
}

/// Replaces stdin and stdout with `/dev/null`.
fn release_standard_streams() -> Result<(), String> {
    let null = File::options().read(true).write(true).open("/dev/null");
    let null = null.map_err(|error| format!("open /dev/null: {error}"))?;
    nix::unistd::dup2_stdin(&null).map_err(|errno| format!("release stdin: {errno}"))?;
    nix::unistd::dup2_stdout(&null).map_err(|errno| format!("release stdout: {errno}"))
}

/// Sets up this process: it starts its own session (setsid), leaves the agent's working directory, becomes a subreaper,
/// and hides its data in /proc from the containers.
fn set_up_process() -> std::io::Result<()> {
    nix::unistd::setsid()?;
    nix::unistd::chdir("/")?;

    // Block all signals before this process has any children. Writing to a closed pipe then returns an error instead of
    // delivering SIGPIPE.
    nix::sys::signal::SigSet::all().thread_block()?;
    sys::reset_ignored_signals();
    sys::use_one_arena();

    // The binary may be started through a file descriptor. Then the kernel would use the descriptor's number as the
    // process's name.
    nix::sys::prctl::set_name(c"minipod-podshim")?;
    sys::become_subreaper()?;
    sys::forbid_tracing()?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    Ok(())
}

/// Creates a pipe with a non-blocking read end. Returns the read end and the write end.
pub fn pipe() -> std::io::Result<(OwnedFd, OwnedFd)> {
    let (read, write) = nix::unistd::pipe2(OFlag::O_CLOEXEC)?;
    fcntl(read.as_fd(), FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    Ok((read, write))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_checked() {
        let parse = |line: &str| parse(line.split(' ').map(str::to_owned));
        let args = parse("--dir /run/p --uid u-1 --cgroup-root minipod --pause /bin/pause").expect("fine");
        assert_eq!((args.uid.as_str(), args.dir), ("u-1", PathBuf::from("/run/p")));

        for bad in [
            "--dir /run/p",
            "--dir run --uid u --cgroup-root m --pause /p",
            "--dir /run --uid .. --cgroup-root m --pause /p",
            "--dir /run --uid u --cgroup-root a/b --pause /p",
            "--dir /run --uid u --cgroup-root m --pause",
            "--what /run",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
