//! Tries a release on this machine. The binary of the current release runs this, and so judges the new one.
//!
//! The link `fallback` exists for exactly as long as the trial. Whoever finds it without a running trial rolls back.

use std::time::Duration;

use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minipod_installation::{Installation, InstallationError, Link, is_final};
use minipod_proto::v1::SwitchReport;
use minipod_proto::v1::switch_report::Phase;
use minipod_release::Version;

use super::baseline::Baseline;
use super::{failed, preparation, system_files};
use crate::services::Service;
use crate::services::health::{HealthLimits, Unhealthy};

/// Why a release has failed its trial.
pub(super) struct TrialFailure {
    pub cause: String,
    pub log: String,
}

impl From<CliError> for TrialFailure {
    fn from(error: CliError) -> TrialFailure {
        TrialFailure { cause: error.message_with_causes(), log: String::new() }
    }
}

impl From<Unhealthy> for TrialFailure {
    fn from(unhealthy: Unhealthy) -> TrialFailure {
        TrialFailure { cause: unhealthy.to_string(), log: unhealthy.service.log_tail() }
    }
}

/// How strictly a release is tried.
#[derive(Clone, Copy)]
pub(super) struct TrialOptions {
    pub limits: HealthLimits,
    pub skips_preflight: bool,
}

impl TrialOptions {
    pub fn new(timeout: Duration, observe: Duration, skips_preflight: bool) -> TrialOptions {
        TrialOptions { limits: HealthLimits { timeout, observe, tolerated_exits: 0 }, skips_preflight }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Forward,
    Back,
    /// Only restarts the services with the current release.
    Same,
}

struct Trial<'a> {
    installation: &'a Installation,
    from: Version,
    to: Version,
    services: Vec<Service>,
    direction: Direction,
    limits: HealthLimits,
    skips_preflight: bool,
    report: SwitchReport,
}

/// Switches to a release. The outcome is in the installation's report, even if this returns `Ok`.
pub(super) async fn run(
    installation: &Installation,
    to: &Version,
    id: &str,
    options: TrialOptions,
) -> Result<(), CliError> {
    let _lock = installation.lock().map_err(failed)?;
    let stated = installation.info(to).map_err(failed)?.version;
    let from = match (installation.read_link(Link::Current), installation.read_link(Link::Fallback)) {
        (Some(current), None) => current,
        _ => return Err(failed(InstallationError::Busy)),
    };

    let report = SwitchReport {
        id: id.to_owned(),
        from: from.to_string(),
        to: to.to_string(),
        phase: Phase::Checking.into(),
        ..SwitchReport::default()
    };
    installation.save_report(&report)?;

    // Two builds may state the same version.
    let is_older = installation.info(&from).is_ok_and(|current| stated < current.version);
    let direction = if *to == from {
        Direction::Same
    } else if is_older || installation.read_link(Link::Previous).as_ref() == Some(to) {
        Direction::Back
    } else {
        Direction::Forward
    };

    let TrialOptions { limits, skips_preflight } = options;
    let services = Service::started();
    Trial { installation, from, to: to.clone(), services, direction, limits, skips_preflight, report }.run().await
}

