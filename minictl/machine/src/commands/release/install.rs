//! `switch-release install`: copies a release that root has unpacked or installed to `/opt/minipod`, and switches to
//! it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use minictl_core::console::{print, print_progress, print_warning};
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_installation::{Installation, Link, ROOT, is_switch_running, read_info};
use minipod_proto::v1::SwitchRelease;
use minipod_proto::v1::switch_report::Phase;
use minipod_release::{Version, VersionError, sha256};

use super::trial::{self, TrialOptions};
use super::{failed, system_files};
use crate::services::Service;
use crate::services::checks::{self, HealthCheck};
use crate::services::health::HealthLimits;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const UPGRADED: &str = "its services are restarted and healthy; next: `minictl check`";

pub(super) async fn run(
    installation: &Installation,
    tree: &Path,
    may_downgrade: bool,
    options: TrialOptions,
) -> Result<(), CliError> {
    installation.create().map_err(|error| unusable_root(&error.into()))?;
    trial::recover(installation)?;

    let current = installation.read_link(Link::Current).filter(|current| installation.info(current).is_ok());
    if let Some(current) = &current
        && system_files::has_package()
    {
        // dpkg has replaced the units, and the current release needs its own until a switch begins.
        let _lock = installation.lock().map_err(failed)?;
        system_files::install(installation, current)?;
    }

    let stated = read_info(tree).map_err(failed)?.version;
    let version = choose_name(installation, tree, stated, current.as_ref(), may_downgrade)?;
    if current.as_ref() != Some(&version) {
        copy_release(installation, tree, &version)?;
    }

    let services = Service::started();
    services.iter().for_each(|service| warn_if_overridden(*service));

    match current {
        Some(current) if current != version && !services.is_empty() => switch(installation, &version, options).await,
        Some(current) if current != version => {
            trial::run(installation, &version, &new_switch_id(), options).await?;
            report_outcome(installation, "no service was running")
        }
        _ => activate(installation, &version, options).await,
    }
}

/// Switches to the previous release in this process, because the current one may not work at all.
pub(super) async fn undo(installation: &Installation, options: TrialOptions) -> Result<(), CliError> {
    let previous = installation.read_link(Link::Previous).ok_or_else(|| {
        CliError::failed("this machine has no previous release", "install an older one with `install.sh --downgrade`")
    })?;

    print_progress!("returning to {previous}");
    trial::run(installation, &previous, &new_switch_id(), options).await?;
    report_outcome(installation, UPGRADED)
}

fn unusable_root(error: &CliError) -> CliError {
    let hint =
        format!("{ROOT} must be writable, allow binaries and have 400 MB free; it may be a link to another disk");
    CliError::failed(error.message_with_causes(), hint)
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

    if stated != current_stated {
        return Ok(stated);
    }

    let checksum = checksum_of_binary(tree)?;
    if checksum_of_binary(&installation.release_dir(current)).is_ok_and(|running| running == checksum) {
        return Ok(current.clone());
    }
    format!("{stated}+{checksum:.8}").parse().map_err(|error: VersionError| failed(error.into()))
}

fn checksum_of_binary(release: &Path) -> Result<String, CliError> {
    let path = release.join("bin/minipod");
    File::open(&path).and_then(sha256).map_err(CliError::file("read", &path))
}

fn copy_release(installation: &Installation, tree: &Path, version: &Version) -> Result<(), CliError> {
    let _lock = installation.lock().map_err(failed)?;
    installation.clear_incoming()?;

    let copy = installation.incoming_dir().join("tree");
    for name in system_files::listed_paths(tree)? {
        if let Err(error) = copy_entry(&tree.join(&name), &copy.join(&name)) {
            // A partial copy would keep a full disk full.
            let _ = installation.clear_incoming();
            return Err(unusable_root(&CliError::file("write", copy.join(&name))(error)));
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

/// Selects a release without a trial, because the machine has no other one to return to. It also repairs the current
/// one.
async fn activate(installation: &Installation, version: &Version, options: TrialOptions) -> Result<(), CliError> {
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

    let observe = if outdated.is_empty() { Duration::ZERO } else { options.limits.observe };
    let limits = HealthLimits { observe, ..options.limits };
    checks::wait_for(&services, &HealthCheck::basic(&services).await, limits).await?;

    if outdated.is_empty() {
        print(&format!("minipod {version} was installed already, and its services are healthy\n"))
    } else {
        print(&format!("minipod is upgraded to {version}, and {UPGRADED}\n"))
    }
}

/// The current release runs the trial in a unit, so that it completes even if this terminal closes.
async fn switch(installation: &Installation, version: &Version, options: TrialOptions) -> Result<(), CliError> {
    let seconds = |duration: Duration| u32::try_from(duration.as_secs()).unwrap_or(u32::MAX);
    let request = SwitchRelease {
        version: version.to_string(),
        id: new_switch_id(),
        timeout_seconds: seconds(options.limits.timeout),
        observe_seconds: seconds(options.limits.observe),
    };

    installation.launch_switch(&request, options.skips_preflight).map_err(failed)?;
    print_progress!("trying {version}; if it fails, the machine returns to its current release");

    while is_switch_running() {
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
            let is_upgrade = installation.read_link(Link::Previous).is_some();
            let verb = if is_upgrade { "upgraded" } else { "downgraded" };
            print(&format!("minipod is {verb} to {to}, and {on_success}\n"))
        }
        Phase::Succeeded => Err(CliError::failed(
            format!("the machine runs {to} now, but still has a problem from before: {cause}"),
            "`minictl problems` lists what is wrong",
        )),
        Phase::Refused => {
            Err(CliError::failed(format!("the machine stays with {from}: {cause}"), "fix that, and install again"))
        }
        Phase::RollingBack => Err(CliError::failed(
            format!("{to} has failed, and the machine could not return to {from}: {cause}"),
            "read `journalctl -u minipod-switch`, make /opt/minipod writable, and reboot",
        )),
        _ => Err(CliError::failed(
            format!("{to} has failed, and the machine has returned to {from}: {cause}"),
            "fix the cause, and install again",
        )),
    }
}
