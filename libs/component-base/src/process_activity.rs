//! Reads what another process is doing, to tell a process that hangs from one that lacks CPU time.

use std::fs;

/// The scheduling state of a process. With several threads, the greatest state counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunState {
    /// It waits for an event or a lock.
    Sleeping,
    /// It runs, or waits for a CPU, a disk or memory.
    Busy,
    /// A signal such as SIGSTOP has stopped it.
    Stopped,
}

/// What a process is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessActivity {
    /// Its scheduling state.
    pub state: RunState,
    /// Its CPU time in user mode. Kernel time is left out, because it includes reclaiming memory.
    pub cpu_ms: u64,
}

impl ProcessActivity {
    /// `None` if there is no such process.
    #[must_use]
    pub fn of(pid: u32) -> Option<Self> {
        let process = Self::from_stat(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?;
        let state = fs::read_dir(format!("/proc/{pid}/task"))
            .ok()?
            .filter_map(|thread| Self::from_stat(&fs::read_to_string(thread.ok()?.path().join("stat")).ok()?))
            .map(|thread| thread.state)
            .max()?;
        Some(Self { state, ..process })
    }

    /// Reads fields 3 and 14 of proc_pid_stat(5). The name in field 2 may contain any character.
    #[must_use]
    pub fn from_stat(stat: &str) -> Option<Self> {
        const MS_PER_TICK: u64 = 10;

        let (_, fields) = stat.rsplit_once(')')?;
        let mut fields = fields.split_ascii_whitespace();
        let state = match fields.next()? {
            "S" => RunState::Sleeping,
            "T" => RunState::Stopped,
            _ => RunState::Busy,
        };
        let ticks: u64 = fields.nth(10)?.parse().ok()?;
        Some(Self { state, cpu_ms: ticks.saturating_mul(MS_PER_TICK) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_changes_the_result_and_no_truncation_panics() {
        const NAME_PARTS: [&str; 8] = [")", "(", " ", "\n", ") T ", "7", "é", "a"];
        const STATES: [(char, RunState); 3] =
            [('S', RunState::Sleeping), ('T', RunState::Stopped), ('R', RunState::Busy)];

        for seed in 0..500 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let name: String = (0..rng.usize(..16)).filter_map(|_| rng.choice(NAME_PARTS)).collect();
            let (letter, state) = rng.choice(STATES).expect("a state");
            let ticks = rng.u64(..) >> rng.u32(..64);
            let head = format!("1 ({name}) {letter} 4 5 6 7 -1 9 10 11 12 13");

            let expected = ProcessActivity { state, cpu_ms: ticks.saturating_mul(10) };
            assert_eq!(ProcessActivity::from_stat(&format!("{head} {ticks} 15\n")), Some(expected), "seed {seed}");
            for (end, _) in head.char_indices() {
                assert_eq!(ProcessActivity::from_stat(&head[..end]), None, "seed {seed}, {end} bytes");
            }
        }
    }

    #[test]
    fn the_state_and_the_cpu_time_follow_the_name() {
        for (letter, state) in [("S", RunState::Sleeping), ("T", RunState::Stopped), ("D", RunState::Busy)] {
            let stat = format!("1 (a) R b) {letter} 4 5 6 7 8 9 10 11 12 13 14 15");
            assert_eq!(ProcessActivity::from_stat(&stat), Some(ProcessActivity { state, cpu_ms: 140 }));
        }
        assert_eq!(ProcessActivity::of(std::process::id()).map(|own| own.state), Some(RunState::Busy));
    }
}
