//! Creates clean Debian root file systems with debootstrap, for the machines on which the tests install minipod.

use crate::{images, run, setup};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Debian 12, on which most tests run.
const SUITE: &str = "bookworm";
const SUITE_13: &str = "trixie";
/// The packages of [`build_with_firewalls`]. systemd-networkd is part of systemd.
const FIREWALL_PACKAGES: &[&str] =
    &["ufw", "firewalld", "nftables", "iptables", "wireguard-tools", "wireguard-go", "dbus", "iproute2", "procps"];

/// Creates `target/images/debian`, unless it exists. It has Debian's required packages and systemd.
///
/// The test machines cannot reach a package archive. So the dependencies of minipod's package are downloaded into apt's
/// cache in the new root, but not installed.
///
/// # Errors
/// When this machine's package archive cannot be reached.
pub fn build() -> Result<(), String> {
    build_clean(SUITE, "debian")
}

/// Like [`build`], but creates `target/images/debian-13`.
///
/// # Errors
/// When this machine's package archive cannot be reached.
pub fn build_13() -> Result<(), String> {
    build_clean(SUITE_13, "debian-13")
}

fn build_clean(suite: &str, name: &str) -> Result<(), String> {
    let root = images::dir().join(name);
    let draft = images::dir().join(format!("{name}.new"));
    if root.is_dir() {
        return Ok(());
    }

    setup::install(setup::DEBOOTSTRAP)?;
    run::step(&format!("make a clean Debian {suite} with debootstrap"));
    let _ = fs::remove_dir_all(&draft);
    images::make_dir(&draft)?;
    debootstrap_suite(suite, &["--include=systemd,systemd-sysv"], &draft)?;
    apt(&draft, &["clean"])?;
    apt(&draft, &["update"])?;
    apt(&draft, &["satisfy", "--yes", "--download-only", "--no-install-recommends", &dependencies()?])?;
    fs::rename(&draft, &root).map_err(|e| format!("move {}: {e}", draft.display()))
}

/// Creates `target/images/debian-firewalls`, unless it exists: the clean Debian with firewalls and a VPN installed.
///
/// # Errors
/// When this machine's package archive cannot be reached.
pub fn build_with_firewalls() -> Result<(), String> {
    build_with("firewalls", FIREWALL_PACKAGES)
}

/// Creates `target/images/debian-ssh`, unless it exists: the clean Debian with OpenSSH and sudo installed.
///
/// # Errors
/// When this machine's package archive cannot be reached.
pub fn build_with_ssh() -> Result<(), String> {
    build_with("ssh", &["openssh-server", "openssh-client", "sudo"])
}

/// Creates `target/images/debian-NAME`, unless it exists: the clean Debian with `packages` installed.
///
/// # Errors
/// When this machine's package archive cannot be reached.
pub fn build_with(name: &str, packages: &[&str]) -> Result<(), String> {
    let root = images::dir().join(format!("debian-{name}"));
    let draft = images::dir().join(format!("debian-{name}.new"));
    if root.is_dir() {
        return Ok(());
    }

    build()?;
    run::step(&format!("install {name} into a copy of the clean Debian"));
    let _ = fs::remove_dir_all(&draft);
    run::output(Command::new("cp").arg("--archive").arg(images::dir().join("debian")).arg(&draft))?;

    let install = [&["install", "--yes", "--no-install-recommends"], packages].concat();
    apt(&draft, &["update"])?;
    apt(&draft, &[&install[..], &["--download-only"]].concat())?;

    // The packages' scripts may start daemons and load rules. Their namespaces end with the installation.
    let mut isolated = Command::new("unshare");
    isolated.args(["--mount", "--net", "--pid", "--fork", "--mount-proc", "--root"]).arg(&draft);
    isolated.args(["apt-get", "-o", "Dpkg::Options::=--force-unsafe-io"]).args(install);
    run::output(isolated.env("DEBIAN_FRONTEND", "noninteractive"))?;

    apt(&draft, &["clean"])?;
    apt(&draft, &["satisfy", "--yes", "--download-only", "--no-install-recommends", &dependencies()?])?;
    fs::rename(&draft, &root).map_err(|e| format!("move {}: {e}", draft.display()))
}

/// Installs Debian's required packages into `root`. `options` are passed to debootstrap.
///
/// # Errors
/// When this machine's package archive cannot be reached.
pub fn debootstrap(options: &[&str], root: &Path) -> Result<(), String> {
    debootstrap_suite(SUITE, options, root)
}

fn debootstrap_suite(suite: &str, options: &[&str], root: &Path) -> Result<(), String> {
    // debootstrap mounts /proc and /sys in the new root. It runs in its own mount namespace, so these mounts disappear
    // even if it is killed.
    let mut bootstrap = Command::new("unshare");
    bootstrap.args(["--mount", "debootstrap", "--variant=minbase"]).args(options).arg(suite);
    run::output(bootstrap.arg(root).arg(setup::debian_archive()?)).map(drop)
}

/// The field `Depends` of minipod's package.
///
/// # Errors
/// When the package's control file cannot be read.
pub fn dependencies() -> Result<String, String> {
    let control = run::read(&run::root().join("deploy/package/control"))?;
    Ok(control.lines().find_map(|line| line.strip_prefix("Depends: ")).unwrap_or_default().to_owned())
}

fn apt(root: &Path, arguments: &[&str]) -> Result<(), String> {
    run::output(Command::new("chroot").arg(root).args(["apt-get", "-o", "Acquire::Languages=none"]).args(arguments))
        .map(drop)
}
