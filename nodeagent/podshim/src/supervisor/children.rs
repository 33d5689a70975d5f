//! Creates the supervisor's child processes, reads their reports, and reaps them.
//!
//! The supervisor (shim) is the parent of a pod's processes. Until its exec, a child sends a *report* through a pipe:
//! warnings, and the step of its setup that failed, if any.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::{AsFd, OwnedFd};

use minipod_podshim::process::Pidfd;
use minipod_podshim::protocol::{Refused, take_frame};
use nix::errno::Errno;
use nix::sched::CloneFlags;
use nix::sys::epoll::{EpollEvent, EpollFlags};

use super::{Supervisor, Token};
use crate::child::report::{ChildReport, SetupError, SetupResult};
use crate::child::{self, ChildContext};
use crate::sys::{self, CloneSide};

/// The purpose of a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Role {
    /// The infra container: the process that holds the pod's namespaces.
    Pause,
    /// The main process of a container, by the container's name.
    Container(String),
    /// An exec command, by the number of its connection.
    Exec(u64),
}

/// A child that has not been reaped yet.
#[derive(Debug)]
pub(super) struct Child {
    role: Role,
    pub(super) pidfd: Pidfd,
    /// The child's setup report, until it calls exec.
    report: Option<Report>,
}

/// The setup report of a child that has not called exec yet.
#[derive(Debug)]
struct Report {
    pipe: File,
    bytes: Vec<u8>,
    failed: Option<Refused>,
    warnings: Vec<String>,
}

impl Supervisor {
    /// Creates a child in new `namespaces` that runs `steps`, and returns its PID. `report` is the read end of the
    /// child's report pipe.
    pub(super) fn fork(
        &mut self,
        role: Role,
        namespaces: CloneFlags,
        mut common: ChildContext,
        report: OwnedFd,
        steps: impl FnOnce(&mut ChildContext) -> SetupResult<std::convert::Infallible>,
    ) -> SetupResult<u32> {
        let cgroup = common.cgroup_files.into.take();
        // SAFETY: the only other thread is the log thread. It holds no lock, because it allocates no memory after its
        // start (see `logs`). The child never returns from `child::run`.
        let side = unsafe { sys::clone3(namespaces.bits(), cgroup.as_ref().map(AsFd::as_fd)) };
        match side {
            Ok(CloneSide::Child) => {
                // The lock shows that the supervisor is running. If the supervisor dies, a child must not keep the
                // lock.
                sys::close_in_child(&self.inherited.lock);
                sys::close_in_child(&self.inherited.listener);
                child::run(common, steps)
            }
            Ok(CloneSide::Parent(pid, pidfd)) => {
                let pipe = File::from(report);
                let event = EpollEvent::new(EpollFlags::EPOLLIN, Token::Report(pid).pack());
                let watched = self.epoll.add(&pipe, event);
                let report = Report { pipe, bytes: Vec::new(), failed: None, warnings: Vec::new() };
                let pidfd = Pidfd::from_fd(pidfd);
                if let Err(errno) = watched {
                    let _ = pidfd.signal(libc::SIGKILL);
                    log_error!("watch a child: {errno}");
                }

                self.children.insert(pid, Child { role, pidfd, report: Some(report) });
                Ok(pid)
            }
            Err(errno) => {
                let failure = SetupError::node("make a process", "", errno);
                Err(match errno {
                    Errno::ENOSPC | Errno::EUSERS if namespaces.contains(CloneFlags::CLONE_NEWUSER) => {
                        failure.because("the node allows no more user namespaces (sysctl user.max_user_namespaces)")
                    }
                    Errno::EINVAL if namespaces.contains(CloneFlags::CLONE_NEWUSER) => {
                        failure.because("the node's kernel was built without user namespaces")
                    }
                    Errno::EAGAIN => {
                        failure.because("the pod (--pod-pids-limit) or the node has as many processes as it may have")
                    }
                    _ => failure,
                })
            }
        }
    }

    /// Kills a child that cannot be used and removes its entry. It is later reaped like an orphan.
    pub(super) fn abandon(&mut self, pid: u32) {
        let Some(child) = self.children.remove(&pid) else { return };
        let _ = child.pidfd.signal(libc::SIGKILL);
        if let Some(report) = &child.report {
            let _ = self.epoll.delete(&report.pipe);
        }
    }

    /// Reads the report of a child. The pipe reaches end of file when the child calls exec or dies.
    pub(super) fn read_report(&mut self, pid: u32) {
        let Some(child) = self.children.get_mut(&pid) else { return };
        let Some(report) = &mut child.report else { return };
        let mut chunk = [0; 4096];
        let mut has_hostname = false;
        let is_closed = loop {
            match report.pipe.read(&mut chunk) {
                Ok(0) => break true,
                Ok(count) => report.bytes.extend_from_slice(chunk.get(..count).unwrap_or(&[])),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => break error.kind() != std::io::ErrorKind::WouldBlock,
            }
        };

        while let Ok(Some(message)) = take_frame::<ChildReport>(&mut report.bytes) {
            has_hostname |= message.has_hostname;
            if !message.warning.is_empty() {
                report.warnings.push(message.warning);
            }
            if message.failed.is_some() {
                report.failed = message.failed;
            }
        }

        if has_hostname {
            self.start_waiting_containers();
        }
        if is_closed {
            self.report_ended(pid);
        }
    }

    fn report_ended(&mut self, pid: u32) {
        let Some(child) = self.children.get_mut(&pid) else { return };
        let Some(report) = child.report.take() else { return };
        let _ = self.epoll.delete(&report.pipe);
        match child.role.clone() {
            Role::Pause => self.pause_started(report.failed),
            Role::Container(name) => self.container_started(&name, pid, report.failed, report.warnings),
            Role::Exec(client) => self.exec_started(client, report.failed),
        }
    }

    pub(super) fn reap(&mut self) {
        while let Ok(Some(_)) = self.child_signal.read_signal() {}
        loop {
            let sys::ExitedChild { pid, code, signal } = match sys::reap(false) {
                Ok(Some(ended)) => ended,
                Ok(None) | Err(Errno::ECHILD) => return,
                Err(Errno::EINTR) => continue,
                Err(errno) => {
                    log_error!("wait for children: {errno}");
                    return;
                }
            };

            // The child may have written a report that was not read yet. Its end of the pipe is closed now.
            self.read_report(pid);
            self.report_ended(pid);

            // An orphan that this process has adopted has no entry.
            let Some(child) = self.children.remove(&pid) else { continue };
            match child.role {
                Role::Pause => self.pause_exited(code, signal),
                Role::Container(name) => self.container_exited(&name, pid, code, signal),
                Role::Exec(client) => self.exec_exited(client, code),
            }
        }
    }
}
