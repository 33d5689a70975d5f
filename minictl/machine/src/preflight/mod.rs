//! The preflight check of `init`, `join` and `minictl preflight`. It changes nothing, and collects all findings before
//! it reports them. The crate `minipod-preflight` has the single checks.

mod cluster;
mod daemons;

use futures_util::future::join_all;
use minictl_core::console::{escape_line, print_warning};
use minictl_core::error::CliError;
use minipod_preflight::{Check, DaemonReport, Finding, Severity, disk, ports};
use serde::Serialize;

use crate::services::options::OptionsFile;
use crate::services::{Service, clock};
pub use cluster::JoinPlan;

/// What is about to happen on the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// `init` or `join`.
    Setup,
    /// The existing services restart, as in an upgrade.
    Restart,
}

/// What to check.
pub struct Plan<'a> {
    pub purpose: Purpose,
    /// The services that will start, each with the options that it will have by then.
    pub services: Vec<(Service, OptionsFile)>,
    /// Why the node has no usable name.
    pub name_error: Option<CliError>,
    /// For `join`: what to check with the cluster.
    pub join: Option<JoinPlan<'a>>,
}

/// A finding, and the service that it is about.
#[derive(Debug, Serialize)]
struct ServiceFinding {
    service: Option<&'static str>,
    #[serde(flatten)]
    finding: Finding,
}

/// The result of all checks. `minictl preflight -o json` prints it.
#[derive(Debug, Serialize)]
pub struct PreflightReport {
    /// Whether no finding is an error.
    pub passed: bool,
    /// The services that were checked.
    pub services: Vec<&'static str>,
    findings: Vec<ServiceFinding>,
}

/// Runs all checks.
pub async fn run(plan: Plan<'_>) -> PreflightReport {
    let Plan { purpose, services, name_error, join } = plan;
    let mut findings = Vec::new();

    let mut of_machine = Vec::from_iter(name_error.map(|error| finding_of(Check::Name, &error)));
    of_machine.extend(clock::require_set().err().map(|error| finding_of(Check::Clock, &error)));
    for finding in of_machine {
        findings.extend(adjust(finding, purpose, false).map(|finding| ServiceFinding { service: None, finding }));
    }

    let reports = join_all(services.iter().map(|(service, options)| daemons::check(*service, options))).await;
    let mut server_report = None;
    for ((service, _), report) in services.iter().zip(&reports) {
        let is_in_use = service.is_in_use();
        for finding in check_service(*service, report) {
            let adjusted = adjust(finding, purpose, is_in_use);
            findings.extend(adjusted.map(|finding| ServiceFinding { service: Some(service.name()), finding }));
        }
        if *service == Service::ApiServer {
            server_report = Some(report);
        }
    }

    if let Some(join) = join {
        let of_cluster = cluster::check(&join, server_report).await;
        findings.extend(of_cluster.into_iter().map(|finding| ServiceFinding { service: None, finding }));
    }

    PreflightReport {
        passed: !findings.iter().any(|found| found.finding.is_error()),
        services: services.iter().map(|(service, _)| service.name()).collect(),
        findings,
    }
}

/// Runs all checks for `init` or `join`. Prints the warnings, and fails with all errors.
pub async fn require(plan: Plan<'_>) -> Result<(), CliError> {
    run(plan)
        .await
        .into_result("nothing was changed; run the command again when this is fixed, or add --skip-preflight")
}

impl PreflightReport {
    /// Prints the warnings, and returns all errors as one, with this hint.
    pub fn into_result(self, hint: &str) -> Result<(), CliError> {
        let mut errors = String::new();
        for ServiceFinding { service, finding } in &self.findings {
            let subject = service.map(|name| format!("minipod-{name}: ")).unwrap_or_default();
            let Finding { message, remedy, .. } = finding;
            if finding.is_error() {
                errors += &format!("\n- {subject}{}\n  remedy: {}", escape_line(message), escape_line(remedy));
            } else {
                print_warning!("{subject}{message}; {remedy}");
            }
        }

        if self.passed {
            Ok(())
        } else {
            Err(CliError::failed(format!("the preflight check has failed:{errors}"), hint))
        }
    }
}

fn check_service(service: Service, report: &DaemonReport) -> Vec<Finding> {
    let mut findings = report.findings.clone();
    findings.extend(report.ports.iter().filter_map(|port| ports::check(port, &service.unit())));
    findings.extend(report.directories.iter().filter_map(|dir| disk::check(dir)));
    findings
}

/// Decides what a finding means for the purpose. `None` if it does not apply. `is_in_use` says whether its service is
/// enabled or running already.
fn adjust(finding: Finding, purpose: Purpose, is_in_use: bool) -> Option<Finding> {
    let is_harmless = match (finding.check, purpose) {
        // The setup itself creates the credentials.
        (Check::Credentials, Purpose::Setup) => return None,
        // Running `init` or `join` again is how a user repairs a machine, and it needs almost no space.
        (Check::Disk, Purpose::Setup) => is_in_use,
        // The running daemons replace misdated certificates by themselves.
        (Check::Clock, Purpose::Restart) => true,
        _ => false,
    };

    Some(if is_harmless { Finding { severity: Severity::Warning, ..finding } } else { finding })
}

fn finding_of(check: Check, error: &CliError) -> Finding {
    Finding::error(check, error.message_with_causes(), error.hint().unwrap_or_else(|| "try again".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_purpose_decides_which_errors_stop_a_command() {
        for (check, purpose, is_in_use, expected) in [
            (Check::Disk, Purpose::Setup, false, Some(Severity::Error)),
            (Check::Disk, Purpose::Setup, true, Some(Severity::Warning)),
            (Check::Disk, Purpose::Restart, true, Some(Severity::Error)),
            (Check::Clock, Purpose::Setup, false, Some(Severity::Error)),
            (Check::Clock, Purpose::Restart, false, Some(Severity::Warning)),
            (Check::Credentials, Purpose::Setup, false, None),
            (Check::Credentials, Purpose::Restart, true, Some(Severity::Error)),
            (Check::Options, Purpose::Setup, true, Some(Severity::Error)),
            (Check::Container, Purpose::Restart, true, Some(Severity::Error)),
        ] {
            let adjusted = adjust(Finding::error(check, "", ""), purpose, is_in_use);
            assert_eq!(adjusted.map(|finding| finding.severity), expected, "{check:?} {purpose:?} {is_in_use}");
        }
    }
}
