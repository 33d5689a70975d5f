//! Implements attach in the pod supervisor (shim): connects users to the streams of a container's main process. Each
//! user has a connection.
//!
//! The log thread writes a copy of the output to each user's pipes (*taps*). Input goes directly to the container's
//! stdin pipe or terminal. In all other respects, the connection works like an exec session, and closes when the
//! container exits.
//!
//! Users can attach only after the container has started, and would miss its first lines. So for containers with open
//! stdin, pipes buffer the output from the first byte on (the *early output*). The first client gets it if it attaches
//! within [`FIRST_CLIENT_MS`]. A container with `stdin_once` exists for one client: if it exits early, the supervisor
//! waits a moment for that client before it reports the exit.

use std::os::fd::{AsFd as _, OwnedFd};

use minipod_podshim::protocol::{Attach, ContainerSpec, Fault, Refused, Window};

use super::container::Container;
use super::exec::{END_OF_TRANSMISSION, started_response};
use super::sandbox::Explain as _;
use super::{RequestId, Supervisor, now_ms, refused};
use crate::child::report::{SetupError, errno_of};
use crate::client::{Client, ExecSession};
use crate::logs::{LogTask, MAX_TAPS};
use crate::terminal;

/// How long the early output is kept for a client. Clients usually attach a few milliseconds after the start, but a
/// slow network or a busy machine can take longer.
const FIRST_CLIENT_MS: u64 = 10_000;

/// Pipes with all output since the container's start.
#[derive(Debug)]
pub struct EarlyOutput {
    /// The read ends for stdout and stderr. A terminal has no stderr.
    pub outputs: [Option<OwnedFd>; 2],
    /// The time until which the output is kept.
    pub until_ms: u64,
}

impl EarlyOutput {
    /// Makes the container's log `task` copy the output to new pipes. Returns `None` if the container has no open stdin
    /// or the pipes cannot be created. `task` must not have started yet. If the pipes become full, a container with
    /// `stdin_once` blocks. Any other container continues, and the buffered output is lost.
    pub fn keep(task: &mut LogTask, spec: &ContainerSpec) -> Option<Self> {
        if !spec.stdin {
            return None;
        }
        // If the pipes cannot be created, the container still starts. The client then gets only later output.
        let (out, to_out) = pipe().ok()?;
        let err = if spec.terminal.is_some() { None } else { Some(pipe().ok()?) };
        let (err, to_err) = err.unzip();
        task.keep_for_first_client([Some(to_out), to_err], spec.stdin_once);
        Some(Self { outputs: [Some(out), err], until_ms: now_ms() + FIRST_CLIENT_MS })
    }
}

/// Creates a pipe for a copy of one stream.
fn pipe() -> std::io::Result<(OwnedFd, OwnedFd)> {
    let (read, write) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC | nix::fcntl::OFlag::O_NONBLOCK)?;
    crate::sys::set_pipe_size(read.as_fd(), super::container::PIPE_BYTES);
    Ok((read, write))
}

impl Supervisor {
    pub(super) fn attach(&mut self, request_id: RequestId, attach: &Attach) {
        let session = self.try_attach(request_id, attach);
        if let Some(pid) = self.begin_session(request_id, session) {
            self.respond(request_id, started_response(pid));
            if let Some(window) = attach.window {
                self.resize_terminal(&attach.name, window);
            }
        }
    }

