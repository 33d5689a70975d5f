//! Self-fencing: terminates a pod at its deadline. A pod has a deadline only if it fails over to another node when its
//! node is lost. The node agent renews the deadline in a file as long as it reaches an API server. Soon after the
//! deadline the pod may start on another node. So this process, the pod's supervisor, stops the containers and their
//! sandbox (the shared namespaces) even if the agent is dead.

use std::time::Duration;

use minipod_podshim::cgroup::Cgroups;
use minipod_podshim::deadline::Deadline;
use minipod_podshim::protocol::{Fault, Refused, SandboxPhase};
use nix::errno::Errno;
use nix::sys::epoll::{EpollEvent, EpollFlags};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};

use super::container::Container;
use super::sandbox::Explain as _;
use super::{Supervisor, Token, now_ms, refused};

/// The sandbox's termination message, and the reason for rejecting starts after the deadline.
pub(super) const PASSED: &str = "the pod's deadline has passed";

impl Supervisor {
    /// Sets the timer for a new sandbox. Fails if the deadline has already passed.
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

    /// Handles the timer. If the agent has renewed the deadline, this only sets the timer again. Otherwise it sends
    /// SIGTERM, and SIGKILL once `kill_at_ms` is reached.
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
            self.thaw();
            if now_ms() < deadline.kill_at_ms && self.wake_at(deadline.kill_at_ms).is_ok() {
                return self.containers.values().for_each(Container::terminate);
            }
        }

        self.kill_all();
        self.thaw();
        self.drop_timer();
    }

    /// The pod may be frozen because it was idle, and the agent that would thaw it may be dead.
    fn thaw(&self) {
        if let Ok(cgroups) = Cgroups::detect() {
            cgroups.thaw_pod(&self.args.cgroup_root, &self.args.uid);
        }
    }

    /// Sets the timer. The deadline must also pass while the machine is suspended. A timerfd on `CLOCK_BOOTTIME` counts
    /// that time, whereas an epoll timeout would not.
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
