//! What the chosen jobs need of the machine. xtask checks and installs all of it before the build, so that a run does
//! not fail for a missing tool after compiling for minutes.

use super::steps::Step;
use crate::docker::Daemon;
use crate::workspace::{Target, TargetKind};
use crate::{compose, debian_root, images, run, setup, upgrade, vm};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Prerequisite {
    Rustfmt,
    Clippy,
    /// The address `::1`.
    Ipv6,
    /// Root, and the packages and images of the tests that run pods.
    Pods,
    Docker,
    Micromamba,
    /// The commit of the previous release.
    History,
    Qemu,
    Browser,
    Podman,
    Alertmanager,
    Debian13,
    DebianWithFirewalls,
    DebianWithSsh,
    /// The images of Gitea and WordPress.
    RealApps,
}

/// The tests with further prerequisites, by name prefix.
const OF_TESTS: &[(&str, &[Prerequisite])] = &[
    ("alertmanager::", &[Prerequisite::Alertmanager]),
    ("closed::model::", &[Prerequisite::DebianWithFirewalls]),
    ("compose::first_hour::", &[Prerequisite::Podman]),
    ("compose::from_docker::", &[Prerequisite::Docker, Prerequisite::Micromamba]),
    ("compose::judge::long::", &[Prerequisite::Docker, Prerequisite::Micromamba]),
    ("compose::real_apps::", &[Prerequisite::Docker, Prerequisite::Micromamba, Prerequisite::RealApps]),
    ("debian_13::", &[Prerequisite::Debian13]),
    ("encryption::firewalls::", &[Prerequisite::DebianWithFirewalls]),
    ("gateway::browser::", &[Prerequisite::Browser]),
    ("laptop::", &[Prerequisite::DebianWithSsh]),
    ("dashboard::", &[Prerequisite::Browser]),
];

/// Where the tests' nodes keep their data, and where `minictl preflight` tries a container.
const DATA_DIRS: [&str; 4] = ["/tmp", "/var/tmp", "/var/lib/minipod", "/var/lib/minipod-local"];

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Prerequisites(BTreeSet<Prerequisite>);

impl Prerequisites {
    /// Adds what the commands of a step need. Its tests are added one by one.
    pub fn add_commands(&mut self, step: Step) {
        use Prerequisite::{Clippy, Docker, History, Micromamba, Pods, Qemu, Rustfmt};

        self.0.extend(match step {
            Step::Format => &[Rustfmt][..],
            Step::Lints => &[Clippy],
            Step::Demo => &[Pods],
            Step::Compose | Step::ComposeOnEtcd => &[Pods, Docker],
            Step::Vm => &[Pods, Qemu],
            Step::Long => &[Pods, Qemu, Micromamba, History],
            _ => &[],
        });
    }

    pub fn add_test(&mut self, target: &Target, test: &str) {
        self.0.insert(Prerequisite::Ipv6);
        if target.kind != TargetKind::Test || test.starts_with("structure::") {
            return;
        }

        if matches!(target.dir.split('/').next(), Some("tests" | "nodeagent")) {
            self.0.insert(Prerequisite::Pods);
        }
        let rows = OF_TESTS.iter().filter(|(prefix, _)| test.starts_with(prefix));
        self.0.extend(rows.flat_map(|(_, prerequisites)| prerequisites.iter()));
    }

    /// Checks what xtask cannot install, and then installs the packages. Jobs cannot do that themselves, because only
    /// one apt can run at a time. Returns Docker's daemon, if a job needs it.
    ///
    /// # Errors
    /// With everything that the user must supply, or when an installation fails.
    pub fn provide(&self) -> Result<Option<Daemon>, String> {
        self.check(Prerequisite::check)?;
        self.0.iter().try_for_each(|prerequisite| prerequisite.install())?;

        if !self.0.contains(&Prerequisite::Docker) {
            return Ok(None);
        }
        Daemon::ensure_local().map(Some)
    }

    fn check(&self, check_one: impl Fn(Prerequisite) -> Result<(), String>) -> Result<(), String> {
        let problems: Vec<String> = self.0.iter().filter_map(|prerequisite| check_one(*prerequisite).err()).collect();
        if problems.is_empty() {
            return Ok(());
        }
        Err(format!("this machine cannot run the chosen tests:\n  {}", problems.join("\n  ")))
    }

    /// Builds the images and the Debian systems of the tests.
    ///
    /// # Errors
    /// When the package archive cannot be reached.
    pub fn build_images(&self) -> Result<(), String> {
        self.0.iter().try_for_each(|prerequisite| match prerequisite {
            Prerequisite::Pods => images::build_all(),
            Prerequisite::Debian13 => debian_root::build_13(),
            Prerequisite::DebianWithFirewalls => debian_root::build_with_firewalls(),
            Prerequisite::DebianWithSsh => debian_root::build_with_ssh(),
            Prerequisite::RealApps => images::real_apps::build(),
            _ => Ok(()),
        })
    }
}

impl Prerequisite {
    fn check(self) -> Result<(), String> {
        match self {
            Self::Rustfmt => check_component("fmt", "rustfmt"),
            Self::Clippy => check_component("clippy", "clippy"),
            Self::Ipv6 => check_ipv6(),
            Self::Pods => check_namespaces().and_then(|()| check_devices()).and_then(|()| check_data_dirs()),
            Self::DebianWithFirewalls => check_cgroup2(),
            Self::Micromamba if run::find("micromamba").is_none() => {
                Err("micromamba is not in PATH: install it, to fetch Docker Compose v2 and Kubernetes".to_owned())
            }
            Self::History => upgrade::check_history(),
            _ => Ok(()),
        }
    }

