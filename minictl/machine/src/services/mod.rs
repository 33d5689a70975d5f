//! Manages minipod's daemons as systemd services on this machine, for `init`, `join`, upgrades and `uninstall`. The
//! units are in `deploy/systemd`. Each reads its options from a file in `/etc/minipod`, see [`options`].

pub mod address;
pub mod checks;
pub mod clients;
pub mod clock;
pub mod dns_name;
pub mod health;
pub mod new_cluster;
pub mod options;
pub mod store_dir;
mod unit_state;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

pub use minictl_core::commands::machine::DATA_DIR;
use minipod_component_base::data_marker::DataMarker;
use minipod_installation::{Installation, Link};
use rustix::process::{Pid, Signal, kill_process};

use self::health::{HealthLimits, Unhealthy};
use self::unit_state::UnitState;
use crate::local;
use minictl_core::console::print_warning;
use minictl_core::error::CliError;

/// This directory exists while systemd is the machine's init process (sd_booted(3)).
const SYSTEMD: &str = "/run/systemd/system";
/// How long a daemon may take to exit before it is killed. The units allow more, for the pods of a machine that shuts
/// down.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How many of a service's log lines an error shows.
const LOG_LINES: &str = "--lines=5";

/// A daemon that has a systemd unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    Agent,
    Scheduler,
    ApiServer,
}

impl Service {
    /// All services, in the order in which they stop.
    pub const ALL: [Service; 3] = [Service::Agent, Service::Scheduler, Service::ApiServer];
    /// All services, in the order in which they start.
    pub const START_ORDER: [Service; 3] = [Service::ApiServer, Service::Scheduler, Service::Agent];

