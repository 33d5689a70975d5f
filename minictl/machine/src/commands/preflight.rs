//! `minictl preflight`: checks this machine for its services, or for `init` if it has none.
//!
//! An upgrade runs this command of the new release beside the old services. It must not need the cluster.

use minictl_core::commands::machine::PreflightArgs;
use minictl_core::console::{print, print_json};
use minictl_core::error::CliError;

use super::join::valid_name_or_host;
use crate::preflight::{self, Plan, Purpose};
use crate::services::Service;
use crate::services::options::OptionsFile;

pub async fn run(options: &PreflightArgs) -> Result<(), CliError> {
    if !rustix::process::geteuid().is_root() {
        return Err(CliError::usage("this command starts a trial container, which needs root", "run it with sudo"));
    }

    let mut services = Vec::from_iter(Service::START_ORDER.into_iter().filter(|service| service.is_in_use()));
    let mut plan = Plan { purpose: Purpose::Restart, services: Vec::new(), name_error: None, join: None };
    if services.is_empty() {
        services.extend(Service::START_ORDER);
        plan.purpose = Purpose::Setup;
        plan.name_error = valid_name_or_host(OptionsFile::read(Service::Agent)?.node_name()).err();
    }
    for service in services {
        plan.services.push((service, OptionsFile::read(service)?));
    }

    let report = preflight::run(plan).await;
    if options.is_json() {
        print_json(&report)?;
        return if report.passed { Ok(()) } else { Err(CliError::Exit(1)) };
    }

    let checked = report.services.join(", ");
    report.into_result("nothing was changed")?;
    print(&format!("the preflight check has passed for: {checked}\n"))
}
