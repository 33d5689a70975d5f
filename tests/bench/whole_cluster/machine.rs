//! The isolated ("private") machine in which the `whole-cluster` benchmark runs minipod or Kubernetes: new namespaces
//! for network, mounts, processes, host name, IPC and cgroups. `machine.sh` prepares it. Its processes, mounts, links
//! and files disappear with its first process, so only its cgroups have to be removed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use minipod_podshim::cgroup::Cgroups;
use minipod_tests::kernel::{self, Process};
use nix::time::ClockId;
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

/// The command that creates the namespaces. The machine dies with `unshare`, which in turn dies with this process.
const UNSHARE: &str =
    "--pdeathsig KILL unshare --net --mount --pid --uts --ipc --propagation private --mount-proc --fork --kill-child";
/// Joins the cgroups, makes them the roots of a cgroup namespace, and runs the script in `$0`.
const JOIN_CGROUPS: &str =
    r#"for dir in $CGROUPS; do echo $$ >"$dir/cgroup.procs"; done; exec unshare --cgroup sh -euc "$0" machine "$@""#;
/// The file that `machine.sh` creates last.
const READY_FILE: &str = "/run/whole-cluster/ready";
/// How long the kernel may need to kill a machine's processes.
const END_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs this binary with `arguments` in a new machine, and returns its output. Always removes the machine afterwards.
pub async fn run(arguments: &[String]) -> Result<String, String> {
    let listen = |kind| signal(kind).map_err(|error| format!("listen for signals: {error}"));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    let mut cgroups = Vec::new();
    let outcome = match create_cgroups(&mut cgroups) {
        // No arm runs again, so none has to be cancel safe.
        Ok(()) => tokio::select! {
            output = output_of(arguments, &cgroups) => output.map_err(|error| format!("the private machine: {error}")),
            _ = interrupt.recv() => Err("ended by SIGINT".to_owned()),
            _ = terminate.recv() => Err("ended by SIGTERM".to_owned()),
            _ = hangup.recv() => Err("ended by SIGHUP".to_owned()),
        },
        Err(error) => Err(format!("create the cgroups, which needs root: {error}")),
    };

    let deadline = Instant::now() + END_TIMEOUT;
    while let Err(error) = cgroups.iter().try_for_each(|dir| remove_cgroup(dir)) {
        if Instant::now() > deadline {
            return Err(format!("remove the cgroups {cgroups:?}: {error}"));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    outcome
}

/// Whether this process runs in a private machine.
pub fn is_private() -> bool {
    Path::new(READY_FILE).exists()
}

/// The processes of this private machine, without its first process and without the benchmark.
pub fn processes() -> Vec<Process> {
    let mut all = kernel::processes_with_argument("");
    all.retain(|process| ![1, std::process::id()].contains(&process.pid));
    all
}

/// The proportional set size (PSS) of all [`processes`], in kB.
pub fn pss_kb() -> f64 {
    processes().iter().filter_map(|process| kernel::pss_kb(process.pid)).sum::<u64>() as f64
}

/// The anonymous memory of all [`processes`], in kB.
pub fn anonymous_kb() -> f64 {
    processes().iter().filter_map(|process| kernel::anonymous_kb(process.pid)).sum::<u64>() as f64
}

/// The CPU time that this private machine has used so far, including exited processes but excluding the benchmark.
pub fn cpu_time() -> Result<Duration, String> {
    let root = Cgroups::detect().map_err(|error| error.to_string())?.root("");
    let all = Duration::from_micros(root.cpu_used_us().ok_or("no cgroup counts the CPU time")?);
    let own = ClockId::CLOCK_PROCESS_CPUTIME_ID.now().map_err(|error| format!("read the CPU time: {error}"))?;
    Ok(all.saturating_sub(own.into()))
}

async fn output_of(arguments: &[String], cgroups: &[PathBuf]) -> io::Result<String> {
    let mut command = Command::new("setpriv");
    command.args(UNSHARE.split(' ')).args(["sh", "-euc", JOIN_CGROUPS, include_str!("machine.sh")]);
    command.arg(std::env::current_exe()?).args(arguments);

    // Other environment variables could point to a proxy, a trace collector or a socket on the host.
    let is_needed = |name: &str| name == "PATH" || name.starts_with("MINIPOD_");
    command.env_clear().envs(std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_needed)));
    command.env("CGROUPS", cgroups.iter().map(|dir| dir.to_string_lossy()).collect::<Vec<_>>().join(" "));
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut output = String::new();
    if let Some(mut stdout) = child.stdout.take() {
        stdout.read_to_string(&mut output).await?;
    }

    let status = child.wait().await?;
    if status.success() { Ok(output) } else { Err(io::Error::other(status.to_string())) }
}

/// Creates one cgroup in each hierarchy, and adds its directory to `created`.
fn create_cgroups(created: &mut Vec<PathBuf>) -> io::Result<()> {
    let memberships = fs::read_to_string("/proc/self/cgroup")?;
    for mount in fs::read_to_string("/proc/self/mounts")?.lines() {
        let parent = match mount.split(' ').collect::<Vec<_>>()[..] {
            // Nest under this process's cgroup, so that its limits still apply.
            [_, point, "cgroup", options, ..] => Path::new(point).join(own_cgroup(&memberships, options)),
            // In cgroup v2, a cgroup that contains processes cannot delegate controllers.
            [_, point, "cgroup2", ..] => PathBuf::from(point),
            _ => continue,
        };
        let dir = parent.join(format!("whole-cluster-{}", std::process::id()));
        fs::create_dir(&dir)?;
        created.push(dir.clone());

        // A new v1 cpuset accepts no processes until it has CPUs and memory nodes.
        if dir.join("cgroup.clone_children").exists() && dir.join("cpuset.cpus").exists() {
            for file in ["cpuset.cpus", "cpuset.mems"] {
                fs::write(dir.join(file), fs::read(parent.join(file))?)?;
            }
            fs::write(dir.join("cgroup.clone_children"), "1")?;
        }
    }

    Ok(())
}

/// This process's cgroup in the v1 hierarchy with these mount options, as a relative path.
fn own_cgroup<'a>(memberships: &'a str, options: &str) -> &'a str {
    let mut rows = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    let row = rows.find(|(controllers, _)| options.split(',').any(|name| controllers.split(',').next() == Some(name)));
    row.map_or("", |(_, path)| path)
}

/// Removes a cgroup with all cgroups below it, if it exists.
fn remove_cgroup(dir: &Path) -> io::Result<()> {
    if !dir.exists() {
        return Ok(());
    }

    // runc briefly freezes containers. In cgroup v1, a frozen process cannot exit until it is thawed.
    if dir.join("freezer.state").exists() {
        fs::write(dir.join("freezer.state"), "THAWED")?;
    }

    let children = fs::read_dir(dir)?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir());
    // One busy child must not keep the others frozen.
    let results: Vec<_> = children.map(|child| remove_cgroup(&child)).collect();
    results.into_iter().collect::<io::Result<()>>()?;
    fs::remove_dir(dir)
}
