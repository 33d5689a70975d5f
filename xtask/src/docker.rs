//! Starts docker's daemon if none is running. Machines without systemd do not start it at boot.

use crate::run;
use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long the daemon may take to respond. It prepares its storage at its first start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Docker's daemon. It holds the process if xtask started the daemon, and `None` if a daemon was already running.
pub struct Daemon(Option<Child>);

impl Daemon {
    /// Starts a daemon, unless one responds.
    ///
    /// # Errors
    /// When the daemon cannot be started, exits at once or does not respond in time. In the last two cases the error
    /// names its log file. Also when `DOCKER_HOST` is set and no daemon responds there.
    pub fn ensure() -> Result<Self, String> {
        let Err(problem) = ping() else { return Ok(Self(None)) };
        if let Ok(host) = std::env::var("DOCKER_HOST") {
            return Err(format!("no docker daemon answers at DOCKER_HOST={host}: {problem}"));
        }

        let program = run::find("dockerd").ok_or("dockerd is not installed: run `apt-get install docker.io`")?;
        let path = run::target().join("dockerd.log");
        run::step(&format!("start docker's daemon, which logs to {}", path.display()));
        let log = File::create(&path).map_err(|e| format!("write {}: {e}", path.display()))?;
        let errors = log.try_clone().map_err(|e| format!("write {}: {e}", path.display()))?;
        let mut command = Command::new(program);

        // The daemon gets its own process group, so that a Ctrl-C in the terminal does not stop it.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let spawned = command.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
        let mut daemon = Self(Some(spawned.map_err(|e| format!("start dockerd: {e}"))?));
        let start = Instant::now();

        while let Err(problem) = ping() {
            let ended = daemon.0.as_mut().and_then(|child| child.try_wait().ok().flatten());
            if ended.is_some() || start.elapsed() > START_TIMEOUT {
                daemon.stop();
                return Err(format!("docker's daemon does not answer; {} says why: {problem}", path.display()));
            }
            std::thread::sleep(Duration::from_millis(100));
        }

        Ok(daemon)
    }

    /// Leaves the daemon running. If xtask started it, prints how the user can stop it.
    pub fn keep(self) {
        if let Some(child) = self.0 {
            eprintln!("docker's daemon was not running and runs now; to end it: kill {}", child.id());
        }
    }

    /// Stops the daemon if xtask started it.
    pub fn stop(self) {
        let Some(mut child) = self.0 else { return };
        // After SIGTERM the daemon stops its containers and containerd.
        if let Err(problem) = run::output(Command::new("kill").arg(child.id().to_string())) {
            eprintln!("    {problem}");
        }
        let _ = child.wait();
    }
}

fn ping() -> Result<(), String> {
    run::output(Command::new("docker").args(["version", "--format", "{{.Server.Version}}"])).map(drop)
}
