//! Runs one test job as a process, and measures it.
//!
//! The job runs below tini. The kernel reparents the job's orphans, such as pod shims, to tini, so tini's CPU time
//! includes theirs. It does not include Docker containers, whose daemon is not a descendant.

use super::costs::Cost;
use super::sweeper::{self, signal};
use crate::run;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The unit of times in `/proc` (USER_HZ). It is the same on all architectures that minipod runs on.
const TICKS_PER_SECOND: f64 = 100.0;
/// A job that is still running this long after its time limit is abandoned to the final cleanup in `sweeper.rs`.
const GRACE: Duration = Duration::from_secs(2);
/// A longer gap between two polls means that the user has suspended the run.
const MAX_GAP: Duration = Duration::from_secs(5);

/// A job's process, from its start until its result is taken.
pub struct Process {
    tini: Child,
    /// The time that the process has run until `last_poll`.
    age: Duration,
    last_poll: Instant,
    is_stopped: bool,
}

/// The CPU scheduling priority of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// It gets only the time that no other process wants.
    Idle,
    Normal,
    /// Each of its threads gets a whole core. Without the capability CAP_SYS_NICE, this is the same as `Normal`.
    High,
}

/// How a process exited.
pub struct ProcessExit {
    /// Why the job has failed, if it has.
    pub problem: Option<String>,
    pub cost: Cost,
}

impl Process {
    /// Starts `command` with its output in the file `log`.
    ///
    /// # Errors
    /// When the log cannot be written, or tini does not start.
    pub fn start(command: &Command, priority: Priority, log: &Path) -> Result<Process, String> {
        let mut tini = Command::new("tini");
        // `-s` adopts orphans. `-g` passes signals on to the job's process group. `-p` sends one when xtask exits.
        tini.args(["-s", "-g", "-p", "SIGTERM", "--"]);
        tini.args(match priority {
            Priority::Idle => &["chrt", "--idle", "0"][..],
            Priority::Normal => &[],
            Priority::High => &["nice", "-n", "-15"],
        });
        tini.arg(command.get_program()).args(command.get_args());

        for (name, value) in command.get_envs() {
            match value {
                Some(value) => tini.env(name, value),
                None => tini.env_remove(name),
            };
        }

        tini.env(sweeper::VARIABLE, std::process::id().to_string());
        tini.current_dir(command.get_current_dir().map_or_else(run::root, Path::to_owned));
        let files = File::create(log).and_then(|file| Ok((file.try_clone()?, file)));
        let (output, errors) = files.map_err(|e| format!("write {}: {e}", log.display()))?;
        let tini = tini.stdin(Stdio::null()).stdout(output).stderr(errors).spawn();
        let tini = tini.map_err(|e| format!("start tini: {e}"))?;
        Ok(Process { tini, age: Duration::ZERO, last_poll: Instant::now(), is_stopped: false })
    }

    pub fn age(&self) -> Duration {
        self.age
    }

    /// The result, if the process has exited. Stops a process that is older than `time_limit`.
    pub fn poll(&mut self, time_limit: Duration) -> Option<ProcessExit> {
        self.age += std::mem::replace(&mut self.last_poll, Instant::now()).elapsed().min(MAX_GAP);
        // Only a process that has exited and is not yet reaped shows its final times.
        let (state, cpu_seconds) = status(&self.tini.id().to_string()).unwrap_or(('Z', 0.0));
        if state != 'Z' {
            if !self.is_stopped && self.age > time_limit {
                self.is_stopped = true;
                // tini passes these signals on. No test handles the first, and a stopped test needs the second.
                ["ALRM", "CONT"].into_iter().for_each(|name| signal(name, &[self.tini.id()]));
            } else if self.age > time_limit.saturating_add(GRACE) {
                let _ = self.tini.kill();
            }
            return None;
        }

        let problem = match self.tini.wait() {
            _ if self.is_stopped => Some(format!("it hangs: no end after {} s", time_limit.as_secs())),
            Ok(status) => (!status.success()).then(|| status.to_string()),
            Err(error) => Some(format!("wait for it: {error}")),
        };
        Some(ProcessExit { problem, cost: Cost { wall_seconds: self.age.as_secs_f64(), cpu_seconds } })
    }
}

/// The CPU time of xtask and of the processes that it has waited for.
pub fn own_cpu_seconds() -> f64 {
    status("self").map_or(0.0, |(_, seconds)| seconds)
}

/// The state of a process, and its CPU time with that of the children that it has waited for (proc_pid_stat(5)).
fn status(pid: &str) -> Option<(char, f64)> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks: f64 = fields.get(11..15)?.iter().filter_map(|field| field.parse::<f64>().ok()).sum();
    Some((fields.first()?.chars().next()?, ticks / TICKS_PER_SECOND))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_script(script: &str, time_limit: Duration) -> ProcessExit {
        let mut command = Command::new("bash");
        let mut process =
            Process::start(command.args(["-c", script]), Priority::Normal, "/dev/null".as_ref()).expect("started");
        loop {
            match process.poll(time_limit) {
                Some(end) => return end,
                None => std::thread::sleep(Duration::from_millis(10)),
            }
        }
    }

    #[test]
    fn the_cpu_time_includes_that_of_orphans() {
        // The orphan works until it has used 20 ticks. The job waits until tini has reaped the orphan.
        let orphan = "until read -a stat </proc/$BASHPID/stat; ((stat[13] + stat[14] >= 20)); do :; done";
        let job = format!("pid=$({{ {orphan}; }} >&- & echo $!); while [ -e /proc/$pid ]; do sleep 0.1; done");
        let end = run_script(&job, Duration::MAX);
        assert_eq!(end.problem, None);
        assert!(end.cost.cpu_seconds >= 0.18, "{:?}", end.cost);
    }

    #[test]
    fn a_failure_and_a_hang_are_problems() {
        assert_eq!(run_script("exit 101", Duration::MAX).problem.as_deref(), Some("exit status: 101"));
        let ignores_signals = "trap '' ALRM; while [ -e /proc/$PPID ]; do sleep 0.1; done";
        for script in ["sleep 1000", "kill -STOP $$", ignores_signals] {
            let hang = run_script(script, Duration::from_millis(200)).problem;
            assert!(hang.is_some_and(|problem| problem.contains("hangs")), "{script}");
        }
    }

    #[test]
    fn time_spent_suspended_does_not_count_as_a_hang() {
        let mut process =
            Process::start(Command::new("sleep").arg("1"), Priority::Normal, "/dev/null".as_ref()).expect("started");
        process.last_poll -= 4 * MAX_GAP;
        process.poll(2 * MAX_GAP);
        assert_eq!((process.age(), process.is_stopped), (MAX_GAP, false));
    }
}
