//! Implements exec in the pod supervisor (shim): runs commands in running containers, and copies their input and
//! output.
//!
//! Each command has its own connection from the node agent, the *client*. An [`ExecSession`] is the state of that
//! connection. A user who is attached to a container's main process has a session too. A client *has capacity* while
//! its queue of unsent responses is below a limit.
//!
//! `Refused` is the error response to the agent. `or_node_error` blames a failed step on the node rather than the
//! container.

use std::os::fd::{AsFd, OwnedFd};

use minipod_podshim::protocol::{
    ContainerSpec, Empty, Exec, ExecInput, ExecOutput, Fault, Input, MAX_DATA_BYTES, Output, Refused, ResponseKind,
    Window,
};
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::CloneFlags;
use nix::sys::epoll::{Epoll, EpollEvent, EpollFlags};

use super::children::Role;
use super::container::Container;
use super::drain::{Drain, DrainLimits, OutputState};
use super::sandbox::{Explain as _, cgroup_refused, open_dev_null};
use super::{RequestId, Supervisor, Token, now_ms, refused};
use crate::child::report::{Context as _, Reporter, SetupError};
use crate::child::users::node_id;
use crate::child::{self, ChildContext, ExecChild, Stdio};
use crate::client::{Client, ExecSession};
use crate::terminal;

/// If a process does not read its input, this many bytes are buffered for it. After that, the supervisor reads no more
/// from the connection.
const MAX_WAITING_INPUT_BYTES: usize = 256 << 10;
/// The character (Ctrl-D) that signals EOF on a terminal.
pub(super) const END_OF_TRANSMISSION: u8 = 4;
/// How long to wait for the rest of an exited command's output. Its own output is available at once, so only other
/// processes that keep the pipe open can cause a wait.
const DRAIN_LIMITS: DrainLimits = DrainLimits { idle_ms: 500, held_ms: 5_000 };

impl ExecSession {
    /// A session whose process has not started yet.
    pub fn new(
        (pid, request): (u32, u64),
        (outputs, input): ([Option<OwnedFd>; 2], Option<OwnedFd>),
        terminal: bool,
    ) -> Self {
        Self {
            pid,
            request,
            started: false,
            outputs,
            input,
            waiting_input: Vec::new(),
            input_ends: false,
            exited: None,
            drain: None,
            read_bytes: 0,
            cgroup: None,
            attached: None,
            is_detached: false,
            terminal,
            watched: [false; 2],
            input_watched: false,
        }
    }

    /// Whether the buffer for the process's input is below its limit.
    pub fn has_input_capacity(&self) -> bool {
        self.waiting_input.len() < MAX_WAITING_INPUT_BYTES
    }

    fn output_state(&self) -> OutputState {
        OutputState { bytes: self.read_bytes, held_open: self.outputs.iter().flatten().any(|pipe| !is_hung_up(pipe)) }
    }

    /// Tells epoll to stop watching the process's streams. Closing them is not enough: the supervisor keeps a copy of a
    /// container's stdin, so epoll would report events for that stream forever.
    pub fn unwatch(&self, epoll: &Epoll) {
        let outputs =
            self.outputs.iter().zip(self.watched).filter_map(|(pipe, watched)| pipe.as_ref().filter(|_| watched));
        let input = self.input.as_ref().filter(|_| self.input_watched);
        for stream in outputs.chain(input) {
            let _ = epoll.delete(stream);
        }
    }

    /// Records that the process has exited.
    pub fn ended(&mut self, code: i32, limits: DrainLimits) {
        self.exited = Some(code);
        self.drain = Some(Drain::begin(limits, self.output_state(), now_ms()));
    }

    fn is_over(&mut self, has_capacity: bool, now_ms: u64) -> bool {
        if !self.started || self.exited.is_none() {
            return false;
        }

        let output_state = self.output_state();
        match &mut self.drain {
            _ if self.outputs.iter().all(Option::is_none) => true,
            Some(drain) if !has_capacity => {
                drain.wait_for_reader(now_ms);
                false
            }
            Some(drain) => drain.is_over(output_state, now_ms),
            None => true,
        }
    }
}

/// The time at which to stop waiting for the output of an exited process. While the client reads slowly there is no
/// such time, because the output must not be lost.
pub(super) fn deadline_ms(client: &Client) -> Option<u64> {
    let exec = client.exec.as_ref().filter(|_| client.has_capacity())?;
    exec.drain.as_ref().map(Drain::deadline_ms)
}

/// Whether no process can write to the pipe any more. Written data may still be unread.
fn is_hung_up(pipe: &OwnedFd) -> bool {
    let mut fds = [PollFd::new(pipe.as_fd(), PollFlags::empty())];
    let result = poll(&mut fds, PollTimeout::ZERO);
    result.is_ok() && fds.iter().any(|fd| fd.revents().is_some_and(|seen| seen.contains(PollFlags::POLLHUP)))
}

