//! The target platform of a release: native, or cross-compiled for arm64.
//!
//! A build for arm64 takes Debian's files for arm64 from `target/arm64/files`, and runs arm64 binaries in qemu. It
//! registers no foreign architecture with dpkg or with the kernel.

mod compiler;
pub mod packages;

use crate::dist::Profile;
use crate::{images, run, setup};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The Rust target triple for arm64.
const ARM64_TARGET: &str = "aarch64-unknown-linux-gnu";
/// The dynamic loader of arm64.
const ARM64_LOADER: &str = "/lib/ld-linux-aarch64.so.1";
/// The Debian packages whose files are in a release: glibc in the binaries, and the content of the images.
pub const PACKAGES: [&str; 5] = ["libc6", "busybox-static", "netcat-openbsd", "libbsd0", "libmd0"];

/// The platform that the built binaries run on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Platform {
    /// Machines like this one.
    #[default]
    Native,
    /// arm64, while this machine has another architecture.
    CrossArm64,
}

impl Platform {
    /// The platform with Debian's name `arch`.
    ///
    /// # Errors
    /// When this machine cannot build for it.
    pub fn parse(arch: &str) -> Result<Self, String> {
        let known = [Self::Native, Self::CrossArm64];
        let wanted = if Self::Native.arch() == "arm64" { "arm64" } else { "amd64 or arm64" };
        known.into_iter().find(|it| it.arch() == arch).ok_or_else(|| format!("--arch {arch:?}: want {wanted}"))
    }

    /// OCI's and Debian's name of the architecture.
    pub fn arch(self) -> &'static str {
        match (self, std::env::consts::ARCH) {
            (Self::CrossArm64, _) | (Self::Native, "aarch64") => "arm64",
            (Self::Native, "x86_64") => "amd64",
            (Self::Native, other) => other,
        }
    }

    /// Installs the tools, and fetches the current versions of the platform's packages.
    ///
    /// # Errors
    /// When no package archive can be reached.
    pub fn prepare(self) -> Result<(), String> {
        setup::install(setup::BASE)?;
        if self == Self::Native {
            return Ok(());
        }

        setup::install(setup::CROSS_ARM64)?;
        run::step("fetch Debian's packages for arm64");

        // The cross compiler's own copy of glibc gets no security updates, so the binaries link the one from libc6-dev.
        let mut names = [&PACKAGES[..], &["libc6-dev"]].concat();
        let library = compiler::install()?;
        names.extend(library.as_deref());
        packages::Foreign::open(self.arch())?.unpack(&names, &self.dir().join("packages"), &self.file("/"))
    }

    /// The directory for everything that xtask builds for this platform.
    pub fn dir(self) -> PathBuf {
        match self {
            Self::Native => run::target(),
            Self::CrossArm64 => run::target().join("arm64"),
        }
    }

    /// The directory of the images' archives.
    pub fn images_dir(self) -> PathBuf {
        self.dir().join("images")
    }

    /// The directory of cargo's binaries of a profile.
    pub fn programs_dir(self, profile: Profile) -> PathBuf {
        match self {
            Self::Native => run::bin_dir().with_file_name(profile.name()),
            Self::CrossArm64 => self.dir().join(ARM64_TARGET).join(profile.name()),
        }
    }

    /// The location of a file that the platform's packages install at `path`.
    pub fn file(self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        match self {
            Self::Native => path.to_owned(),
            Self::CrossArm64 => self.dir().join("files").join(path.strip_prefix("/").unwrap_or(path)),
        }
    }

    /// The location of a binary from [`PACKAGES`].
    ///
    /// # Errors
    /// When the binary is missing.
    pub fn program(self, name: &str) -> Result<PathBuf, String> {
        let found = match self {
            Self::Native => run::find(name),
            Self::CrossArm64 => {
                ["/bin", "/usr/bin"].map(|dir| self.file(dir).join(name)).into_iter().find(|it| it.is_file())
            }
        };
        found.ok_or_else(|| format!("{name} is not installed: run `cargo xtask setup`"))
    }

    /// The Rust target triple, unless it is cargo's default.
    pub fn target(self) -> Option<&'static str> {
        (self == Self::CrossArm64).then_some(ARM64_TARGET)
    }

    /// `cargo build` for the platform.
    pub fn cargo_build(self) -> Command {
        let mut cargo = run::cargo_command();
        cargo.arg("build");
        if let Some(target) = self.target() {
            cargo.args(["--target", target, "--target-dir"]).arg(self.dir());
            compiler::configure(&mut cargo, &self.file("/usr"));
        }
        cargo
    }

    /// The compiler that [`Self::cargo_build`] uses.
    pub fn rustc(self) -> Command {
        Command::new(if self == Self::Native { "rustc" } else { compiler::rustc() })
    }

    /// A binutils tool that understands the platform's binaries.
    pub fn binutil(self, name: &str) -> Command {
        match self {
            Self::Native => Command::new(name),
            Self::CrossArm64 => Command::new(format!("aarch64-linux-gnu-{name}")),
        }
    }

    /// A command that runs one of the platform's binaries on this machine.
    pub fn command(self, program: &Path) -> Command {
        if self == Self::Native {
            return Command::new(program);
        }
        let mut qemu = Command::new("qemu-aarch64");
        qemu.arg("-L").arg(self.file("/")).arg(program);
        qemu
    }

    /// The paths at which a binary looks for its shared libraries and for the dynamic loader.
    ///
    /// # Errors
    /// When the loader cannot list them.
    pub fn shared_libraries(self, program: &Path) -> Result<Vec<PathBuf>, String> {
        if self == Self::Native {
            return images::shared_libraries(program);
        }
        let listed = run::output(self.command(&self.file(ARM64_LOADER)).arg("--list").arg(program))?;
        // The list also has the loader's path on this machine.
        let paths = listed.split_whitespace().map(PathBuf::from);
        Ok(paths.filter(|path| path.is_absolute() && self.file(path).is_file()).collect())
    }

    /// Each package of [`PACKAGES`] with its version.
    ///
    /// # Errors
    /// When a package is missing.
    pub fn package_versions(self) -> Result<Vec<(String, String)>, String> {
        const SHOW: [&str; 2] = ["--show", "--showformat=${Package} ${Version}\n"];
        let listed = match self {
            Self::Native => run::output(Command::new("dpkg-query").args(SHOW).args(PACKAGES))?,
            Self::CrossArm64 => {
                let show = |file: &PathBuf| run::output(Command::new("dpkg-deb").args(SHOW).arg(file));
                run::entries(&self.dir().join("packages"))?.iter().map(show).collect::<Result<String, _>>()?
            }
        };
        let pairs = listed.lines().filter_map(|line| line.split_once(' ')).filter(|(name, _)| PACKAGES.contains(name));
        Ok(pairs.map(|(name, version)| (name.to_owned(), version.to_owned())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn architectures_have_debians_names() {
        assert_eq!(Platform::parse(Platform::Native.arch()), Ok(Platform::Native));
        assert_eq!(Platform::parse("arm64").map(Platform::arch), Ok("arm64"));
        let error = Platform::parse("aarch64").expect_err("Rust's name");
        assert!(error.contains("\"aarch64\"") && error.ends_with("arm64"), "{error}");
    }
}
