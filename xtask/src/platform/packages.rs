//! Debian's packages for another architecture. apt uses this machine's sources, but keeps its lists below `target/`.

use crate::{images, run, setup};
use std::path::{Path, PathBuf};
use std::process::Command;

/// apt for one foreign architecture.
pub struct Foreign {
    arch: &'static str,
    /// The directory of apt's lists.
    dir: PathBuf,
}

impl Foreign {
    /// Fetches the current package lists for `arch`.
    ///
    /// # Errors
    /// When no package archive can be reached.
    pub fn open(arch: &'static str) -> Result<Self, String> {
        let foreign = Self { arch, dir: run::target().join("apt").join(arch) };
        images::make_dir(&foreign.dir.join("lists/partial"))?;
        images::write(&foreign.dir.join("status"), "")?;
        run::output(foreign.apt("apt-get").args(["-qq", "update"]))?;
        Ok(foreign)
    }

    /// `apt-get` or `apt-cache`, for this architecture.
    pub fn apt(&self, program: &str) -> Command {
        let arch = self.arch;
        let dir = self.dir.display();
        let mut apt = Command::new(program);
        for option in [
            format!("APT::Architecture={arch}"),
            format!("APT::Architectures={arch}"),
            format!("Dir::State={dir}"),
            format!("Dir::State::status={dir}/status"),
            format!("Dir::Cache={dir}"),
            "Acquire::Languages=none".to_owned(),
            // apt's own user may not write below `target/`.
            "APT::Sandbox::User=root".to_owned(),
        ] {
            apt.args(["-o", &option]);
        }

        apt
    }

    /// Downloads packages to `into`, and unpacks them below `root`. Both directories are cleared first, unless they
    /// already hold the current versions of these packages.
    ///
    /// # Errors
    /// When a package does not exist, or no package archive can be reached.
    pub fn unpack(&self, packages: &[&str], into: &Path, root: &Path) -> Result<(), String> {
        // Each line names a package's file, with its version and checksum.
        let wanted =
            run::output(self.apt("apt-get").args(["download", "--print-uris"]).args(packages).current_dir(&self.dir))?;
        let stamp = into.with_extension("list");
        if root.is_dir() && run::read(&stamp).is_ok_and(|unpacked| unpacked == wanted) {
            return Ok(());
        }

        // An interrupted run must not leave the stamp of an earlier one.
        let _ = std::fs::remove_file(&stamp);
        for dir in [into, root] {
            // The directory may not exist yet.
            let _ = std::fs::remove_dir_all(dir);
            images::make_dir(dir)?;
        }

        run::output(self.apt("apt-get").args(["-qq", "download"]).args(packages).current_dir(into))?;
        setup::extract(into, root)?;
        images::write(&stamp, &wanted)
    }
}