impl Supervisor {
    pub(super) fn exec(&mut self, request_id: RequestId, exec: &Exec) {
        let session = self.try_exec(request_id, exec);
        self.begin_session(request_id, session);
    }

    /// Gives a client the session that it has requested, and returns the PID of the session's process. If
    /// `session` is an error, sends it as the client's last response and returns `None`.
    pub(super) fn begin_session(
        &mut self,
        request_id: RequestId,
        session: Result<ExecSession, Refused>,
    ) -> Option<u32> {
        match session {
            Ok(session) => {
                let pid = session.pid;
                if let Some(client) = self.clients.get_mut(&request_id.client) {
                    client.exec = Some(session);
                }
                Some(pid)
            }
            Err(refused) => {
                self.refuse(request_id, refused);
                if let Some(client) = self.clients.get_mut(&request_id.client) {
                    client.finishing = true;
                }
                None
            }
        }
    }

    fn try_exec(&mut self, request_id: RequestId, exec: &Exec) -> Result<ExecSession, Refused> {
        let refusal = |why: &str| refused("run a program in container", &exec.name, Fault::Request).because(why);
        if !self.clients.get(&request_id.client).is_some_and(Client::can_begin_session) {
            return Err(refusal("the connection serves something else"));
        }

        let known =
            self.containers.get(&exec.name).filter(|known| known.attempt() == exec.attempt && known.is_running());
        let container = known.filter(|_| self.stopping.is_none()).ok_or_else(|| refusal("it is not running"))?;
        let cgroup = container.cgroup().clone();
        let cgroup_files = cgroup.join_files_beside(container.pid()).map_err(|error| cgroup_refused(&error))?;
        let spec = spec_for_command(container.spec.clone(), exec);
        let init = container.init_fd().map_err(|failure| failure.0)?;
        let session = self.fork_exec(request_id, exec, (spec, init, cgroup_files)).map_err(|failure| failure.0)?;
        Ok(ExecSession { cgroup: Some(cgroup), is_detached: exec.is_detached, ..session })
    }

    fn fork_exec(
        &mut self,
        request_id: RequestId,
        exec: &Exec,
        (spec, init, cgroup_files): (ContainerSpec, OwnedFd, minipod_podshim::cgroup::JoinFiles),
    ) -> Result<ExecSession, SetupError> {
        let (report, reporter) = crate::pipe().or_node_error("make a pipe", "")?;
        let (stdio, ends) = match &exec.terminal {
            _ if exec.is_detached => null_streams()?,
            Some(window) => self.terminal_streams(&spec, *window, exec.stdin)?,
            None => pipe_streams(exec.stdin).or_node_error("make a pipe", "")?,
        };

        let mut env = exec.env.clone();
        if stdio.terminal && !spec.env.iter().chain(&env).any(|pair| pair.starts_with("TERM=")) {
            env.push("TERM=xterm".to_owned());
        }

        let pid_namespace = if self.sandbox.uses_node_pids() {
            None
        } else {
            Some(init.try_clone().or_node_error("copy a descriptor", "")?)
        };
        let mut namespaces = CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWCGROUP | self.sandbox.shared_namespaces();
        let range = self.sandbox.id_range();
        if range.is_some() {
            namespaces |= CloneFlags::CLONE_NEWUSER;
        }

        let common = ChildContext { cgroup_files, stdio, reporter: Reporter(reporter.into()) };
        let pid = self.in_pid_namespace_of(pid_namespace, |this| {
            this.fork(Role::Exec(request_id.client), CloneFlags::empty(), common, report, |common| {
                let argv = &exec.argv;
                let env = &env;
                let is_probe = exec.is_probe;
                let child = ExecChild { spec: &spec, argv, env, init: init.as_fd(), namespaces, range, is_probe };
                child::exec(&child, common)
            })
        })?;
        Ok(ExecSession::new((pid, request_id.request), (ends.outputs, ends.input), exec.terminal.is_some()))
    }

    /// Creates a terminal in the container's own devpts, so that processes in the container find it under its name.
    fn terminal_streams(
        &self,
        spec: &ContainerSpec,
        window: Window,
        stdin: bool,
    ) -> Result<(Stdio, SupervisorEnds), SetupError> {
        let container = self.containers.get(&spec.name);
        let owner = spec.user.as_ref().map_or(0, |user| user.uid);
        let owner = node_id(self.sandbox.id_range().as_ref(), owner)?;
        let pid = container.map_or(0, Container::pid);
        let (master, terminal) = terminal::open_in(pid, owner, window)?;
        let copy = |fd: &OwnedFd| fd.try_clone().or_node_error("copy a descriptor", "");
        let input = if stdin { Some(copy(&master)?) } else { None };
        let stdin = copy(&terminal)?;
        let stdout = copy(&terminal)?;
        let stdio = Stdio { stdin, stdout, stderr: terminal, terminal: true };
        Ok((stdio, SupervisorEnds { outputs: [Some(master), None], input }))
    }

