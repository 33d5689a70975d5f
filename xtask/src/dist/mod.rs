//! `cargo xtask dist`: produces the release artifacts from one build, for one architecture.
//!
//! [`tree`] lays out the installed files, which the archive and the Debian package share. [`sbom`] lists the software
//! in these files, [`licences`] collects its licences, and [`checksums`] signs the result. `deploy/package` has the
//! installation scripts.

pub mod checksums;
mod licences;
mod merged_data;
mod sbom;
mod tree;

use crate::platform::Platform;
use crate::{code_order, images, run};
use checksums::{Publisher, SigningKey};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The binaries in a release.
pub const PROGRAMS: [&str; 3] = ["minipod", "minipod-podshim", "minipod-pause"];
/// The size limit for an installed release, just above its current size. A new feature may raise it by its measured
/// size.
const MAX_INSTALLED_BYTES: u64 = 86_060_000;

/// An optimised profile of the root's `Cargo.toml`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    Release,
    /// For comparing before and after a change. It compiles faster, but its binaries are slower.
    Quick,
}

impl Profile {
    /// The cargo argument that selects the profile.
    pub fn argument(self) -> &'static str {
        match self {
            Self::Release => "--profile=release",
            Self::Quick => "--profile=quick",
        }
    }

    /// The profile's name, which is also that of its directory.
    pub fn name(self) -> &'static str {
        self.argument().trim_start_matches("--profile=")
    }
}

/// The command line of `dist`.
#[derive(Debug, Default)]
struct Request {
    /// A directory with binaries to pack instead of a release build. They are packed quickly and without debug symbols.
    programs: Option<PathBuf>,
    to: Option<PathBuf>,
    version: Option<String>,
    platform: Platform,
    publisher: Publisher,
}

fn parse(arguments: &[&str]) -> Result<Request, String> {
    let mut request = Request::default();
    for pair in arguments.chunks(2) {
        match pair {
            ["--programs", dir] => request.programs = Some(dir.into()),
            ["--arch", arch] => request.platform = Platform::parse(arch)?,
            ["--to", dir] => request.to = Some(dir.into()),
            ["--sign", file] => request.publisher.key = Some(SigningKey::read(Path::new(file))?),
            ["--url", url] => request.publisher.url = Some(checksums::parse_url(url)?),
            ["--version", version] if is_version(version) => request.version = Some((*version).to_owned()),
            ["--version", version] => {
                return Err(format!("--version {version}: want digits, letters and . + ~, such as 0.2.0 or 0.2.0~rc1"));
            }
            _ => {
                return Err(format!(
                    "dist {}: want [--arch arm64] [--to DIR] [--version 1.2.3] [--sign KEY.pem] [--url URL] \
                     [--programs DIR]",
                    pair.join(" ")
                ));
            }
        }
    }

    Ok(request)
}

fn is_version(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || ".+~".contains(c))
}

/// Builds the binaries and packages the release.
///
/// # Errors
/// When a tool is missing, the build fails, or the result is too large.
pub fn run(arguments: &[&str]) -> Result<(), String> {
    let request = parse(arguments)?;
    let platform = request.platform;
    platform.prepare()?;
    if request.programs.is_none() {
        build(platform, Profile::Release, &[])?;
    }

    images::build_small(platform)?;
    let to = request.to.unwrap_or_else(|| run::target().join("dist"));
    let to = std::path::absolute(&to).map_err(|e| format!("--to {}: {e}", to.display()))?;
    let work = to.join("work");
    let version = request.version.map_or_else(version_of_commit, Ok)?;
    let is_quick = request.programs.is_some();
    let programs = request.programs.unwrap_or_else(|| platform.programs_dir(Profile::Release));
    let release = Release { platform, programs, version, to, work, is_quick, publisher: request.publisher };

    if !release.is_quick {
        merged_data::check(platform, &release.programs)?;
    }

    // An earlier run may have left the directory.
    let _ = fs::remove_dir_all(&release.work);
    let packed = release.pack();
    let _ = fs::remove_dir_all(&release.work);
    packed?;

    if release.is_quick { Ok(()) } else { code_order::warn_if_stale(platform, &release.programs) }
}

/// Builds the release binaries, and the additional binaries `more`.
///
/// # Errors
/// When the build fails.
pub fn build(platform: Platform, profile: Profile, more: &[&str]) -> Result<(), String> {
    run::step(&format!("build with the profile {}", profile.name()));
    run::command(&mut build_command(platform, profile, more))
}

/// The command of [`build`].
pub fn build_command(platform: Platform, profile: Profile, more: &[&str]) -> Command {
    let mut cargo = platform.cargo_build();
    // With fewer packages than the workspace, cargo would choose other features for the dependencies.
    let programs = PROGRAMS.iter().chain(more).flat_map(|name| ["--bin", name]);
    cargo.args([profile.argument(), "--locked", "--workspace"]).args(programs);
    cargo
}

