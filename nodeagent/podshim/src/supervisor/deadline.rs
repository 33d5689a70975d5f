//! Ends the sandbox at the pod's deadline, without the agent's help. The API server starts the pod on another node soon
//! after that time.

use std::time::Duration;

use minipod_podshim::deadline::Deadline;
use minipod_podshim::protocol::{Fault, Refused, SandboxPhase};
use nix::errno::Errno;
use nix::sys::epoll::{EpollEvent, EpollFlags};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};

use super::container::Container;
use super::sandbox::Explain as _;
use super::{Supervisor, Token, now_ms, refused};

/// The reason for the end of the sandbox, and for refusals.
pub(super) const PASSED: &str = "the pod's deadline has passed";

impl Supervisor {
    /// Sets the timer for a new sandbox.
    pub(super) fn watch_deadline(&mut self) -> Result<(), Refused> {
        let refusal = |why: &str| refused("set the deadline", "", Fault::Node).because(why);
        let deadline = Deadline::load(&self.args.dir);
        if deadline.term_at_ms <= now_ms() {
            return Err(refusal(PASSED));
        }
        self.wake_at(deadline.term_at_ms).map_err(|errno| refusal(errno.desc()))
    }

    /// Whether the deadline forbids the start of a container.
    pub(super) fn is_past_deadline(&self) -> bool {
        let is_due = || Deadline::load(&self.args.dir).term_at_ms <= now_ms();
        self.sandbox.is_expired || (self.sandbox.has_deadline() && is_due())
    }

    /// The timer has fired. Waits on if the agent has renewed the deadline, and otherwise sends TERM or KILL.
    pub(super) fn check_deadline(&mut self) {
        if self.sandbox.phase != SandboxPhase::Up || !self.sandbox.has_deadline() {
            return self.drop_timer();
        }
        if !self.sandbox.is_expired {
            let deadline = Deadline::load(&self.args.dir);
            if now_ms() < deadline.term_at_ms && self.wake_at(deadline.term_at_ms).is_ok() {
                return;
            }
            self.sandbox.is_expired = true;
            PASSED.clone_into(&mut self.sandbox.message);
            if now_ms() < deadline.kill_at_ms && self.wake_at(deadline.kill_at_ms).is_ok() {
                return self.containers.values().for_each(Container::terminate);
            }
        }
        self.kill_all();
        self.drop_timer();
    }

    /// Sets the timer. Unlike the time limit of epoll, it also counts the time in which the machine is suspended.
    fn wake_at(&mut self, at_ms: u64) -> Result<(), Errno> {
        let timer = match &mut self.deadline_timer {
            Some(timer) => timer,
            none => {
                let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_CLOEXEC)?;
                self.epoll.add(&timer, EpollEvent::new(EpollFlags::EPOLLIN, Token::Deadline.pack()))?;
                none.insert(timer)
            }
        };
        timer.set(Expiration::OneShot(Duration::from_millis(at_ms).into()), TimerSetTimeFlags::TFD_TIMER_ABSTIME)
    }

    fn drop_timer(&mut self) {
        if let Some(timer) = self.deadline_timer.take() {
            let _ = self.epoll.delete(&timer);
        }
    }
}