    /// Called when the process of the connection `number` has started, or has failed to start.
    pub(super) fn exec_started(&mut self, number: u64, failed: Option<Refused>) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        let Some(session) = &mut client.exec else { return };
        let request = session.request;
        match failed {
            Some(failed) => {
                client.respond(request, ResponseKind::Refused(failed));
                client.finishing = true;
                client.exec = None;
            }
            None => {
                session.started = true;
                let pid = session.pid;
                client.respond(request, started_response(pid));
            }
        }
    }

    pub(super) fn read_output(&mut self, number: u64, stream_index: usize) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        let has_capacity = client.has_capacity();
        let Some(session) = &mut client.exec else { return };
        let request = session.request;
        let (Some(slot), Some(watched)) =
            (session.outputs.get_mut(stream_index), session.watched.get_mut(stream_index))
        else {
            return;
        };

        let Some(pipe) = slot else { return };
        if !has_capacity {
            // The client is slow, so the process must wait. `update_exec_interest` watches the pipe again when the
            // client has capacity.
            let _ = self.epoll.delete(&*pipe);
            *watched = false;
            return;
        }

        let mut data = vec![0; MAX_DATA_BYTES];
        match nix::unistd::read(&*pipe, &mut data) {
            Ok(count) if count > 0 => {
                session.read_bytes += count as u64;
                data.truncate(count);
                data.shrink_to_fit();
                client.respond(
                    request,
                    output_response(if stream_index == 0 { Output::Stdout(data) } else { Output::Stderr(data) }),
                );
            }
            Err(Errno::EAGAIN | Errno::EINTR) => {}
            _ => {
                let _ = self.epoll.delete(&*pipe);
                *slot = None;
            }
        }
    }

    /// Tells epoll which streams to watch: outputs while the client keeps up, and stdin while there is data for it.
    pub(super) fn update_exec_interest(&mut self, number: u64) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        let has_capacity = client.has_capacity();
        let Some(session) = client.exec.as_mut().filter(|session| session.started) else { return };
        for (stream_index, (pipe, watched)) in session.outputs.iter().zip(&mut session.watched).enumerate() {
            if let Some(pipe) = pipe
                && has_capacity
                && !*watched
            {
                let event = EpollEvent::new(EpollFlags::EPOLLIN, Token::Output(number, stream_index).pack());
                *watched = self.epoll.add(pipe, event).is_ok();
            }
        }

        let Some(input) = &session.input else { return };
        let has_input = !session.waiting_input.is_empty();
        if has_input && !session.input_watched {
            let event = EpollEvent::new(EpollFlags::EPOLLOUT, Token::Input(number).pack());
            session.input_watched = self.epoll.add(input, event).is_ok();
        } else if !has_input && session.input_watched {
            let _ = self.epoll.delete(input);
            session.input_watched = false;
        }
    }

    pub(super) fn exec_input(&mut self, request_id: RequestId, input: ExecInput) {
        let attached = self.clients.get(&request_id.client).and_then(|client| client.exec.as_ref()?.attached.clone());
        let may_end_input =
            attached.as_ref().is_none_or(|name| self.containers.get(name).is_some_and(|c| c.spec.stdin_once));
        if let (Some(name), Some(Input::Resize(window))) = (&attached, &input.input) {
            return self.resize_terminal(name, *window);
        }

        let Some(session) = self.clients.get_mut(&request_id.client).and_then(|client| client.exec.as_mut()) else {
            return;
        };
        match input.input {
            Some(Input::Stdin(data)) if session.input.is_some() => session.waiting_input.extend_from_slice(&data),
            Some(Input::StdinClosed(_)) if !session.input_ends => {
                session.input_ends = true;
                if session.terminal && session.input.is_some() && may_end_input {
                    // A terminal cannot be half-closed, so send Ctrl-D.
                    session.waiting_input.push(END_OF_TRANSMISSION);
                }
            }
            Some(Input::Signal(signal)) if attached.is_none() => {
                if let Some(child) = self.children.get(&session.pid) {
                    let _ = child.pidfd.signal(signal);
                }
            }
            Some(Input::Resize(window)) => {
                if let (true, [Some(master), _]) = (session.terminal, &session.outputs) {
                    // An error means that the terminal has just been closed, so its size does not matter.
                    let _ = terminal::resize(master.as_fd(), window);
                }
            }
            Some(Input::Stdin(_) | Input::StdinClosed(_) | Input::Signal(_)) | None => {}
        }

        self.write_input(request_id.client);
    }

    pub(super) fn write_input(&mut self, number: u64) {
        let Some(session) = self.clients.get_mut(&number).and_then(|client| client.exec.as_mut()) else { return };
        let Some(input) = &session.input else { return };
        let mut written = 0;
        let open = loop {
            let Some(rest) = session.waiting_input.get(written..).filter(|rest| !rest.is_empty()) else { break true };
            match nix::unistd::write(input, rest) {
                Ok(count) => written += count,
                Err(Errno::EINTR) => {}
                Err(errno) => break errno == Errno::EAGAIN,
            }
        };

        session.waiting_input.drain(..written);
        if !open || (session.input_ends && session.waiting_input.is_empty()) {
            if session.input_watched {
                let _ = self.epoll.delete(input);
            }

            // The process reads no more input. Discard the buffered data and ignore later input.
            (session.input, session.input_watched) = (None, false);
            session.waiting_input = Vec::new();
            if let Some(name) = session.attached.clone().filter(|_| session.input_ends && session.exited.is_none()) {
                let request = session.request;
                self.release_stdin(&name, true);
                let stays_open = self.containers.get(&name).is_some_and(|container| !container.spec.stdin_once);
                if let Some(client) = self.clients.get_mut(&number).filter(|_| stays_open) {
                    client.respond(request, ResponseKind::Done(Empty {}));
                }
            }
        }
    }

    pub(super) fn exec_exited(&mut self, number: u64, code: i32) {
        if let Some(session) = self.clients.get_mut(&number).and_then(|client| client.exec.as_mut()) {
            session.ended(code, DRAIN_LIMITS);
        }
    }

    /// Reports the exits of processes whose output was completely sent. If other processes keep a pipe open for too
    /// long, reports the exit without waiting for more output.
    pub(super) fn finish_drained_execs(&mut self, now_ms: u64) {
        for client in self.clients.values_mut() {
            let has_capacity = client.has_capacity();
            let Some(session) = client.exec.as_mut() else { continue };
            if !session.is_over(has_capacity, now_ms) {
                continue;
            }

            session.unwatch(&self.epoll);
            let request = session.request;
            let code = session.exited.unwrap_or(0);
            client.exec = None;
            client.respond(request, output_response(Output::Exited(code)));
            client.finishing = true;
        }
    }
}

