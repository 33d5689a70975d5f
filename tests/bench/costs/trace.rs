//! Counts system calls and processes in the output of `strace --follow-forks`, without I/O.

use std::collections::{BTreeMap, BTreeSet};

/// The counts of one daemon, by their part of the result's key.
pub type Counts = BTreeMap<String, f64>;

/// Calls that wait, wake, create threads or manage the heap. Their number depends on how threads are scheduled. Some
/// machines also need a call to read the clock.
const RUNTIME_CALLS: &[&str] = &[
    "brk",
    "clock_gettime",
    "epoll_pwait",
    "epoll_wait",
    "exit",
    "futex",
    "gettid",
    "madvise",
    "mmap",
    "mprotect",
    "munmap",
    "restart_syscall",
    "rseq",
    "rt_sigprocmask",
    "sched_getaffinity",
    "sched_yield",
    "set_robust_list",
    "sigaltstack",
];
/// The data with which tokio wakes a thread through an eventfd.
const WAKE_UP: &str = r#""\1\0\0\0\0\0\0\0", 8"#;
/// How a thread sets its name, and the name of the thread with which `counted.rs` reports allocations.
const SET_NAME: &str = "prctl(PR_SET_NAME";
const REPORTING_THREAD: &str = r#""allocations""#;
const UNFINISHED: &str = " <unfinished ...>";

/// The state of a daemon's trace.
pub struct Trace {
    /// The IDs of the daemon's own threads. All others belong to its descendants.
    own_threads: BTreeSet<u32>,
    reporting_thread: Option<u32>,
    /// The threads of the daemon and its descendants that have not exited.
    live_threads: BTreeSet<u32>,
    /// The first halves of the calls whose lines another thread has interrupted.
    unfinished: BTreeMap<u32, String>,
    /// The finished calls that are not counted yet, with their threads.
    uncounted: Vec<(u32, String)>,
}

impl Trace {
    pub fn new(daemon_pid: u32) -> Trace {
        Trace {
            own_threads: BTreeSet::from([daemon_pid]),
            reporting_thread: None,
            live_threads: BTreeSet::new(),
            unfinished: BTreeMap::new(),
            uncounted: Vec::new(),
        }
    }

    pub fn own_threads(&self) -> impl Iterator<Item = u32> {
        self.own_threads.intersection(&self.live_threads).copied()
    }

    pub fn live_threads(&self) -> impl Iterator<Item = u32> {
        self.live_threads.iter().copied()
    }

    /// Reads the next whole lines of the trace.
    pub fn read(&mut self, lines: &str) {
        for line in lines.lines() {
            let call = self.finished_call(line);
            self.uncounted.extend(call);
        }
    }

    /// Adds the calls that have finished since the last time to `counts`. Keys with a colon break a count down by name.
    pub fn count(&mut self, counts: &mut Counts) {
        let calls = std::mem::take(&mut self.uncounted);

        // A new thread's first calls can finish before the call that has created it.
        for (thread, call) in &calls {
            self.follow_threads(*thread, call);
        }

        for (thread, call) in &calls {
            if self.reporting_thread != Some(*thread) {
                for key in keys_of(call, self.own_threads.contains(thread)) {
                    *counts.entry(key).or_default() += 1.0;
                }
            }
        }
    }

    /// The thread and the whole text of the call that this line finishes.
    fn finished_call(&mut self, line: &str) -> Option<(u32, String)> {
        let (thread, text) = line.split_once(' ')?;
        let thread = thread.parse().ok()?;
        let text = text.trim_start();

        if text.starts_with("+++") {
            self.live_threads.remove(&thread);
            return None;
        }
        self.live_threads.insert(thread);

        if let Some(beginning) = text.strip_suffix(UNFINISHED) {
            self.unfinished.insert(thread, beginning.to_owned());
            return None;
        }
        if text.starts_with("<...") {
            let (_, end) = text.split_once("resumed>")?;
            return Some((thread, self.unfinished.remove(&thread)? + end));
        }

        let is_signal = text.starts_with("---");
        (!is_signal).then(|| (thread, text.to_owned()))
    }

    fn follow_threads(&mut self, thread: u32, call: &str) {
        if call.starts_with(SET_NAME) && call.contains(REPORTING_THREAD) {
            self.reporting_thread = Some(thread);
        }

        let Some(child) = created_by(call) else { return };
        if call.contains("CLONE_THREAD") && self.own_threads.contains(&thread) {
            self.own_threads.insert(child);
        } else {
            // The kernel reuses IDs.
            self.own_threads.remove(&child);
        }
    }
}

/// The counts that a call increases.
fn keys_of(call: &str, is_own: bool) -> Vec<String> {
    let name = name_of(call);
    let is_for_thread = call.contains("CLONE_THREAD") || call.starts_with(SET_NAME);
    let count = if RUNTIME_CALLS.contains(&name) || is_for_thread || call.contains(WAKE_UP) {
        "runtime_calls"
    } else if is_own {
        "system_calls"
    } else {
        "child_system_calls"
    };

    let mut keys = vec![count.to_owned(), format!("{count}:{name}")];
    if !is_for_thread && created_by(call).is_some() {
        keys.push("processes".to_owned());
    }
    keys
}

fn name_of(call: &str) -> &str {
    call.split_once('(').map_or(call, |(name, _)| name)
}

/// The ID of the thread or process that a call has created.
fn created_by(call: &str) -> Option<u32> {
    if !["clone", "clone3", "fork", "vfork"].contains(&name_of(call)) {
        return None;
    }
    call.rsplit_once("= ")?.1.parse().ok()
}
