//! Finds the app containers of a chaos run's pods in this machine's /proc. It queries neither docker nor the cluster.

use super::super::CGROUPS;
use std::fs;

/// The app of each pod runs `sleep` with this argument.
pub const SLEEP_SECONDS: &str = "7654321";
/// The environment variable of an app that contains the name of its pod.
pub const NAME_VARIABLE: &str = "CHAOS_POD";

/// The process of an app container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct App {
    pub pod: String,
    pub node: String,
    pub pid: u32,
    /// The start time in clock ticks since boot. Together with `pid` it identifies the process, because the kernel
    /// reuses process ids.
    pub start_ticks: u64,
}

/// All apps that are alive.
pub fn apps() -> Vec<App> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| app(entry.file_name().to_str()?.parse().ok()?)).collect()
}

/// Whether the app is still alive.
pub fn is_alive(known: &App) -> bool {
    app(known.pid).as_ref() == Some(known)
}

/// Reads the process `pid`; `None` if it is not a live app. A zombie has no command line, so it gives `None` too.
fn app(pid: u32) -> Option<App> {
    let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
    read("cmdline").filter(|words| words.split('\0').nth(1) == Some(SLEEP_SECONDS))?;
    let environment = read("environ")?;
    let pod =
        environment.split('\0').find_map(|entry| entry.strip_prefix(NAME_VARIABLE)?.strip_prefix('='))?.to_owned();
    let node = format!("node-{}", read("cgroup")?.split_once(CGROUPS)?.1.split('/').next()?);
    // Field 22 of proc_pid_stat(5). Field 2 is the command name in parentheses.
    let start_ticks = read("stat")?.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
    Some(App { pod, node, pid, start_ticks })
}
