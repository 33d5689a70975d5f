//! Maintains a symlink in `/var/log/containers` for each log. Log collectors read the pod, the namespace and the
//! container from the link's name, `POD_NAMESPACE_CONTAINER-ID.log`, and their patterns expect an id of 64 hexadecimal
//! digits.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use minipod_fs::{FileError, file_error};
use minipod_proto::container_id;

use super::{KubeletDirs, POD_LOGS, entries};

/// File names are limited to 255 bytes. The kubelet truncates longer names in the same way.
const MAX_STEM_BYTES: usize = 255 - ".log".len();

/// The link to a log.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LogLink {
    pub(super) name: String,
    /// The log's path, as pods see it.
    pub(super) target: PathBuf,
}

impl LogLink {
    /// The link for a path that ends with `NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log`. Rotated files have none.
    pub(super) fn to(log: &Path) -> Option<Self> {
        let mut names = log.iter().rev().map(|name| name.to_str());
        let file = names.next()??;
        let container = names.next()??;
        let pod_dir = names.next()??;
        let attempt = file.strip_suffix(".log")?;
        let uid = pod_dir.rsplit('_').next()?;
        let id = container_id::of_run(uid, container, attempt);
        let stem: String = format!("{}{container}-{id}", prefix(pod_dir)?).chars().take(MAX_STEM_BYTES).collect();
        Some(Self { name: format!("{stem}.log"), target: [POD_LOGS, pod_dir, container, file].iter().collect() })
    }
}

/// The name prefix shared by a pod's links.
fn prefix(pod_dir: &str) -> Option<String> {
    let (namespace, rest) = pod_dir.split_once('_')?;
    Some(format!("{}_{namespace}_", rest.split_once('_')?.0))
}

impl KubeletDirs {
    /// Creates the link to a log. A failure is only logged, because a full `/var/log` must not stop containers.
    pub fn link_log(&self, log: &Path) {
        let Some(LogLink { name, target }) = LogLink::to(log) else { return };
        let dir = self.container_logs();
        match fs::create_dir_all(&dir).and_then(|()| symlink(target, dir.join(&name))) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                tracing::warn!(name, %error, "a log has no link in /var/log/containers");
            }
            _ => {}
        }
    }

    /// Removes the link to a log, if it has one.
    pub fn unlink_log(&self, log: &Path) {
        if let Some(link) = LogLink::to(log) {
            let _ = fs::remove_file(self.container_logs().join(link.name));
        }
    }

    /// Removes the links into directories that are gone: those of the pod with this log directory, or of all pods.
    pub fn prune_log_links(&self, pod_dir: Option<&Path>) {
        let prefix = pod_dir.and_then(|dir| prefix(dir.file_name()?.to_str()?)).unwrap_or_default();
        let dir = self.container_logs();
        for link in entries(&dir).filter(|name| name.starts_with(&prefix)).map(|name| dir.join(name)) {
            // The file itself is missing for a moment in each rotation.
            let is_gone =
                |log: PathBuf| log.starts_with(POD_LOGS) && !self.on_machine(&log).with_file_name("").exists();
            if link.read_link().is_ok_and(is_gone) {
                let _ = fs::remove_file(link);
            }
        }
    }

    /// Creates the missing links.
    pub(super) fn link_all_logs(&self) -> Result<(), FileError> {
        let dir = self.container_logs();
        fs::create_dir_all(&dir).map_err(file_error("create", &dir))?;
        let children = |dir: PathBuf| entries(&dir).map(move |name| dir.join(name));
        for log in children(self.pod_logs()).flat_map(children).flat_map(children) {
            self.link_log(&log);
        }
        Ok(())
    }
}