    /// The daemon's name, without `minipod-`.
    pub const fn name(self) -> &'static str {
        match self {
            Service::Agent => "nodeagent",
            Service::Scheduler => "scheduler",
            Service::ApiServer => "apiserver",
        }
    }

    /// The name of the service's systemd unit.
    pub fn unit(self) -> String {
        format!("minipod-{}.service", self.name())
    }

    /// Whether systemd runs and has the unit.
    pub fn is_installed(self) -> bool {
        Path::new(SYSTEMD).is_dir() && systemctl(&["cat", &self.unit()]).is_ok()
    }

    /// Whether the service runs, or starts at boot.
    pub fn is_in_use(self) -> bool {
        Path::new(SYSTEMD).is_dir()
            && ["is-enabled", "is-active"].into_iter().any(|query| systemctl(&[query, "--quiet", &self.unit()]).is_ok())
    }

    /// The installed unit, followed by its drop-ins.
    pub fn unit_text(self) -> Option<String> {
        self.is_installed().then(|| output(Command::new("systemctl").args(["cat", &self.unit()])))
    }

    /// Fails unless minictl can start the service: minictl must run as root, and the unit must be installed.
    pub fn require(self) -> Result<(), CliError> {
        require_root()?;
        if self.is_installed() {
            return Ok(());
        }
        Err(CliError::usage(
            format!("this machine has no systemd with the unit {}", self.unit()),
            "install minipod's package (docs/guides/install.md); `minictl up` starts a cluster without services",
        ))
    }

    /// The marker file recording that the service has had data here. The unit specifies it in `MINIPOD_DATA_MARK`.
    fn data_mark(self) -> DataMarker {
        DataMarker(Path::new(options::DIR).join(format!("{}.data", self.name())))
    }

    /// Fails if the service has had data on this machine that is missing now.
    pub fn require_data(self) -> Result<(), CliError> {
        let mark = self.data_mark();
        mark.missing().map_or(Ok(()), |data| Err(CliError::failed(DataMarker::problem(&data), mark.remedy())))
    }

    /// Starts the service now and at each boot. A running service restarts, so that it reads its options again. This
    /// accepts the loss of any missing data, so a command that could create a cluster calls [`Service::require_data`]
    /// first.
    pub fn start(self) -> Result<(), CliError> {
        let mark = self.data_mark();
        if let Some(data) = mark.missing() {
            print_warning!("{} begins without its former data: {} is missing", self.unit(), data.display());
            std::fs::remove_file(&mark.0).map_err(CliError::file("remove", &mark.0))?;
        }
        systemctl(&["enable", &self.unit()])?;
        systemctl(&["restart", &self.unit()])
    }

    /// Stops the service, and disables it at boot.
    pub fn stop(self) -> Result<(), CliError> {
        systemctl(&["disable", "--now", &self.unit()])?;
        // `reset-failed` can return an error if the unit is not in the state "failed". That is harmless.
        let _ = systemctl(&["reset-failed", &self.unit()]);
        Ok(())
    }

    /// The [wait for health](health::wait), with a condition of the caller.
    pub async fn wait<T>(self, mut check: impl AsyncFnMut() -> Result<T, String>) -> Result<T, CliError> {
        let probe = async || check().await.map_err(|problem| Unhealthy { service: self, problem });
        Ok(health::wait(&[self], HealthLimits::SETUP, probe).await?)
    }

    /// What systemd reports about the service. Without systemd, it is not started.
    pub fn state(self) -> UnitState {
        UnitState::parse(&output(Command::new("systemctl").args(["show", unit_state::PROPERTIES, &self.unit()])))
    }

    /// The last lines of the service's log.
    pub fn log_tail(self) -> String {
        // The journal may not have read the last words of a daemon that has just exited.
        output(Command::new("journalctl").arg("--sync"));
        output(Command::new("journalctl").args(["--output=cat", LOG_LINES, "--unit", &self.unit()]))
            .trim_end()
            .to_owned()
    }

    /// The services that run, or that systemd keeps restarting.
    pub fn started() -> Vec<Service> {
        let has_systemd = Path::new(SYSTEMD).is_dir();
        Service::START_ORDER.into_iter().filter(|service| has_systemd && service.state().is_started).collect()
    }

    /// The services whose process is not of the current release.
    pub fn running_other_release(installation: &Installation) -> Vec<Service> {
        let current = installation.read_link(Link::Current);
        let mut services = Service::started();
        services.retain(|service| {
            let program = service.state().pid.and_then(|pid| std::fs::read_link(format!("/proc/{pid}/exe")).ok());
            program.is_some_and(|program| installation.release_of(&program) != current)
        });
        services
    }

    /// Stops the service's process, by force if it hangs. Does not wait for systemd to start the next one.
    pub fn request_restart(self) -> Result<(), CliError> {
        let pid = self.state().pid;
        systemctl(&["restart", "--no-block", &self.unit()])?;

        let Some(process) = pid.and_then(Pid::from_raw) else { return Ok(()) };
        let begun = Instant::now();
        while self.state().pid == pid {
            if begun.elapsed() > STOP_TIMEOUT {
                // An error means that the process has just exited.
                let _ = kill_process(process, Signal::KILL);
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Restarts services, and waits until each has a new process. A failure of one does not keep the others from it.
    pub fn restart_all(services: &[Service]) -> Result<(), Unhealthy> {
        let mut outcome = Ok(());
        for service in services {
            let restarted = service.request_restart().and_then(|()| systemctl(&["start", &service.unit()]));
            outcome = outcome.and(restarted.map_err(|error| {
                let message = error.message_with_causes();
                Unhealthy { service: *service, problem: message.lines().next().unwrap_or_default().to_owned() }
            }));
        }
        outcome
    }
}

/// Fails unless minictl runs as root.
pub fn require_root() -> Result<(), CliError> {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    Err(CliError::usage("this command changes the machine's services, which needs root", "run it with sudo"))
}

/// Reloads systemd's units, if systemd is running.
pub fn reload() -> Result<(), CliError> {
    if Path::new(SYSTEMD).is_dir() { systemctl(&["daemon-reload"]) } else { Ok(()) }
}

fn systemctl(arguments: &[&str]) -> Result<(), CliError> {
    Ok(local::run(Command::new("systemctl").args(arguments), &format!("systemctl {}", arguments.join(" ")))?)
}

/// The standard output of a command; empty if the command cannot be started.
pub fn output(command: &mut Command) -> String {
    command.output().map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}
