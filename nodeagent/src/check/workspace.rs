//! The directories and the cgroup of the trial container. They are outside of those in which an agent looks for pods.
//!
//! Their names are fixed, so that a check removes the leftovers of one that was killed. A lock on the run directory
//! makes concurrent checks take turns.

use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use minipod_fs::{FileError, file_error, ignore_absence, remove};
use minipod_podshim::cgroup::Cgroups;
use minipod_podshim::cleanup::{self, CleanupError};
use minipod_preflight::disk::existing_ancestor;

use crate::config::Config;

/// The uid of the trial's pod.
pub const UID: &str = "trial";

/// Exclusive access to the trial's directories and cgroup.
pub struct Workspace {
    /// The directory for the supervisor's files, beside the agent's run directory.
    pub run_dir: PathBuf,
    /// The directory for the container's root, on the file system of the agent's data directory.
    pub data_dir: PathBuf,
    /// The cgroup that contains the trial's pod.
    pub cgroup_root: String,
    _lock: File,
}

impl Workspace {
    /// Creates and locks the run directory. Blocks while another check has it.
    pub fn lock(config: &Config) -> Result<Workspace, FileError> {
        let absolute = |path: &Path| std::path::absolute(path).map_err(file_error("resolve", path));
        let agent_run_dir = absolute(&config.run_dir)?;
        let agent_data_dir = absolute(&config.data_dir)?;

        let mut name = OsString::from(".");
        name.push(agent_run_dir.file_name().unwrap_or_default());
        name.push("-check");
        let run_dir = existing_ancestor(agent_run_dir.parent().unwrap_or(&agent_run_dir)).join(&name);
        name.push("-root");
        let data_dir = existing_ancestor(&agent_data_dir).join(&name);

        let lock = lock_dir(&run_dir).map_err(file_error("create", &run_dir))?;
        Ok(Workspace { run_dir, data_dir, cgroup_root: format!("{}-check", config.cgroup_root), _lock: lock })
    }

    /// Kills the processes of a trial, and removes its cgroups and its root.
    pub fn clear(&self) -> Result<(), CleanupError> {
        // Without cgroups, no trial has started.
        if let Ok(cgroups) = Cgroups::detect() {
            cleanup::clean_up(&self.run_dir, &self.cgroup_root, UID)?;
            let root = cgroups.root(&self.cgroup_root);
            if !root.directories().is_empty() {
                root.remove_when_empty()?;
            }
        }

        if self.data_dir.exists() {
            remove::tree(&self.data_dir).map_err(file_error("remove", &self.data_dir))?;
        }
        Ok(())
    }

    /// Removes everything, and releases the lock.
    pub fn remove(self) -> Result<(), CleanupError> {
        let cleared = self.clear();
        ignore_absence(remove::tree(&self.run_dir)).map_err(file_error("remove", &self.run_dir))?;
        cleared
    }
}

fn lock_dir(dir: &Path) -> io::Result<File> {
    loop {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let file = match File::open(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        file.lock()?;

        // The previous holder removes the directory before it releases the lock.
        let locked_inode = file.metadata()?.ino();
        if dir.metadata().is_ok_and(|current| current.ino() == locked_inode) {
            return Ok(file);
        }
    }
}
