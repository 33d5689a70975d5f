//! Starts docker's daemon if none is running. Machines without systemd do not start it at boot.

use crate::run;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long the daemon may take to respond. It prepares its storage at its first start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The value of `DOCKER_HOST` that errors suggest.
const OWN_SOCKET: &str = "unix:///run/minipod-docker.sock";

/// Docker's daemon. If xtask has started it, dropping this stops it.
pub struct Daemon(Option<Child>);

impl Daemon {
    /// Starts a daemon, unless one responds. It listens at `DOCKER_HOST`, if that is set.
    ///
    /// # Errors
    /// When the daemon cannot be started, exits at once or does not respond in time. In the last two cases the error
    /// names its log file. Also when no daemon responds at a `DOCKER_HOST` that is no new socket.
    pub fn ensure() -> Result<Self, String> {
        let Err(problem) = daemon_hostname() else { return Ok(Self(None)) };

        let host = std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty());
        if let Some(host) = host.as_deref().filter(|host| !is_new_socket(host)) {
            return Err(format!("no docker daemon answers at DOCKER_HOST={host}: {problem}"));
        }
        Self::start(host.as_deref())
    }

    /// As [`Daemon::ensure`], for tests, which use the containers' ports, processes and files.
    ///
    /// # Errors
    /// Also when the daemon runs elsewhere, as does one whose socket is mounted into this container.
    pub fn ensure_local() -> Result<Self, String> {
        let daemon = Self::ensure()?;
        let own_hostname = run::read(Path::new("/proc/sys/kernel/hostname"))?;
        check_is_local(daemon_hostname()?.trim(), own_hostname.trim()).map(|()| daemon)
    }

    fn start(host: Option<&str>) -> Result<Self, String> {
        let program = run::find("dockerd").ok_or("dockerd is not installed: run `apt-get install docker.io`")?;
        let path = run::target().join("dockerd.log");
        run::step(&format!("start docker's daemon, which logs to {}", path.display()));
        let log = File::create(&path).map_err(|e| format!("write {}: {e}", path.display()))?;
        let errors = log.try_clone().map_err(|e| format!("write {}: {e}", path.display()))?;

        let mut command = Command::new(program);
        command.args(host.map(|host| format!("--host={host}")));
        // The daemon gets its own process group, so that a Ctrl-C in the terminal does not stop it.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let spawned = command.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
        let mut daemon = Self(Some(spawned.map_err(|e| format!("start dockerd: {e}"))?));

        let start = Instant::now();
        while let Err(problem) = daemon_hostname() {
            if daemon.has_exited() || start.elapsed() > START_TIMEOUT {
                return Err(format!("docker's daemon does not answer; {} says why: {problem}", path.display()));
            }
            std::thread::sleep(Duration::from_millis(100));
        }

        Ok(daemon)
    }

    fn has_exited(&mut self) -> bool {
        self.0.as_mut().is_none_or(|child| !matches!(child.try_wait(), Ok(None)))
    }

    /// Leaves the daemon running. If xtask started it, prints how the user can stop it.
    pub fn keep(mut self) {
        if let Some(child) = self.0.take() {
            eprintln!("docker's daemon was not running and runs now; to end it: kill {}", child.id());
        }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if self.has_exited() {
            return;
        }
        let Some(child) = &mut self.0 else { return };

        // After SIGTERM the daemon stops its containers and containerd.
        if let Err(problem) = run::output(Command::new("kill").arg(child.id().to_string())) {
            eprintln!("    {problem}");
        }
        let _ = child.wait();
    }
}

/// The name of the machine or container in which the daemon runs. An error if no daemon responds.
fn daemon_hostname() -> Result<String, String> {
    // Some versions of `docker info --format` succeed without a daemon.
    run::output(Command::new("docker").args(["version", "--format", "{{.Server.Version}}"]))?;
    run::output(Command::new("docker").args(["info", "--format", "{{.Name}}"]))
}

/// A socket that exists may belong to another daemon, which xtask must not replace.
fn is_new_socket(host: &str) -> bool {
    host.strip_prefix("unix://").is_some_and(|path| !Path::new(path).exists())
}

fn check_is_local(daemon_hostname: &str, own_hostname: &str) -> Result<(), String> {
    if daemon_hostname == own_hostname {
        return Ok(());
    }

    Err(format!(
        "docker's daemon runs on {daemon_hostname:?}, so the tests on {own_hostname:?} cannot reach its containers: \
         set DOCKER_HOST={OWN_SOCKET}, and xtask starts a daemon there"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_is_started_only_at_a_socket_that_does_not_exist() {
        let hosts =
            ["unix:///run/no-such-directory/docker.sock", "unix:///dev/null", "tcp://127.0.0.1:2375", "ssh://a"];
        assert_eq!(hosts.map(is_new_socket), [true, false, false, false]);
    }

    #[test]
    fn the_daemon_of_a_containers_host_is_refused_with_the_remedy() {
        assert_eq!(check_is_local("runner", "runner"), Ok(()));

        let error = check_is_local("runner", "3f2a9c").expect_err("another machine");
        assert!(error.contains("\"runner\"") && error.contains("set DOCKER_HOST=unix://"), "{error}");
    }
}
