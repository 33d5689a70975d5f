//! Lays out the files of a release below a prefix. That tree is the archive, and the package delivers a copy of it.

use super::{PROGRAMS, checksums};
use crate::platform::{self, Platform};
use crate::{images, run};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The other names of the `minipod` binary, each installed as a symbolic link to it.
const LINKS: [&str; 5] = ["minictl", "minipod-apiserver", "minipod-scheduler", "minipod-nodeagent", "minipod-store"];
/// Each shell, and the path below `share` where it looks for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/minictl"),
    ("zsh", "zsh/vendor-completions/_minictl"),
    ("fish", "fish/vendor_completions.d/minictl.fish"),
];
/// These examples need Tomcat's image, which is larger than the whole rest of the release, so the release leaves them
/// out.
const LEFT_OUT: [&str; 2] = ["tomcat-in-place.yaml", "tomcat-war.yaml"];

/// Copies the binaries without their debug symbols, and creates the symbolic links. If `symbols` is given, the debug
/// symbols are saved in that directory.
pub fn programs(platform: Platform, built: &Path, prefix: &Path, symbols: Option<&Path>) -> Result<(), String> {
    let bin = prefix.join("bin");
    images::make_dir(&bin)?;
    for name in PROGRAMS {
        let mut strip = platform.binutil("objcopy");
        if let Some(dir) = symbols {
            let file = dir.join(format!("{name}.debug"));
            images::make_dir(dir)?;
            run::output(platform.binutil("objcopy").arg("--only-keep-debug").arg(built.join(name)).arg(&file))?;
            // gdb then finds the file next to the binary.
            strip.arg("--add-gnu-debuglink").arg(file);
        }

        run::output(strip.arg("--strip-all").arg(built.join(name)).arg(bin.join(name)))?;
        if run::output(Command::new("readelf").arg("--dynamic").arg(bin.join(name)))?.contains("NEEDED") {
            return Err(format!("{name} is not static: unset RUSTFLAGS, which hides those of .cargo/config.toml"));
        }
    }

    LINKS.iter().try_for_each(|name| images::link("minipod", &bin.join(name)))
}

/// Copies the images and manifests of `minictl up` and `minictl demo`, and the manifests that the docs use.
pub fn examples(platform: Platform, prefix: &Path) -> Result<(), String> {
    let archives = ["busybox.oci.tar", "toolbox.oci.tar"].map(|name| platform.images_dir().join(name));
    copy_into(archives, &prefix.join("share/minipod/images"))?;
    copy_into(run::entries(&run::root().join("deploy/extensions"))?, &prefix.join("share/minipod/extensions"))?;
    let mut manifests = run::entries(&run::root().join("deploy/examples"))?;
    manifests.retain(|file| !LEFT_OUT.iter().any(|name| file.ends_with(name)));
    copy_into(manifests, &prefix.join("share/minipod/examples"))
}

/// Runs the binaries to generate their man pages and completion scripts.
pub fn manuals(platform: Platform, prefix: &Path) -> Result<(), String> {
    let program = prefix.join("bin/minipod");
    let pages = prefix.join("share/man/man1");
    images::make_dir(&pages)?;
    run::output(platform.command(&program).arg("manual-pages").arg(&pages))?;
    run::output(Command::new("gzip").args(["-9", "--no-name"]).args(run::entries(&pages)?))?;
    for (shell, place) in COMPLETIONS {
        let file = prefix.join("share").join(place);
        images::make_dir(file.parent().unwrap_or(prefix))?;
        images::write(&file, &run::output(platform.command(&program).args(["completion", shell]))?)?;
    }

    Ok(())
}

