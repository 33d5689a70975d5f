//! Cleans up the processes and clusters that test jobs have left behind, even after Ctrl-C, a hang or a crash of xtask.
//!
//! A test that is killed by a signal cleans nothing up, and its daemons have process groups of their own. So each run
//! starts a second xtask, the sweeper, which waits for EOF on a pipe from the first. It recognizes the run's processes
//! by an environment variable that they have inherited.

use crate::run;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The internal xtask subcommand that runs the sweeper.
pub const COMMAND: &str = "sweep-after-tests";
/// The environment variable that each job inherits, holding the PID of the run's xtask.
pub const VARIABLE: &str = "XTASK_TEST_RUN";
/// The time between SIGTERM and SIGKILL. Docker needs ten seconds for a container that ignores SIGTERM.
const GRACE: Duration = Duration::from_secs(15);
/// minictl's directory of the clusters on this machine. A cluster with the file `kept` is meant to have no owning
/// process.
const CLUSTERS: &str = "/run/mp";

/// The sweeper of this run. Dropping it waits until it has done its work.
pub struct Sweeper(Child);

impl Sweeper {
    /// # Errors
    /// When the process does not start.
    pub fn start() -> Result<Sweeper, String> {
        let mut xtask = Command::new(run::bin_dir().join("xtask"));
        // In a group of its own, it does not get the terminal's Ctrl-C.
        xtask.args([COMMAND, &std::process::id().to_string()]).process_group(0);
        xtask.stdin(Stdio::piped()).spawn().map(Sweeper).map_err(|e| format!("start {}: {e}", run::shown(&xtask)))
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        // `wait` closes the pipe first.
        let _ = self.0.wait();
    }
}

/// Waits for EOF on standard input, then terminates the processes of run `id` and removes orphaned clusters.
pub fn sweep(id: &str) {
    let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    let names = end_processes(id, GRACE);
    if !names.is_empty() {
        run::step(&format!("ended the processes that jobs had left: {}", names.join(" ")));
    }

    for cluster in run::entries(Path::new(CLUSTERS)).unwrap_or_default() {
        let mut down = Command::new(run::bin_dir().join("minictl"));
        down.arg("down").args(cluster.file_name());
        // minictl refuses to remove a cluster whose owner is still running, such as one from another checkout's tests.
        if !cluster.join("kept").exists() && run::output(&mut down).is_ok() {
            run::step(&format!("removed the cluster {}, which had no owner", cluster.display()));
        }
    }
}

/// Terminates the processes of a run, and returns their names.
fn end_processes(id: &str, grace: Duration) -> Vec<String> {
    let found = processes_of(id);
    let name = |pid| Some(run::read(format!("/proc/{pid}/comm").as_ref()).ok()?.trim_end().escape_debug().to_string());
    let names = found.iter().filter_map(name).collect();
    signal("TERM", &found);

    // A stopped process handles no signal but SIGKILL until it is continued.
    signal("CONT", &found);
    let start = Instant::now();
    while !processes_of(id).is_empty() && start.elapsed() < grace {
        std::thread::sleep(Duration::from_millis(50));
    }

    signal("KILL", &processes_of(id));
    names
}

fn processes_of(id: &str) -> Vec<u32> {
    let mark = format!("{VARIABLE}={id}");
    let marked = |dir: &Path| {
        let pid = dir.file_name()?.to_str()?.parse().ok()?;
        let variables = std::fs::read(dir.join("environ")).ok()?;
        variables.split(|&byte| byte == 0).any(|variable| variable == mark.as_bytes()).then_some(pid)
    };
    run::entries(Path::new("/proc")).unwrap_or_default().iter().filter_map(|dir| marked(dir)).collect()
}

/// Sends a signal to those of the processes that still exist.
pub fn signal(name: &str, pids: &[u32]) {
    if !pids.is_empty() {
        let _ = run::output(Command::new("kill").args(["-s", name]).args(pids.iter().map(u32::to_string)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read as _;
    use std::os::unix::process::ExitStatusExt as _;

    #[test]
    fn only_processes_of_the_run_are_killed_even_if_they_ignore_sigterm() {
        let start = |id: &str| {
            let mut shell = Command::new("sh");
            shell.args(["-c", "trap '' TERM; echo; read line; exit 0"]).env(VARIABLE, id).process_group(0);
            let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("started");
            child.stdout.take().expect("a pipe").read_exact(&mut [0]).expect("ready");
            child
        };

        let id = format!("test-{}", std::process::id());
        let mut ours = start(&id);
        let mut other = start(&format!("{id}0"));
        assert_eq!(end_processes(&id, Duration::from_millis(100)), ["sh"]);
        assert_eq!(ours.wait().expect("ended").signal(), Some(9));
        assert_eq!(other.wait().expect("ended").code(), Some(0));
    }
}
