//! `switch-release install`: copies a release that root has unpacked or installed to `/opt/minipod`, and switches to it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use minipod_installation::{Installation, Link, is_final, read_info};
use minipod_proto::v1::SwitchRelease;
use minipod_proto::v1::switch_report::Phase;
use minipod_release::{Version, sha256};

use super::{failed, system_files, trial};
use crate::console::{print, print_progress, print_warning};
use crate::error::CliError;
use crate::services::checks::{self, HealthCheck};
use crate::services::health::{HealthLimits, START_TIMEOUT};
use crate::services::{self, Service};
use crate::view::text;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const UPGRADED: &str = "its services are restarted and healthy; next: `minictl check`";

pub(super) async fn run(
    installation: &Installation,
    tree: &Path,
    may_downgrade: bool,
    observe: Duration,
) -> Result<(), CliError> {
    installation.create()?;
    trial::recover(installation)?;

    let current = installation.read_link(Link::Current).filter(|current| installation.info(current).is_ok());
    let stated = read_info(tree).map_err(failed)?.version;
    let version = choose_name(installation, tree, stated, current.as_ref(), may_downgrade)?;
    if current.as_ref() != Some(&version) {
        copy_release(installation, tree, &version)?;
    }

    let services = Service::started();
    services.iter().for_each(|service| warn_if_overridden(*service));

    match current {
        Some(current) if current != version && !services.is_empty() => switch(installation, &version, observe).await,
        Some(current) if current != version => {
            let limits = HealthLimits { timeout: START_TIMEOUT, observe, tolerated_exits: 0 };
            trial::run(installation, &version, &new_switch_id(), limits).await?;
            report_outcome(installation, "no service was running")
        }
        _ => activate(installation, &version, observe).await,
    }
}

/// The name of the release's directory: its version, unless another build with that version is running.
fn choose_name(
    installation: &Installation,
    tree: &Path,
    stated: Version,
    current: Option<&Version>,
    may_downgrade: bool,
) -> Result<Version, CliError> {
    let Some(current) = current else { return Ok(stated) };
    let current_stated = installation.info(current).map_err(failed)?.version;
    if stated < current_stated && !may_downgrade {
        return Err(CliError::usage(
            format!("this machine keeps release {current}, which is newer than {stated}"),
            "to return to the older one, run `minictl upgrade undo`, or `install.sh --downgrade`",
        ));
    }

    let checksum = |dir: &Path| File::open(dir.join("bin/minipod")).and_then(sha256).ok();
    if stated != current_stated {
        Ok(stated)
    } else if checksum(tree) == checksum(&installation.release_dir(current)) {
        Ok(current.clone())
    } else {
        let name = format!("{stated}+{}", minipod_component_base::clock::wall_ms());
        name.parse().map_err(|error: minipod_release::VersionError| failed(error.into()))
    }
}

fn copy_release(installation: &Installation, tree: &Path, version: &Version) -> Result<(), CliError> {
    let _lock = installation.lock().map_err(failed)?;
    installation.clear_incoming()?;

    let copy = installation.incoming_dir().join("tree");
    for name in system_files::listed_paths(tree)? {
        if let Err(error) = copy_entry(&tree.join(&name), &copy.join(&name)) {
            // A partial copy would keep a full disk full.
            let _ = installation.clear_incoming();
            return Err(CliError::file("copy", tree.join(&name))(error));
        }
    }

    Ok(installation.add_release(&copy, version)?)
}

/// Uses a hard link where it can: dpkg and tar replace a file without writing to it.
fn copy_entry(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        return Ok(());
    }

    system_files::create_parent(to)?;
    if let Some(target) = fs::read_link(from).ok().filter(|target| target.is_relative()) {
        return symlink(target, to);
    }

    let from = from.canonicalize()?;
    fs::hard_link(&from, to).or_else(|_| {
        fs::copy(&from, to)?;
        // The check of the clock compares with this time.
        File::open(to)?.set_modified(from.metadata()?.modified()?)
    })
}

fn warn_if_overridden(service: Service) {
    let own = Path::new("/etc/systemd/system").join(service.unit());
    if own.is_file() && !own.is_symlink() {
        print_warning!("{} hides the unit of this version; remove it, and restart the service", own.display());
    }
}

/// Selects a release without a trial, because the machine has no other one to return to. It also repairs the current one.
async fn activate(installation: &Installation, version: &Version, observe: Duration) -> Result<(), CliError> {
    let _lock = installation.lock().map_err(failed)?;
    installation.set_link(Link::Current, version)?;
    system_files::install(installation, version)?;

    let services = Service::started();
    if services.is_empty() {
        return Ok(());
    }

    let mut outdated = Service::running_other_release(installation);
    outdated.extend(services.iter().filter(|service| service.state().pid.is_none()));
    Service::restart_all(&outdated)?;

    let observe = if outdated.is_empty() { Duration::ZERO } else { observe };
    let limits = HealthLimits { timeout: START_TIMEOUT, observe, tolerated_exits: 0 };
    checks::wait_for(&services, &HealthCheck::basic(&services).await, limits).await?;

    if outdated.is_empty() {
        print(&format!("minipod {version} was installed already, and its services are healthy\n"))
    } else {
        print(&format!("minipod is upgraded to {version}, and {UPGRADED}\n"))
    }
}

/// The current release runs the trial in a unit, so that it completes even if this terminal closes.
async fn switch(installation: &Installation, version: &Version, observe: Duration) -> Result<(), CliError> {
    let seconds = |duration: Duration| u32::try_from(duration.as_secs()).unwrap_or(u32::MAX);
    let request = SwitchRelease {
        version: version.to_string(),
        id: new_switch_id(),
        timeout_seconds: seconds(START_TIMEOUT),
        observe_seconds: seconds(observe),
    };

    // The package may have brought new units.
    services::reload()?;
    installation.launch_switch(&request).map_err(failed)?;
    print_progress!("trying {version}; if it fails, the machine returns to its current release");

    while installation.last_switch().is_some_and(|report| !is_final(report.phase())) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    report_outcome(installation, UPGRADED)
}

fn new_switch_id() -> String {
    format!("install{}", minipod_component_base::clock::wall_ms())
}

fn report_outcome(installation: &Installation, on_success: &str) -> Result<(), CliError> {
    let report = installation.last_switch().unwrap_or_default();
    let [from, to] = [&report.from, &report.to];
    let cause = text::block(format!("{}\n{}", report.cause, report.log).trim_end()).into_owned();

    match report.phase() {
        Phase::Succeeded if cause.is_empty() => {
            let verb = if to.parse::<Version>().ok() < from.parse().ok() { "downgraded" } else { "upgraded" };
            print(&format!("minipod is {verb} to {to}, and {on_success}\n"))
        }
        Phase::Succeeded => Err(CliError::failed(
            format!("the machine runs {to} now, but still has a problem from before: {cause}"),
            "`minictl problems` lists what is wrong",
        )),
        Phase::Refused => {
            Err(CliError::failed(format!("the machine stays with {from}: {cause}"), "fix that, and install again"))
        }
        _ => Err(CliError::failed(
            format!("{to} has failed, and the machine has returned to {from}: {cause}"),
            "fix the cause, and install again",
        )),
    }
}
