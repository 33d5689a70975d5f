//! Decides when to replace a node daemon, and when to report it as unresponsive.
//!
//! It counts checks instead of time, so a suspended machine or a stalled agent brings no replacement closer.

use minipod_component_base::process_activity::{ProcessActivity, RunState};

/// A daemon hangs if it misses this many checks while it is stopped or asleep, without a response in between.
const MAX_IDLE_MISSES: u32 = 3;
/// A busy daemon hangs if it has had this much CPU time without responding.
const MAX_CPU_MS: u64 = 60_000;
/// A daemon that only waits for a CPU or a disk is reported after this many misses. A new process would wait too.
const MAX_MISSES: u32 = 24;
/// The checks between the first two replacements. The number then doubles, up to [`MAX_BACKOFF_CHECKS`].
const FIRST_BACKOFF_CHECKS: u32 = 6;
const MAX_BACKOFF_CHECKS: u32 = 60;
/// This many responses in a row reset the back-off.
const STABLE_CHECKS: u32 = 120;
/// A killed daemon is back within this many checks, unless the node no longer needs it or cannot start it.
const RESTART_CHECKS: u32 = 3;

/// The result of one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    NotRunning,
    Responded,
    /// The agent itself was delayed, or the process has just exited.
    Inconclusive,
    Missed {
        pid: u32,
        activity: ProcessActivity,
    },
}

/// What to do after a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Keep,
    Replace,
}

/// The checks that one process has missed since its last response.
#[derive(Debug)]
struct Misses {
    pid: u32,
    first_cpu_ms: u64,
    all: u32,
    idle: u32,
}

/// The history of one daemon, across its processes.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    misses: Option<Misses>,
    responses: u32,
    absences: u32,
    backoff_checks: u32,
    checks_since_replacement: u32,
    is_unresponsive: bool,
}

impl Liveness {
    /// `is_unresponsive` is what the previous agent reported.
    pub fn new(is_unresponsive: bool) -> Self {
        Self { is_unresponsive, ..Self::default() }
    }

    /// Whether the daemon does not respond, and replacing it has not helped or would not help.
    pub fn is_unresponsive(&self) -> bool {
        self.is_unresponsive
    }

    pub fn record(&mut self, check: Check) -> Action {
        self.checks_since_replacement = self.checks_since_replacement.saturating_add(1);
        self.absences = if check == Check::NotRunning { self.absences.saturating_add(1) } else { 0 };

        match check {
            Check::Missed { pid, activity } => return self.record_miss(pid, activity),
            Check::Responded => {
                self.misses = None;
                self.is_unresponsive = false;
                self.responses = self.responses.saturating_add(1);
                if self.responses >= STABLE_CHECKS {
                    self.backoff_checks = 0;
                }
            }
            Check::NotRunning if self.absences > RESTART_CHECKS => *self = Self::default(),
            Check::NotRunning | Check::Inconclusive => {}
        }
        Action::Keep
    }

    fn record_miss(&mut self, pid: u32, activity: ProcessActivity) -> Action {
        self.responses = 0;
        self.misses.take_if(|misses| misses.pid != pid);
        let misses = self.misses.get_or_insert(Misses { pid, first_cpu_ms: activity.cpu_ms, all: 0, idle: 0 });
        misses.all += 1;
        misses.idle += u32::from(activity.state != RunState::Busy);

        let used_cpu_ms = activity.cpu_ms.saturating_sub(misses.first_cpu_ms);
        let hangs = misses.idle >= MAX_IDLE_MISSES || (misses.all >= MAX_IDLE_MISSES && used_cpu_ms >= MAX_CPU_MS);
        let was_replaced = self.backoff_checks > 0;
        self.is_unresponsive |= (hangs && was_replaced) || misses.all >= MAX_MISSES;
        if !hangs || self.checks_since_replacement < self.backoff_checks {
            return Action::Keep;
        }

        self.backoff_checks = (self.backoff_checks * 2).clamp(FIRST_BACKOFF_CHECKS, MAX_BACKOFF_CHECKS);
        self.checks_since_replacement = 0;
        self.misses = None;
        Action::Replace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one check for each character: `+` responded, `-` not running, `?` inconclusive, or missed while `T`
    /// stopped, `S` asleep, `D` starved, `R` using 20 s of CPU time, `N` asleep under a new pid. Returns for each check
    /// `k` killed, `!` reported, `K` both or `.` neither.
    fn play(mut liveness: Liveness, checks: &str) -> String {
        let mut pid = 1;
        let mut cpu_ms = 500_000;
        let mut outcomes = String::new();
        for letter in checks.chars() {
            pid += u32::from(letter == 'N');
            cpu_ms += if letter == 'R' { 20_000 } else { 0 };
            let missed = |state| Check::Missed { pid, activity: ProcessActivity { state, cpu_ms } };
            let action = liveness.record(match letter {
                '+' => Check::Responded,
                '-' => Check::NotRunning,
                '?' => Check::Inconclusive,
                'T' => missed(RunState::Stopped),
                'S' | 'N' => missed(RunState::Sleeping),
                _ => missed(RunState::Busy),
            });
            outcomes.push(match (action, liveness.is_unresponsive()) {
                (Action::Keep, false) => '.',
                (Action::Keep, true) => '!',
                (Action::Replace, false) => 'k',
                (Action::Replace, true) => 'K',
            });
        }
        outcomes
    }

    #[test]
    fn only_a_daemon_that_hangs_is_replaced() {
        for (case, checks, expected) in [
            ("stopped", "+TTT-+", "...k.."),
            ("one thread is deadlocked", "SDSDS", "....k"),
            ("endless loop", "RRRR", "...k"),
            ("slow", "SS+SS+RRR+RRR", "............."),
            ("stalled agent", "S??????S+", "........."),
            ("upgraded meanwhile", "SSNSS", "....k"),
            ("overloaded machine", "DDDDDDDDDDDDDDDDDDDDDDDDD+", ".......................!!."),
            ("the replacement hangs too", "TTTNSSSSS-N+", "..k..!!!K!!."),
            ("no longer needed", "TTTNSS----", "..k..!!!!."),
        ] {
            assert_eq!(play(Liveness::new(false), checks), expected, "{case}");
        }
    }

    #[test]
    fn a_new_agent_keeps_the_report_until_the_daemon_responds() {
        assert_eq!(play(Liveness::new(true), "?TTT-+"), "!!!K!.");
    }

    #[test]
    fn the_backoff_doubles_up_to_a_limit_and_is_reset() {
        let outcomes = play(Liveness::new(false), &format!("{}{}TTT", "T".repeat(213), "+".repeat(120)));
        let gaps: Vec<usize> = outcomes.split_inclusive(['k', 'K']).map(str::len).collect();
        assert_eq!(gaps, [3, 6, 12, 24, 48, 60, 60, 123]);
        assert!(outcomes.ends_with("..k"), "{outcomes}");
    }
}
