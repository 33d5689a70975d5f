//! Makes a release visible at the system's usual paths. The Debian package owns its files in `/usr`, so there only the
//! units may need an override. Without the package, each file of the release has a link in `/usr/local`.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use minictl_core::error::CliError;
use minipod_fs::ignore_absence;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_installation::{INFO_FILE, Installation, Link};
use minipod_release::Version;

use crate::services;

/// The release's list of its files and directories, each directory after its content.
pub const FILE_LIST: &str = "share/minipod/files";
/// The prefix of an installation from the archive.
pub const LOCAL_PREFIX: &str = "/usr/local";
/// Where the package delivers its release.
pub const PACKAGE_TREE: &str = "/usr/lib/minipod";
const UNITS: &str = "lib/systemd/system";

/// Whether the Debian package is installed.
pub fn has_package() -> bool {
    Path::new(PACKAGE_TREE).join(INFO_FILE).exists()
}

/// The paths in a release's [`FILE_LIST`].
pub fn listed_paths(tree: &Path) -> Result<Vec<PathBuf>, CliError> {
    let path = tree.join(FILE_LIST);
    Ok(fs::read_to_string(&path).map_err(CliError::file("read", &path))?.lines().map(PathBuf::from).collect())
}

/// Installs the units and links of a release, and reloads systemd. It changes only what differs.
pub(super) fn install(installation: &Installation, version: &Version) -> Result<(), CliError> {
    let release = installation.release_dir(version);
    let local = Path::new(LOCAL_PREFIX);

    if has_package() {
        install_units(&release, local, Some(Path::new("/usr")))?;
    } else {
        install_units(&release, local, None)?;
        for other in installation.releases().iter().filter(|other| *other != version) {
            remove_obsolete_links(&installation.release_dir(other), &release, local);
        }
        install_links(&release, &installation.link_path(Link::Current), local)?;
    }

    services::reload()
}

/// Units are copied, because systemd reads them before it mounts `/opt`. Those below `local` override the package's.
fn install_units(release: &Path, local: &Path, package: Option<&Path>) -> Result<(), CliError> {
    let dir = release.join(UNITS);
    for unit in fs::read_dir(&dir).map_err(CliError::file("read", &dir))?.flatten() {
        let name = Path::new(UNITS).join(unit.file_name());
        let mut text = fs::read_to_string(unit.path()).map_err(CliError::file("read", unit.path()))?;
        if package.is_some() {
            text = text.replace("/usr/local/bin", "/usr/bin");
        }

        let has_text = |prefix: &Path| fs::read_to_string(prefix.join(&name)).is_ok_and(|installed| installed == text);
        let path = local.join(&name);
        if package.is_some_and(has_text) {
            ignore_absence(fs::remove_file(&path)).map_err(CliError::file("remove", &path))?;
        } else if !has_text(local) {
            write_unit(&path, &text).map_err(CliError::file("write", &path))?;
        }
    }
    Ok(())
}

fn write_unit(path: &Path, text: &str) -> io::Result<()> {
    create_parent(path)?;
    replace(path, &draft_of(path), text.as_bytes(), ReadableBy::Umask, Fsync::ContentAndName)?;
    fs::set_permissions(path, Permissions::from_mode(0o644))
}

fn install_links(release: &Path, current: &Path, local: &Path) -> Result<(), CliError> {
    for name in listed_paths(release)? {
        let target = current.join(&name);
        let path = local.join(&name);
        let is_linked = fs::read_link(&path).is_ok_and(|found| found == target);

        if !is_linked && !name.starts_with(UNITS) && !release.join(&name).is_dir() {
            replace_with_link(&path, &target).map_err(CliError::file("create", &path))?;
        }
    }
    Ok(())
}

fn replace_with_link(path: &Path, target: &Path) -> io::Result<()> {
    let draft = draft_of(path);
    create_parent(path)?;
    ignore_absence(fs::remove_file(&draft))?;
    symlink(target, &draft)?;
    fs::rename(&draft, path)
}

/// Removes the links to the files that `other` has and `release` lacks. A link that stays does no harm.
fn remove_obsolete_links(other: &Path, release: &Path, local: &Path) {
    for name in listed_paths(other).unwrap_or_default() {
        let path = local.join(&name);
        if path.is_symlink() && !release.join(&name).exists() {
            let _ = fs::remove_file(path);
        }
    }
}

/// Creates the missing directories above `path`, readable by everybody whatever the umask is.
pub(super) fn create_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(dir) if !dir.exists() => {
            create_parent(dir)?;
            fs::create_dir(dir)?;
            fs::set_permissions(dir, Permissions::from_mode(0o755))
        }
        _ => Ok(()),
    }
}

fn draft_of(path: &Path) -> PathBuf {
    path.with_file_name(".minipod-new")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_tree(dir: &Path, files: &[(&str, &str)]) {
        let list: String = files.iter().map(|(name, _)| format!("{name}\n")).collect();
        for (name, text) in files.iter().chain([&(FILE_LIST, list.as_str())]) {
            create_parent(&dir.join(name)).and_then(|()| fs::write(dir.join(name), text)).expect("written");
        }
    }

    #[test]
    fn a_unit_is_overridden_only_while_it_differs_from_the_package() {
        let root = tempfile::tempdir().expect("a directory");
        let [old, new, usr, local] = ["old", "new", "usr", "local"].map(|name| root.path().join(name));
        let unit = "lib/systemd/system/a.service";
        write_tree(&old, &[(unit, "/usr/local/bin/a")]);
        write_tree(&new, &[(unit, "/usr/local/bin/a --new")]);
        write_tree(&usr, &[(unit, "/usr/bin/a")]);

        install_units(&new, &local, Some(&usr)).expect("installed");
        assert_eq!(fs::read_to_string(local.join(unit)).expect("an override"), "/usr/bin/a --new");

        install_units(&old, &local, Some(&usr)).expect("installed");
        assert!(!local.join(unit).exists());
    }

    #[test]
    fn links_replace_earlier_files_and_spare_those_of_other_software() {
        let root = tempfile::tempdir().expect("a directory");
        let [old, new, local] = ["old", "new", "local"].map(|name| root.path().join(name));
        write_tree(&old, &[("bin/kept", "1"), ("bin/dropped", "1"), ("bin/taken", "1")]);
        write_tree(&new, &[("bin/kept", "2")]);
        write_tree(&local, &[("bin/kept", "0"), ("bin/other", "0")]);

        install_links(&old, &old, &local).expect("linked");
        fs::remove_file(local.join("bin/taken"))
            .and_then(|()| fs::write(local.join("bin/taken"), "0"))
            .expect("replaced");
        remove_obsolete_links(&old, &new, &local);
        install_links(&new, &new, &local).expect("linked");

        let contents =
            ["kept", "dropped", "taken", "other"].map(|name| fs::read_to_string(local.join("bin").join(name)).ok());
        assert_eq!(contents.each_ref().map(Option::as_deref), [Some("2"), None, Some("0"), Some("0")]);
    }
}