/// Installs the binaries of an optimised build below `prefix`, with their symbolic links and the examples. Returns the
/// directory of the binaries.
///
/// # Errors
/// When a file cannot be written.
pub fn install_programs(profile: Profile, prefix: &Path) -> Result<PathBuf, String> {
    let _ = fs::remove_dir_all(prefix);
    tree::programs(Platform::Native, &Platform::Native.programs_dir(profile), prefix, None)?;
    tree::examples(Platform::Native, prefix)?;
    Ok(prefix.join("bin"))
}

/// The workspace's version with the time of the last commit, so that apt treats the package of a later commit as an
/// upgrade.
fn version_of_commit() -> Result<String, String> {
    let mut git = Command::new("git");
    git.args(["log", "-1", "--date=format-local:%Y%m%d%H%M%S", "--format=%cd.%h"])
        .env("TZ", "UTC")
        .current_dir(run::root());
    let commit = run::output(&mut git).map_err(|e| format!("{e}without git, name the version with --version"))?;
    Ok(format!("{}+{}", env!("CARGO_PKG_VERSION"), commit.trim()))
}

struct Release {
    platform: Platform,
    /// The directory with the built binaries.
    programs: PathBuf,
    version: String,
    to: PathBuf,
    /// A temporary directory.
    work: PathBuf,
    /// Whether the files are for a test: with little or no compression, without debug symbols, and without the size
    /// limit.
    is_quick: bool,
    publisher: Publisher,
}

impl Release {
    fn pack(&self) -> Result<(), String> {
        let name = format!("minipod_{}_{}", self.version, self.platform.arch());
        run::step(&format!("pack {name}"));
        let prefix = self.work.join(&name);
        let symbols = self.work.join(format!("{name}_debug"));
        tree::programs(self.platform, &self.programs, &prefix, (!self.is_quick).then_some(&symbols))?;
        tree::examples(self.platform, &prefix)?;
        tree::manuals(self.platform, &prefix)?;

        let crates = sbom::linked_crates(self.platform)?;
        let sbom = sbom::cyclone_dx(self.platform, &self.version, &crates)?;
        tree::documents(self.platform, &prefix, &sbom, &licences::collect(self.platform, &crates)?)?;

        let bytes = tree::bytes(&prefix)?;
        if bytes > MAX_INSTALLED_BYTES && !self.is_quick {
            let place = "MAX_INSTALLED_BYTES in xtask/src/dist/mod.rs";
            return Err(format!("an installation would have {bytes} bytes, and {place} allows {MAX_INSTALLED_BYTES}"));
        }

        let package = self.work.join("package");
        tree::link_copy(&prefix.join("share"), &package.join("usr/share"))?;
        tree::for_archive(&prefix, &self.version)?;
        tree::for_package(&prefix, &package.join("usr"))?;
        self.debian_package(&package, &name, bytes)?;
        self.archive(&prefix)?;
        if !self.is_quick {
            self.archive(&symbols)?;
        }

        images::write(&self.to.join(format!("{name}.cdx.json")), &sbom)?;
        let sums = checksums::write(&self.to, &self.version, &self.publisher)?;
        println!("{sums}{} has these files; an installation takes {:.1} MB", self.to.display(), bytes as f64 / 1e6);
        Ok(())
    }

    /// Packs `dir` into a `.tar.gz` whose top-level directory has the name of `dir`.
    fn archive(&self, dir: &Path) -> Result<(), String> {
        let top = dir.file_name().unwrap_or_default().to_string_lossy();
        let file = format!("{top}.tar.gz");
        let level = if self.is_quick { 1 } else { 6 };
        let mut tar = Command::new("tar");
        tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=u+w,go-w,a+rX"]);
        tar.arg(format!("--use-compress-program=gzip -n -{level}")).arg("--file").arg(self.to.join(&file));
        run::output(tar.arg("--directory").arg(&self.work).arg(&*top)).map(drop)
    }

    /// Builds the Debian package from the files below `root`, whose size is `bytes`.
    fn debian_package(&self, root: &Path, name: &str, bytes: u64) -> Result<(), String> {
        let scripts = run::root().join("deploy/package");
        for script in ["postinst", "prerm", "postrm"] {
            images::copy(&scripts.join(script), &root.join("DEBIAN").join(script))?;
        }

        let control = run::read(&scripts.join("control"))?.replace("@VERSION@", &self.version);
        let control =
            control.replace("@ARCHITECTURE@", self.platform.arch()).replace("@KIB@", &(bytes >> 10).to_string());
        images::write(&root.join("DEBIAN/control"), &control)?;

        // The modes must not depend on the umask of this process.
        run::output(Command::new("chmod").args(["-R", "u+w,go-w,a+rX"]).arg(root))?;
        let file = format!("{name}.deb");
        let compression = if self.is_quick { "-Znone" } else { "-Zxz" };
        let mut build = Command::new("dpkg-deb");
        run::output(build.args(["--root-owner-group", compression, "--build"]).arg(root).arg(self.to.join(&file)))?;
        Ok(())
    }
}
