//! Runs the `--check` of the daemons that belong to this minictl. In an upgrade, these are not the installed ones.

use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_preflight::unit::Invocation;
use minipod_preflight::{Check, DaemonReport, Finding, daemon};

use crate::services::Service;
use crate::services::options::OptionsFile;

/// Only catches a hang.
const TIMEOUT: Duration = Duration::from_secs(40);
/// The binary that contains minictl and all daemons.
const MULTICALL: &str = "minipod";

/// Checks a service as systemd would start it, once `options` are saved.
pub async fn check(service: Service, options: &OptionsFile) -> DaemonReport {
    let program = format!("minipod-{}", service.name());
    let Some(binary) = find_binary(&program) else {
        let remedy = "to check this service too, run the minictl that is installed with it";
        let finding = Finding::warning(Check::Binary, "its binary is not in the directory of this minictl", remedy);
        return DaemonReport { findings: vec![finding], ..DaemonReport::default() };
    };

    let read_file = |path: &Path| {
        if path == options.path() { Some(options.text().to_owned()) } else { std::fs::read_to_string(path).ok() }
    };
    let unit = service.unit_text().unwrap_or_else(|| shipped_unit(service).to_owned());
    let mut report = daemon::check(&binary, &program, &Invocation::of(&unit, &program, read_file), TIMEOUT).await;

    for finding in report.findings.iter_mut().filter(|finding| finding.check == Check::Options) {
        finding.remedy += &format!(" (see {})", options.path().display());
    }
    report
}

fn find_binary(program: &str) -> Option<PathBuf> {
    let own = std::env::current_exe().ok()?;
    let beside = own.with_file_name(program);

    if beside.exists() { Some(beside) } else { own.ends_with(MULTICALL).then_some(own) }
}

/// The unit that an installation would create.
fn shipped_unit(service: Service) -> &'static str {
    match service {
        Service::Agent => include_str!("../../../../deploy/systemd/minipod-nodeagent.service"),
        Service::Scheduler => include_str!("../../../../deploy/systemd/minipod-scheduler.service"),
        Service::ApiServer => include_str!("../../../../deploy/systemd/minipod-apiserver.service"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_understands_the_shipped_units() {
        for service in Service::ALL {
            let name = service.name();
            let read_file = |path: &Path| Some(format!("FILE={}", path.display()));
            let invocation = Invocation::of(shipped_unit(service), &format!("minipod-{name}"), read_file);

            assert!(invocation.is_exact, "{name}");
            assert_eq!(invocation.environment["FILE"], format!("/etc/minipod/{name}.env"));
        }
    }
}
