//! Manages minipod's daemons as systemd services on this machine, for `init`, `join` and `uninstall`. The units are in
//! `deploy/systemd`. Each reads its options from a file in `/etc/minipod`, see [`options`].

pub mod address;
pub mod clock;
pub mod dns_name;
pub mod new_cluster;
pub mod options;
pub mod store_dir;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

pub use minictl::machine::DATA_DIR;
use minipod_component_base::data_marker::DataMarker;

use crate::console::print_warning;
use crate::error::CliError;
use crate::local;
use crate::view::text;

/// This directory exists while systemd is the machine's init process (sd_booted(3)).
const SYSTEMD: &str = "/run/systemd/system";
/// How long a service may take to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);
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

    /// The daemon's name, without `minipod-`.
    pub const fn name(self) -> &'static str {
        match self {
            Service::Agent => "nodeagent",
            Service::Scheduler => "scheduler",
            Service::ApiServer => "apiserver",
        }
    }

    fn unit(self) -> String {
        format!("minipod-{}.service", self.name())
    }

    /// Whether systemd runs and has the unit.
    pub fn is_installed(self) -> bool {
        Path::new(SYSTEMD).is_dir() && systemctl(&["cat", &self.unit()]).is_ok()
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

    /// Repeats `check` until it succeeds. Gives up after `START_TIMEOUT`, or as soon as systemd has restarted the
    /// service twice. The error then contains the end of the service's log.
    pub async fn wait<T>(self, mut check: impl AsyncFnMut() -> Result<T, String>) -> Result<T, CliError> {
        let begun = Instant::now();
        loop {
            let problem = match check().await {
                Ok(value) => return Ok(value),
                Err(problem) => problem,
            };

            let restarts =
                output(Command::new("systemctl").args(["show", "--value", "--property=NRestarts", &self.unit()]));
            if begun.elapsed() > START_TIMEOUT || restarts.trim().parse().is_ok_and(|count: u32| count >= 2) {
                let log = output(Command::new("journalctl").args(["--output=cat", LOG_LINES, "--unit", &self.unit()]));
                let unit = self.unit();
                let log = text::block(log.trim_end());
                let message = format!("{unit} does not work: {problem}; the end of its log:\n{log}");
                let hint = format!("systemd keeps trying; follow it: journalctl -f -u {unit}");
                return Err(CliError::failed(message, hint));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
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
