//! Handles the supervisor's connections: reads requests, and sends responses and events.
//!
//! The supervisor runs the containers of one pod, and its clients are connections from the node agent. A connection
//! *has capacity* while its queue of unsent responses is below a limit. While a connection has no capacity, the
//! supervisor does not handle its requests (backpressure).

use minipod_podshim::protocol::{Empty, Fault, Refused, RequestKind, ResponseKind};
use nix::sys::epoll::{EpollEvent, EpollFlags};

use super::sandbox::Explain as _;
use super::{RequestId, Supervisor, Token, process_tree, refused};
use crate::client::Client;

/// The maximum number of connections: the agent's main one, and one for each exec or attach session. The supervisor
/// closes additional connections at once.
const MAX_CLIENTS: usize = 128;

impl Supervisor {
    pub(super) fn accept(&mut self) {
        while let Ok((stream, _)) = self.inherited.listener.accept() {
            if self.clients.len() >= MAX_CLIENTS || stream.set_nonblocking(true).is_err() {
                continue;
            }

            let number = self.next_number;
            self.next_number += 1;
            let event = EpollEvent::new(EpollFlags::EPOLLIN, Token::Client(number).pack());
            if self.epoll.add(&stream, event).is_ok() {
                let mut client = Client::new(stream);
                client.interest = EpollFlags::EPOLLIN;
                self.clients.insert(number, client);
            }
        }
    }

    pub(super) fn serve_client(&mut self, number: u64, events: EpollFlags) {
        if let Some(client) = self.clients.get_mut(&number)
            && client.interest.contains(EpollFlags::EPOLLIN)
        {
            client.receive();
        } else if events.intersects(EpollFlags::EPOLLHUP | EpollFlags::EPOLLERR)
            && let Some(client) = self.clients.get_mut(&number)
        {
            // The client disconnected while its input was queued for a process that is not reading. Discard the input.
            client.broken = true;
        }

        self.serve_requests(number);
    }

    fn serve_requests(&mut self, number: u64) {
        loop {
            let Some(client) = self.clients.get_mut(&number) else { return };
            if !client.has_capacity() || client.exec.as_ref().is_some_and(|exec| !exec.has_input_capacity()) {
                return;
            }

            match client.next_request() {
                Ok(Some(request)) => {
                    let request_id = RequestId { client: number, request: request.id };
                    match request.kind {
                        Some(kind) => self.handle_request(request_id, kind),
                        None => self.refuse(request_id, unknown_request()),
                    }
                }
                Ok(None) => return,
                Err(error) => {
                    log_error!("a connection sent what is no request: {error}");
                    return;
                }
            }
        }
    }

    fn handle_request(&mut self, request_id: RequestId, kind: RequestKind) {
        match kind {
            RequestKind::Subscribe(_) => {
                let state = self.state();
                let (_, acknowledged) = self.journal.positions();
                if let Some(client) = self.clients.get_mut(&request_id.client) {
                    client.respond(request_id.request, ResponseKind::State(state));
                    client.subscribed_after = Some(acknowledged);
                }
            }
            RequestKind::State(_) => {
                let state = self.state();
                self.respond(request_id, ResponseKind::State(state));
            }
            RequestKind::CreateSandbox(spec) => self.create_sandbox(request_id, spec),
            RequestKind::Start(spec) => self.start(request_id, *spec),
            RequestKind::Kill(kill) => self.kill(request_id, &kill),
            RequestKind::Stop(_) => self.stop(request_id),
            RequestKind::Acknowledge(sequence) => {
                self.journal.acknowledge(sequence);
                self.state_changed = true;
            }
            RequestKind::Exec(exec) => self.exec(request_id, &exec),
            RequestKind::ExecInput(input) => self.exec_input(request_id, input),
            RequestKind::Attach(attach) => self.attach(request_id, &attach),
            RequestKind::Resize(resize) => self.resize(request_id, &resize),
            RequestKind::Forget(name) => self.forget(request_id, &name),
        }
    }

    pub(super) fn respond(&mut self, request_id: RequestId, kind: ResponseKind) {
        if let Some(client) = self.clients.get_mut(&request_id.client) {
            client.respond(request_id.request, kind);
        }
    }

    pub(super) fn done(&mut self, request_id: RequestId) {
        self.respond(request_id, ResponseKind::Done(Empty {}));
    }

    pub(super) fn refuse(&mut self, request_id: RequestId, refused: Refused) {
        self.respond(request_id, ResponseKind::Refused(refused));
    }

    /// Sends queued data, closes finished connections, and tells epoll what to watch.
    pub(super) fn update_clients(&mut self) {
        let numbers: Vec<u64> = self.clients.keys().copied().collect();
        for number in numbers {
            self.push_events(number);
            let Some(client) = self.clients.get_mut(&number) else { continue };
            client.flush();
            if client.broken || (client.finishing && client.is_flushed()) {
                self.close(number);
                continue;
            }

            // Handle requests that had to wait until the connection had capacity. They were already read from the
            // socket, so epoll does not report them.
            self.serve_requests(number);
            self.update_interest(number);
        }
    }

    pub(super) fn push_events(&mut self, number: u64) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        while let Some(after) = client.subscribed_after
            && client.has_capacity()
            && let Some(event) = self.journal.after(after)
        {
            client.subscribed_after = Some(event.sequence);
            client.respond(0, ResponseKind::Event(event.clone()));
        }
    }

    fn update_interest(&mut self, number: u64) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        let mut interest = EpollFlags::empty();
        if client.has_capacity() && client.exec.as_ref().is_none_or(|exec| exec.has_input_capacity()) {
            interest |= EpollFlags::EPOLLIN;
        }
        if !client.is_flushed() {
            interest |= EpollFlags::EPOLLOUT;
        }

        if interest != client.interest {
            client.interest = interest;
            let mut event = EpollEvent::new(interest, Token::Client(number).pack());
            let _ = self.epoll.modify(&client.stream, &mut event);
        }
        self.update_exec_interest(number);
    }

    fn close(&mut self, number: u64) {
        let Some(client) = self.clients.remove(&number) else { return };
        let _ = self.epoll.delete(&client.stream);
        if self.stopping.is_some() {
            // This may be the last connection that a stopping supervisor waits for.
            self.check_again_in(0);
        }

        if let Some(container) = client.reader_of.as_ref().and_then(|name| self.containers.get_mut(name)) {
            container.release_reader();
            self.check_again_in(0);
        }

        let Some(exec) = &client.exec else { return };
        exec.unwatch(&self.epoll);
        if let Some(name) = &exec.attached {
            // After the container's exit, stdin is left alone: it may already belong to the restarted container.
            if exec.exited.is_none() && exec.input.is_some() && !exec.input_ends {
                self.release_stdin(name, false);
            }
        } else if exec.exited.is_none()
            && !exec.is_detached
            && let Some(child) = self.children.get(&exec.pid)
        {
            // The user has disconnected, so kill the process and everything that it has started.
            if let Some(cgroup) = &exec.cgroup {
                process_tree::kill(exec.pid, cgroup);
            }
            if !exec.started {
                // A new process may not have called setsid yet, so `process_tree::kill` may miss it.
                let _ = child.pidfd.signal(libc::SIGKILL);
            }
        }
    }
}

fn unknown_request() -> Refused {
    refused("understand the request", "", Fault::Request).because("the supervisor is older than the agent")
}
