//! Handles the requests of `minictl upgrade` in an agent or an API server.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use minipod_component_base::{report, version};
use minipod_fs::{file_error, ignore_absence};
use minipod_proto::v1::machine_request::Action;
use minipod_proto::v1::{LevelRange, MachineRequest, MachineStatus, UnpackedRelease};
use minipod_release::{Checksums, KeySet, Version, sha256};
use tonic::Status;

use crate::launch::is_system_service;
use crate::{Installation, InstallationError, Link, ROOT};

const HOSTNAME: &str = "/proc/sys/kernel/hostname";
/// Clones share the first of these files, and containers the second.
const IDENTITY_FILES: [&str; 3] = ["/etc/machine-id", "/proc/sys/kernel/random/boot_id", HOSTNAME];

/// Performs a request on this machine, and returns the machine's status afterwards.
///
/// # Errors
/// `INVALID_ARGUMENT` for a malformed request, and `FAILED_PRECONDITION` if the machine refuses it.
pub async fn serve(request: MachineRequest) -> Result<MachineStatus, Status> {
    let action = request.action.ok_or_else(|| {
        Status::invalid_argument("action: missing or unknown; want status, verify, chunk, switch, prune or keys")
    })?;

    let handled = tokio::task::spawn_blocking(move || {
        let daemon =
            Daemon { program: std::env::current_exe().unwrap_or_default(), is_system_service: is_system_service() };
        Installation::of_this_machine().handle(&daemon, &action)
    });

    match handled.await.map_err(|_| Status::unavailable("the daemon is stopping"))? {
        Ok(status) => Ok(status),
        Err(error @ (InstallationError::Request(_) | InstallationError::Version(_))) => {
            Err(Status::invalid_argument(error.to_string()))
        }
        Err(error) => Err(Status::failed_precondition(report::chain(&error))),
    }
}

/// The process that has received a request.
pub(crate) struct Daemon {
    pub program: PathBuf,
    /// The daemons of `minictl up` run the same binary, but their cluster must not change the machine's release.
    pub is_system_service: bool,
}

impl Installation {
    pub(crate) fn handle(&self, daemon: &Daemon, action: &Action) -> Result<MachineStatus, InstallationError> {
        let (Some(running), true) = (self.release_of(&daemon.program), daemon.is_system_service) else {
            let reason = if daemon.is_system_service {
                format!("its daemons do not run from {ROOT}, but from {}", daemon.program.display())
            } else {
                "its daemons are not minipod's systemd services".to_owned()
            };
            return match action {
                Action::Status(_) => Ok(MachineStatus { unmanaged_reason: reason, ..identity(version::full()) }),
                _ => Err(InstallationError::Unmanaged(reason)),
            };
        };

        match action {
            Action::Status(_) => {}
            Action::Verify(signed) => self.run_preflight(&self.verify(signed)?)?,
            Action::Chunk(chunk) => self.receive(chunk)?,
            Action::Switch(request) => self.launch_switch(request, false)?,
            Action::Prune(_) => self.prune()?,
            Action::Keys(keys) => self.merge_keys(KeySet::from_files(&keys.files))?,
        }

        self.status(&running)
    }

    /// Lets a release check the machine, if it has been uploaded. So a fault shows before any machine switches.
    fn run_preflight(&self, checksums: &Checksums) -> Result<(), InstallationError> {
        if !self.has_uploaded(checksums) {
            return Ok(());
        }

        let minictl = self.release_dir(&checksums.release.version).join("bin/minictl");
        let mut command = Command::new("timeout");
        command.args(["--kill-after=5", "60"]).arg(&minictl).arg("preflight").stdin(Stdio::null());
        // The daemon's own options must not reach the checks.
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());

        let output = command.output().map_err(file_error("run", &minictl))?;
        if output.status.success() {
            return Ok(());
        }

        let printed = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        Err(InstallationError::Preflight(if printed.is_empty() { output.status.to_string() } else { printed }))
    }

    fn status(&self, running: &Version) -> Result<MachineStatus, InstallationError> {
        // The report comes first: a switch moves the links before it records its outcome.
        let last_switch = self.last_switch();
        let linked = |link| self.read_link(link).map(|version| version.to_string()).unwrap_or_default();

        Ok(MachineStatus {
            current: linked(Link::Current),
            previous: linked(Link::Previous),
            releases: self.releases().iter().filter_map(|version| self.describe(version)).collect(),
            free_bytes: self.free_bytes()?,
            last_switch,
            ..identity(running.as_str())
        })
    }

    /// `None` for a damaged release, which the next upload replaces.
    fn describe(&self, version: &Version) -> Option<UnpackedRelease> {
        let levels = self.info(version).ok()?.levels;
        Some(UnpackedRelease {
            version: version.to_string(),
            levels: Some(LevelRange { lowest: *levels.start(), highest: *levels.end() }),
            checksum: self.archive_checksum(version).unwrap_or_default(),
        })
    }

    fn prune(&self) -> Result<(), InstallationError> {
        let _lock = self.lock()?;
        if self.read_link(Link::Fallback).is_some() {
            return Err(InstallationError::Busy);
        }

        self.remove_link(Link::Previous)?;
        self.remove_unused_releases()?;
        self.clear_incoming()?;

        let snapshot = self.snapshot_dir();
        Ok(ignore_absence(fs::remove_dir_all(&snapshot)).map_err(file_error("remove", &snapshot))?)
    }
}

/// The part of the status that every machine has.
fn identity(running: &str) -> MachineStatus {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    // machine-id(5) says not to expose the id itself.
    let id = sha256(IDENTITY_FILES.map(read).concat().as_bytes()).unwrap_or_default();

    MachineStatus {
        id,
        hostname: read(HOSTNAME).trim().to_owned(),
        architecture: version::architecture().to_owned(),
        running: running.to_owned(),
        ..MachineStatus::default()
    }
}
