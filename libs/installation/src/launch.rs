//! Starts a switch between releases in the transient systemd unit `minipod-switch`. The unit outlives the daemon that
//! starts it, and runs the current release's minictl, so a broken new release cannot prevent its own rollback.

use std::io::{self, ErrorKind};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use minipod_proto::v1::SwitchRelease;
use minipod_release::Version;

use crate::{Installation, InstallationError, Link};

/// minictl's command for the steps of a switch. One release calls another with it, so it must stay compatible.
const SWITCH_COMMAND: &str = "switch-release";
const UNIT: &str = "minipod-switch.service";
/// How long the unit may take to record its start, and the unit of the last switch to exit.
const LAUNCH_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_ID_BYTES: usize = 64;
const MAX_SECONDS: u32 = 86_400;

impl Installation {
    /// Starts a switch, and returns once it has recorded that. Does nothing if the last switch had the same id.
    ///
    /// # Errors
    /// When the request is invalid, another switch is running, or systemd does not start the unit.
    pub fn launch_switch(&self, request: &SwitchRelease, skips_preflight: bool) -> Result<(), InstallationError> {
        let version: Version = request.version.parse()?;
        validate(request)?;
        let has_started = || self.saved_report().is_some_and(|report| report.id == request.id);
        if has_started() {
            return Ok(());
        }

        self.info(&version)?;
        drop(self.lock()?);
        let current = self.read_link(Link::Current).ok_or_else(|| InstallationError::NotUnpacked(version.clone()))?;
        if self.read_link(Link::Fallback).is_some() || !wait_until(|| !is_switch_running()) {
            return Err(InstallationError::Busy);
        }

        let mut command = Command::new("systemd-run");
        command.args(["--quiet", "--collect", "--unit", UNIT, "--description=minipod release switch"]);
        let minictl = self.release_dir(&current).join("bin/minictl");
        // This rolls back a switch that is killed.
        command.arg(format!("--property=ExecStopPost={} {SWITCH_COMMAND} recover", minictl.display()));
        command.arg("--property=OOMScoreAdjust=-999");
        command.arg(minictl).args([SWITCH_COMMAND, "run", version.as_str()]);
        command.arg(format!("--id={}", request.id));
        command.arg(format!("--timeout={}s", request.timeout_seconds));
        command.arg(format!("--observe={}s", request.observe_seconds));
        command.args(skips_preflight.then_some("--skip-preflight"));

        let output = command.stdin(Stdio::null()).output();
        let output = output.map_err(|error| InstallationError::Launch(format!("run systemd-run: {error}")))?;
        if !output.status.success() {
            return Err(InstallationError::Launch(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
        }

        wait_until(|| has_started() || !is_switch_running());
        if has_started() { Ok(()) } else { Err(InstallationError::Launch(format!("see `journalctl -u {UNIT}` there"))) }
    }
}

fn validate(request: &SwitchRelease) -> Result<(), InstallationError> {
    let SwitchRelease { id, timeout_seconds, observe_seconds, .. } = request;

    let problem = if id.is_empty() || id.len() > MAX_ID_BYTES || !id.bytes().all(|sign| sign.is_ascii_alphanumeric()) {
        format!("switch.id: found {id:.80?}: want 1 to {MAX_ID_BYTES} letters and digits")
    } else if !(1..=MAX_SECONDS).contains(timeout_seconds) {
        format!("switch.timeoutSeconds: found {timeout_seconds}: want 1 to {MAX_SECONDS}")
    } else if *observe_seconds > MAX_SECONDS {
        format!("switch.observeSeconds: found {observe_seconds}: want at most {MAX_SECONDS}")
    } else {
        return Ok(());
    };

    Err(InstallationError::Request(problem))
}

/// Whether this process is one of the daemons that a switch restarts.
pub(crate) fn is_system_service() -> bool {
    static ANSWER: OnceLock<bool> = OnceLock::new();
    let units = ["minipod-apiserver.service", "minipod-nodeagent.service"];

    is_main_process(&ANSWER, || {
        Command::new("systemctl").args(["show", "--value", "--property=MainPID"]).args(units).output()
    })
}

/// Whether `show_pids` lists this process. That never changes, so `answer` remembers it, unless systemctl has failed.
pub(crate) fn is_main_process(answer: &OnceLock<bool>, show_pids: impl FnOnce() -> io::Result<Output>) -> bool {
    if let Some(known) = answer.get() {
        return *known;
    }

    let own = std::process::id().to_string();
    match show_pids() {
        Ok(shown) if String::from_utf8_lossy(&shown.stdout).lines().any(|pid| pid == own) => {
            *answer.get_or_init(|| true)
        }
        Ok(shown) if shown.status.success() => *answer.get_or_init(|| false),
        Err(error) if error.kind() == ErrorKind::NotFound => *answer.get_or_init(|| false),
        _ => false,
    }
}

/// Whether the unit of a switch exists, including its recovery.
#[must_use]
pub fn is_switch_running() -> bool {
    let state = Command::new("systemctl").args(["show", "--value", "--property=ActiveState", UNIT]).output();
    state.is_ok_and(|state| matches!(state.stdout.trim_ascii(), b"active" | b"activating" | b"deactivating"))
}

/// Returns whether the condition has held within [`LAUNCH_TIMEOUT`].
fn wait_until(condition: impl Fn() -> bool) -> bool {
    let started = Instant::now();
    while !condition() {
        if started.elapsed() > LAUNCH_TIMEOUT {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}