/// The supervisor's ends of a process's streams.
struct SupervisorEnds {
    outputs: [Option<OwnedFd>; 2],
    input: Option<OwnedFd>,
}

/// Gives a container's spec the user and the working directory of a command, and removes the variables that the command
/// sets itself.
fn spec_for_command(mut spec: ContainerSpec, exec: &Exec) -> ContainerSpec {
    if exec.user.is_some() {
        spec.user.clone_from(&exec.user);
        if spec.has_default_home {
            spec.env.retain(|pair| variable_name(pair) != "HOME");
            spec.env.push(format!("HOME={}", exec.home));
        }
    }
    if !exec.cwd.is_empty() {
        spec.cwd.clone_from(&exec.cwd);
    }

    spec.env.retain(|pair| exec.env.iter().all(|own| variable_name(own) != variable_name(pair)));
    spec
}

fn variable_name(pair: &str) -> &str {
    pair.split_once('=').map_or(pair, |(name, _)| name)
}

fn null_streams() -> Result<(Stdio, SupervisorEnds), SetupError> {
    let stdio = Stdio { stdin: open_dev_null()?, stdout: open_dev_null()?, stderr: open_dev_null()?, terminal: false };
    Ok((stdio, SupervisorEnds { outputs: [None, None], input: None }))
}

fn pipe_streams(with_input: bool) -> std::io::Result<(Stdio, SupervisorEnds)> {
    let ((out, stdout), (err, stderr)) = (crate::pipe()?, crate::pipe()?);
    let (stdin, input) = if with_input {
        let (read, write) = nix::unistd::pipe2(OFlag::O_CLOEXEC)?;
        fcntl(write.as_fd(), FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        (read, Some(write))
    } else {
        (open_dev_null().map_err(|failure| std::io::Error::from_raw_os_error(failure.0.errno))?, None)
    };
    let stdio = Stdio { stdin, stdout, stderr, terminal: false };
    Ok((stdio, SupervisorEnds { outputs: [Some(out), Some(err)], input }))
}

/// The response that a process has started.
pub(super) fn started_response(pid: u32) -> ResponseKind {
    output_response(Output::Started(pid))
}

fn output_response(output: Output) -> ResponseKind {
    ResponseKind::ExecOutput(ExecOutput { output: Some(output) })
}