    fn install(self) -> Result<(), String> {
        match self {
            Self::Pods => [setup::CHAOS, setup::TOMCAT, setup::DEBOOTSTRAP, images::filebox::PACKAGES]
                .into_iter()
                .try_for_each(setup::install),
            Self::Docker => compose::install(),
            Self::Qemu => vm::install(),
            Self::Browser => setup::install(setup::BROWSER),
            Self::Podman => setup::install(setup::FIRST_HOUR),
            Self::Alertmanager => setup::install(setup::ALERTMANAGER),
            _ => Ok(()),
        }
    }
}

fn check_component(command: &str, component: &str) -> Result<(), String> {
    match run::output(run::cargo_command().args([command, "--version"])) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!("`cargo {command}` does not work: run `rustup component add {component}`")),
    }
}

/// Docker before version 26 turns IPv6 off in its containers.
fn check_ipv6() -> Result<(), String> {
    match std::net::UdpSocket::bind("[::1]:0") {
        Ok(_) => Ok(()),
        Err(_) => Err("there is no address ::1: run `sysctl net.ipv6.conf.lo.disable_ipv6=0`".to_owned()),
    }
}

/// Root in an unprivileged container cannot create namespaces, so the user id alone proves nothing.
fn check_namespaces() -> Result<(), String> {
    match run::output(Command::new("unshare").args(["--mount", "--net", "true"])) {
        Ok(_) => Ok(()),
        Err(_) => Err("cannot create namespaces: run as root, on a machine or in a privileged container".to_owned()),
    }
}

/// Tests put failing disks on loop devices, and wireguard-go needs a TUN device.
fn check_devices() -> Result<(), String> {
    match ["/dev/loop-control", "/dev/net/tun"].into_iter().find(|device| !Path::new(device).exists()) {
        Some(device) => Err(format!("{device} is missing: load its kernel module, or mount /dev into the container")),
        None => Ok(()),
    }
}

/// A container's own root is an overlay, which cannot hold the writable layer of another one.
fn check_data_dirs() -> Result<(), String> {
    let mut on_overlay = Vec::new();
    for dir in DATA_DIRS {
        let existing = Path::new(dir).ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
        let file_system = run::output(Command::new("stat").args(["--file-system", "--format=%T"]).arg(existing))?;
        if file_system.trim() == "overlayfs" {
            on_overlay.push(dir);
        }
    }

    if on_overlay.is_empty() {
        return Ok(());
    }
    Err(format!("pods cannot run on an overlay file system: mount a volume at {}", on_overlay.join(" and ")))
}

fn check_cgroup2() -> Result<(), String> {
    if run::read(Path::new("/proc/self/mounts"))?.contains(" cgroup2 ") {
        return Ok(());
    }
    Err("no cgroup2 file system is mounted, which systemd needs: mount one, at /sys/fs/cgroup/unified".to_owned())
}

#[cfg(test)]
mod tests {
    use super::Prerequisite::{Docker, Micromamba, Podman, Pods};
    use super::*;
    use crate::suite::{plan, sources, steps};
    use crate::workspace;

    fn of_steps(steps: &[Step]) -> BTreeSet<Prerequisite> {
        plan::prerequisites_of(steps, &workspace::crates().expect("crates")).0
    }

    #[test]
    fn the_default_run_needs_nothing_that_debian_lacks() {
        let needed = of_steps(&steps::of_default_run());

        assert!([Pods, Docker, Podman].iter().all(|prerequisite| needed.contains(prerequisite)), "{needed:?}");
        assert!(!needed.contains(&Micromamba) && !needed.contains(&Prerequisite::History), "{needed:?}");
    }

    #[test]
    fn the_long_tests_get_docker_and_the_unit_tests_need_only_loopback() {
        assert!(of_steps(&[Step::Long]).is_superset(&[Docker, Micromamba].into()));
        assert_eq!(of_steps(&[Step::Unit]), [Prerequisite::Ipv6].into());
    }

    #[test]
    fn each_row_has_a_test() {
        let targets = workspace::crates().expect("crates").into_iter().flat_map(|member| member.targets);
        let tests: Vec<String> = targets.flat_map(|target| sources::tests_of(&target)).collect();

        for (prefix, _) in OF_TESTS {
            assert!(tests.iter().any(|test| test.starts_with(prefix)), "no test's name begins with {prefix}");
        }
    }

    #[test]
    fn all_missing_prerequisites_are_reported_at_once() {
        let needed = Prerequisites([Pods, Docker, Micromamba].into());
        let error = needed.check(|needed| if needed == Docker { Ok(()) } else { Err(format!("no {needed:?}")) });

        assert_eq!(error, Err("this machine cannot run the chosen tests:\n  no Pods\n  no Micromamba".to_owned()));
    }

    #[test]
    fn the_test_workflow_supplies_what_xtask_cannot_install() {
        let workflow = include_str!("../../../.github/workflows/test.yml");
        let (before_the_tests, _) = workflow.split_once("run: cargo xtask test").expect("the step");

        for supply in [
            "release tools",
            "--privileged",
            "DOCKER_HOST: unix://",
            "setup-micromamba",
            "fetch-depth: 0",
            "disable_ipv6=0",
        ] {
            assert!(before_the_tests.contains(supply), "{supply}");
        }
        for dir in DATA_DIRS {
            assert!(before_the_tests.contains(&format!("- {dir}\n")), "a volume at {dir}");
        }
    }
}