impl Trial<'_> {
    async fn run(mut self) -> Result<(), CliError> {
        let baseline = Baseline::measure(&self.services).await;
        if let Err(failure) = self.prepare(&baseline).await {
            self.record_failure(Phase::Refused, failure);
            return Ok(());
        }

        match self.try_release(&baseline).await {
            Ok(()) => {
                let earlier_problem = baseline.remaining_problem(self.limits.timeout).await;
                self.report.cause = earlier_problem.map(|unhealthy| unhealthy.to_string()).unwrap_or_default();
                self.record(Phase::Succeeded);

                // After an undo, the newer release stays, so that another attempt needs no upload.
                if self.direction == Direction::Forward {
                    Ok(self.installation.remove_unused_releases()?)
                } else {
                    Ok(())
                }
            }
            Err(failure) => {
                self.record_failure(Phase::RollingBack, failure);
                self.roll_back(&baseline).await
            }
        }
    }

    async fn prepare(&self, baseline: &Baseline) -> Result<(), TrialFailure> {
        // Nothing may block the way back, least of all a state that the newer release has caused.
        if !self.services.is_empty() && !self.skips_preflight && self.direction != Direction::Back {
            preparation::run_preflight(&self.installation.release_dir(&self.to)).await?;
        }

        match baseline.working_server() {
            Some(client) if self.direction == Direction::Forward => {
                preparation::save_snapshot(self.installation, client).await
            }
            _ => Ok(()),
        }
    }

    async fn try_release(&mut self, baseline: &Baseline) -> Result<(), TrialFailure> {
        self.installation.set_link(Link::Fallback, &self.from).map_err(CliError::from)?;
        self.record(Phase::Starting);
        self.installation.set_link(Link::Current, &self.to).map_err(CliError::from)?;
        system_files::install(self.installation, &self.to)?;
        Service::restart_all(&self.services)?;

        if !self.services.is_empty() {
            baseline.wait(HealthLimits { observe: Duration::ZERO, ..self.limits }).await?;
            self.record(Phase::Observing);
            baseline.wait(self.limits).await?;
        }

        Ok(self.accept().map_err(CliError::from)?)
    }

    /// Ends the trial. Only an upgrade leaves a previous release, so that a second `undo` does not upgrade again.
    fn accept(&self) -> Result<(), minipod_fs::FileError> {
        if self.direction == Direction::Forward {
            return self.installation.move_link(Link::Fallback, Link::Previous);
        }

        if self.direction == Direction::Back {
            self.installation.remove_link(Link::Previous)?;
        }
        self.installation.remove_link(Link::Fallback)
    }

    async fn roll_back(&mut self, baseline: &Baseline) -> Result<(), CliError> {
        select_fallback(self.installation)?;
        let limits = HealthLimits { observe: Duration::ZERO, tolerated_exits: 1, ..self.limits };

        let recovered = match Service::restart_all(&self.services) {
            Ok(()) => baseline.wait(limits).await,
            failure => failure,
        };
        if let Err(problem) = recovered {
            self.report.cause += &format!("; after the rollback to {}, {problem}", self.from);
        }

        self.record(Phase::RolledBack);
        Ok(())
    }

    fn record_failure(&mut self, phase: Phase, failure: TrialFailure) {
        self.report.cause = failure.cause;
        self.report.log = failure.log;
        self.record(phase);
    }

    fn record(&mut self, phase: Phase) {
        record(self.installation, &mut self.report, phase);
    }
}

/// A full disk must not stop a switch halfway, so an error is only logged.
fn record(installation: &Installation, report: &mut SwitchReport, phase: Phase) {
    report.set_phase(phase);
    if !report.cause.is_empty() {
        print_warning!("switch from {} to {}: {}", report.from, report.to, report.cause);
    }

    if let Err(error) = installation.save_report(report) {
        print_warning!("{}", CliError::from(error).message_with_causes());
    }
}

/// Makes the release from before the trial the current one again, if a trial has begun.
fn select_fallback(installation: &Installation) -> Result<(), CliError> {
    let Some(fallback) = installation.read_link(Link::Fallback) else { return Ok(()) };

    // The old binaries matter more than their units.
    if let Err(error) = system_files::install(installation, &fallback) {
        print_warning!("{}", error.message_with_causes());
    }
    Ok(installation.move_link(Link::Fallback, Link::Current)?)
}

/// Rolls back a trial whose process was killed, or whose machine has restarted.
pub(super) fn recover(installation: &Installation) -> Result<(), CliError> {
    let _lock = match installation.lock() {
        Err(InstallationError::Busy) => return Ok(()),
        locked => locked.map_err(failed)?,
    };

    let is_on_trial = installation.read_link(Link::Fallback).is_some();
    let unfinished = installation.saved_report().filter(|report| !is_final(report.phase()));
    if !is_on_trial && unfinished.is_none() {
        return Ok(());
    }

    select_fallback(installation)?;
    // At boot, the services wait for this process, so it must not wait for them.
    for service in Service::running_other_release(installation) {
        service.request_restart()?;
    }

    if let Some(mut report) = unfinished.filter(|report| is_on_trial || report.phase() == Phase::RollingBack) {
        if report.cause.is_empty() {
            "the machine restarted during the trial, or the switch was killed".clone_into(&mut report.cause);
        }
        record(installation, &mut report, Phase::RolledBack);
    }
    Ok(())
}