    fn try_attach(&mut self, request_id: RequestId, attach: &Attach) -> Result<ExecSession, Refused> {
        let refusal = |why: &str| refused("attach to container", &attach.name, Fault::Request).because(why);
        if !self.clients.get(&request_id.client).is_some_and(Client::can_begin_session) {
            return Err(refusal("the connection serves something else"));
        }

        let attached = |session: &&ExecSession| session.attached.as_ref() == Some(&attach.name);
        if self.clients.values().filter_map(|client| client.exec.as_ref()).filter(attached).count() >= MAX_TAPS {
            return Err(refusal("as many as can be are attached to it already"));
        }

        let has_output = |candidate: &Container| {
            candidate.is_running() || attach.from_start && candidate.exit_code_for_client().is_some()
        };
        let candidate = self.containers.get(&attach.name);
        let candidate = candidate.filter(|candidate| candidate.attempt() == attach.attempt && has_output(candidate));
        let container = candidate.filter(|_| self.stopping.is_none()).ok_or_else(|| refusal("it is not running"))?;
        let copy = |fd: &OwnedFd| {
            fd.try_clone().map_err(|error| SetupError::node("copy a descriptor", "", errno_of(&error)).0)
        };

        // Containers with a terminal always keep its master side in `stdin`, so also check whether the spec allows
        // input.
        let input = container.stdin.as_ref().filter(|_| attach.stdin && container.spec.stdin);
        let input = input.map(copy).transpose()?;
        let exit_code = container.exit_code_for_client();
        let pid = container.pid();
        let log = container.log;
        let terminal = container.spec.terminal.is_some();

        // Only the first client can get the early output. The container must not wait for a second client.
        let is_awaited = attach.from_start && container.spec.waits_for_reader;
        let take_output = if is_awaited { Container::give_output_to_reader } else { Container::take_early_output };
        let early_output = self.containers.get_mut(&attach.name).and_then(take_output);
        if is_awaited
            && early_output.is_some()
            && let Some(client) = self.clients.get_mut(&request_id.client)
        {
            client.reader_of = Some(attach.name.clone());
        }

        let outputs = match early_output.filter(|_| attach.from_start) {
            Some(outputs) => outputs,
            None => self.tap(log).map_err(|error| SetupError::node("copy the output", "", errno_of(&error)).0)?,
        };
        let mut session = ExecSession {
            started: true,
            attached: Some(attach.name.clone()),
            ..ExecSession::new((pid, request_id.request), (outputs, input), terminal)
        };
        if let Some(code) = exit_code {
            session.ended(code, super::container::DRAIN_LIMITS);
        }

        Ok(session)
    }

    /// Creates pipes that get a copy of everything that is logged from now on.
    fn tap(&mut self, log: Option<u64>) -> std::io::Result<[Option<OwnedFd>; 2]> {
        let (Some(log), Some(logger)) = (log, &mut self.logger) else { return Ok([None, None]) };
        let ((out, to_out), (err, to_err)) = (pipe()?, pipe()?);
        logger.tap(log, [to_out, to_err])?;
        Ok([Some(out), Some(err)])
    }

    pub(super) fn resize_terminal(&mut self, name: &str, window: Window) {
        if let Some(container) = self.containers.get(name)
            && container.spec.terminal.is_some()
            && let Some(master) = &container.stdin
        {
            // An error means that the terminal has just been closed, so its size does not matter.
            let _ = terminal::resize(master.as_fd(), window);
        }
    }

    /// Closes the stdin of a container with `stdin_once`, after a user has disconnected or sent EOF. `has_sent_eof`
    /// says whether Ctrl-D was already written to the terminal.
    pub(super) fn release_stdin(&mut self, name: &str, has_sent_eof: bool) {
        let Some(container) = self.containers.get_mut(name).filter(|container| container.spec.stdin_once) else {
            return;
        };
        let Some(input) = (if container.spec.terminal.is_some() { None } else { container.stdin.take() }) else {
            if let Some(master) = container.stdin.as_ref().filter(|_| !has_sent_eof) {
                // A terminal cannot be half-closed, so send Ctrl-D. If the terminal's buffer is full, the character is
                // lost, but the container still has input to read.
                let _ = nix::unistd::write(master, &[END_OF_TRANSMISSION]);
            }
            return;
        };

        drop(input);
        for session in self.clients.values_mut().filter_map(|client| client.exec.as_mut()) {
            if session.attached.as_deref() == Some(name) {
                // This closes the last descriptor of the pipe's end, so epoll also stops watching it.
                (session.input, session.input_watched) = (None, false);
                session.waiting_input = Vec::new();
            }
        }
    }

    /// Records that the main process of a container has exited. Attached users get the exit code after the last output.
    pub(super) fn notify_attached_of_exit(&mut self, name: &str, code: i32) {
        for client in self.clients.values_mut() {
            let mut limits = super::container::DRAIN_LIMITS;
            if client.reader_of.is_some() {
                // The log thread keeps this user's pipes open for as long as the user is slow.
                limits.held_ms = u64::MAX;
            }

            if let Some(session) = &mut client.exec
                && session.attached.as_deref() == Some(name)
                && session.exited.is_none()
            {
                session.ended(code, limits);
            }
        }
    }
}