/// Copies the manual, the licences, the changelog and the SBOM.
pub fn documents(platform: Platform, prefix: &Path, sbom: &str, crate_licences: &str) -> Result<(), String> {
    let dir = prefix.join("share/doc/minipod");
    images::copy(&run::root().join("LICENSE"), &dir.join("copyright"))?;
    images::copy(&run::root().join("CHANGELOG.md"), &dir.join("CHANGELOG.md"))?;

    // Error messages refer to pages of the manual.
    let mut folders = vec![PathBuf::from("docs")];
    while let Some(folder) = folders.pop() {
        let (inner, pages): (Vec<_>, Vec<_>) =
            run::entries(&run::root().join(&folder))?.into_iter().partition(|entry| entry.is_dir());
        copy_into(pages, &dir.join(&folder))?;
        folders.extend(inner.iter().filter_map(|entry| entry.file_name()).map(|name| folder.join(name)));
    }

    for package in platform::PACKAGES {
        images::copy(
            &platform.file("/usr/share/doc").join(package).join("copyright"),
            &dir.join(format!("copyright.{package}")),
        )?;
    }

    let licences = dir.join("copyright.crates");
    images::write(&licences, crate_licences)?;
    run::output(Command::new("gzip").args(["-9", "--no-name"]).arg(licences))?;

    images::write(&dir.join("sbom.cdx.json"), sbom)
}

/// Writes the systemd units for binaries in `bin`.
fn units(prefix: &Path, bin: &str) -> Result<(), String> {
    let dir = prefix.join("lib/systemd/system");
    images::make_dir(&dir)?;
    for unit in run::entries(&run::root().join("deploy/systemd"))? {
        images::write(
            &dir.join(unit.file_name().unwrap_or_default()),
            &run::read(&unit)?.replace("/usr/local/bin", bin),
        )?;
    }
    Ok(())
}

/// Completes the archive's tree: the version and levels, systemd units for `/usr/local`, the script that `install.sh`
/// before 0.1.3 runs after unpacking, and the list of files for `minictl uninstall`.
pub fn for_archive(prefix: &Path, version: &str) -> Result<(), String> {
    images::write(&prefix.join("share/minipod/release"), &checksums::header(version))?;
    units(prefix, "/usr/local/bin")?;

    // Below /usr/local, zsh looks in another directory.
    let zsh = prefix.join("share/zsh");
    std::fs::rename(zsh.join("vendor-completions"), zsh.join("site-functions"))
        .map_err(|e| format!("rename in {}: {e}", zsh.display()))?;
    images::copy(&run::root().join("deploy/package/postinst"), &prefix.join("share/minipod/restart-services"))?;

    let list = prefix.join("share/minipod/files");
    images::write(&list, "")?;

    // The list has each directory after its content, which is the order for removal. It leaves out directories such as
    // `bin` and `share/man`, because they belong to the system.
    let mut find = Command::new("find");
    find.args([".", "-depth", "-mindepth", "2", "!", "-path", "./share/man", "-printf", "%P\n"]);
    images::write(&list, &run::output(find.current_dir(prefix))?)
}

/// Adds the archive's tree at `prefix` to the package's `usr`, with units and commands that start the active release.
/// The package only delivers the tree: `minictl switch-release` copies it to `/opt/minipod`.
pub fn for_package(prefix: &Path, usr: &Path) -> Result<(), String> {
    link_copy(prefix, &usr.join("lib/minipod"))?;
    units(usr, "/usr/bin")?;

    let bin = usr.join("bin");
    images::make_dir(&bin)?;
    for name in PROGRAMS.iter().chain(&LINKS) {
        images::link(&format!("/opt/minipod/current/bin/{name}"), &bin.join(name))?;
    }
    Ok(())
}

/// Copies a directory as hard links, which a package stores only once.
pub fn link_copy(from: &Path, to: &Path) -> Result<(), String> {
    images::make_dir(to.parent().unwrap_or(to))?;
    run::output(Command::new("cp").args(["--archive", "--link"]).arg(from).arg(to)).map(drop)
}

/// The disk space that the files below `prefix` take, in bytes.
pub fn bytes(prefix: &Path) -> Result<u64, String> {
    let listed = run::output(Command::new("du").args(["--summarize", "--block-size=1"]).arg(prefix))?;
    listed.split('\t').next().and_then(|bytes| bytes.parse().ok()).ok_or_else(|| format!("du has printed {listed:?}"))
}

fn copy_into(files: impl IntoIterator<Item = PathBuf>, dir: &Path) -> Result<(), String> {
    files.into_iter().try_for_each(|file| {
        let target = dir.join(file.file_name().unwrap_or_default());
        if file.is_dir() { copy_into(run::entries(&file)?, &target) } else { images::copy(&file, &target) }
    })
}
